//! A cluster's operations on VMs and pool disks. Start at [`VmOps`] and [`requests`].
//!
//! Operations reach the cluster database, other hosts, disks and the clock only through the traits of [`host`].
//! [`cluster::pool`] explains why they are safe against crashes.

#![forbid(unsafe_code)]

mod backups;
mod cleanup;
mod clone;
mod create;
mod database;
mod devices;
mod disk_copy;
mod disks;
mod goal;
pub mod host;
mod images;
mod limits;
mod monitor;
mod operation;
mod outcome;
mod pending;
pub mod requests;
pub mod role_definition;
mod san;
mod screenshot;
mod service;
mod snapshot;
#[cfg(test)]
mod tests;
pub mod uploads;

pub use backups::backup::freeze_and_cut as freeze_backup;
pub use backups::health::checks;
pub use create::await_reports;
pub use host::Node;
use host::look;
use operation::Operation;
pub use outcome::resume_tasks;
pub use pending::pending_changes;
use san::San;
pub use screenshot::stored as stored_screenshot;
pub use service::VmOps;
pub use snapshot::freeze_and_cut as freeze_snapshot;

/// Runs the VM schedules, surveys the pools and cleans up abandoned operations, until the future is dropped.
#[boxed::future]
pub async fn follow(ops: VmOps, host: cluster_ops::ClusterHost) {
    tokio::join!(
        backups::scheduler::follow(ops.clone()),
        ops.monitor.follow(&host)
    );
}
