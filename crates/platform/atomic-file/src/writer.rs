//! The replacement sequence and its options.

use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::path::{Path, PathBuf};

use crate::error::{Error, Step};
use crate::file_system::{FileSystem, Os, PRIVATE};

/// Replaces a file durably, with the defaults of [`AtomicFile::new`].
///
/// # Errors
/// The path keeps its old content, unless [`Error::renamed`] is true.
pub fn write(path: &Path, content: &[u8]) -> Result<(), Error> {
    AtomicFile::new(path).write(content)
}

/// The options for replacing one file.
#[derive(Debug)]
#[must_use]
pub struct AtomicFile {
    destination: PathBuf,
    temporary: PathBuf,
    mode: u32,
    sync: bool,
}

impl AtomicFile {
    /// The defaults: mode 0600, the temporary file `NAME.new`, and a sync of the file and its directory.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        Self {
            temporary: path.with_added_extension("new"),
            destination: path,
            mode: PRIVATE,
            sync: true,
        }
    }

    /// Sets the permission bits, regardless of the umask.
    pub fn mode(mut self, mode: u32) -> Self {
        self.mode = mode;
        self
    }

    /// Sets the temporary file's path, which must be on the same file system.
    pub fn temporary(mut self, path: impl Into<PathBuf>) -> Self {
        self.temporary = path.into();
        self
    }

    /// Uses a hidden, random temporary name, so that writers can run concurrently. The last rename wins.
    /// No later writer removes a temporary file that a crash leaves behind.
    pub fn unique_temporary(self) -> Self {
        let random = RandomState::new().hash_one(&self.destination);
        let temporary = self
            .destination
            .with_file_name(format!(".{random:016x}.tmp"));
        self.temporary(temporary)
    }

    /// Skips both syncs. Readers still never see a partial file, but a power loss can leave one.
    pub fn no_sync(mut self) -> Self {
        self.sync = false;
        self
    }

    /// Replaces the file.
    ///
    /// # Errors
    /// The path keeps its old content, unless [`Error::renamed`] is true.
    pub fn write(self, content: &[u8]) -> Result<(), Error> {
        self.write_on(&Os, content)
    }

    /// Replaces the file on the given file system.
    ///
    /// # Errors
    /// The path keeps its old content, unless [`Error::renamed`] is true.
    pub fn write_on<F: FileSystem + ?Sized>(self, files: &F, content: &[u8]) -> Result<(), Error> {
        let (pending, mut file) = self.begin_on(files)?;
        Step::Write.check(files.write(&mut file, content))?;
        if pending.options.sync {
            Step::Sync.check(files.sync(&mut file))?;
        }
        drop(file);
        pending.commit()
    }

    /// Creates the temporary file, open for reading and writing, for content that is not one buffer.
    /// The caller fills and syncs the file, then calls [`Pending::commit`].
    ///
    /// # Errors
    /// The temporary file cannot be created.
    pub fn begin(self) -> Result<(Pending<'static>, File), Error> {
        self.begin_on(&Os)
    }

    fn begin_on<F: FileSystem + ?Sized>(
        self,
        files: &F,
    ) -> Result<(Pending<'_, F>, F::File), Error> {
        match files.remove(&self.temporary) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => Step::RemoveStale.check(removed)?,
        }
        let pending = Pending {
            options: self,
            files,
            renamed: false,
        };
        let file = Step::Create.check(files.create(pending.path(), pending.options.mode))?;
        Ok((pending, file))
    }
}

/// A temporary file that has not replaced its destination yet. Dropping this value removes the file.
#[derive(Debug)]
#[must_use]
pub struct Pending<'a, F: FileSystem + ?Sized = Os> {
    options: AtomicFile,
    files: &'a F,
    renamed: bool,
}

impl<F: FileSystem + ?Sized> Pending<'_, F> {
    /// The temporary file's path.
    pub fn path(&self) -> &Path {
        &self.options.temporary
    }

    /// Renames the temporary file over the destination and syncs the destination's directory.
    ///
    /// # Errors
    /// The destination keeps its old content, unless [`Error::renamed`] is true.
    pub fn commit(mut self) -> Result<(), Error> {
        let destination = &self.options.destination;
        Step::Rename.check(self.files.rename(self.path(), destination))?;
        self.renamed = true;
        if !self.options.sync {
            return Ok(());
        }
        let directory = match destination.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => parent,
            _ => Path::new("."),
        };
        Step::SyncDirectory.check(self.files.sync_directory(directory))
    }
}

impl<F: FileSystem + ?Sized> Drop for Pending<'_, F> {
    fn drop(&mut self) {
        if !self.renamed {
            // Best effort: the next replacement removes a stale temporary file.
            let _ = self.files.remove(self.path());
        }
    }
}
