//! What the service asks a worker to do.

use std::collections::BTreeSet;
use std::fmt;
use std::num::NonZeroU64;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// A password or key. Its `Debug` output hides the value.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<secret>")
    }
}

/// One operation on one repository.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Job {
    /// Where the repository is.
    pub destination: Destination,
    /// PEM certificates that a destination without its own trusts in addition to the system's.
    #[serde(default)]
    pub trusted: String,
    /// The repository password.
    pub password: Secret,
    /// The last value of [`Handler::key`](crate::Handler::key) for this repository. It saves the slow key derivation.
    /// The worker ignores it if the password or the repository's key file has changed.
    pub key: Option<Secret>,
    /// Limit on reading or writing the LUN, in bytes per second.
    pub device_rate: Option<NonZeroU64>,
    /// Limit on transfers to and from the repository, in bytes per second.
    pub transfer_rate: Option<NonZeroU64>,
    /// Time for which a failing request is retried, in seconds.
    pub retry_seconds: u32,
    /// What earlier jobs found in the repository.
    pub known: Known,
    /// What to do.
    pub operation: Operation,
}

/// What the service remembers from the [`Finding`](crate::Finding)s of earlier jobs. The service stores this type.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Known {
    /// IDs of the backups that should exist.
    pub backups: BTreeSet<String>,
    /// The first damage found since the last successful verification or repair.
    pub damage: Option<String>,
    /// IDs of the packs that were found corrupt.
    pub corrupt_packs: BTreeSet<String>,
    /// Whether other packs may be corrupt too. The next backup then reads all packs.
    pub needs_scan: bool,
    /// The repository should have no backups, so any data in it is from an interrupted job.
    pub is_empty: bool,
}

/// Where a repository is.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Destination {
    /// A directory on this host.
    Directory {
        /// Absolute path.
        path: PathBuf,
    },
    /// A server that speaks restic's REST protocol.
    Rest {
        /// HTTP or HTTPS URL of the repository, without credentials.
        url: String,
        /// User name and password for basic authentication.
        login: Option<(String, Secret)>,
        /// PEM certificates to trust instead of the system's.
        ca: Option<String>,
    },
    /// An existing S3 bucket.
    S3 {
        /// `https://HOST[:PORT]/BUCKET[/PREFIX]`, as restic takes it after `s3:`.
        url: String,
        /// Region for request signatures.
        region: String,
        /// Access key ID.
        access_key: String,
        /// Secret access key.
        secret_key: Secret,
        /// PEM certificates to trust instead of the system's.
        ca: Option<String>,
    },
}

/// An operation. Backup IDs are complete, as [`Operation::List`] returns them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Operation {
    /// Opens the repository, or creates it if the destination is empty. Returns `Opened`.
    Create,
    /// Opens an existing repository. Returns `Opened`.
    Connect,
    /// Backs up a LUN. Returns `BackedUp`.
    Backup(BackupJob),
    /// Lists Sanctum's backups, oldest first. Takes no lock. Returns `Listed`.
    List,
    /// Reads a backup's manifest. Returns `Described`.
    Describe {
        /// The backup.
        id: String,
    },
    /// Sends the chunks that the service asks for, until it closes the socket. Takes no lock, so that it delays no prune.
    Browse {
        /// The backups.
        ids: Vec<String>,
    },
    /// Checks the repository's structure and that every backup is complete. Returns `Verified`.
    Verify {
        /// Also read and check all stored data.
        read_data: bool,
    },
    /// Writes or zeroes every byte of a LUN once. The service flushes afterwards. Returns `Restored`.
    Restore {
        /// The backup.
        id: String,
        /// Test restore: read and check the data, but write nothing.
        test: bool,
        /// Zero the ranges whose data is lost, instead of failing.
        #[serde(default)]
        salvage: bool,
    },
    /// Deletes backups, then frees unused space. Refuses restic snapshots that are not Sanctum's. Returns `Pruned`.
    Prune {
        /// The backups to delete. May be empty.
        forget: Vec<String>,
        /// Unused packs are marked, and deleted by a prune at least this much later. With 0, they are deleted at once.
        grace_hours: u32,
    },
    /// Rebuilds the index from the intact data. Returns `Repaired` only if every remaining backup is complete.
    Repair {
        /// Read all packs, not only the suspect ones.
        read_data: bool,
        /// Delete unreadable snapshot files, and the incomplete backups of devices that have a complete backup.
        accept_loss: bool,
    },
}

/// Parameters of a backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BackupJob {
    /// The LUN. The parent is the newest backup with the same `identity`.
    pub source: Source,
    /// Stored in the manifest for a restore: block size, serial number, VM definition.
    pub details: serde_json::Value,
    /// Read every allocated piece, even if there is a parent.
    pub full: bool,
}

/// The LUN and the point in time that a backup holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// Host name.
    pub host: String,
    /// Device name.
    pub device: String,
    /// Identifies the LUN across renames, such as its NAA.
    pub identity: String,
    /// Size in bytes.
    pub size: u64,
    /// Time of the cut, in milliseconds since 1970.
    pub time_ms: i64,
    /// The checkpoint of the cut, if changed blocks are tracked.
    pub checkpoint: Option<String>,
    /// Short values that a listing returns, such as the schedule or the group.
    pub labels: std::collections::BTreeMap<String, String>,
}
