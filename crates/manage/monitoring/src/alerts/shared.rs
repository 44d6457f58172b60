//! The state of the cluster stream in the cluster database.
//!
//! Each node also publishes the alerts of its own settings here. Equivalent alerts of several nodes then share one
//! ledger, and the other nodes can report the failure of the only node that has an alert.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Instant;

use api::Secret;
use api::alerts::AlertScope;
use api::health::{CheckScope, HealthCheck};
use node::node::Node;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::ledger::{Ledgers, undeliverable};
use super::problems::json;
use super::rules::{Rule, file_key, read_secret};
use super::source::Nodes;
use crate::limits;

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Shared {
    pub(super) ledgers: Ledgers,
    published: BTreeMap<String, Published>,
}

/// An alert from the settings of one or more nodes.
#[derive(Debug, Deserialize, Serialize)]
struct Published {
    /// The version of the first of `nodes`.
    rule: Rule,
    nodes: BTreeSet<String>,
}

/// Waits briefly until this node's replica is current, and returns whether it is.
#[boxed::future]
pub async fn catch_up(node: &Node) -> bool {
    let read = Box::pin(node.member().voter().read());
    matches!(
        timeout(limits::ALERT_DATABASE_TIMEOUT, read).await,
        Ok(Ok(()))
    )
}

/// The alerts that only other nodes have in their settings.
pub fn of_other_nodes(node: &Node) -> Vec<Rule> {
    let (_, shared) = node.record::<Shared>(Shared::RECORD).unwrap_or_default();
    let others = shared
        .published
        .into_values()
        .filter(|published| !published.nodes.contains(node.name()));
    others
        .map(|published| Rule {
            scope: AlertScope::OtherNode,
            ..published.rule
        })
        .collect()
}

/// A heartbeat in a host's settings reports on that host alone. A node of release 30bc503b cannot decode an alert with OAuth.
fn is_published(rule: &Rule) -> bool {
    let has_oauth = rule
        .alert
        .mail
        .as_ref()
        .is_some_and(|mail| mail.oauth.is_some());
    rule.scope == AlertScope::Host && !rule.alert.is_heartbeat() && !has_oauth
}

impl Shared {
    pub(super) const RECORD: &str = "alerts-state";

    /// Replaces the published alerts of `node`, and removes those of evicted nodes. Returns a failing check for
    /// each alert that does not fit.
    pub(super) fn publish(
        &mut self,
        node: &str,
        rules: &[Rule],
        nodes: &Nodes,
    ) -> Vec<HealthCheck> {
        let mut failing = Vec::new();
        self.published.retain(|_, published| {
            published
                .nodes
                .retain(|name| name != node && nodes.contains_key(name));
            !published.nodes.is_empty()
        });
        for rule in rules.iter().filter(|rule| is_published(rule)) {
            let fits = self.published.len() < limits::ALERT_PUBLISHED_MAX
                && json(&(&self.published, rule)).len() <= limits::ALERT_PUBLISHED_BYTES_MAX;
            if let Some(published) = self.published.get_mut(&rule.shared_id()) {
                if published.nodes.iter().all(|other| node < other.as_str()) {
                    published.rule = rule.clone();
                }
                published.nodes.insert(node.to_owned());
            } else if fits {
                let published = Published {
                    rule: rule.clone(),
                    nodes: [node.to_owned()].into(),
                };
                self.published.insert(rule.shared_id(), published);
            } else {
                let check = undeliverable(&rule.alert.name, CheckScope::Host)
                    .cause("the nodes have too many different alerts, so this alert gets no cluster problems")
                    .remedy("replace alerts in the nodes' settings with cluster-wide alerts");
                failing.push(check);
            }
        }
        failing
    }

    /// All alerts of the cluster stream by ID, in this node's `own` version where it has one.
    pub(super) fn rules(&self, own: &[Rule]) -> BTreeMap<String, Rule> {
        let published = self
            .published
            .iter()
            .map(|(id, published)| (id.clone(), published.rule.clone()));
        let own = own.iter().map(|rule| (rule.shared_id(), rule.clone()));
        let own = own.filter(|(id, rule)| {
            rule.scope == AlertScope::Cluster || self.published.contains_key(id)
        });
        published.chain(own).collect()
    }

    /// The nodes that have an alert in their settings.
    pub(super) fn nodes_with(&self, id: &str) -> Vec<String> {
        self.published
            .get(id)
            .into_iter()
            .flat_map(|published| published.nodes.clone())
            .collect()
    }

    /// Whether `node` should send an alert: it has the alert itself, or every node that has it is down.
    pub(super) fn is_preferred(&self, id: &str, node: &str, nodes: &Nodes) -> bool {
        self.published.get(id).is_none_or(|published| {
            published.nodes.contains(node)
                || published
                    .nodes
                    .iter()
                    .all(|name| nodes.get(name) != Some(&true))
        })
    }

    /// Whether a quorum confirms that the record still has this revision.
    pub(super) async fn is_current(node: &Node, revision: u64) -> bool {
        catch_up(node).await
            && node
                .record::<IgnoredAny>(Self::RECORD)
                .is_ok_and(|(current, _)| current == revision)
    }

    /// Replaces this revision of the record, and returns whether a quorum confirmed it.
    pub(super) async fn commit(&self, node: &Node, revision: u64) -> bool {
        let write = Box::pin(node.set_record(Self::RECORD, revision, self));
        let result = timeout(limits::ALERT_DATABASE_TIMEOUT, write).await;
        if let Ok(Err(error)) = &result {
            tracing::debug!(%error, "cannot save the delivery state of the cluster's alerts");
        }
        matches!(result, Ok(Ok(())))
    }
}

/// An unreadable file has no secret.
type Contents = BTreeMap<PathBuf, Option<Secret>>;

/// The contents of the secret files of this node's alerts, read in the background.
#[derive(Debug, Default)]
pub(super) struct SecretFiles {
    contents: Contents,
    reading: JoinSet<Contents>,
    last_read: Option<Instant>,
}

impl SecretFiles {
    /// The alerts with the contents of their files, so that another node can send them. `None` until the files
    /// have been read once.
    pub(super) fn include(&mut self, rules: &[Rule]) -> Option<Vec<Rule>> {
        if let Some(Ok(contents)) = self.reading.try_join_next() {
            self.contents = contents;
        }
        let files: Vec<PathBuf> = rules
            .iter()
            .flat_map(|rule| rule.alert.files())
            .cloned()
            .collect();
        let is_due = self
            .last_read
            .is_none_or(|last| last.elapsed() >= limits::ALERT_FILES_INTERVAL);
        if is_due && self.reading.is_empty() && !files.is_empty() {
            self.last_read = Some(tasks::now());
            let read = |file: PathBuf| (file.clone(), read_secret(&file).ok());
            self.reading
                .spawn_blocking(move || files.into_iter().map(read).collect());
        }
        let mut rules = rules.to_vec();
        for Rule { alert, secrets, .. } in &mut rules {
            for file in alert.files() {
                secrets.extend(
                    self.contents
                        .get(file)?
                        .clone()
                        .map(|secret| (file_key(file), secret)),
                );
            }
        }
        Some(rules)
    }
}
