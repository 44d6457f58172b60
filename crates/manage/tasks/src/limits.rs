//! Limits of tasks.

use std::time::Duration;

/// Tasks at work at once.
pub(crate) const TASKS_RUNNING_MAX: usize = 16;

/// Tasks remembered after their end.
pub(crate) const TASKS_KEPT: usize = 100;

/// A task tells its progress at most this often.
pub(crate) const TASK_TELLS: Duration = Duration::from_millis(100);

const _: () = assert!(TASKS_RUNNING_MAX < TASKS_KEPT);
