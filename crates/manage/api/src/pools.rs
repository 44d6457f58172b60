//! Types for the storage pools of a SAN.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A pool to create. Give either `path` or `ceph_pool`.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewPool {
    /// Pool name.
    pub name: String,
    /// Absolute path of the directory for the image files. It is created if it does not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<PathBuf>,
    /// Existing Ceph pool for the RBD images.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ceph_pool: Option<String>,
    /// Quota in bytes. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<u64>,
    /// Backup repositories that the cluster may use.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub repositories: Vec<String>,
    /// Confirms that the NFS export has the option `sync`, which a client cannot check.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub nfs_sync: bool,
}

/// Changes of a pool. Omitted fields keep their value.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct PoolChange {
    /// Quota in bytes; 0 removes the quota.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota: Option<u64>,
    /// Backup repositories that the cluster may use.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repositories: Option<Vec<String>>,
    /// Whether the cluster may also list and restore the VM backups of other clusters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub other_clusters: Option<bool>,
    /// Confirms that the NFS export has the option `sync`, which a client cannot check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nfs_sync: Option<bool>,
}

/// Options for deleting a pool.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct PoolDeletion {
    /// Also delete the pool's disks and their snapshots.
    pub delete_disks: bool,
}

/// A pool and its usage. Sizes are in bytes.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct PoolView {
    /// Pool name.
    pub name: String,
    /// Directory of the image files.
    pub path: Option<PathBuf>,
    /// Ceph pool of the RBD images.
    pub ceph_pool: Option<String>,
    /// Name of the cluster that the pool is granted to.
    pub cluster: Option<String>,
    /// Backup repositories that the cluster may use.
    pub repositories: Vec<String>,
    /// Whether the cluster may also list and restore the VM backups of other clusters.
    #[serde(default)]
    pub other_clusters: bool,
    /// For an available pool on NFS: whether an administrator has confirmed the export option `sync`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nfs_sync: Option<bool>,
    /// The quota.
    pub quota: Option<u64>,
    /// What counts against the quota: the sizes of the disks, plus `snapshots`.
    pub provisioned: u64,
    /// Space that snapshots use in addition to their disks.
    pub snapshots: u64,
    /// Size of the directory's file system.
    pub capacity: Option<u64>,
    /// Free space in the directory's file system.
    pub free: Option<u64>,
    /// Why the pool is unavailable.
    pub error: Option<String>,
    /// The disks.
    pub disks: Vec<PoolDevice>,
}

/// A disk of a pool, as the SAN sees it.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
pub struct PoolDevice {
    /// Disk ID.
    pub id: String,
    /// Name of the cluster disk when it was created. Empty without a device.
    pub label: String,
    /// Device name. Null for an image that is not served, for example during its creation or deletion.
    pub device: Option<String>,
    /// Size in bytes.
    pub size: u64,
    /// Allocated bytes of an image file, including blocks that it shares with clones and snapshots.
    pub allocated: Option<u64>,
    /// Whether the disk is permanently read-only, as in the ISO library.
    pub sealed: bool,
}
