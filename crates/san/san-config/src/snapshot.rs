//! Status of snapshots and changed-block tracking, and the rule for snapshot names.

use std::fmt;
use std::path::PathBuf;

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::limits::NAME_BYTES_MAX;

/// Free space, in percent of the file system, below which a device with snapshots raises a warning.
pub const FREE_PERCENT_WARNING: u64 = 15;
/// Free space, in percent of the file system, below which new snapshots are refused.
pub const FREE_PERCENT_MIN: u64 = 5;

/// Checks a snapshot name. A valid name is safe in a file name, a URL and an NBD context name.
///
/// # Errors
/// A message that states the rule.
pub fn check_name(name: &str) -> Result<(), String> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    let starts_well = name.starts_with(|c: char| c.is_ascii_alphanumeric());
    if starts_well && name.len() <= NAME_BYTES_MAX && name.chars().all(allowed) {
        return Ok(());
    }
    let shown: String = name.chars().take(NAME_BYTES_MAX + 1).collect();
    Err(format!(
        "invalid snapshot name {shown:?}: use 1 to {NAME_BYTES_MAX} ASCII letters, digits, \"-\", \"_\" and \".\", \
         starting with a letter or digit"
    ))
}

/// State of a snapshot. Only a `complete` snapshot can be used.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum SnapshotState {
    /// The snapshot is being created.
    Filling,
    /// The snapshot is complete and durable.
    Complete,
    /// The snapshot is being deleted.
    Deleting,
    /// The snapshot could not be completed, and holds no data.
    Failed,
    /// The snapshot file is missing or has the wrong size.
    Lost,
}

impl fmt::Display for SnapshotState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Filling => "filling",
            Self::Complete => "complete",
            Self::Deleting => "deleting",
            Self::Failed => "failed",
            Self::Lost => "lost",
        })
    }
}

/// How a snapshot gets its data.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum SnapshotMethod {
    /// The snapshot shares blocks with the image (XFS, btrfs).
    Reflink,
    /// The snapshot is a full sparse copy (ext4, block devices).
    Copy,
    /// The snapshot is an RBD snapshot in Ceph.
    Rbd,
}

impl fmt::Display for SnapshotMethod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Reflink => "reflink",
            Self::Copy => "copy",
            Self::Rbd => "rbd",
        })
    }
}

/// Consistency of the data in a snapshot.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Consistency {
    /// Crash-consistent: the data is as it would be after a power failure of the initiator.
    #[default]
    Crash,
    /// The guest agent or a script froze the initiator's file systems first.
    Frozen,
}

impl fmt::Display for Consistency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Crash => "crash-consistent",
            Self::Frozen => "frozen",
        })
    }
}

/// Information that is stored with a snapshot when it is created.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct SnapshotLabels {
    /// Schedule that created the snapshot. Only that schedule expires it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// Consistency of the data.
    #[serde(default)]
    pub consistency: Consistency,
    /// Name of the VM whose disks form the group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vm: Option<String>,
    /// Definition of that VM, as JSON text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vm_definition: Option<String>,
}

/// A snapshot of a device.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct SnapshotInfo {
    /// Device name.
    pub device: String,
    /// Snapshot name, unique for the device.
    pub name: String,
    /// State.
    pub state: SnapshotState,
    /// Why the snapshot failed or is lost.
    pub reason: Option<String>,
    /// Creation time.
    #[schemars(with = "String", extend("format" = "date-time"))]
    pub created: Timestamp,
    /// Size of the device at that time, in bytes.
    pub size: u64,
    /// Reflink, copy or RBD.
    pub method: SnapshotMethod,
    /// Path of the raw snapshot file, or `POOL/IMAGE@SNAPSHOT` for RBD.
    pub path: PathBuf,
    /// Identifier of the snapshot's checkpoint for changed-block tracking.
    pub checkpoint: Option<String>,
    /// All devices of the consistency group. Empty for a snapshot of one device.
    pub group: Vec<String>,
    /// The snapshot and its device cannot be deleted before this time.
    #[schemars(with = "Option<String>", extend("format" = "date-time"))]
    pub locked_until: Option<Timestamp>,
    /// Whether an export, backup, clone or rollback is reading the snapshot.
    pub in_use: bool,
    /// Number of extents in the snapshot file. More extents make snapshots and clones slower.
    pub extents: Option<u64>,
    /// How long writes were paused to take the snapshot, in microseconds.
    pub pause_micros: Option<u64>,
    /// Schedule, consistency and VM.
    #[serde(flatten)]
    pub labels: SnapshotLabels,
}

/// Space in the file system that holds the snapshots of a device.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct SnapshotSpace {
    /// Free bytes.
    pub free: u64,
    /// Size of the file system in bytes.
    pub total: u64,
}

impl SnapshotSpace {
    /// Whether less than `percent` of the file system is free.
    pub fn is_below(self, percent: u64) -> bool {
        u128::from(self.free) * 100 < u128::from(self.total) * u128::from(percent)
    }
}

/// Estimated cost of a new snapshot.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct SnapshotEstimate {
    /// Device name.
    pub device: String,
    /// Reflink, copy or RBD.
    pub method: SnapshotMethod,
    /// Bytes to copy; 0 for a reflink.
    pub bytes: u64,
    /// Approximate duration in seconds.
    pub seconds: u64,
    /// Directory for the snapshot files.
    pub directory: PathBuf,
    /// Space in that directory's file system. Zero for RBD.
    pub space: SnapshotSpace,
}

/// A point in time from which changed blocks are tracked.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct CheckpointInfo {
    /// Random identifier.
    pub id: String,
    /// Snapshot that was taken at this checkpoint, if it still exists.
    pub snapshot: Option<String>,
}

/// A range of bytes on a device.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ByteExtent {
    /// Offset in bytes.
    pub offset: u64,
    /// Length in bytes.
    pub length: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_safe_in_paths() {
        for good in ["a", "daily-2026.01.31_0200", &"x".repeat(64)] {
            assert_eq!(check_name(good), Ok(()));
        }
        for bad in ["", "..", "-f", "a/b", "a b", "a\n", "é", &"x".repeat(65)] {
            assert!(check_name(bad).is_err(), "{bad}");
        }
    }
}
