//! Requests about the disks, NICs and CD-ROM drives of VMs.

use api::Result;
use api::machine::{CloudInit, NewCard};
use api::task::{ObjectType, Task, TaskKind};
use api::vm_devices::{AddVmDisk, LimitVmDisk, MoveVmDisk, ResizeVmDisk, SetVmCdrom, SetVmNic};
use changes::{By, Names};

use crate::devices::Vm;
use crate::service::{VmOps, task_on};

fn start<F>(
    ops: &VmOps,
    by: By,
    vm: &str,
    action: &str,
    work: impl FnOnce(Vm) -> F + Send + 'static,
) -> Result<Task>
where
    F: Future<Output = Result<String>> + Send + 'static,
{
    let name = vm.to_owned();
    let action = format!("{action} VM");
    let task = task_on(TaskKind::Change, ObjectType::Vm, vm, &action);
    ops.spawn(by, task, |node, running| async move {
        Box::pin(work(Vm::find(node, name, running)?)).await
    })
}

/// Adds a new or an existing disk to a VM.
#[boxed::future]
pub async fn add_disk(ops: VmOps, by: By, vm: String, body: AddVmDisk) -> Result<Task> {
    start(&ops, by, &vm, "add a disk to", move |vm| vm.add_disk(body))
}

/// Removes a disk from a VM.
#[boxed::future]
pub async fn remove_disk(ops: VmOps, by: By, names: Names) -> Result<Task> {
    let (vm, disk) = names;
    let action = format!("remove disk {disk} from");
    start(&ops, by, &vm, &action, move |vm| vm.remove_disk(disk))
}

/// Grows a pool disk of a VM.
#[boxed::future]
pub async fn resize_disk(ops: VmOps, by: By, names: Names, body: ResizeVmDisk) -> Result<Task> {
    let (vm, disk) = names;
    let action = format!("resize disk {disk} of");
    start(&ops, by, &vm, &action, move |vm| {
        vm.resize_disk(disk, body.size)
    })
}

/// Limits the I/O of a disk of a VM.
#[boxed::future]
pub async fn limit_disk(ops: VmOps, by: By, names: Names, body: LimitVmDisk) -> Result<Task> {
    let (vm, disk) = names;
    let action = format!("limit disk {disk} of");
    start(&ops, by, &vm, &action, move |vm| vm.limit_disk(disk, body))
}

/// Discards the pending hardware changes of a VM.
#[boxed::future]
pub async fn revert(ops: VmOps, by: By, vm: String) -> Result<Task> {
    start(&ops, by, &vm, "discard the pending changes of", Vm::revert)
}

/// Saves the memory of a VM, and gives the VM a state disk if it has none.
#[boxed::future]
pub async fn save(ops: VmOps, by: By, vm: String) -> Result<Task> {
    if super::lifecycle::definition(&ops, &vm)
        .await?
        .memory_disk()
        .is_none()
    {
        by.needs_admin(
            "save a VM that has no state disk yet",
            "use `sanctum vm pause`",
        )?;
    }
    start(&ops, by, &vm, "save", Vm::save)
}

/// Moves a disk of a VM to another pool.
#[boxed::future]
pub async fn move_disk(ops: VmOps, by: By, names: Names, body: MoveVmDisk) -> Result<Task> {
    let (vm, disk) = names;
    let action = format!("move disk {disk} of");
    start(&ops, by, &vm, &action, move |vm| vm.move_disk(disk, body))
}

/// Cancels the disk move of a running VM, from any node.
#[boxed::future]
pub async fn cancel_move(ops: VmOps, by: By, vm: String) -> Result<Task> {
    start(&ops, by, &vm, "cancel the disk move of", Vm::cancel_move)
}

/// Adds a NIC to a VM.
#[boxed::future]
pub async fn add_nic(ops: VmOps, by: By, vm: String, body: NewCard) -> Result<Task> {
    start(&ops, by, &vm, "add a NIC to", move |vm| vm.add_nic(body))
}

/// Changes the bridge, VLAN or link state of the NIC with this number or MAC address.
#[boxed::future]
pub async fn set_nic(ops: VmOps, by: By, names: Names, body: SetVmNic) -> Result<Task> {
    let (vm, nic) = names;
    let action = format!("change NIC {nic} of");
    start(&ops, by, &vm, &action, move |vm| vm.set_nic(nic, body))
}

/// Removes the NIC with this number or MAC address.
#[boxed::future]
pub async fn remove_nic(ops: VmOps, by: By, names: Names) -> Result<Task> {
    let (vm, nic) = names;
    let action = format!("remove NIC {nic} from");
    start(&ops, by, &vm, &action, move |vm| vm.remove_nic(nic))
}

/// Changes or removes the disc of a CD-ROM drive.
#[boxed::future]
pub async fn set_cdrom(ops: VmOps, by: By, vm: String, body: SetVmCdrom) -> Result<Task> {
    start(&ops, by, &vm, "change the disc of", move |vm| {
        vm.set_cdrom(body)
    })
}

/// Replaces the cloud-init configuration of a stopped VM.
#[boxed::future]
pub async fn set_cloud_init(ops: VmOps, by: By, vm: String, body: CloudInit) -> Result<Task> {
    let task = task_on(
        TaskKind::Change,
        ObjectType::Vm,
        &vm,
        "change the cloud-init configuration of VM",
    );
    ops.spawn(by, task, |node, running| async move {
        Box::pin(crate::create::set_cloud_init(&node, &vm, &body, &running)).await?;
        Ok(format!("changed the cloud-init configuration of VM {vm}; the guest applies it at its next start"))
    })
}

/// Gives a VM the latest hardware revision at its next start.
#[boxed::future]
pub async fn upgrade(ops: VmOps, by: By, vm: String) -> Result<Task> {
    start(&ops, by, &vm, "upgrade the hardware of", Vm::upgrade)
}
