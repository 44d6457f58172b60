//! [`Folder`] on a local file system.
//!
//! A user who can write to the image's directory could plant symbolic links. So neither the directory nor a file in it
//! is opened through a link.

use std::fs;
use std::io::{self, ErrorKind, Read};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;

use super::local_file::{LocalFile, descriptor};
use super::{File, Folder, ioctl};

/// XFS and btrfs. Elsewhere a write to a shared block may run out of space after it was acknowledged.
const REFLINK_FILE_SYSTEMS: [i128; 2] = [0x5846_5342, 0x9123_683e];

/// The directory `IMAGE.snapshots`, next to a device's sidecar file.
#[derive(Debug)]
pub struct LocalFolder(PathBuf);

impl LocalFolder {
    /// The directory that belongs to a sidecar file. Does no I/O.
    pub fn beside(sidecar: &Path) -> Self {
        Self(sidecar.with_extension("snapshots"))
    }

    /// Removes the tracking and reserve files, and then the directory unless it holds snapshots.
    pub(crate) fn remove_unused(&self) -> io::Result<()> {
        self.remove_tracking()?;
        self.remove("reserve")?;
        fs::remove_dir(&self.0)
    }

    /// Durably removes the files of changed-block tracking.
    pub(crate) fn remove_tracking(&self) -> io::Result<()> {
        for name in self.list()? {
            if name.starts_with("tracking") {
                self.remove(&name)?;
            }
        }
        self.sync()
    }

    fn parent(&self) -> &Path {
        self.0.parent().unwrap_or(&self.0)
    }

    /// The directory, or its parent until it exists.
    fn nearest(&self) -> &Path {
        if self.0.exists() {
            &self.0
        } else {
            self.parent()
        }
    }

    fn directory(&self) -> io::Result<OwnedFd> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        Ok(rustix::fs::open(&self.0, flags, Mode::empty())?)
    }

    fn make_directory(&self) -> io::Result<OwnedFd> {
        match rustix::fs::mkdir(&self.0, Mode::RWXU) {
            Ok(()) => fs::File::open(self.parent())?.sync_all()?,
            Err(Errno::EXIST) => {}
            Err(errno) => return Err(errno.into()),
        }
        self.directory()
    }

    fn open_file(&self, name: &str, flags: OFlags) -> io::Result<fs::File> {
        let flags = flags | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = fs::File::from(rustix::fs::openat(
            self.directory()?,
            plain(name)?,
            flags,
            Mode::RUSR,
        )?);
        match file.metadata()?.is_file() {
            true => Ok(file),
            false => Err(io::Error::other("not a regular file")),
        }
    }

    /// Clones the empty range at the end of `source`, which passes all of the kernel's checks and shares no block.
    fn probe(&self, source: &dyn File) -> io::Result<()> {
        let from = descriptor(source)?;
        if !REFLINK_FILE_SYSTEMS.contains(&rustix::fs::fstatfs(from)?.f_type.into()) {
            return Err(ErrorKind::Unsupported.into());
        }
        let flags = OFlags::RDWR | OFlags::TMPFILE | OFlags::CLOEXEC;
        let file = LocalFile(rustix::fs::open(self.nearest(), flags, Mode::RUSR)?.into());
        file.match_attributes(source);
        ioctl::clone_range(
            file.0.as_fd(),
            from,
            rustix::fs::fstat(from)?.st_size.unsigned_abs(),
            0,
        )
    }
}

impl Folder for LocalFolder {
    fn path(&self) -> &Path {
        &self.0
    }

    fn list(&self) -> io::Result<Vec<String>> {
        unless_missing(self.directory().and_then(|directory| {
            let entries = fs::read_dir(path_of(&directory))?;
            entries
                .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
                .collect()
        }))
    }

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.open_file(name, OFlags::RDONLY)?
            .read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn replace(&self, name: &str, contents: &[u8]) -> io::Result<()> {
        let directory = self.make_directory()?;
        Ok(atomic_file::write(
            &path_of(&directory).join(plain(name)?),
            contents,
        )?)
    }

    fn open(&self, name: &str, writable: bool) -> io::Result<Arc<dyn File>> {
        let access = if writable {
            OFlags::RDWR
        } else {
            OFlags::RDONLY
        };
        Ok(Arc::new(LocalFile(self.open_file(name, access)?)))
    }

    fn create(&self, name: &str, source: &dyn File) -> io::Result<Arc<dyn File>> {
        self.make_directory()?;
        let file = LocalFile(self.open_file(name, OFlags::RDWR | OFlags::CREATE | OFlags::EXCL)?);
        file.match_attributes(source);
        Ok(Arc::new(file))
    }

    fn can_reflink(&self, source: &dyn File) -> bool {
        self.probe(source).is_ok()
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let directory = self.directory()?;
        Ok(rustix::fs::renameat(
            &directory,
            plain(from)?,
            &directory,
            plain(to)?,
        )?)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let remove = |directory| {
            Ok(rustix::fs::unlinkat(
                directory,
                plain(name)?,
                AtFlags::empty(),
            )?)
        };
        unless_missing(self.directory().and_then(remove))
    }

    fn sync(&self) -> io::Result<()> {
        unless_missing(
            self.directory()
                .and_then(|directory| fs::File::from(directory).sync_all()),
        )
    }

    fn free(&self) -> io::Result<u64> {
        let system = rustix::fs::statvfs(self.nearest())?;
        Ok(system.f_bavail.saturating_mul(system.f_frsize))
    }
}

/// Refuses a name that leads out of the directory. Names come from the sidecar file.
fn plain(name: &str) -> io::Result<&str> {
    match name.contains('/') {
        true => Err(ErrorKind::InvalidFilename.into()),
        false => Ok(name),
    }
}

fn path_of(directory: &OwnedFd) -> PathBuf {
    format!("/proc/self/fd/{}", directory.as_raw_fd()).into()
}

fn unless_missing<T: Default>(result: io::Result<T>) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(T::default()),
        other => other,
    }
}
