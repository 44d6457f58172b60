//! How much disks have to do.
//!
//! A disk's queue in the kernel has room for so many requests. Who comes when it is full sleeps until one has ended, and
//! file systems do not pass on that somebody must not wait. So io_uring's first try sleeps there, on the thread that
//! submits, and so does a read that asks for the page cache alone, for it begins to read ahead. On a disk that does not
//! answer that is for ever, and a shard would be lost with all its sessions (seen with ext4 and XFS, Linux 6.18).
//!
//! So what is in flight is counted for each disk, over all reactors. From half of its room on it gets nothing more from a
//! thread that must not wait. The other half is for those who are not counted: other programs, and the kernel itself,
//! which reads ahead and writes out.

use std::collections::BTreeMap;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rustix::fs::{FileType, major, minor};

use crate::limits::{DISK_ROOM_ASSUMED, REQUEST_BYTES, VOLUME_LEVELS_MAX};

/// By the disk's directory in /sys.
static KNOWN: Mutex<BTreeMap<PathBuf, Weak<DiskLoad>>> = Mutex::new(BTreeMap::new());

/// How much one disk has to do, of what this process has given to it.
#[derive(Debug)]
pub struct DiskLoad {
    /// Requests under way, as far as they can be told from the sizes of operations.
    requests: AtomicUsize,
    /// With more it is high.
    most: usize,
}

impl DiskLoad {
    /// That of the disk on which a file lies, or which it is; one for all files there. Several disks under one volume
    /// count as their first. Where the kernel names no disk, it is that of the file system.
    pub fn of(file: impl AsFd) -> Arc<Self> {
        let device = rustix::fs::fstat(file).map_or(0, |stat| {
            if FileType::from_raw_mode(stat.st_mode) == FileType::BlockDevice {
                stat.st_rdev
            } else {
                stat.st_dev
            }
        });
        Self::under(Path::new("/sys/dev/block"), device)
    }

    fn under(root: &Path, device: u64) -> Arc<Self> {
        let entry = root.join(format!("{}:{}", major(device), minor(device)));
        let disk = disk_under(&entry).unwrap_or(entry);
        let mut known = KNOWN.lock();
        if let Some(load) = known.get(&disk).and_then(Weak::upgrade) {
            return load;
        }
        known.retain(|_, load| load.strong_count() > 0);
        let load = Arc::new(Self {
            requests: AtomicUsize::new(0),
            most: room(&disk) / 2,
        });
        known.insert(disk, Arc::downgrade(&load));
        load
    }

    /// Whether a thread that must not wait is to leave the disk alone.
    pub fn is_high(&self) -> bool {
        self.requests.load(Ordering::Relaxed) >= self.most
    }

    /// Counts an operation of `len` bytes, until [`DiskLoad::end`]; whether the load is too high for it.
    pub(crate) fn begin(&self, len: usize) -> bool {
        let more = len.div_ceil(REQUEST_BYTES);
        self.requests.fetch_add(more, Ordering::Relaxed) + more > self.most
    }

    pub(crate) fn end(&self, len: usize) {
        let fewer = len.div_ceil(REQUEST_BYTES);
        self.requests.fetch_sub(fewer, Ordering::Relaxed);
    }
}

/// The directory of the disk under a partition or volume: requests wait in its queue.
fn disk_under(device: &Path) -> Option<PathBuf> {
    let mut disk = std::fs::canonicalize(device).ok()?;
    for _ in 0..VOLUME_LEVELS_MAX {
        if disk.join("partition").exists() {
            disk.pop();
        }
        let below = std::fs::read_dir(disk.join("slaves")).ok();
        let below = below.and_then(|all| all.flatten().map(|entry| entry.path()).min());
        let Some(below) = below else { break };
        disk = std::fs::canonicalize(below).ok()?;
    }
    Some(disk)
}

/// How many requests a disk's queue has room for.
fn room(disk: &Path) -> usize {
    std::fs::read_to_string(disk.join("queue/nr_requests"))
        .ok()
        .and_then(|text| text.trim().parse().ok())
        .unwrap_or(DISK_ROOM_ASSUMED)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use rustix::fs::makedev;

    use super::*;

    #[test]
    fn what_lies_on_one_disk_has_one_load() {
        let root = tempfile::tempdir().unwrap();
        let place = |name: &str| root.path().join(name);
        for directory in [
            "sda/queue",
            "sda/slaves",
            "sda/sda1",
            "dm-0/queue",
            "dm-0/slaves",
        ] {
            std::fs::create_dir_all(place(directory)).unwrap();
        }
        std::fs::write(place("sda/queue/nr_requests"), "8\n").unwrap();
        std::fs::write(place("dm-0/queue/nr_requests"), "128\n").unwrap();
        std::fs::write(place("sda/sda1/partition"), "1\n").unwrap();
        for (from, to) in [
            ("8:0", "sda"),
            ("8:1", "sda/sda1"),
            ("253:0", "dm-0"),
            ("dm-0/slaves/sda1", "sda/sda1"),
        ] {
            symlink(place(to), place(from)).unwrap();
        }
        let load = |major, minor| DiskLoad::under(root.path(), makedev(major, minor));
        let (disk, partition, volume) = (load(8, 0), load(8, 1), load(253, 0));
        assert!(Arc::ptr_eq(&disk, &partition) && Arc::ptr_eq(&disk, &volume));
        // A file system that is on no disk, or on several that it does not name.
        let other = load(0, 45);
        assert_eq!((disk.most, other.most), (4, DISK_ROOM_ASSUMED / 2));
        assert!(Arc::ptr_eq(&other, &load(0, 45)));
    }

    #[test]
    fn half_of_the_room_is_left_to_others() {
        let load = DiskLoad {
            requests: AtomicUsize::new(0),
            most: 4,
        };
        assert!(!load.begin(1) && !load.begin(REQUEST_BYTES));
        assert!(!load.is_high());
        // Larger operations take several requests.
        assert!(!load.begin(REQUEST_BYTES + 1));
        assert!(load.is_high());
        assert!(load.begin(1), "the fifth");
        load.end(REQUEST_BYTES + 1);
        assert!(!load.is_high());
        assert!(!load.begin(1));
    }
}
