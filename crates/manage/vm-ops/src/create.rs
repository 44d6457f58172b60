//! Creates VMs together with their pool disks.

mod clone;
mod cloud_init;
mod draft;
mod task;

pub(crate) use clone::clone_vm;
pub(crate) use draft::{Draft, await_reports};
pub(crate) use task::spawn;
