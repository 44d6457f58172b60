//! Import and export of VMs, uploads, and the ISO library.

mod copy;
pub(crate) mod exports;
pub(crate) mod import;
pub(crate) mod isos;
pub(crate) mod limits;
mod uploads;

pub(crate) use copy::{copy_disk, write_seed};
pub(crate) use uploads::{Content, Uploads, storage_problem};
