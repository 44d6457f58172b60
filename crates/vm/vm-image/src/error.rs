//! The error of this crate.

use std::fmt::Display;

/// Why an image cannot be read or converted.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{what}")]
pub struct Error {
    /// What failed, and why.
    pub what: String,
    /// What to do.
    pub next_step: String,
}

pub(crate) type Result<T> = std::result::Result<T, Error>;

pub(crate) const COPY_AGAIN: &str = "shut the source VM down, then export or copy the file again";

impl Error {
    pub(crate) fn unreadable(path: &std::path::Path, error: &std::io::Error) -> Self {
        Self::new(
            format!("cannot read {}: {error}", path.display()),
            "check the path and its permissions",
        )
    }

    pub(crate) fn new(what: impl Display, next_step: impl Display) -> Self {
        Self {
            what: what.to_string(),
            next_step: next_step.to_string(),
        }
    }
}
