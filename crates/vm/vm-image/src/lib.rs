//! Checks and converts disk images and OVA archives.
//!
//! Images are untrusted. This crate gets them as open files, and never opens a name that they contain. It reads their
//! headers and allocation tables itself, to refuse what `qemu-img` would silently misread. Only `qemu-img` decodes
//! their data, in a sandbox and with the format named.

#![forbid(unsafe_code)]

mod convert;
mod error;
mod format;
mod input;
pub mod limits;
mod ovf;
mod package;
mod partitions;
mod sandbox;
mod seed;

pub use convert::{Progress, Source};
pub use error::Error;
pub use format::Image;
pub use input::Input;
pub use ovf::{Hardware, Nic};
pub use package::{Checksum, Package};
pub use partitions::Partitions;
pub use seed::seed;
