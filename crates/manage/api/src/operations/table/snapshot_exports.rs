//! Operations for NBD exports and changed blocks of snapshots.

use super::{Delete, Operation, Put, get, operate, operations};
use crate::snapshot_export::{
    ChangedExtents, ChangedExtentsQuery, NewSnapshotExport, SnapshotExport,
};

operations! {
    /// List the NBD exports of snapshots
    snapshot_exports() -> Vec<SnapshotExport> = get("/snapshot-exports");
    /// Export a snapshot and its changed blocks over NBD, on a private Unix socket
    export_snapshot(device: &str, snapshot: &str) body(NewSnapshotExport) -> SnapshotExport
        = operate(Put, "/devices/{device}/snapshots/{snapshot}/export");
    /// End the NBD export of a snapshot and disconnect its clients
    unexport_snapshot(device: &str, snapshot: &str) -> ()
        = operate(Delete, "/devices/{device}/snapshots/{snapshot}/export");
    /// List the extents of a snapshot that changed since an earlier snapshot or checkpoint
    snapshot_changes(device: &str, snapshot: &str) query(ChangedExtentsQuery) -> ChangedExtents
        = get("/devices/{device}/snapshots/{snapshot}/changes");
}
