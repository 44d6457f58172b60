//! One run of a VM schedule: snapshots or backups, then the retention policy.

use std::collections::BTreeMap;

use api::vm_backups::{NewVmBackup, PoolSnapshot, VmSchedule};
use api::{Code, Problem};
use cluster::State;
use cluster_ops::members::look;
use jiff::Timestamp;
use node::node::Node;
use pool_ops::volume_of;
use tasks::Running;
use tokio::time::timeout;

use super::backup::Backup;
use super::definition::Definition;
use super::remote::Request;
use super::{limits, schedules, snapshots};
use crate::vm_snapshot::Group;

/// The VMs of a schedule, and those with data that a schedule for all VMs must skip because none of it is in a pool.
pub(super) fn vms(state: &State, schedule: &VmSchedule) -> (Vec<String>, Vec<String>) {
    let (mut covered, mut skipped) = (schedule.vms.clone(), Vec::new());
    for name in state.roles.keys().filter(|_| schedule.vms.is_empty()) {
        let Ok(vm) = Definition::of(state, name) else {
            continue;
        };
        let data = vm.disks().filter(|(on, _)| vm.has_data(on));
        match data.map(|(_, disk)| volume_of(state, disk).is_ok()).max() {
            Some(true) => covered.push(name.clone()),
            Some(false) => skipped.push(name.clone()),
            None => {}
        }
    }
    (covered, skipped)
}

/// Whether the policy still applies. It can change during a long run.
fn may_expire(node: &Node, schedule: &VmSchedule) -> bool {
    !schedule.paused
        && !schedule.keep.keeps_all()
        && schedules::view(node, &schedule.name).is_ok_and(|view| view.schedule == *schedule)
}

/// A VM that fails does not stop the others. If it got no snapshot or backup, it is added to `retry`.
pub(super) async fn run(
    node: &Node,
    schedule: &VmSchedule,
    vms: &[String],
    retry: &mut schedules::Retry,
    running: &Running,
) -> Result<(), Problem> {
    let (mut failures, mut by_san) = (Vec::new(), BTreeMap::new());
    let mut retries = 0..limits::BUSY_RETRIES;
    for vm in vms {
        let result = loop {
            let result = attempt(node, schedule, vm, running).await;
            if !result
                .as_ref()
                .is_err_and(|problem| problem.code == Code::Busy)
                || retries.next().is_none()
            {
                break result;
            }
            running.step(&format!("waiting to try VM {vm} again"));
            if timeout(limits::BUSY_PAUSE, running.cancelled())
                .await
                .is_ok()
            {
                break result;
            }
        };
        if running.is_cancelled() {
            return Err(Problem::new(Code::Cancelled, "the run was canceled"));
        }
        let problem = match result {
            Ok(Made::Snapshot(name)) => expire(node, schedule, vm, Some(&name)).await.err(),
            Ok(Made::Backup(backup)) => {
                let (_, uuids) = by_san
                    .entry(backup.remote.san.clone())
                    .or_insert((backup.remote, Vec::new()));
                uuids.push(backup.order.uuid);
                None
            }
            Err(problem) => {
                retry.vms.push(vm.clone());
                Some(problem)
            }
        };
        failures.extend(problem.map(|problem| format!("{vm}: {}", problem.what)));
    }
    for (remote, uuids) in by_san.into_values() {
        if let Some(repository) = schedule.repository.clone()
            && may_expire(node, schedule)
        {
            running.step("deleting old backups");
            let request = Request::Expire {
                repository,
                schedule: schedule.name.clone(),
                uuids,
                keep: schedule.keep,
            };
            let failure = remote.run(node, request, running).await.err();
            failures.extend(
                failure.map(|problem| format!("cannot delete old backups: {}", problem.what)),
            );
        }
    }
    retry.is_partial |= failures.len() > retry.vms.len();
    match failures.is_empty() {
        true => Ok(()),
        false => Err(
            Problem::new(Code::Refused, failures.join("; ")).next(format!(
                "fix the cause, then run `sanctum vm schedule run {}`",
                schedule.name
            )),
        ),
    }
}

enum Made {
    Snapshot(String),
    Backup(Box<Backup>),
}

async fn attempt(
    node: &Node,
    schedule: &VmSchedule,
    vm: &str,
    running: &Running,
) -> Result<Made, Problem> {
    if schedule.repository.is_some() {
        return Ok(Made::Backup(Box::new(
            back_up(node, schedule, vm, running).await?,
        )));
    }
    let mut result = snapshot(node, schedule, vm, running).await;
    // A policy that was lowered since the last run may free the space.
    if result
        .as_ref()
        .is_err_and(|problem| problem.code == Code::NoSpace)
        && expire(node, schedule, vm, None)
            .await
            .is_ok_and(|count| count > 0)
    {
        result = snapshot(node, schedule, vm, running).await;
    }
    result.map(Made::Snapshot)
}

async fn back_up(
    node: &Node,
    schedule: &VmSchedule,
    vm: &str,
    running: &Running,
) -> Result<Backup, Problem> {
    let new = NewVmBackup {
        repository: schedule.repository.clone(),
        full: false,
    };
    let mut backup = Backup::plan(node, vm, &new).await?;
    backup.order.schedule = Some(schedule.name.clone());
    backup.run(node, running).await?;
    Ok(backup)
}

/// Returns the name of the new snapshot.
async fn snapshot(
    node: &Node,
    schedule: &VmSchedule,
    vm: &str,
    running: &Running,
) -> Result<String, Problem> {
    // The cluster could never delete the snapshot of a disk outside its pools.
    look(node, |state| {
        let vm = Definition::of(state, vm)?;
        vm.disks()
            .filter(|(on, _)| !vm.is_cdrom(on))
            .try_for_each(|(_, disk)| volume_of(state, disk).map(drop))
    })?;
    let name = format!(
        "{}-{}",
        schedule.name,
        Timestamp::now().strftime("%Y%m%dT%H%M%S%.3fZ")
    );
    let mut group = Group::of(node, vm, &name).await?;
    group.schedule = Some(schedule.name.clone());
    group.check(node).await?;
    group.create(node, running).await?;
    Ok(name)
}

/// Deletes the snapshots that the policy does not keep, and returns their number. `new` was just taken.
async fn expire(
    node: &Node,
    schedule: &VmSchedule,
    vm: &str,
    new: Option<&str>,
) -> Result<usize, Problem> {
    if !may_expire(node, schedule) {
        return Ok(0);
    }
    let mut own = snapshots::of_vm(node, vm).await?;
    own.retain(|one| one.view.schedule.as_ref() == Some(&schedule.name));
    // Snapshots that a wrong clock dated after the newest good one must not displace it.
    let now = Timestamp::now();
    let is_newest = |view: &PoolSnapshot| {
        view.problem.is_none() && new.map_or(view.created <= now, |name| view.name == name)
    };
    let newest = own
        .iter()
        .rfind(|one| is_newest(&one.view))
        .map(|one| one.view.created);
    own.retain(|one| Some(one.view.created) <= newest);
    let (good, incomplete): (Vec<_>, Vec<_>) =
        own.iter().partition(|one| one.view.problem.is_none());
    let expired_of = |all: &[&snapshots::Snapshot]| {
        tasks::retention::expired(
            &schedule.keep,
            &Vec::from_iter(all.iter().map(|one| one.view.created)),
        )
    };
    let mut expired = Vec::from_iter(expired_of(&good).into_iter().map(|index| good[index]));
    // An incomplete snapshot displaces no other. It stays as long as it would have, for the disks that it still has.
    if !incomplete.is_empty() {
        let aged = expired_of(&Vec::from_iter(&own))
            .into_iter()
            .map(|index| &own[index]);
        expired.extend(aged.filter(|one| one.view.problem.is_some()));
    }
    expired.retain(|one| look(node, |state| one.check_deletable(state)).is_ok());
    let mut result = Ok(());
    for one in &expired {
        result = result.and(one.delete(node, true).await);
    }
    result.map(|()| expired.len())
}
