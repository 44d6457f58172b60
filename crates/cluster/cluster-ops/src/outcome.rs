//! Determines what a workflow had changed when the service stopped.

use std::collections::BTreeSet;
use std::fmt;

use cluster::State;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::host::ClusterHost;

/// Something that workflows add to a cluster or remove from it.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Part {
    Membership,
    Node(String),
    Witness(String),
    Service(String),
    Disk(String),
    Pool(String),
    Started,
}

/// A part, and whether the cluster has it afterward.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Change(pub(crate) Part, pub(crate) bool);

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = if self.1 { "added" } else { "removed" };
        match &self.0 {
            Part::Membership => write!(f, "this host's cluster database was {verb}"),
            Part::Node(name) => write!(f, "node {name} was {verb}"),
            Part::Witness(name) => write!(f, "witness {name} was {verb}"),
            Part::Service(name) => write!(f, "site member {name} was {verb}"),
            Part::Disk(name) => write!(f, "cluster disk {name} was {verb}"),
            Part::Pool(name) => write!(f, "pool {name} was {verb}"),
            Part::Started if self.1 => f.write_str("the cluster was started"),
            Part::Started => f.write_str("the cluster was stopped"),
        }
    }
}

fn parts(state: &State) -> BTreeSet<Part> {
    let mut all = BTreeSet::from([Part::Membership]);
    let nodes = state.nodes.values().filter(|node| !node.is_vacant());
    all.extend(nodes.map(|node| Part::Node(node.name.clone())));
    all.extend(state.witness().map(|it| Part::Witness(it.1.name.clone())));
    let services = state
        .helpers
        .keys()
        .filter(|it| state.service(it).is_some());
    all.extend(services.cloned().map(Part::Service));
    let disks = state.disks.keys();
    all.extend(disks.cloned().map(Part::Disk));
    all.extend(state.pools.keys().cloned().map(Part::Pool));
    all.extend((!state.stopped).then_some(Part::Started));
    all
}

/// What the task of a workflow stores.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Goal {
    before: BTreeSet<Part>,
    /// The change that completes the workflow, once all earlier steps have succeeded.
    pub last: Option<Change>,
}

impl Goal {
    /// The goal of a workflow that starts now.
    #[must_use]
    pub fn new(host: &ClusterHost) -> Self {
        let before = host.node().map(|node| node.member().voter().look(parts));
        Self {
            before: before.unwrap_or_default(),
            last: None,
        }
    }

    /// Waits for quorum. Unless the workflow is complete, fails with the changes since its start.
    #[boxed::future]
    pub async fn check(self, host: ClusterHost) -> Result<(), Error> {
        let deadline = node::now() + crate::limits::OUTCOME_TIME_MAX;
        let now = loop {
            if matches!(host.needs_membership(), Err(Error::NotANode)) {
                break BTreeSet::new();
            }
            if let Some(node) = host.node()
                && { node.member().voter().watch().borrow().quorum }
                && node.member().voter().read().await.is_ok()
            {
                break node.member().voter().look(parts);
            }
            if node::now() > deadline {
                let unknown = "this node has not regained quorum, so the outcome is unknown";
                return Err(Error::Interrupted(unknown.to_owned()));
            }
            tokio::time::sleep(crate::limits::VOTERS_POLL).await;
        };
        let changed = self.before.symmetric_difference(&now);
        let changes = Vec::from_iter(changed.map(|part| Change(part.clone(), now.contains(part))));
        if self.last.is_some_and(|last| changes.contains(&last)) {
            return Ok(());
        }
        // Without a membership, this host cannot tell what the cluster has.
        let count = if now.is_empty() {
            1
        } else {
            crate::limits::CHANGES_SHOWN
        };
        let mut shown = Vec::from_iter(changes.iter().take(count).map(Change::to_string));
        if changes.is_empty() {
            shown.push(
                "no member, disk or pool was added or removed; other changes may be in effect"
                    .to_owned(),
            );
        } else if !now.is_empty() && changes.len() > count {
            shown.push(format!("and {} more changes", changes.len() - count));
        }
        Err(Error::Interrupted(shown.join(", ")))
    }
}
