//! Operations for snapshots of virtual machines.

use super::{Operation, Post, get, operate, operations};
use crate::machine::NewVmSnapshot;
use crate::snapshot::SnapshotEstimate;
use crate::view::Task;

operations! {
    /// Estimate the size and duration of a snapshot of each disk of a VM
    vm_snapshot_estimate(role: &str) -> Vec<SnapshotEstimate> = get("/cluster/machines/{role}/snapshot-estimate");
    /// Snapshot the disks and definition of a VM on its SAN; the task's last step states the consistency
    add_vm_snapshot(role: &str) body(NewVmSnapshot) -> Task = operate(Post, "/cluster/machines/{role}/snapshots");
}
