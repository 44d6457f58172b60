//! What makes a block that was read lately cheap to read again: its segment's file is open, what the database says of it
//! is known, and there is a buffer for it.

use std::fs::File;
use std::io;
use std::num::NonZero;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use lru::LruCache;
use parking_lot::Mutex;
use peerdist::SegmentId;
use peerdist::limits::BLOCKS_MAX;
use rustix::io::{Errno, ReadWriteFlags, preadv2};

use super::Sealed;
use super::record::Record;
use crate::limits;

/// A segment whose file is open.
#[derive(Debug)]
pub(super) struct Open {
    pub(super) file: File,
    /// As the database had it.
    pub(super) record: Record,
    /// A bit for each block that was whole when it came from the disk.
    whole: [AtomicU64; BLOCKS_MAX.div_ceil(64) as usize],
}

impl Open {
    pub(super) fn new(file: File, record: Record) -> Self {
        Self {
            file,
            record,
            whole: Default::default(),
        }
    }

    fn word(&self, index: u32) -> Option<(&AtomicU64, u64)> {
        let word = self.whole.get(usize::try_from(index / 64).ok()?)?;
        Some((word, 1 << (index % 64)))
    }

    /// Whether a block was found whole since the segment was opened. What the kernel still has in memory is not looked at
    /// again then. It may have read it anew meanwhile; but whoever gets a block proves it by its hash in any case.
    pub(super) fn is_whole(&self, index: u32) -> bool {
        self.word(index)
            .is_some_and(|(word, bit)| word.load(Ordering::Relaxed) & bit != 0)
    }

    pub(super) fn found_whole(&self, index: u32) {
        if let Some((word, bit)) = self.word(index) {
            word.fetch_or(bit, Ordering::Relaxed);
        }
    }
}

/// A block and the next one that is here, or 0.
type Given = (Sealed, u32);

/// Segments and blocks that were read lately.
#[derive(Debug)]
pub(super) struct AtHand(Mutex<Lately>);

#[derive(Debug)]
struct Lately {
    changes: u64,
    open: LruCache<SegmentId, Arc<Open>>,
    /// Machines that want the same mostly want it at the same time.
    blocks: LruCache<(SegmentId, u32), Given>,
}

/// How many changes there had been when somebody began to look.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ticket(u64);

impl Default for AtHand {
    fn default() -> Self {
        let most = |count| NonZero::new(count).unwrap_or(NonZero::<usize>::MIN);
        Self(Mutex::new(Lately {
            changes: 0,
            open: LruCache::new(most(limits::SEGMENTS_OPEN)),
            blocks: LruCache::new(most(limits::BLOCKS_AT_HAND)),
        }))
    }
}

impl AtHand {
    pub(super) fn find(&self, segment: &SegmentId) -> Result<Arc<Open>, Ticket> {
        let mut lately = self.0.lock();
        let changes = lately.changes;
        lately.open.get(segment).cloned().ok_or(Ticket(changes))
    }

    /// Keeps what somebody has found since he got his ticket, unless something has changed since.
    pub(super) fn keep(&self, ticket: Ticket, segment: SegmentId, found: Arc<Open>) {
        let mut lately = self.0.lock();
        if ticket.0 == lately.changes {
            lately.open.put(segment, found);
        }
    }

    pub(super) fn block(&self, segment: &SegmentId, index: u32) -> Option<Given> {
        self.0.lock().blocks.get(&(*segment, index)).cloned()
    }

    /// Keeps a block of a segment that is open as it was when the block was read.
    pub(super) fn keep_block(&self, segment: SegmentId, index: u32, of: &Arc<Open>, block: &Given) {
        let mut lately = self.0.lock();
        let open = lately.open.peek(&segment);
        if open.is_some_and(|open| Arc::ptr_eq(open, of)) {
            lately.blocks.put((segment, index), block.clone());
        }
    }

    /// Something about a segment has changed, and is in the database.
    pub(super) fn changed(&self, segment: &SegmentId) {
        let mut lately = self.0.lock();
        lately.changes += 1;
        lately.open.pop(segment);
        let blocks = lately.blocks.iter().map(|(key, _)| *key);
        let gone: Vec<_> = blocks.filter(|(of, _)| of == segment).collect();
        for key in gone {
            lately.blocks.pop(&key);
        }
    }
}

/// How long a read may take.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Wait {
    /// For the disk.
    Disk,
    /// Not at all: what is not in memory is not read.
    Never,
}

/// Reads to the end of the buffer or of the file; `None` where that fails, or would have to wait.
pub(super) fn fill(file: &File, place: &mut [u8], at: u64, wait: Wait) -> Option<usize> {
    let mut got = 0;
    while got < place.len() {
        let (rest, from) = (&mut place[got..], at + got as u64);
        let read = match wait {
            Wait::Disk => file.read_at(rest, from),
            Wait::Never => {
                let mut rest = [io::IoSliceMut::new(rest)];
                preadv2(file, &mut rest, from, ReadWriteFlags::NOWAIT).map_err(Errno::into)
            }
        };
        match read {
            Ok(0) => break,
            Ok(bytes) => got += bytes,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(_) => return None,
        }
    }
    Some(got)
}

/// Buffers that are used again: memory that was just given back costs page faults.
#[derive(Clone, Debug, Default)]
pub(super) struct Buffers(Arc<Mutex<Vec<Vec<u8>>>>);

/// A buffer that goes back when it is dropped.
#[derive(Debug)]
pub(super) struct Buffer {
    pub(super) bytes: Vec<u8>,
    home: Buffers,
}

impl Buffers {
    /// So many bytes of whatever was there.
    pub(super) fn take(&self, length: usize) -> Buffer {
        let mut bytes = self.0.lock().pop().unwrap_or_default();
        bytes.resize(length, 0);
        Buffer {
            bytes,
            home: self.clone(),
        }
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let mut home = self.home.0.lock();
        if home.len() < limits::BUFFERS_KEPT {
            home.push(std::mem::take(&mut self.bytes));
        }
    }
}
