//! Backups of devices, and their repositories.

use std::path::PathBuf;

use jiff::Timestamp;
pub use san_config::backup::{Location, Repository};
use san_config::schedule::Retention;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Secret;

/// A repository to create, or an existing repository to connect to.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewRepository {
    /// Name, location and limits.
    pub settings: Repository,
    /// The repository password. Keep a copy on another host: no backup can be restored without it.
    pub password: Secret,
    /// REST server password or S3 secret key. Required if `settings.user` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_secret: Option<Secret>,
    /// Replace the settings and secrets of the repository with this name.
    #[serde(default)]
    pub replace: bool,
    /// If true, only connect to an existing repository. If false, only create a new one. Default: whichever applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub existing: Option<bool>,
}

/// The result of adding a repository.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct RepositoryAdded {
    /// The active settings revision.
    pub generation: u64,
    /// Whether a new repository was initialized. If false, the destination already held one.
    pub created: bool,
}

/// A repository and the last results of this host's jobs.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct RepositoryView {
    /// Name, location and limits.
    pub settings: Repository,
    /// The last results for each device that still exists.
    pub devices: Vec<DeviceBackupStatus>,
    /// The last verification. Damage stays here until a verification that reads all data succeeds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<Verification>,
    /// Damage that a job found. It stays until a repair or a verification of all data succeeds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub damage: Option<String>,
    /// How the repository differs from what this host remembers: backups are missing, or it is another repository.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mismatch: Option<String>,
    /// Space in the file system of a directory repository.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub space: Option<RepositorySpace>,
    /// Why a directory repository cannot be accessed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unavailable: Option<String>,
}

/// Space in the file system of a repository.
#[derive(Clone, Copy, Debug, Deserialize, JsonSchema, Serialize)]
pub struct RepositorySpace {
    /// Free bytes.
    pub free: u64,
    /// Used and free bytes.
    pub total: u64,
}

/// The last backup results of a device in one repository.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct DeviceBackupStatus {
    /// Device name.
    pub device: String,
    /// The point in time that the newest good backup holds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>", extend("format" = "date-time"))]
    pub last_success: Option<Timestamp>,
    /// Why the last backup failed. A successful backup clears it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<String>,
    /// When a backup found a change that changed-block tracking had missed. The next clean backup clears it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>", extend("format" = "date-time"))]
    pub tracking_mismatch: Option<Timestamp>,
}

/// The result of a repository verification.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Verification {
    /// When the verification ended.
    #[schemars(with = "String", extend("format" = "date-time"))]
    pub time: Timestamp,
    /// Why the verification failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A complete backup of one device.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct BackupInfo {
    /// ID of the restic snapshot. Requests also accept a unique prefix of at least 8 digits.
    pub id: String,
    /// Repository name.
    pub repository: String,
    /// Name of the host that made the backup.
    pub host: String,
    /// Device name.
    pub device: String,
    /// NAA identifier of the device.
    pub naa: String,
    /// The point in time that the backup holds.
    #[schemars(with = "String", extend("format" = "date-time"))]
    pub created: Timestamp,
    /// Size of the device in bytes.
    pub size: u64,
    /// Bytes that the backup added to the repository.
    pub stored_bytes: u64,
    /// The schedule that made the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// Identifier shared by the backups of one consistency group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// Present if this is one disk in the backup of a VM, whose ID is `group`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vm: Option<VmLabels>,
    /// A verification, restore or repair found that the backup needs a damaged or missing file.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub damaged: bool,
    /// Retention rules keep this backup, because its device later lost data: in a salvage, or on its NFS server.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub held: bool,
}

/// Identifies a device's backup as one disk in the backup of a VM.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct VmLabels {
    /// VM name.
    pub name: String,
    /// UUID of the VM.
    pub uuid: String,
    /// ID of the cluster that made the backup.
    pub cluster: String,
    /// Resource name of the disk in the VM's definition.
    pub disk: String,
    /// Number of disks in the complete backup.
    pub disks: usize,
    /// Consistency of the data.
    pub consistency: san_config::snapshot::Consistency,
    /// The cluster's schedule that made the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
}

impl BackupInfo {
    /// The first 8 digits of the ID, as restic shows it.
    pub fn short_id(&self) -> &str {
        self.id.get(..8).unwrap_or(&self.id)
    }
}

/// A backup to run.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewBackup {
    /// Device names. Several devices form a consistency group.
    pub devices: Vec<String>,
    /// Back up this snapshot instead of the current data. The VM definition of a VM snapshot is included.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<String>,
    /// Read all data instead of only the changed blocks.
    #[serde(default)]
    pub full: bool,
}

/// A verification to run.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct VerifyBackups {
    /// Check only the structure of the repository, without reading all data.
    pub quick: bool,
    /// Also restore the newest backup of each device, discarding the data.
    pub test_restore: bool,
}

/// A repair to run.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct RepairBackups {
    /// Read only the data that is known to be damaged. This deletes no incomplete backup, and fails if `damage` is set.
    pub quick: bool,
    /// Accept the repository as it is: forget missing backups, and delete those that cannot be repaired. A device's
    /// incomplete backups are deleted only if it has a newer complete backup.
    pub accept_loss: bool,
}

/// A backup to restore.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct RestoreBackup {
    /// A backup ID, or a device name for the newest backup of that device.
    pub backup: String,
    /// Name of the new device. Default: the original name, with `-restored` appended if that name is in use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Absolute path of the new image file. Default: beside the original image if its device exists, otherwise in the
    /// default image directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<PathBuf>,
    /// Restore into a new RBD image in this Ceph pool. Default without `path`: the pool of the original device, if it
    /// exists and is an RBD device.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
    /// Encrypt the new device with a new key. Default: true if the original device was encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encrypt: Option<bool>,
    /// Keep the original serial number and NAA identifier. The original device must not exist any more.
    #[serde(default)]
    pub keep_identity: bool,
    /// Restore into the existing device `name` (default: the original device), which keeps its identity, LUNs and
    /// schedules. The device gets a new image file, and its previous file is kept. Needs the administrator role.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub in_place: bool,
    /// Restore the intact part of a damaged backup. Lost ranges read as zeros, and the report lists them. With
    /// `in_place`, lost ranges make the task fail after the device has switched to the restored data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub salvage: bool,
}

/// Backups to delete. Without `backups` and `keep`, pruning only frees unused space.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct PruneBackups {
    /// Delete the backups with these IDs.
    pub backups: Vec<String>,
    /// Delete the backups that this policy does not keep. The policy applies to each device separately.
    pub keep: Retention,
    /// Apply `keep` only to the backups of this device.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub device: Option<String>,
    /// Delete unused data at once, without the grace period.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub free_now: bool,
}

/// A range of a device that a salvage could not restore.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct LostRange {
    /// Offset in bytes.
    pub offset: u64,
    /// Length in bytes.
    pub length: u64,
}

/// The result of a backup, verification, restore or prune task.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct BackupTaskReport {
    /// The result as text, one line for each item.
    pub summary: Vec<String>,
    /// The backups that the task created, test-restored, restored or deleted.
    pub backups: Vec<BackupInfo>,
    /// Bytes that a backup read from its devices.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_bytes: Option<u64>,
    /// The device that a restore created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device: Option<String>,
    /// The VM definition that was stored with the restored backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vm_definition: Option<String>,
    /// The ranges that a salvage filled with zeros.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<LostRange>,
}
