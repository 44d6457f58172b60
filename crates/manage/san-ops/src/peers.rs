//! The requests of clusters. The caller has checked the sender.

pub mod backups;
pub mod disk_grant;
mod following;
pub mod snapshots;
pub mod volumes;
