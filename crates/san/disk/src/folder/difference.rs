//! Compares where two files have their blocks, without reading data.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;

use rustix::fs::{Mode, OFlags};

use super::ioctl::{Extent, extents};

/// `FIEMAP_EXTENT_SHARED`
const SHARED: u32 = 0x2000;

/// The blocks of one file that another lacks at the same offsets.
#[derive(Clone, Copy, Debug, Default)]
pub struct Difference {
    /// Bytes that the other file does not share by a reflink.
    pub unshared: u64,
    /// Bytes where the other file has a hole.
    pub over_holes: u64,
    offset: u64,
}

impl Difference {
    /// Continues the comparison while `proceed` is true, and returns whether it is complete.
    ///
    /// # Errors
    /// A file is missing, or its file system reports no extents.
    pub fn measure(
        &mut self,
        file: &Path,
        other: &Path,
        proceed: &dyn Fn() -> bool,
    ) -> io::Result<bool> {
        let (mut file, mut other) = (Cursor::open(file)?, Cursor::open(other)?);
        while let Some(own) = file.after(self.offset)? {
            if !proceed() {
                return Ok(false);
            }
            let (start, mut end) = (self.offset.max(own.logical), own.logical + own.len);
            match other.after(start)? {
                Some(theirs) if theirs.logical <= start => {
                    end = end.min(theirs.logical + theirs.len);
                    let position = |extent: Extent| extent.physical.wrapping_sub(extent.logical);
                    if own.flags & SHARED == 0 || position(own) != position(theirs) {
                        self.unshared += end - start;
                    }
                }
                later => {
                    end = later.map_or(end, |theirs| end.min(theirs.logical));
                    self.unshared += end - start;
                    self.over_holes += end - start;
                }
            }
            self.offset = end;
        }
        Ok(true)
    }
}

struct Cursor {
    file: File,
    ahead: VecDeque<Extent>,
}

impl Cursor {
    fn open(path: &Path) -> io::Result<Self> {
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        Ok(Self {
            file: rustix::fs::open(path, flags, Mode::empty())?.into(),
            ahead: VecDeque::new(),
        })
    }

    /// The first extent that ends after `offset`.
    fn after(&mut self, offset: u64) -> io::Result<Option<Extent>> {
        let is_behind = |extent: &Extent| extent.logical + extent.len <= offset;
        while self.ahead.front().is_some_and(is_behind) {
            self.ahead.pop_front();
        }
        if self.ahead.is_empty() {
            self.ahead.extend(
                extents(self.file.as_fd(), offset)?
                    .into_iter()
                    .filter(|extent| !is_behind(extent)),
            );
        }
        Ok(self.ahead.front().copied())
    }
}
