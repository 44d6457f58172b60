//! Binds the operations of `vm_ops`.

use api::Result;
use api::cluster::{ClusterView, ProcessReport};
use api::cluster_pools::NewClusterPool;
use api::machine::VmTemplate;
use axum::middleware::from_fn;
use changes::By;
use cluster::Command;
use cluster::model::Kind;
use vm_ops::requests::{backups, devices, disks, images, inventory, lifecycle};

use super::cluster::{act, workflows};
use crate::middleware::run_to_completion;
use crate::{App, Routes};

pub(super) fn routes() -> Routes {
    let large = images().merge(devices()).merge(lifecycle());
    let large = large.body_limit(crate::limits::VM_BODY_BYTES_MAX);
    large.merge(backups()).merge(snapshots()).merge(disks())
}

fn snapshots() -> Routes {
    use api::operations::table::vm_snapshots as op;
    Routes::default()
        .on(op::vm_snapshot_estimate(), backups::estimate_vm_snapshot)
        .on(op::add_vm_snapshot(), add_vm_snapshot)
}

/// As released, the precondition of this request is the revision of the host's settings.
async fn add_vm_snapshot(
    app: App,
    by: By,
    vm: String,
    new: api::machine::NewVmSnapshot,
) -> Result<api::task::Task> {
    app.expected(&by)?;
    backups::add_vm_snapshot(app.vms.clone(), by.unconditional(), vm, new).await
}

fn backups() -> Routes {
    use api::operations::table::vm_backups as op;
    Routes::default()
        .on(op::add_vm_schedule(), backups::add_schedule)
        .on(op::replace_vm_schedule(), backups::replace_schedule)
        .on(op::remove_vm_schedule(), backups::remove_schedule)
        .on(op::run_vm_schedule(), backups::run_schedule)
        .wrap(|router| router.layer(from_fn(run_to_completion)))
        .on(op::preview_vm_schedule(), backups::preview_schedule)
        .on(op::vm_schedules(), backups::list_schedules)
        .on(op::vm_snapshots(), backups::vm_snapshots)
        .on(op::remove_vm_snapshot(), backups::remove_vm_snapshot)
        .on(op::roll_back_vm(), backups::roll_back_vm)
        .on(op::disk_snapshots(), backups::disk_snapshots)
        .on(op::add_disk_snapshot(), backups::add_disk_snapshot)
        .on(op::remove_disk_snapshot(), backups::remove_disk_snapshot)
        .on(op::roll_back_disk(), backups::roll_back_disk)
        .on(op::pool_repositories(), backups::repositories)
        .on(op::back_up_vm(), backups::back_up)
        .on(op::vm_backups(), backups::list_backups)
        .on(op::remove_vm_backup(), backups::remove_backup)
        .on(op::restore_vm(), backups::restore_vm)
        .on(op::prove_vm_backup(), backups::prove)
        .on(op::vm_proofs(), backups::proofs)
        .on(op::vm_proof_screenshot(), backups::proof_screenshot)
}

fn devices() -> Routes {
    use api::operations::table::vm_devices as op;
    Routes::default()
        .on(op::add_vm_disk(), devices::add_disk)
        .on(op::remove_vm_disk(), devices::remove_disk)
        .on(op::resize_vm_disk(), devices::resize_disk)
        .on(op::limit_vm_disk(), devices::limit_disk)
        .on(op::revert_vm(), devices::revert)
        .on(op::save_vm(), devices::save)
        .on(op::rename_vm(), inventory::rename)
        .on(op::label_vm(), inventory::label)
        .on(op::move_vm_disk(), devices::move_disk)
        .on(op::cancel_vm_disk_move(), devices::cancel_move)
        .on(op::add_vm_nic(), devices::add_nic)
        .on(op::set_vm_nic(), devices::set_nic)
        .on(op::remove_vm_nic(), devices::remove_nic)
        .on(op::set_vm_cdrom(), devices::set_cdrom)
        .on(op::set_vm_cloud_init(), devices::set_cloud_init)
        .on(op::upgrade_vm_hardware(), devices::upgrade)
}

fn disks() -> Routes {
    use api::operations::table::cluster_pools as op;
    Routes::default()
        .on(op::cluster_pools(), disks::list)
        .on(op::cluster_pool(), disks::show)
        .on(op::add_cluster_pool(), add)
        .on(op::remove_cluster_pool(), remove)
        .on(op::adopt_orphan(), disks::adopt)
        .on(op::delete_orphan(), disks::delete_orphan)
        .on(op::create_pool_disk(), disks::create_disk)
        .on(op::resize_pool_disk(), disks::resize_disk)
        .on(op::delete_pool_disk(), disks::delete_disk)
}

fn images() -> Routes {
    use api::operations::table::vm_images as op;
    Routes::default()
        .on(op::check_import(), images::check_import)
        .on(op::plan_import(), images::plan_import)
        .on(op::import_vm(), images::import_vm)
        .on(op::import_export(), images::import_export)
        .on(op::export_definition(), images::export_definition)
        .on(op::export_vm(), images::export_vm)
        .on(op::isos(), images::list_isos)
        .on(op::add_iso(), images::add_iso)
        .on(op::iso_checksum(), images::iso_checksum)
        .on(op::remove_iso(), images::remove_iso)
}

fn lifecycle() -> Routes {
    use api::operations::table::cluster_pools as op;
    Routes::default()
        .on(op::create_vm(), lifecycle::create)
        .on(op::clone_vm(), lifecycle::clone)
        .on(op::set_vm_template(), set_template)
        .on(op::destroy_vm(), lifecycle::destroy)
}

async fn add(app: App, by: By, new: NewClusterPool) -> Result<ProcessReport> {
    let (host, name, token) = (app.cluster(), &new.name, new.san.expose());
    let remote = new.remote_name.as_ref().unwrap_or(name);
    let task = workflows::change(&app, &by, &format!("add pool {name}"));
    workflows::run(&app, &by, task, |mut progress| async move {
        cluster_ops::pools::add(host, name, remote, token, &mut progress).await?;
        Ok((progress, name.clone(), format!("added pool {name}")))
    })
    .await
}

async fn remove(app: App, pool: String, by: By) -> Result<ClusterView> {
    let removal = cluster_ops::array_pool::prepare_removal(&app.node()?, &pool).await;
    let command = removal.map_err(crate::cluster_problem)?;
    act(&app, &by, command, &pool, &format!("removed pool {pool}")).await
}

async fn set_template(
    app: App,
    name: String,
    by: By,
    VmTemplate { template }: VmTemplate,
) -> Result<ClusterView> {
    let mut role = Box::new(lifecycle::definition(&app.vms, &name).await?);
    for resource in role.resources.values_mut() {
        if let Kind::Machine { machine } = &mut resource.kind {
            machine.template = template;
        }
    }
    let what = format!("made {name} a {}", if template { "template" } else { "VM" });
    let (about, command) = (name.clone(), Command::SetRole { name, role });
    act(&app, &by, command, &about, &what).await
}
