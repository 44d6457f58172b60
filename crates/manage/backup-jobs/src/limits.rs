//! Limits of backup jobs.

use std::time::Duration;

/// Running and waiting jobs of one repository. A further job fails as busy.
pub(crate) const JOBS_MAX: usize = 8;

/// Workers that list or create repositories at the same time. Further requests wait.
pub(crate) const QUERIES_MAX: usize = 4;

/// Time for listing or creating a repository, including the wait for a worker.
pub(crate) const QUERY_TIME_MAX: Duration = Duration::from_secs(100);

/// Time for which a job retries a failing request to its destination, in seconds, as in restic.
pub(crate) const JOB_RETRY_SECONDS: u32 = 15 * 60;

/// Time for which listing or creating a repository retries a failing request, in seconds.
pub(crate) const QUERY_RETRY_SECONDS: u32 = 3;

/// Time without a message from the worker after which a job fails. A worker reports every few seconds, unless it
/// waits for the device.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(15 * 60);

/// Hours for which a prune keeps unused data. It is less than a day, so that the next daily run frees the space.
pub(crate) const GRACE_HOURS: u32 = 20;

/// The grace period while the clock is in doubt: 1,000 years.
pub(crate) const ENDLESS_GRACE_HOURS: u32 = 1000 * 365 * 24;

/// Corrupt packs that are remembered for one repository. With more, each backup reads all packs until a repair.
pub(crate) const CORRUPT_PACKS_MAX: usize = 1000;

/// Repositories whose backups and damage a host remembers, connected or not. The least recently connected is dropped.
pub(crate) const REMEMBERED_MAX: usize = 100;

/// Missing backups or lost ranges that a message names.
pub(crate) const NAMED_MAX: usize = 20;

/// Shortest accepted prefix of a backup ID.
pub(crate) const ID_DIGITS_MIN: usize = 8;

const _: () = assert!(QUERY_TIME_MAX.as_secs() < api::limits::REQUEST_TIME_MAX.as_secs());

/// No configuration backup expires before this age, so that one from just before a mistake remains.
pub(crate) const CONFIGURATION_AGE_MIN: Duration = Duration::from_hours(7 * 24);

/// Expired configuration backups for each host that start a prune.
pub(crate) const CONFIGURATION_BACKLOG: usize = 30;

/// Chunks of 1 MiB that are cached while a backup is browsed.
pub(crate) const CACHED_CHUNKS: usize = 64;

/// Time for which a failing read of a browsed backup is retried, in seconds.
pub(crate) const BROWSE_RETRY_SECONDS: u32 = 60;
