//! Measures a pool.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

use api::Result;
use api::pools::{PoolDevice, PoolView};
use iscsi_target::provision::pool::allocated;
use iscsi_target::snapshot::usage::MEASURE_TIME;
use san_config::pool::{Pool, volume_size};
use san_config::snapshot::SnapshotState;

use super::with_storage;
use crate::SanOps;

pub(super) fn sum(sizes: impl IntoIterator<Item = u64>) -> u64 {
    sizes.into_iter().fold(0, u64::saturating_add)
}

/// The space that the pool's complete snapshots use in addition to their disks.
pub(super) async fn snapshot_bytes(ops: &SanOps, pool: &Pool) -> Result<u64> {
    let config = &ops.current()?.document.iscsi;
    if pool.ceph_pool.is_some() {
        let measured = pool
            .devices(config)
            .filter_map(|(_, device)| ops.san().running()?.rbd_space(&device.name));
        return Ok(sum(measured.map(|space| space.snapshots)));
    }
    let mut snapshots = HashMap::<_, Vec<_>>::new();
    for snapshot in ops.snapshots() {
        if snapshot.state == SnapshotState::Complete {
            snapshots
                .entry(snapshot.device.clone())
                .or_default()
                .push(snapshot);
        }
    }
    let devices = Vec::from_iter(pool.devices(config).filter_map(|(_, device)| {
        Some((
            device.backing.path().map(ToOwned::to_owned),
            snapshots.remove(&device.name)?,
        ))
    }));
    if devices.is_empty() {
        return Ok(0);
    }
    let usage = {
        let mut all = ops.pools.usage.lock();
        all.retain(|name, _| config.pool(name).is_some());
        Arc::clone(all.entry(pool.name.clone()).or_default())
    };
    with_storage(ops, pool, move |_| {
        Ok(usage.lock().bytes(&devices, MEASURE_TIME))
    })
    .await
}

/// The pool's usage. If its storage is unavailable, the view has the error and what the settings say.
pub(crate) async fn view(ops: &SanOps, pool: &Pool) -> Result<PoolView> {
    let current = ops.current()?;
    let disks = pool
        .devices(&current.document.iscsi)
        .map(|(volume, device)| PoolDevice {
            id: volume.id.clone(),
            label: volume.label.clone(),
            device: Some(device.name.clone()),
            size: volume_size(device),
            allocated: ops
                .san()
                .running()
                .and_then(|san| Some(san.rbd_space(&device.name)?.used)),
            sealed: volume.sealed,
        });
    let disks = Vec::from_iter(disks);
    let view = PoolView {
        name: pool.name.clone(),
        path: pool.path.clone(),
        ceph_pool: pool.ceph_pool.clone(),
        cluster: pool.cluster.as_ref().map(|owner| owner.name.clone()),
        repositories: pool.repositories.clone(),
        other_clusters: pool.other_clusters,
        nfs_sync: None,
        quota: pool.quota,
        provisioned: sum(disks.iter().map(|disk| disk.size)),
        snapshots: 0,
        capacity: None,
        free: None,
        error: None,
        disks,
    };
    let measured = measure(ops, pool, view.clone()).await;
    Ok(measured.unwrap_or_else(|problem| PoolView {
        error: Some(problem.what),
        ..view
    }))
}

async fn measure(ops: &SanOps, pool: &Pool, mut view: PoolView) -> Result<PoolView> {
    view.snapshots = snapshot_bytes(ops, pool).await?;
    view.provisioned = view.provisioned.saturating_add(view.snapshots);
    let in_ceph = pool
        .ceph_pool
        .as_ref()
        .and_then(|name| ops.health().ceph_pool_space(name));
    let nfs_sync = pool.nfs_sync;
    let measured = with_storage(ops, pool, move |storage| {
        let is_nfs = |path: &PathBuf| !matches!(host_ops::nfs::check(path), Ok(false));
        view.nfs_sync = view.path.as_ref().is_some_and(is_nfs).then_some(nfs_sync);
        let space = storage.space().or(in_ceph);
        (view.capacity, view.free) = space.map(|space| (space.total, space.free)).unzip();
        let mut unserved = storage.list()?;
        for disk in &view.disks {
            unserved.remove(&disk.id);
        }
        // Another host's pool in the same directory has these, so they must not be deleted as orphans.
        unserved.retain(|id, _| !storage.is_locked(id));
        view.disks.extend(unserved.into_keys().map(|id| PoolDevice {
            id,
            ..PoolDevice::default()
        }));
        for disk in &mut view.disks {
            if let Some(san_config::Backing::Image { path, size, .. }) = storage.find(&disk.id) {
                disk.allocated = allocated(&path);
                if disk.device.is_none() {
                    disk.size = size;
                }
            }
        }
        Ok(view)
    });
    measured.await
}
