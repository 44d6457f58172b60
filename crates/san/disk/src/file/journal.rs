//! The journal of atomic writes: a file beside the device, with what lay in the places of those under way.
//!
//! It has room for a few records ([`Layout`]). Each holds the old contents of a range, and a sum of each sector that is
//! to come there. A record counts once all of it is stable: a torn one does not add up, and is none. It is void once its
//! first sector is zeros. The chapter `atomic` says what happens in which order.
//!
//! The file is made when the first atomic write comes, full of zeros, so that no record finds a full disk; and under
//! another name until it is stable. While it is open it is locked: what a process that was killed has left to the kernel
//! there has ended before anybody reads it. Who may write to the folder could put another file, or a link to one, in its
//! place. So it is followed through no link, and a file with a second name is refused.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use atomic_file::AtomicFile;
use parking_lot::Mutex;
use ring::{Buffer, Fd, Io};
use rustix::fs::{FallocateFlags, FileType, FlockOperation, Mode, OFlags};
use rustix::io::Errno;

use super::aside::aside;
use super::errors::translate;
use super::sync::Syncs;
use crate::error::DeviceError;
use crate::gate::{Hold, RangeGuard, RangeLock};
use crate::limits::{ATOMIC_BYTES_MAX, ATOMIC_WRITES_MAX, BLOCK_SIZE_MIN, CLAIM_TIME_MAX};
use crate::open::patiently;
use crate::power::Opening;
use crate::request::DiskError;

/// What a drive writes whole or not at all.
pub(super) const SECTOR: usize = BLOCK_SIZE_MIN as usize;

/// First bytes of a record. Another layout gets other ones.
const MARK: [u8; 8] = *b"atomic\0\x01";

/// Mark, sum of all that follows, length, and place of the range; then come the sums of its sectors.
const HEAD: usize = 24;

/// Bytes of a record before the old contents of so many bytes.
const fn head(len: usize) -> usize {
    (HEAD + len / SECTOR * 4).next_multiple_of(SECTOR)
}

fn sum(bytes: &[u8]) -> [u8; 4] {
    crc_fast::crc32_iscsi(bytes).to_le_bytes()
}

fn number<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    let mut number = [0; N];
    number.copy_from_slice(&bytes[at..at + N]);
    number
}

/// How many records there can be, and for how many bytes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Layout {
    records: u64,
    len: u32,
}

impl Layout {
    /// That of every device.
    const FULL: Self = Self {
        records: ATOMIC_WRITES_MAX,
        len: ATOMIC_BYTES_MAX,
    };

    /// That of a simulated drive, of which there are thousands.
    pub(crate) const SMALL: Self = Self {
        records: 2,
        len: 32 << 10,
    };

    pub(super) const fn of(drive: Option<&Arc<Opening>>) -> Self {
        match drive {
            Some(_) => Self::SMALL,
            None => Self::FULL,
        }
    }

    /// Bytes of the longest atomic write.
    pub(super) const fn len(self) -> u32 {
        self.len
    }

    const fn slot(self) -> u64 {
        (head(self.len as usize) + self.len as usize) as u64
    }

    /// Bytes of the file.
    pub(crate) const fn bytes(self) -> u64 {
        self.records * self.slot()
    }
}

/// What lay somewhere, and what was to come there.
#[derive(Debug)]
pub(super) struct Record(Buffer);

impl Record {
    /// `old` and `new` are as long as each other.
    pub(super) fn new(offset: u64, old: &[u8], new: &[u8]) -> Self {
        let start = head(old.len());
        let mut bytes = Buffer::zeroed(start + old.len());
        bytes[start..].copy_from_slice(old);
        let sums = bytes[HEAD..start].as_chunks_mut::<4>().0.iter_mut();
        for (place, sector) in sums.zip(new.as_chunks::<SECTOR>().0) {
            place.copy_from_slice(&sum(sector));
        }
        let len = u32::try_from(old.len()).unwrap_or(u32::MAX);
        bytes[12..16].copy_from_slice(&len.to_le_bytes());
        bytes[16..HEAD].copy_from_slice(&offset.to_le_bytes());
        let sum = sum(&bytes[12..]);
        bytes[8..12].copy_from_slice(&sum);
        bytes[..8].copy_from_slice(&MARK);
        Self(bytes)
    }

    /// What a slot holds, if that is a whole record.
    fn found(mut bytes: Buffer) -> Option<Self> {
        if bytes.get(..8)? != MARK {
            return None;
        }
        let len = u32::from_le_bytes(number(&bytes, 12)) as usize;
        let end = head(len).checked_add(len)?;
        if len == 0 || !len.is_multiple_of(SECTOR) || sum(bytes.get(12..end)?) != number(&bytes, 8)
        {
            return None;
        }
        bytes.truncate(end);
        Some(Self(bytes))
    }

    /// Where the range begins in the device.
    pub(super) fn offset(&self) -> u64 {
        u64::from_le_bytes(number(&self.0, 16))
    }

    /// What lay there.
    pub(super) fn old(&self) -> &[u8] {
        let len = u32::from_le_bytes(number(&self.0, 12)) as usize;
        &self.0[head(len)..]
    }

    /// Whether this is what was to come into a sector of the range.
    pub(super) fn brought(&self, sector: usize, found: &[u8]) -> bool {
        number(&self.0, HEAD + sector * 4) == sum(found)
    }
}

/// The journal of one device.
#[derive(Debug, Default)]
pub(super) struct Journal {
    /// Where it lies; nothing: nobody has said.
    path: OnceLock<PathBuf>,
    open: OnceLock<Arc<Records>>,
    /// Held by whoever makes the file.
    making: RangeLock,
}

impl Journal {
    pub(super) fn is_known(&self) -> bool {
        self.path.get().is_some()
    }

    /// From now on it lies there; `records`: and is open.
    pub(super) fn lies_at(&self, path: &Path, records: Option<Arc<Records>>) {
        if let Some(records) = records {
            // The first one stays: a journal is found once.
            let _ = self.open.set(records);
        }
        let _ = self.path.set(path.into());
    }

    pub(super) fn opened(&self) -> Option<(&Path, &Arc<Records>)> {
        Some((self.path.get()?, self.open.get()?))
    }

    /// The records; their file is made where there is none.
    pub(super) async fn records(
        &self,
        drive: Option<&Arc<Opening>>,
    ) -> Result<&Arc<Records>, DiskError> {
        if let Some(records) = self.open.get() {
            return Ok(records);
        }
        let path = self.path.get().ok_or(DiskError::Unsupported)?.clone();
        let _alone = self.making.acquire(0, 1, Hold::Exclusive).await;
        if let Some(records) = self.open.get() {
            return Ok(records);
        }
        let layout = Layout::of(drive);
        let made = match drive {
            // It has the contents, and its clock waits for no thread.
            Some(_) => Some(hollow(&path, layout)),
            None => aside("disk-journal", move || make(&path, layout)).await,
        };
        let file = made.ok_or(DiskError::Busy)?;
        let records = file.and_then(|file| Records::over(file, layout, drive, true));
        let records = records.map_err(|error| translate(&error, 0))?;
        Ok(self.open.get_or_init(|| Arc::new(records)))
    }
}

/// A file whose contents a simulated drive has.
fn hollow(path: &Path, layout: Layout) -> io::Result<OwnedFd> {
    let file = File::options()
        .read(true)
        .write(true)
        .create_new(true)
        .open(path)?;
    file.set_len(layout.bytes())?;
    rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive)?;
    Ok(file.into())
}

/// Makes the file, stable and locked, or nothing.
fn make(path: &Path, layout: Layout) -> io::Result<OwnedFd> {
    let (pending, file) = AtomicFile::new(path).begin()?;
    let file = fill(file.into(), layout)?;
    pending.commit()?;
    Ok(file)
}

fn fill(file: OwnedFd, layout: Layout) -> io::Result<OwnedFd> {
    rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive)?;
    // Says at once that there is no space, in place of taking the last of it first.
    match rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, layout.bytes()) {
        Ok(()) | Err(Errno::OPNOTSUPP | Errno::NOSYS) => {}
        Err(errno) => return Err(errno.into()),
    }
    let mut file = File::from(file);
    let zeros = vec![0; 64 << 10];
    let mut left = layout.bytes();
    while left > 0 {
        let len = left.min(zeros.len() as u64);
        file.write_all(&zeros[..usize::try_from(len).unwrap_or(zeros.len())])?;
        left -= len;
    }
    file.sync_all()?;
    Ok(file.into())
}

/// The file, open.
#[derive(Debug)]
pub(super) struct Records {
    file: Fd,
    /// Only syncs, see `sync`.
    witness: Fd,
    layout: Layout,
    syncs: Syncs,
    slots: RangeLock,
    next: AtomicU64,
    /// Numbers of those whose records stay: what they say is still to be done.
    kept: Mutex<Vec<u64>>,
}

/// A place for a record, held by one write.
#[derive(Debug)]
pub(super) struct Slot {
    number: u64,
    _held: RangeGuard,
}

impl Records {
    /// Opens those that are there. Waits for what an earlier process has under way in them, within a bound.
    pub(super) fn find(
        path: &Path,
        read_only: bool,
        drive: Option<&Arc<Opening>>,
    ) -> Result<Option<Self>, DeviceError> {
        let layout = Layout::of(drive);
        let failed = |step| {
            move |source: io::Error| DeviceError::Journal {
                path: path.into(),
                step,
                source,
            }
        };
        let Some(file) = open(path, read_only).map_err(failed("opening the journal"))? else {
            return Ok(None);
        };
        check(&file, layout).map_err(failed("checking the journal"))?;
        patiently(CLAIM_TIME_MAX, || {
            crate::image::lock(&file, path, read_only)
        })?;
        let records = Self::over(file, layout, drive, false);
        records.map(Some).map_err(failed("opening the journal"))
    }

    fn over(
        file: OwnedFd,
        layout: Layout,
        drive: Option<&Arc<Opening>>,
        is_new: bool,
    ) -> io::Result<Self> {
        let again = format!("/proc/self/fd/{}", file.as_raw_fd());
        let flags = OFlags::RDONLY | OFlags::CLOEXEC;
        let witness = rustix::fs::open(again, flags, Mode::empty())?;
        if let Some(drive) = drive {
            drive.adopt([&file, &witness], is_new);
        }
        Ok(Self {
            file: Arc::new(file),
            witness: Arc::new(witness),
            layout,
            syncs: Syncs::default(),
            slots: RangeLock::default(),
            next: AtomicU64::new(0),
            kept: Mutex::default(),
        })
    }

    /// Waits for a slot, those in their order; nothing where each has a record that stays.
    pub(super) async fn slot(&self) -> Result<Option<Slot>, DiskError> {
        let first = self.next.fetch_add(1, Ordering::Relaxed);
        for number in (0..self.layout.records).map(|step| first.wrapping_add(step)) {
            let slot = self.take(number % self.layout.records).await;
            // Once a sync has failed nobody can say what of a record is stable. It may have failed while this waited.
            self.syncs.verdict()?;
            if slot.is_some() {
                return Ok(slot);
            }
        }
        Ok(None)
    }

    /// Waits for this one; nothing where its record stays, which may be known only after the wait.
    async fn take(&self, number: u64) -> Option<Slot> {
        let held = self.slots.acquire(number, number + 1, Hold::Exclusive);
        let slot = Slot {
            number,
            _held: held.await,
        };
        let is_kept = self.kept.lock().contains(&number);
        (!is_kept).then_some(slot)
    }

    /// All slots but those that are kept.
    pub(super) async fn each(&self) -> Vec<Slot> {
        let mut slots = Vec::new();
        for number in 0..self.layout.records {
            slots.extend(self.take(number).await);
        }
        slots
    }

    /// Nobody gets this one any more, as long as the device is open. Who waits for it learns that when it is dropped.
    pub(super) fn keep(&self, slot: &Slot) {
        self.kept.lock().push(slot.number);
    }

    /// Makes a record stable.
    pub(super) async fn note(
        &self,
        io: &Io,
        slot: &Slot,
        record: Record,
    ) -> Result<Record, DiskError> {
        self.write(io, slot, record.0).await.map(Record)
    }

    /// Makes it stable that there is no record.
    pub(super) async fn void(&self, io: &Io, slot: &Slot) -> Result<(), DiskError> {
        self.clear(io, slot).await?;
        self.stable(io).await
    }

    /// The same, but stable only after the next sync.
    pub(super) async fn clear(&self, io: &Io, slot: &Slot) -> Result<(), DiskError> {
        self.put(io, slot, Buffer::zeroed(SECTOR)).await.map(drop)
    }

    /// The same, and nothing of what it held.
    pub(super) async fn wipe(&self, io: &Io, slot: &Slot) -> Result<(), DiskError> {
        let len = usize::try_from(self.layout.slot()).map_err(|_| DiskError::OutOfRange)?;
        self.write(io, slot, Buffer::zeroed(len)).await.map(drop)
    }

    async fn write(&self, io: &Io, slot: &Slot, bytes: Buffer) -> Result<Buffer, DiskError> {
        let bytes = self.put(io, slot, bytes).await?;
        self.stable(io).await?;
        Ok(bytes)
    }

    async fn put(&self, io: &Io, slot: &Slot, bytes: Buffer) -> Result<Buffer, DiskError> {
        let (file, all, at) = (Arc::clone(&self.file), 0..bytes.len(), self.at(slot));
        let (bytes, result) = io.write(file, bytes, all, at, false).await;
        result.map_err(|error| translate(&error, 0))?;
        Ok(bytes)
    }

    /// Makes all of the file stable: one sync for all that wait for one.
    pub(super) async fn stable(&self, io: &Io) -> Result<(), DiskError> {
        self.syncs.stable(io, [&self.file, &self.witness]).await
    }

    /// The record of a slot, if there is one.
    pub(super) async fn read(&self, io: &Io, slot: &Slot) -> Result<Option<Record>, DiskError> {
        for len in [SECTOR as u64, self.layout.slot()] {
            let len = usize::try_from(len).map_err(|_| DiskError::OutOfRange)?;
            let (file, buffer) = (Arc::clone(&self.file), Buffer::zeroed(len));
            let (bytes, result) = io.read(file, buffer, 0..len, self.at(slot)).await;
            result.map_err(|error| translate(&error, 0))?;
            // Mostly there is none, and the rest need not be read.
            if bytes[..8] != MARK {
                return Ok(None);
            }
            if len > SECTOR {
                return Ok(Record::found(bytes));
            }
        }
        Ok(None)
    }

    const fn at(&self, slot: &Slot) -> u64 {
        slot.number * self.layout.slot()
    }
}

fn open(path: &Path, read_only: bool) -> io::Result<Option<OwnedFd>> {
    let access = if read_only {
        OFlags::RDONLY
    } else {
        OFlags::RDWR
    };
    let flags = access | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    match rustix::fs::open(path, flags, Mode::empty()) {
        Ok(file) => Ok(Some(file)),
        Err(Errno::NOENT) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}

/// Only a file that we have made is written to.
fn check(file: &OwnedFd, layout: Layout) -> io::Result<()> {
    let stat = rustix::fs::fstat(file)?;
    let is_file = FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile;
    if is_file && stat.st_nlink == 1 && u64::try_from(stat.st_size) == Ok(layout.bytes()) {
        return Ok(());
    }
    Err(io::Error::new(
        ErrorKind::InvalidData,
        "the file is not a journal in the format of this release",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fill as bytes;

    #[test]
    fn a_record_is_whole_or_none() {
        let (old, new) = (bytes(1, 3 * SECTOR), bytes(2, 3 * SECTOR));
        let record = Record::new(7 * 512, &old, &new);
        assert_eq!((record.offset(), record.old()), (7 * 512, old.as_slice()));
        for (at, sector) in new.chunks(SECTOR).enumerate() {
            assert!(record.brought(at, sector) && !record.brought(at, &old[..SECTOR]));
        }
        // As it lies in a slot, with an older one behind it.
        let slot = |record: &Record| {
            let mut slot = Buffer::zeroed(16 * SECTOR);
            slot.fill(0xee);
            slot[..record.0.len()].copy_from_slice(&record.0);
            slot
        };
        let found = Record::found(slot(&record)).unwrap();
        assert_eq!(found.0[..], record.0[..]);
        for torn in 0..record.0.len() / SECTOR {
            let mut slot = slot(&record);
            slot[torn * SECTOR..][..SECTOR].fill(0);
            assert!(Record::found(slot).is_none(), "sector {torn}");
        }
        let mut slot = slot(&record);
        slot[12..16].fill(0xff);
        assert!(Record::found(slot).is_none());
    }

    #[test]
    fn a_link_or_a_strange_file_is_left_alone() {
        let directory = tempfile::tempdir().unwrap();
        let (path, other) = (directory.path().join("j"), directory.path().join("secret"));
        assert!(Records::find(&path, false, None).unwrap().is_none());
        std::fs::write(
            &other,
            vec![7; usize::try_from(Layout::FULL.bytes()).unwrap()],
        )
        .unwrap();
        std::os::unix::fs::symlink(&other, &path).unwrap();
        assert!(Records::find(&path, false, None).is_err());
        std::fs::remove_file(&path).unwrap();
        std::fs::hard_link(&other, &path).unwrap();
        assert!(Records::find(&path, false, None).is_err());
        std::fs::remove_file(&path).unwrap();
        std::fs::write(&path, "short").unwrap();
        assert!(Records::find(&path, false, None).is_err());
        // Made anew it takes the place of none of them by accident.
        std::fs::remove_file(&path).unwrap();
        drop(make(&path, Layout::FULL).unwrap());
        assert!(Records::find(&path, false, None).unwrap().is_some());
        assert!(std::fs::read(&other).unwrap().iter().all(|byte| *byte == 7));
    }
}
