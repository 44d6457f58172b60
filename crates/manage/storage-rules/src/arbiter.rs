//! The leader's choice of the servers that take part in the storage.
//!
//! A wrong or late decision makes I/O wait. It cannot lose data, because Ceph refuses to serve outdated copies.

use std::collections::{BTreeMap, BTreeSet};

use cluster::Timing;
use cluster::model::{Millis, Sensitivity};
use cluster::storage::{Flag, Host, Storage};

use crate::limits;
use crate::report::{Report, Reports, facts};

/// What the leader must do.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Decision {
    /// Commit these flags of a server together.
    Set(String, Vec<(Flag, bool)>),
    /// Pass the leadership to this node.
    HandOver(String),
    /// Leave the consensus for [`limits::STAND_ASIDE`].
    StandAside,
}

impl Decision {
    /// Whether the next decision follows without a pause. A changed exclusion must first reach Ceph, and a handover
    /// would delay that.
    #[must_use]
    pub fn is_followed_at_once(&self) -> bool {
        matches!(self, Self::Set(_, flags) if flags.iter().all(|(flag, _)| *flag != Flag::Excluded))
    }
}

/// The rules of the arbiter. The simulator removes each in turn.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Rule {
    /// Of two servers that do not reach each other, one is excluded.
    Exclude,
    /// That happens only after the heartbeat timeout.
    Timeout,
    /// The server that reaches the fewest others loses.
    Isolated,
    /// An excluded server is behind.
    RecordBehind,
    /// The only current server is not excluded while it runs.
    SpareCurrent,
    /// A running server is excluded only if enough others remain.
    KeepEnough,
    /// A server is admitted after it has responded for a time.
    Hold,
    /// That time grows with each repetition.
    BackOff,
    /// A server is admitted at once if the storage cannot work without it.
    Rescue,
    /// Only statistics from after the last decision show that a server has caught up.
    FreshFacts,
    /// A leader that is behind hands over.
    HandOver,
    /// It stands aside if it is cut off from the only current server.
    StandAside,
}

/// What a leader remembers during its term.
#[derive(Debug, Default)]
pub struct Arbiter {
    without: Option<Rule>,
    history: BTreeMap<u32, History>,
}

#[derive(Debug, Default)]
struct History {
    excluded: bool,
    /// When `excluded` last changed, or the term began.
    changed: Millis,
    /// The boot in which the server was last admitted.
    admitted_boot: Option<String>,
    doublings: u32,
    /// The probes of a new server also count the time before its first OSD started, so they are ignored until this time.
    new_until: Millis,
}

/// The IDs of the hosts whose OSDs Ceph must keep down.
#[must_use]
pub fn exclusions(storage: &Storage) -> BTreeSet<u32> {
    let hosts = storage.layout.hosts.iter();
    hosts
        .filter(|host| host.lost || storage.of(&host.name).excluded)
        .map(|host| host.id)
        .collect()
}

impl Arbiter {
    /// An arbiter that lacks a rule.
    #[must_use]
    pub fn without(rule: Option<Rule>) -> Self {
        Self {
            without: rule,
            ..Self::default()
        }
    }

    /// The next decision of the node `leader`. `now` is a monotonic time.
    pub fn decide(
        &mut self,
        storage: &Storage,
        reports: &Reports,
        leader: &str,
        now: Millis,
    ) -> Option<Decision> {
        let new_until = if self.history.is_empty() {
            0
        } else {
            now + limits::HOLD
        };
        for host in storage.layout.servers() {
            let excluded = storage.of(&host.name).excluded;
            let known = self.history.entry(host.id).or_insert_with(|| History {
                excluded,
                changed: now,
                new_until,
                ..History::default()
            });
            let boot = reports.get(&host.id).map(|report| &report.boot);
            if std::mem::replace(&mut known.excluded, excluded) != excluded {
                match excluded {
                    false => known.admitted_boot = boot.cloned(),
                    true if known.admitted_boot.is_some()
                        && now - known.changed < limits::REPEAT_WITHIN =>
                    {
                        known.doublings += 1
                    }
                    true => known.doublings = 0,
                }
                known.changed = now;
            }
            if boot.is_some() && boot != known.admitted_boot.as_ref() {
                known.doublings = 0;
            }
        }
        let pace = if storage.layout.relaxed {
            Sensitivity::Wide
        } else {
            Sensitivity::Normal
        };
        let timeout = Timing::of(pace).silence.as_secs()
            * 1000
            * u64::from(self.without != Some(Rule::Timeout));
        let round = Round {
            arbiter: self,
            storage,
            reports,
            leader,
            now,
            timeout,
        };
        round
            .exclude()
            .or_else(|| round.admit())
            .or_else(|| round.follow_facts())
            .or_else(|| round.yield_lead())
    }
}

struct Round<'a> {
    arbiter: &'a Arbiter,
    storage: &'a Storage,
    reports: &'a Reports,
    leader: &'a str,
    now: Millis,
    timeout: Millis,
}

fn set(host: &Host, flag: Flag, value: bool) -> Decision {
    Decision::Set(host.name.clone(), vec![(flag, value)])
}

impl Round<'_> {
    fn has(&self, rule: Rule) -> bool {
        self.arbiter.without != Some(rule)
    }

    fn report(&self, host: &Host) -> Option<&Report> {
        self.reports.get(&host.id)
    }

    fn admitted(&self) -> Vec<&Host> {
        self.storage
            .layout
            .servers()
            .filter(|host| !self.storage.of(&host.name).excluded)
            .collect()
    }

    fn is_behind(&self, host: &Host) -> bool {
        self.storage.of(&host.name).behind.is_some()
    }

    fn is_only_current(&self, host: &Host) -> bool {
        self.storage
            .layout
            .servers()
            .all(|other| self.is_behind(other) != (other.id == host.id))
    }

    /// Whether an OSD of the server is known to work. Its own agent also sees a disk that hangs.
    fn works(&self, host: &Host) -> bool {
        self.report(host).map_or_else(
            || self.reports.values().any(|it| it.hears(host, 0)),
            |own| own.hears(host, 0),
        )
    }

    /// Whether the server may work. It takes a second host to tell a dead server from a cut cable.
    fn runs(&self, host: &Host) -> bool {
        match self.report(host) {
            Some(own) => !own.misses(host, self.timeout / 2),
            None => {
                self.works(host)
                    || self.reports.len() < 2
                    || self.reports.values().any(|it| it.hears_monitor(host))
            }
        }
    }

    /// The other admitted servers that run.
    fn partners(&self, host: &Host) -> Vec<&Host> {
        self.admitted()
            .into_iter()
            .filter(|other| other.id != host.id && self.runs(other))
            .collect()
    }

    fn is_needed(&self, host: &Host) -> bool {
        self.partners(host).len() + 1 < self.storage.layout.scheme.servers()
    }

    /// The pairs of admitted servers of which the first works, and the second has been silent for `millis`.
    fn conflicts(&self, millis: Millis) -> Vec<[&Host; 2]> {
        let admitted = self.admitted();
        let pairs = admitted
            .iter()
            .flat_map(|one| admitted.iter().map(move |other| [*one, *other]));
        let is_silent = |pair: &[&Host; 2]| {
            self.now >= self.arbiter.history[&pair[1].id].new_until
                && pair.iter().any(|host| {
                    self.report(host)
                        .is_some_and(|it| it.misses(pair[1], millis))
                })
        };
        pairs
            .filter(|pair| pair[0].id != pair[1].id && self.works(pair[0]) && is_silent(pair))
            .collect()
    }

    fn exclude(&self) -> Option<Decision> {
        // The probes of one failure reach the timeout at slightly different times.
        let early = self.conflicts(self.timeout / 3);
        let isolation = |host: &Host| {
            let pairs = early
                .iter()
                .filter(|pair| self.has(Rule::Isolated) && pair.iter().any(|it| it.id == host.id));
            BTreeSet::from_iter(pairs.flatten().map(|it| it.id)).len()
        };
        let is_spared = |host: &Host| {
            self.runs(host)
                && (self.has(Rule::SpareCurrent) && self.is_only_current(host)
                    || self.has(Rule::KeepEnough) && self.is_needed(host))
        };
        let candidates = self
            .conflicts(self.timeout)
            .into_iter()
            .flatten()
            .filter(|host| self.has(Rule::Exclude) && !is_spared(host));
        let loser = candidates.max_by_key(|host| {
            (
                !self.runs(host),
                isolation(host),
                self.report(host).is_none(),
                self.is_behind(host),
                host.name != self.leader,
            )
        })?;
        let is_behind = self.has(Rule::RecordBehind) && !self.is_only_current(loser);
        Some(Decision::Set(
            loser.name.clone(),
            vec![(Flag::Excluded, true), (Flag::Behind, is_behind)],
        ))
    }

    fn admit(&self) -> Option<Decision> {
        let may_return = |host: &&Host| {
            let known = &self.arbiter.history[&host.id];
            let doublings = if self.has(Rule::BackOff) {
                known.doublings.min(limits::DOUBLINGS_MAX)
            } else {
                0
            };
            let hold = if self.has(Rule::Hold) {
                limits::HOLD << doublings
            } else {
                0
            };
            let is_linked = |other: &Host, millis| {
                let views = [
                    self.report(other).map(|it| it.hears(host, millis)),
                    self.report(host).map(|it| it.hears(other, millis)),
                ];
                views.into_iter().flatten().min() == Some(true)
            };
            let partners = self.partners(host);
            // `exclude` has left these conflicts, because too few servers would remain. I/O waits meanwhile, so the
            // hold time does not apply.
            let could_replace = || {
                !self.conflicts(self.timeout).is_empty()
                    && self.now - known.changed >= self.timeout
                    && partners
                        .iter()
                        .any(|other| !self.is_behind(other) && is_linked(other, self.timeout))
            };
            let rescues = self.has(Rule::Rescue)
                && (self.is_needed(host) || self.is_only_current(host) || could_replace());
            known.excluded
                && self.works(host)
                && (rescues
                    || self.now - known.changed >= hold
                        && partners.iter().map(|other| is_linked(other, hold)).min() == Some(true))
        };
        self.storage
            .layout
            .servers()
            .find(may_return)
            .map(|host| set(host, Flag::Excluded, false))
    }

    fn follow_facts(&self) -> Option<Decision> {
        let (layout, changed) = (
            &self.storage.layout,
            self.arbiter.history.values().map(|it| it.changed).max()?,
        );
        let facts = facts(self.reports)
            .filter(|it| changed + it.age < self.now || !self.has(Rule::FreshFacts));
        let is_complete = |host: &Host| facts?.is_complete(layout, host);
        let has_current = self
            .admitted()
            .iter()
            .any(|host| !self.is_behind(host) && is_complete(host) == Some(true));
        layout.servers().find_map(|host| {
            let (status, is_behind) = (self.storage.of(&host.name), self.is_behind(host));
            let progresses = match facts.and_then(|it| it.data.as_ref()) {
                _ if status.excluded => self
                    .partners(host)
                    .iter()
                    .any(|other| self.report(other).is_some_and(|it| it.hears(host, 0))),
                Some(data) => {
                    data.receivers.contains(&host.id) && !data.stalled && !data.unavailable
                }
                None => self.now - changed < limits::STALL,
            };
            let catching_up = is_behind && self.works(host) && progresses;
            match is_complete(host) {
                Some(true) if is_behind && !status.excluded => Some(set(host, Flag::Behind, false)),
                Some(false) if !is_behind && has_current => Some(set(host, Flag::Behind, true)),
                _ => (catching_up != status.catching_up)
                    .then(|| set(host, Flag::CatchingUp, catching_up)),
            }
        })
    }

    fn yield_lead(&self) -> Option<Decision> {
        let own = self
            .storage
            .layout
            .member(self.leader)
            .filter(|own| self.is_behind(own))?;
        let mut current = self
            .storage
            .layout
            .servers()
            .filter(|host| !self.is_behind(host));
        current.find_map(|host| {
            if self.report(host).is_some() {
                return (self.has(Rule::HandOver) && self.works(host))
                    .then(|| Decision::HandOver(host.name.clone()));
            }
            let view = self.report(own)?;
            let is_cut_off = view.misses(host, self.timeout)
                && !view.hears_monitor(host)
                && self.reports.values().any(|it| it.hears_monitor(host));
            (self.has(Rule::StandAside) && is_cut_off && self.is_only_current(host))
                .then_some(Decision::StandAside)
        })
    }
}
