//! The devices, targets, access rules and CHAP accounts of a pool in the settings.

use std::collections::{BTreeSet, HashMap};

use api::{Result, problem};
use changes::{NewSecrets, errors};
use iscsi_target::provision::pool::random_id;
use node::node::{initiator_prefix, machine_names};
use san_config::limits::{NAME_BYTES_MAX, POOL_DELETED_MAX};
use san_config::pool::{Pool, Volume};
use san_config::{
    AccessRule, Action, Backing, CacheMode, ChapAccount, Config, Device, Lun, LunMapping, Target,
};
use settings::Document;

use super::limits::GROUP_VOLUMES_MAX;

/// The account of the cluster's nodes, and the account of VMs that log in to this volume themselves.
pub(crate) fn accounts(pool: &Pool, id: &str) -> [String; 2] {
    let nodes = pool.account_name(pool.cluster.as_ref().map_or("", |owner| &owner.id));
    [nodes.clone(), format!("{nodes}.{id}")]
}

pub(super) fn check_not_deleted(pool: &Pool, id: &str) -> Result<()> {
    if pool.deleted.iter().any(|deleted| deleted == id) {
        return Err(problem!(
            Refused,
            "cannot create disk {id} in pool {}: the cluster has deleted it",
            pool.name
        )
        .next("repeat the command"));
    }
    Ok(())
}

/// Adds a complete image as a device and a LUN of its group's target, unless the volume exists.
pub(super) fn add(
    pool: &mut Pool,
    config: &mut Config,
    group: &str,
    (id, label): (&str, &str),
    backing: Backing,
) -> Result<()> {
    check_not_deleted(pool, id)?;
    if pool.volume(id).is_some() {
        return Ok(());
    }
    let stem = format!("{}-{label}", pool.name).replace(
        |c: char| !c.is_ascii_alphanumeric() && !"._".contains(c),
        "-",
    );
    let device = format!(
        "{stem:.length$}-{:.6}",
        random_id(),
        length = NAME_BYTES_MAX - 7
    );
    let (name, targets) = (pool.target_name(group), &mut config.targets);
    let index = targets.iter().position(|target| target.name == name);
    let index = index.unwrap_or_else(|| {
        targets.push(Target {
            alias: Some(device.clone()),
            shared: backing.is_rbd(),
            ..Target::new(name)
        });
        targets.len() - 1
    });
    let luns = &mut targets[index].luns;
    let number = (0..GROUP_VOLUMES_MAX).find(|number| luns.iter().all(|lun| lun.number != *number));
    let number = number.ok_or_else(|| {
        problem!(
            Refused,
            "cannot create disk {label}: its VM's target already has {GROUP_VOLUMES_MAX} LUNs"
        )
        .next("delete the disks that the VM no longer uses")
    })?;
    luns.push(Lun {
        number,
        device: device.clone(),
        read_only: false,
    });
    // A guest can write data that looks like the header of another image format.
    config.devices.push(Device {
        force_raw: !backing.is_rbd(),
        cache: match pool.write_through {
            true => CacheMode::WriteThrough,
            false => CacheMode::None,
        },
        ..Device::new(&device, backing)
    });
    pool.volumes.push(Volume {
        id: id.to_owned(),
        label: label.to_owned(),
        device,
        sealed: false,
    });
    Ok(())
}

/// Makes a device at least `wanted` bytes large.
pub(super) fn enlarge(config: &mut Config, name: &str, wanted: u64) {
    let device = config.devices.iter_mut().find(|device| device.name == name);
    if let Some(Backing::Image { size, .. } | Backing::Rbd { size, .. }) =
        device.map(|device| &mut device.backing)
    {
        *size = wanted.max(*size);
    }
}

/// Removes a volume from the settings, and records it as deleted.
pub(super) fn remove(pool: &mut Pool, document: &mut Document, id: &str) {
    if check_not_deleted(pool, id).is_ok() {
        pool.deleted.push(id.to_owned());
        pool.deleted
            .drain(..pool.deleted.len().saturating_sub(POOL_DELETED_MAX));
    }
    let Some(name) = pool.volume(id).map(|volume| volume.device.clone()) else {
        return;
    };
    pool.volumes.retain(|volume| volume.id != id);
    document.iscsi.devices.retain(|device| device.name != name);
    document.iscsi.targets.retain_mut(|target| {
        target.luns.retain(|lun| lun.device != name);
        !(target.luns.is_empty() && pool.has_target(target))
    });
    document.unschedule(&name);
}

/// Derives the access rules and accounts from the pool's volumes and cluster. Returns the secrets of new accounts.
pub(super) fn update_access(pool: &Pool, config: &mut Config) -> Result<NewSecrets> {
    let volumes = pool.volumes.iter().map(|volume| (&volume.device, volume));
    let volumes: HashMap<_, _> = volumes.collect();
    for target in config
        .targets
        .iter_mut()
        .filter(|target| pool.has_target(target))
    {
        let Some(owner) = &pool.cluster else {
            // The rules keep their accounts, so that granting the pool to the same cluster undoes the release.
            for rule in &mut target.access {
                (rule.action, rule.luns) = (Action::Deny, None);
            }
            continue;
        };
        target.access.clear();
        // The initiator names of VMs start like those of nodes, so their rules come first.
        for lun in &mut target.luns {
            let Some(volume) = volumes.get(&lun.device) else {
                continue;
            };
            lun.read_only = volume.sealed;
            let [_, guests] = accounts(pool, &volume.id);
            let names = machine_names(&owner.id, lun.number);
            let map = vec![LunMapping::same(lun.number)];
            let rule = AccessRule::allow(names, Some(map), Some(guests));
            target.access.push(rule);
        }
        let names = format!("{}*", initiator_prefix(&owner.id));
        let rule = AccessRule::allow(names, None, Some(pool.account_name(&owner.id)));
        target.access.push(rule);
    }
    let targets = config.targets.iter().filter(|it| pool.has_target(it));
    let rules = targets.flat_map(|target| &target.access);
    let mut missing: BTreeSet<_> = rules
        .flat_map(|rule| &rule.authentication)
        .flat_map(|chap| chap.accounts.clone())
        .collect();
    config
        .accounts
        .retain(|account| missing.remove(&account.user) || !pool.has_account(account));
    let add = |user: String| {
        let secret = settings::random_secret().map_err(|error| errors::secrets(&error))?;
        config.accounts.push(ChapAccount {
            user: user.clone(),
            secret: user.clone(),
        });
        Ok((user, secret))
    };
    missing.into_iter().map(add).collect()
}
