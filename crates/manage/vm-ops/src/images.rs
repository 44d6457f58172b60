//! Import and export of VMs, and the ISO library.

pub(crate) mod exports;
pub(crate) mod import;
pub(crate) mod isos;
pub(crate) mod prepare;
