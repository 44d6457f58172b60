//! What the SANs and the witness of a cluster remember about it.
//!
//! These hosts outlive the nodes. So they can tell former nodes that the cluster was restored, refuse their requests,
//! and tell a restore which disks have moved since its backup.

pub(crate) mod report;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Instant;

use cluster::State;
use cluster::initiators::initiator_prefix;
use parking_lot::Mutex;
use scsi::epoch::Hex;
use serde::{Deserialize, Serialize};
use trust::{Caller, TrustError, files};

use crate::limits;

/// A cluster's signed statement that it was restored from a backup.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Restore {
    /// The first epoch after the restore. A later restore has a higher one.
    pub epoch: u32,
    signature: Hex<64>,
}

/// The part of the cluster database that the leader reports.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
struct Roster {
    /// Fingerprints of the certificates of former members.
    barred: Vec<String>,
    /// The identity of each cluster disk, by name. A disk that moves keeps its name.
    disks: BTreeMap<String, String>,
    /// The initiator name of each node, with the fingerprint of its certificate.
    #[serde(default)]
    initiators: BTreeMap<String, String>,
}

impl Roster {
    fn of(state: &State) -> Self {
        Self {
            barred: state.barred.iter().cloned().collect(),
            initiators: state
                .nodes
                .values()
                .filter(|node| !node.is_vacant())
                .map(|node| (node.initiator.clone(), node.certificate.clone()))
                .collect(),
            disks: state
                .disks
                .iter()
                .map(|(name, disk)| (name.clone(), disk.identity.clone()))
                .collect(),
        }
    }
}

/// A node's regular request.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Report {
    /// The sender's name and address.
    node: String,
    /// The restore that the sender's database comes from.
    restore: Option<Restore>,
    /// Version of the sender's configuration.
    changes: u64,
    roster: Option<Roster>,
}

/// The response to a [`Report`].
#[derive(Debug, Deserialize, Serialize)]
pub struct Response {
    /// The latest restore that the host knows of.
    restore: Option<Restore>,
    former_nodes: Vec<String>,
}

/// What a host has stored about one cluster.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Known {
    /// The latest restore.
    pub restore: Option<Restore>,
    /// The configuration version of `roster`.
    changes: u64,
    roster: Roster,
    /// Former members from before the last restore, which its backup may lack.
    #[serde(default)]
    barred_earlier: Vec<String>,
    /// Initiator names of former nodes, newest first.
    #[serde(default)]
    former_initiators: Vec<String>,
    /// Identities of LUNs whose cluster disk has moved, each with the configuration version after the move.
    old_copies: BTreeMap<String, u64>,
}

impl Known {
    fn update(&mut self, report: &Report) {
        if report.restore > self.restore {
            // The restored database may name old copies again, which is not a move.
            (self.restore, self.changes) = (report.restore, 0);
            self.roster.disks.clear();
            self.former_initiators
                .splice(..0, std::mem::take(&mut self.roster.initiators).into_keys());
            self.barred_earlier
                .splice(..0, self.roster.barred.drain(..));
            self.barred_earlier.truncate(cluster::limits::BARRED_MAX);
        }
        let is_current = report.restore == self.restore && report.changes >= self.changes;
        let Some(roster) = report
            .roster
            .as_ref()
            .filter(|new| is_current && **new != self.roster)
        else {
            return;
        };
        for (name, old) in &self.roster.disks {
            if roster.disks.get(name).is_some_and(|new| new != old) {
                self.old_copies.insert(old.clone(), report.changes);
            }
        }
        while self.old_copies.len() > limits::OLD_COPIES_MAX {
            let oldest = self.old_copies.values().min().copied();
            self.old_copies
                .retain(|_, changes| Some(*changes) != oldest);
        }
        // A name that is merely absent may belong to a renamed node, or be unknown to an outdated leader.
        let evicted = self
            .roster
            .initiators
            .iter()
            .filter(|(_, certificate)| roster.barred.contains(certificate));
        self.former_initiators
            .splice(..0, evicted.map(|(name, _)| name.clone()));
        // A host with an earlier release takes the name of the node that it replaces.
        self.former_initiators
            .retain(|name| !roster.initiators.contains_key(name));
        self.former_initiators.truncate(cluster::limits::BARRED_MAX);
        (self.changes, self.roster) = (report.changes, roster.clone());
    }

    /// Whether a disk has left the LUN `identity` since the configuration had version `changes`.
    #[must_use]
    pub fn has_moved(&self, disk: &str, identity: &str, changes: u64) -> bool {
        let differs = self
            .roster
            .disks
            .get(disk)
            .is_some_and(|now| now != identity && !self.old_copies.contains_key(now));
        differs && self.changes >= changes
            || self
                .old_copies
                .get(identity)
                .is_some_and(|at| *at >= changes)
    }
}

/// What this host knows about all clusters that use it.
#[derive(Debug)]
pub struct Rosters {
    path: PathBuf,
    known: Mutex<BTreeMap<String, Known>>,
    /// The content of the file. Locked while the file is written.
    saved: Mutex<BTreeMap<String, Known>>,
    /// When each node from before a restore last sent a report, by cluster and node.
    former: Mutex<BTreeMap<(String, String), Instant>>,
}

impl Rosters {
    /// Reads the file. Running clusters replace a lost one within seconds.
    #[must_use]
    pub fn open(path: PathBuf) -> Self {
        let stored = std::fs::read(&path)
            .ok()
            .and_then(|bytes| serde_json::from_slice(&bytes).ok());
        if stored.is_none() && path.exists() {
            tracing::warn!(path = %path.display(), "cannot read the list of former cluster members");
        }
        let known: BTreeMap<_, _> = stored.unwrap_or_default();
        Self {
            path,
            saved: known.clone().into(),
            known: known.into(),
            former: Mutex::default(),
        }
    }

    /// What is known about a cluster.
    #[must_use]
    pub fn get(&self, cluster: &str) -> Option<Known> {
        self.known.lock().get(cluster).cloned()
    }

    /// Takes a report, and returns the response. `own` is the restore that this host's node comes from.
    pub fn receive(&self, cluster: &str, report: &Report, own: Option<Restore>) -> Response {
        let mut all = self.known.lock();
        let known = all.entry(cluster.to_owned()).or_default();
        known.update(report);
        let latest = known.restore.max(own);
        if report.restore < latest && self.former_nodes(cluster).len() <= cluster::limits::NODES_MAX
        {
            self.former
                .lock()
                .insert((cluster.to_owned(), report.node.clone()), crate::now());
        }
        Response {
            restore: latest,
            former_nodes: self.former_nodes(cluster),
        }
    }

    /// Writes the file if its content has changed. Waits for the disk, unless another call does.
    pub fn save(&self) -> Result<(), TrustError> {
        let Some(mut saved) = self.saved.try_lock() else {
            return Ok(());
        };
        loop {
            let known = self.known.lock().clone();
            if known == *saved {
                return Ok(());
            }
            files::write(&self.path, &serde_json::to_vec(&known).unwrap_or_default())?;
            *saved = known;
        }
    }

    /// Whether the caller's certificate is that of a former member of its cluster.
    #[must_use]
    pub fn is_former(&self, caller: &Caller) -> bool {
        let Caller::Member {
            cluster,
            certificate,
            ..
        } = caller
        else {
            return false;
        };
        self.known.lock().get(cluster).is_some_and(|known| {
            [&known.roster.barred, &known.barred_earlier]
                .iter()
                .any(|list| list.contains(&certificate.to_string()))
        })
    }

    /// A test for the initiator names of the former nodes known now, and of their VMs.
    pub fn former_initiators(&self) -> impl Fn(&str) -> bool + use<> {
        let mut names = BTreeSet::new();
        for (cluster, known) in self.known.lock().iter() {
            // A cluster can shut out only its own initiators.
            let prefix = initiator_prefix(cluster);
            names.extend(
                known
                    .former_initiators
                    .iter()
                    .filter(|name| name.starts_with(&prefix))
                    .cloned(),
            );
        }
        move |initiator| names.contains(node_of(initiator))
    }

    /// The nodes from before a restore that are still switched on.
    #[must_use]
    pub fn former_nodes(&self, cluster: &str) -> Vec<String> {
        let mut former = self.former.lock();
        former.retain(|_, seen| seen.elapsed() < limits::FORMER_NODE_MEMORY);
        former
            .keys()
            .filter(|(own, _)| own == cluster)
            .map(|(_, node)| node.clone())
            .collect()
    }
}

/// Removes the suffix that [`cluster::initiators::machine_name`] adds to a node's name.
fn node_of(initiator: &str) -> &str {
    match Vec::from_iter(initiator.rsplitn(3, '.'))[..] {
        [lun, uuid, node] if uuid.len() == 36 && lun.parse::<u16>().is_ok() => node,
        _ => initiator,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(restore: Option<u32>, changes: u64, identity: &str) -> Report {
        Report {
            node: "node1".to_owned(),
            restore: restore.map(|epoch| Restore {
                epoch,
                signature: Hex([0; 64]),
            }),
            changes,
            roster: Some(Roster {
                disks: [("data".to_owned(), identity.to_owned())].into(),
                ..Roster::default()
            }),
        }
    }

    #[test]
    fn a_restore_is_remembered_across_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let open = || Rosters::open(directory.path().join("rosters.json"));
        let (first, restored) = (open(), report(Some(9), 1, "new"));
        first.receive("c", &restored, None);
        first.save().unwrap();
        let again = open();
        assert_eq!(
            again
                .receive("other", &report(None, 1, "old"), None)
                .restore,
            None
        );
        assert!(again.former_nodes("c").is_empty());
        assert_eq!(
            again.receive("c", &report(None, 99, "old"), None).restore,
            restored.restore
        );
        assert_eq!(again.former_nodes("c"), ["node1"]);
        assert_eq!(again.get("c"), first.get("c"));
    }

    #[test]
    fn a_move_is_known_to_each_restore_of_an_earlier_backup() {
        let mut known = Known::default();
        known.update(&report(None, 1, "old"));
        assert!(!known.has_moved("data", "old", 1));
        for next in [report(None, 5, "new"), report(None, 2, "old")] {
            known.update(&next);
            assert!(known.has_moved("data", "old", 1) && !known.has_moved("data", "new", 5));
        }
        known.update(&report(Some(9), 20, "old"));
        assert!(known.has_moved("data", "old", 1) && !known.has_moved("data", "old", 20));
        assert!(!known.has_moved("data", "new", 5));
    }

    #[test]
    fn only_the_names_of_evicted_and_restored_nodes_are_refused() {
        let directory = tempfile::tempdir().unwrap();
        let rosters = Rosters::open(directory.path().join("rosters.json"));
        let name = |node: &str| format!("{}{node}", initiator_prefix("c"));
        let refused_after = |cluster, restore, nodes: &[&str], barred: &str| {
            let roster = Some(Roster {
                barred: vec![barred.to_owned()],
                initiators: nodes
                    .iter()
                    .map(|node| (name(node), (*node).to_owned()))
                    .collect(),
                ..Roster::default()
            });
            rosters.receive(
                cluster,
                &Report {
                    roster,
                    ..report(restore, 1, "")
                },
                None,
            );
            let is_former = rosters.former_initiators();
            Vec::from_iter(["a", "a.m1", "b"].into_iter().filter(|node| {
                let vm = cluster::initiators::machine_name(&name(node), &"u".repeat(36), 3);
                assert_eq!(is_former(&vm), is_former(&name(node)));
                is_former(&vm)
            }))
        };
        assert!(refused_after("other", None, &["a"], "").is_empty());
        assert!(refused_after("other", None, &[], "a").is_empty());
        assert!(refused_after("c", None, &["a", "b"], "").is_empty());
        assert!(refused_after("c", None, &["a"], "").is_empty());
        assert_eq!(refused_after("c", None, &["a.m1", "b"], "a"), ["a"]);
        assert_eq!(refused_after("c", Some(9), &["a"], ""), ["a.m1", "b"]);
    }

    #[test]
    fn the_stored_format_opens() {
        let stored = r#"{"restore":null,"changes":5,"roster":{"barred":["ab"],"disks":{}},"old_copies":{"old":4}}"#;
        assert!(
            serde_json::from_str::<Known>(stored)
                .unwrap()
                .has_moved("data", "old", 1)
        );
    }
}
