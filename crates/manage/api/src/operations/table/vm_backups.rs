//! Operations for snapshots, backups and schedules of VMs in pools.

use super::{Delete, Operation, Post, Put, get, govern, operate, operations};
use crate::machine::NewVmSnapshot;
use crate::schedule::{Expiring, Retention};
use crate::view::Task;
use crate::vm_backups::{
    BackupProof, NewVmBackup, PoolRepository, PoolRollback, PoolSnapshot, ProveBackup, RestoreVm,
    VmBackup, VmBackupQuery, VmSchedule, VmScheduleView,
};

operations! {
    /// List the snapshots of a VM on pool disks, oldest first
    vm_snapshots(role: &str) -> Vec<PoolSnapshot> = get("/cluster/machines/{role}/snapshots");
    /// Delete a snapshot of a VM
    remove_vm_snapshot(role: &str, snapshot: &str) -> Task
        = operate(Delete, "/cluster/machines/{role}/snapshots/{snapshot}");
    /// Roll the disks and hardware of a stopped VM back to a snapshot; a safety snapshot is taken first
    roll_back_vm(role: &str, snapshot: &str) query(PoolRollback) -> Task
        = govern(Post, "/cluster/machines/{role}/snapshots/{snapshot}/rollback");
    /// List the snapshots of a pool disk, oldest first
    disk_snapshots(disk: &str) -> Vec<PoolSnapshot> = get("/cluster/disks/{disk}/snapshots");
    /// Take a crash-consistent snapshot of a pool disk
    add_disk_snapshot(disk: &str) body(NewVmSnapshot) -> Task = operate(Post, "/cluster/disks/{disk}/snapshots");
    /// Delete a snapshot of a pool disk
    remove_disk_snapshot(disk: &str, snapshot: &str) -> Task
        = operate(Delete, "/cluster/disks/{disk}/snapshots/{snapshot}");
    /// Roll a pool disk back to a snapshot; its role must be stopped, and a safety snapshot is taken first
    roll_back_disk(disk: &str, snapshot: &str) query(PoolRollback) -> Task
        = govern(Post, "/cluster/disks/{disk}/snapshots/{snapshot}/rollback");
    /// List the backup repositories of the cluster's pools
    pool_repositories() -> Vec<PoolRepository> = get("/cluster/repositories");
    /// Back up a VM
    back_up_vm(role: &str) body(NewVmBackup) -> Task = operate(Post, "/cluster/machines/{role}/backups");
    /// List the complete backups of VMs, oldest first
    vm_backups() query(VmBackupQuery) -> Vec<VmBackup> = get("/cluster/vm-backups");
    /// Delete a backup of a VM that this cluster made
    remove_vm_backup(repository: &str, backup: &str) -> Task
        = govern(Delete, "/cluster/repositories/{repository}/backups/{backup}");
    /// Restore a backup as a VM on new disks
    restore_vm() body(RestoreVm) -> Task = govern(Post, "/cluster/vm-backups/restore");
    /// Restore a backup without a network, boot it, and delete it again
    prove_vm_backup() body(ProveBackup) -> Task = govern(Post, "/cluster/vm-proofs");
    /// List the last backup proof of each VM
    vm_proofs() -> Vec<BackupProof> = get("/cluster/vm-proofs");
    /// Get the screen at the end of a VM's last backup proof, as a PNG image in Base64
    vm_proof_screenshot(role: &str) -> String = get("/cluster/vm-proofs/{role}/screenshot").by(super::Operator);
    /// List the schedules of VM snapshots and backups
    vm_schedules() -> Vec<VmScheduleView> = get("/cluster/vm-schedules");
    /// Create a VM schedule
    add_vm_schedule() body(VmSchedule) -> VmScheduleView = govern(Post, "/cluster/vm-schedules");
    /// Replace the settings of a VM schedule; its name cannot change
    replace_vm_schedule(schedule: &str) body(VmSchedule) -> VmScheduleView
        = govern(Put, "/cluster/vm-schedules/{schedule}");
    /// Delete a VM schedule; its snapshots and backups are kept
    remove_vm_schedule(schedule: &str) -> () = govern(Delete, "/cluster/vm-schedules/{schedule}");
    /// List what a retention policy would delete from a VM schedule now
    preview_vm_schedule(schedule: &str) body(Retention) -> Vec<Expiring> = super::action(Post, "/cluster/vm-schedules/{schedule}/preview").by(super::Operator).dry_run();
    /// Run a VM schedule now and apply its retention policy
    run_vm_schedule(schedule: &str) -> Task = operate(Post, "/cluster/vm-schedules/{schedule}/run");
}
