//! Files with keys: for their owner's eyes only, written whole or not at all.

use std::fmt;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::Read;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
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
        return Err(damaged(path, &"the file is too large"));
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
    atomic_file::write(path, content).map_err(|error| TrustError::Write {
        path: path.to_owned(),
        source: error.source,
    })
}

pub(crate) fn damaged(path: &Path, why: &dyn fmt::Display) -> TrustError {
    TrustError::Damaged {
        path: path.to_owned(),
        why: why.to_string(),
    }
}
