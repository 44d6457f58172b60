//! Measures a pool.

use std::collections::HashSet;

use api::Problem;
use api::pools::{PoolDevice, PoolView};
use iscsi_target::provision::pool::allocated;
use san_config::pool::{Pool, volume_size};
use san_config::snapshot::{SnapshotInfo, SnapshotMethod, SnapshotState};

use super::with_storage;
use crate::app::App;

pub(super) fn sum(sizes: impl IntoIterator<Item = u64>) -> u64 {
    sizes.into_iter().fold(0, u64::saturating_add)
}

/// The data in the pool's complete snapshots. An RBD snapshot counts with its full size.
pub(super) async fn snapshot_bytes(app: &App, pool: &Pool) -> Result<u64, Problem> {
    let devices: HashSet<_> = pool.volumes.iter().map(|volume| &volume.device).collect();
    let mut snapshots = app.snapshots();
    snapshots.retain(|snapshot| {
        snapshot.state == SnapshotState::Complete && devices.contains(&snapshot.device)
    });
    if snapshots.is_empty() {
        return Ok(0);
    }
    let bytes = |snapshot: &SnapshotInfo| match snapshot.method {
        SnapshotMethod::Rbd => snapshot.size,
        _ => allocated(&snapshot.path).unwrap_or(snapshot.size),
    };
    with_storage(app, pool, move |_| Ok(sum(snapshots.iter().map(bytes)))).await
}

/// The pool's usage. If its storage is unavailable, the view has the error and what the settings say.
pub(crate) async fn view(app: &App, pool: &Pool) -> Result<PoolView, Problem> {
    let current = app.current()?;
    let disks = pool
        .devices(&current.document.iscsi)
        .map(|(volume, device)| PoolDevice {
            id: volume.id.clone(),
            label: volume.label.clone(),
            device: Some(device.name.clone()),
            size: volume_size(device),
            allocated: None,
            sealed: volume.sealed,
        });
    let disks = Vec::from_iter(disks);
    let view = PoolView {
        name: pool.name.clone(),
        path: pool.path.clone(),
        ceph_pool: pool.ceph_pool.clone(),
        cluster: pool.cluster.as_ref().map(|owner| owner.name.clone()),
        repositories: pool.repositories.clone(),
        quota: pool.quota,
        provisioned: sum(disks.iter().map(|disk| disk.size)),
        snapshots: 0,
        capacity: None,
        free: None,
        error: None,
        disks,
    };
    let measured = measure(app, pool, view.clone()).await;
    Ok(measured.unwrap_or_else(|problem| PoolView {
        error: Some(problem.what),
        ..view
    }))
}

async fn measure(app: &App, pool: &Pool, mut view: PoolView) -> Result<PoolView, Problem> {
    view.snapshots = snapshot_bytes(app, pool).await?;
    view.provisioned = view.provisioned.saturating_add(view.snapshots);
    let measured = with_storage(app, pool, move |storage| {
        (view.capacity, view.free) = storage
            .space()
            .map(|space| (space.total, space.free))
            .unzip();
        let mut unserved = storage.list()?;
        for disk in &view.disks {
            unserved.remove(&disk.id);
        }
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
