//! The exclusions of the replicated storage under seeded faults.
//!
//! The arbiter and the cluster database are real. Elections, probes and Ceph are models, with old statistics and late
//! commands. The checks are about availability and a true status; the suite `storage` checks the data on a real Ceph.

mod checks;
mod world;

use std::collections::{BTreeSet, VecDeque};

use cluster::State;
use cluster::storage::{Disk, Layout, Scheme, Stage, Storage, StorageCommand};
pub use storage_rules::arbiter::Rule;
use storage_rules::arbiter::{Arbiter, Decision, exclusions};
use storage_rules::limits::STAND_ASIDE;
use storage_rules::report::{Facts, Report, Reports};

use self::world::{Fault, HOSTS, World};

/// Milliseconds.
const TICK: u64 = 250;

/// What a run leaves out.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Flaw {
    /// A rule of the arbiter.
    Without(Rule),
    /// The leader sets Ceph's flags only when the exclusions change.
    NoReconciliation,
}

struct Run {
    random: fastrand::Rng,
    flaw: Option<Flaw>,
    now: u64,
    world: World,
    state: State,
    reports: [Report; HOSTS],
    /// Newest first, one for each tick.
    facts: VecDeque<Facts>,
    facts_lag: usize,
    leader: Option<(usize, Arbiter)>,
    aside_until: [u64; HOSTS],
    sent: BTreeSet<u32>,
    /// Copies of commands, with their arrival.
    late: Vec<(u64, BTreeSet<u32>)>,
    /// When a fault last began or ended, a leader was elected, or a late command arrived.
    disturbed: u64,
    last_late: u64,
    exclusions: u64,
}

/// Returns the number of exclusions, or the check that failed.
pub fn run(seed: u64, flaw: Option<Flaw>) -> Result<u64, String> {
    let mut run = Run::new(seed, flaw);
    run.play().map(|()| run.exclusions).map_err(|found| {
        format!(
            "{found} at {} ms, leader {:?}, {:?}, {:?}",
            run.now,
            run.leader.as_ref().map(|it| it.0),
            run.world,
            run.storage().status
        )
    })
}

impl Run {
    fn new(seed: u64, flaw: Option<Flaw>) -> Self {
        let scheme = if seed.is_multiple_of(2) {
            Scheme::Two
        } else {
            Scheme::Three
        };
        let mut layout = Layout {
            revision: 1,
            scheme,
            stage: Stage::Active,
            ..Layout::default()
        };
        for host in 0..HOSTS {
            storage_rules::layout::add_host(&mut layout, &host.to_string(), [0; 4].into());
            layout.hosts[host]
                .disks
                .extend((host < scheme.servers()).then(|| Disk {
                    number: host as u32,
                    stage: Stage::Active,
                    ..Disk::default()
                }));
        }
        let mut state = State::default();
        (state.settings.name, state.settings.feature_level) = ("site".to_owned(), cluster::SITES);
        state
            .apply(
                0,
                &StorageCommand::Set(0, Box::new(layout), String::new()).into(),
            )
            .expect("the layout is valid");
        Self {
            random: fastrand::Rng::with_seed(seed),
            flaw,
            now: 0,
            world: World::new(scheme.servers()),
            state,
            reports: Default::default(),
            facts: VecDeque::new(),
            facts_lag: 0,
            leader: None,
            aside_until: [0; HOSTS],
            sent: BTreeSet::new(),
            late: Vec::new(),
            disturbed: 0,
            last_late: 0,
            exclusions: 0,
        }
    }

    fn storage(&self) -> &Storage {
        self.state
            .storage
            .as_ref()
            .expect("the storage is never destroyed")
    }

    fn play(&mut self) -> Result<(), String> {
        self.pass(5)?;
        if self.random.u8(..8) == 0 {
            for seconds in [5, 15].repeat(10) {
                self.toggle(Fault::Cable(0));
                self.pass(seconds)?;
            }
            checks::require(
                self.exclusions <= 3,
                "FLAPPING: a link that keeps failing keeps pausing I/O",
            )?;
        }
        for _ in 0..24 {
            let (server, host) = (
                self.random.usize(..self.world.servers),
                self.random.usize(..HOSTS),
            );
            let new = [
                Fault::Power(host),
                Fault::Osds(server),
                Fault::Service(server),
                Fault::Cable(server),
                Fault::Partition(server),
            ][self.random.usize(..5)];
            let old = self
                .world
                .faults
                .iter()
                .nth(self.random.usize(..2))
                .copied();
            self.toggle(old.unwrap_or(new));
            let seconds = [0, 1, 4, 5, 15, 45][self.random.usize(..6)];
            self.pass(seconds)?;
        }
        self.world
            .faults
            .clone()
            .into_iter()
            .for_each(|fault| self.toggle(fault));
        for _ in 0..20 {
            self.pass(25)?;
            if self.world.serves()
                && self.world.noup.is_empty()
                && self
                    .storage()
                    .status
                    .values()
                    .all(|it| !it.excluded && it.behind.is_none())
            {
                return Ok(());
            }
        }
        Err("UNFINISHED: the storage does not become whole".to_owned())
    }

    fn toggle(&mut self, fault: Fault) {
        if !self.world.faults.remove(&fault) {
            self.world.faults.insert(fault);
        } else if let Fault::Power(host) = fault {
            self.reports[host] = Report {
                boot: self.now.to_string(),
                ..Report::default()
            };
        }
        (self.disturbed, self.facts_lag) = (self.now, self.random.usize(..38));
    }

    fn pass(&mut self, seconds: u64) -> Result<(), String> {
        for _ in 0..=seconds * 1000 / TICK {
            self.now += TICK;
            for (_, flags) in self.late.extract_if(.., |(at, _)| *at <= self.now) {
                (self.world.noup, self.disturbed, self.last_late) = (flags, self.now, self.now);
            }
            self.world.tick();
            self.observe();
            self.elect();
            let mut decisions = 0;
            while self.lead()? {
                decisions += 1;
                checks::require(
                    decisions <= 2 * HOSTS,
                    "RESTLESS: the arbiter keeps changing its decisions",
                )?;
            }
            self.enforce();
            self.check_calm()?;
        }
        Ok(())
    }

    fn observe(&mut self) {
        self.facts.push_front(self.world.facts());
        self.facts.truncate(40);
        for (host, report) in self.reports.iter_mut().enumerate() {
            for other in 0..HOSTS {
                report
                    .monitors
                    .entry(other as u32)
                    .or_default()
                    .record(self.world.reaches(host, other), TICK);
                if host.max(other) < self.world.servers {
                    report.disks.entry(other as u32).or_default().record(
                        self.world.hears(host, other),
                        self.random.u64(TICK - 20..=TICK + 20),
                    );
                }
            }
        }
    }

    fn may_lead(&self, node: usize) -> bool {
        let votes =
            |host: &usize| self.aside_until[*host] <= self.now && self.world.calls(node, *host);
        votes(&node) && (0..HOSTS).filter(votes).count() > 1
    }

    fn install(&mut self, node: usize) {
        let rule = if let Some(Flaw::Without(rule)) = self.flaw {
            Some(rule)
        } else {
            None
        };
        if self.may_lead(node) {
            (self.leader, self.disturbed) = (Some((node, Arbiter::without(rule))), self.now);
        }
    }

    fn elect(&mut self) {
        let candidate = self.random.usize(..8);
        match &self.leader {
            Some((node, _)) if !self.may_lead(*node) => self.leader = None,
            None if candidate < self.world.servers => self.install(candidate),
            _ => {}
        }
    }

    /// Makes one decision. Returns whether the next follows at once.
    fn lead(&mut self) -> Result<bool, String> {
        let (Some((node, arbiter)), Some(storage)) = (&mut self.leader, &self.state.storage) else {
            return Ok(false);
        };
        let node = *node;
        let mut reports: Reports = (0..HOSTS)
            .filter(|host| self.world.calls(node, *host))
            .map(|host| (host as u32, self.reports[host].clone()))
            .collect();
        reports.entry(node as u32).or_default().facts =
            self.facts.get(self.facts_lag).map(|facts| Facts {
                age: self.facts_lag as u64 * TICK,
                ..facts.clone()
            });
        let decision = arbiter.decide(storage, &reports, &node.to_string(), self.now);
        let is_followed = decision.as_ref().is_some_and(Decision::is_followed_at_once);
        match decision {
            Some(Decision::Set(name, flags)) => {
                self.check_decision(name.parse().unwrap_or_default(), &flags)?;
                for (flag, value) in flags {
                    self.state
                        .apply(
                            self.now,
                            &StorageCommand::Flag(name.clone(), flag, value).into(),
                        )
                        .map_err(|it| it.to_string())?;
                }
            }
            Some(Decision::HandOver(name)) => self.install(name.parse().unwrap_or_default()),
            Some(Decision::StandAside) => self.aside_until[node] = self.now + STAND_ASIDE,
            None => {}
        }
        Ok(is_followed)
    }

    /// The leader sends the exclusions to Ceph.
    fn enforce(&mut self) {
        if self.leader.is_none() {
            return;
        }
        let wanted = exclusions(self.storage());
        if wanted != self.sent && self.random.u8(..8) == 0 {
            self.late
                .push((self.now + self.random.u64(..20_000), wanted.clone()));
        }
        if wanted != self.sent
            || self.now.is_multiple_of(3000) && self.flaw != Some(Flaw::NoReconciliation)
        {
            self.exclusions += wanted.difference(&self.sent).count() as u64;
            (self.world.noup, self.sent) = (wanted.clone(), wanted);
        }
    }
}
