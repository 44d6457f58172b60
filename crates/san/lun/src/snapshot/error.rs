//! Errors of snapshot operations.

use std::{fmt, io};

/// The cause of an [`Error`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ErrorKind {
    /// No snapshot has the name.
    NotFound,
    /// A snapshot has the name already.
    Exists,
    /// The request is invalid, or the state of the snapshot does not allow it.
    Invalid,
    /// The snapshot is locked.
    Locked,
    /// The snapshot is being read.
    InUse,
    /// Another snapshot of the device is filling.
    Busy,
    /// The file system is full.
    NoSpace,
    /// The progress callback canceled the operation.
    Cancelled,
    /// An I/O error, or the device is closed.
    Failed,
}

/// A failed snapshot operation.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The cause.
    pub kind: ErrorKind,
    /// The complete message.
    pub message: String,
}

impl ErrorKind {
    pub(super) fn because(self, message: impl Into<String>) -> Error {
        let (kind, message) = (self, message.into());
        Error { kind, message }
    }
}

impl Error {
    pub(super) fn context(self, context: impl fmt::Display) -> Self {
        self.kind.because(format!("{context}: {self}"))
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        let kind = match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => ErrorKind::NoSpace,
            _ => ErrorKind::Failed,
        };
        kind.because(crate::error::chain(&error))
    }
}
