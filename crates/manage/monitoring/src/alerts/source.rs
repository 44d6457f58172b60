//! The checks and events of a stream, and their copies in this host's event log.

use std::collections::BTreeMap;

use api::health::{CheckScope, Health, HealthCheck, HealthStatus};
use cluster::events::{CATALOGUE, Severity as ClusterSeverity};
use cluster::model::Life;
use events::{Draft, Event, Filter, Severity, Store};
use health::Monitor;
use jiff::Timestamp;
use node::node::Node;
use serde::{Deserialize, Serialize};

use super::filter::UNDELIVERABLE;
use super::problems::{self, CODE_PREFIX, Notification, Problems, optional_line};
use crate::limits;

/// A cluster event counts as current for this many seconds.
const CURRENT_SECONDS: i64 = 60;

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
    checks: Vec<&'a HealthCheck>,
    is_resolved: IsResolved<'a>,
    /// SANs and witnesses that deliver their own alerts, with the lowest severity that each sends.
    alerting_members: BTreeMap<&'a String, HealthStatus>,
}

impl<'a> Source<'a> {
    pub(super) fn of_host(
        log: &'a Store,
        health: Option<&'a Health>,
        is_resolved: IsResolved<'a>,
    ) -> Self {
        let checks = health.into_iter().flat_map(|health| &health.checks);
        Self {
            log,
            node: None,
            checks: checks
                .filter(|check| check.scope == CheckScope::Host)
                .collect(),
            is_resolved,
            alerting_members: BTreeMap::new(),
        }
    }

    pub(super) fn of_cluster(
        node: &'a Node,
        log: &'a Store,
        health: Option<&'a Health>,
        monitor: &Monitor,
        is_resolved: IsResolved<'a>,
    ) -> Self {
        let nodes = nodes(node);
        let checks = health.into_iter().flat_map(|health| &health.checks);
        let checks = Vec::from_iter(checks.filter(|check| {
            match check.scope {
                CheckScope::Host => false,
                CheckScope::Cluster => true,
                // Another node has the check in its own host stream.
                CheckScope::Member => check
                    .host
                    .as_ref()
                    .is_none_or(|host| !nodes.contains_key(host)),
            }
        }));
        let undeliverable = checks.iter().filter(|check| check.name == UNDELIVERABLE);
        let undeliverable: Vec<_> = undeliverable
            .filter_map(|check| check.host.as_ref())
            .collect();
        let members = checks.iter().filter_map(|check| check.host.as_ref());
        let members = members.filter(|host| !undeliverable.contains(host));
        Self {
            log,
            node: Some(node),
            alerting_members: members
                .filter_map(|host| Some((host, monitor.member_alerts_from(host)?)))
                .collect(),
            checks,
            is_resolved,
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

    /// The `wanted` events after `cursor`. Advances the cursor.
    pub(super) fn events(&self, cursor: &mut u64, wanted: impl Fn(&Event) -> bool) -> Vec<Event> {
        let mut events = match self.node {
            Some(node) => cluster_events(node, *cursor),
            None => logged_events(self.log, *cursor),
        };
        *cursor = events.last().map_or(*cursor, |event| event.id);
        events.retain(wanted);
        match self.node {
            Some(_) => events.iter_mut().for_each(|event| self.number(event)),
            None => events.retain(|event| !is_copy(event)),
        }
        events
    }

    /// The changes of health that an alert does not know yet. See [`Problems::update`].
    pub(super) fn changes(
        &self,
        known: &mut Problems,
        wanted: impl Fn(&HealthCheck) -> bool,
        bytes_max: usize,
    ) -> Vec<Notification> {
        let wanted = |check: &HealthCheck| {
            let own_alerts = check
                .host
                .as_ref()
                .and_then(|host| self.alerting_members.get(host));
            wanted(check) && own_alerts.is_none_or(|lowest| check.severity < *lowest)
        };
        let mut changes = known.update(&self.checks, self.is_resolved, wanted, bytes_max);
        for change in &mut changes {
            self.number(&mut change.event);
        }
        changes
    }

    /// Records the changes of health in the event log.
    pub(super) fn record_changes(&self, known: &mut Problems) {
        for change in known.update(
            &self.checks,
            self.is_resolved,
            |_| true,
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
