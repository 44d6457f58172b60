//! Operations for snapshots.

use super::{Delete, Operation, Post, Put, get, govern, operate, operations};
use crate::health::DeviceTask;
use crate::snapshot::{
    NewClone, NewSnapshot, SnapshotEstimate, SnapshotInfo, SnapshotLock, SnapshotQuery,
};
use crate::view::Task;

operations! {
    /// List snapshots by device, oldest first
    snapshots() query(SnapshotQuery) -> Vec<SnapshotInfo> = get("/snapshots");
    /// Create a snapshot of a device or of a consistency group
    add_snapshot() body(NewSnapshot) -> Task = operate(Post, "/snapshots");
    /// Estimate the size and duration of a new snapshot
    snapshot_estimate(device: &str) -> SnapshotEstimate = get("/devices/{device}/snapshot-estimate");
    /// Show a snapshot
    snapshot(device: &str, snapshot: &str) -> SnapshotInfo = get("/devices/{device}/snapshots/{snapshot}");
    /// Delete a snapshot
    remove_snapshot(device: &str, snapshot: &str) -> () = operate(Delete, "/devices/{device}/snapshots/{snapshot}");
    /// Create a writable or read-only device from a snapshot; no initiator has access to it
    clone_snapshot(device: &str, snapshot: &str) body(NewClone) -> DeviceTask
        = operate(Post, "/devices/{device}/snapshots/{snapshot}/clone");
    /// Roll a device back to a snapshot; a safety snapshot is taken first
    roll_back_snapshot(device: &str, snapshot: &str) -> Task
        = operate(Post, "/devices/{device}/snapshots/{snapshot}/rollback");
    /// Lock a snapshot until a date, or extend its lock
    lock_snapshot(device: &str, snapshot: &str) body(SnapshotLock) -> SnapshotInfo
        = govern(Put, "/devices/{device}/snapshots/{snapshot}/lock");
    /// Turn off changed-block tracking until the device's next snapshot or backup
    stop_tracking(device: &str) -> () = operate(Delete, "/devices/{device}/tracking");
}
