//! Extracts the shared settings from a settings document, and merges them into one.

use std::collections::{BTreeMap, HashSet};

use api::{Code, Problem, Secret};
use iscsi_target::provision;
use san_config::pool::Pool;
use san_config::{Authentication, Backing, ChapAccount, Config, Device, Target};
use secrecy::SecretString;
use serde::{Deserialize, Serialize};

use super::SecretLookup;
use super::keyring::ImageKey;
use crate::secret_names::SecretNames;

/// The shared settings. They hold the values of secrets but not their names, which each gateway chooses itself.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Shared {
    pub(super) devices: BTreeMap<String, Device>,
    /// Encryption keys by device name.
    keys: BTreeMap<String, Secret>,
    pub(super) targets: BTreeMap<String, Target>,
    /// CHAP secrets by user name.
    pub(super) accounts: BTreeMap<String, Secret>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) pools: BTreeMap<String, Pool>,
}

impl Shared {
    /// The shared part of a configuration. A missing secret appears as an empty one.
    pub fn of(config: &Config, secret: SecretLookup<'_>) -> Self {
        let value = |name: &str| Secret::new(secret(name).unwrap_or_default());
        let mut shared = Self::default();
        let pools = config.pools.iter().filter(|pool| pool.ceph_pool.is_some());
        shared
            .pools
            .extend(pools.map(|pool| (pool.name.clone(), pool.clone())));
        for device in config
            .devices
            .iter()
            .filter(|device| device.backing.is_rbd())
        {
            let mut device = device.clone();
            if let Some(key) = device.encryption.take() {
                shared.keys.insert(device.name.clone(), value(&key));
            }
            shared.devices.insert(device.name.clone(), device);
        }
        let targets = config.targets.iter().filter(|target| target.shared);
        let users: HashSet<_> = targets.clone().flat_map(target_users).collect();
        shared.targets = targets
            .map(|target| (target.name.clone(), target.clone()))
            .collect();
        let accounts = config
            .accounts
            .iter()
            .filter(|account| users.contains(&account.user));
        shared.accounts = accounts
            .map(|account| (account.user.clone(), value(&account.secret)))
            .collect();
        shared
    }

    /// The RBD devices.
    pub fn devices(&self) -> impl Iterator<Item = &Device> {
        self.devices.values()
    }

    pub(super) fn image_keys(&self) -> impl Iterator<Item = ImageKey> {
        self.keys.iter().filter_map(
            |(name, key)| match self.devices.get(name)?.backing.clone() {
                Backing::Rbd { pool, id, .. } => Some(ImageKey {
                    pool,
                    id,
                    key: key.clone(),
                }),
                _ => None,
            },
        )
    }

    /// Refuses settings that no other gateway could apply, because an encryption key is missing.
    pub fn check_keys(&self) -> Result<(), Problem> {
        match self.keys.iter().find(|(_, key)| !provision::is_key(key.expose())) {
            None => Ok(()),
            Some((device, _)) => Err(Problem::new(Code::Refused, format!("cannot share device {device}: its encryption key is missing from the secrets store"))
                .next("apply a settings export that contains the key, or delete the device")),
        }
    }

    /// The step that must precede `next` if a device was deleted and created again in between: these settings without
    /// that device. The data path refuses to replace a device in one change.
    pub fn without_replaced(&self, next: &Self) -> Option<Self> {
        let has_new = next
            .devices
            .keys()
            .any(|name| !self.devices.contains_key(name));
        let mut step = self.clone();
        step.devices
            .retain(|name, old| match next.devices.get(name) {
                Some(new) => is_same_device(old, new) && self.keys.get(name) == next.keys.get(name),
                // Its image may have returned under another device name.
                None => !has_new,
            });
        for pool in step.pools.values_mut() {
            pool.volumes
                .retain(|volume| step.devices.contains_key(&volume.device));
        }
        for target in step.targets.values_mut() {
            target
                .luns
                .retain(|lun| step.devices.contains_key(&lun.device));
            for map in target
                .access
                .iter_mut()
                .filter_map(|rule| rule.luns.as_mut())
            {
                map.retain(|entry| target.luns.iter().any(|lun| lun.number == entry.lun));
            }
        }
        (step.devices.len() < self.devices.len()).then_some(step)
    }

    /// Replaces the shared part of `config`, and returns the secrets to store with it.
    pub fn merge_into(
        &self,
        config: &mut Config,
        secret: SecretLookup<'_>,
    ) -> Result<Vec<(String, SecretString)>, Problem> {
        let old = Self::of(config, secret);
        self.check_clashes(&old, config, secret)?;
        config
            .devices
            .retain(|device| !device.backing.is_rbd() || self.devices.contains_key(&device.name));
        config
            .targets
            .retain(|target| !target.shared || self.targets.contains_key(&target.name));
        config
            .pools
            .retain(|pool| pool.ceph_pool.is_none() || self.pools.contains_key(&pool.name));
        for pool in self.pools.values() {
            put(&mut config.pools, pool.clone(), |pool| &pool.name);
        }
        for target in self.targets.values() {
            put(&mut config.targets, target.clone(), |target| &target.name);
        }
        let used = config.targets.iter().flat_map(target_users);
        let used: HashSet<_> = used
            .chain(config.discovery.iter().flat_map(users))
            .collect();
        config.accounts.retain(|account| {
            used.contains(&account.user) || !old.accounts.contains_key(&account.user)
        });

        let mut names = SecretNames::new(config, secret);
        for (name, device) in &self.devices {
            let current = config
                .device(name)
                .and_then(|device| device.encryption.as_deref());
            let key = self.keys.get(name);
            let encryption = key.map(|key| names.assign(current, &format!("disk-key.{name}"), key));
            put(
                &mut config.devices,
                Device {
                    encryption,
                    ..device.clone()
                },
                |device| &device.name,
            );
        }
        for (user, value) in &self.accounts {
            let current = config.accounts.iter().find(|account| account.user == *user);
            let secret = names.assign(current.map(|account| &*account.secret), user, value);
            put(
                &mut config.accounts,
                ChapAccount {
                    user: user.clone(),
                    secret,
                },
                |account| &account.user,
            );
        }
        Ok(names.into_new())
    }

    fn check_clashes(
        &self,
        old: &Self,
        config: &Config,
        secret: SecretLookup<'_>,
    ) -> Result<(), Problem> {
        let clash = |kind: &str, noun: &str, name: &str| {
            let what = format!(
                "this host has a local {kind} {name}, and the gateway group has a different {kind} with that name"
            );
            Err(Problem::new(Code::AlreadyExists, what).next(format!("delete one of them with `sanctum {noun} delete {name}`, and create it with another name")))
        };
        for device in &config.devices {
            if !device.backing.is_rbd() && self.devices.contains_key(&device.name) {
                return clash("device", "device", &device.name);
            }
        }
        for pool in &config.pools {
            if pool.ceph_pool.is_none() && self.pools.contains_key(&pool.name) {
                return clash("pool", "pool", &pool.name);
            }
        }
        for target in &config.targets {
            if !target.shared && self.targets.contains_key(&target.name) {
                return clash("target", "target", &target.name);
            }
        }
        for account in &config.accounts {
            if let Some(shared) = self.accounts.get(&account.user)
                && !old.accounts.contains_key(&account.user)
                && secret(&account.secret).as_deref() != Some(shared.expose())
            {
                return clash("CHAP account", "chap", &account.user);
            }
        }
        Ok(())
    }
}

/// Whether the devices have the same storage, apart from growth.
fn is_same_device(old: &Device, new: &Device) -> bool {
    let mut grown = old.backing.clone();
    if let (Backing::Rbd { size, .. }, Backing::Rbd { size: wanted, .. }) =
        (&mut grown, &new.backing)
    {
        *size = (*size).max(*wanted);
    }
    grown == new.backing
}

/// Replaces the item with the same name, or appends `new`.
pub(super) fn put<T>(list: &mut Vec<T>, new: T, name: fn(&T) -> &String) {
    match list.iter_mut().find(|item| name(item) == name(&new)) {
        Some(item) => *item = new,
        None => list.push(new),
    }
}

fn users(authentication: &Authentication) -> impl Iterator<Item = &String> {
    authentication.accounts.iter().chain(&authentication.mutual)
}

fn target_users(target: &Target) -> impl Iterator<Item = &String> {
    let rules = target
        .access
        .iter()
        .filter_map(|rule| rule.authentication.as_ref());
    rules.chain([&target.authentication]).flat_map(users)
}
