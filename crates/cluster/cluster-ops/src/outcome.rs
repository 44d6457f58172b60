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
    /// The voter ID of this host, which a forced quorum replaces.
    Voter(u64),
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
            Part::Voter(_) => f.write_str("quorum was forced"),
            Part::Started if self.1 => f.write_str("the cluster was started"),
            Part::Started => f.write_str("the cluster was stopped"),
        }
    }
}

/// The change that completes a workflow.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct LastChange {
    pub(crate) change: Change,
    /// Tells the added part from one that another workflow adds under the same name: a host's fingerprint, a LUN's
    /// identity, or `SAN/POOL`.
    pub(crate) identity: Option<String>,
}

impl LastChange {
    fn is_own(&self, state: &State) -> bool {
        let Some(own) = &self.identity else {
            return true;
        };
        match &self.change.0 {
            Part::Node(name) => state
                .nodes
                .values()
                .any(|it| (&it.name, &it.host) == (name, own)),
            Part::Witness(_) => match &state.disk_witness {
                Some(disk) => disk.voter.to_string() == *own,
                None => state.witness().is_some_and(|it| it.1.host == *own),
            },
            Part::Disk(name) => state.disks.get(name).is_some_and(|it| it.identity == *own),
            Part::Pool(name) => state.pools.get(name).is_some_and(|it| {
                it.sans
                    .iter()
                    .any(|san| format!("{san}/{}", it.remote) == *own)
            }),
            Part::Service(name) => state.helpers.get(name).is_some_and(|it| it.host == *own),
            Part::Membership | Part::Started | Part::Voter(_) => false,
        }
    }
}

fn parts(state: &State) -> BTreeSet<Part> {
    let mut all = BTreeSet::from([Part::Membership]);
    let nodes = state.nodes.values().filter(|node| !node.is_vacant());
    all.extend(nodes.map(|node| Part::Node(node.name.clone())));
    all.extend(state.any_witness().map(|it| Part::Witness(it.0.to_owned())));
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
    pub last: Option<LastChange>,
    is_finished: bool,
}

impl Goal {
    /// The goal of a workflow whose steps have all succeeded.
    pub const FINISHED: Self = Self {
        before: BTreeSet::new(),
        last: None,
        is_finished: true,
    };

    /// The goal of a workflow that starts now.
    #[must_use]
    pub fn new(host: &ClusterHost) -> Self {
        let before = host.node().map(|node| node.member().voter().look(parts));
        Self {
            before: before.unwrap_or_default(),
            last: None,
            is_finished: false,
        }
    }

    /// Waits for quorum. Unless the workflow is complete, fails with the changes since its start.
    #[boxed::future]
    pub async fn check(self, host: ClusterHost) -> Result<(), Error> {
        if self.is_finished {
            return Ok(());
        }
        // A workflow that had not reached its last step has failed, so quorum only adds details.
        let deadline = node::now()
            + match self.last {
                Some(_) => crate::limits::OUTCOME_TIME_MAX,
                None => crate::limits::OUTCOME_DETAILS_TIME,
            };
        let state = loop {
            if matches!(host.needs_membership(), Err(Error::NotANode)) {
                break None;
            }
            // The database is still here, and no other member will give this host quorum again.
            if self
                .last
                .as_ref()
                .is_some_and(|it| it.change == Change(Part::Membership, false))
            {
                return Err(Error::DatabaseLeft);
            }
            if let Some(Change(Part::Voter(old), _)) = self.last.as_ref().map(|it| &it.change)
                && let Some(voter) = host.first_voter()
            {
                if voter == *old {
                    return Err(Error::Interrupted("quorum was not forced".to_owned()));
                }
                return Ok(());
            }
            if let Some(node) = host.node()
                && { node.member().voter().watch().borrow().quorum }
                && node.member().voter().read().await.is_ok()
            {
                break Some(node.member().voter().look(State::clone));
            }
            if node::now() > deadline {
                if self.last.is_none() {
                    return Err(Error::InterruptedWithoutQuorum);
                }
                let unknown = "this node has not regained quorum, so the outcome is unknown";
                return Err(Error::Interrupted(unknown.to_owned()));
            }
            tokio::time::sleep(crate::limits::VOTERS_POLL).await;
        };
        self.compare(state.as_ref())
    }

    fn compare(self, state: Option<&State>) -> Result<(), Error> {
        let now = state.map(parts).unwrap_or_default();
        let changed = self.before.symmetric_difference(&now);
        let changes = Vec::from_iter(changed.map(|part| Change(part.clone(), now.contains(part))));
        if let Some(last) = self.last.filter(|last| changes.contains(&last.change)) {
            return match state.is_none_or(|state| last.is_own(state)) {
                true => Ok(()),
                false => Err(Error::Interrupted(format!("a different {}", last.change))),
            };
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_part_with_the_same_name_is_no_success() {
        let mut state = State::default();
        let before = parts(&state);
        let (remote, sans) = ("fast".to_owned(), vec!["gw1".into(), "gw2".into()]);
        state
            .pools
            .insert("main".into(), cluster::pool::Pool { remote, sans });
        let disk = serde_json::json!({"target": "t", "lun": 0, "portals": [], "identity": "naa.1"});
        state
            .disks
            .insert("data".into(), serde_json::from_value(disk).unwrap());
        let helper = serde_json::json!({"name": "nas", "host": "ab", "addresses": []});
        state
            .helpers
            .insert("nas".into(), serde_json::from_value(helper).unwrap());
        for (identity, is_own) in [("ab", true), ("cd", false)] {
            let (change, identity) = (
                Change(Part::Service("nas".into()), true),
                Some(identity.to_owned()),
            );
            assert_eq!(LastChange { change, identity }.is_own(&state), is_own);
        }
        let outcome = |part: &Part, identity: &str| {
            let (change, identity) = (Change(part.clone(), true), Some(identity.to_owned()));
            let (before, last) = (before.clone(), Some(LastChange { change, identity }));
            Goal {
                before,
                last,
                is_finished: false,
            }
            .compare(Some(&state))
        };
        let (pool, disk) = (Part::Pool("main".into()), Part::Disk("data".into()));
        outcome(&pool, "gw2/fast").unwrap();
        outcome(&disk, "naa.1").unwrap();
        for (part, other) in [(&pool, "gw2/slow"), (&pool, "san/fast"), (&disk, "naa.2")] {
            let error = outcome(part, other).unwrap_err().to_string();
            assert!(error.contains("a different"), "{error}");
        }
    }
}
