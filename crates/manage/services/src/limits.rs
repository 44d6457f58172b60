//! Limits of the services' adapters.

use std::time::Duration;

/// Notices of the data path that wait to become events.
pub const NOTICES_WAITING: usize = iscsi_target::limits::NOTICES;

/// Time for a branch cache to follow a change of its settings until the answer is that it still does.
pub(crate) const BRANCH_FOLLOWS_MAX: Duration = Duration::from_secs(10);

/// Time for a branch cache to end at a stop, beside the data path.
pub const BRANCH_STOP_MAX: Duration = Duration::from_secs(20);
