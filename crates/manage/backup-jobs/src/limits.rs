//! Limits of backup jobs.

use std::time::Duration;

/// Running and waiting jobs of one repository. A further job fails as busy.
pub(crate) const JOBS_MAX: usize = 8;

/// Workers that list or create repositories at the same time. Further requests wait.
pub(crate) const QUERIES_MAX: usize = 4;

/// Time for listing or creating a repository, including the wait for a worker.
pub(crate) const QUERY_TIME_MAX: Duration = Duration::from_secs(100);

/// Shortest accepted prefix of a backup ID.
pub(crate) const ID_DIGITS_MIN: usize = 8;

const _: () = assert!(QUERY_TIME_MAX.as_secs() < api::limits::REQUEST_TIME_MAX.as_secs());
