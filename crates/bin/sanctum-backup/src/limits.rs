//! Limits of the backup worker.

use std::time::Duration;

/// Shortest wait for a response from the destination.
pub(crate) const FIRST_RESPONSE: Duration = Duration::from_secs(20);

/// Retry time for a request that is optional or got HTTP 404.
pub(crate) const SHORT_RETRY: Duration = Duration::from_secs(35);

/// Time without progress after which a request to a server is repeated. It doubles each time.
pub(crate) const STALL: Duration = Duration::from_secs(60);

/// Longest pause between two attempts of a request. The pause starts at one second and doubles.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// Longest time between two progress reports, by which the service knows that the worker runs.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(5);

/// Deleted backups that the repository remembers for the other hosts that use it.
pub(crate) const DELETIONS: usize = 10_000;

/// Blobs after which a repair starts another index file, as in restic.
pub(crate) const INDEX_BLOBS: usize = 50_000;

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

/// Pieces or packs that a job fetches at the same time.
pub(crate) const READ_THREADS: usize = 4;

/// Unit of deduplication, in bytes.
pub(crate) const CHUNK_BYTES: usize = 1 << 20;
const _: () = assert!(CHUNK_BYTES == backup_protocol::CHUNK_SIZE);

/// Lists of pieces, each for 1 GiB of a disk, that are kept while a backup is browsed.
pub(crate) const BROWSED_FOLDERS: usize = 64;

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

/// Free bytes that a prune leaves for locks and file system metadata when it rewrites packs.
pub(crate) const MARGIN_BYTES: u64 = 512 << 10;

/// Space that a directory reserves for a prune on a full disk, in bytes, in addition to twice the size of the index.
/// It is enough to rewrite one pack.
pub(crate) const RESERVE_BYTES: u64 = 24 << 20;

/// The reserve takes at most this part of a small file system.
pub(crate) const RESERVE_DIVISOR: u64 = 16;

/// Passes in which one prune rewrites packs. On a full destination, each pass makes room for the next.
pub(crate) const REPACK_PASSES: usize = 16;
