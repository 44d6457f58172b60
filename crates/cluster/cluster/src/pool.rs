//! Storage pools, and the intents that make creating and deleting their disks safe against crashes.
//!
//! A volume is a disk's storage on the SAN. Its ID is in an [`Intent`] before the SAN hears of it, and leaves the
//! intent in the commit that makes it a cluster disk. Deleting a disk reverses this. So every volume of the cluster
//! belongs to exactly one disk or intent. Any other volume is an orphan, which only an administrator deletes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::model::{Epoch, NodeId};

/// Space on a SAN in which the cluster creates its own disks.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Pool {
    /// Name of the pool on the SAN.
    pub remote: String,
    /// The SAN, or all gateways of a Ceph pool.
    pub sans: Vec<String>,
}

impl Pool {
    /// The name of the secret with which nodes log in to the disks of the pool `name`.
    #[must_use]
    pub fn secret(name: &str) -> String {
        format!("chap.pool.{name}")
    }
}

/// The storage of a pool disk.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Volume {
    /// Name of the pool in the cluster.
    pub pool: String,
    /// Random ID of 32 hexadecimal digits.
    pub id: String,
    /// Size in bytes.
    pub size: u64,
    /// The disk is in the ISO library: read-only, not fenced, and shared by any number of VMs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub iso: bool,
    /// The snapshot of an unfinished rollback. No role starts with the disk meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback: Option<String>,
}

/// An unfinished operation on pool disks.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Intent {
    /// Description, such as "import VM mail".
    pub what: String,
    /// The node that performs the operation.
    pub node: NodeId,
    /// An epoch of its own, under which the operation attaches disks.
    pub epoch: Epoch,
    /// The role that must not change meanwhile.
    pub lock: Lock,
    /// The pool of each volume, by volume ID.
    pub volumes: BTreeMap<String, String>,
    /// The operation can no longer be committed, and the leader deletes its volumes.
    pub discard: bool,
}

/// Keeps a role from being changed, deleted, migrated or started. Stopping and failover still work.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Lock {
    /// No role is locked.
    None,
    /// The role may be running, but not migrating.
    Role(String),
    /// The role must be stopped.
    Stopped(String),
    /// The role must be stopped. Several operations can hold this lock, to clone the role's disks.
    Shared(String),
}

impl Lock {
    /// The locked role.
    #[must_use]
    pub fn role(&self) -> Option<&str> {
        match self {
            Self::None => None,
            Self::Role(role) | Self::Stopped(role) | Self::Shared(role) => Some(role),
        }
    }
}

/// A change to pools or intents.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum PoolCommand {
    /// Adds a pool under a name.
    Add(String, Pool),
    /// Removes a pool without disks.
    Remove(String),
    /// Opens an intent.
    Begin {
        /// Random ID of the intent.
        id: String,
        /// See [`Intent::what`].
        what: String,
        /// See [`Intent::node`].
        node: NodeId,
        /// See [`Intent::lock`].
        lock: Lock,
    },
    /// Adds to the [`Intent::volumes`] of an open intent.
    Reserve(String, BTreeMap<String, String>),
    /// Closes an open intent and keeps its volumes. Their disks are added in the same commit.
    Commit(String),
    /// Releases an intent's lock, and marks its volumes for deletion.
    Discard(String),
    /// The SAN has deleted the discarded volume with this ID.
    Deleted(String),
    /// The SAN has grown the volume with this ID to this size.
    Grown(String, u64),
    /// Sets or clears [`Volume::rollback`], and discards the saved memory of the disks' VMs.
    MarkRollback {
        /// An open intent.
        intent: String,
        /// Disks whose roles are stopped.
        disks: Vec<String>,
        /// The snapshot, or `None` when the rollback is complete.
        snapshot: Option<String>,
    },
}

impl From<PoolCommand> for crate::Command {
    fn from(change: PoolCommand) -> Self {
        Self::Pool { change }
    }
}
