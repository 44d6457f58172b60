//! Limits of the operations on replicated storage.

use std::time::Duration;

/// The interval at which the leader decides, and nodes collect reports during a failure.
pub(crate) const TICK: Duration = Duration::from_millis(200);
/// The interval of the reports otherwise, and of unfinished steps.
pub(crate) const POLL: Duration = Duration::from_secs(1);
/// The interval at which the leader compares Ceph's flags with the exclusions, and a host without storage looks for one.
pub(crate) const RECHECK: Duration = Duration::from_secs(3);
/// The interval at which the leader compares Ceph with a finished layout.
pub(crate) const UPKEEP: Duration = Duration::from_secs(30);
/// How long a host may take to send a report.
pub(crate) const REPORT_TIME: Duration = Duration::from_millis(1500);
/// How long a host may take for one step. Copying data is not a step.
pub(crate) const STEP_TIME: Duration = Duration::from_secs(60);
/// How long a change waits for Ceph's statistics before it is checked without them.
pub(crate) const STATISTICS_TIME: Duration = Duration::from_secs(10);
/// How long a task follows a step that keeps failing.
pub(crate) const ERROR_TIME: Duration = Duration::from_secs(90);
/// How long a task follows a change that makes no progress.
pub(crate) const IDLE_TIME: Duration = Duration::from_secs(300);
/// Attempts to commit a layout while others change it.
pub(crate) const COMMIT_ATTEMPTS: usize = 8;
/// Disks in one request.
pub(crate) const DISKS_MAX: usize = 192;
/// MiB that a server needs besides Ceph and its VMs.
pub(crate) const SYSTEM_MEMORY: u64 = 1024;
