//! Limits of storage pools.

use std::time::Duration;

/// Requests to create volumes that run at once in one pool.
pub(super) const CREATIONS_MAX: usize = 32;
/// Volumes in one request, and in one target.
pub(super) const GROUP_VOLUMES_MAX: u16 = 256;
/// Length of a group name or label, in bytes.
pub(super) const NAME_BYTES_MAX: usize = 128;
/// How long a request waits for a creation before it reports the progress.
pub(super) const CREATE_POLL: Duration = Duration::from_secs(1);
/// How long a clone in Ceph waits for other snapshot operations on its source.
pub(super) const CLONE_WAIT: Duration = Duration::from_secs(60);
/// How long a deletion waits for a canceled creation to end, and for the gateways to close an image.
pub(super) const DELETE_WAIT: Duration = Duration::from_secs(20);
/// Time between measurements for health checks and metrics.
pub(super) const MONITOR_INTERVAL: Duration = Duration::from_secs(4);
/// Usage of a quota that is a warning, in percent.
pub(super) const QUOTA_WARNING: u128 = 90;
