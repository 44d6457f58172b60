//! Requests to export snapshots, and to list their changed extents.

use api::Result;
use api::snapshot_export::{
    ByteExtent, ChangedExtents, ChangedExtentsQuery, NewSnapshotExport, SnapshotExport,
};
use changes::{By, Names};

use crate::snapshots::find;
use crate::{SanOps, limits, snapshot_exports};

/// Lists the NBD exports of snapshots.
#[boxed::future]
pub async fn list(ops: SanOps) -> Result<Vec<SnapshotExport>> {
    Ok(ops.exports.list().await)
}

/// Exports a snapshot and its changed blocks over NBD, on a private Unix socket.
#[boxed::future]
pub async fn start(
    ops: SanOps,
    names: Names,
    by: By,
    new: NewSnapshotExport,
) -> Result<SnapshotExport> {
    let (device, name) = names;
    ops.expected(&by)?;
    let snapshot = find(&ops, &device, &name)?;
    let export = ops.exports.start(&ops, &snapshot, new.since).await?;
    let what = format!("exported snapshot {name} of device {device} over NBD");
    ops.record(&by, "snapshot-exported", &device, what);
    Ok(export)
}

/// Ends the NBD export of a snapshot and disconnect its clients.
#[boxed::future]
pub async fn end(ops: SanOps, names: Names, by: By) -> Result<()> {
    let (device, name) = names;
    ops.expected(&by)?;
    ops.exports.end(&device, &name).await?;
    let what = format!("ended the export of snapshot {name} of device {device}");
    ops.record(&by, "snapshot-unexported", &device, what);
    Ok(())
}

/// Lists the extents of a snapshot that changed since an earlier snapshot or checkpoint.
#[boxed::future]
pub async fn changed_extents(
    ops: SanOps,
    names: Names,
    query: ChangedExtentsQuery,
) -> Result<ChangedExtents> {
    let (device, name) = names;
    let snapshot = find(&ops, &device, &name)?;
    let changes = snapshot_exports::changes(&ops, &snapshot, &query.since).await?;
    let extents = changes.extents(query.offset.min(snapshot.size));
    let mut extents = extents.map(|extent| ByteExtent {
        offset: extent.offset,
        length: extent.len,
    });
    Ok(ChangedExtents {
        size: snapshot.size,
        everything: changes.is_everything(),
        extents: extents.by_ref().take(limits::CHANGED_EXTENTS_MAX).collect(),
        next_offset: extents.next().map(|extent| extent.offset),
    })
}
