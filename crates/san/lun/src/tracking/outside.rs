//! Decides whether another program may have written to an open device.

use disk::{Disk, Stamp, WriteWatch};
use parking_lot::Mutex;

#[derive(Debug)]
pub(super) enum Outside {
    /// No other program can reach the device.
    Excluded,
    /// With the image's stamp and the number of own changes at the last audit.
    Watched(WriteWatch, Mutex<(Option<Stamp>, u64)>),
    /// Writes would go unnoticed.
    Unknown,
}

impl Outside {
    /// Blocks.
    pub(super) fn watch(device: &str, disk: &dyn Disk) -> Self {
        match disk.maintenance().and_then(|file| file.watch_writes()) {
            None => Self::Excluded,
            Some(Ok(watch)) => Self::Watched(watch, Mutex::new((stamp(disk), 0))),
            Some(Err(error)) => {
                tracing::warn!(%device, %error, "cannot watch for writes by other programs with fanotify; each backup reads the whole device");
                Self::Unknown
            }
        }
    }

    /// Reads the kernel's reports. Hold no lock that a shard takes.
    pub(super) fn poll(&self) {
        if let Self::Watched(watch, _) = self {
            watch.poll();
        }
    }

    /// Whether a poll has found a write since the last call. Takes no lock.
    pub(super) fn has_written(&self) -> bool {
        matches!(self, Self::Watched(watch, _) if watch.take_outside())
    }

    /// Whether the image has changed since the last call, although this process has not written. This finds writers that
    /// the kernel does not report. `own_changes` counts the changes that were started. Blocks.
    pub(super) fn audit(&self, disk: &dyn Disk, own_changes: impl Fn() -> u64) -> bool {
        let Self::Watched(watch, last) = self else {
            return false;
        };
        let mut last = last.lock();
        let (count, found) = (own_changes(), stamp(disk));
        if watch.take_own() || own_changes() != last.1 {
            *last = (stamp(disk), count);
            return false;
        }
        std::mem::replace(&mut last.0, found) != found
    }
}

pub(super) fn stamp(disk: &dyn Disk) -> Option<Stamp> {
    disk.maintenance()?.stamp()
}
