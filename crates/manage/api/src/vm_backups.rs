//! Snapshots, backups and schedules of whole VMs.

use std::collections::BTreeMap;

use jiff::Timestamp;
use san_config::schedule::{Period, Retention, TimeOfDay};
use san_config::snapshot::Consistency;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A snapshot of a VM or of one pool disk.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct PoolSnapshot {
    /// Snapshot name.
    pub name: String,
    /// Creation time.
    #[schemars(with = "String", extend("format" = "date-time"))]
    pub created: Timestamp,
    /// Consistency of the data.
    pub consistency: Consistency,
    /// The cluster disks that have the snapshot.
    pub disks: Vec<String>,
    /// The schedule that created the snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// Why a rollback to the snapshot is not possible.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// Options for the rollback of a VM or a pool disk.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct PoolRollback {
    /// Discard the current data instead of keeping it in a safety snapshot.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub no_safety_snapshot: bool,
}

/// A backup repository that a SAN has granted to a pool of the cluster.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct PoolRepository {
    /// Repository name.
    pub name: String,
    /// Pool name in the cluster.
    pub pool: String,
    /// The SAN or gateway that runs the repository's jobs.
    pub san: String,
}

/// A backup of a VM to run.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct NewVmBackup {
    /// Repository name. Default: the only repository of the VM's pool.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repository: Option<String>,
    /// Read all data instead of only the changed blocks.
    pub full: bool,
}

/// Selects backups of VMs.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct VmBackupQuery {
    /// Only the backups of VMs with this name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vm: Option<String>,
    /// Only the backups in this repository.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repository: Option<String>,
}

/// A complete backup of a VM.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct VmBackup {
    /// Backup ID. Requests also accept a unique prefix of at least 8 digits.
    pub id: String,
    /// Repository name.
    pub repository: String,
    /// VM name.
    pub vm: String,
    /// The name that the VM has now, if that differs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renamed_to: Option<String>,
    /// UUID of the VM.
    pub uuid: String,
    /// ID of the cluster that made the backup.
    pub cluster: String,
    /// The point in time that the backup holds.
    #[schemars(with = "String", extend("format" = "date-time"))]
    pub created: Timestamp,
    /// Consistency of the data.
    pub consistency: Consistency,
    /// The schedule that made the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// Total size of the disks in bytes.
    pub size: u64,
    /// Bytes that the backup added to the repository.
    pub stored_bytes: u64,
    /// Retention rules keep this backup, because one of its disks later lost data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub held: bool,
    /// The disks, by their resource name in the VM's definition.
    pub disks: BTreeMap<String, VmBackupDisk>,
}

impl VmBackup {
    /// The present name of the VM, or else its name in the backup.
    #[must_use]
    pub fn name(&self) -> &str {
        self.renamed_to.as_ref().unwrap_or(&self.vm)
    }

    /// Whether the VM has this name now, or had it at the time of the backup.
    #[must_use]
    pub fn is_of(&self, name: &str) -> bool {
        self.vm == name || self.name() == name
    }

    /// The first 8 digits of the ID.
    #[must_use]
    pub fn short_id(&self) -> &str {
        self.id.get(..8).unwrap_or(&self.id)
    }
}

/// One disk in the backup of a VM.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct VmBackupDisk {
    /// ID of the disk's backup, which is a restic snapshot.
    pub id: String,
    /// Size in bytes.
    pub size: u64,
}

/// A backup to restore as a VM on new disks.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct RestoreVm {
    /// A backup ID, or a VM name for the newest backup of that VM.
    pub backup: String,
    /// Name of the new VM. Default: the original name, with `-restored` appended if that name is in use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Search only this repository.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repository: Option<String>,
    /// Pool for the disks. Default: the only pool that has the backup's repository.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
    /// Replacements for the bridges in the backup, by their old name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub bridges: BTreeMap<String, String>,
    /// Generate a new UUID and new MAC addresses, even if no VM of this cluster has the original ones.
    #[serde(default)]
    pub new_identity: bool,
    /// Leave the cables of all NICs unplugged.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disconnected: bool,
    /// Start the VM.
    #[serde(default)]
    pub start: bool,
}

/// Regular snapshots or backups of VMs.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct VmSchedule {
    /// Name of the schedule: 1 to 40 letters, digits, `-`, `_` and `.`.
    pub name: String,
    /// VM names, and `tag:NAME` for the VMs that have a tag at each run. Empty means every VM that has a pool disk, including VMs created later. Each run and a health check
    /// name the other VMs.
    #[serde(default)]
    pub vms: Vec<String>,
    /// Back up to this repository. Without it, the schedule takes snapshots.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repository: Option<String>,
    /// How often the schedule runs.
    pub every: Period,
    /// Time of day in the leader's time zone, as `"HH:MM"`. An hourly schedule uses only the minutes.
    #[serde(default)]
    #[schemars(with = "String")]
    pub at: TimeOfDay,
    /// Retention policy for each VM's snapshots or backups from this schedule. Default: keep all.
    #[serde(default)]
    pub keep: Retention,
    /// Lock each snapshot against deletion for this many days.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub lock_days: u16,
    /// If a snapshot does not fit, delete the VM's oldest snapshots from this schedule, except the newest and locked ones.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub delete_when_full: bool,
    /// Prove each VM's new backup once in this period. A VM's old backups then expire only after a proof has passed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prove: Option<Period>,
    /// Seconds for which a proof waits for the guest agent. Default: 600.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot_timeout: Option<u32>,
    /// A paused schedule neither runs nor deletes anything.
    #[serde(default)]
    pub paused: bool,
}

/// A VM schedule and the state of its runs.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct VmScheduleView {
    /// The settings.
    pub schedule: VmSchedule,
    /// When the schedule was created.
    #[schemars(with = "String", extend("format" = "date-time"))]
    pub created: Timestamp,
    /// When the next run is due. Null while the schedule is paused.
    #[schemars(with = "Option<String>", extend("format" = "date-time"))]
    pub next_run: Option<Timestamp>,
    /// When the last successful run ended.
    #[schemars(with = "Option<String>", extend("format" = "date-time"))]
    pub last_success: Option<Timestamp>,
    /// Why the last run failed. Null after a success.
    pub problem: Option<String>,
    /// The node on which a run is in progress.
    pub running_on: Option<String>,
}

/// The last proof of a VM's backup: a restore without a network, and a boot until the guest agent responds.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct BackupProof {
    /// VM name.
    pub vm: String,
    /// UUID of the VM.
    pub uuid: String,
    /// The first 8 digits of the backup's ID.
    pub backup: String,
    /// The backup's repository.
    pub repository: String,
    /// The point in time that the backup holds.
    #[schemars(with = "String", extend("format" = "date-time"))]
    pub created: Timestamp,
    /// When the proof began.
    #[schemars(with = "String", extend("format" = "date-time"))]
    pub time: Timestamp,
    /// Why the proof failed. Null if it passed.
    pub problem: Option<String>,
    /// The node that keeps the screenshot, if there is one.
    pub screenshot_on: Option<String>,
}

/// A backup to prove.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ProveBackup {
    /// A backup ID, or a VM name for its newest backup.
    pub backup: String,
    /// Search only this repository.
    pub repository: Option<String>,
    /// Pool for the temporary disks. Default: a pool that has the backup's repository.
    pub pool: Option<String>,
    /// Seconds to wait for the guest agent. Default: 600.
    pub boot_timeout: Option<u32>,
}

const fn is_zero(days: &u16) -> bool {
    *days == 0
}
