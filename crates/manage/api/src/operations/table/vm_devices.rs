//! Operations on the devices of a running or stopped VM.

use super::{Delete, Operation, Patch, Post, Put, govern, operate, operations};
use crate::machine::{CloudInit, LabelVm, NewCard, RenameVm};
use crate::view::Task;
use crate::vm_devices::{AddVmDisk, LimitVmDisk, MoveVmDisk, ResizeVmDisk, SetVmCdrom, SetVmNic};

operations! {
    /// Add a new or an existing disk to a VM
    add_vm_disk(role: &str) body(AddVmDisk) -> Task = govern(Post, "/cluster/machines/{role}/disks");
    /// Remove a disk from a VM; the cluster disk is kept
    remove_vm_disk(role: &str, disk: &str) -> Task = govern(Delete, "/cluster/machines/{role}/disks/{disk}");
    /// Grow a pool disk of a VM
    resize_vm_disk(role: &str, disk: &str) body(ResizeVmDisk) -> Task
        = govern(Post, "/cluster/machines/{role}/disks/{disk}/resize");
    /// Limit the I/O of a disk of a VM
    limit_vm_disk(role: &str, disk: &str) body(LimitVmDisk) -> Task = govern(Patch, "/cluster/machines/{role}/disks/{disk}/limits");
    /// Move a disk of a VM to another pool
    move_vm_disk(role: &str, disk: &str) body(MoveVmDisk) -> Task
        = govern(Post, "/cluster/machines/{role}/disks/{disk}/move");
    /// Cancel the disk move of a running VM, from any node
    cancel_vm_disk_move(role: &str) -> Task = govern(Delete, "/cluster/machines/{role}/disk-move");
    /// Add a NIC to a VM
    add_vm_nic(role: &str) body(NewCard) -> Task = govern(Post, "/cluster/machines/{role}/nics");
    /// Change the bridge, VLAN or link state of the NIC with this number or MAC address
    set_vm_nic(role: &str, nic: &str) body(SetVmNic) -> Task = govern(Patch, "/cluster/machines/{role}/nics/{nic}");
    /// Remove the NIC with this number or MAC address
    remove_vm_nic(role: &str, nic: &str) -> Task = govern(Delete, "/cluster/machines/{role}/nics/{nic}");
    /// Change or remove the disc of a CD-ROM drive
    set_vm_cdrom(role: &str) body(SetVmCdrom) -> Task = govern(Put, "/cluster/machines/{role}/cdrom");
    /// Replace the cloud-init configuration of a stopped VM
    set_vm_cloud_init(role: &str) body(CloudInit) -> Task = govern(Put, "/cluster/machines/{role}/cloud-init");
    /// Discard the pending hardware changes of a VM
    revert_vm(role: &str) -> Task = govern(Delete, "/cluster/machines/{role}/pending");
    /// Save the memory of a VM; it stops, and resumes at its next start
    save_vm(role: &str) -> Task = operate(Post, "/cluster/machines/{role}/save");
    /// Rename a VM; it must be stopped or saved
    rename_vm(role: &str) body(RenameVm) -> Task = govern(Post, "/cluster/machines/{role}/rename");
    /// Change the notes and tags of a VM
    label_vm(role: &str) body(LabelVm) -> Task = govern(Patch, "/cluster/machines/{role}/labels");
    /// Give a VM the latest hardware revision at its next start
    upgrade_vm_hardware(role: &str) -> Task = govern(Post, "/cluster/machines/{role}/upgrade");
}
