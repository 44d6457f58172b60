//! What is exported.

use std::future::Future;
use std::ops::Range;

use ring::{Buffer, SharedBuffer};

use crate::LocalTask;

/// Size and abilities of a volume. They may change while it is exported (it grew).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Shape {
    /// Size in bytes, a multiple of `block`.
    pub size: u64,
    /// Logical block in bytes (a power of two, 512 to 65,536): every offset and length is a
    /// multiple of it.
    pub block: u32,
    /// Physical block in bytes: what is good to align to.
    pub physical_block: u32,
    /// Bytes of one read or write at most; at least 64 KiB.
    pub transfer_max: u32,
    /// Whether every change is refused.
    pub read_only: bool,
    /// Whether [`Volume::discard`] does anything.
    pub discard: bool,
    /// Whether acknowledged writes may be lost with power until [`Volume::flush`].
    pub volatile_cache: bool,
    /// Whether seeks cost time.
    pub rotational: bool,
}

/// One run of blocks in the same state.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Extent {
    /// Length in bytes, a multiple of the block, not zero.
    pub len: u64,
    /// Whether space is allocated.
    pub allocated: bool,
    /// Whether it reads as zeros for certain.
    pub zero: bool,
}

/// Why an operation failed. Nothing is known of its range afterwards, unless the variant says so.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum VolumeError {
    /// A range outside the volume, not in whole blocks, empty or longer than
    /// [`Shape::transfer_max`]. Nothing was done.
    #[error("the I/O range is outside the disk, not block-aligned, or too long")]
    Range,
    /// The volume may not be written. Nothing was done.
    #[error("the disk is read-only")]
    ReadOnly,
    /// No space behind a thin volume.
    #[error("the storage that backs the disk is full")]
    NoSpace,
    /// Another host has taken the disk over: nothing is done by this handle any more.
    #[error("the disk was fenced: another host has taken it over")]
    Fenced,
    /// No path to the disk within the bound that was set.
    #[error("no path to the disk")]
    Unreachable,
    /// The medium failed.
    #[error("medium error on the disk")]
    Medium,
    /// Not done by this volume. Nothing was done.
    #[error("the disk does not support the operation")]
    Unsupported,
    /// Anything else that failed.
    #[error("I/O error on the disk")]
    Failed,
}

/// A block volume. All operations may run at once and may be given up (their future dropped) at any
/// time: what was begun ends by itself.
pub trait Volume: Send + Sync + 'static {
    /// Size and abilities now.
    fn shape(&self) -> Shape;

    /// Runs a task that uses this volume. A volume with its own I/O thread runs the task there, so that
    /// requests do not change threads. The default starts a thread, and needs a Tokio runtime.
    fn spawn_local(&self, task: LocalTask) {
        task.spawn_thread();
    }

    /// Reads `len` bytes at `offset`. The buffer has exactly that length.
    fn read(
        &self,
        offset: u64,
        len: u32,
    ) -> impl Future<Output = Result<Buffer, VolumeError>> + Send;

    /// Writes the whole of `data` at `offset`; stable before it ends where `fua`.
    fn write(
        &self,
        offset: u64,
        data: SharedBuffer,
        fua: bool,
    ) -> impl Future<Output = Result<(), VolumeError>> + Send;

    /// Makes every write that has ended stable, over whichever export it came.
    fn flush(&self) -> impl Future<Output = Result<(), VolumeError>> + Send;

    /// The range is not needed any more; what it reads as afterwards is undefined. May be of any
    /// length within the volume.
    fn discard(
        &self,
        offset: u64,
        len: u64,
    ) -> impl Future<Output = Result<(), VolumeError>> + Send;

    /// The range reads as zeros afterwards; space may be given back where `may_discard`. May be of
    /// any length within the volume. Where [`Shape::discard`] is set and `may_discard`, this is what
    /// a file system's discard becomes over a loop device, and should cost no more than one.
    fn write_zeroes(
        &self,
        offset: u64,
        len: u64,
        may_discard: bool,
        fua: bool,
    ) -> impl Future<Output = Result<(), VolumeError>> + Send;

    /// What is allocated from `offset`, for at most `len` bytes and at least one block; not more
    /// than `max` extents. A volume that cannot tell answers one allocated extent.
    fn extents(
        &self,
        offset: u64,
        len: u64,
        max: usize,
    ) -> impl Future<Output = Result<Vec<Extent>, VolumeError>> + Send;

    /// Names of the dirty bitmaps, which NBD offers as `qemu:dirty-bitmap:NAME`. The list never changes.
    fn dirty_bitmaps(&self) -> Vec<String> {
        Vec::new()
    }

    /// The first `max` dirty ranges that overlap `range`, in ascending order. `bitmap` is an index into
    /// [`Volume::dirty_bitmaps`]. Must not block.
    fn dirty(&self, _bitmap: usize, range: Range<u64>, _max: usize) -> Vec<Range<u64>> {
        vec![range]
    }
}
