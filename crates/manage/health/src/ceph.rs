//! The space and the faults of Ceph pools and RBD images.

mod pools;

use std::collections::{BTreeSet, HashMap};

use api::health::HealthStatus::{Critical, Warning};
use api::health::{HealthCheck, StorageCapacity};
use changes::Admin;
use iscsi_target::Service;
use iscsi_target::snapshot::usage::RbdFault;
use parking_lot::Mutex;
use san_config::snapshot::SnapshotSpace;
use san_config::{AccessState, Backing, GroupInfo};

use self::pools::Pool;
use crate::tracker::{Findings, Group};
use crate::{limits, probe};

const CHECKS: [&str; 5] = [
    "gateway-unauthorized",
    "ceph-pool-space",
    "ceph-pool-unknown",
    "rbd-image",
    "rbd-image-unknown",
];

/// The last results of the probes.
#[derive(Debug, Default)]
pub(crate) struct Facts {
    pools: Option<Result<Vec<Pool>, String>>,
    /// The data pool and the fault of each served device.
    images: HashMap<String, (Option<i64>, Option<RbdFault>)>,
}

/// The probes run separately, so that a slow one does not delay the warning about a full pool.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Probe {
    Pools,
    Images,
    Usage,
}

impl Probe {
    pub(crate) async fn follow(self, facts: &Mutex<Facts>, admin: &Admin) {
        loop {
            let (started, mut longest) = (tasks::now(), limits::CEPH_PAUSE);
            match (
                admin
                    .san()
                    .running()
                    .filter(|san| san.ceph().is_ok())
                    .cloned(),
                self,
            ) {
                (None, _) => *facts.lock() = Facts::default(),
                (Some(san), Self::Pools) => {
                    let known = facts.lock().pools().to_vec();
                    let pools = probe::detached(move || {
                        pools::read(&|command| query(&san, &command), &known)
                    })
                    .await;
                    facts.lock().pools = pools;
                }
                (Some(san), Self::Images) => {
                    let inspect = move || {
                        let group = san.gateways().unwrap_or_default();
                        served(&group)
                            .map(|name| (name.clone(), san.inspect_rbd(name)))
                            .collect()
                    };
                    let images: HashMap<_, _> = probe::detached(inspect).await.unwrap_or_default();
                    // A new fault is checked again soon, because it may come from a takeover.
                    let mut facts = facts.lock();
                    let is_known =
                        |name: &String| facts.images.get(name).is_some_and(|last| last.1.is_some());
                    if images
                        .iter()
                        .all(|(name, (_, fault))| fault.is_none() || is_known(name))
                    {
                        longest = limits::RBD_CHECK_PAUSE_MAX;
                    }
                    facts.images = images;
                }
                (Some(san), Self::Usage) => {
                    probe::detached(move || san.measure_rbd()).await;
                    longest = limits::RBD_USAGE_PAUSE_MAX;
                }
            }
            tokio::time::sleep(
                (started.elapsed() * limits::CEPH_PAUSE_FACTOR).clamp(limits::CEPH_PAUSE, longest),
            )
            .await;
        }
    }
}

fn query(san: &Service, command: &serde_json::Value) -> Result<serde_json::Value, String> {
    let client = san.ceph().map_err(|error| error.to_string())?;
    let output = client
        .query(command.to_string())
        .map_err(|error| error.to_string())?;
    pools::parse(&output)
}

/// `lun-unavailable` reports the other devices.
fn served(group: &GroupInfo) -> impl Iterator<Item = &String> {
    let active = group.luns.iter().filter(|lun| {
        matches!(
            lun.path,
            AccessState::ActiveOptimized | AccessState::ActiveNonOptimized
        )
    });
    active.map(|lun| &lun.device)
}

impl Facts {
    fn pools(&self) -> &[Pool] {
        match &self.pools {
            Some(Ok(pools)) => pools,
            _ => &[],
        }
    }

    pub(crate) fn space(&self, pool: &str) -> Option<SnapshotSpace> {
        self.pools().iter().find(|one| one.name == pool)?.space
    }

    /// Adds the checks and the capacity of the pools and images that this gateway uses. Does no I/O.
    pub(crate) fn evaluate(
        &self,
        san: &Service,
        host: &str,
        capacity: &mut StorageCapacity,
        findings: &mut Findings,
    ) {
        let (Some(group), config) = (san.gateways(), san.config()) else {
            return;
        };
        let mut names = BTreeSet::from_iter(config.ceph.iter().map(|ceph| &ceph.pool));
        names.extend(config.pools.iter().flat_map(|pool| &pool.ceph_pool));
        let served = BTreeSet::from_iter(served(&group));
        let backings: HashMap<_, _> = config
            .devices
            .iter()
            .map(|device| (&device.name, &device.backing))
            .collect();
        for device in &mut capacity.devices {
            let Some(Backing::Rbd { pool, image, .. }) = backings.get(&device.name).copied() else {
                continue;
            };
            let inspected = self.images.get(&device.name);
            match inspected {
                _ if !served.contains(&device.name) => {}
                Some((_, fault)) => findings.checks.extend(
                    fault
                        .as_ref()
                        .map(|fault| image_check(&device.name, &format!("{pool}/{image}"), fault)),
                ),
                None => {
                    _ = findings
                        .unknown
                        .insert(Group::subject("rbd-image", &device.name))
                }
            }
            let data = self
                .pools()
                .iter()
                .find(|pool| inspected.is_some_and(|(id, _)| *id == Some(pool.id)));
            let data = data.map_or(pool, |pool| &pool.name);
            names.extend([pool, data]);
            if let Some(space) = san.rbd_space(&device.name) {
                device.mount_point = Some(pools::label(data));
                device.used = space.used.min(device.provisioned);
                device.free = (device.provisioned - device.used)
                    .min(self.space(data).map_or(u64::MAX, |space| space.free));
                device.snapshot_bytes = Some(space.snapshots);
            }
        }
        if group.ceph_error.is_some() || self.pools.is_none() {
            findings.unknown.extend(CHECKS.map(Group::name));
            return;
        }
        findings.checks.extend(removed_hosts(san));
        for name in names {
            if let Some(pool) = self.pools().iter().find(|pool| pool.name == *name) {
                findings.checks.extend(pool.check());
                capacity
                    .file_systems
                    .extend(pool.capacity(host, &capacity.devices));
            } else {
                let error = self.pools.as_ref().and_then(|pools| pools.as_ref().err());
                findings.checks.push(pools::unknown(
                    name,
                    error.map_or("the pool does not exist", String::as_str),
                ));
                findings
                    .unknown
                    .insert(Group::subject("ceph-pool-space", name));
            }
        }
    }
}

fn removed_hosts(san: &Service) -> impl Iterator<Item = HealthCheck> {
    let hosts = san.gateway_group().map(|group| group.removed_hosts());
    HashMap::<_, _>::from_iter(hosts.unwrap_or_default()).into_iter().map(|(name, address)| {
        let message = format!("removed gateway {name} is still running");
        HealthCheck::new(Critical, "gateway-unauthorized", &name, message)
            .cause(format!("Ceph client {address} runs an older release, and would serve devices with outdated settings if the gateways stop"))
            .remedy("run `sanctum gateway leave --force` on that host, and replace the Ceph key")
    })
}

fn image_check(device: &str, image: &str, fault: &RbdFault) -> HealthCheck {
    let restore = format!("run `sanctum backup restore {device} --in-place`");
    let check = |severity, name, state| {
        HealthCheck::new(
            severity,
            name,
            device,
            format!("RBD image {image} of device {device} {state}"),
        )
    };
    match fault {
        RbdFault::Missing => check(Critical, "rbd-image", "is missing")
            .cause("another Ceph client deleted, renamed or replaced it; the device fails at the next takeover or restart")
            .remedy(format!("undo the change with `rbd rename`, or {restore}")),
        RbdFault::Shrunk => check(Critical, "rbd-image", "is smaller than the device")
            .cause("another Ceph client shrank it, or a resize failed")
            .remedy(format!("check `sanctum gateway status`; if data is lost, {restore}")),
        RbdFault::Unrecorded(snapshot) => check(Warning, "rbd-image", "has snapshots that Sanctum does not list")
            .cause("the image is a copy, or its state object was lost or replaced by an older one; reservations may be outdated too")
            .remedy(format!("save needed data with `rbd cp`, then run `rbd snap rm {image}@{snapshot}`")),
        RbdFault::Unknown(error) => check(Warning, "rbd-image-unknown", "cannot be checked").cause(error).remedy("check `ceph status`"),
    }
}
