//! Metrics of the SAN's storage pools.

use std::fmt;

use api::pools::PoolView;

use super::{Row, Writer, number};

pub(super) fn write(pools: &[PoolView], to: &mut Writer<'_>) -> fmt::Result {
    if pools.is_empty() {
        return Ok(());
    }
    let mut gauge = |name, help, value: fn(&PoolView) -> Option<u64>| {
        let row = |pool: &PoolView| Some((vec![("pool", pool.name.clone())], number(value(pool)?)));
        to.gauge(
            name,
            help,
            &pools.iter().filter_map(row).collect::<Vec<Row>>(),
        )
    };
    gauge("pool_up", "1 if the pool's storage is available", |pool| {
        Some(pool.error.is_none().into())
    })?;
    gauge("pool_disks", "Disks in the pool", |pool| {
        Some(pool.disks.len() as u64)
    })?;
    gauge("pool_quota_bytes", "Quota of the pool", |pool| pool.quota)?;
    gauge(
        "pool_provisioned_bytes",
        "Disk sizes and snapshot data that count against the quota",
        |pool| Some(pool.provisioned),
    )?;
    gauge(
        "pool_snapshot_bytes",
        "Data in the pool's snapshots",
        |pool| Some(pool.snapshots),
    )?;
    gauge(
        "pool_capacity_bytes",
        "Size of the pool's file system",
        |pool| pool.capacity,
    )?;
    gauge(
        "pool_free_bytes",
        "Free space in the pool's file system",
        |pool| pool.free,
    )
}
