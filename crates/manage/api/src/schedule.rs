//! Schedules of snapshots and backups.

use jiff::Timestamp;
pub use san_config::schedule::{Period, Retention, Schedule, ScheduleJob, TimeOfDay};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Problem;

/// A schedule and the state of its runs.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ScheduleView {
    /// The settings.
    pub schedule: Schedule,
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
    pub problem: Option<Problem>,
    /// The task of the run in progress.
    pub task: Option<u64>,
    /// The system clock jumped. Nothing expires until root deletes `expiry-suspended` in the data directory.
    pub expiry_suspended: bool,
}

/// A snapshot or backup that a retention policy does not keep.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Expiring {
    /// Device or VM name.
    pub device: String,
    /// Snapshot name or backup ID.
    pub name: String,
    /// When the snapshot or backup was taken.
    #[schemars(with = "String", extend("format" = "date-time"))]
    pub created: Timestamp,
}
