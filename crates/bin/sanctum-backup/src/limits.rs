//! Limits of the backup worker.

use std::time::Duration;

/// Time for a backup destination's first response in a job.
pub(crate) const FIRST_RESPONSE: Duration = Duration::from_secs(20);

/// Time without progress at the destination after which a job fails.
pub(crate) const STALL: Duration = Duration::from_secs(120);

/// Retries of a failed request to a backup server. The pause starts at one second and doubles.
pub(crate) const RETRIES: u32 = 4;

/// Interval of progress reports and of checks for cancellation.
pub(crate) const TICK: Duration = Duration::from_millis(100);

/// Time for removing the repository lock after a failure or cancellation.
pub(crate) const UNLOCK: Duration = Duration::from_secs(2);

/// Interval at which a repository lock is renewed, as in restic.
pub(crate) const LOCK_RENEWAL: Duration = Duration::from_secs(5 * 60);

/// Age at which a repository lock is stale, as in restic.
pub(crate) const LOCK_LIFETIME: Duration = Duration::from_secs(30 * 60);

/// CPUs that one job uses. Its threads and buffers grow with this number.
pub(crate) const CPUS: usize = 8;

/// Pieces that a restore fetches at the same time.
pub(crate) const RESTORE_THREADS: usize = 4;

/// Unit of deduplication, in bytes.
pub(crate) const CHUNK_BYTES: usize = 1 << 20;

/// Size of the repository's pack files, in bytes.
pub(crate) const PACK_BYTES: u32 = 16 << 20;

/// Largest repository file or server response that is read, in bytes.
pub(crate) const READ_BYTES: u64 = 1 << 30;

/// Largest device that can be backed up, in bytes.
pub(crate) const DEVICE_BYTES: u64 = 256 << 40;

/// Incremental backups after which every unchanged piece has been reread once.
pub(crate) const REREAD_CYCLE: u64 = 100;

/// Repository size, in bytes, above which one prune rewrites at most a tenth of the data.
pub(crate) const FULL_REPACK_BYTES: u64 = 10 << 30;
