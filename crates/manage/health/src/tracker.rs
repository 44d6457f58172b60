//! Turns the findings of single evaluations into checks that start once and clear once.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use api::health::{CheckScope, Health, HealthCheck};
use jiff::Timestamp;

use crate::limits;

/// A group of checks.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Group {
    Scope(CheckScope),
    /// The checks of another host.
    Member(String),
    /// This host's and the cluster's checks with a name.
    Name(String),
    /// As `Name`, for one subject.
    Subject(String, String),
}

impl Group {
    pub(crate) fn name(name: &str) -> Self {
        Self::Name(name.to_owned())
    }

    pub(crate) fn subject(name: &str, subject: &str) -> Self {
        Self::Subject(name.to_owned(), subject.to_owned())
    }
}

/// Whether `check` belongs to one of `groups`.
pub(crate) fn covers(groups: &BTreeSet<Group>, check: &HealthCheck) -> bool {
    let has = |group| groups.contains(&group);
    has(Group::Scope(check.scope))
        || match (check.scope, &check.host) {
            (CheckScope::Member, Some(host)) => has(Group::Member(host.clone())),
            _ => has(Group::name(&check.name)) || has(Group::subject(&check.name, &check.subject)),
        }
}

/// The result of one evaluation.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// Of several findings with one identity, the last counts.
    pub(crate) checks: Vec<HealthCheck>,
    /// Checks that neither start nor clear: their facts are unknown, or another fault explains them.
    pub(crate) unknown: BTreeSet<Group>,
    /// The cluster's lease time. It outlasts an election, and a node without quorum then stops its roles.
    pub(crate) lease: Option<Duration>,
}

#[derive(Debug)]
struct Entry {
    check: HealthCheck,
    first_seen: Instant,
    last_seen: Instant,
    failing: bool,
    /// Found by every evaluation since the service started. Shown without delay, so that a fault never reads as "ok".
    since_start: bool,
}

/// The problems seen recently, by name, subject and host.
#[derive(Debug, Default)]
pub(crate) struct Tracker {
    entries: BTreeMap<(String, String, Option<String>), Entry>,
    started: bool,
}

fn delays(check: &HealthCheck) -> (Duration, Duration) {
    // Another host has debounced its checks, but still reports its loss of quorum for a moment after it returns.
    match check.scope == CheckScope::Member && check.name != "quorum-lost" {
        true => (Duration::ZERO, Duration::ZERO),
        false => limits::delays(&check.name),
    }
}

impl Tracker {
    /// Applies an evaluation. Returns the groups whose absence from [`Self::health`] proves nothing.
    pub(crate) fn update(
        &mut self,
        findings: Findings,
        now: Instant,
        time: Timestamp,
    ) -> BTreeSet<Group> {
        let Findings {
            checks,
            mut unknown,
            lease,
        } = findings;
        for mut check in checks.into_iter().filter(|check| !covers(&unknown, check)) {
            let key = (
                check.name.clone(),
                check.subject.clone(),
                check.host.clone(),
            );
            let known = self.entries.get(&key);
            let first_seen = known.map_or(now, |entry| entry.first_seen);
            if check.scope != CheckScope::Member {
                check.since = known.map_or(time, |entry| entry.check.since);
            }
            let is_own = check.scope == CheckScope::Host;
            let delay = match lease {
                Some(lease) if is_own && check.name == "quorum-lost" => lease,
                _ => delays(&check).0,
            };
            let since_start = is_own && known.map_or(!self.started, |entry| entry.since_start);
            let failing = known.is_some_and(|entry| entry.failing) || now - first_seen >= delay;
            self.entries.insert(
                key,
                Entry {
                    check,
                    first_seen,
                    last_seen: now,
                    failing,
                    since_start,
                },
            );
        }
        self.started = true;
        self.entries.retain(|_, entry| {
            if covers(&unknown, &entry.check) {
                entry.last_seen = now;
                return entry.failing;
            }
            entry.since_start &= entry.last_seen == now;
            now - entry.last_seen <= delays(&entry.check).1
        });
        let pending = self.entries.values().filter(|entry| !entry.failing);
        unknown
            .extend(pending.map(|entry| Group::subject(&entry.check.name, &entry.check.subject)));
        unknown
    }

    pub(crate) fn health(&self) -> Health {
        let failing = self
            .entries
            .values()
            .filter(|entry| entry.failing || entry.since_start);
        let mut checks: Vec<_> = failing.map(|entry| entry.check.clone()).collect();
        checks.sort_by_key(|check| Reverse(check.severity));
        let status = checks
            .first()
            .map(|check| check.severity)
            .unwrap_or_default();
        Health {
            status,
            checks,
            ..Health::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use api::health::HealthStatus;

    use super::*;

    /// One character for each evaluation: `x` found, `.` not found, `?` unknown, `!` found but explained.
    fn run(name: &str, rounds: &str) -> String {
        let (mut tracker, mut now) = (Tracker::default(), tasks::now());
        let round = |round| {
            let mut findings = Findings {
                lease: Some(Duration::from_secs(5)),
                ..Findings::default()
            };
            let check = HealthCheck::new(HealthStatus::Warning, name, "a", String::new());
            findings
                .checks
                .extend("x!".contains(round).then_some(check));
            findings
                .unknown
                .extend("?!".contains(round).then(|| Group::name(name)));
            now += limits::INTERVAL;
            tracker.update(findings, now, Timestamp::UNIX_EPOCH);
            if tracker.health().checks.is_empty() {
                '.'
            } else {
                'x'
            }
        };
        rounds.chars().map(round).collect()
    }

    #[test]
    fn an_election_is_not_a_loss_of_quorum() {
        assert_eq!(run("quorum-lost", ".xxx..xxx."), "..........");
        assert_eq!(run("quorum-lost", ".xxxx.."), "....xx.");
    }

    #[test]
    fn retries_are_one_problem() {
        assert_eq!(run("role-failed", ".x..x...x....."), "....xxxxxxxxx.");
    }

    #[test]
    fn unknown_facts_neither_start_nor_clear_a_check() {
        assert_eq!(run("node-down", ".xx????.."), "..xxxxxx.");
        assert_eq!(run("network-down", ".xx!!!!xx.."), "...........");
    }

    #[test]
    fn a_fault_at_the_start_is_reported_at_once() {
        assert_eq!(run("device-failed", "x..x.."), "x.....");
        assert_eq!(run("quorum-lost", "xx.."), "xx..");
    }
}
