//! An open file, or a member of an archive.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{FileExt, FileTypeExt};
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use rustix::fs::{MemfdFlags, Mode, OFlags, SeekFrom, memfd_create, seek};

use crate::error::{COPY_AGAIN, Error, Result};
use crate::limits;

/// A named range of an open file.
#[derive(Clone, Debug)]
pub struct Input {
    /// File name, for messages and for references from other files. It is never opened.
    pub name: String,
    /// Its folder within the source, with `/` between the levels.
    pub directory: String,
    /// The file was found in a folder or archive, and need not be a disk image.
    pub optional: bool,
    /// Length in bytes.
    pub len: u64,
    /// The file that contains the range.
    pub file: Arc<File>,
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
            directory: String::new(),
            optional: false,
        }
    }

    /// A file in memory.
    ///
    /// # Errors
    /// The host is out of memory.
    pub fn of_bytes(name: &str, content: &[u8]) -> Result<Self> {
        Ok(Self::new(
            name.to_owned(),
            memory_file(content)?.into(),
            content.len() as u64,
        ))
    }

    /// Opens a client's file or block device.
    pub(crate) fn open(path: &Path) -> Result<Self> {
        let open = || {
            let kind = path.metadata()?.file_type();
            if !kind.is_file() && !kind.is_block_device() {
                return Err(io::Error::other("it is not a file"));
            }
            let mut file = File::open(path)?;
            let len = file.seek(io::SeekFrom::End(0))?;
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            Ok(Self::new(name.into_owned(), file.into(), len))
        };
        open().map_err(|error| Error::unreadable(path, &error))
    }

    /// A descriptor with which a program can only open the file again, by its own permissions. Blocks.
    pub(crate) fn path_descriptor(&self) -> io::Result<OwnedFd> {
        let own = format!("/proc/self/fd/{}", self.file.as_raw_fd());
        Ok(rustix::fs::open(
            own,
            OFlags::PATH | OFlags::CLOEXEC,
            Mode::empty(),
        )?)
    }

    /// The path within the source.
    pub(crate) fn path(&self) -> String {
        join(&self.directory, &self.name)
    }

    /// The same data as an optional file at a path within the source.
    pub(crate) fn found_at(self, path: &str) -> Self {
        let (directory, name) = path.rsplit_once('/').unwrap_or(("", path));
        Self {
            name: name.to_owned(),
            directory: directory.to_owned(),
            optional: true,
            ..self
        }
    }

    /// Whether both are the same file of an import. Names can repeat.
    pub(crate) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.file, &other.file) && self.offset == other.offset
    }

    pub(crate) const fn reader(&self) -> Reader<'_> {
        Reader {
            input: self,
            position: 0,
        }
    }

    /// The length and modification time of the whole file. Blocks.
    pub(crate) fn version(&self) -> Option<(u64, SystemTime)> {
        let metadata = self.file.metadata().ok()?;
        Some((metadata.len(), metadata.modified().ok()?))
    }

    pub(crate) fn ends_with(&self, suffixes: &[&str]) -> bool {
        ends_with(&self.name, suffixes)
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
        Ok(decode(&self.read(0, self.len)?))
    }
}

pub(crate) fn ends_with(name: &str, suffixes: &[&str]) -> bool {
    let name = name.to_lowercase();
    suffixes.iter().any(|suffix| name.ends_with(suffix))
}

pub(crate) fn join(directory: &str, name: &str) -> String {
    match directory {
        "" => name.to_owned(),
        _ => format!("{directory}/{name}"),
    }
}

/// Decodes text up to its padding of zeros. What is not Unicode counts as Windows-1252, which VMware Workstation writes.
pub(crate) fn decode(bytes: &[u8]) -> String {
    const FROM_0X80: &str = "€?‚ƒ„\u{2026}†‡ˆ‰Š‹Œ?Ž??‘’“”•–—˜™š›œ?žŸ";
    let character = |&byte: &u8| {
        let special = byte
            .checked_sub(0x80)
            .and_then(|index| FROM_0X80.chars().nth(index.into()));
        special.unwrap_or_else(|| byte.into())
    };
    let text = user_text::decode(bytes).unwrap_or_else(|_| {
        let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
        String::from_iter(bytes.iter().map(character))
            .replace("\r\n", "\n")
            .replace('\r', "\n")
            .into()
    });
    text.split('\0').next().unwrap_or_default().to_owned()
}

/// The `key = "value"` lines of a `.vmx` file or VMDK descriptor, with the keys in lowercase.
pub(crate) fn settings(text: &str) -> std::collections::BTreeMap<String, String> {
    let lines = text
        .lines()
        .map(user_text::trim)
        .filter(|line| !line.starts_with('#'));
    let pairs = lines
        .filter_map(|line| line.split_once('='))
        .map(|(key, value)| {
            let value = user_text::trim(value);
            let quoted = value
                .strip_prefix(['"', '“'])
                .and_then(|rest| rest.split(['"', '”']).next());
            (
                user_text::trim(key).to_lowercase(),
                quoted.unwrap_or(value).to_owned(),
            )
        });
    pairs.collect()
}

/// Reads an [`Input`] from a position of its own.
pub(crate) struct Reader<'a> {
    input: &'a Input,
    position: u64,
}

impl Read for Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = usize::try_from(self.input.len.saturating_sub(self.position));
        let count = left.unwrap_or(usize::MAX).min(buffer.len());
        let offset = self.input.offset.saturating_add(self.position);
        self.input
            .file
            .read_exact_at(&mut buffer[..count], offset)?;
        self.position += count as u64;
        Ok(count)
    }
}

impl Seek for Reader<'_> {
    fn seek(&mut self, to: io::SeekFrom) -> io::Result<u64> {
        self.position = match to {
            io::SeekFrom::Start(position) => position,
            io::SeekFrom::Current(distance) => self.position.saturating_add_signed(distance),
            io::SeekFrom::End(distance) => self.input.len.saturating_add_signed(distance),
        };
        Ok(self.position)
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
