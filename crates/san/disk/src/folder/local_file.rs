//! [`File`] for a file descriptor with buffered I/O.

use std::any::Any;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::FileExt;
use std::{fs, io};

use rustix::fs::{Advice, FallocateFlags, IFlags, SeekFrom};
use rustix::io::Errno;

use super::{File, ioctl};
use crate::file::{StoredData, zfs};

/// Writeback starts after each run of this size, so that a long copy does not pile up dirty pages.
const WRITEBACK_BYTES: u64 = 4 << 20;
const BLOCK: usize = 64 << 10;
static ZEROS: [u8; BLOCK] = [0; BLOCK];

#[derive(Debug)]
pub(crate) struct LocalFile(pub(crate) fs::File);

impl LocalFile {
    /// Copies the no-copy-on-write attribute to this empty file; btrfs refuses reflinks if the attribute differs.
    pub(crate) fn match_attributes(&self, source: &dyn File) {
        let wanted = descriptor(source)
            .ok()
            .and_then(|source| rustix::fs::ioctl_getflags(source).ok());
        if let (Some(wanted), Ok(own)) = (wanted, rustix::fs::ioctl_getflags(&self.0))
            && (wanted ^ own).contains(IFlags::NOCOW)
        {
            rustix::fs::ioctl_setflags(&self.0, own ^ IFlags::NOCOW).ok();
        }
    }

    /// Zeroes a range with `fallocate`, or by writing if the mode or the alignment is not supported.
    pub(crate) fn zero_with(&self, mode: FallocateFlags, offset: u64, len: u64) -> io::Result<()> {
        match rustix::fs::fallocate(&self.0, mode | FallocateFlags::KEEP_SIZE, offset, len) {
            Err(Errno::OPNOTSUPP | Errno::INVAL) => {}
            result => return Ok(result?),
        }
        (0..len).step_by(BLOCK).try_for_each(|done| {
            let rest = usize::try_from(len - done).unwrap_or(BLOCK);
            self.write_at(&ZEROS[..rest.min(BLOCK)], offset + done)
        })
    }
}

impl File for LocalFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.0
            .read_exact_at(buffer, offset)
            .map_err(|error| match error.kind() {
                io::ErrorKind::UnexpectedEof => truncated(),
                _ => error,
            })
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)?;
        let end = offset + bytes.len() as u64;
        if end.is_multiple_of(WRITEBACK_BYTES) {
            let (start, len) = (
                end.saturating_sub(WRITEBACK_BYTES),
                std::num::NonZero::new(WRITEBACK_BYTES),
            );
            rustix::fs::fadvise(&self.0, start, len, Advice::DontNeed).ok();
        }
        Ok(())
    }

    fn zero(&self, offset: u64, len: u64) -> io::Result<()> {
        self.zero_with(FallocateFlags::PUNCH_HOLE, offset, len)
    }

    fn clone_range(&self, source: &dyn File, offset: u64, len: u64) -> io::Result<()> {
        match len {
            0 => Ok(()),
            _ => ioctl::clone_range(self.0.as_fd(), descriptor(source)?, offset, len),
        }
    }

    fn seek_data(&self, offset: u64) -> io::Result<Option<u64>> {
        seek_data(self.0.as_fd(), offset, self.size()?)
    }

    fn seek_hole(&self, offset: u64) -> io::Result<u64> {
        seek_hole(self.0.as_fd(), offset, self.size()?)
    }

    fn extents(&self) -> Option<u64> {
        ioctl::count_extents(self.0.as_fd())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync_data()
    }
}

pub(super) fn descriptor(file: &dyn File) -> io::Result<BorrowedFd<'_>> {
    let file: &dyn Any = file;
    let local = file.downcast_ref::<LocalFile>().map(|file| file.0.as_fd());
    let stored = || file.downcast_ref::<StoredData>().map(AsFd::as_fd);
    local
        .or_else(stored)
        .ok_or_else(|| io::ErrorKind::Unsupported.into())
}

pub(crate) fn truncated() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "the file was truncated")
}

/// [`File::seek_data`] for a regular file of at least `size` bytes.
pub(crate) fn seek_data(file: BorrowedFd<'_>, offset: u64, size: u64) -> io::Result<Option<u64>> {
    if offset >= size || hides_holes(file) {
        return Ok((offset < size).then_some(offset));
    }
    match rustix::fs::seek(file, SeekFrom::Data(offset)) {
        Err(Errno::NXIO) if rustix::fs::seek(file, SeekFrom::End(0))? < size => Err(truncated()),
        Err(Errno::NXIO) => Ok(None),
        found => Ok(Some(found?).filter(|found| *found < size)),
    }
}

/// [`File::seek_hole`] for a regular file of at least `size` bytes.
pub(crate) fn seek_hole(file: BorrowedFd<'_>, offset: u64, size: u64) -> io::Result<u64> {
    if offset >= size || hides_holes(file) {
        return Ok(size);
    }
    Ok(rustix::fs::seek(file, SeekFrom::Hole(offset))?.min(size))
}

fn hides_holes(file: BorrowedFd<'_>) -> bool {
    zfs::holds(file) && zfs::is_uncommitted(file)
}
