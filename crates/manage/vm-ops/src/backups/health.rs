//! Health checks of pools, MAC addresses, backup proofs, VM schedules and rollbacks.

use std::collections::BTreeMap;

use api::health::HealthCheck;
use api::health::HealthStatus::{Critical, Warning};
use api::vm_backups::VmScheduleView;
use cluster::State;
use cluster::pool::Lock;
use jiff::Timestamp;

use super::{scheduled_run, schedules};
use crate::{VmOps, look};

/// The failing checks, from this node's replica.
pub fn checks(ops: &VmOps) -> Vec<HealthCheck> {
    let Ok(node) = ops.node() else {
        return Vec::new();
    };
    let mut checks = [
        ops.monitor.checks(),
        look(&node, rollbacks),
        look(&node, duplicate_macs),
        super::proof::results::checks(&node),
    ]
    .concat();
    let views = schedules::views(&node).unwrap_or_else(|problem| {
        let message = "no VM schedule can run".to_owned();
        let check = HealthCheck::new(Warning, "vm-schedule-failed", "schedules", message);
        let remedy = "run the same release on all nodes";
        checks.push(check.cause(&problem.what).remedy(remedy));
        Vec::new()
    });
    let mut skipped = BTreeMap::new();
    for view in views.iter().filter(|view| !view.schedule.paused) {
        let (_, vms) = look(&node, |state| scheduled_run::vms(state, &view.schedule));
        skipped.extend(vms.into_iter().map(|vm| (vm, &view.schedule.name)));
        let remedy = format!(
            "fix the cause, then run `sanctum vm schedule run {}`",
            view.schedule.name
        );
        let found = failed(view).into_iter().chain(overdue(view));
        checks.extend(found.map(|check| check.remedy(&remedy)));
    }
    checks.extend(skipped.iter().map(|(vm, schedule)| {
        HealthCheck::new(Warning, "vm-unprotected", vm, format!("VM schedule {schedule} is for all VMs, but skips VM {vm}"))
            .cause("its disks are not in a pool")
            .remedy("move them with `sanctum vm disk move`, or protect them on their SAN and mute this check")
    }));
    checks
}

fn failed(view: &VmScheduleView) -> Option<HealthCheck> {
    let (name, cause) = (&view.schedule.name, view.problem.as_ref()?);
    let message = format!("the last run of VM schedule {name} failed");
    Some(HealthCheck::new(Warning, "vm-schedule-failed", name, message).cause(cause))
}

fn overdue(view: &VmScheduleView) -> Option<HealthCheck> {
    let name = &view.schedule.name;
    let since = view.last_success.unwrap_or(view.created);
    let age = u64::try_from(Timestamp::now().as_second() - since.as_second()).ok()?;
    let period = view.schedule.every.seconds();
    (age > period + period.min(health::limits::SCHEDULE_GRACE_MAX.as_secs())).then(|| {
        let message = format!("VM schedule {name} has had no successful run since {since:.0}");
        HealthCheck::new(Warning, "vm-schedule-overdue", name, message)
            .cause("its runs failed, were canceled or have not ended")
    })
}

fn duplicate_macs(state: &State) -> Vec<HealthCheck> {
    let (mut owners, mut checks) = (BTreeMap::new(), Vec::new());
    for (vm, standing) in state.roles.iter().filter(|(_, it)| it.at.is_some()) {
        let cards = standing
            .role
            .machine()
            .into_iter()
            .flat_map(|it| &it.cards)
            .filter(|it| !it.disconnected);
        let twins = cards.filter_map(|it| {
            Some((
                it.address,
                owners.insert((it.address, &it.bridge, it.vlan), vm)?,
            ))
        });
        checks.extend(twins.min().map(|(address, other)| {
            let message =
                format!("VMs {other} and {vm} run with the MAC address {address} on one network");
            HealthCheck::new(Warning, "vm-duplicate-mac", vm, message)
                .cause("one was probably created from the other's definition")
                .remedy("change the address with `sanctum vm edit`, and restart the VM")
        }));
    }
    checks
}

fn rollbacks(state: &State) -> Vec<HealthCheck> {
    let check = |(name, disk): (&String, &cluster::model::Disk)| {
        let snapshot = disk.volume.as_ref()?.rollback.as_ref()?;
        // A rollback holds this lock, and creates no volumes.
        let lock = state
            .roles_of_disk(name)
            .next()
            .map_or(Lock::None, |role| Lock::Stopped(role.to_owned()));
        let is_running = state
            .intents
            .values()
            .any(|it| !it.discard && it.lock == lock && it.volumes.is_empty());
        let message = format!(
            "the rollback of disk {name} to snapshot {snapshot} is unfinished, so its role cannot start"
        );
        let check = HealthCheck::new(Critical, "rollback-unfinished", name, message)
            .cause("a node or the SAN failed, or the pool became full, during the rollback")
            .remedy("repeat `sanctum vm rollback` or `sanctum cluster disk snapshot rollback`");
        (!is_running).then_some(check)
    };
    state.disks.iter().filter_map(check).collect()
}
