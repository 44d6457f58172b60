//! Tests of disks: hosts do steps in turn, and what comes of each is noted.

use std::hash::{DefaultHasher, Hash, Hasher};

use futures_util::future::join_all;
use tokio::time::Instant;

use super::script::{self, Move, Wanted};
use super::{Run, strange};
use crate::evidence::{Candidate, DiskSeen, Line, Trial, candidates};
use crate::facts::HostFacts;
use crate::limits;
use crate::request::{Answer, DiskAt, Outcome, Request, Step};

/// All hosts of a run before one disk.
struct Stage<'a> {
    run: &'a Run<'a>,
    disk: DiskAt,
    /// What people know the disk by, where several are tested at once.
    label: String,
}

impl Run<'_> {
    /// Sees who is registered with each disk that could be a cluster's, and measures reads from each host.
    pub(super) async fn measure_disks(&mut self) {
        let mut found = candidates(&self.evidence);
        found.retain(|one| one.against.is_none());
        found.truncate(limits::DISKS_MAX);
        let mut disks = Vec::new();
        for one in &found {
            let stage = self.stage(one);
            let table = match stage.ask(0, Step::Look).await {
                Ok(Outcome::Table(table)) => Ok(table),
                Ok(_) => Err("the disk does not report its registrations".to_owned()),
                Err(why) => Err(why),
            };
            let mut times = Vec::new();
            for (index, host) in self.evidence.hosts.iter().enumerate() {
                let read = match stage.ask(number(index), Step::Time).await {
                    Ok(Outcome::Times(times)) => Ok(times),
                    Ok(_) => Err("another host has reserved the disk".to_owned()),
                    Err(why) => Err(why),
                };
                times.push((host.name().to_owned(), read));
            }
            disks.push(DiskSeen {
                identity: one.unit.identity.clone(),
                name: one.name(),
                untouched: match &table {
                    Ok(table) if table.strangers.is_empty() => None,
                    Ok(table) => {
                        let keys: Vec<&str> = table.strangers.iter().map(String::as_str).collect();
                        Some(format!(
                            "the disk is in use: it has the registered keys {}",
                            keys.join(", ")
                        ))
                    }
                    Err(why) => Some(why.clone()),
                },
                table,
                times,
                trials: Default::default(),
            });
        }
        self.evidence.disks = disks;
    }

    /// Reserves and writes, where somebody has agreed to that.
    pub(super) async fn try_disks(&mut self) {
        if !self.plan.consent || self.hosts.len() < 2 {
            return;
        }
        let hosts = number(self.hosts.len());
        let mut disks = std::mem::take(&mut self.evidence.disks);
        let found = candidates(&self.evidence);
        let of = |disk: &DiskSeen| found.iter().find(|one| one.unit.identity == disk.identity);
        let mut free = Vec::new();
        for disk in disks.iter_mut().filter(|disk| disk.untouched.is_none()) {
            let Some(stage) = of(disk).map(|one| self.stage(one)) else {
                continue;
            };
            self.say(format!(
                "testing reservations and failover of {}",
                stage.label
            ));
            if let Err(why) = stage.is_free().await {
                disk.untouched = Some(why);
                continue;
            }
            let scripts = [
                ("persistent-reservations", script::RESERVATIONS.to_vec()),
                ("disk-arbitration", script::arbitration(hosts)),
                ("disk-failover", script::failover(hosts)),
            ];
            for (test, moves) in scripts {
                let trial = stage.play(&moves).await;
                stage.clean(hosts).await;
                disk.trials.insert(test, trial);
            }
            disk.trials
                .insert("multiple-arbitration", stage.race(hosts).await);
            stage.clean(hosts).await;
            free.push(stage);
        }
        let mut all = None;
        if free.len() > 1 {
            all = Some(at_once(&free).await);
            join_all(free.iter().map(|stage| stage.clean(2))).await;
        }
        self.evidence.at_once = all;
        self.evidence.disks = disks;
    }

    fn stage(&self, one: &Candidate) -> Stage<'_> {
        let seen = crate::evidence::seen_targets(&self.evidence);
        let mut seen = seen.filter(|(_, target)| target.name == one.target);
        let portal = seen.next().map(|(seen, _)| seen.portal);
        let source = self
            .plan
            .disks
            .iter()
            .find(|source| Some(source.portal) == portal);
        Stage {
            run: self,
            disk: DiskAt {
                target: one.target.clone(),
                lun: one.unit.lun,
                portals: one.portals.iter().copied().collect(),
                identity: one.unit.identity.clone(),
                account: source.and_then(|source| source.account.clone()),
            },
            label: one.name(),
        }
    }

    /// A number for this run: hosts tell its keys from those that an earlier one has left behind.
    fn number(&self) -> u16 {
        let mut hasher = DefaultHasher::new();
        self.plan.taken.hash(&mut hasher);
        self.evidence
            .hosts
            .iter()
            .for_each(|host| host.about.host.hash(&mut hasher));
        u16::try_from(hasher.finish() & 0xffff).unwrap_or_default()
    }
}

/// A host's number on disks. There are at most [`limits::HOSTS_MAX`].
fn number(index: usize) -> u8 {
    u8::try_from(index).unwrap_or(u8::MAX)
}

impl Stage<'_> {
    async fn ask(&self, host: u8, step: Step) -> Result<Outcome, String> {
        let request = Request::Disk {
            run: self.run.number(),
            host,
            disk: self.disk.clone(),
            step,
        };
        match self.run.hosts[usize::from(host)].ask(request).await? {
            Answer::Step(outcome) => Ok(outcome),
            other => Err(strange(&other)),
        }
    }

    /// Does a step and notes it; `wanted` where something may be wrong with what comes.
    async fn line(&self, host: u8, step: Step, wanted: Option<Wanted>) -> Line {
        let begun = Instant::now();
        let came = self.ask(host, step).await;
        let missed = came.as_ref().ok().zip(wanted);
        let missed = missed.and_then(|(came, wanted)| wanted.missed(came));
        Line {
            host: HostFacts::name(&self.run.evidence.hosts[usize::from(host)]).to_owned(),
            step,
            wanted: missed.map(str::to_owned),
            micros: u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX),
            came,
        }
    }

    /// A SAN of ours lets nobody but its cluster register with a disk that belongs to one.
    async fn is_free(&self) -> Result<(), String> {
        let came = self.ask(0, Step::Register).await?;
        if came == Outcome::Conflict {
            return Err("the SAN has assigned the disk to a cluster".to_owned());
        }
        self.ask(0, Step::Unregister).await.map(drop)
    }

    /// Does one step after the other, up to the first that goes wrong.
    async fn play(&self, moves: &[Move]) -> Trial {
        let mut trial = Trial::default();
        for one in moves {
            let line = self.line(one.host, one.step, Some(one.wanted)).await;
            if line.came == Ok(Outcome::NoRoom) {
                let why = "the write test was skipped: the disk has no empty blocks near its end";
                trial.not_run = Some(why.to_owned());
                break;
            }
            let ends = line.came.is_err() || line.wanted.is_some();
            trial.lines.push(line);
            if ends {
                break;
            }
        }
        trial
    }

    /// All hosts reserve at the same time, and one of them wins.
    async fn race(&self, hosts: u8) -> Trial {
        let mut trial = self.play(&script::register(hosts)).await;
        if trial.lines.len() < usize::from(hosts) {
            return trial;
        }
        let racing = (0..hosts).map(|host| self.line(host, Step::Reserve, None));
        let mut lines = join_all(racing).await;
        let won = |line: &Line| line.came == Ok(Outcome::Done);
        let winners = lines.iter().filter(|line| won(line)).count();
        let winner = lines.iter().position(won);
        if winners != 1 {
            let all = lines.iter_mut().filter(|line| line.came.is_ok());
            all.for_each(|line| {
                line.wanted = Some("expected exactly one host to get the reservation".to_owned())
            });
        }
        trial.lines.extend(lines);
        if let Some(winner) = winner.map(number) {
            let holds = Some(Wanted::Holder(Some(winner)));
            trial.lines.push(self.line(winner, Step::Look, holds).await);
        }
        trial
    }

    /// Leaves the disk as it was.
    async fn clean(&self, hosts: u8) {
        for host in 0..hosts {
            // What cannot be taken back now is when the run ends.
            let _ = self.ask(host, Step::Unregister).await;
        }
        let _ = self.ask(0, Step::Wipe).await;
    }
}

/// The second host takes all disks over from the first one at the same time.
async fn at_once(stages: &[Stage<'_>]) -> Trial {
    let step = |host, step, wanted| Move { host, step, wanted };
    let preempt = Step::Preempt {
        host: 0,
        abort: true,
    };
    let parts = [
        vec![
            step(0, Step::Register, Wanted::Done),
            step(1, Step::Register, Wanted::Done),
            step(0, Step::Reserve, Wanted::Done),
        ],
        vec![step(1, preempt, Wanted::Done)],
        vec![
            step(1, Step::Look, Wanted::Holder(Some(1))),
            step(0, Step::MayWrite, Wanted::Conflict),
        ],
    ];
    let mut all = Trial::default();
    for moves in parts {
        let played = join_all(stages.iter().map(|stage| stage.play(&moves))).await;
        for (stage, trial) in stages.iter().zip(played) {
            all.lines.extend(trial.lines.into_iter().map(|line| Line {
                host: format!("{}, {}", line.host, stage.label),
                ..line
            }));
        }
        if all
            .lines
            .iter()
            .any(|line| line.came.is_err() || line.wanted.is_some())
        {
            break;
        }
    }
    all
}
