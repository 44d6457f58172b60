//! Types for a cluster's pools and their disks.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Secret;

/// A pool of the cluster. Sizes are in bytes.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ClusterPool {
    /// Name in the cluster.
    pub name: String,
    /// Name on the SAN.
    pub remote_name: String,
    /// The SAN, or the gateways of a Ceph pool.
    pub sans: Vec<String>,
    /// Why the SAN's figures are missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The quota.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<u64>,
    /// What counts against the quota.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provisioned: Option<u64>,
    /// Free space of the underlying storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub free: Option<u64>,
    /// The SAN's backup repositories that the cluster may use.
    pub repositories: Vec<String>,
    /// Disks and orphans.
    pub disks: Vec<PoolDisk>,
}

/// A disk in a pool.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct PoolDisk {
    /// ID on the SAN.
    pub id: String,
    /// Name of the cluster disk. An orphan has the name that it was created with.
    pub name: String,
    /// Size in bytes.
    pub size: u64,
    /// Allocated bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allocated: Option<u64>,
    /// State.
    pub state: PoolDiskState,
}

/// State of a disk in a pool.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum PoolDiskState {
    /// A cluster disk.
    Ready,
    /// A task is creating the disk.
    Creating,
    /// The disk is deleted as soon as the SAN responds.
    Deleting,
    /// The SAN has the disk, but the cluster does not.
    Orphan,
    /// The cluster has the disk, but the SAN does not.
    Missing,
}

/// A pool to add to the cluster.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewClusterPool {
    /// Name in the cluster.
    pub name: String,
    /// Name on the SAN, if it differs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remote_name: Option<String>,
    /// The SAN's token for `pool`.
    pub san: Secret,
}

/// An orphan to make a cluster disk.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Adoption {
    /// Name of the cluster disk. Default: the name that the orphan was created with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

/// An empty disk to create in a pool.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewPoolDisk {
    /// Name of the cluster disk.
    pub name: String,
    /// Size in bytes.
    pub size: u64,
    /// Pool. Default: the only pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
    /// File system to create when a role first mounts the disk: `ext4` or `xfs`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format: Option<String>,
}

/// The new size of a pool disk.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct PoolDiskSize {
    /// Size in bytes.
    pub size: u64,
}
