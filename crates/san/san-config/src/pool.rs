//! Storage pools, in which a failover cluster creates its own disks.
//!
//! A volume is an ordinary device with a LUN. The names of a pool's targets and CHAP accounts contain the pool's ID.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::defaults::is_default;
use crate::{Backing, ChapAccount, Device, Target};

/// The start of the name of every pool's targets.
pub const TARGET_PREFIX: &str = "iqn.2026-11.local.sanctum:pool.";

/// A storage pool. It has either `path` or `ceph_pool`.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "PoolSettings")]
pub struct Pool {
    /// Pool name, 1 to 64 letters, digits, `.`, `-` and `_`.
    pub name: String,
    /// Random ID of 16 hexadecimal digits.
    pub id: String,
    /// Absolute path of the directory that holds the image files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<PathBuf>,
    /// Ceph pool that holds the RBD images. All gateways of the group serve them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ceph_pool: Option<String>,
    /// Limit in bytes on the sizes of the disks plus the data of their snapshots. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "user_text::de::optional_size")]
    pub quota: Option<u64>,
    /// Whether new disks get the cache mode `write-through`, so that VMs keep running when the SAN loses power. Default: false.
    #[serde(default, skip_serializing_if = "is_default")]
    pub write_through: bool,
    /// Whether an administrator has confirmed that the NFS export of `path` has the option `sync`. Default: false.
    #[serde(default, skip_serializing_if = "is_default")]
    pub nfs_sync: bool,
    /// Backup repositories that the cluster may back up to and restore from. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub repositories: Vec<String>,
    /// Whether the cluster may also list and restore the VM backups of other clusters. Default: false.
    #[serde(default, skip_serializing_if = "is_default")]
    pub other_clusters: bool,
    /// Counts the changes of the pool's disks and cluster, so that an outdated document cannot undo them. Do not edit it.
    #[serde(default)]
    pub revision: u32,
    /// IDs of recently deleted disks, which a delayed request cannot create again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deleted: Vec<String>,
    /// The cluster that the pool is granted to. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<PoolOwner>,
    /// The pool's disks.
    #[serde(default, rename = "disk", skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<Volume>,
}

/// The cluster that a pool is granted to.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct PoolOwner {
    /// Cluster name.
    pub name: String,
    /// Cluster ID, 32 hexadecimal digits.
    pub id: String,
    /// First 16 bits of the cluster's reservation keys.
    pub tag: u16,
    /// Public key that verifies the cluster's requests, 64 hexadecimal digits.
    pub public_key: String,
}

/// A disk in a pool.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "PoolDiskSettings")]
pub struct Volume {
    /// ID that the cluster chose, 32 hexadecimal digits.
    pub id: String,
    /// Name of the cluster disk when it was created.
    pub label: String,
    /// Name of the device.
    pub device: String,
    /// Whether the disk is permanently read-only, as in the ISO library. Default: false.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sealed: bool,
}

impl Pool {
    /// The volume with this ID.
    pub fn volume(&self, id: &str) -> Option<&Volume> {
        self.volumes.iter().find(|volume| volume.id == id)
    }

    /// The name of the target for a group of volumes.
    pub fn target_name(&self, group: &str) -> String {
        format!("{TARGET_PREFIX}{}.{group}", self.id)
    }

    /// The name of a CHAP account of this pool.
    pub fn account_name(&self, suffix: &str) -> String {
        format!("pool.{}.{suffix}", self.id)
    }

    /// Whether a target belongs to this pool.
    pub fn has_target(&self, target: &Target) -> bool {
        target.name.starts_with(&self.target_name(""))
    }

    /// Whether a CHAP account belongs to this pool.
    pub fn has_account(&self, account: &ChapAccount) -> bool {
        account.user.starts_with(&self.account_name(""))
    }
}

/// The size of a volume's device, in bytes.
pub const fn volume_size(device: &Device) -> u64 {
    match device.backing {
        Backing::Image { size, .. } | Backing::Rbd { size, .. } => size,
        _ => 0,
    }
}

/// Whether `text` is exactly `digits` lower-case hexadecimal digits.
pub fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits
        && text
            .bytes()
            .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}
