//! Detects writes by other processes to an open image or block device, with fanotify.
//!
//! The kernel merges the events of one file and process, so the queue stays short and is read only on demand. Writes
//! through a memory mapping, native AIO or a loop device cause no event until the writer closes the file.

use std::collections::BTreeMap;
use std::ffi::CString;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use nix::libc::{FAN_CLOSE_WRITE, FAN_MODIFY};
use parking_lot::Mutex;
use rustix::fs::FileType;
use rustix::io::Errno;

use crate::folder::ioctl;
use crate::sysfs::Queue;

/// Room for at least 20 events.
const READ_BYTES: usize = 4096;
/// Reads that empty a full queue of the default length. If more are needed, all files count as written.
const READS: usize = 1024;

/// One group for each file system: a user gets only 128 groups, and a handle is unique only in its file system.
static GROUPS: Mutex<BTreeMap<u64, Weak<Group>>> = Mutex::new(BTreeMap::new());

#[derive(Debug)]
struct Group {
    queue: OwnedFd,
    /// The watched files, by handle. Locked while the queue is read.
    files: Mutex<BTreeMap<Vec<u8>, Vec<Weak<Seen>>>>,
}

#[derive(Debug, Default)]
struct Seen {
    own: AtomicBool,
    outside: AtomicBool,
}

/// Watches one image or block device. It does not keep the device open, and its methods do no disk I/O.
#[derive(Clone, Debug, Default)]
pub struct WriteWatch {
    groups: Vec<Arc<Group>>,
    seen: Arc<Seen>,
}

impl WriteWatch {
    /// Watches a file, or a block device together with its partitions or its whole disk. Blocks.
    pub(crate) fn of(file: BorrowedFd<'_>) -> io::Result<Self> {
        let (mut watch, stat) = (Self::default(), rustix::fs::fstat(file)?);
        watch.add(&format!("/proc/self/fd/{}", file.as_raw_fd()))?;
        if FileType::from_raw_mode(stat.st_mode) == FileType::BlockDevice
            && let Some(queue) = Queue::under(stat.st_rdev)
        {
            for name in queue.overlapping()? {
                match watch.add(&format!("/dev/{name}")) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    added => {
                        added.map_err(|error| io::Error::other(format!("/dev/{name}: {error}")))?
                    }
                }
            }
        }
        Ok(watch)
    }

    fn add(&mut self, path: &str) -> io::Result<()> {
        let group = Group::of(rustix::fs::stat(path)?.st_dev)?;
        let path = CString::new(path)?;
        let handle = ioctl::file_handle(&path)?;
        // The queue may hold events from an earlier watch of the file.
        group.drain();
        let mut files = group.files.lock();
        files.retain(|_, watches| {
            watches.retain(|seen| seen.strong_count() > 0);
            !watches.is_empty()
        });
        files
            .entry(handle)
            .or_default()
            .push(Arc::downgrade(&self.seen));
        drop(files);
        ioctl::fanotify_mark(group.queue.as_fd(), &path, FAN_MODIFY | FAN_CLOSE_WRITE)?;
        self.groups.push(group);
        Ok(())
    }

    /// Reads the kernel's events. It waits for other watches of the same file system.
    pub fn poll(&self) {
        for group in &self.groups {
            group.drain();
        }
    }

    /// Records a write by another process, for a simulated device.
    pub fn report_outside(&self) {
        self.seen.outside.store(true, Ordering::SeqCst);
    }

    /// Whether a [poll](Self::poll) since the last call has found that another process may have written.
    pub fn take_outside(&self) -> bool {
        self.seen.outside.swap(false, Ordering::SeqCst)
    }

    /// Whether this process may have written since the last call.
    pub fn take_own(&self) -> bool {
        self.poll();
        self.seen.own.swap(false, Ordering::SeqCst)
    }
}

impl Group {
    fn of(file_system: u64) -> io::Result<Arc<Self>> {
        let mut groups = GROUPS.lock();
        groups.retain(|_, group| group.strong_count() > 0);
        if let Some(group) = groups.get(&file_system).and_then(Weak::upgrade) {
            return Ok(group);
        }
        let group = Arc::new(Self {
            queue: ioctl::fanotify_group()?,
            files: Mutex::default(),
        });
        groups.insert(file_system, Arc::downgrade(&group));
        Ok(group)
    }

    fn drain(&self) {
        let files = self.files.lock();
        let report = |watches: &[Weak<Seen>], is_own: bool| {
            for seen in watches.iter().filter_map(Weak::upgrade) {
                let flag = if is_own { &seen.own } else { &seen.outside };
                flag.store(true, Ordering::SeqCst);
            }
        };
        let own = std::process::id();
        let complete = self.read(|handle, process| {
            if let Some(watches) = files.get(handle) {
                report(watches, process == own);
            }
        });
        if complete.is_none() {
            for watches in files.values() {
                report(watches, false);
            }
        }
    }

    /// Passes on the handle and process of each queued event. `None` if events may be lost.
    fn read(&self, report: impl Fn(&[u8], u32)) -> Option<()> {
        let mut buffer = [0; READ_BYTES];
        for _ in 0..READS {
            let length = match rustix::io::read(&self.queue, &mut buffer) {
                Err(Errno::AGAIN) => 0,
                read => read.ok()?,
            };
            let mut events = &buffer[..length];
            while !events.is_empty() {
                // `fanotify_event_metadata`, then `fanotify_event_info_fid`, which the overflow event lacks.
                let event = events.split_off(..number(events, 0)? as usize)?;
                let handle = event.get(44..)?.get(..number(event, 36)? as usize)?;
                report(handle, number(event, 20)?);
            }
            if length < READ_BYTES / 2 {
                return Some(());
            }
        }
        None
    }
}

#[expect(clippy::host_endian_bytes, reason = "a structure of the kernel")]
fn number(bytes: &[u8], offset: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(*bytes.get(offset..)?.first_chunk()?))
}
