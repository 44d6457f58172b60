//! What a worker reports.

use std::fmt;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::Source;

/// The result of a successful job.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Outcome {
    /// The password opens the repository.
    Opened {
        /// The repository's ID.
        id: String,
        /// Whether this job created the repository.
        created: bool,
    },
    /// The backup is complete and durable.
    BackedUp(Box<BackupReport>),
    /// The backups, oldest first.
    Listed(Vec<Backup>),
    /// The `details` of the backup's job.
    Described(serde_json::Value),
    /// No damage was found.
    Verified {
        /// Number of backups checked.
        backups: u64,
    },
    /// All data outside `lost` was read and matched its checksums.
    Restored {
        /// Bytes of data, without unallocated pieces.
        bytes: u64,
        /// The byte ranges that a salvage zeroed, in order.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        lost: Vec<Range<u64>>,
    },
    /// The backups are deleted.
    Pruned {
        /// Bytes by which the repository shrank.
        freed_bytes: u64,
        /// Bytes of unused packs in their grace period.
        pending_bytes: u64,
        /// Partly unused packs remain, because the destination has no room to rewrite them.
        lacks_room: bool,
    },
    /// The repository is consistent, except for the `incomplete` backups.
    Repaired {
        /// The incomplete backups that were deleted.
        deleted: Vec<Backup>,
        /// The incomplete backups that remain, as text.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        incomplete: Vec<String>,
    },
}

/// A fact about the repository. The service stores it at once, even if the job later fails.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Finding {
    /// The result of listing the backups.
    Inventory {
        /// The repository's ID.
        repository: String,
        /// The readable backups, oldest first.
        present: Vec<Backup>,
        /// Known backups that are absent or unreadable, and that no Sanctum host deleted.
        missing: Vec<String>,
    },
    /// A Sanctum host deleted these backups.
    Deleted(Vec<String>),
    /// The first damage that the job found.
    Damage(String),
    /// Backups that need a damaged or missing file.
    DamagedBackups {
        /// The IDs of the backups.
        ids: Vec<String>,
        /// All data was read, so the other backups are intact.
        is_complete: bool,
    },
    /// The repository holds neither backups nor data.
    Empty,
    /// A backup found indexed data but no snapshot file.
    DataWithoutBackups {
        /// The time of that backup.
        time_ms: i64,
    },
    /// The ID of a pack with corrupt data.
    CorruptPack(String),
    /// The damage may be in any pack.
    ScanNeeded,
    /// All packs were read, and the corrupt ones reported.
    Scanned,
}

/// A complete backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    /// ID of the restic snapshot: 64 hexadecimal digits.
    pub id: String,
    /// What the backup holds.
    pub source: Source,
    /// Bytes that the backup added to the repository.
    pub stored_bytes: u64,
}

/// How a backup went.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BackupReport {
    /// The new backup.
    pub backup: Backup,
    /// Whether unchanged pieces were taken from the parent.
    pub incremental: bool,
    /// Bytes read from the LUN.
    pub read_bytes: u64,
    /// Offset of a piece that was reported as unchanged but differed from the parent. The whole LUN was then read,
    /// so this backup is good, but the service must raise an alarm.
    pub mismatch: Option<u64>,
}

/// Progress within the current phase of a job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The phase, for display.
    pub phase: String,
    /// Bytes done.
    pub done: u64,
    /// Bytes in total, or zero if unknown.
    pub total: u64,
}

/// Why a job failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Error {
    /// The class of the cause.
    pub kind: ErrorKind,
    /// The cause and what to do, for the user. It holds no secret.
    pub message: String,
}

/// The class of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ErrorKind {
    /// The password opens none of the repository's keys.
    WrongPassword,
    /// Repository data is missing or corrupt.
    Damaged,
    /// The destination has no space left.
    Full,
    /// The destination does not respond, or fails.
    Unreachable,
    /// The destination refuses access.
    Denied,
    /// Another program holds a conflicting repository lock.
    Locked,
    /// The repository or the backup does not exist.
    NotFound,
    /// The job's parameters cannot be used.
    Invalid,
    /// Reading or writing the LUN failed.
    Device,
    /// The worker failed or ended without a result.
    Worker,
}

impl Error {
    /// Creates an error.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { kind, message }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {}
