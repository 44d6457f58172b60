//! Requests about the snapshots, backups and schedules of VMs and pool disks.

use api::Result;
use api::machine::NewVmSnapshot;
use api::schedule::{Expiring, Retention};
use api::snapshot::SnapshotEstimate;
use api::task::ObjectType::Vm;
use api::task::{ObjectType, Task, TaskKind};
use api::vm_backups::{
    BackupProof, NewVmBackup, PoolRepository, PoolRollback, PoolSnapshot, ProveBackup, RestoreVm,
    VmBackup, VmBackupQuery, VmSchedule, VmScheduleView,
};
use changes::{By, Names};
use peer_api::snapshots::GroupSnapshot;
use tasks::NewTask;

use crate::backups::names::Namesakes;
use crate::backups::{
    backup, catalog, proof, restore, rollback, scheduled_run, scheduler, schedules, snapshots,
};
use crate::goal::{Goal, Subject};
use crate::service::{VmOps, task, task_on};
use crate::snapshot::VmSnapshot;

/// A task on a snapshot, such as "delete snapshot NAME of VM mail".
fn snapshot_task(kind: TaskKind, action: &str, of: &Subject, name: &str) -> NewTask {
    let object = match of {
        Subject::Vm(vm) => Vm.named(vm),
        Subject::Disk(disk) => ObjectType::ClusterDisk.named(disk),
    };
    let objects = [object, ObjectType::Snapshot.named(name)];
    task(kind, objects, format!("{action} snapshot {name} of {of}"))
}

async fn list_snapshots(ops: VmOps, of: Subject) -> Result<Vec<PoolSnapshot>> {
    let all = snapshots::of(&ops.current().await?, &of).await?;
    Ok(all.into_iter().map(|one| one.view).collect())
}

async fn remove_snapshot(ops: VmOps, by: By, of: Subject, name: String) -> Result<Task> {
    let snapshot = snapshots::find(snapshots::of(&ops.current().await?, &of).await?, &name)?;
    let done = format!("deleted snapshot {name} of {of}");
    let task = snapshot_task(TaskKind::Delete, "delete", &of, &name);
    ops.spawn(by, task, |node, running| async move {
        let goal = Goal::NoSnapshot(of, name);
        running.set_goal(&goal).await;
        snapshot.delete(&node, false).await.map(|()| done)
    })
}

async fn roll_back(
    ops: VmOps,
    by: By,
    of: Subject,
    name: String,
    options: PoolRollback,
) -> Result<Task> {
    let mut task = snapshot_task(TaskKind::RollBack, "", &of, &name);
    task.what = format!("roll back {of} to snapshot {name}");
    ops.current().await?;
    ops.spawn(by, task, |node, running| async move {
        let mut notes = vec![format!("rolled back {of} to snapshot {name}")];
        let (node, running) = (&node, &running);
        match &of {
            Subject::Vm(it) => notes.extend(rollback::vm(node, it, &name, options, running).await?),
            Subject::Disk(it) => {
                notes.extend(rollback::disk(node, it, &name, options, running).await?)
            }
        }
        Ok(notes.join("; "))
    })
}

/// Lists the snapshots of a VM.
#[boxed::future]
pub async fn vm_snapshots(ops: VmOps, vm: String) -> Result<Vec<PoolSnapshot>> {
    list_snapshots(ops, Subject::Vm(vm)).await
}

/// Lists the snapshots of a pool disk.
#[boxed::future]
pub async fn disk_snapshots(ops: VmOps, disk: String) -> Result<Vec<PoolSnapshot>> {
    list_snapshots(ops, Subject::Disk(disk)).await
}

/// Deletes a snapshot of a VM.
#[boxed::future]
pub async fn remove_vm_snapshot(ops: VmOps, by: By, names: Names) -> Result<Task> {
    remove_snapshot(ops, by, Subject::Vm(names.0), names.1).await
}

/// Deletes a snapshot of a pool disk.
#[boxed::future]
pub async fn remove_disk_snapshot(ops: VmOps, by: By, names: Names) -> Result<Task> {
    remove_snapshot(ops, by, Subject::Disk(names.0), names.1).await
}

/// Rolls a stopped VM back to a snapshot.
#[boxed::future]
pub async fn roll_back_vm(ops: VmOps, by: By, names: Names, options: PoolRollback) -> Result<Task> {
    roll_back(ops, by, Subject::Vm(names.0), names.1, options).await
}

/// Rolls a pool disk back to a snapshot.
#[boxed::future]
pub async fn roll_back_disk(
    ops: VmOps,
    by: By,
    names: Names,
    options: PoolRollback,
) -> Result<Task> {
    roll_back(ops, by, Subject::Disk(names.0), names.1, options).await
}

/// Estimates the space for a snapshot of a VM.
#[boxed::future]
pub async fn estimate_vm_snapshot(ops: VmOps, vm: String) -> Result<Vec<SnapshotEstimate>> {
    let snapshot = VmSnapshot::of(&ops.node()?, &vm, "").await?;
    snapshot.estimate().await
}

/// Takes a snapshot of a VM.
#[boxed::future]
pub async fn add_vm_snapshot(ops: VmOps, by: By, vm: String, new: NewVmSnapshot) -> Result<Task> {
    let (name, of) = (new.name, Subject::Vm(vm.clone()));
    let snapshot = VmSnapshot::of(&ops.node()?, &vm, &name).await?;
    snapshot.check().await?;
    let task = snapshot_task(TaskKind::Snapshot, "create", &of, &name);
    let task = task.alert("snapshot-failed", &vm);
    ops.spawn(by, task, |_, running| async move {
        let goal = Goal::HasSnapshot(of, name.clone());
        running.set_goal(&goal).await;
        let how = snapshot.create(&running).await?;
        Ok(format!("created snapshot {name} of VM {vm} {how}"))
    })
}

/// Takes a snapshot of a pool disk.
#[boxed::future]
pub async fn add_disk_snapshot(
    ops: VmOps,
    by: By,
    disk: String,
    new: NewVmSnapshot,
) -> Result<Task> {
    let (name, of) = (new.name, Subject::Disk(disk.clone()));
    let task = snapshot_task(TaskKind::Snapshot, "create", &of, &name);
    ops.spawn(by, task, |node, running| async move {
        // The SAN refuses a name that is taken.
        if snapshots::find(snapshots::of(&node, &of).await?, &name).is_err() {
            let goal = Goal::HasSnapshot(of, name.clone());
            running.set_goal(&goal).await;
        }
        snapshots::create_of_disk(&node, &disk, name.clone(), &running).await?;
        Ok(format!("created snapshot {name} of disk {disk}"))
    })
}

/// Lists the backup repositories of the cluster's pools.
#[boxed::future]
pub async fn repositories(ops: VmOps) -> Result<Vec<PoolRepository>> {
    catalog::repositories(&ops.node()?, None, None).await
}

/// Backs up a VM.
#[boxed::future]
pub async fn back_up(ops: VmOps, by: By, vm: String, new: NewVmBackup) -> Result<Task> {
    let backup = backup::plan(&ops.current().await?, &vm, &new).await?;
    let task = task_on(TaskKind::BackUp, Vm, &vm, "back up VM");
    ops.spawn(by, task, |node, running| async move {
        Ok(backup::run(&node, &backup, &running).await?.1)
    })
}

/// Lists the complete backups of VMs.
#[boxed::future]
pub async fn list_backups(ops: VmOps, query: VmBackupQuery) -> Result<Vec<VmBackup>> {
    let mut all = catalog::all(&ops.node()?, query.repository.as_deref()).await?;
    all.retain(|(backup, _)| query.vm.as_ref().is_none_or(|vm| backup.is_of(vm)));
    Ok(all.into_iter().map(|(backup, _)| backup).collect())
}

/// Deletes a backup of a VM.
#[boxed::future]
pub async fn remove_backup(ops: VmOps, by: By, names: Names) -> Result<Task> {
    let (repository, id) = names;
    let objects = [
        ObjectType::Backup.named(&id),
        ObjectType::Repository.named(&repository),
    ];
    let task = task(TaskKind::Delete, objects, format!("delete VM backup {id}"));
    let task = task.alert("task-failed", &repository);
    ops.spawn(by, task, |node, running| async move {
        let backup = catalog::delete(&node, repository, &id, &running).await?;
        let id = backup.short_id();
        Ok(format!("deleted backup {} of VM {}", id, backup.vm))
    })
}

/// Restores a backup as a VM on new disks.
#[boxed::future]
pub async fn restore_vm(ops: VmOps, by: By, request: RestoreVm) -> Result<Task> {
    let vm = Vm.named(request.name.as_ref().unwrap_or(&request.backup));
    let what = format!("restore {}", request.backup);
    let task = task(TaskKind::Restore, [vm], what);
    ops.spawn(by, task, |node, running| async move {
        restore::run(&node, request, &running).await
    })
}

/// Restores a backup without a network, boots it, and deletes it again.
#[boxed::future]
pub async fn prove(ops: VmOps, by: By, request: ProveBackup) -> Result<Task> {
    let ProveBackup {
        backup,
        repository,
        pool,
        boot_timeout,
    } = request;
    let node = ops.current().await?;
    crate::database::require_sites_level(&node, "a backup proof")?;
    proof::boot_time(boot_timeout)?;
    let found = restore::locate(
        &node,
        &RestoreVm {
            backup,
            repository,
            pool,
            ..RestoreVm::default()
        },
        Namesakes::PreferExisting,
    )
    .await?;
    let task = task_on(
        TaskKind::Verify,
        Vm,
        found.backup.name(),
        "prove a backup of VM",
    );
    ops.spawn(by, task, |node, running| async move {
        running.warn(found.warnings.clone());
        let mut lines = vec![
            proof::run(
                &node,
                found.san(&node),
                &found.backup,
                boot_timeout,
                &running,
            )
            .await?,
        ];
        running.set_goal(&Goal::Reached).await;
        lines.extend(found.warnings.iter().map(|it| format!("warning: {it}")));
        Ok(lines.join("; "))
    })
}

/// Lists the last backup proof of each VM.
#[boxed::future]
pub async fn proofs(ops: VmOps) -> Result<Vec<BackupProof>> {
    proof::results::all(&ops.current().await?)
}

/// The screenshot of a VM's last backup proof.
#[boxed::future]
pub async fn proof_screenshot(ops: VmOps, vm: String) -> Result<String> {
    proof::results::screenshot(&ops.current().await?, &vm).await
}

/// Lists the VM schedules.
#[boxed::future]
pub async fn list_schedules(ops: VmOps) -> Result<Vec<VmScheduleView>> {
    schedules::views(&ops.current().await?)
}

/// Creates a VM schedule.
#[boxed::future]
pub async fn add_schedule(ops: VmOps, by: By, schedule: VmSchedule) -> Result<VmScheduleView> {
    let (node, name) = (ops.current().await?, &schedule.name);
    schedules::add(&node, &schedule).await?;
    ops.audit(&by, name, &format!("created VM schedule {name}"), "")
        .await;
    schedules::view(&node, name)
}

/// Replaces the settings of a VM schedule.
#[boxed::future]
pub async fn replace_schedule(
    ops: VmOps,
    by: By,
    name: String,
    schedule: VmSchedule,
) -> Result<VmScheduleView> {
    let node = ops.current().await?;
    schedules::replace(&node, &name, &schedule).await?;
    ops.audit(&by, &name, &format!("changed VM schedule {name}"), "")
        .await;
    schedules::view(&node, &name)
}

/// Deletes a VM schedule.
#[boxed::future]
pub async fn remove_schedule(ops: VmOps, by: By, name: String) -> Result<()> {
    schedules::remove(&ops.current().await?, &name).await?;
    ops.audit(&by, &name, &format!("deleted VM schedule {name}"), "")
        .await;
    Ok(())
}

/// Lists what a retention policy would delete from a VM schedule now.
#[boxed::future]
pub async fn preview_schedule(ops: VmOps, name: String, keep: Retention) -> Result<Vec<Expiring>> {
    let node = ops.current().await?;
    scheduled_run::preview(&node, &schedules::view(&node, &name)?.schedule, &keep).await
}

/// Runs a VM schedule now.
#[boxed::future]
pub async fn run_schedule(ops: VmOps, by: By, name: String) -> Result<Task> {
    let view = schedules::view(&ops.current().await?, &name)?;
    if view.schedule.lock_days > 0 {
        by.needs_admin(
            "run a schedule that locks snapshots",
            "use `sanctum vm snapshot`",
        )?;
    }
    scheduler::start(&ops, by, view.schedule, None).await
}
