//! The SAN's part of the settings document.

use std::collections::{HashMap, HashSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::chap::{Authentication, ChapAccount};
use crate::device::Device;
use crate::gateway::Ceph;
use crate::limits::GATEWAY_TAG_STEP;
use crate::pool::{Pool, Volume};
use crate::portal::{Isns, Portal};
use crate::target::Target;

/// Settings of the iSCSI service.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Eq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Portals: the addresses that accept iSCSI connections. At most 256.
    #[serde(rename = "portal", skip_serializing_if = "Vec::is_empty")]
    pub portals: Vec<Portal>,
    /// Devices: the storage behind LUNs. At most 4096.
    #[serde(rename = "device", skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<Device>,
    /// CHAP accounts that initiators and targets authenticate with. At most 4096.
    #[serde(rename = "chap", skip_serializing_if = "Vec::is_empty")]
    pub accounts: Vec<ChapAccount>,
    /// Targets with their LUNs and access rules. At most 1024.
    #[serde(rename = "target", skip_serializing_if = "Vec::is_empty")]
    pub targets: Vec<Target>,
    /// CHAP authentication for discovery sessions. Default: no authentication.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub discovery: Option<Authentication>,
    /// iSNS server to register portals and targets with. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub isns: Option<Isns>,
    /// Ceph cluster and gateway group of the RBD devices. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ceph: Option<Ceph>,
    /// Storage pools, at most 64. The `sanctum pool` commands and the pools' clusters write these settings.
    #[serde(rename = "pool", skip_serializing_if = "Vec::is_empty")]
    pub pools: Vec<Pool>,
    /// Addresses (URLs) of the service's own console, which initiators can tell a person. No setting: whoever starts
    /// the service knows where people reach it.
    #[serde(skip)]
    pub management: Vec<String>,
}

impl Config {
    /// The tag that initiators see for a portal group. On a shared target, each gateway has its own range of tags.
    pub fn group_tag(&self, target: &Target, group: u16) -> u16 {
        let ceph = self.ceph.as_ref().filter(|_| target.shared);
        let index = ceph.map_or(0, |ceph| ceph.number.saturating_sub(1));
        group.saturating_add(GATEWAY_TAG_STEP.saturating_mul(index))
    }

    /// The device of this name.
    pub fn device(&self, name: &str) -> Option<&Device> {
        self.devices.iter().find(|device| device.name == name)
    }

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

impl Pool {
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
}
