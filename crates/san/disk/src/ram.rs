//! RAM disk: chunks of memory made when first written, freed by unmap.
//!
//! A fixed top table leads, over groups, to tables of chunks, each made on demand and never moved, so
//! operations of all shards find their chunk without a common lock, and a disk that is empty costs next to
//! nothing; each chunk has its own lock. A block lies in one
//! chunk, so a reader sees it whole, before or after a write. Memory that cannot be had is
//! [`DiskError::NoSpace`] for that write (where the kernel overcommits, it may promise memory it
//! does not have: size RAM disks below what the host can give).
//!
//! A read can share a chunk with the connection that sends it. A write to a shared chunk replaces it with a copy.
//!
//! Contents end with the process, and no flush could change that, so no volatile cache is told and
//! the cache mode makes no difference.

use std::fmt;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::RwLock;
use ring::chunk::{CHUNK_BYTES, Chunk as Memory, prefetch};
use ring::{Buffer, Io};

use crate::error::DeviceError;
use crate::limits::{
    ATOMIC_BYTES_MAX, RAM_BYTES_MAX, RAM_CHUNK, RAM_CHUNKS_PER_TABLE, RAM_STATUS_CHUNKS_MAX,
};
use crate::open::check_block_size;
use crate::request::{
    CacheMode, Disk, DiskError, Execution, Extent, Features, Geometry, Reply, Request,
};
use crate::wanted::Wanted;

const _: () = assert!(RAM_CHUNK == CHUNK_BYTES);

type Chunk = RwLock<Option<Arc<Memory>>>;
type Table = OnceLock<Box<[Chunk]>>;

/// Tables whose places are made together.
const GROUP: usize = 64;

/// Reads that do not share after a write had to copy a chunk. A hot spot would otherwise be copied for every write.
const UNSHARED_READS: u64 = 4096;

const TABLES: usize = table_count();

#[expect(
    clippy::cast_possible_truncation,
    reason = "a compile-time constant, 4096"
)]
const fn table_count() -> usize {
    (RAM_BYTES_MAX / (RAM_CHUNK * RAM_CHUNKS_PER_TABLE) as u64) as usize
}

/// A disk in memory.
pub struct RamDisk {
    shared: Arc<Shared>,
    mode: RwLock<CacheMode>,
}

struct Shared {
    block_size: u32,
    bytes: AtomicU64,
    /// Counts down from [`UNSHARED_READS`].
    unshared_reads: AtomicU64,
    groups: Vec<OnceLock<Box<[Table]>>>,
}

impl fmt::Debug for RamDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RamDisk")
            .field("bytes", &self.shared.bytes)
            .field("block_size", &self.shared.block_size)
            .finish_non_exhaustive()
    }
}

/// A piece of a request inside one chunk.
struct Piece {
    chunk: u64,
    /// Offset inside the chunk.
    from: usize,
    len: usize,
}

/// Cuts `offset..offset + len` at chunk borders.
fn pieces(offset: u64, len: u64) -> impl Iterator<Item = Piece> {
    let size = RAM_CHUNK as u64;
    let (mut at, end) = (offset, offset + len);
    std::iter::from_fn(move || {
        if at >= end {
            return None;
        }
        let (chunk, from) = (at / size, at % size);
        let len = (size - from).min(end - at);
        at += len;
        let small = |value: u64| usize::try_from(value).unwrap_or(RAM_CHUNK);
        Some(Piece {
            chunk,
            from: small(from),
            len: small(len),
        })
    })
}

impl RamDisk {
    /// An empty disk of `size` bytes.
    ///
    /// # Errors
    /// [`DeviceError::BlockSize`], [`DeviceError::Size`].
    pub fn new(size: u64, block_size: u32, mode: CacheMode) -> Result<Self, DeviceError> {
        check_block_size(block_size)?;
        check_size(size, block_size)?;
        let shared = Shared {
            block_size,
            bytes: AtomicU64::new(size),
            unshared_reads: AtomicU64::new(0),
            groups: (0..TABLES.div_ceil(GROUP))
                .map(|_| OnceLock::new())
                .collect(),
        };
        Ok(Self {
            shared: Arc::new(shared),
            mode: RwLock::new(mode),
        })
    }

    /// Reads without a copy, by appending references to the disk's memory to `parts`. Later writes do not change
    /// that memory. On `false`, as for a hole, discard `parts` and make a normal request.
    pub fn read_shared(
        &self,
        extent: Extent,
        parts: &mut Vec<(Arc<Memory>, Range<usize>)>,
    ) -> bool {
        let Extent { offset, len } = extent;
        let left = &self.shared.unshared_reads;
        let paused = left.try_update(Ordering::Relaxed, Ordering::Relaxed, |n| n.checked_sub(1));
        if paused.is_ok() || offset.saturating_add(len) > self.shared.bytes.load(Ordering::Acquire)
        {
            return false;
        }
        for piece in pieces(offset, len) {
            let chunk = self.shared.chunk(piece.chunk);
            let Some(memory) = chunk.and_then(|chunk| chunk.read().clone()) else {
                return false;
            };
            let range = piece.from..piece.from + piece.len;
            // Overlaps the page table walk and the first cache misses with the next commands.
            let lines = memory[range.clone()].iter().step_by(64);
            lines.take(16).for_each(prefetch);
            parts.push((memory, range));
        }
        true
    }
}

fn check_size(size: u64, block_size: u32) -> Result<(), DeviceError> {
    let reason = if size == 0 || !size.is_multiple_of(u64::from(block_size)) {
        "it must be a nonzero multiple of the block size"
    } else if size > RAM_BYTES_MAX {
        "a RAM disk is limited to 4 TiB"
    } else {
        return Ok(());
    };
    Err(DeviceError::Size { size, reason })
}

impl Shared {
    fn geometry(&self) -> Geometry {
        Geometry {
            block_size: self.block_size,
            physical_block_size: self.block_size,
            blocks: self.bytes.load(Ordering::Acquire) / u64::from(self.block_size),
        }
    }

    fn place(&self, chunk: u64) -> Option<(&Table, usize)> {
        let chunk = usize::try_from(chunk).ok()?;
        let table = chunk / RAM_CHUNKS_PER_TABLE;
        let group = self.groups.get(table / GROUP)?;
        let group = group.get_or_init(|| (0..GROUP).map(|_| OnceLock::new()).collect());
        Some((group.get(table % GROUP)?, chunk % RAM_CHUNKS_PER_TABLE))
    }

    fn chunk(&self, chunk: u64) -> Option<&Chunk> {
        let (table, at) = self.place(chunk)?;
        table.get()?.get(at)
    }

    fn chunk_or_make(&self, chunk: u64) -> Result<&Chunk, DiskError> {
        let (table, at) = self.place(chunk).ok_or(DiskError::OutOfRange)?;
        if table.get().is_none() {
            let mut chunks: Vec<Chunk> = Vec::new();
            chunks
                .try_reserve_exact(RAM_CHUNKS_PER_TABLE)
                .map_err(|_| DiskError::NoSpace)?;
            chunks.resize_with(RAM_CHUNKS_PER_TABLE, || RwLock::new(None));
            // Lost to another shard: ours is dropped, theirs is used.
            drop(table.set(chunks.into_boxed_slice()));
        }
        table
            .get()
            .and_then(|chunks| chunks.get(at))
            .ok_or(DiskError::OutOfRange)
    }

    /// The memory of a chunk, allocated if there is none and copied if a reader shares it.
    fn writable<'a>(
        &self,
        chunk: &'a mut Option<Arc<Memory>>,
    ) -> Result<&'a mut Memory, DiskError> {
        if chunk.as_ref().is_none_or(|old| Arc::strong_count(old) > 1) {
            let mut new = Memory::zeroed().ok_or(DiskError::NoSpace)?;
            if let Some(old) = chunk {
                new.copy_from_slice(old);
                self.unshared_reads.store(UNSHARED_READS, Ordering::Relaxed);
            }
            *chunk = Some(Arc::new(new));
        }
        chunk.as_mut().and_then(Arc::get_mut).ok_or(DiskError::Busy)
    }

    fn read(&self, offset: u64, len: usize, mut buffer: Buffer) -> Reply {
        let mut done = 0;
        for piece in pieces(offset, len as u64) {
            let target = &mut buffer[done..done + piece.len];
            match self.chunk(piece.chunk).map(|chunk| chunk.read()).as_deref() {
                Some(Some(bytes)) => target.copy_from_slice(&bytes[piece.from..][..piece.len]),
                _ => target.fill(0),
            }
            done += piece.len;
        }
        Reply::Read(buffer)
    }

    fn write(&self, offset: u64, len: usize, buffer: Buffer) -> Result<Reply, DiskError> {
        let mut done = 0;
        for piece in pieces(offset, len as u64) {
            let mut chunk = self.chunk_or_make(piece.chunk)?.write();
            self.writable(&mut chunk)?
                .store(piece.from, &buffer[done..done + piece.len]);
            done += piece.len;
        }
        Ok(Reply::Written(buffer))
    }

    /// An atomic write: only for want of memory could one end half way, so that is taken first. No power cut and no kill
    /// leaves anything of it.
    fn write_atomic(&self, offset: u64, len: usize, buffer: Buffer) -> Result<Reply, DiskError> {
        // The locks, taken in ascending order, keep readers from sharing the chunks again.
        let mut locked = Vec::new();
        for piece in pieces(offset, len as u64) {
            let mut chunk = self.chunk_or_make(piece.chunk)?.write();
            self.writable(&mut chunk)?;
            locked.push((piece, chunk));
        }
        let mut done = 0;
        for (piece, mut chunk) in locked {
            self.writable(&mut chunk)?
                .store(piece.from, &buffer[done..done + piece.len]);
            done += piece.len;
        }
        Ok(Reply::Written(buffer))
    }

    /// Zeros; whole chunks are freed where `free`.
    fn zero(&self, extent: Extent, free: bool) -> Result<(), DiskError> {
        for piece in pieces(extent.offset, extent.len) {
            let Some(chunk) = self.chunk(piece.chunk) else {
                continue;
            };
            let mut chunk = chunk.write();
            if free && piece.len == RAM_CHUNK {
                *chunk = None;
            } else if chunk.is_some() {
                self.writable(&mut chunk)?[piece.from..][..piece.len].fill(0);
            }
        }
        Ok(())
    }

    fn status(&self, offset: u64) -> Reply {
        let size = RAM_CHUNK as u64;
        let bytes = self.bytes.load(Ordering::Acquire);
        let mapped = |chunk| {
            self.chunk(chunk)
                .is_some_and(|chunk| chunk.read().is_some())
        };
        let first = offset / size;
        let here = mapped(first);
        let last = bytes.div_ceil(size).min(first + RAM_STATUS_CHUNKS_MAX);
        let end = (first + 1..last)
            .find(|chunk| mapped(*chunk) != here)
            .unwrap_or(last);
        Reply::Status {
            mapped: here,
            len: (end * size).min(bytes) - offset,
        }
    }

    fn run(&self, request: Request) -> Result<Reply, DiskError> {
        self.geometry().check(&request)?;
        match request {
            Request::Read {
                offset,
                len,
                buffer,
            } => Ok(self.read(offset, len, buffer)),
            Request::Write {
                offset,
                len,
                buffer,
                atomic: true,
                ..
            } => self.write_atomic(offset, len, buffer),
            Request::Write {
                offset,
                len,
                buffer,
                ..
            } => self.write(offset, len, buffer),
            Request::Flush => Ok(Reply::Done),
            Request::Unmap { extents } => {
                extents
                    .into_iter()
                    .try_for_each(|extent| self.zero(extent, true))?;
                Ok(Reply::Done)
            }
            Request::Zero {
                offset, len, unmap, ..
            } => {
                self.zero(Extent { offset, len }, unmap)?;
                Ok(Reply::Done)
            }
            Request::Status { offset } => Ok(self.status(offset)),
        }
    }
}

impl Disk for RamDisk {
    fn geometry(&self) -> Geometry {
        self.shared.geometry()
    }

    fn features(&self) -> Features {
        Features {
            thin: true,
            unmap_granularity: u32::try_from(RAM_CHUNK).unwrap_or(u32::MAX),
            read_only: false,
            rotational: false,
            volatile_cache: false,
            atomic: ATOMIC_BYTES_MAX,
        }
    }

    fn cache_mode(&self) -> CacheMode {
        *self.mode.read()
    }

    fn execute(&self, _io: &Io, request: Request) -> Execution {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move { shared.run(request) })
    }

    fn at_once(&self, request: Request) -> Result<Result<Reply, DiskError>, Request> {
        Ok(self.shared.run(request))
    }

    fn as_ram(&self) -> Option<&Self> {
        Some(self)
    }

    fn set_cache_mode(&self, mode: CacheMode, wanted: &Wanted) -> Result<(), DeviceError> {
        if !wanted.take() {
            let what = "the RAM disk".to_owned();
            return Err(DeviceError::GivenUp { what });
        }
        *self.mode.write() = mode;
        Ok(())
    }

    fn grow(&self, bytes: Option<u64>) -> Result<Geometry, DeviceError> {
        let have = self.shared.bytes.load(Ordering::Acquire);
        let want = bytes.unwrap_or(have);
        if want < have {
            return Err(DeviceError::Shrink {
                what: "the RAM disk".to_owned(),
                have,
                want,
            });
        }
        check_size(want, self.shared.block_size)?;
        self.shared.bytes.fetch_max(want, Ordering::AcqRel);
        Ok(self.geometry())
    }

    fn is_blank(&self) -> Result<bool, DeviceError> {
        Ok(self.shared.groups.iter().all(|group| group.get().is_none()))
    }

    fn flush_blocking(&self) -> Result<(), DeviceError> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{fill, read, write};

    #[test]
    fn nothing_is_waited_for() {
        let disk = RamDisk::new(1 << 20, 512, CacheMode::None).unwrap();
        let written = disk.at_once(write(512, &fill(1, 1024), false));
        assert!(matches!(written, Ok(Ok(Reply::Written(_)))));
        let Ok(Ok(Reply::Read(buffer))) = disk.at_once(read(512, 1024)) else {
            panic!("it has not read");
        };
        assert_eq!(buffer.to_vec(), fill(1, 1024));
        let behind = disk.at_once(read(1 << 20, 512));
        assert!(matches!(behind, Ok(Err(DiskError::OutOfRange))));
    }

    #[test]
    fn shared_memory_keeps_the_data_that_was_read() {
        let (offset, len) = (RAM_CHUNK as u64 - 512, 1024);
        let atomic = Request::Write {
            offset,
            len: 1024,
            buffer: Buffer::zeroed(1024),
            fua: false,
            atomic: true,
        };
        let unmap = Request::Unmap {
            extents: vec![Extent { offset, len }],
        };
        for change in [write(offset, &[0; 1024], false), atomic, unmap] {
            let disk = RamDisk::new(1 << 20, 512, CacheMode::None).unwrap();
            let mut parts = Vec::new();
            assert!(
                !disk.read_shared(Extent { offset, len }, &mut parts),
                "a hole"
            );
            let mut data = fill(1, 2048);
            disk.shared.run(write(offset, &data, false)).unwrap();
            assert!(disk.read_shared(Extent { offset, len }, &mut parts));
            disk.shared.run(change).unwrap();
            let shared = parts
                .into_iter()
                .flat_map(|(memory, range)| memory[range].to_vec());
            assert_eq!(shared.collect::<Vec<_>>(), data[..1024]);
            let Ok(Reply::Read(after)) = disk.shared.run(read(offset, 2048)) else {
                panic!("the read failed");
            };
            data[..1024].fill(0);
            assert_eq!(after.to_vec(), data);
            let shares = |_: &u64| disk.read_shared(Extent { offset, len }, &mut Vec::new());
            assert_eq!((0..=UNSHARED_READS).find(shares), Some(UNSHARED_READS));
        }
    }
}
