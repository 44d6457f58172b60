//! Limits of tasks.

use std::time::Duration;

/// Tasks that run at once, except those with a limit of their own.
pub(crate) const TASKS_RUNNING_MAX: usize = 16;

/// Finished tasks that a host keeps.
pub(crate) const TASKS_KEPT: usize = 200;

/// Steps that a task keeps.
pub(crate) const STEPS_KEPT: usize = 50;

/// A larger record is stored without its report.
pub(crate) const RECORD_BYTES_MAX: usize = 256 << 10;

/// A task reports its progress at most this often.
pub(crate) const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// How long a task waits for its record to reach the disk. It then continues, because a full or hung disk must not
/// stop the task that would fix it.
pub(crate) const STORE_WAIT: Duration = Duration::from_secs(3);
