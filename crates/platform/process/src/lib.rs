//! Runs external programs with limits on their time and output.
//!
//! A program runs in its own process group, without a terminal on its standard streams, in the C locale. The whole
//! group is killed on a timeout, and when the caller drops the future. [`run()`] is for async callers and
//! [`run_blocking`] for all others. The caller chooses the environment and words the error messages.
//!
//! Pass secrets as input, never as arguments: every user can read a process's arguments.

#![forbid(unsafe_code)]

mod group;
pub mod limits;
mod run;

#[cfg(test)]
mod tests;

pub use group::wait;
pub use limits::Limits;
pub use run::{Error, Output, run, run_blocking};

/// The `PATH` for system tools. A service's own `PATH` may lack the `sbin` directories.
pub const SYSTEM_PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin";
