//! Creates VMs together with their pool disks.

mod cloud_init;
mod draft;
mod reseed;

pub use draft::await_reports;
pub(crate) use draft::{Draft, EFI, SEED, copy_warning, machine_of};
pub(crate) use reseed::set_cloud_init;
