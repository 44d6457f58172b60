//! Limits of settings changes and of blocking work.

use std::time::Duration;

pub(crate) use auth::limits::{CHANGES_MAX, OTHERS_CONNECTIONS_MAX, REQUESTS_EACH};
pub(crate) use services::limits::BRANCH_STOP_MAX;

/// Between two checks whether the paths of served images still lead to the open files.
pub const IMAGE_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Accounts that a refused document's next step names.
pub(crate) const ACCOUNTS_NAMED_MAX: usize = 5;

/// Changes that wait for the one under way. Each has a connection, of which some are left for who
/// only looks, even while a change does not end.
pub(crate) const CHANGES_WAITING_MAX: usize = 24;

/// What looks at the data directory at once, those included that its disk has left without an
/// answer.
pub(crate) const LOOKING_MAX: usize = 16;

/// Looks at what is on the disks of this host at once; each of them may look at several disks.
pub(crate) const LOOKING_AT_DISKS_MAX: usize = 4;

/// Time for what looks at a disk. A disk that sleeps takes some seconds to wake up.
pub(crate) const LOOK_TIME_MAX: Duration = Duration::from_secs(20);

/// What looks at a path on any other disk at once, those included that were left without an answer:
/// as many as can be asked for, so that none waits for a place while the disks answer.
pub(crate) const PATHS_MAX: usize = LOOKING_MAX;

/// Time for a look at a path: it ends within what it is a part of, so that it is what is told.
pub(crate) const PATH_TIME_MAX: Duration = Duration::from_secs(15);

/// Image files that are being deleted at once. Each has a thread that waits for its disk.
pub const REMOVALS_MAX: usize = 16;

/// Time for tasks and a change in progress to end at a stop. What goes on after it is cut off with
/// the process, as by a power cut.
pub const CHANGE_END_MAX: Duration = Duration::from_secs(5);

/// Time for the data path to end at a stop: somewhat more than its own bounds (`iscsi_target::limits`:
/// `FAREWELL_TIME_MAX`, twice `DRAIN_TIME_MAX`, and `FLUSH_TIME_MAX`). A whole stop takes at most this,
/// `CHANGE_END_MAX`, `EVENTS_SYNC_MAX`, `REQUESTS_END_MAX` three times, `LEAVE_TIME_MAX`
/// three times and `events::limits::CLOSE_TIME_MAX`, whatever the disks do; some seconds when those
/// of the devices answer.
pub const STOP_TIME_MAX: Duration = Duration::from_secs(80);

const _: () = assert!(
    iscsi_target::limits::FAREWELL_TIME_MAX.as_secs()
        + 2 * iscsi_target::limits::DRAIN_TIME_MAX.as_secs()
        + iscsi_target::limits::FLUSH_TIME_MAX.as_secs()
        < STOP_TIME_MAX.as_secs()
);

const _: () = assert!(BRANCH_STOP_MAX.as_secs() < STOP_TIME_MAX.as_secs());

const _: () = assert!(PATH_TIME_MAX.as_secs() < LOOK_TIME_MAX.as_secs());

const _: () = assert!(REQUESTS_EACH < LOOKING_MAX && CHANGES_MAX < CHANGES_WAITING_MAX);

const _: () = assert!(CHANGES_WAITING_MAX + LOOKING_MAX < OTHERS_CONNECTIONS_MAX);

/// A larger step of the system clock, in seconds, suspends the expiry of snapshots, backups and locks.
pub const CLOCK_JUMP_SECONDS: i64 = 3600;

/// Concurrent Ceph calls of management requests, including those that have timed out.
pub(crate) const CEPH_CALLS_MAX: usize = 64;

/// Size of the shared settings of a gateway group, as JSON.
pub(crate) const SHARED_BYTES_MAX: usize = 4 << 20;

/// Interval between checks while a request waits for Ceph or another gateway.
pub const CEPH_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Timeout for reading or writing the shared settings.
pub(crate) const SHARED_CALL_TIME_MAX: Duration = Duration::from_secs(4);

/// Interval between checks for new shared settings.
pub(crate) const SHARED_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Interval between attempts to apply shared settings after a failure.
pub(crate) const SHARED_RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Time after which another gateway takes over the lock on the shared settings.
pub(crate) const SHARED_LOCK_TIME: Duration = Duration::from_secs(5);

/// Longest wait for the lock on the shared settings while other gateways keep taking it.
pub(crate) const SHARED_LOCK_WAIT_MAX: Duration = Duration::from_secs(20);

/// Attempts to update a shared object while other gateways keep changing it.
pub(crate) const SHARED_ATTEMPTS_MAX: usize = 32;

/// Lifetime of a gateway join token, in seconds.
pub(crate) const JOIN_TOKEN_SECONDS: i64 = 3600;

/// Valid join tokens of a gateway group. A further token replaces the oldest one.
pub(crate) const JOIN_TOKENS_MAX: usize = 32;

/// Rotations of the group secret that a gateway can miss. After more, it must join again.
pub(crate) const MISSED_ROTATIONS_MAX: usize = 256;

/// Timeout for finding the kept RBD images that this host has keys for. The search is repeated after a failure.
pub(crate) const KEY_SEARCH_TIME_MAX: Duration = Duration::from_secs(300);

/// Time for the latest events to reach the disk.
pub const EVENTS_SYNC_MAX: Duration = Duration::from_secs(5);
