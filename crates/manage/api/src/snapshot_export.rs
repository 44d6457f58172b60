//! Snapshots and their changed blocks, for other backup software.

use std::path::PathBuf;

pub use san_config::snapshot::ByteExtent;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Options of an NBD export.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewSnapshotExport {
    /// Up to 16 earlier snapshots or checkpoint IDs to offer as dirty bitmaps. The default is the 16 previous snapshots.
    #[serde(default)]
    pub since: Vec<String>,
}

/// A read-only NBD export of a snapshot. It ends when the service stops.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct SnapshotExport {
    /// Device name.
    pub device: String,
    /// Snapshot name.
    pub snapshot: String,
    /// Checkpoint ID of the snapshot. It remains valid for `since` after the snapshot is deleted.
    pub checkpoint: String,
    /// Unix socket on the SAN, accessible to root and the service's user.
    pub socket: PathBuf,
    /// NBD URI for libnbd and QEMU.
    pub uri: String,
    /// NBD metadata contexts.
    pub contexts: Vec<String>,
    /// Number of open connections.
    pub connections: usize,
}

/// Selects a page of changed extents.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ChangedExtentsQuery {
    /// An earlier snapshot or checkpoint ID.
    pub since: String,
    /// Byte offset at which the page starts.
    #[serde(default)]
    pub offset: u64,
}

/// The extents of a snapshot that changed since an earlier checkpoint.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ChangedExtents {
    /// Size of the snapshot in bytes.
    pub size: u64,
    /// The changes are unknown, so the whole snapshot counts as changed.
    pub everything: bool,
    /// Changed extents in ascending order.
    pub extents: Vec<ByteExtent>,
    /// The `offset` of the next page, if there is one.
    pub next_offset: Option<u64>,
}
