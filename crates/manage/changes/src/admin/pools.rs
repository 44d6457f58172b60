//! Protects the disks of storage pools from settings changes that their cluster did not request.

use std::collections::{HashMap, HashSet};

use san_config::pool::Pool;
use san_config::{Config, Device, Target};
use secrecy::ExposeSecret;
use settings::CheckError;

use super::{Admin, NewSecrets};

impl Admin {
    /// Only the pool operations, which raise the pool's revision, may change what a cluster relies on.
    pub(super) fn check_pools(
        &self,
        new: &Config,
        active: &Config,
        secrets: &NewSecrets,
    ) -> Result<(), CheckError> {
        for pool in active
            .pools
            .iter()
            .filter(|pool| pool.cluster.is_some() || !pool.volumes.is_empty())
        {
            let name = &pool.name;
            let reason = match new.pool(name) {
                Some(next) if next.id == pool.id && next.revision > pool.revision => continue,
                Some(next)
                    if *pool
                        == (Pool {
                            quota: pool.quota,
                            nfs_sync: pool.nfs_sync,
                            other_clusters: pool.other_clusters,
                            repositories: pool.repositories.clone(),
                            ..next.clone()
                        }) =>
                {
                    let Some(object) = changed_object(pool, new, active)
                        .or_else(|| self.changed_secret(pool, active, secrets))
                    else {
                        continue;
                    };
                    format!(
                        "cannot change or delete {object}: it belongs to pool {name}. Use `sanctum cluster disk` on a node of the pool's cluster"
                    )
                }
                _ => format!(
                    "pool {name} is in use, but the document lacks it or differs in more than its quota and repositories. Start from a new `sanctum settings export`"
                ),
            };
            return Err(CheckError::new("pool", reason));
        }
        Ok(())
    }

    fn changed_secret(&self, pool: &Pool, active: &Config, secrets: &NewSecrets) -> Option<String> {
        let replaced = secrets.iter().filter(|(name, new)| {
            self.secret_of(name)
                .is_some_and(|old| old != new.expose_secret())
        });
        let replaced: HashSet<_> = replaced.map(|(name, _)| name).collect();
        let account = active
            .accounts
            .iter()
            .find(|account| replaced.contains(&account.secret) && pool.has_account(account))?;
        Some(format!("CHAP account {}", account.user))
    }
}

/// The first device, target or account of the pool that differs in more than its tuning.
fn changed_object(pool: &Pool, new: &Config, active: &Config) -> Option<String> {
    let devices: HashMap<_, _> = new
        .devices
        .iter()
        .map(|device| (&device.name, storage(device)))
        .collect();
    if let Some((_, device)) = pool
        .devices(active)
        .find(|(_, device)| devices.get(&device.name) != Some(&storage(device)))
    {
        return Some(format!("device {}", device.name));
    }
    let targets: HashMap<_, _> = new
        .targets
        .iter()
        .map(|target| (&target.name, access(target)))
        .collect();
    if let Some(target) = active.targets.iter().find(|target| {
        pool.has_target(target) && targets.get(&target.name) != Some(&access(target))
    }) {
        return Some(format!("target {}", target.name));
    }
    let accounts: HashMap<_, _> = new
        .accounts
        .iter()
        .map(|account| (&account.user, account))
        .collect();
    let account = active.accounts.iter().find(|account| {
        pool.has_account(account) && accounts.get(&account.user) != Some(account)
    })?;
    Some(format!("CHAP account {}", account.user))
}

fn storage(device: &Device) -> impl Eq {
    (
        &device.backing,
        &device.encryption,
        device.removable,
        device.reservations_by,
    )
}

fn access(target: &Target) -> impl Eq {
    (
        &target.luns,
        &target.access,
        target.allow_multiple,
        target.shared,
    )
}
