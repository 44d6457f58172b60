//! Configuration and status types of the branch cache, and their checks.
//!
//! The settings document and the API use these types without linking the service. The crate does
//! no I/O.

#![forbid(unsafe_code)]

pub mod check;
pub mod config;
pub mod limits;
pub mod status;

pub use check::{ConfigError, check};
pub use config::Config;
