//! A simulated disk for a store: repeatable, and able to fail.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use redb::{BackendError, StorageBackend};

/// What a disk writes whole or not at all.
const SECTOR: usize = 512;

/// What was written since the last sync.
#[derive(Clone, Debug)]
enum Write {
    Length(u64),
    Bytes { offset: u64, bytes: Vec<u8> },
}

#[derive(Default)]
struct Disk {
    /// What a power cut leaves.
    stable: Vec<u8>,
    /// What a reader sees.
    seen: Vec<u8>,
    unsynced: Vec<Write>,
    /// Operations that still succeed; `None` for all.
    left: Option<u64>,
    /// Writes and syncs so far.
    count: u64,
    /// Who has it open: an earlier session is cut off.
    session: u64,
}

/// A disk in memory that outlives the store on it. It can lose what was not synced, and fail after
/// a number of operations. For tests and simulations.
#[derive(Clone, Default)]
pub struct Memory {
    disk: Arc<Mutex<Disk>>,
}

impl fmt::Debug for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Memory")
            .field("length", &self.disk.lock().seen.len())
            .finish()
    }
}

impl Write {
    fn parts(self) -> Vec<Self> {
        match self {
            Self::Bytes { offset, bytes } => {
                let parts = bytes.chunks(SECTOR).zip((offset..).step_by(SECTOR));
                let parts = parts.map(|(bytes, offset)| {
                    let bytes = bytes.to_vec();
                    Self::Bytes { offset, bytes }
                });
                parts.collect()
            }
            length @ Self::Length(_) => vec![length],
        }
    }

    fn apply(&self, to: &mut Vec<u8>) {
        match self {
            Self::Length(length) => to.resize(index(*length), 0),
            Self::Bytes { offset, bytes } => {
                let start = index(*offset);
                let end = start + bytes.len();
                if to.len() < end {
                    to.resize(end, 0);
                }
                if let Some(place) = to.get_mut(start..end) {
                    place.copy_from_slice(bytes);
                }
            }
        }
    }
}

fn index(offset: u64) -> usize {
    usize::try_from(offset).unwrap_or(usize::MAX)
}

impl Memory {
    /// An empty disk.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Cuts the power: whoever has it open is cut off, and of each sector written since the last
    /// sync
    /// `keep` says whether it had reached the disk.
    pub fn cut(&self, mut keep: impl FnMut() -> bool) {
        let mut disk = self.disk.lock();
        for write in std::mem::take(&mut disk.unsynced) {
            for part in write.parts() {
                if keep() {
                    part.apply(&mut disk.stable);
                }
            }
        }
        disk.seen = disk.stable.clone();
        disk.session += 1;
        disk.left = None;
    }

    /// Lets so many more writes and syncs succeed, and none after them.
    pub fn fail_after(&self, operations: u64) {
        self.disk.lock().left = Some(operations);
    }

    /// Writes and syncs so far.
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.disk.lock().count
    }

    /// A copy of what a power cut would leave now, as a backup or a checkpoint.
    #[must_use]
    pub fn copy(&self) -> Self {
        let stable = self.disk.lock().stable.clone();
        let disk = Disk {
            seen: stable.clone(),
            stable,
            ..Disk::default()
        };
        Self {
            disk: Arc::new(Mutex::new(disk)),
        }
    }

    pub(super) fn session(&self) -> Session {
        let mut disk = self.disk.lock();
        disk.session += 1;
        let number = disk.session;
        drop(disk);
        Session {
            disk: Arc::clone(&self.disk),
            number,
        }
    }
}

/// The disk as one store has it open.
pub(super) struct Session {
    disk: Arc<Mutex<Disk>>,
    number: u64,
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session")
            .field("number", &self.number)
            .finish()
    }
}

fn failed(what: &str) -> BackendError {
    BackendError::Io(std::io::Error::other(format!("simulated: {what}")))
}

impl Session {
    fn change(&self, work: impl FnOnce(&mut Disk)) -> Result<(), BackendError> {
        let mut disk = self.disk.lock();
        if disk.session != self.number {
            return Err(failed("the power was cut"));
        }
        if let Some(left) = &mut disk.left {
            *left = left
                .checked_sub(1)
                .ok_or_else(|| failed("the disk fails"))?;
        }
        disk.count += 1;
        work(&mut disk);
        Ok(())
    }

    fn write(&self, write: Write) -> Result<(), BackendError> {
        self.change(|disk| {
            write.apply(&mut disk.seen);
            disk.unsynced.push(write);
        })
    }
}

impl StorageBackend for Session {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(u64::try_from(self.disk.lock().seen.len()).unwrap_or(u64::MAX))
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let disk = self.disk.lock();
        if disk.session != self.number {
            return Err(failed("the power was cut"));
        }
        let start = index(offset);
        let found = disk.seen.get(start..start.saturating_add(out.len()));
        out.copy_from_slice(found.ok_or_else(|| failed("read past the end"))?);
        Ok(())
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        self.write(Write::Length(length))
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.change(|disk| {
            for write in std::mem::take(&mut disk.unsynced) {
                write.apply(&mut disk.stable);
            }
        })
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> Result<(), BackendError> {
        let bytes = bytes.to_vec();
        self.write(Write::Bytes { offset, bytes })
    }
}
