//! Configuration and status types of the SAN, and their checks.
//!
//! The settings document, the API and the command line use these types without linking the data
//! path. The crate does no I/O.
//!
//! | Module | Content |
//! |---|---|
//! | root | [`Config`] and its parts; [`check()`] validates a configuration |
//! | [`access`] | evaluation of access rules |
//! | [`redirect`] | login redirection |
//! | [`info`] | status of sessions, devices and portals |
//! | [`limits`] | limits and defaults of settings |

#![forbid(unsafe_code)]

pub mod access;
pub mod info;
pub mod limits;
pub mod redirect;

mod backing;
mod check;
mod config;

pub use access::{Decision, SeenLun, decide};
pub use backing::{Backing, CacheMode, Provisioning};
pub use check::{ConfigError, check};
pub use config::*;
