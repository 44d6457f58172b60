//! Storage pools, in which a failover cluster creates its own disks.
//!
//! A volume is an ordinary device with a LUN. The names of a pool's targets and CHAP accounts contain the pool's ID.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::defaults::is_default;
use crate::validate::{fail, no_more};
use crate::{Backing, ChapAccount, Config, ConfigError, Device, Target, limits};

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
    /// Backup repositories that the cluster may back up to and restore from. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub repositories: Vec<String>,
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

    /// The volumes with their devices.
    pub fn devices<'a>(
        &'a self,
        config: &'a Config,
    ) -> impl Iterator<Item = (&'a Volume, &'a Device)> {
        let devices: HashMap<_, _> = config
            .devices
            .iter()
            .map(|device| (&device.name, device))
            .collect();
        self.volumes
            .iter()
            .filter_map(move |volume| Some((volume, *devices.get(&volume.device)?)))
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

impl Config {
    /// The pool of this name.
    pub fn pool(&self, name: &str) -> Option<&Pool> {
        self.pools.iter().find(|pool| pool.name == name)
    }

    /// The pool that a device belongs to.
    pub fn pool_of(&self, device: &str) -> Option<&Pool> {
        self.pools
            .iter()
            .find(|pool| pool.volumes.iter().any(|volume| volume.device == device))
    }

    /// Replaces the pools, and their devices, targets and accounts, with those of `other`.
    pub fn copy_pools_from(&mut self, other: &Self) {
        for pool in std::mem::replace(&mut self.pools, other.pools.clone()) {
            let devices: HashSet<_> = pool.volumes.iter().map(|volume| &volume.device).collect();
            self.devices
                .retain(|device| !devices.contains(&device.name));
            self.targets.retain(|target| !pool.has_target(target));
            self.accounts.retain(|account| !pool.has_account(account));
        }
        for pool in &other.pools {
            self.devices
                .extend(pool.devices(other).map(|(_, device)| device.clone()));
            self.targets.extend(
                other
                    .targets
                    .iter()
                    .filter(|target| pool.has_target(target))
                    .cloned(),
            );
            self.accounts.extend(
                other
                    .accounts
                    .iter()
                    .filter(|account| pool.has_account(account))
                    .cloned(),
            );
        }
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

pub(crate) fn check(config: &Config) -> Result<(), ConfigError> {
    no_more("pool", config.pools.len(), limits::POOLS_MAX)?;
    let mut unused: HashMap<_, _> = config
        .devices
        .iter()
        .map(|device| (&device.name, &device.backing))
        .collect();
    for (n, pool) in config.pools.iter().enumerate() {
        let at = |field: &str| format!("pool[{n}].{field}");
        check_values(pool, config, at)?;
        let is_twin = |other: &&Pool| {
            other.name == pool.name
                || other.id == pool.id
                || pool.path.is_some() && other.path == pool.path
        };
        if let Some(twin) = config.pools[..n].iter().find(is_twin) {
            fail(
                format!("pool[{n}]"),
                format!(
                    "pool `{}` already has this name, ID or directory",
                    twin.name
                ),
            )?;
        }
        let mut ids = HashSet::new();
        for (index, volume) in pool.volumes.iter().enumerate() {
            if !is_hex(&volume.id, 32) || !ids.insert(&volume.id) {
                fail(
                    at(&format!("disk[{index}].id")),
                    "must be 32 hexadecimal digits, and unique in the pool",
                )?;
            }
            let is_inside = match unused.remove(&volume.device) {
                Some(Backing::Image { path, .. }) => path.parent() == pool.path.as_deref(),
                Some(Backing::Rbd { pool: name, .. }) => Some(name) == pool.ceph_pool.as_ref(),
                _ => false,
            };
            if !is_inside {
                fail(
                    at(&format!("disk[{index}].device")),
                    format!(
                        "device `{}` must be an image in this pool that no other disk uses",
                        volume.device
                    ),
                )?;
            }
        }
    }
    Ok(())
}

fn check_values(
    pool: &Pool,
    config: &Config,
    at: impl Fn(&str) -> String,
) -> Result<(), ConfigError> {
    if crate::snapshot::check_name(&pool.name).is_err() {
        let most = limits::NAME_BYTES_MAX;
        fail(
            at("name"),
            format!(
                "must be 1 to {most} letters, digits, `.`, `-` and `_`, starting with a letter or digit"
            ),
        )?;
    }
    if !is_hex(&pool.id, 16) {
        fail(at("id"), "must be 16 hexadecimal digits")?;
    }
    if pool
        .quota
        .is_some_and(|quota| !(1..=limits::DEVICE_BYTES_MAX).contains(&quota))
    {
        fail(at("quota"), "must be greater than 0 and at most 1 EiB")?;
    }
    no_more(&at("deleted"), pool.deleted.len(), limits::POOL_DELETED_MAX)?;
    if pool.cluster.as_ref().is_some_and(|owner| {
        !is_hex(&owner.id, 32) || !is_hex(&owner.public_key, 64) || owner.tag == 0
    }) {
        fail(
            at("cluster"),
            "invalid ID, tag or public key; grant the pool with `sanctum cluster pool add`",
        )?;
    }
    match (&pool.path, &pool.ceph_pool) {
        (Some(path), None) if path.is_absolute() => Ok(()),
        (Some(path), None) => fail(
            at("path"),
            format!("{} is not an absolute path", path.display()),
        ),
        (None, Some(name)) if config.ceph.is_some() => {
            crate::validate::check_ceph_name(&at("ceph_pool"), name)
        }
        (None, Some(_)) => fail(
            at("ceph_pool"),
            "this host has no Ceph settings. Run `sanctum gateway create` or `sanctum gateway join`",
        ),
        _ => fail(at("path"), "give either `path` or `ceph_pool`"),
    }
}
