//! Checks of storage pools.

use std::collections::{HashMap, HashSet};

use crate::pool::{Pool, is_hex};
use crate::validate::{fail, no_more};
use crate::{Backing, Config, ConfigError, limits};

pub(super) fn check(config: &Config) -> Result<(), ConfigError> {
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
