//! One run of a VM schedule: snapshots or backups, then the retention policy.

use std::collections::BTreeMap;

use ::schedules::expiry::{self, Candidate, Content};
use api::schedule::{Expiring, Retention};
use api::vm_backups::{NewVmBackup, PoolSnapshot, VmBackup, VmSchedule};
use api::{Code, Problem, Result, problem};
use cluster::State;
use cluster::inventory::selected_tag;
use events::Draft;
use peer_api::backups::{Backups, PoolHost};
use peer_api::snapshots::GroupSnapshot;
use tasks::Running;
use tokio::time::timeout;

use super::definition::Definition;
use super::{backup, catalog, limits, proof, schedules, snapshots};
use crate::database::volume_of;
use crate::snapshot::VmSnapshot;
use crate::{Node, San, look};

/// The VMs of a schedule, and those with data that a schedule for all VMs must skip because none of it is in a pool.
pub(super) fn vms(state: &State, schedule: &VmSchedule) -> (Vec<String>, Vec<String>) {
    let (mut covered, mut skipped) = (Vec::new(), Vec::new());
    for word in &schedule.vms {
        let tag = selected_tag(word);
        let tagged = state
            .roles
            .iter()
            .filter(|(_, it)| tag.as_ref().is_some_and(|tag| it.labels.tags.contains(tag)));
        let mut names = Vec::from_iter(tagged.map(|(name, _)| name.clone()));
        // A tag without VMs fails the run, as a deleted VM does.
        names.extend(names.is_empty().then(|| word.clone()));
        names.retain(|name| !covered.contains(name));
        covered.extend(names);
    }
    for (name, _) in state
        .roles
        .iter()
        .filter(|(_, it)| schedule.vms.is_empty() && it.temporary.is_none())
    {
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

/// Whether the schedule is active and unchanged. It can change during a long run.
fn is_current(node: &Node, schedule: &VmSchedule) -> bool {
    !schedule.paused
        && schedules::view(node, &schedule.name).is_ok_and(|view| view.schedule == *schedule)
}

fn may_expire(node: &Node, schedule: &VmSchedule) -> bool {
    !schedule.keep.keeps_all() && is_current(node, schedule)
}

/// A VM that fails does not stop the others. If it got no snapshot or backup, it is added to `retry`.
pub(super) async fn run(
    node: &Node,
    events: &events::Store,
    schedule: &VmSchedule,
    vms: &[String],
    retry: &mut schedules::Retry,
    running: &Running,
) -> Result<()> {
    let (mut failures, mut made) = (Vec::new(), Vec::new());
    let mut retries = 0..limits::BUSY_RETRIES;
    for vm in vms {
        let result = loop {
            let result = attempt(node, events, schedule, vm, running).await;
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
            return Err(problem!(Cancelled, "the run was canceled"));
        }
        let problem = match result {
            Ok(Made::Snapshot(name)) => lock(node, schedule, vm, &name)
                .await
                .and(expire(node, schedule, vm, Some(&name)).await)
                .err(),
            Ok(Made::Backup(backup)) => {
                made.push(*backup);
                None
            }
            Err(problem) => {
                retry
                    .vms
                    .extend(selected_tag(vm).is_none().then(|| vm.clone()));
                Some(problem)
            }
        };
        failures.extend(problem.map(|problem| format!("{vm}: {}", problem.what)));
    }
    failures.extend(prove_and_expire(node, schedule, made, running).await?);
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

/// Whether a backup schedule has waited too long for the run that began at `start`.
fn delays_backups(node: &Node, own: &VmSchedule, start: jiff::Timestamp) -> bool {
    let all = schedules::views(node).unwrap_or_default().into_iter();
    let others = all.filter(|it| it.schedule.repository.is_some() && it.running_on.is_none());
    let deadlines = others.filter_map(|it| Some(it.next_run? + limits::PROOF_DELAY_MAX));
    deadlines
        .chain(schedules::timing(own).next_run(start))
        .any(|deadline| deadline <= node.now())
}

/// Proofs come after all backups. With proofs, a VM's backups expire only when its newest has just passed, so one that
/// boots always remains. Returns the failures.
#[boxed::future]
async fn prove_and_expire(
    node: &Node,
    schedule: &VmSchedule,
    made: Vec<(PoolHost, VmBackup)>,
    running: &Running,
) -> Result<Vec<String>> {
    let (mut failures, mut by_san) = (Vec::new(), BTreeMap::new());
    let (start, made) = (node.now(), proof::due(node, schedule, made).await);
    let count = made.len();
    for (index, (remote, backup)) in made.into_iter().enumerate() {
        if schedule.prove.is_some() {
            if index > 0 && delays_backups(node, schedule, start) {
                failures.push(format!(
                    "the proofs of {} VMs are put off to the next run, because backups are due",
                    count - index
                ));
                break;
            }
            match proof::run(
                node,
                San::at(node, remote.clone()),
                &backup,
                schedule.boot_timeout,
                running,
            )
            .await
            {
                Ok(_) => {}
                Err(problem) if running.is_cancelled() => return Err(problem),
                Err(problem) => {
                    failures.push(format!("{}; its old backups are kept", problem.what));
                    continue;
                }
            }
        }
        let (_, uuids) = by_san
            .entry(remote.san.clone())
            .or_insert((remote, Vec::new()));
        uuids.push(backup.uuid);
    }
    for (remote, uuids) in by_san.into_values() {
        if let Some(repository) = schedule.repository.clone()
            && may_expire(node, schedule)
        {
            running.step("deleting old backups");
            let san = San::at(node, remote);
            let task = san.expire(repository, schedule.name.clone(), uuids, schedule.keep);
            let failure = san.wait(task.await, running).await.err();
            failures.extend(
                failure.map(|problem| format!("cannot delete old backups: {}", problem.what)),
            );
        }
    }
    Ok(failures)
}

enum Made {
    Snapshot(String),
    Backup(Box<(PoolHost, VmBackup)>),
}

async fn attempt(
    node: &Node,
    events: &events::Store,
    schedule: &VmSchedule,
    vm: &str,
    running: &Running,
) -> Result<Made> {
    if let Some(tag) = selected_tag(vm) {
        return Err(schedules::no_vm_has(&tag));
    }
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
    if let Err(problem) = &mut result
        && problem.code == Code::NoSpace
        && schedule.delete_when_full
        && is_current(node, schedule)
    {
        let only_newest = Retention {
            last: 1,
            ..Retention::default()
        };
        let all = expired(node, schedule, &only_newest, vm, None).await?;
        if let Some(oldest) = all.first() {
            oldest.delete(node, true).await?;
            let (by, name) = (&schedule.name, &oldest.view.name);
            let what = format!("Schedule {by} deleted snapshot {name} of VM {vm} early, for space");
            events.record(Draft::warning("snapshot-expired-early", vm, &what));
            // One for each attempt: file systems report freed space with a delay.
            problem.code = Code::Busy;
        }
    }
    result.map(Made::Snapshot)
}

async fn back_up(
    node: &Node,
    schedule: &VmSchedule,
    vm: &str,
    running: &Running,
) -> Result<(PoolHost, VmBackup)> {
    let new = NewVmBackup {
        repository: schedule.repository.clone(),
        full: false,
    };
    let mut backup = backup::plan(node, vm, &new).await?;
    backup.order.schedule = Some(schedule.name.clone());
    let (made, _) = backup::run(node, &backup, running).await?;
    Ok((backup.remote, made))
}

/// Returns the name of the new snapshot.
async fn snapshot(
    node: &Node,
    schedule: &VmSchedule,
    vm: &str,
    running: &Running,
) -> Result<String> {
    // The cluster could never delete the snapshot of a disk outside its pools.
    look(node, |state| {
        let vm = Definition::of(state, vm)?;
        vm.disks()
            .filter(|(on, _)| !vm.is_cdrom(on))
            .try_for_each(|(_, disk)| volume_of(state, disk).map(drop))
    })?;
    let time = node.now().strftime("%Y%m%dT%H%M%S%.3fZ");
    let name = format!("{}-{}", schedule.name, time);
    let mut snapshot = VmSnapshot::of(node, vm, &name).await?;
    snapshot.group.schedule = Some(schedule.name.clone());
    snapshot.check().await?;
    snapshot.create(running).await?;
    Ok(name)
}

async fn lock(node: &Node, schedule: &VmSchedule, vm: &str, name: &str) -> Result<()> {
    if schedule.lock_days == 0 {
        return Ok(());
    }
    let until = node.now() + jiff::SignedDuration::from_hours(24 * i64::from(schedule.lock_days));
    let locked = async {
        snapshots::find(snapshots::of_vm(node, vm).await?, name)?
            .lock(node, until)
            .await
    };
    locked
        .await
        .map_err(|problem| problem.context(&format!("snapshot {name} is not locked")))
}

/// Deletes the snapshots that the policy does not keep, and returns their number. `new` was just taken.
async fn expire(node: &Node, schedule: &VmSchedule, vm: &str, new: Option<&str>) -> Result<usize> {
    if !may_expire(node, schedule) {
        return Ok(0);
    }
    let expired = expired(node, schedule, &schedule.keep, vm, new).await?;
    let mut result = Ok(());
    for one in &expired {
        result = result.and(one.delete(node, true).await);
    }
    result.map(|()| expired.len())
}

/// The schedule's snapshots of a VM that `keep` does not keep and that can be deleted, oldest first.
#[boxed::future]
async fn expired(
    node: &Node,
    schedule: &VmSchedule,
    keep: &Retention,
    vm: &str,
    new: Option<&str>,
) -> Result<Vec<snapshots::Snapshot>> {
    let (mut own, now) = (snapshots::of_vm(node, vm).await?, node.now());
    own.retain(|one| one.view.schedule.as_ref() == Some(&schedule.name));
    // The SAN's clock dates the snapshots, so the new one shows the present time.
    let is_newest = |view: &PoolSnapshot| {
        view.problem.is_none() && new.map_or(view.created <= now, |name| view.name == name)
    };
    let Some(newest) = own.iter().rfind(|one| is_newest(&one.view)) else {
        return Ok(Vec::new());
    };
    let candidates = own.iter().map(|one| Candidate {
        subject: vm,
        name: &one.view.name,
        created: one.view.created,
        content: if one.view.problem.is_none() {
            Content::Complete
        } else {
            Content::Partial
        },
        is_protected: look(node, |state| one.check_deletable(state, now)).is_err(),
    });
    let names = expiry::expired(keep, &Vec::from_iter(candidates), newest.view.created);
    own.retain(|one| names.contains(&one.view.name));
    Ok(own)
}

/// What the policy `keep` would delete now.
pub(crate) async fn preview(
    node: &Node,
    schedule: &VmSchedule,
    keep: &Retention,
) -> Result<Vec<Expiring>> {
    let (mut all, mut backups) = (Vec::new(), Vec::new());
    if let Some(repository) = &schedule.repository {
        backups = catalog::all(node, Some(repository)).await?;
        backups.retain(|(it, _)| {
            it.cluster == node.cluster() && it.schedule.as_ref() == Some(&schedule.name)
        });
    }
    for vm in look(node, |state| vms(state, schedule)).0 {
        let Ok(definition) = look(node, |state| Definition::of(state, &vm)) else {
            continue;
        };
        let expiring = |name: &str, created| Expiring {
            device: vm.clone(),
            name: name.to_owned(),
            created,
        };
        if schedule.repository.is_none() {
            for snapshot in expired(node, schedule, keep, &vm, None).await? {
                all.push(expiring(&snapshot.view.name, snapshot.view.created));
            }
        }
        let mut own = Vec::from_iter(backups.iter().map(|(it, _)| it));
        own.retain(|it| it.uuid == definition.machine.identity);
        let indices =
            ::schedules::retention::expired(keep, &Vec::from_iter(own.iter().map(|it| it.created)));
        let old = indices
            .into_iter()
            .map(|index| own[index])
            .filter(|it| !it.held);
        all.extend(old.map(|it| expiring(it.short_id(), it.created)));
    }
    Ok(all)
}
