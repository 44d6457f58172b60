//! Checks and converts the disk images, descriptors and archives of VMs.
//!
//! Images are untrusted. The service gets them as open files, and looks up a name that they contain only among those
//! [`Files`]. This crate reads their headers and allocation tables itself, to refuse what `qemu-img` would silently
//! misread. Only `qemu-img` decodes their data, in a sandbox, with every format and every file of a chain named.
//!
//! An import has four steps: the client's [`gather`], then [`unpack`], [`Package::open`] and [`Source::write_to`].

#![forbid(unsafe_code)]

mod checksum;
mod convert;
mod descriptor;
mod download;
mod efi;
mod error;
mod files;
mod folder;
mod format;
mod graph;
mod input;
pub mod limits;
mod package;
mod partitions;
mod sandbox;
mod seed;
mod spool;
#[cfg(test)]
mod tests;
mod unpacking;

pub use checksum::Checksum;
pub use convert::{Progress, Source};
pub use descriptor::{Hardware, Nic};
pub use download::download;
pub use efi::{DEFAULT_LOADER, find_loader};
pub use error::Error;
pub use files::Files;
pub use folder::gather;
pub use format::Image;
pub use input::Input;
pub use package::Package;
pub use partitions::Partitions;
pub use seed::seed;
pub use spool::{Spool, free_space, unnamed_file, write_sparse};
pub use unpacking::unpack;
