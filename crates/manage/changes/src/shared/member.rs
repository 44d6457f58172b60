//! A gateway's local names. The other gateways use them to refuse a change that this gateway could not apply.

use std::collections::{BTreeMap, BTreeSet};

use api::{Code, Problem};
use aws_lc_rs::digest::{SHA256, digest};
use san_config::Target;
use san_config::info::hex;
use serde::{Deserialize, Serialize};
use settings::Document;

use super::SecretLookup;
use super::settings::Shared;

/// A gateway's entry in the shared object. It also reserves the gateway's number.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub struct Member {
    /// Gateway name.
    pub name: String,
    devices: BTreeSet<String>,
    targets: BTreeSet<String>,
    /// Hashes of the secrets of the local CHAP accounts, by user name.
    accounts: BTreeMap<String, String>,
    portals: BTreeSet<String>,
    /// The devices that a schedule uses.
    pub(super) scheduled: BTreeSet<String>,
    /// The directory pools. Absent if the gateway runs a release without pools.
    #[serde(skip_serializing_if = "Option::is_none")]
    pools: Option<BTreeSet<String>>,
    /// Receives a new group secret. Absent if the gateway runs a release without rotation and shared schedules.
    pub(crate) public_key: Option<String>,
    /// The entry only reserves a number for a host that has not stored its settings yet.
    pub(crate) joining: bool,
    /// The gateway's clock has jumped.
    pub(crate) expiry_suspended: bool,
}

impl Member {
    /// The entry for a joining host with these settings.
    pub fn of(name: &str, document: &Document, secret: SecretLookup<'_>) -> Self {
        let config = &document.iscsi;
        let shared = Shared::of(config, secret);
        let devices = config
            .devices
            .iter()
            .filter(|device| !device.backing.is_rbd());
        let targets = config.targets.iter().filter(|target| !target.shared);
        let accounts = config
            .accounts
            .iter()
            .filter(|account| !shared.accounts.contains_key(&account.user));
        Self {
            name: name.to_owned(),
            public_key: None,
            joining: true,
            expiry_suspended: false,
            pools: Some(
                config
                    .pools
                    .iter()
                    .filter(|pool| pool.path.is_some())
                    .map(|pool| pool.name.clone())
                    .collect(),
            ),
            devices: devices.map(|device| device.name.clone()).collect(),
            targets: targets.map(|target| target.name.clone()).collect(),
            accounts: accounts
                .filter_map(|account| Some((account.user.clone(), hash(&secret(&account.secret)?))))
                .collect(),
            portals: config
                .portals
                .iter()
                .map(|portal| portal.name.clone())
                .collect(),
            scheduled: document
                .schedules
                .iter()
                .flat_map(|schedule| schedule.devices.clone())
                .collect(),
        }
    }

    /// Whether the gateway runs a release without rotation and shared schedules.
    pub(super) const fn is_outdated(&self) -> bool {
        self.public_key.is_none() && !self.joining
    }

    /// Refuses a change of the shared settings that conflicts with this gateway's local settings.
    pub fn check(&self, old: &Shared, new: &Shared) -> Result<(), Problem> {
        let gateway = &self.name;
        if self.pools.is_none() && added(&old.pools, &new.pools).next().is_some() {
            let what = format!(
                "cannot create a Ceph pool: gateway {gateway} runs a release without pools"
            );
            return Err(Problem::new(Code::Refused, what).next("upgrade all gateways first"));
        }
        let differs = |user: &&String| {
            self.accounts
                .get(*user)
                .is_some_and(|local| *local != hash(new.accounts[*user].expose()))
        };
        for (kind, name) in [
            (
                "pool",
                added(&old.pools, &new.pools).find(|name| {
                    self.pools
                        .as_ref()
                        .is_some_and(|local| local.contains(*name))
                }),
            ),
            (
                "device",
                added(&old.devices, &new.devices).find(|name| self.devices.contains(*name)),
            ),
            (
                "target",
                added(&old.targets, &new.targets).find(|name| self.targets.contains(*name)),
            ),
            (
                "CHAP account",
                added(&old.accounts, &new.accounts).find(differs),
            ),
        ] {
            if let Some(name) = name {
                let what = format!(
                    "cannot share {kind} {name}: gateway {gateway} has a local {kind} with that name"
                );
                return Err(Problem::new(Code::AlreadyExists, what).next(format!(
                    "choose another name, or delete the {kind} on {gateway}"
                )));
            }
        }
        // A gateway removes a replaced device before it adds the replacement.
        let step = old.without_replaced(new);
        let mut removed = step
            .iter()
            .chain([new])
            .flat_map(|kept| added(&kept.devices, &old.devices));
        if let Some(name) = removed.find(|name| self.scheduled.contains(*name)) {
            let what = format!(
                "cannot delete or replace device {name}: a schedule on gateway {gateway} uses it"
            );
            return Err(Problem::new(Code::InUse, what)
                .next(format!("change or delete the schedule on {gateway}")));
        }
        for (name, target) in &new.targets {
            if old.targets.get(name) != Some(target)
                && let Some(portal) = portals(target).find(|portal| !self.portals.contains(*portal))
            {
                let what = format!(
                    "shared target {name} refers to portal {portal}, which does not exist on gateway {gateway}"
                );
                return Err(Problem::new(Code::Refused, what).next(format!(
                    "create a portal with that name on {gateway} with `sanctum portal create`"
                )));
            }
        }
        Ok(())
    }
}

fn hash(secret: &str) -> String {
    hex(digest(&SHA256, secret.as_bytes()).as_ref())
}

fn added<'a, T>(
    old: &BTreeMap<String, T>,
    new: &'a BTreeMap<String, T>,
) -> impl Iterator<Item = &'a String> {
    new.keys().filter(|name| !old.contains_key(*name))
}

fn portals(target: &Target) -> impl Iterator<Item = &String> {
    let rules = target.access.iter().filter_map(|rule| rule.portal.as_ref());
    let redirects = target
        .redirects
        .iter()
        .filter_map(|redirect| redirect.portal.as_ref());
    target.portals.iter().chain(rules).chain(redirects)
}
