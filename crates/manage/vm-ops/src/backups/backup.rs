//! Backs up a VM. Its owner node freezes the guest while the SAN takes temporary snapshots.

use api::task::Task;
use api::vm_backups::{NewVmBackup, VmBackup};
use api::{Result, problem};
use backup_jobs::sets;
use cluster::State;
use peer_api::backups::{Backup, BackupDisk, BackupOrder, Backups, task_ref};
use peer_api::{FREEZE_BACKUP, FREEZE_TIME_MAX};
use san_config::snapshot::Consistency;
use tasks::Running;
use user_text::size;

use super::definition::Definition;
use super::{catalog, latest};
use crate::database::volume_of;
use crate::goal::Goal;
use crate::{Node, San, database, look};

/// The SAN's task, and why the guest was not frozen.
type Cut = (Task, Option<String>);

pub(crate) async fn plan(node: &Node, vm: &str, new: &NewVmBackup) -> Result<Backup> {
    let definition = look(node, |state| Definition::of(state, vm))?;
    let (pool, disks) = look(node, |state| disks(state, vm, &definition))?;
    let found = catalog::repositories(node, Some(&pool), new.repository.as_deref()).await?;
    let repository = found
        .first()
        .ok_or_else(|| catalog::not_granted(Some(&pool), None))?;
    if let Some(other) = found.iter().find(|other| other.name != repository.name) {
        return Err(
            problem!(InvalidRequest, "pool {pool} has several repositories").next(format!(
                "choose one with --repository, such as {} or {}",
                repository.name, other.name
            )),
        );
    }
    let order = BackupOrder {
        repository: repository.name.clone(),
        vm: vm.to_owned(),
        uuid: definition.machine.identity.clone(),
        schedule: None,
        definition: definition.to_json(),
        disks,
        full: new.full,
        task: Some(tasks::new_uuid()?),
    };
    Ok(Backup {
        remote: catalog::host(repository),
        order,
    })
}

/// Runs the backup. Returns it, and a description.
pub(crate) async fn run(
    node: &Node,
    backup: &Backup,
    running: &Running,
) -> Result<(VmBackup, String)> {
    let order @ BackupOrder { vm, repository, .. } = &backup.order;
    let start = node.now();
    // The SAN completes the backup even if this node fails.
    let is_recorded = latest::remember(node, order, start, None).await.is_ok();
    running.step(&format!("freezing VM {vm}"));
    // A schedule's task has more to do than this backup. An unrecorded backup must still delete the old entry.
    let set_goal = async |task| {
        if backup.order.schedule.is_none() && is_recorded {
            let goal = Goal::SanTask(backup.remote.clone(), task);
            running.set_goal(&goal).await;
        }
    };
    set_goal((0, backup.order.task.clone().unwrap_or_default())).await;
    let (task, not_frozen) = cut_on_owner(node, backup).await?;
    set_goal(task_ref(&task)).await;
    let is_stopped = look(node, |state| node::guests::owner(state, vm).is_none());
    running.step(&format!("backing up VM {vm}"));
    let san = San::at(node, backup.remote.clone());
    let report = san.wait(Ok(task), running).await?.report;
    let report = report.unwrap_or_default();
    let backup = sets::complete(&report.backups).pop();
    let backup =
        backup.ok_or_else(|| problem!(Internal, "the SAN reported an incomplete backup"))?;
    let id = backup.short_id();
    let update = latest::remember(node, order, start, Some(backup.created));
    if !(is_recorded && update.await.is_ok())
        && let Err(problem) = latest::forget(node, vm).await
    {
        let what = format!(
            "backup {id} is complete in repository {repository}, but the cluster cannot record it"
        );
        let advice = "until the next backup, restore by ID: a restore by name would not notice if this backup were missing";
        return Err(problem.context(&what).detail(advice));
    }
    let how = match (backup.consistency, not_frozen) {
        (Consistency::Frozen, _) => "with the guest's file systems frozen".to_owned(),
        _ if is_stopped => "while the VM was stopped".to_owned(),
        (_, Some(why)) => format!("crash-consistent: {why}"),
        (_, None) => "crash-consistent: the SAN did not learn of the thaw in time".to_owned(),
    };
    let read = size::show(report.read_bytes.unwrap_or_default());
    let stored = size::show(backup.stored_bytes);
    let mut lines = vec![format!(
        "backed up VM {vm} to repository {repository} as {id} ({read} read, {stored} stored), {how}"
    )];
    let summary = report.summary.iter().cloned();
    lines.extend(summary.filter(|line| line.starts_with("warning:")));
    running.report(|own| {
        *own.read_bytes.get_or_insert(0) += report.read_bytes.unwrap_or_default();
        own.backups.extend(report.backups);
    });
    Ok((backup, lines.join("; ")))
}

async fn cut_on_owner(node: &Node, backup: &Backup) -> Result<Cut> {
    let owner = look(node, |state| node::guests::owner(state, &backup.order.vm));
    let Some((_, owner)) = owner.filter(|(id, _)| Some(*id) != node.id()) else {
        return freeze_and_cut(node.clone(), backup.clone()).await;
    };
    let answer = node.call(owner, FREEZE_BACKUP, backup, FREEZE_TIME_MAX);
    answer.await.map_err(|error| {
        problem!(Refused, "the VM's owner node did not respond: {error}")
            .next("check `sanctum cluster status`")
    })?
}

/// The part of the VM's owner node in a backup.
#[boxed::future]
pub async fn freeze_and_cut(node: Node, backup: Backup) -> Result<Cut> {
    let (san, vm) = (San::at(&node, backup.remote), backup.order.vm.clone());
    let (task, not_frozen) = node
        .frozen(&vm, Box::pin(san.back_up(Box::new(backup.order))))
        .await?;
    // Without this report, the backup continues as crash-consistent.
    let _ = san.thawed(task_ref(&task), not_frozen.is_none()).await;
    Ok((task, not_frozen))
}

/// The pool of the first disk, and the disks to back up. A CD-ROM with its own volume, such as the cloud-init disk, is one.
fn disks(state: &State, vm: &str, definition: &Definition) -> Result<(String, Vec<BackupDisk>)> {
    state
        .check_rollback(vm, &format!("back up VM {vm}"))
        .map_err(database::refusal)?;
    let (mut first, mut disks) = (None, Vec::new());
    for (on, disk) in definition.disks() {
        let volume = match volume_of(state, disk) {
            volume if definition.has_data(on) => volume?,
            Ok(volume) if definition.is_cdrom(on) && !volume.iso => volume,
            _ => continue,
        };
        let pool = state.pools.get(&volume.pool);
        let pool = pool.ok_or_else(|| problem!(NotFound, "pool {} does not exist", volume.pool))?;
        let (_, sans) = first.get_or_insert((volume.pool, &pool.sans));
        if !pool.sans.iter().any(|san| sans.contains(san)) {
            return Err(
                problem!(Refused, "the disks of VM {vm} are on different SANs")
                    .next("put them on one SAN with `sanctum vm disk move`"),
            );
        }
        disks.push(BackupDisk {
            resource: on.to_owned(),
            pool: pool.remote.clone(),
            volume: volume.id,
        });
    }
    let (pool, _) = first.ok_or_else(|| problem!(Refused, "VM {vm} has no disks to back up"))?;
    Ok((pool, disks))
}
