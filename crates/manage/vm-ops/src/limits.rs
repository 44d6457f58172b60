//! Limits of operations on pool disks.

use std::time::Duration;

/// How long a command waits for the cluster to elect a leader.
pub const LEADER_WAIT: Duration = Duration::from_secs(15);
/// How long the creation of disks waits for a SAN that has stopped responding.
pub const SAN_WAIT: Duration = Duration::from_secs(30);
/// Pause before a request is repeated.
pub const RETRY: Duration = Duration::from_millis(200);
/// How long a task waits for the deletion of its discarded disks. The leader continues afterwards.
pub const CLEANUP_WAIT: Duration = Duration::from_secs(15);
/// Interval between checks for abandoned operations.
pub const SWEEP: Duration = Duration::from_secs(1);
/// Pause after a deletion that the SAN has not carried out.
pub const DELETE_RETRY: Duration = Duration::from_secs(5);
/// Interval between searches for orphans.
pub const SURVEY: Duration = Duration::from_secs(20);
/// How long a SAN may take to report a pool's status.
pub const STATUS_TIME: Duration = Duration::from_secs(5);
/// Smallest disk that a user can create, in bytes.
pub const DISK_BYTES_MIN: u64 = 1 << 20;
/// Size of a cloud-init disk.
pub const SEED_BYTES: u64 = 2 << 20;
/// How long creating a VM waits for the first QEMU reports of new nodes.
pub const REPORT_WAIT: Duration = Duration::from_secs(15);
