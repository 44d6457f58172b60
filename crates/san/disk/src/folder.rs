//! File access for snapshots and changed-block tracking. All methods block.
//!
//! The crash simulation of `lun` implements these traits in memory.

mod difference;
pub(crate) mod ioctl;
mod local;
pub(crate) mod local_file;

use std::any::Any;
use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

pub use difference::Difference;
pub use local::LocalFolder;

/// An open file or block device.
pub trait File: Any + Send + Sync + fmt::Debug {
    /// Size in bytes.
    fn size(&self) -> io::Result<u64>;

    /// Fills the buffer. A short read is an error.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;

    /// Writes all bytes.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Makes a range read as zeros, and frees its space unless the file is a thick image.
    fn zero(&self, offset: u64, len: u64) -> io::Result<()>;

    /// Replaces a range with a reflink of the same range of `source`, holes included.
    fn clone_range(&self, source: &dyn File, offset: u64, len: u64) -> io::Result<()>;

    /// The first offset from `offset` on that may hold data. `None` if only a hole follows.
    fn seek_data(&self, offset: u64) -> io::Result<Option<u64>>;

    /// The start of the first hole from `offset` on, or the size.
    fn seek_hole(&self, offset: u64) -> io::Result<u64>;

    /// The number of extents, if the file system reports it.
    fn extents(&self) -> Option<u64>;

    /// Truncates or extends the file.
    fn set_len(&self, len: u64) -> io::Result<()>;

    /// Makes the contents and the size durable.
    fn sync(&self) -> io::Result<()>;
}

/// The directory for the snapshot and tracking files of one device. Creating the first file creates it.
pub trait Folder: Send + Sync + fmt::Debug {
    /// Path of the directory.
    fn path(&self) -> &Path;

    /// The names of the files. Empty if the directory does not exist.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Reads a whole file.
    fn read(&self, name: &str) -> io::Result<Vec<u8>>;

    /// Creates or replaces a file, atomically and durably. The temporary file's name starts with `name`.
    fn replace(&self, name: &str, contents: &[u8]) -> io::Result<()>;

    /// Opens an existing file.
    fn open(&self, name: &str, writable: bool) -> io::Result<Arc<dyn File>>;

    /// Creates an empty file for a copy of `source`. Only the returned handle can write to it.
    fn create(&self, name: &str, source: &dyn File) -> io::Result<Arc<dyn File>>;

    /// Whether files in this directory can be reflinks of `source`.
    fn can_reflink(&self, source: &dyn File) -> bool;

    /// Renames a file. Durable after [`Folder::sync`].
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file, if it exists. Durable after [`Folder::sync`].
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes the directory's entries durable. Succeeds if the directory does not exist.
    fn sync(&self) -> io::Result<()>;

    /// Free bytes in the file system.
    fn free(&self) -> io::Result<u64>;
}
