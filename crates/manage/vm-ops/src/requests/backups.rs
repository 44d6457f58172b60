//! Snapshots, backups and schedules of VMs and pool disks, below `/cluster`.

use api::Problem;
use api::machine::NewVmSnapshot;
use api::operations::table::vm_backups as op;
use api::view::Task;
use api::vm_backups::{
    NewVmBackup, PoolRepository, PoolRollback, PoolSnapshot, RestoreVm, VmBackup, VmBackupQuery,
    VmSchedule, VmScheduleView,
};
use axum::Json;
use axum::extract::State;
use axum::middleware::from_fn;
use changes::By;
use node::node::Node;

use crate::app::App;
use crate::cluster_audit::tell;
use crate::extract::{Body, Names, Params};
use crate::middleware::run_to_completion;
use crate::response::Answer;
use crate::routes::Routes;
use crate::vm_backups::backup::Backup;
use crate::vm_backups::{catalog, restore, rollback, scheduler, schedules, snapshots};
use crate::vm_create::spawn;

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::add_vm_schedule(), add_schedule)
        .on(op::replace_vm_schedule(), replace_schedule)
        .on(op::remove_vm_schedule(), remove_schedule)
        .on(op::run_vm_schedule(), run_schedule)
        .wrap(|router| router.layer(from_fn(run_to_completion)))
        .on(op::vm_schedules(), list_schedules)
        .on(op::vm_snapshots(), vm_snapshots)
        .on(op::remove_vm_snapshot(), remove_vm_snapshot)
        .on(op::roll_back_vm(), roll_back_vm)
        .on(op::disk_snapshots(), disk_snapshots)
        .on(op::add_disk_snapshot(), add_disk_snapshot)
        .on(op::remove_disk_snapshot(), remove_disk_snapshot)
        .on(op::roll_back_disk(), roll_back_disk)
        .on(op::pool_repositories(), repositories)
        .on(op::back_up_vm(), back_up)
        .on(op::vm_backups(), list_backups)
        .on(op::remove_vm_backup(), remove_backup)
        .on(op::restore_vm(), restore_vm)
}

/// The node, with a replica that has the changes just made through other nodes. Without quorum, it may be behind.
async fn current(app: &App) -> Result<Node, Problem> {
    let node = app.node()?;
    let _ = Box::pin(node.member().voter().read()).await;
    Ok(node)
}

async fn vm_snapshots(
    State(app): State<App>,
    Names(vm): Names<String>,
) -> Answer<Vec<PoolSnapshot>> {
    let all = snapshots::of_vm(&current(&app).await?, &vm).await?;
    Ok(Json(all.into_iter().map(|one| one.view).collect()))
}

async fn remove_vm_snapshot(
    State(app): State<App>,
    Names((vm, name)): Names<(String, String)>,
    by: By,
) -> Answer<Task> {
    let node = current(&app).await?;
    let snapshot = snapshots::find(snapshots::of_vm(&node, &vm).await?, &name)?;
    remove_snapshot(&app, by, ("VM", &vm), snapshot)
}

fn remove_snapshot(
    app: &App,
    by: By,
    (kind, subject): (&str, &str),
    snapshot: snapshots::Snapshot,
) -> Answer<Task> {
    let (node, object) = (
        app.node()?,
        format!("snapshot {} of {kind} {subject}", snapshot.view.name),
    );
    let what = format!("delete {object}");
    let task = spawn(app, by, subject, what, |_| async move {
        snapshot.delete(&node, false).await?;
        Ok(format!("deleted {object}"))
    });
    Ok(Json(task?))
}

async fn roll_back_vm(
    State(app): State<App>,
    Params(options): Params<PoolRollback>,
    Names((vm, name)): Names<(String, String)>,
    by: By,
) -> Answer<Task> {
    let (node, what) = (
        current(&app).await?,
        format!("roll back VM {vm} to snapshot {name}"),
    );
    let task = spawn(&app, by, &vm.clone(), what, |running| async move {
        let mut notes = rollback::vm(&node, &vm, &name, options, &running).await?;
        notes.insert(0, format!("rolled back VM {vm} to snapshot {name}"));
        Ok(notes.join("; "))
    });
    Ok(Json(task?))
}

async fn disk_snapshots(
    State(app): State<App>,
    Names(disk): Names<String>,
) -> Answer<Vec<PoolSnapshot>> {
    let all = snapshots::of_disk(&current(&app).await?, &disk).await?;
    Ok(Json(all.into_iter().map(|one| one.view).collect()))
}

async fn add_disk_snapshot(
    State(app): State<App>,
    Names(disk): Names<String>,
    by: By,
    Body(NewVmSnapshot { name }): Body<NewVmSnapshot>,
) -> Answer<Task> {
    let (node, object) = (
        current(&app).await?,
        format!("snapshot {name} of disk {disk}"),
    );
    let what = format!("create {object}");
    let task = spawn(&app, by, &disk.clone(), what, |running| async move {
        snapshots::create_of_disk(&node, &disk, name, &running).await?;
        Ok(format!("created {object}"))
    });
    Ok(Json(task?))
}

async fn remove_disk_snapshot(
    State(app): State<App>,
    Names((disk, name)): Names<(String, String)>,
    by: By,
) -> Answer<Task> {
    let node = current(&app).await?;
    let snapshot = snapshots::find(snapshots::of_disk(&node, &disk).await?, &name)?;
    remove_snapshot(&app, by, ("disk", &disk), snapshot)
}

async fn roll_back_disk(
    State(app): State<App>,
    Params(options): Params<PoolRollback>,
    Names((disk, name)): Names<(String, String)>,
    by: By,
) -> Answer<Task> {
    let (node, what) = (
        current(&app).await?,
        format!("roll back disk {disk} to snapshot {name}"),
    );
    let task = spawn(&app, by, &disk.clone(), what, |running| async move {
        let note = rollback::disk(&node, &disk, &name, options, &running).await?;
        let note = note.map(|note| format!("; {note}")).unwrap_or_default();
        Ok(format!("rolled back disk {disk} to snapshot {name}{note}"))
    });
    Ok(Json(task?))
}

async fn repositories(State(app): State<App>) -> Answer<Vec<PoolRepository>> {
    Ok(Json(catalog::repositories(&app.node()?, None, None).await?))
}

async fn back_up(
    State(app): State<App>,
    Names(vm): Names<String>,
    by: By,
    Body(new): Body<NewVmBackup>,
) -> Answer<Task> {
    let (node, what) = (current(&app).await?, format!("back up VM {vm}"));
    let backup = Backup::plan(&node, &vm, &new).await?;
    let task = spawn(&app, by, &vm, what, |running| async move {
        backup.run(&node, &running).await
    });
    Ok(Json(task?))
}

async fn list_backups(
    State(app): State<App>,
    Params(query): Params<VmBackupQuery>,
) -> Answer<Vec<VmBackup>> {
    let node = app.node()?;
    let repositories = catalog::repositories(&node, None, query.repository.as_deref()).await?;
    let mut all = catalog::list(&node, &repositories).await?;
    all.retain(|(backup, _)| query.vm.as_ref().is_none_or(|vm| *vm == backup.vm));
    Ok(Json(all.into_iter().map(|(backup, _)| backup).collect()))
}

async fn remove_backup(
    State(app): State<App>,
    Names((repository, id)): Names<(String, String)>,
    by: By,
) -> Answer<Task> {
    let (node, what) = (app.node()?, format!("delete VM backup {id}"));
    let task = spawn(&app, by, &repository.clone(), what, |running| async move {
        let backup = catalog::delete(&node, repository, &id, &running).await?;
        Ok(format!(
            "deleted backup {} of VM {}",
            backup.short_id(),
            backup.vm
        ))
    });
    Ok(Json(task?))
}

async fn restore_vm(
    State(app): State<App>,
    by: By,
    Body(request): Body<RestoreVm>,
) -> Answer<Task> {
    let (node, what) = (current(&app).await?, format!("restore {}", request.backup));
    let subject = request.name.as_ref().unwrap_or(&request.backup).clone();
    let task = spawn(&app, by, &subject, what, |running| async move {
        restore::run(&node, request, &running).await
    });
    Ok(Json(task?))
}

async fn list_schedules(State(app): State<App>) -> Answer<Vec<VmScheduleView>> {
    Ok(Json(schedules::views(&current(&app).await?)?))
}

async fn add_schedule(
    State(app): State<App>,
    by: By,
    Body(schedule): Body<VmSchedule>,
) -> Answer<VmScheduleView> {
    let (node, name) = (current(&app).await?, &schedule.name);
    schedules::add(&node, &schedule).await?;
    tell(&app, &by, name, &format!("created VM schedule {name}"), "").await;
    Ok(Json(schedules::view(&node, name)?))
}

async fn replace_schedule(
    State(app): State<App>,
    Names(name): Names<String>,
    by: By,
    Body(schedule): Body<VmSchedule>,
) -> Answer<VmScheduleView> {
    let node = current(&app).await?;
    schedules::replace(&node, &name, &schedule).await?;
    tell(&app, &by, &name, &format!("changed VM schedule {name}"), "").await;
    Ok(Json(schedules::view(&node, &name)?))
}

async fn remove_schedule(State(app): State<App>, Names(name): Names<String>, by: By) -> Answer<()> {
    schedules::remove(&current(&app).await?, &name).await?;
    tell(&app, &by, &name, &format!("deleted VM schedule {name}"), "").await;
    Ok(Json(()))
}

async fn run_schedule(State(app): State<App>, Names(name): Names<String>, by: By) -> Answer<Task> {
    let view = schedules::view(&current(&app).await?, &name)?;
    Ok(Json(scheduler::start(&app, by, view.schedule, None).await?))
}
