//! Handlers for disks, NICs and CD-ROM drives of VMs.

use api::Problem;
use api::machine::NewCard;
use api::operations::table::vm_devices as op;
use api::view::Task;
use api::vm_devices::{AddVmDisk, MoveVmDisk, ResizeVmDisk, SetVmCdrom, SetVmNic};
use axum::Json;
use axum::extract::State;
use changes::By;

use crate::app::App;
use crate::extract::{Body, Names};
use crate::response::Answer;
use crate::routes::Routes;
use crate::vm_create::spawn;
use crate::vm_devices::Vm;

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::add_vm_disk(), add_disk)
        .on(op::remove_vm_disk(), remove_disk)
        .on(op::resize_vm_disk(), resize_disk)
        .on(op::move_vm_disk(), move_disk)
        .on(op::cancel_vm_disk_move(), cancel_move)
        .on(op::add_vm_nic(), add_nic)
        .on(op::set_vm_nic(), set_nic)
        .on(op::remove_vm_nic(), remove_nic)
        .on(op::set_vm_cdrom(), set_cdrom)
        .on(op::upgrade_vm_hardware(), upgrade)
}

fn start<F>(
    app: &App,
    by: By,
    vm: &str,
    action: &str,
    work: impl FnOnce(Vm) -> F + Send + 'static,
) -> Answer<Task>
where
    F: Future<Output = Result<String, Problem>> + Send + 'static,
{
    let (node, name) = (app.node()?, vm.to_owned());
    let task = spawn(
        app,
        by,
        vm,
        format!("{action} VM {vm}"),
        |running| async move { Box::pin(work(Vm::find(node, name, running)?)).await },
    );
    Ok(Json(task?))
}

async fn add_disk(
    State(app): State<App>,
    Names(vm): Names<String>,
    by: By,
    Body(body): Body<AddVmDisk>,
) -> Answer<Task> {
    start(&app, by, &vm, "add a disk to", move |vm| vm.add_disk(body))
}

async fn remove_disk(
    State(app): State<App>,
    Names((vm, disk)): Names<(String, String)>,
    by: By,
) -> Answer<Task> {
    start(
        &app,
        by,
        &vm,
        &format!("remove disk {disk} from"),
        move |vm| vm.remove_disk(disk),
    )
}

async fn resize_disk(
    State(app): State<App>,
    Names((vm, disk)): Names<(String, String)>,
    by: By,
    Body(body): Body<ResizeVmDisk>,
) -> Answer<Task> {
    start(
        &app,
        by,
        &vm,
        &format!("resize disk {disk} of"),
        move |vm| vm.resize_disk(disk, body.size),
    )
}

async fn move_disk(
    State(app): State<App>,
    Names((vm, disk)): Names<(String, String)>,
    by: By,
    Body(body): Body<MoveVmDisk>,
) -> Answer<Task> {
    start(&app, by, &vm, &format!("move disk {disk} of"), move |vm| {
        vm.move_disk(disk, body)
    })
}

async fn cancel_move(State(app): State<App>, Names(vm): Names<String>, by: By) -> Answer<Task> {
    start(&app, by, &vm, "cancel the disk move of", Vm::cancel_move)
}

async fn add_nic(
    State(app): State<App>,
    Names(vm): Names<String>,
    by: By,
    Body(body): Body<NewCard>,
) -> Answer<Task> {
    start(&app, by, &vm, "add a NIC to", move |vm| vm.add_nic(body))
}

async fn set_nic(
    State(app): State<App>,
    Names((vm, nic)): Names<(String, String)>,
    by: By,
    Body(body): Body<SetVmNic>,
) -> Answer<Task> {
    start(&app, by, &vm, &format!("change NIC {nic} of"), move |vm| {
        vm.set_nic(nic, body)
    })
}

async fn remove_nic(
    State(app): State<App>,
    Names((vm, nic)): Names<(String, String)>,
    by: By,
) -> Answer<Task> {
    start(
        &app,
        by,
        &vm,
        &format!("remove NIC {nic} from"),
        move |vm| vm.remove_nic(nic),
    )
}

async fn set_cdrom(
    State(app): State<App>,
    Names(vm): Names<String>,
    by: By,
    Body(body): Body<SetVmCdrom>,
) -> Answer<Task> {
    start(&app, by, &vm, "change the disc of", move |vm| {
        vm.set_cdrom(body)
    })
}

async fn upgrade(State(app): State<App>, Names(vm): Names<String>, by: By) -> Answer<Task> {
    start(&app, by, &vm, "upgrade the hardware of", Vm::upgrade)
}
