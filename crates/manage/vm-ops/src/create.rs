//! Creates VMs together with their pool disks.

mod clone;
mod cloud_init;
mod draft;
mod reseed;

pub(crate) use clone::clone_vm;
pub use draft::await_reports;
pub(crate) use draft::{Draft, EFI};
pub(crate) use reseed::set_cloud_init;
