//! Configuration and status types of attachments and disks, and their checks.
//!
//! The settings document and the API use these types without linking the initiator. The crate does
//! no I/O.

#![forbid(unsafe_code)]

mod check;
pub mod config;
pub mod disks;
pub mod limits;
pub mod status;

pub use check::{ConfigError, check, initiator_name};
pub use config::Config;
