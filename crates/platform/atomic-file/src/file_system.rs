//! The file operations of a replacement, as a trait so that tests can fail each one.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

/// The default mode: only the owner can read and write.
pub(crate) const PRIVATE: u32 = 0o600;

/// A real or simulated file system. Each method is one [`Step`](crate::Step).
pub trait FileSystem {
    /// An open temporary file.
    type File;

    /// Removes a file. The caller ignores [`io::ErrorKind::NotFound`].
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Creates a file. Fails if the name exists, even as a dangling link.
    fn create(&self, path: &Path, mode: u32) -> io::Result<Self::File>;

    /// Writes the whole content.
    fn write(&self, file: &mut Self::File, content: &[u8]) -> io::Result<()>;

    /// Makes the file's content durable.
    fn sync(&self, file: &mut Self::File) -> io::Result<()>;

    /// Renames a file, replacing the destination.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Makes the directory's entries durable.
    fn sync_directory(&self, path: &Path) -> io::Result<()>;
}

/// The operating system's file system.
#[derive(Clone, Copy, Debug)]
pub struct Os;

impl FileSystem for Os {
    type File = File;

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn create(&self, path: &Path, mode: u32) -> io::Result<File> {
        let mut options = File::options();
        options.read(true).write(true).create_new(true).mode(mode);
        let file = options.open(path)?;
        // Undo the umask. The default mode needs no chmod, which FAT and some network file systems refuse.
        if mode != PRIVATE {
            file.set_permissions(Permissions::from_mode(mode))?;
        }
        Ok(file)
    }

    fn write(&self, file: &mut File, content: &[u8]) -> io::Result<()> {
        file.write_all(content)
    }

    fn sync(&self, file: &mut File) -> io::Result<()> {
        file.sync_all()
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        File::open(path)?.sync_all()
    }
}
