//! Enforces a pool's quota.
//!
//! An operation reserves its space before it starts. The settings transaction checks the quota again, because other
//! gateways do not see the reservations.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use api::{Result, problem};
use san_config::Config;
use san_config::pool::{Pool, volume_size};
use user_text::size::show;

use super::usage::{snapshot_bytes, sum};
use super::{enrolment, find, not_granted};
use crate::SanOps;
use crate::pool_state::Reservation;

/// Reserves the future sizes of `volumes`, and `snapshots` more bytes.
pub(super) async fn reserve(
    ops: &SanOps,
    pool: &Pool,
    volumes: Vec<(String, u64)>,
    snapshots: u64,
) -> Result<Arc<Reservation>> {
    let new = Arc::new(Reservation {
        pool_id: pool.id.clone(),
        volumes,
        snapshots,
    });
    let mut all = ops.pools.reservations.lock().await;
    all.retain(|other| other.strong_count() > 0);
    // The reservations are read first, so that an operation that ends meanwhile is not missed.
    let mut pending = Vec::from_iter(all.iter().filter_map(Weak::upgrade));
    pending.retain(|other| other.pool_id == pool.id);
    pending.push(Arc::clone(&new));
    let pool = find(ops, &pool.name)?;
    let stored = snapshot_bytes(ops, &pool).await?;
    check(&pool, &ops.current()?.document.iscsi, stored, &pending)?;
    all.push(Arc::downgrade(&new));
    Ok(new)
}

/// Checks the volumes in the settings, `snapshots` bytes and the `pending` reservations against the quota.
pub(super) fn check(
    pool: &Pool,
    config: &Config,
    snapshots: u64,
    pending: &[Arc<Reservation>],
) -> Result<()> {
    let mut sizes: HashMap<_, _> = pool
        .devices(config)
        .map(|(volume, device)| (&volume.id, volume_size(device)))
        .collect();
    for (id, wanted) in pending.iter().flat_map(|reservation| &reservation.volumes) {
        let size = sizes.entry(id).or_default();
        *size = (*size).max(*wanted);
    }
    let total = sum(sizes
        .into_values()
        .chain(pending.iter().map(|reservation| reservation.snapshots))
        .chain([snapshots]));
    let Some(quota) = pool.quota.filter(|quota| total > *quota) else {
        return Ok(());
    };
    let name = &pool.name;
    Err(problem!(
        NoSpace,
        "pool {name} would exceed its quota of {} by {}",
        show(quota),
        show(total - quota)
    )
    .next(format!(
        "delete disks or snapshots, or run `sanctum pool set {name} --quota SIZE` on the SAN"
    )))
}

/// Reserves space for a cluster's snapshot of each device that is in a pool. Keep the result until they are complete.
pub(crate) async fn reserve_snapshots(
    ops: &SanOps,
    devices: &[String],
) -> Result<Vec<Arc<Reservation>>> {
    let (current, mut reservations) = (ops.current()?, Vec::new());
    let config = &current.document.iscsi;
    for pool in &config.pools {
        let mut members = Vec::from_iter(pool.devices(config).map(|(_, it)| it.name.clone()));
        members.retain(|name| devices.contains(name));
        if members.is_empty() {
            continue;
        }
        // After a release, the epoch gates still name the former cluster.
        let owner = enrolment(pool)?.cluster.to_string();
        let mut live = ops.san().devices();
        live.retain(|live| members.contains(&live.name));
        if live
            .iter()
            .flat_map(|live| &live.cluster)
            .any(|gate| gate.id != owner)
        {
            return Err(not_granted(&pool.name));
        }
        let mut bytes = 0;
        for device in members {
            let estimate = crate::snapshots::estimate(ops, device).await?;
            bytes = sum([bytes, estimate.bytes]);
        }
        reservations.push(reserve(ops, pool, Vec::new(), bytes).await?);
    }
    Ok(reservations)
}
