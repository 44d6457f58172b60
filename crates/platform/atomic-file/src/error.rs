//! The error of a replacement, with the step that failed.

use std::io;

/// The steps of a replacement, in order.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Step {
    /// Removing a temporary file that a crash left behind.
    RemoveStale,
    /// Creating the temporary file.
    Create,
    /// Writing the temporary file.
    Write,
    /// Syncing the temporary file.
    Sync,
    /// Renaming the temporary file over the path.
    Rename,
    /// Syncing the directory.
    SyncDirectory,
}

/// A failed replacement. It displays as the system's error; the caller names the file.
#[derive(Debug, thiserror::Error)]
#[error("{source}")]
pub struct Error {
    /// The step that failed.
    pub step: Step,
    /// The system's error.
    pub source: io::Error,
}

impl Error {
    /// Whether the path already holds the new content, which a power loss may still revert.
    pub fn renamed(&self) -> bool {
        self.step == Step::SyncDirectory
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        error.source
    }
}

impl Step {
    pub(crate) fn check<T>(self, result: io::Result<T>) -> Result<T, Error> {
        result.map_err(|source| Error { step: self, source })
    }
}
