//! The checks and events of a stream, and their copies in this host's event log.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use api::health::{CheckScope, DeviceSpace, Health, HealthCheck};
use cluster::events::{CATALOGUE, Severity as ClusterSeverity};
use cluster::model::Life;
use events::{Draft, Event, Filter, Severity, Store};
use health::AlertRoute;
use jiff::Timestamp;
use node::node::Node;
use serde::{Deserialize, Serialize};
use settings::Alert;

use super::destination::Destinations;
use super::filter::{UNDELIVERABLE, has_code, related_checks, wants_check, wants_event};
use super::problems::{self, CODE_PREFIX, Failing, Key, Notification, Problems, optional_line};
use super::rules::Rule;
use crate::limits;

/// A cluster event counts as current for this many seconds.
const CURRENT_SECONDS: i64 = 60;

/// Name prefixes of the checks that every gateway of a Ceph group reports alike.
const OF_GATEWAY_GROUP: [&str; 5] = [
    "ceph-pool-",
    "gateway-down",
    "gateway-drained",
    "lun-unavailable",
    "pool-quota",
];

/// The cluster's nodes by name, and whether each is up.
pub(super) type Nodes = BTreeMap<String, bool>;

pub(super) fn nodes(node: &Node) -> Nodes {
    node.member().voter().look(|state| {
        state
            .nodes
            .values()
            .map(|node| (node.name.clone(), node.life != Life::Down))
            .collect()
    })
}

/// Whether this node has quorum and the cluster counts it as up.
pub(super) fn is_member(node: &Node) -> bool {
    let quorum = node.member().voter().watch().borrow().quorum;
    quorum && nodes(node).get(node.name()) == Some(&true)
}

/// Whether the absence of a check proves that its problem is resolved.
type IsResolved<'a> = &'a (dyn Fn(&HealthCheck) -> bool + Sync);

/// The input of the host stream or of the cluster stream at one moment.
pub(super) struct Source<'a> {
    log: &'a Store,
    /// Present for the cluster stream.
    node: Option<&'a Node>,
    health: Option<&'a Health>,
    /// The failing checks of the stream, and whether each is muted.
    checks: Vec<(&'a HealthCheck, bool)>,
    is_resolved: IsResolved<'a>,
    /// The devices of this host.
    pub(super) devices: &'a [DeviceSpace],
    /// The destinations that SANs and witnesses deliver their own problems to.
    pub(super) routes: BTreeMap<&'a str, &'a [AlertRoute]>,
    /// For each Ceph gateway, the first gateway of its group.
    pub(super) gateways: BTreeMap<String, String>,
}

/// All failing checks, and whether each is muted.
fn failing(health: Option<&Health>) -> impl Iterator<Item = (&HealthCheck, bool)> {
    health.into_iter().flat_map(|health| {
        let muted = health.muted.iter().map(|check| (check, true));
        health
            .checks
            .iter()
            .map(|check| (check, false))
            .chain(muted)
    })
}

fn gateways(state: &cluster::State) -> BTreeMap<String, String> {
    let pools = state.pools.values().map(|pool| pool.sans.as_slice());
    let groups = state
        .disks
        .values()
        .map(cluster::model::Disk::sans)
        .chain(pools);
    let members = groups
        .filter(|group| group.len() > 1)
        .flat_map(|group| group.iter().map(|name| (name.clone(), group[0].clone())));
    members.collect()
}

impl<'a> Source<'a> {
    pub(super) fn of_host(
        log: &'a Store,
        health: Option<&'a Health>,
        is_resolved: IsResolved<'a>,
    ) -> Self {
        Self {
            log,
            node: None,
            health,
            checks: failing(health)
                .filter(|(check, _)| check.scope == CheckScope::Host)
                .collect(),
            is_resolved,
            devices: &[],
            routes: BTreeMap::new(),
            gateways: BTreeMap::new(),
        }
    }

    /// The cluster stream at the moment of this host stream.
    pub(super) fn of_cluster(
        self,
        node: &'a Node,
        routes: BTreeMap<&'a str, &'a [AlertRoute]>,
    ) -> Self {
        let nodes = nodes(node);
        let checks = failing(self.health).filter(|(check, _)| match check.scope {
            CheckScope::Host => false,
            CheckScope::Cluster => true,
            // Another node has the check in its own host stream.
            CheckScope::Member => check
                .host
                .as_ref()
                .is_none_or(|host| !nodes.contains_key(host)),
        });
        Self {
            node: Some(node),
            checks: checks.collect(),
            routes,
            gateways: node.member().voter().look(gateways),
            ..self
        }
    }

    pub(super) fn last_event(&self) -> u64 {
        match self.node {
            Some(node) => node
                .member()
                .voter()
                .look(|state| state.events.back().map_or(0, |event| event.id)),
            None => self.log.health().last_id,
        }
    }

    /// The events after `cursor` that an alert sends. Advances the cursor.
    pub(super) fn events(&self, cursor: &mut u64, alert: &Alert) -> Vec<Event> {
        let mut events = match self.node {
            Some(node) => cluster_events(node, *cursor),
            None => logged_events(self.log, *cursor),
        };
        let now = Timestamp::now().as_second();
        let awaits_check = |event: &Event| {
            alert.codes.is_empty()
                && !related_checks(&event.code).is_empty()
                && now.abs_diff(event.time.as_second()) < limits::ALERT_CHECK_WAIT.as_secs()
        };
        events.truncate(events.iter().position(awaits_check).unwrap_or(events.len()));
        *cursor = events.last().map_or(*cursor, |event| event.id);
        events.retain(|event| wants_event(alert, event) && !self.is_reported(alert, event));
        match self.node {
            Some(_) => events.iter_mut().for_each(|event| self.number(event)),
            None => events.retain(|event| !is_copy(event)),
        }
        events
    }

    /// Whether a check that the alert sends, or a muted check, reports the problem of an event.
    pub(super) fn is_reported(&self, alert: &Alert, event: &Event) -> bool {
        let names = related_checks(&event.code);
        if names.is_empty() || !alert.codes.is_empty() {
            return false;
        }
        let device = self
            .devices
            .iter()
            .find(|device| device.name == event.subject);
        let mount_point = device.and_then(|device| device.mount_point.as_ref());
        failing(self.health).any(|(check, muted)| {
            let is_same = check.subject == event.subject
                || Some(&check.subject) == mount_point
                || event.cause.as_ref().is_some_and(|cause| cause.contains(&check.cause))
                // A host has only one such problem.
                || check.name == "expiry-suspended";
            names.contains(&check.name.as_str())
                && check.scope != CheckScope::Member
                && is_same
                && (muted || wants_check(alert, check))
        })
    }

    /// Equal for checks that report the same problem.
    fn key(&self, check: &HealthCheck) -> Key {
        let (name, subject, host) = problems::key(check);
        let group = host.as_ref().and_then(|host| self.gateways.get(host));
        if name == "snapshot-space" {
            ("file-system-space".to_owned(), subject, host)
        } else if group.is_some() && OF_GATEWAY_GROUP.iter().any(|start| name.starts_with(start)) {
            (name, subject, group.cloned())
        } else {
            (name, subject, host)
        }
    }

    /// The destinations that get a problem from the affected host's own alerts.
    fn sent_by_member(&self, check: &HealthCheck) -> Destinations {
        // An alert does not report its own refused recipients.
        let host = check
            .host
            .as_deref()
            .filter(|_| check.name != UNDELIVERABLE);
        let routes = host
            .and_then(|host| self.routes.get(host))
            .copied()
            .unwrap_or_default();
        let sending = routes
            .iter()
            .filter(|route| check.severity >= route.severity && has_code(&route.codes, check));
        sending.map(|route| route.destination).collect()
    }

    /// The changes of health that an alert does not know yet. See [`Problems::update`].
    pub(super) fn changes(
        &self,
        known: &mut Problems,
        rule: &Rule,
        bytes_max: usize,
    ) -> Vec<Notification> {
        let all = rule.destinations();
        let mut checks = Vec::from_iter(self.checks.iter().map(|&(check, muted)| Failing {
            check,
            wanted: wants_check(&rule.alert, check),
            muted,
            skip: &self.sent_by_member(check) & &all,
        }));
        checks.sort_by_key(|each| {
            (
                !each.wanted,
                each.muted,
                Reverse((each.check.severity, each.skip.len())),
            )
        });
        let mut changes = known.update(
            &checks,
            &|check| self.key(check),
            self.is_resolved,
            &all,
            bytes_max,
        );
        changes.retain(|change| !all.is_subset(&change.skip));
        for change in &mut changes {
            change.skip = &change.skip & &all;
            self.number(&mut change.event);
        }
        changes
    }

    /// Records the changes of health in the event log, muted or not.
    pub(super) fn record_changes(&self, known: &mut Problems) {
        let none = Destinations::new();
        let checks = Vec::from_iter(self.checks.iter().map(|&(check, _)| Failing {
            check,
            wanted: true,
            muted: false,
            skip: none.clone(),
        }));
        for change in known.update(
            &checks,
            &problems::key,
            self.is_resolved,
            &none,
            limits::ALERT_LOCAL_BYTES_MAX,
        ) {
            record(self.log, &change.event);
        }
    }

    /// Gives an event the number of its copy in the event log.
    fn number(&self, event: &mut Event) {
        let filter = Filter {
            code: Some(event.code.clone()),
            subject: Some(event.subject.clone()),
            limit: Some(1),
            ..Filter::default()
        };
        event.id = self.log.query(&filter).last().map_or(0, |copy| copy.id);
    }
}

pub(super) fn logged_events(log: &Store, after: u64) -> Vec<Event> {
    log.query(&Filter {
        since_id: Some(after),
        limit: Some(events::limits::MEMORY_EVENTS),
        ..Filter::default()
    })
}

/// Whether this module has put the event into the log.
fn is_copy(event: &Event) -> bool {
    event.code.starts_with(CODE_PREFIX) || CATALOGUE.iter().any(|entry| entry.name == event.code)
}

fn record(log: &Store, event: &Event) {
    let draft = Draft::new(event.severity, &event.code, &event.subject, &event.message);
    let draft = event
        .cause
        .iter()
        .fold(draft, |draft, cause| draft.cause(cause));
    log.record(
        event
            .next_step
            .iter()
            .fold(draft, |draft, step| draft.next_step(step)),
    );
}

/// The cluster's events after a number, with the cluster's numbers. Leaves out event types of later releases.
fn cluster_events(node: &Node, after: u64) -> Vec<Event> {
    node.member().voter().look(|state| {
        state
            .events
            .iter()
            .filter(|event| event.id > after)
            .filter_map(convert)
            .collect()
    })
}

fn convert(event: &cluster::events::Event) -> Option<Event> {
    let entry = event.entry()?;
    let severity = match entry.severity {
        ClusterSeverity::Info => Severity::Info,
        ClusterSeverity::Warning => Severity::Warning,
        ClusterSeverity::Error => Severity::Error,
        ClusterSeverity::Critical => Severity::Critical,
    };
    let mut parts = vec![
        event.about.as_str(),
        entry.text.trim_end_matches('.'),
        &event.detail,
    ];
    parts.retain(|part| !part.is_empty());
    Some(Event {
        id: event.id,
        time: Timestamp::from_millisecond(event.at.cast_signed()).unwrap_or_default(),
        cause: optional_line(entry.cause),
        next_step: optional_line(entry.next_step),
        ..problems::event(severity, entry.name, &event.about, &parts.join(": "))
    })
}

/// The last cluster event that was copied to this host's event log.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(super) struct Mirror {
    /// The instance of the cluster database. Event numbers start again after a restore.
    engine: String,
    id: u64,
    time: Timestamp,
}

impl Mirror {
    /// Copies new events. The history from before this node joined or was upgraded is skipped.
    pub(super) fn copy(&mut self, node: &Node, log: &Store) {
        if self.engine != node.engine() {
            (self.engine, self.id) = (node.engine(), 0);
        }
        let is_first = self.id == 0;
        let copied_until = self.time;
        for mut event in cluster_events(node, self.id) {
            (self.id, self.time) = (event.id, event.time);
            let is_old = Timestamp::now().as_second() - event.time.as_second() > CURRENT_SECONDS;
            if is_first && (is_old || event.time <= copied_until) {
                continue;
            }
            if is_old {
                event.message = format!("{} (at {:.0})", event.message, event.time);
            }
            record(log, &event);
        }
    }
}
