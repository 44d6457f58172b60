//! An open file, or a member of an archive.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::SystemTime;

use rustix::fs::{MemfdFlags, SeekFrom, memfd_create, seek};

use crate::error::{COPY_AGAIN, Error, Result};
use crate::limits;

/// A named range of an open file.
#[derive(Clone, Debug)]
pub struct Input {
    /// File name, for messages and for references from an OVF descriptor. It is never opened.
    pub name: String,
    /// Length in bytes.
    pub len: u64,
    pub(crate) file: Arc<File>,
    pub(crate) offset: u64,
}

pub(crate) fn memory_file(content: &[u8]) -> Result<File> {
    let create = || {
        let mut file = File::from(memfd_create("image", MemfdFlags::CLOEXEC)?);
        file.write_all(content).map(|()| file)
    };
    create().map_err(|error| {
        Error::new(
            format!("cannot create a file in memory: {error}"),
            "try again",
        )
    })
}

impl Input {
    /// The first `len` bytes of a file.
    pub const fn new(name: String, file: Arc<File>, len: u64) -> Self {
        Self {
            name,
            len,
            file,
            offset: 0,
        }
    }

    /// The length and modification time of the whole file. Blocks.
    pub(crate) fn version(&self) -> Option<(u64, SystemTime)> {
        let metadata = self.file.metadata().ok()?;
        Some((metadata.len(), metadata.modified().ok()?))
    }

    pub(crate) fn ends_with(&self, suffix: &str) -> bool {
        self.name.to_lowercase().ends_with(suffix)
    }

    /// An error that starts with the file's name.
    pub(crate) fn refuse(&self, predicate: impl Display, next_step: impl Display) -> Error {
        Error::new(format!("{} {predicate}", self.name), next_step)
    }

    pub(crate) fn damaged(&self, why: impl Display) -> Error {
        self.refuse(format!("is damaged: {why}"), COPY_AGAIN)
    }

    pub(crate) fn truncated(&self, why: impl Display) -> Error {
        self.refuse(format!("is truncated: {why}"), COPY_AGAIN)
    }

    /// Checks that the file contains a range.
    pub(crate) fn require(&self, offset: u64, len: u64) -> Result<()> {
        match offset.saturating_add(len) {
            end if end <= self.len => Ok(()),
            end => Err(self.truncated(format!(
                "it has {} bytes, but needs at least {end}",
                self.len
            ))),
        }
    }

    pub(crate) fn read(&self, offset: u64, len: u64) -> Result<Vec<u8>> {
        self.require(offset, len)?;
        let len = usize::try_from(len)
            .ok()
            .filter(|_| len <= limits::TABLE_BYTES_MAX);
        let mut bytes =
            vec![0; len.ok_or_else(|| self.damaged("an allocation table is too large"))?];
        let read = self.file.read_exact_at(&mut bytes, self.offset + offset);
        read.map_err(|error| {
            self.refuse(
                format!("cannot be read: {error}"),
                "check the file and its storage",
            )
        })?;
        Ok(bytes)
    }

    /// Up to `len` bytes from the start.
    pub(crate) fn head(&self, len: u64) -> Result<Vec<u8>> {
        self.read(0, len.min(self.len))
    }

    pub(crate) fn text(&self) -> Result<String> {
        if self.len > limits::TEXT_BYTES_MAX {
            return Err(self.damaged(format!(
                "it has more than {} bytes of text",
                limits::TEXT_BYTES_MAX
            )));
        }
        let bytes = self.read(0, self.len)?;
        // Only descriptions are likely to be in a legacy code page.
        Ok(user_text::decode(&bytes)
            .unwrap_or_else(|_| String::from_utf8_lossy(&bytes))
            .into_owned())
    }
}

impl export::Image for Input {
    fn size(&self) -> u64 {
        self.len.next_multiple_of(512)
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let left = usize::try_from(self.len.saturating_sub(offset)).unwrap_or(usize::MAX);
        let (data, padding) = buffer.split_at_mut(left.min(buffer.len()));
        padding.fill(0);
        self.file.read_exact_at(data, self.offset + offset)
    }

    fn allocated(&self, range: Range<u64>, max: usize) -> io::Result<Vec<Range<u64>>> {
        let (mut found, mut at) = (Vec::new(), range.start);
        while at < range.end && found.len() < max {
            let data = match seek(&self.file, SeekFrom::Data(self.offset + at)) {
                Ok(start) => {
                    start - self.offset..seek(&self.file, SeekFrom::Hole(start))? - self.offset
                }
                Err(rustix::io::Errno::NXIO) => break,
                Err(_) => at..range.end,
            };
            at = data.end.next_multiple_of(512);
            found.extend((data.start < range.end).then_some(data.start / 512 * 512..at));
        }
        Ok(found)
    }

    fn dirty_bitmaps(&self) -> Vec<String> {
        Vec::new()
    }

    fn dirty(&self, _: usize, range: Range<u64>, _: usize) -> Vec<Range<u64>> {
        vec![range]
    }
}

/// The little-endian integer of `len` bytes at `offset`, or 0 beyond the end.
pub(crate) fn le(bytes: &[u8], offset: usize, len: usize) -> u64 {
    let field = bytes.get(offset..offset + len).unwrap_or_default();
    field
        .iter()
        .rfold(0, |value, byte| value << 8 | u64::from(*byte))
}

/// Like [`le`], but big-endian.
pub(crate) fn be(bytes: &[u8], offset: usize, len: usize) -> u64 {
    le(bytes, offset, len).swap_bytes() >> (64 - 8 * len)
}

/// The GUID in Microsoft's byte order at the start of `bytes`.
pub(crate) fn guid(bytes: &[u8]) -> u128 {
    let high = le(bytes, 0, 4) << 32 | le(bytes, 4, 2) << 16 | le(bytes, 6, 2);
    u128::from(high) << 64 | u128::from(be(bytes, 8, 8))
}

pub(crate) fn has_magic(bytes: &[u8], offset: usize, magic: &[u8]) -> bool {
    bytes
        .get(offset..)
        .is_some_and(|rest| rest.starts_with(magic))
}
