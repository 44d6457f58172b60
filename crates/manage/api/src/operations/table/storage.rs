//! Operations for the replicated storage of a site.

use super::{Delete, Operation, Post, action, get, operations};
use crate::storage::{
    StorageCandidates, StorageChange, StorageConfirmation, StoragePlan, StorageRecovery,
    StorageView,
};
use crate::task::Task;

operations! {
    /// Show the replicated storage: its copies, space, hosts and disks
    storage() -> StorageView = get("/storage");
    /// List the unused disks of all nodes
    storage_candidates() -> Vec<StorageCandidates> = get("/storage/candidates");
    /// Check a change of the replicated storage and describe its result, without making it
    plan_storage() body(StorageChange) -> StoragePlan = action(Post, "/storage/plan");
    /// Create the replicated storage, or add, remove or replace its disks
    change_storage() body(StorageChange) -> Task = action(Post, "/storage");
    /// Continue without hosts that will never return; data that only they have is lost
    recover_storage() body(StorageRecovery) -> Task = action(Post, "/storage/recover");
    /// Destroy the replicated storage, which must have no disks or LUNs
    destroy_storage() query(StorageConfirmation) -> Task = action(Delete, "/storage");
    /// Stop Ceph on this removed host, and delete its monitor and keys
    forget_storage() -> () = action(Delete, "/host/storage");
}
