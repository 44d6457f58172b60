//! Long-running operations.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Problem;
use crate::initiator::Initialized;

/// State of a task.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum TaskState {
    /// In progress.
    #[default]
    Running,
    /// Completed successfully.
    Done,
    /// Failed; `problem` gives the cause.
    Failed,
    /// Canceled by request.
    Cancelled,
}

/// A long-running operation.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Task {
    /// Number.
    pub id: u64,
    /// Unique ID. Unlike the number, it differs between hosts.
    #[serde(default)]
    pub uuid: String,
    /// What the task does.
    #[serde(default)]
    pub kind: TaskKind,
    /// The objects that the task works on, the main one first.
    #[serde(default)]
    pub objects: Vec<TaskObject>,
    /// Who started the task.
    #[serde(default)]
    pub user: String,
    /// Start time.
    #[serde(default)]
    #[schemars(with = "String", extend("format" = "date-time"))]
    pub started: Timestamp,
    /// End time. For a task that a stop of the service interrupted, the time at which its outcome was determined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>", extend("format" = "date-time"))]
    pub ended: Option<Timestamp>,
    /// The latest steps, oldest first.
    #[serde(default)]
    pub steps: Vec<TaskStep>,
    /// What a completed task has to say about its result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<String>,
    /// What may not work as the user expects.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Description for people. Programs use `kind` and `objects`.
    pub what: String,
    /// Current state.
    pub state: TaskState,
    /// Current step, if the task has several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<String>,
    /// Bytes processed.
    pub done: u64,
    /// Total bytes; 0 if unknown.
    pub total: u64,
    /// The file system that the task created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub initialized: Option<Initialized>,
    /// The result of a task on a backup repository.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub report: Option<Box<crate::backup::BackupTaskReport>>,
    /// Why the task failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<Problem>,
    /// The settings revision that was active when the task finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
    /// Increases whenever another field changes.
    pub version: u64,
}

/// What a task does to its first object.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum TaskKind {
    /// Creates it.
    Create,
    /// Creates it as a copy.
    Clone,
    /// Creates or fills it from files.
    Import,
    /// Writes it to files.
    Export,
    /// Changes its devices, size, format or members.
    Change,
    /// Deletes it or its data.
    Delete,
    /// Takes a snapshot.
    Snapshot,
    /// Rolls it back to a snapshot.
    RollBack,
    /// Backs it up.
    BackUp,
    /// Restores it from a backup.
    Restore,
    /// Checks, hashes or validates it.
    Verify,
    /// Deletes old backups in it.
    Prune,
    /// Repairs it.
    Repair,
    /// Runs a schedule.
    Run,
    /// A value that this release does not know.
    #[default]
    #[serde(other)]
    Other,
}

/// The type of a task's object.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ObjectType {
    /// A device of a SAN.
    Device,
    /// An iSCSI target.
    Target,
    /// A snapshot.
    Snapshot,
    /// A backup.
    Backup,
    /// A backup repository.
    Repository,
    /// A schedule of a SAN.
    Schedule,
    /// A pool.
    Pool,
    /// A cluster.
    Cluster,
    /// A node or witness.
    Host,
    /// A virtual machine.
    Vm,
    /// A VM schedule.
    VmSchedule,
    /// A cluster disk or ISO image.
    ClusterDisk,
    /// A disk of this host.
    Disk,
    /// Content of the branch cache.
    Content,
    /// A value that this release does not know.
    #[default]
    #[serde(other)]
    Other,
}

impl ObjectType {
    /// The objects of this type with these names.
    pub fn each<'a>(
        self,
        names: impl IntoIterator<Item = &'a String>,
    ) -> impl Iterator<Item = TaskObject> {
        names.into_iter().map(move |name| self.named(name))
    }

    /// The object of this type with this name.
    pub fn named(self, name: &str) -> TaskObject {
        TaskObject {
            r#type: self,
            name: name.to_owned(),
        }
    }
}

/// An object of a task.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct TaskObject {
    /// Its type.
    pub r#type: ObjectType,
    /// Its name.
    pub name: String,
}

/// A step of a task.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct TaskStep {
    /// Description.
    pub what: String,
    /// Start time.
    #[schemars(with = "String", extend("format" = "date-time"))]
    pub started: Timestamp,
}

/// The tasks of one host.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct HostTasks {
    /// Host name.
    pub host: String,
    /// Its tasks, oldest first, without their steps and reports.
    pub tasks: Vec<Task>,
    /// Why the host's tasks are unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}
