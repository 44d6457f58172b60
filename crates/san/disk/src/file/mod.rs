//! The engine under image files, block devices and ISO images: everything behind a descriptor.
//!
//! | mode | I/O | a write | flush | volatile |
//! |---|---|---|---|---|
//! | none | direct | direct; FUA is the drive's, or adds `fdatasync` | `fdatasync` | yes (block: as the drive says) |
//! | write-through | buffered | page cache, then `fdatasync` | `fdatasync` | no |
//! | write-back | buffered | page cache, space first; FUA adds `fdatasync` | `fdatasync` | yes |
//!
//! **One descriptor.** All input and output of a device goes through the descriptor that holds its
//! lock or claim. The kernel keeps that one for every request it has, so a process that is killed,
//! or a shard that is given up, leaves the device claimed until its last write has ended: nobody opens
//! it before, and no old write lands over a newer one.
//!
//! **Generations.** What the mode means for the descriptor is one immutable [`Generation`]; an
//! operation enters it and stays to its end. A mode change first makes most of the data stable,
//! then holds operations that come, waits for those inside and for the kernel, makes the rest
//! stable, drops the cached pages where direct I/O begins or ends, switches direct I/O, publishes
//! the new generation, and lets the held go on. So direct and cached I/O never meet on a page:
//! there a cached neighbour would be written back from an old copy, or a sector read for a small
//! block would be. Where the old ones do not end, or the sync does not, within
//! [`crate::limits::MODE_DRAIN_SECONDS`], the change fails, the old mode stays, and the held go on
//! in it. So it is where whoever asked gives up ([`Wanted`]): the change is taken when nothing that
//! waits for a disk is left to be done, and before anything shows.
//!
//! **Direct I/O on coarser alignment** (512-byte blocks over 4 KiB sectors): misaligned ends are
//! read, changed and written back by direct I/O, too, and while that is so every write
//! holds its aligned range alone (one table for all shards). There is never buffered I/O beside
//! direct, so there are no two caches to keep coherent.
//!
//! **A flush never lies.** The kernel reports a lost write once per descriptor. So syncs on one
//! descriptor run one at a time (those that waited share the next one), the first failure is kept,
//! and every later flush and durable write fails until the device is opened again; so it does once syncs may have
//! been told what nobody heard (see `sync`).
//!
//! **What waits is bounded.** Under write-back so many bytes may be in the page cache alone as the device's
//! limit says, and as the disk makes stable within seconds; from half of that on they are written out, and
//! writes are slowed (see `dirty`). Reads that the
//! page cache serves do not wait at all (see `reads`).
//!
//! **Atomic writes** are made whole by a journal beside the device, which no other operation knows of (see
//! `atomic`).
//!
//! **A file truncated under us** shows as a short read, or as a length check in a flush; the device
//! is then [`DiskError::Gone`] until it is opened again. Zeros are never made up.

mod aside;
mod atomic;
mod blank;
mod dirty;
mod entrance;
mod errors;
mod generation;
mod health;
mod journal;
mod mode;
mod reads;
mod reserve;
mod space;
mod stored;
mod sync;
mod transfer;
mod turn;
mod zero;
pub(crate) mod zfs;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use ring::{DiskLoad, Fd, Io, Op, Outcome};

pub(crate) use generation::{Generation, Plan, reopen};
pub(crate) use journal::Layout;
pub(crate) use mode::{now, prepare_write_back};
pub(crate) use reserve::Reserve;
pub(crate) use stored::StoredData;
pub(crate) use sync::Witnesses;
pub(crate) use zero::Method;

use crate::error::DeviceError;
use crate::file_id::FileId;
use crate::gate::RangeLock;
use crate::maintenance::{CacheFigures, FileMaintenance, Space, Stamp};
use crate::request::{
    CacheMode, Disk, DiskError, Execution, Extent, Features, Geometry, Reply, Request,
};
use crate::wanted::Wanted;
use crate::write_watch::WriteWatch;

/// What differs between the users of the engine, fixed when the device is opened.
#[derive(Debug)]
pub(crate) struct Traits {
    pub(crate) path: PathBuf,
    /// Of a file: what is at `path` may be another one by now.
    pub(crate) id: Option<FileId>,
    /// The stamp of an image before it was opened.
    pub(crate) stamp: Option<Stamp>,
    pub(crate) kind: Kind,
    pub(crate) block_size: u32,
    pub(crate) physical_block_size: u32,
    pub(crate) thin: bool,
    pub(crate) unmap_granularity: u32,
    pub(crate) read_only: bool,
    pub(crate) rotational: bool,
    pub(crate) on_zfs: bool,
    /// A direct `RWF_DSYNC` write needs no cache flush, so it has no sync to share.
    pub(crate) native_fua: bool,
    /// Zero bytes told behind the file's own end (an ISO image that ends inside a block).
    pub(crate) padding: u64,
    /// Zeroing by the kernel wants multiples of this many bytes.
    pub(crate) zero_alignment: u32,
    /// Direct-I/O alignment that takes the place of what the kernel tells.
    pub(crate) direct_alignment: Option<u32>,
}

/// Who uses the engine.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Kind {
    Image { preallocated: bool },
    Block { drive_cache: bool },
    Iso,
}

/// Everything an operation needs; shared by all shards.
#[derive(Debug)]
pub(crate) struct Core {
    pub(crate) traits: Traits,
    /// Holds the lock or claim, and all input and output goes through it: what a process that was
    /// killed left to the kernel keeps the claim until it has ended.
    pub(crate) file: Fd,
    pub(crate) witnesses: Witnesses,
    pub(crate) bytes: AtomicU64,
    entrance: entrance::Entrance,
    ranges: RangeLock,
    /// Images that are not fully allocated reserve space before a write-back write.
    reserve: Option<Reserve>,
    syncs: Arc<sync::Syncs>,
    reads: reads::Reads,
    load: Arc<DiskLoad>,
    health: health::Health,
    journal: journal::Journal,
    unmap_method: zero::MethodCell,
    zero_method: zero::MethodCell,
    /// One control-plane change at a time.
    change: Mutex<mode::Change>,
    notes: Mutex<Vec<String>>,
}

/// A device behind a descriptor.
#[derive(Debug)]
pub(crate) struct FileDisk {
    core: Arc<Core>,
}

/// What [`FileDisk::new`] starts from.
#[derive(Debug)]
pub(crate) struct Parts {
    pub(crate) traits: Traits,
    pub(crate) file: Fd,
    pub(crate) witnesses: Witnesses,
    pub(crate) bytes: u64,
    pub(crate) generation: Generation,
    pub(crate) reserve: Option<Reserve>,
    pub(crate) unmap: Method,
    pub(crate) zero: Method,
    pub(crate) notes: Vec<String>,
}

impl FileDisk {
    pub(crate) fn new(parts: Parts) -> Self {
        if let Some(reserve) = &parts.reserve {
            reserve.prepare(&parts.generation, parts.bytes);
        }
        let core = Core {
            load: DiskLoad::of(&parts.file),
            traits: parts.traits,
            file: parts.file,
            witnesses: parts.witnesses,
            bytes: AtomicU64::new(parts.bytes),
            entrance: entrance::Entrance::new(parts.generation),
            ranges: RangeLock::default(),
            reserve: parts.reserve,
            syncs: Arc::default(),
            reads: reads::Reads::default(),
            health: health::Health::default(),
            journal: journal::Journal::default(),
            unmap_method: zero::MethodCell::new(parts.unmap),
            zero_method: zero::MethodCell::new(parts.zero),
            change: Mutex::default(),
            notes: Mutex::new(parts.notes),
        };
        Self {
            core: Arc::new(core),
        }
    }

    /// To be called once for a device that others may have written to.
    pub(crate) fn write_out_rest(&self) {
        self.core.write_out_rest();
    }

    #[cfg(test)]
    pub(crate) fn core(&self) -> &Arc<Core> {
        &self.core
    }
}

impl Core {
    /// For an operation: it has the descriptor until the kernel is done.
    fn file(&self) -> Fd {
        Arc::clone(&self.file)
    }

    fn geometry(&self) -> Geometry {
        Geometry {
            block_size: self.traits.block_size,
            physical_block_size: self.traits.physical_block_size,
            blocks: self.bytes.load(Ordering::Acquire) / u64::from(self.traits.block_size),
        }
    }

    /// Operations that a mode change holds; `None` while there is none.
    #[cfg(test)]
    pub(crate) fn held(&self) -> Option<usize> {
        self.entrance.held()
    }

    /// Syncs given to the kernel by shards so far.
    #[cfg(test)]
    pub(crate) fn syncs_started(&self) -> u64 {
        self.syncs.started()
    }

    /// As if a sync were running, until it is dropped.
    #[cfg(test)]
    pub(crate) fn hold_syncs(&self) -> turn::Turn<'_> {
        self.syncs.hold()
    }

    /// No blocking sync begins until this is dropped.
    #[cfg(test)]
    pub(crate) fn hold_blocking_syncs(&self) -> parking_lot::MutexGuard<'_, ()> {
        self.syncs.hold_blocking()
    }

    /// Flushes that wait for the running sync.
    #[cfg(test)]
    pub(crate) fn syncs_waiting(&self) -> usize {
        self.syncs.waiting()
    }

    /// Remembers that the file lost bytes; nothing is served any more.
    fn lost(&self) -> DiskError {
        self.health.lose();
        DiskError::Gone
    }

    async fn run(&self, io: &Io, request: Request) -> Result<Reply, DiskError> {
        self.geometry().check(&request)?;
        self.health.check(&request)?;
        let changes = matches!(
            request,
            Request::Write { .. } | Request::Unmap { .. } | Request::Zero { .. }
        );
        if changes && self.traits.read_only {
            return Err(DiskError::ReadOnly);
        }
        let files = self.entrance.enter().await;
        match request {
            Request::Read {
                offset,
                len,
                buffer,
            } => self
                .read(io, &files, offset, len, buffer)
                .await
                .map(Reply::Read),
            Request::Write {
                offset,
                len,
                buffer,
                atomic: true,
                ..
            } => self
                .write_atomic(io, &files, offset, len, buffer)
                .await
                .map(Reply::Written),
            Request::Write {
                offset,
                len,
                buffer,
                fua,
                atomic: false,
            } => self
                .write(io, &files, offset, len, buffer, fua)
                .await
                .map(Reply::Written),
            Request::Flush => self.flush(io).await.map(|()| Reply::Done),
            Request::Unmap { extents } => {
                self.unmap(io, &files, &extents).await.map(|()| Reply::Done)
            }
            Request::Zero {
                offset,
                len,
                unmap,
                fua,
            } => self
                .zero(io, &files, offset, len, unmap, fua)
                .await
                .map(|()| Reply::Done),
            Request::Status { offset } => self.status(io, offset).await,
        }
    }

    /// Only image files tell holes from data.
    async fn status(&self, io: &Io, offset: u64) -> Result<Reply, DiskError> {
        let block = u64::from(self.traits.block_size);
        let rest = self.geometry().bytes() - offset;
        if !matches!(self.traits.kind, Kind::Image { .. }) {
            return Ok(Reply::Status {
                mapped: true,
                len: rest,
            });
        }
        // "Mapped" is always a safe answer.
        if self.traits.on_zfs && zfs::is_uncommitted(&*self.file) {
            let len = rest.min(zfs::UNSEEN_BYTES);
            return Ok(Reply::Status { mapped: true, len });
        }
        let outcome = io
            .run(Op::Extent {
                file: self.file(),
                offset,
            })
            .await;
        let (data, end) = match outcome {
            Outcome::Extent(Ok(found)) => found,
            Outcome::Extent(Err(error)) => return Err(errors::translate(&error, offset)),
            _ => return Err(DiskError::Unsupported),
        };
        let run = end.saturating_sub(offset).min(rest);
        // A block that is partly data is mapped; a hole counts in whole blocks.
        let whole = run / block * block;
        Ok(match (data, whole) {
            (false, 1..) => Reply::Status {
                mapped: false,
                len: whole,
            },
            (false, 0) => Reply::Status {
                mapped: true,
                len: block,
            },
            (true, _) => Reply::Status {
                mapped: true,
                len: run.next_multiple_of(block).clamp(block, rest),
            },
        })
    }
}

impl Disk for FileDisk {
    fn geometry(&self) -> Geometry {
        self.core.geometry()
    }

    fn features(&self) -> Features {
        let traits = &self.core.traits;
        Features {
            thin: traits.thin && self.core.unmap_method.get() == Method::Punch,
            unmap_granularity: traits.unmap_granularity,
            read_only: traits.read_only,
            rotational: traits.rotational,
            volatile_cache: self.core.entrance.generation().volatile(traits),
            atomic: self.core.atomic(),
        }
    }

    fn cache_mode(&self) -> CacheMode {
        self.core.entrance.generation().mode()
    }

    fn execute(&self, io: &Io, request: Request) -> Execution {
        let (core, io) = (Arc::clone(&self.core), io.clone());
        Box::pin(async move {
            let reply = core.run(&io, request).await?;
            core.health.check_reply().map(|()| reply)
        })
    }

    fn at_once(&self, request: Request) -> Result<Result<Reply, DiskError>, Request> {
        self.core.read_at_once(request)
    }

    fn notes(&self) -> Vec<String> {
        let mut notes = self.core.notes.lock().clone();
        notes.extend(self.core.entrance.generation().note());
        let fenced = self.core.health.fenced().into_iter().map(|fence| {
            let path = self.core.traits.path.display();
            let Extent { offset, len } = fence.extent;
            let barred = if fence.is_whole { "written" } else { "used" };
            format!(
                "{path}: an atomic write could not be completed or rolled back, so {len} bytes at offset {offset} \
                 cannot be {barred}. Check the disks that hold the device and its journal, then load the device"
            )
        });
        notes.extend(fenced);
        notes
    }

    fn broken(&self) -> Option<DiskError> {
        match self.core.health.trouble() {
            Some(DiskError::Gone) => Some(DiskError::Gone),
            // Data that may be lost is worse than what cannot be used.
            fenced => self.core.syncs.verdict().err().or(fenced),
        }
    }

    fn maintenance(&self) -> Option<&dyn FileMaintenance> {
        Some(self)
    }

    fn set_cache_mode(&self, mode: CacheMode, wanted: &Wanted) -> Result<(), DeviceError> {
        self.core.set_cache_mode(mode, wanted)
    }

    fn grow(&self, bytes: Option<u64>) -> Result<Geometry, DeviceError> {
        match self.core.traits.kind {
            Kind::Image { preallocated } => self.core.grow_image(bytes, preallocated),
            Kind::Block { .. } => self.core.grow_block(bytes),
            // A medium is what it was when it was loaded.
            Kind::Iso if bytes.is_none() => Ok(self.geometry()),
            Kind::Iso => Err(DeviceError::Unsupported {
                what: format!("the ISO image {}", self.core.traits.path.display()),
                verb: "be resized",
            }),
        }
    }

    fn is_blank(&self) -> Result<bool, DeviceError> {
        self.core.is_blank()
    }

    fn flush_blocking(&self) -> Result<(), DeviceError> {
        self.core.flush_blocking()
    }
}

impl FileMaintenance for FileDisk {
    fn file(&self) -> Option<FileId> {
        self.core.traits.id
    }

    fn stored_data(&self) -> Option<Arc<dyn crate::folder::File>> {
        Some(Arc::new(StoredData(Arc::clone(&self.core))))
    }

    fn is_deleted(&self) -> bool {
        rustix::fs::fstat(&self.core.file).is_ok_and(|file| file.st_nlink == 0)
    }

    fn abandon(&self) {
        self.core.health.lose();
    }

    fn guard(&self, is_lost: crate::LossCheck) {
        self.core.health.is_lost.get_or_init(|| is_lost);
    }

    fn watch_writes(&self) -> Option<std::io::Result<WriteWatch>> {
        Some(WriteWatch::of(std::os::fd::AsFd::as_fd(&self.core.file)))
    }

    fn stamp_at_open(&self) -> Option<Stamp> {
        self.core.traits.stamp
    }

    fn stamp(&self) -> Option<Stamp> {
        self.core.traits.stamp?;
        Some(Stamp::of(&rustix::fs::fstat(&self.core.file).ok()?))
    }

    fn cached(&self) -> CacheFigures {
        let (dirty, reads) = (&self.core.syncs.dirty, &self.core.reads);
        CacheFigures {
            dirty: dirty.bytes(),
            limit: dirty.limit(),
            hits: reads.hits(),
            misses: reads.misses(),
        }
    }

    fn space(&self) -> Option<Space> {
        self.core.space()
    }

    fn set_cache_limit(&self, bytes: u64) {
        self.core.syncs.dirty.set_limit(bytes);
    }

    fn use_journal(&self, path: &Path) -> Result<(), DeviceError> {
        self.core.use_journal(path)
    }

    fn wipe_journal(&self) -> Result<(), DeviceError> {
        self.core.wipe_journal()
    }

    fn sync_ahead(&self, mode: CacheMode) -> Result<(), DeviceError> {
        self.core.sync_ahead(mode)
    }
}
