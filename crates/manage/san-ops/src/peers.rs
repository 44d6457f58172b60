//! The requests of clusters. The caller has checked the sender.

pub mod backups;
pub mod disk_grant;
pub mod files;
mod following;
pub mod snapshots;
pub mod volumes;
