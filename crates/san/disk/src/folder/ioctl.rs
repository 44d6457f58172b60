//! The file system calls that `rustix` lacks: `FICLONERANGE`, `FS_IOC_FIEMAP`, and fanotify with file handles.

#![expect(unsafe_code, reason = "no safe wrapper exists for these calls")]

use std::ffi::CStr;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd};

use nix::errno::Errno;
use nix::libc;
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

/// A non-blocking fanotify group that reports file handles. It needs no privileges since Linux 5.13.
pub(crate) fn fanotify_group() -> io::Result<OwnedFd> {
    let flags = libc::FAN_CLOEXEC | libc::FAN_NONBLOCK | libc::FAN_REPORT_FID;
    // SAFETY: The call takes no pointers.
    let group = Errno::result(unsafe { libc::fanotify_init(flags, 0) })?;
    // SAFETY: The descriptor is new and has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(group) })
}

/// Makes a group report the `events` of a file.
pub(crate) fn fanotify_mark(group: BorrowedFd<'_>, path: &CStr, events: u64) -> io::Result<()> {
    let (group, path) = (group.as_raw_fd(), path.as_ptr());
    // SAFETY: `path` is a terminated string that outlives the call.
    Errno::result(unsafe {
        libc::fanotify_mark(group, libc::FAN_MARK_ADD, events, libc::AT_FDCWD, path)
    })?;
    Ok(())
}

/// The handle by which fanotify reports a file.
pub(crate) fn file_handle(path: &CStr) -> io::Result<Vec<u8>> {
    /// Linux 6.5: also return a handle that cannot open the file.
    const AT_HANDLE_FID: i32 = 0x200;
    /// `struct file_handle` of `fcntl.h`: the length, the type and the bytes.
    #[repr(C)]
    struct Handle(u32, i32, [u8; 128]);
    let get = |flags: i32| {
        let (mut handle, mut mount) = (Handle(128, 0, [0; 128]), 0_i32);
        // SAFETY: All pointers outlive the call, and `handle` has room for the length that it states.
        let result = unsafe {
            libc::syscall(
                libc::SYS_name_to_handle_at,
                libc::AT_FDCWD,
                path.as_ptr(),
                &raw mut handle,
                &raw mut mount,
                flags | libc::AT_SYMLINK_FOLLOW,
            )
        };
        Errno::result(result).map(|_| handle.2.into_iter().take(handle.0 as usize).collect())
    };
    Ok(get(AT_HANDLE_FID).or_else(|_| get(0))?)
}
