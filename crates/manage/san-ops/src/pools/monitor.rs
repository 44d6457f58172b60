//! Measures the pools for health checks and metrics, and loads their devices after a late mount.

use api::Result;
use api::health::HealthCheck;
use api::health::HealthStatus::{Critical, Warning};
use api::pools::PoolView;
use san_config::info::DeviceState;
use san_config::pool::Pool;
use user_text::size::show;

use super::{limits, nfs, usage, volumes};
use crate::SanOps;

/// Runs until the future is dropped.
pub(crate) async fn follow(ops: &SanOps) {
    let mut ticks = tasks::ticks(limits::MONITOR_INTERVAL);
    loop {
        ticks.tick().await;
        if let Ok(views) = measure(ops).await {
            let mut all = Vec::new();
            for view in &views {
                let Ok(pool) = super::find(ops, &view.name) else {
                    continue;
                };
                if view.error.is_none() {
                    all.extend(nfs::unsafe_mount(ops, &pool).await);
                }
                let was_stopped = nfs::check_not_stopped(ops, &pool).is_err();
                match nfs::stop_after_loss(ops, &pool).await {
                    Some(loss) => all.push(loss),
                    // The view is from before the pool resumed.
                    None if was_stopped => {}
                    None => all.extend(checks(view)),
                }
            }
            ops.health().report("pools", all);
            *ops.pools.views.lock() = views;
        }
    }
}

async fn measure(ops: &SanOps) -> Result<Vec<PoolView>> {
    let mut views = Vec::new();
    for pool in &ops.current()?.document.iscsi.pools {
        let view = usage::view(ops, pool).await?;
        let is_available = |last: &PoolView| last.name == pool.name && last.error.is_none();
        let was_available = ops.pools.views.lock().iter().any(is_available);
        if !was_available && view.error.is_none() && pool.path.is_some() {
            load_devices(ops, pool).await;
            if let Err(problem) = volumes::restore_sizes(ops, pool).await {
                tracing::warn!(pool = pool.name, %problem, "cannot restore the sizes of disks");
            }
        }
        views.push(view);
    }
    Ok(views)
}

async fn load_devices(ops: &SanOps, pool: &Pool) {
    for live in ops.san().devices() {
        if matches!(live.state, DeviceState::NotReady { .. })
            && ops.san().file_of(&live.name).is_none()
            && pool.volumes.iter().any(|volume| volume.device == live.name)
        {
            load_device(ops, live.name).await;
        }
    }
}

pub(super) async fn load_device(ops: &SanOps, name: String) {
    let san = ops.san().clone();
    // The device's own health check reports a failure.
    let _ = ops.ask(async move { san.retry_device(&name).await }).await;
}

/// What to do about an unavailable pool.
pub(super) const fn remedy(is_directory: bool) -> &'static str {
    match is_directory {
        true => {
            "mount the pool's file system on the SAN, and check that its disk or NFS server responds and that the service's user can write to the directory"
        }
        false => {
            "check `ceph status`, that the Ceph pool exists, and that the gateways' Ceph user can write to it"
        }
    }
}

fn checks(pool: &PoolView) -> Vec<HealthCheck> {
    let (name, mut checks) = (&pool.name, Vec::new());
    // The gateway checks report a Ceph outage.
    if let (Some(error), Some(_)) = (&pool.error, &pool.path) {
        let message = format!("pool {name} is unavailable");
        let check = HealthCheck::new(Critical, "pool-unavailable", name, message);
        checks.push(check.cause(error).remedy(remedy(true)));
    }
    if pool.nfs_sync == Some(false) {
        let message = format!("the NFS export of pool {name} may be `async`");
        checks.push(HealthCheck::new(Warning, "pool-sync-unconfirmed", name, message)
            .cause(format!("{}. Until `sync` is confirmed, a restart of the NAS or of this host stops the pool", nfs::ASYNC_RISK))
            .remedy(format!("set the export option `sync` on the NAS, then run `sanctum pool set {name} --nfs-sync true` on the SAN")));
    }
    let Some(quota) = pool.quota else {
        return checks;
    };
    let percent = u128::from(pool.provisioned) * 100 / u128::from(quota.max(1));
    if percent >= limits::QUOTA_WARNING {
        let message = format!(
            "pool {name} uses {percent}% of its quota of {}",
            show(quota)
        );
        checks.push(HealthCheck::new(Warning, "pool-quota", name, message)
            .cause("disks and snapshots that would exceed the quota are refused")
            .remedy(format!("delete disks or snapshots, or run `sanctum pool set {name} --quota SIZE` on the SAN")));
    }
    if let Some(capacity) = pool.capacity.filter(|capacity| quota > *capacity) {
        let message = format!(
            "pool {name} is overcommitted: its quota is {}, but its file system holds {}",
            show(quota),
            show(capacity)
        );
        checks.push(HealthCheck::new(Warning, "pool-overcommitted", name, message)
            .cause("the file system can fill up before the quota is reached; writes then fail")
            .remedy(format!("enlarge the file system, or run `sanctum pool set {name} --quota SIZE` on the SAN")));
    }
    checks
}
