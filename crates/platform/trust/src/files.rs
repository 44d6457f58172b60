//! Files with keys: for their owner's eyes only, written whole or not at all.

use std::fmt;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

use zeroize::Zeroizing;

use crate::error::TrustError;
use crate::limits;

/// Makes a directory, with its parents, that only its owner can enter; fine when it is there.
///
/// # Errors
/// [`TrustError::Write`]
pub fn make_directory(path: &Path) -> Result<(), TrustError> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .and_then(|()| fs::set_permissions(path, Permissions::from_mode(0o700)))
        .map_err(|source| TrustError::Write {
            path: path.to_owned(),
            source,
        })
}

/// A file's content; refused where others than its owner may use the file.
///
/// # Errors
/// [`TrustError::Read`], [`TrustError::TooOpen`], [`TrustError::Damaged`]
pub fn read(path: &Path) -> Result<Zeroizing<Vec<u8>>, TrustError> {
    let failed = |source| TrustError::Read {
        path: path.to_owned(),
        source,
    };
    let file = File::open(path).map_err(failed)?;
    let about = file.metadata().map_err(failed)?;
    let mode = about.permissions().mode() & 0o777;
    if mode & 0o077 != 0 {
        let path = path.to_owned();
        return Err(TrustError::TooOpen { path, mode });
    }
    if about.len() > limits::FILE_BYTES_MAX {
        return Err(damaged(path, &"it is longer than any that was written"));
    }
    let length = usize::try_from(about.len()).unwrap_or_default();
    let mut content = Zeroizing::new(Vec::with_capacity(length));
    file.take(limits::FILE_BYTES_MAX)
        .read_to_end(&mut content)
        .map_err(failed)?;
    Ok(content)
}

/// Puts content under a name, on the disk when this returns. There is one writer at a time.
///
/// # Errors
/// [`TrustError::Write`]
pub fn write(path: &Path, content: &[u8]) -> Result<(), TrustError> {
    replace(path, content).map_err(|source| TrustError::Write {
        path: path.to_owned(),
        source,
    })
}

fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let new = path.with_added_extension("new");
    let mut options = File::options();
    let options = options.write(true).create(true).truncate(true).mode(0o600);
    let mut file = options.open(&new)?;
    // One that a crash has left may have other rights.
    file.set_permissions(Permissions::from_mode(0o600))?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(&new, path)?;
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

pub(crate) fn damaged(path: &Path, why: &dyn fmt::Display) -> TrustError {
    TrustError::Damaged {
        path: path.to_owned(),
        why: why.to_string(),
    }
}
