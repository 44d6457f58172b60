//! The operations of a SAN: LUNs, devices, pools, snapshots, backups, schedules and gateway groups. Start at [`SanOps`].

#![forbid(unsafe_code)]

mod backups;
mod ceph_access;
pub mod devices;
mod files;
mod gateway_hosts;
pub mod gateways;
mod goal;
mod health;
mod limits;
pub mod luns;
mod outcome;
pub mod peers;
mod pool_state;
mod pools;
pub mod requests;
mod schedule_state;
mod schedules;
mod shared_schedules;
mod shared_settings;
pub mod site;
mod snapshot_exports;
mod snapshots;
mod state;
#[cfg(test)]
mod tests;

pub use outcome::resume_tasks;
pub use pools::check_not_pooled;
pub use pools::nfs::lost_images;
pub use state::SanOps;

pub use self::health::protection;

/// Runs the schedules and follows pools, repositories and the gateway group, until the future is dropped.
#[boxed::future]
pub async fn follow(ops: SanOps) {
    // No schedule may run on a pool that has lost writes.
    if let Ok(current) = ops.current() {
        for pool in &current.document.iscsi.pools {
            pools::nfs::stop_after_loss(&ops, pool).await;
        }
    }
    let mut loops = boxed::JoinSet::new();
    loops.spawn(schedules::follow(ops.clone()));
    loops.spawn(shared_settings::follow_shared_settings(ops.clone()));
    loops.spawn(gateway_hosts::follow_gateway_hosts(ops.clone()));
    loops.spawn(async move { pools::monitor::follow(&ops).await });
    while loops.join_next().await.is_some() {}
}
