//! Snapshots, clones and changed-block tracking.

use jiff::Timestamp;
pub use san_config::snapshot::{
    Consistency, SnapshotEstimate, SnapshotInfo, SnapshotLabels, SnapshotMethod, SnapshotState,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Filter for the list of snapshots.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct SnapshotQuery {
    /// List only the snapshots of this device.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device: Option<String>,
}

/// A snapshot to create.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewSnapshot {
    /// Device names. Several devices form a consistency group.
    pub devices: Vec<String>,
    /// Snapshot name: 1 to 64 letters, digits, `-`, `_` and `.`. Spaces become `-`.
    #[serde(deserialize_with = "name")]
    pub name: String,
    /// Script to run before and after the snapshot: a file name in `snapshot-scripts` in the data directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub script: Option<String>,
}

/// A device to create from a snapshot.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewClone {
    /// Name of the new device.
    pub name: String,
    /// Make the new device read-only.
    #[serde(default)]
    pub read_only: bool,
}

/// A lock on a snapshot. No role can shorten or remove it.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct SnapshotLock {
    /// End of the lock, at most 3660 days from now.
    #[schemars(with = "String", extend("format" = "date-time"))]
    pub until: Timestamp,
}

/// A snapshot name as it is stored: "Before update" becomes "Before-update".
pub fn stored_name(typed: &str) -> String {
    Vec::from_iter(typed.split_whitespace()).join("-")
}

pub(crate) fn name<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    String::deserialize(deserializer).map(|typed| stored_name(&typed))
}
