//! Limits of a VM's TPM.

use std::time::Duration;

/// Space for one copy of the state, fixed by the disk format. A full TPM has less than 200 KiB.
pub(super) const SLOT_BYTES: usize = 508 << 10;

/// Largest TPM command or response. QEMU's device uses at most 4 KiB.
pub(super) const MESSAGE_BYTES_MAX: usize = 64 << 10;

/// Time to read the state, and for QEMU to connect.
pub(super) const START_TIME: Duration = Duration::from_secs(60);

/// Time to save the state. The cluster's disk timeout is never longer, and stops the VM first.
pub(super) const SAVE_TIME: Duration =
    Duration::from_secs(*cluster::limits::DISK_TIMEOUTS.end() as u64);

/// Pause before a failed write is repeated.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(250);
