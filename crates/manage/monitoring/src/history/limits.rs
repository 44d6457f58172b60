//! Intervals and limits of the usage history.

use std::time::Duration;

/// Seconds between two samples.
pub(super) const SAMPLE_SECONDS: u64 = 15;

/// Shortest time between two samples, and the delay of the first sample.
pub(super) const SAMPLE_INTERVAL_MIN: Duration = Duration::from_secs(2);

/// Readings that are further apart give no sample: the service was frozen between them.
pub(super) const SAMPLE_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// Time between two writes of a file. A crash of the service loses at most this much history.
pub(super) const SAVE_INTERVAL: Duration = Duration::from_secs(60);

/// Longest wait for the last write when the service stops.
pub(super) const CLOSE_TIME_MAX: Duration = Duration::from_secs(2);

/// Longest wait for the counters of a VM.
pub(super) const QEMU_TIME_MAX: Duration = Duration::from_secs(2);

/// Longest wait for another node's part of a VM's history.
pub(super) const PEER_TIME_MAX: Duration = Duration::from_secs(3);

/// VMs with a history on one node. A further VM replaces the VM that has not run here for the longest time.
pub(super) const VMS_MAX: usize = 256;

/// Seconds without a sample after which a VM's history may be replaced.
pub(super) const INACTIVE_SECONDS: u64 = 300;
