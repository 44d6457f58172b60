//! The requests of the management API, one function for each.

pub mod backups;
pub mod device_owner;
pub mod files;
pub mod pools;
pub mod schedules;
pub mod snapshot_exports;
pub mod snapshots;
