//! The requests of the management API, one function for each.

pub mod backups;
pub mod devices;
pub mod disks;
pub mod files;
pub mod images;
pub mod inventory;
pub mod lifecycle;
