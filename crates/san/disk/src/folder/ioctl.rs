//! The file ioctls that `rustix` lacks: `FICLONERANGE` and `FS_IOC_FIEMAP`.

#![expect(unsafe_code, reason = "no safe wrapper exists for these ioctls")]

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

use rustix::ioctl::{Opcode, Setter, Updater, ioctl, opcode};

/// `struct file_clone_range` of `linux/fs.h`.
#[repr(C)]
struct CloneRange {
    source: i64,
    source_offset: u64,
    len: u64,
    offset: u64,
}

/// `struct fiemap` of `linux/fiemap.h`, without room for extents.
#[derive(Default)]
#[repr(C)]
struct ExtentMap {
    start: u64,
    len: u64,
    flags: u32,
    mapped: u32,
    capacity: u32,
    reserved: u32,
}

const FICLONERANGE: Opcode = opcode::write::<CloneRange>(0x94, 13);
const FS_IOC_FIEMAP: Opcode = opcode::read_write::<ExtentMap>(b'f', 11);

/// Reflinks a range to the same offset of `file`. A `len` of 0 means up to the end of `source`.
pub(super) fn clone_range(
    file: BorrowedFd<'_>,
    source: BorrowedFd<'_>,
    offset: u64,
    len: u64,
) -> io::Result<()> {
    let range = CloneRange {
        source: source.as_raw_fd().into(),
        source_offset: offset,
        len,
        offset,
    };
    // SAFETY: `CloneRange` has the layout that this opcode reads, and `source` stays open during the call.
    Ok(unsafe { ioctl(file, Setter::<FICLONERANGE, _>::new(range)) }?)
}

pub(crate) fn count_extents(file: BorrowedFd<'_>) -> Option<u64> {
    let mut map = ExtentMap {
        len: u64::MAX,
        ..ExtentMap::default()
    };
    // SAFETY: `ExtentMap` has the layout of this opcode. With a capacity of 0 the kernel writes nothing behind it.
    unsafe { ioctl(file, Updater::<FS_IOC_FIEMAP, _>::new(&mut map)) }.ok()?;
    Some(map.mapped.into())
}

/// `struct fiemap_extent` of `linux/fiemap.h`.
#[derive(Clone, Copy, Default)]
#[repr(C)]
pub(super) struct Extent {
    pub(super) logical: u64,
    pub(super) physical: u64,
    pub(super) len: u64,
    reserved: [u64; 2],
    pub(super) flags: u32,
    padding: [u32; 3],
}

/// The next extents that end after `start`. Empty at the end of the file.
pub(super) fn extents(file: BorrowedFd<'_>, start: u64) -> io::Result<Vec<Extent>> {
    const CAPACITY: u32 = 256;
    #[repr(C)]
    struct Request(ExtentMap, [Extent; CAPACITY as usize]);
    let header = ExtentMap {
        start,
        len: u64::MAX - start,
        capacity: CAPACITY,
        ..ExtentMap::default()
    };
    let mut request = Request(header, [Extent::default(); CAPACITY as usize]);
    // SAFETY: `Request` is the header of this opcode, followed by as many extents as the header allows.
    unsafe { ioctl(file, Updater::<FS_IOC_FIEMAP, _>::new(&mut request)) }?;
    Ok(request
        .1
        .into_iter()
        .take(request.0.mapped as usize)
        .collect())
}
