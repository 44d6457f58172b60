//! Requests that import and export VMs, and about the ISO library.

use std::collections::BTreeMap;
use std::path::PathBuf;

use api::cluster::RoleText;
use api::task::ObjectType::{ClusterDisk, Vm};
use api::task::{Task, TaskKind};
use api::vm_images::{
    ExportFiles, ExportImport, ImageFiles, ImportCheck, ImportPlan, ImportSource, Iso, NewImport,
    NewIso, cluster_name,
};
use api::{Result, problem};
use changes::By;
use cluster::Command;
use tasks::NewTask;

use crate::images::{exports, import, isos, prepare};
use crate::service::{VmOps, task_on};
use crate::{database, goal, look};

/// The file of each disk.
fn files_of<F>(
    export: &ExportFiles,
    find: impl Fn(&str) -> Result<F>,
) -> Result<BTreeMap<String, F>> {
    let disks = export.disks.iter();
    disks
        .map(|(disk, id)| Ok((disk.clone(), find(id)?)))
        .collect()
}

/// Finds a wrong name or pool before a long upload.
#[boxed::future]
pub async fn check_import(ops: VmOps, check: ImportCheck) -> Result<()> {
    let node = ops.current().await?;
    if let Some(name) = check
        .vm
        .filter(|name| look(&node, |state| state.roles.contains_key(name)))
    {
        return Err(
            problem!(AlreadyExists, "a VM or role named {name} already exists")
                .next("choose another name"),
        );
    }
    database::choose(&node, check.pool.as_deref()).map(drop)
}

/// Downloads, verifies and unpacks the files of an import into `directory`.
pub fn prepare_import(
    ops: &VmOps,
    by: &By,
    source: ImportSource,
    directory: PathBuf,
) -> Result<Task> {
    let (uploads, user) = (ops.uploads.clone(), by.caller.name.clone());
    let task = NewTask::new(
        &user,
        TaskKind::Verify,
        Vec::new(),
        "prepare the files of an import".to_owned(),
    );
    ops.tasks.spawn(task, |running| async move {
        let own = running.clone();
        let work =
            tasks::blocking(move || prepare::run(&uploads, &user, &source, &directory, &own));
        crate::disk_copy::cancelable(&running, work).await?
    })
}

/// Checks uploaded images, and proposes a VM for them.
#[boxed::future]
pub async fn plan_import(ops: VmOps, by: By, files: ImageFiles) -> Result<ImportPlan> {
    let unpacked = ops.uploads.files(&by.caller.name, &files.uploads).await?;
    Box::pin(import::plan(
        &ops.node()?,
        unpacked,
        files.source_vm,
        files.vm,
    ))
    .await
}

/// Creates a VM from uploaded images.
#[boxed::future]
pub async fn import_vm(ops: VmOps, by: By, new: NewImport) -> Result<Task> {
    let (uploads, name) = (ops.uploads.clone(), new.vm.machine.name.clone());
    let files = uploads.files(&by.caller.name, &new.uploads).await?;
    let task = task_on(TaskKind::Import, Vm, &name, "import VM");
    ops.spawn(by, task, |node, running| async move {
        Box::pin(import::run(&node, files, new.source_vm, new.vm, &running)).await?;
        uploads.forget(&new.uploads);
        Ok(format!("imported VM {name}"))
    })
}

/// Creates a VM from an export.
#[boxed::future]
pub async fn import_export(ops: VmOps, by: By, new: ExportImport) -> Result<Task> {
    let (uploads, name) = (ops.uploads.clone(), new.name.clone());
    let files = files_of(&new.files, |id| uploads.input(&by.caller.name, id))?;
    let task = task_on(TaskKind::Import, Vm, &name, "import VM");
    ops.spawn(by, task, |node, running| async move {
        let ids = Vec::from_iter(new.files.disks.values().cloned());
        let done = if new.dry_run {
            "checked the export for"
        } else {
            "imported"
        };
        exports::import(&node, new, files, &running).await?;
        uploads.forget(&ids);
        Ok(format!("{done} VM {name}"))
    })
}

/// The definition of a VM for its export.
#[boxed::future]
pub async fn export_definition(ops: VmOps, vm: String) -> Result<RoleText> {
    look(&ops.current().await?, |state| {
        exports::definition(state, &vm)
    })
}

/// Writes the disks of a stopped VM to a local client's files.
#[boxed::future]
pub async fn export_vm(ops: VmOps, by: By, vm: String, export: ExportFiles) -> Result<Task> {
    let files = files_of(&export, |id| ops.uploads.output(&by.caller.name, id))?;
    ops.uploads
        .forget(&Vec::from_iter(export.disks.into_values()));
    let task = task_on(TaskKind::Export, Vm, &vm, "export VM");
    ops.spawn(by, task, |node, running| async move {
        exports::write(&node, &vm, export.role, files, &running)
            .await
            .map(|()| format!("exported VM {vm}"))
    })
}

/// Lists the ISO library.
#[boxed::future]
pub async fn list_isos(ops: VmOps) -> Result<Vec<Iso>> {
    Ok(look(&ops.current().await?, isos::list))
}

/// Adds an uploaded image to the ISO library.
#[boxed::future]
pub async fn add_iso(ops: VmOps, by: By, new: NewIso) -> Result<Task> {
    let (node, uploads) = (ops.current().await?, ops.uploads.clone());
    let file = uploads.input(&by.caller.name, &new.upload)?;
    let pool = database::choose(&node, new.pool.as_deref())?;
    let name = new.name.unwrap_or_else(|| cluster_name(&file.name));
    let task = task_on(TaskKind::Import, ClusterDisk, &name, "add ISO image");
    ops.spawn(by, task, |node, running| async move {
        isos::add(&node, &name, &pool, file, &running).await?;
        uploads.forget(&[new.upload]);
        Ok(format!("added ISO image {name}"))
    })
}

/// The checksum of the start of an ISO image.
#[boxed::future]
pub async fn iso_checksum(ops: VmOps, name: String) -> Result<u32> {
    isos::checksum(&ops.node()?, &name).await
}

/// Deletes an ISO image.
#[boxed::future]
pub async fn remove_iso(ops: VmOps, by: By, name: String) -> Result<Task> {
    isos::find(&ops.current().await?, &name)?;
    let task = task_on(TaskKind::Delete, ClusterDisk, &name, "delete ISO image");
    ops.spawn(by, task, |node, running| async move {
        let delete = Command::DeleteDisk { name: name.clone() };
        goal::complete(&node, delete, &running).await?;
        Ok(format!("deleted ISO image {name}"))
    })
}
