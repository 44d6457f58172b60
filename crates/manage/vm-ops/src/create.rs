//! Creates VMs together with their pool disks.

mod clone;
mod cloud_init;
mod draft;

pub(crate) use clone::clone_vm;
pub(crate) use draft::Draft;
pub use draft::await_reports;
