//! Sends problems and events to administrators.
//!
//! Each alert has two streams. The host stream has this host's failing checks and events. The cluster stream has
//! those of the cluster, its witness and its SANs. A `ledger` for each alert and stream holds the problems that were
//! reported and the notifications that are not delivered yet.
//!
//! The host stream's ledgers are in a local file (`checkpoints`). The cluster stream's ledgers are in the cluster
//! database (`shared`), so that one node sends and another can continue. Delivery is at least once: a message is sent
//! again only if its sender fails between delivering it and recording the delivery.

mod checkpoints;
mod delivery;
mod destination;
mod edit;
mod filter;
mod ledger;
mod mail;
mod message;
mod problems;
mod rules;
mod sender;
mod shared;
mod smtp;
mod source;
#[cfg(test)]
mod tests;
mod view;
mod web;

use std::sync::Arc;
use std::time::Instant;

use api::alerts::AlertScope;
use api::health::{CheckScope, HealthCheck};
use changes::Admin;
use cluster_ops::ClusterHost;
use health::{Monitor, Snapshot};
use node::node::Node;

use self::checkpoints::Checkpoints;
pub use self::delivery::send_test;
use self::ledger::Ledger;
pub use self::rules::{Rule, RuleSet};
use self::sender::Sender;
use self::shared::{SecretFiles, Shared};
pub use self::shared::{catch_up, of_other_nodes};
use self::source::Source;
pub use self::view::view;
use crate::limits;

/// Records changes of health and the cluster's events in the event log, and sends alerts. Runs until it is dropped.
#[boxed::future]
pub async fn follow(admin: Admin, cluster: ClusterHost, monitor: Arc<Monitor>) {
    let mut engine = Engine {
        local: Checkpoints::load(&admin.data_dir().events(), admin.events()).await,
        seen: admin.events().health().last_id,
        host_sender: Sender::new(&admin),
        cluster_sender: Sender::new(&admin),
        files: SecretFiles::default(),
        member_since: None,
        standalone_since: None,
        admin,
        monitor,
    };
    let mut ticks = tasks::ticks(limits::ALERT_TICK);
    loop {
        // Recording a delivery at once keeps the time short in which a crash repeats the message.
        tokio::select! {
            _ = ticks.tick() => {}
            Some(()) = engine.host_sender.finished() => {}
            Some(()) = engine.cluster_sender.finished() => {}
        }
        Box::pin(engine.step(&cluster)).await;
    }
}

struct Engine {
    admin: Admin,
    monitor: Arc<Monitor>,
    local: Checkpoints,
    /// The last event of the previous step. A new alert gets the later ones.
    seen: u64,
    host_sender: Sender,
    cluster_sender: Sender,
    files: SecretFiles,
    /// Since when this node has been up and has had quorum.
    member_since: Option<Instant>,
    /// Since when this host has not been a node.
    standalone_since: Option<Instant>,
}

impl Engine {
    async fn step(&mut self, cluster: &ClusterHost) {
        // An alert that is added after the settings are read must get every later event.
        let last_event = self.admin.events().health().last_id;
        let Ok(current) = self.admin.current() else {
            return;
        };
        let node = cluster.node();
        let is_standalone = matches!(cluster.needed(), Err(cluster_ops::Error::NotANode));
        self.standalone_since =
            is_standalone.then(|| self.standalone_since.unwrap_or_else(tasks::now));
        let is_member = node.as_ref().is_some_and(source::is_member);
        self.member_since = is_member.then(|| self.member_since.unwrap_or_else(tasks::now));
        let is_settled = self
            .member_since
            .is_some_and(|since| since.elapsed() >= limits::ALERT_START_DELAY);
        let rules = rules::active(&self.admin, &current.document, node.as_ref());
        let (admin, monitor) = (self.admin.clone(), Arc::clone(&self.monitor));
        let latest = monitor.latest();
        let latest = latest.as_deref();
        let is_resolved =
            |check: &HealthCheck| latest.is_some_and(|latest| !latest.is_unknown(check));

        // A replica that is behind may lack alerts that still exist. The node is also absent while quorum is forced.
        let has_left = self
            .standalone_since
            .is_some_and(|since| since.elapsed() >= limits::ALERT_FORGET_DELAY);
        let is_known =
            |id: &str| has_left || is_settled || !id.starts_with(rules::CLUSTER_ID_PREFIX);
        let exists = |id: &str| rules.iter().any(|rule| rule.local_id() == id);
        self.local
            .state
            .host
            .retain(|id, _| exists(id) || !is_known(id));
        let log = admin.events();
        let mut source = Source::of_host(log, latest.map(|latest| &*latest.health), &is_resolved);
        source.devices = latest.map_or(&[], |latest| &latest.capacity.devices);
        self.host_stream(&rules, &source, last_event);
        if let Some(node) = &node {
            self.local.state.mirror.copy(node, log);
        } else if has_left {
            (self.local.state.cluster, self.local.state.cluster_problems) = Default::default();
            monitor.report("cluster-alerts", Vec::new());
        }
        self.local.save(log);

        let Some(node) = node.filter(|_| is_settled) else {
            return;
        };
        let source = source.of_cluster(
            &node,
            latest.map(Snapshot::alert_routes).unwrap_or_default(),
        );
        source.record_changes(&mut self.local.state.cluster_problems);
        let mut failing = match node.has_records() {
            true => self.shared_stream(&node, &rules, &source).await,
            false => self.unshared_stream(&rules, &source),
        };
        if let Err(error) = node.record::<RuleSet>(RuleSet::RECORD) {
            let remedy = "upgrade this node, or restore the cluster's configuration";
            failing.push(
                ledger::undeliverable("*", CheckScope::Host)
                    .cause(error.to_string())
                    .remedy(remedy),
            );
        }
        self.monitor.report("cluster-alerts", failing);
        self.local.save(log);
    }

    fn host_stream(&mut self, rules: &[Rule], source: &Source<'_>, last_event: u64) {
        source.record_changes(&mut self.local.state.host_problems);
        let seen = std::mem::replace(&mut self.seen, last_event);
        let mut failing = Vec::new();
        for rule in rules {
            if rule.alert.is_heartbeat() && rule.scope == AlertScope::Cluster {
                continue;
            }
            let id = rule.local_id();
            let cursor = self.local.take_released_cursor(&rule.alert).unwrap_or(seen);
            let ledger = self
                .local
                .state
                .host
                .entry(id.clone())
                .or_insert_with(|| Ledger::new(cursor));
            self.host_sender.settle(&id, ledger);
            ledger.collect(rule, source, limits::ALERT_LOCAL_BYTES_MAX);
            self.host_sender.send_if_due(&id, rule, ledger);
            failing.extend(ledger.check(&rule.alert, CheckScope::Host));
        }
        self.host_sender.retain(&self.local.state.host);
        self.monitor.report("alerts", failing);
        let with_files = self.files.include(rules);
        let routes = with_files
            .as_deref()
            .unwrap_or(rules)
            .iter()
            .filter_map(|rule| Some(rule.routes(self.local.state.host.get(&rule.local_id())?)));
        self.monitor.report_alert_routes(routes.flatten().collect());
    }

    /// Below feature level 5 the nodes cannot agree on a sender, so each node sends to its own alerts.
    fn unshared_stream(&mut self, rules: &[Rule], source: &Source<'_>) -> Vec<HealthCheck> {
        let ledgers = &mut self.local.state.cluster;
        ledgers.retain(|id, _| rules.iter().any(|rule| rule.shared_id() == *id));
        let mut failing = Vec::new();
        for rule in rules.iter().filter(|rule| !rule.alert.is_heartbeat()) {
            let id = rule.shared_id();
            let ledger = ledgers
                .entry(id.clone())
                .or_insert_with(|| Ledger::new(source.last_event()));
            self.cluster_sender.settle(&id, ledger);
            ledger.collect(rule, source, limits::ALERT_LOCAL_BYTES_MAX);
            self.cluster_sender.send_if_due(&id, rule, ledger);
            failing.extend(ledger.check(&rule.alert, CheckScope::Cluster));
        }
        self.cluster_sender.retain(ledgers);
        failing
    }

    async fn shared_stream(
        &mut self,
        node: &Node,
        own: &[Rule],
        source: &Source<'_>,
    ) -> Vec<HealthCheck> {
        let Ok((revision, mut shared)) = node.record::<Shared>(Shared::RECORD) else {
            return self.unshared_stream(own, source);
        };
        let before = problems::json(&shared);
        let nodes = source::nodes(node);
        let with_files = self.files.include(own);
        let mut failing = with_files
            .as_ref()
            .map_or_else(Vec::new, |own| shared.publish(node.name(), own, &nodes));
        let rules = shared.rules(with_files.as_deref().unwrap_or(own));
        let unshared = &mut self.local.state.cluster;
        unshared.retain(|id, _| rules.contains_key(id) && !shared.ledgers.contains_key(id));
        shared.ledgers.retain(|id, _| rules.contains_key(id));
        let budget = limits::ALERT_SHARED_BYTES_MAX / rules.len().max(1);
        let mut due = Vec::new();
        for (id, rule) in &rules {
            let preferred = shared.is_preferred(id, node.name(), &nodes);
            let new = || {
                unshared
                    .get(id)
                    .cloned()
                    .unwrap_or_else(|| Ledger::new(source.last_event()))
            };
            let ledger = shared.ledgers.entry(id.clone()).or_insert_with(new);
            self.cluster_sender.settle(id, ledger);
            ledger.shrink(budget);
            if ledger.claim(node.name(), preferred, &nodes) {
                ledger.collect(rule, source, budget);
                if self.cluster_sender.is_due(id, rule, ledger) {
                    due.push((id, rule));
                }
            }
            failing.extend(ledger.check(&rule.alert, CheckScope::Cluster));
        }
        self.cluster_sender.retain(&shared.ledgers);
        // A quorum confirms that this node is still the sender before anything is sent.
        let confirmed = match problems::json(&shared) == before {
            true => !due.is_empty() && Shared::is_current(node, revision).await,
            false => shared.commit(node, revision).await,
        };
        if confirmed {
            for (id, rule) in due {
                self.cluster_sender
                    .send_if_due(id, rule, &shared.ledgers[id]);
            }
        }
        failing
    }
}
