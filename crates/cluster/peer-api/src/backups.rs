//! A cluster's requests about the snapshots and backups of a pool.

use api::schedule::Retention;
use api::task::Task;
use api::vm_backups::VmBackup;
use iscsi_target::Signed;
use jiff::Timestamp;
use san_config::snapshot::{SnapshotInfo, SnapshotSpace};
use serde::{Deserialize, Serialize};

/// A task's number, which can repeat, and a tag that tells tasks with the same number apart.
pub type TaskRef = (u64, String);

/// Refers to a task of a SAN. Tasks of release 30bc503b have no UUID, and that release takes the description as the tag.
#[must_use]
pub fn task_ref(task: &Task) -> TaskRef {
    let tag = if task.uuid.is_empty() {
        &task.what
    } else {
        &task.uuid
    };
    (task.id, tag.clone())
}

/// One host of a pool. Tasks are local to a gateway.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct PoolHost {
    /// Name of the pool in the cluster.
    pub pool: String,
    /// Name of the SAN or gateway in the cluster.
    pub san: String,
}

/// A backup of a VM that is ready to run.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Backup {
    /// The host that runs it.
    pub remote: PoolHost,
    /// What that host does.
    pub order: BackupOrder,
}

/// What a SAN needs to back up a VM.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct BackupOrder {
    /// Repository name.
    pub repository: String,
    /// VM name.
    pub vm: String,
    /// UUID of the VM.
    pub uuid: String,
    /// The cluster's schedule that makes the backup.
    pub schedule: Option<String>,
    /// The VM's role as JSON.
    pub definition: String,
    /// The disks to back up.
    pub disks: Vec<BackupDisk>,
    /// Read all data.
    pub full: bool,
    /// The UUID for the SAN's task, so that a node can find the task after a restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
}

/// A disk of a [`BackupOrder`].
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct BackupDisk {
    /// Its resource name in the VM.
    pub resource: String,
    /// Name of the pool on the SAN.
    pub pool: String,
    /// Volume ID.
    pub volume: String,
}

crate::service::service! {
    /// The snapshots and backups of one pool.
    trait Backups;
    /// The snapshots of each volume.
    Snapshots snapshots { volumes: Vec<String> } -> Vec<Vec<SnapshotInfo>>;
    /// Takes a snapshot of one volume.
    Snapshot snapshot { volume: String, name: String } -> Task;
    /// Keeps a snapshot from being deleted before `until`. Release 30bc503b refuses this request.
    LockSnapshot lock_snapshot { volume: String, name: String, until: Timestamp } -> ();
    /// Deletes a snapshot. `expired` says that a retention policy asks, not a user.
    DeleteSnapshot delete_snapshot { volume: String, name: String, #[serde(default)] expired: bool } -> ();
    /// Fails while a snapshot, backup or rollback works on the volume. If a rollback to `snapshot` needs space, returns
    /// the bytes and the file system's space.
    CheckIdle check_idle { volume: String, snapshot: Option<String> } -> Option<(u64, SnapshotSpace)>;
    /// Rolls a volume back. `fence` takes write access from all nodes, and is refused if the volume has a later owner.
    RollBack roll_back { volume: String, name: String, fence: Box<Signed> } -> Task;
    /// The pool's repositories that this host can use.
    Repositories repositories -> Vec<String>;
    /// All repositories of the pool, and whether each is connected to this host. Release 30bc503b refuses this request.
    GrantedRepositories granted_repositories -> Vec<(String, bool)>;
    /// The complete backups of VMs.
    Backups backups { repository: String } -> Vec<VmBackup>;
    /// Starts a backup, and returns right after the cut.
    BackUp back_up { #[serde(flatten)] order: Box<BackupOrder> } -> Task;
    /// Tells a backup whether the guest was frozen at its cut.
    Thawed thawed { task: TaskRef, frozen: bool } -> ();
    /// Puts the VM definition of a backup into the task's report.
    Describe describe { repository: String, id: String } -> Task;
    /// Deletes a backup that this cluster made.
    DeleteBackup delete_backup { repository: String, id: String } -> Task;
    /// Applies a schedule's policy to the backups of the VMs with these UUIDs.
    Expire expire { repository: String, schedule: String, uuids: Vec<String>, keep: Retention } -> Task;
    /// Returns a task when it ends, or after a short wait.
    Follow follow { task: TaskRef, cancel: bool } -> Task;
}
