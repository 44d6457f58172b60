//! The requests of a VM's snapshot.

use std::collections::BTreeSet;

use api::snapshot::SnapshotEstimate;
use api::task::Task;
use serde::{Deserialize, Serialize};

/// Starts the schedule label of a cluster's snapshots, so that a SAN schedule with the same name does not expire them.
pub const SCHEDULE_PREFIX: &str = "cluster:";

/// A snapshot of a VM.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Group {
    /// VM name.
    pub vm: String,
    /// Snapshot name.
    pub name: String,
    /// Name of the SAN in the cluster.
    pub san: String,
    /// Identities of the LUNs.
    pub disks: BTreeSet<String>,
    /// The VM's role as JSON.
    pub definition: String,
    /// The cluster's schedule that takes the snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
}

/// The result of a cut.
#[derive(Debug, Deserialize, Serialize)]
pub struct Cut {
    /// The SAN's task.
    pub task: u64,
    /// Why the guest was not frozen.
    pub not_frozen: Option<String>,
}

crate::service::service! {
    /// The SAN's steps for one [`Group`].
    trait GroupSnapshot;
    /// An estimate for each disk.
    Estimate estimate -> Vec<SnapshotEstimate>;
    /// Fails if the snapshot would be refused.
    Check check -> ();
    /// Starts a task, and returns its number right after the cut.
    Cut cut -> u64;
    /// Returns the task when it ends, or after a short wait.
    Follow follow { task: u64, cancel: bool } -> Task;
    /// Labels the snapshots of a completed task as frozen.
    MarkFrozen mark_frozen { task: u64 } -> ();
}
