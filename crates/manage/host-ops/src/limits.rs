//! Limits of the operations of every host.

use std::time::Duration;

/// Runs of tests that began here and are under way.
pub(crate) const VALIDATIONS_MAX: usize = 4;

/// Reports of tests that are kept.
pub(crate) const REPORTS_KEPT: usize = 50;

/// How often a node checks its entry in the record of consoles.
pub(crate) const CONSOLE_POLL: Duration = Duration::from_millis(500);

/// How long a list of tasks waits for another node.
pub(crate) const TASK_LIST_TIME: Duration = Duration::from_secs(2);
