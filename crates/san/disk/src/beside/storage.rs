//! The few file operations that saving needs, as a trait so that tests can stop between any two.

use std::fmt;
use std::fs::{DirBuilder, File};
use std::io::{self, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use crate::limits::BESIDE_BYTES_MAX;

/// Where documents are kept.
pub(super) trait Storage: Send + Sync + fmt::Debug {
    /// Contents, at most one byte more than is allowed; `None` where there is no such file.
    fn read(&self, path: &Path) -> io::Result<Option<Vec<u8>>>;
    /// Makes the directory durably where it is missing; its parent must exist.
    fn make_directory(&self, path: &Path) -> io::Result<()>;
    /// Replaces a file atomically and durably; its mode is 0600.
    fn replace(&self, path: &Path, bytes: &[u8]) -> Result<(), atomic_file::Error>;
}

/// The real ones.
#[derive(Debug)]
pub(super) struct Files;

impl Storage for Files {
    fn read(&self, path: &Path) -> io::Result<Option<Vec<u8>>> {
        let file = match File::open(path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let mut bytes = Vec::new();
        file.take(BESIDE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
        Ok(Some(bytes))
    }

    fn make_directory(&self, path: &Path) -> io::Result<()> {
        if path.is_dir() {
            return Ok(());
        }
        match DirBuilder::new().mode(0o700).create(path) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        match path.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => File::open(parent)?.sync_all(),
            _ => Ok(()),
        }
    }

    fn replace(&self, path: &Path, bytes: &[u8]) -> Result<(), atomic_file::Error> {
        atomic_file::write(path, bytes)
    }
}
