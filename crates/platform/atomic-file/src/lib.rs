//! Atomic file replacement: after any failure or crash, a path holds its old content or its new content, complete.
//!
//! The content goes to a temporary file, which is synced and renamed over the path. Then the directory is synced.
//! [`write()`] does this with the defaults, and [`AtomicFile`] has the options. Tests inject faults through
//! [`FileSystem`].
//!
//! The temporary file is always created exclusively, so a link planted under its name is never followed. A link at
//! the path itself is replaced, not followed. A path must have one writer at a time, unless every writer uses
//! [`AtomicFile::unique_temporary`].

#![forbid(unsafe_code)]

mod error;
mod file_system;
mod writer;

#[cfg(test)]
mod tests;

pub use error::{Error, Step};
pub use file_system::{FileSystem, Os};
pub use writer::{AtomicFile, Pending, write};
