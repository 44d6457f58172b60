//! Maintenance of disks that are local files or block devices: page cache, free space and the
//! journal of atomic writes. Other back ends have none of these.

use std::path::Path;
use std::sync::Arc;

use san_config::CacheMode;
use serde::{Deserialize, Serialize};

use crate::error::DeviceError;
use crate::file_id::FileId;
use crate::write_watch::WriteWatch;

/// What the page cache in front of a device does for it.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct CacheFigures {
    /// Bytes written under write-back that are not known to be stable: no less than a power cut can
    /// take, for what is written twice counts twice.
    pub dirty: u64,
    /// As many may be ([`crate::FileMaintenance::set_cache_limit`]); 0 for a device without a page cache.
    pub limit: u64,
    /// Reads that it had whole, since the device was opened.
    pub hits: u64,
    /// Those that had to wait for the disk.
    pub misses: u64,
}

/// Space beneath a thin device, in bytes.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Space {
    /// That its file system gives to whoever writes first.
    pub available: u64,
    /// That the device has.
    pub used: u64,
}

/// Tells whether a disk's storage may have lost flushed writes. Runs on the data path, so it must not wait for that storage.
pub type LossCheck = Box<dyn Fn() -> bool + Send + Sync>;

/// The inode and change time of an image file. Any write to the file changes its stamp.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Stamp {
    /// Inode number.
    pub inode: u64,
    /// Change time, in seconds since 1970.
    pub seconds: i64,
    /// Fraction of the change time.
    pub nanoseconds: u32,
}

impl Stamp {
    pub(crate) fn of(stat: &rustix::fs::Stat) -> Self {
        Self {
            inode: stat.st_ino,
            seconds: stat.st_ctime,
            nanoseconds: stat.st_ctime_nsec.try_into().unwrap_or_default(),
        }
    }
}

/// File-only operations of a disk; see [`Disk::maintenance`](crate::Disk::maintenance).
pub trait FileMaintenance {
    /// The open image or ISO file; `None` for a block device.
    fn file(&self) -> Option<FileId>;

    /// Blocking access to the stored bytes, below encryption. The handle keeps the device open.
    fn stored_data(&self) -> Option<Arc<dyn crate::folder::File>> {
        None
    }

    /// The stamp that an image had when it was locked, before opening changed it. `None` for other devices.
    fn stamp_at_open(&self) -> Option<Stamp> {
        None
    }

    /// The current stamp of an image. `None` for other devices and after an error. Blocks.
    fn stamp(&self) -> Option<Stamp> {
        None
    }

    /// Whether the open image file has no name left, so that closing it discards its data. Blocks.
    fn is_deleted(&self) -> bool {
        false
    }

    /// Fails all requests with [`DiskError::Gone`](crate::DiskError::Gone) until the device is opened again.
    fn abandon(&self) {}

    /// Asks `is_lost` before each reply from the storage, and fails the request with
    /// [`DiskError::Gone`](crate::DiskError::Gone) if it holds. Only the first call has an effect.
    fn guard(&self, _is_lost: LossCheck) {}

    /// Starts to watch for writes by other processes. `None` if they cannot reach the device. Blocks.
    fn watch_writes(&self) -> Option<std::io::Result<WriteWatch>> {
        None
    }

    /// Page cache statistics.
    fn cached(&self) -> CacheFigures;

    /// Limits the unflushed bytes in write-back mode, from [`crate::limits::CACHE_LIMIT_MIN`] to
    /// [`crate::limits::CACHE_LIMIT_MAX`]. Applies at once: writes wait while more is unflushed. The
    /// default is [`crate::limits::CACHE_LIMIT_DEFAULT`]. On a slow disk the limit is lower, see
    /// [`crate::limits::STABLE_SECONDS`].
    fn set_cache_limit(&self, bytes: u64);

    /// Used and available space of an image that is not fully allocated. Blocks.
    fn space(&self) -> Option<Space>;

    /// Sets the path of the atomic-write journal and rolls back writes that a crash interrupted.
    /// Call it once, before the first operation; without it the disk offers no atomic writes. The
    /// first atomic write creates the file. Blocks.
    ///
    /// A range that cannot be rolled back fails all I/O until the disk is reopened successfully;
    /// [`Disk::broken`](crate::Disk::broken) reports it.
    ///
    /// # Errors
    /// [`DeviceError::Journal`]; [`DeviceError::Locked`] while an earlier process still writes to it.
    fn use_journal(&self, path: &Path) -> Result<(), DeviceError>;

    /// Overwrites the old data that the journal still holds, as part of an erase. Waits for running
    /// atomic writes. Blocks.
    ///
    /// # Errors
    /// [`DeviceError::Journal`].
    fn wipe_journal(&self) -> Result<(), DeviceError>;

    /// Flushes most of the cache while I/O continues, so that the following switch to `mode` holds
    /// I/O only briefly. Blocks for at most [`crate::limits::MODE_SYNC_SECONDS`].
    ///
    /// # Errors
    /// [`DeviceError::Stuck`] and [`DeviceError::Sync`].
    fn sync_ahead(&self, mode: CacheMode) -> Result<(), DeviceError>;
}
