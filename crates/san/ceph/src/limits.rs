//! Limits of a connection to Ceph.

use std::time::Duration;

/// Time to reach a monitor and authenticate.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Time for a short call, such as opening an image. I/O and OMAP calls wait until the client is abandoned.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Time to acquire an exclusive lock that has no holder.
pub const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// Blocking calls of one client that run at the same time, including those that timed out.
pub const CALLS_MAX: usize = 2048;

/// OMAP keys in one atomic read.
pub const MAP_PAGE_KEYS: u64 = 1000;

/// OMAP keys of one object.
pub const MAP_KEYS_MAX: usize = 65_536;

/// Interval of the progress reports of a rollback.
pub const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// Attempts to remove an image whose handles may still be closing.
pub const REMOVE_ATTEMPTS: u32 = 10;

/// Time between those attempts.
pub const REMOVE_INTERVAL: Duration = Duration::from_millis(100);

/// Size of ceph.conf.
pub const CONFIG_BYTES_MAX: u64 = 1 << 20;
