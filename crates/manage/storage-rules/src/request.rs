//! The requests to the agent of a host. All can be repeated.

use std::collections::BTreeSet;

use api::Secret;
use api::host_setup::SpareDisk;
use cluster::storage::Layout;
use serde::{Deserialize, Serialize};

/// The Ceph user of the gateways. Each generation of keys has its own, so the gateways can change one at a time.
#[must_use]
pub fn gateway_user(layout: &Layout) -> String {
    format!("gateway{}", layout.key_generation)
}

/// The directory of Ceph's files, beside the data directories of the services.
pub const DIRECTORY: &str = "ceph";

/// The keys with which the monitors are created.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Keys {
    /// Of `mon.`.
    pub monitor: Secret,
    /// Of `client.admin`.
    pub admin: Secret,
    /// The previous key of `client.admin`, which works until [`Step::ReplaceKeys`].
    pub previous_admin: Secret,
    /// Of [`gateway_user`].
    pub gateway: Secret,
}

/// All that a host needs to run its daemons. The agent stores it.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Setup {
    /// A committed layout.
    pub layout: Layout,
    /// The keys.
    pub keys: Keys,
    /// The ID of this host in the layout.
    pub own: u32,
}

/// A request.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Request {
    /// Returns a [`Report`](crate::report::Report) from memory.
    Report,
    /// Checks that a host without storage can run a monitor, and OSDs if the flag is set.
    Check(bool),
    /// Returns a [`Candidate`] for each named disk, or for all unused disks if none is named.
    Disks(Vec<String>),
    /// Erases a disk that is still as described, and labels it with this UUID.
    Claim(Candidate, String),
    /// Returns the stored [`Setup`].
    Stored,
    /// Stores a setup unless it is outdated, and performs a step. Returns what the step still waits for, or null.
    Apply(Box<Setup>, Step),
    /// Stops the daemons and deletes their files, if the host has the storage with this UUID. The disks keep their data.
    Forget(String),
}

/// A step towards a layout.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Step {
    /// Creates and starts this host's monitor and manager, and erases its removed disks.
    Update,
    /// Waits until the new monitors are in the quorum.
    AwaitMonitors,
    /// Removes the monitor of this host ID.
    RemoveMonitor(u32),
    /// Creates this OSD on this host, and waits until it is up.
    AddDisk(u32),
    /// Sets the placement rules and the pool, and waits until the data is in place.
    Configure,
    /// Waits until Ceph says that this OSD is safe to destroy.
    AwaitEmpty(u32),
    /// Deletes this OSD from Ceph.
    DeleteDisk(u32),
    /// Keeps the OSDs of exactly these host IDs down.
    Exclude(BTreeSet<u32>),
    /// Waits until Ceph says that the OSDs of these host IDs may stop.
    AwaitMayStop(BTreeSet<u32>),
    /// Makes this host's monitor the only one. Only `storage recover` sends this.
    ForceMonitor,
    /// Gives up the data that only these OSDs have. Only `storage recover` sends this.
    GiveUp(Vec<u32>),
    /// Gives this host's daemons new keys, and restarts them one at a time.
    ReplaceKeys,
}

/// A disk that could be added.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Candidate {
    /// The disk.
    pub disk: SpareDisk,
    /// The UUID in its Ceph label.
    pub label: Option<String>,
}
