//! Blocking access to the stored bytes of an open device, for snapshots and rollback.
//!
//! Reads use the device's own descriptor, so they never mix the page cache with direct writes. Changes use a second,
//! buffered descriptor; the caller must keep all other I/O away until it has synced them.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::sync::Arc;

use ring::Buffer;
use rustix::fs::{Advice, FallocateFlags};

use super::transfer::widened;
use super::{Core, Kind};
use crate::folder::local_file::{self, LocalFile};
use crate::folder::{File, ioctl};

#[derive(Debug)]
pub(crate) struct StoredData(pub(super) Arc<Core>);

impl StoredData {
    fn is_image(&self) -> bool {
        matches!(self.0.traits.kind, Kind::Image { .. })
    }

    fn writer(&self) -> io::Result<LocalFile> {
        if self.0.traits.read_only {
            return Err(io::Error::other("the device is read-only"));
        }
        let path = format!("/proc/self/fd/{}", self.0.file.as_raw_fd());
        std::fs::File::options()
            .write(true)
            .open(path)
            .map(LocalFile)
    }

    fn read_exactly(&self, buffer: &mut [u8], offset: u64, needed: usize) -> io::Result<()> {
        let mut done = 0;
        while done < needed {
            match rustix::io::retry_on_intr(|| {
                rustix::io::pread(self, &mut buffer[done..], offset + done as u64)
            })? {
                0 => return Err(local_file::truncated()),
                count => done += count,
            }
        }
        (self.0.health.check_reply()).map_err(|error| io::Error::other(error.to_string()))
    }
}

impl AsFd for StoredData {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.file.as_fd()
    }
}

impl File for StoredData {
    fn size(&self) -> io::Result<u64> {
        Ok(self.0.geometry().bytes())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        if let Some(trouble) = self.0.health.trouble() {
            return Err(io::Error::other(trouble.to_string()));
        }
        let len = buffer.len();
        let Some(alignment) = self.0.entrance.generation().direct().filter(|_| len > 0) else {
            return self.read_exactly(buffer, offset, len);
        };
        let (start, end) = widened(offset, len as u64, alignment.into());
        let index = |at: u64| usize::try_from(at - start).map_err(io::Error::other);
        let (skip, total) = (index(offset)?, index(end)?);
        let mut aligned = Buffer::zeroed(total);
        self.read_exactly(&mut aligned[..total], start, skip + len)?;
        buffer.copy_from_slice(&aligned[skip..skip + len]);
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.writer()?.write_at(bytes, offset)
    }

    fn zero(&self, offset: u64, len: u64) -> io::Result<()> {
        self.0.unreserve(offset, len);
        let mode = if self.0.traits.thin {
            FallocateFlags::PUNCH_HOLE
        } else {
            FallocateFlags::ZERO_RANGE
        };
        self.writer()?.zero_with(mode, offset, len)
    }

    fn clone_range(&self, source: &dyn File, offset: u64, len: u64) -> io::Result<()> {
        self.0.unreserve(offset, len);
        self.writer()?.clone_range(source, offset, len)?;
        if self.0.traits.kind == (Kind::Image { preallocated: true }) {
            // Allocates the holes that came from `source`. The data is correct without that.
            rustix::fs::fallocate(self, FallocateFlags::KEEP_SIZE, offset, len).ok();
        }
        Ok(())
    }

    fn seek_data(&self, offset: u64) -> io::Result<Option<u64>> {
        match self.is_image() {
            true => local_file::seek_data(self.as_fd(), offset, self.size()?),
            false => Ok((offset < self.size()?).then_some(offset)),
        }
    }

    fn seek_hole(&self, offset: u64) -> io::Result<u64> {
        match self.is_image() {
            true => local_file::seek_hole(self.as_fd(), offset, self.size()?),
            false => self.size(),
        }
    }

    fn extents(&self) -> Option<u64> {
        ioctl::count_extents(self.as_fd())
    }

    fn set_len(&self, _len: u64) -> io::Result<()> {
        Err(io::Error::other(
            "only a settings change can resize a device",
        ))
    }

    fn sync(&self) -> io::Result<()> {
        self.0.flush_blocking().map_err(io::Error::other)?;
        if self.0.entrance.generation().direct().is_some() {
            rustix::fs::fadvise(self, 0, None, Advice::DontNeed).ok();
        }
        Ok(())
    }
}
