//! Adopts, grows, seals and deletes volumes.

use std::time::Duration;

use api::{Code, Problem, Result, problem};
use changes::{AuditEntry, By, errors};
use iscsi_target::provision::pool::Storage;
use san_config::info::{DeviceInfo, DeviceState};
use san_config::limits::{BLOCK_SIZE_DEFAULT, DEVICE_BYTES_MAX};
use san_config::pool::{Pool, is_hex, volume_size};
use san_config::{Backing, Device};

use super::usage::snapshot_bytes;
use super::{by, create, device, edit, enrolment, layout, limits, no_volume, quota, with_storage};
use crate::ceph_access::retry;
use crate::{SanOps, snapshots};

/// An ID becomes part of a file name.
pub(super) fn check_id(id: &str) -> Result<()> {
    is_hex(id, 32).then_some(()).ok_or_else(|| {
        let what = "invalid disk ID: expected 32 hexadecimal digits";
        Problem::new(Code::InvalidRequest, what)
    })
}

pub(super) fn check_size(size: u64) -> Result<()> {
    if (1..=DEVICE_BYTES_MAX).contains(&size) && size.is_multiple_of(BLOCK_SIZE_DEFAULT.into()) {
        return Ok(());
    }
    Err(
        problem!(InvalidRequest, "invalid disk size of {size} bytes")
            .next("give a positive multiple of 512 bytes, up to 1 EiB"),
    )
}

/// Returns the status of a device that is served with its full size. Waits for the gateways to open an RBD image.
pub(crate) async fn wait_until_ready(ops: &SanOps, device: &Device) -> Result<DeviceInfo> {
    let limit = if device.backing.is_rbd() {
        crate::limits::GATEWAY_READY_TIME_MAX
    } else {
        Duration::ZERO
    };
    let ready = || async {
        let reason = match ops.san().device(&device.name) {
            Some(DeviceInfo {
                state: DeviceState::NotReady { reason },
                ..
            }) => reason,
            Some(live) if live.size >= volume_size(device) => return Ok(live),
            _ => "it has not been opened or resized yet".to_owned(),
        };
        Err(
            problem!(Busy, "device {} is not ready: {reason}", device.name)
                .next("check `sanctum health` on the SAN"),
        )
    };
    retry(Code::Busy, limit, ready).await
}

/// Gives the epoch gate of a volume to the pool's cluster, if an earlier cluster has it.
pub(crate) async fn adopt(ops: &SanOps, pool: &Pool, id: &str) -> Result<()> {
    check_id(id)?;
    if pool.volume(id).is_none() {
        // Restored settings may have an old quota, which must not keep a disk with data offline.
        let wanted = id.to_owned();
        let _reservation =
            match with_storage(ops, pool, move |storage| Ok(storage.find(&wanted))).await? {
                Some(Backing::Image { size, .. }) if !is_forgotten(ops, pool, id).await? => {
                    Some(quota::reserve(ops, pool, vec![(id.to_owned(), size)], 0).await?)
                }
                _ => None,
            };
        recover(ops, by(pool), pool, id).await?;
    }
    let (device, owner) = (device(ops, pool, id)?, enrolment(pool)?);
    let lun = format!("naa.{}", wait_until_ready(ops, &device).await?.naa);
    let gate = snapshots::service(ops)?
        .gate(&lun)
        .map(|gate| gate.enrolment);
    if gate == Some(owner) {
        return Ok(());
    }
    let service = snapshots::service(ops)?.clone();
    let done = format!("adopted device {} of pool {}", device.name, pool.name);
    let entry = AuditEntry::new("device-enrolled", &device.name, done);
    // The former cluster has no access any more, and the new one does not know the disk yet.
    let replace = move |_| async move {
        match service.gate(&lun) {
            Some(gate) if gate.enrolment == owner => return Ok(()),
            Some(_) => service.release(&lun).await?,
            None => {}
        }
        service.clear_reservations(&device.name).await?;
        service.enrol(&lun, &owner).await
    };
    ops.act(by(pool), entry, replace).await
}

/// Serves a complete image file that the settings lack, for example after they were restored from a backup.
async fn recover(ops: &SanOps, by: By, pool: &Pool, id: &str) -> Result<()> {
    let wanted = id.to_owned();
    let found = with_storage(ops, pool, move |storage| match storage.find(&wanted) {
        Some(backing) => Ok(storage
            .state(&backing)?
            .and_then(|state| state.gate)
            .map(|_| backing)),
        None => Ok(None),
    });
    let backing = found
        .await?
        .filter(|_| create::creation_of(ops, pool, id).is_none())
        .ok_or_else(|| no_volume(pool, id))?;
    let (id, label) = (id.to_owned(), format!("recovered-{id:.8}"));
    let what = format!("recover disk {id} in pool {}", pool.name);
    let added = edit(ops, by, pool, what, move |pool, document| {
        layout::add(pool, &mut document.iscsi, &id, (&id, &label), backing)
    });
    added.await.map(drop)
}

/// Whether the settings lack a volume whose image file has been in use.
pub(super) async fn is_forgotten(ops: &SanOps, pool: &Pool, id: &str) -> Result<bool> {
    let (pool, id) = (super::find(ops, &pool.name)?, id.to_owned());
    if pool.path.is_none() || pool.volume(&id).is_some() || pool.deleted.contains(&id) {
        return Ok(false);
    }
    let state = with_storage(ops, &pool, move |storage| {
        storage
            .find(&id)
            .map_or(Ok(None), |backing| storage.state(&backing))
    });
    Ok(state.await?.is_some_and(|state| {
        state.snapshots.is_some() || state.gate.is_some_and(|gate| gate.highest() > 0)
    }))
}

/// Gives volumes the size of their image files, if the settings are from before they grew.
pub(super) async fn restore_sizes(ops: &SanOps, pool: &Pool) -> Result<()> {
    let (current, own) = (ops.current()?, pool.clone());
    let grown = with_storage(ops, pool, move |storage| {
        let devices = own.devices(&current.document.iscsi);
        let larger = devices.filter_map(|(volume, device)| match storage.find(&volume.id)? {
            Backing::Image { size, .. } if size > volume_size(device) => {
                Some((device.name.clone(), size))
            }
            _ => None,
        });
        Ok(Vec::from_iter(larger))
    });
    for (name, size) in grown.await? {
        let what = format!("resize device {name} to the size of its image file");
        let resized = edit(ops, by(pool), pool, what, move |_, document| {
            layout::enlarge(&mut document.iscsi, &name, size);
            Ok(())
        });
        resized.await?;
    }
    Ok(())
}

/// Makes a volume at least `wanted` bytes large.
pub(crate) async fn grow(ops: &SanOps, pool: &Pool, id: &str, wanted: u64) -> Result<()> {
    check_size(wanted)?;
    let old = device(ops, pool, id)?;
    if wanted > volume_size(&old) {
        // The file of a closed device would stay shorter than its settings say.
        wait_until_ready(ops, &old).await?;
        let _reservation = quota::reserve(ops, pool, vec![(id.to_owned(), wanted)], 0).await?;
        let (id, snapshots) = (id.to_owned(), snapshot_bytes(ops, pool).await?);
        let size = user_text::size::show(wanted);
        let what = format!("resize device {} to {}", old.name, size);
        let grown = edit(ops, by(pool), pool, what, move |pool, document| {
            let volume = pool.volume(&id).ok_or_else(|| no_volume(pool, &id))?;
            if volume.sealed {
                let what = format!("cannot resize disk {}: it is read-only", volume.label);
                return Err(Problem::new(Code::Refused, what));
            }
            layout::enlarge(&mut document.iscsi, &volume.device, wanted);
            quota::check(pool, &document.iscsi, snapshots, &[])
        });
        grown.await?;
    }
    wait_until_ready(ops, &device(ops, pool, id)?)
        .await
        .map(drop)
}

/// Makes a volume read-only and durable, and removes the reservation of the node that wrote it.
pub(crate) async fn seal(ops: &SanOps, pool: &Pool, id: &str) -> Result<()> {
    let (Device { name, backing, .. }, id) = (device(ops, pool, id)?, id.to_owned());
    let what = format!("make device {name} read-only");
    let sealed = edit(ops, by(pool), pool, what, move |pool, _| {
        pool.volumes
            .iter_mut()
            .for_each(|volume| volume.sealed |= volume.id == id);
        Ok(())
    });
    sealed.await?.settled()?;
    with_storage(ops, pool, move |_| Storage::sync(&backing)).await?;
    let san = ops.san().clone();
    let cleared = ops.ask(async move { san.clear_reservations(&name).await });
    cleared.await.map_err(|error| errors::service(&error))
}

/// Deletes a volume in any state, unless the pool's cluster has placed it at a higher epoch than `epoch`.
pub(crate) async fn delete(ops: &SanOps, by: &By, pool: &Pool, id: &str, epoch: u32) -> Result<()> {
    check_id(id)?;
    // Only a served device has its epoch and its snapshot locks checked.
    if is_forgotten(ops, pool, id).await? {
        recover(ops, by.clone(), pool, id).await?;
    }
    let mut what = format!("discard disk {id} of pool {}", pool.name);
    if let Ok(Device { name, backing, .. }) = device(ops, pool, id) {
        what = format!("delete device {name} of pool {}", pool.name);
        let state = with_storage(ops, pool, move |storage| storage.state(&backing)).await?;
        if let Some(gate) = state.and_then(|state| state.gate)
            && enrolment(pool) == Ok(gate.enrolment)
            && gate.highest() > epoch
        {
            return Err(problem!(Refused, "cannot {what}: the request has epoch {epoch}, but the disk has an owner at epoch {}", gate.highest())
                .next("check that no other copy of the cluster is running"));
        }
        if pool.ceph_pool.is_some() {
            delete_rbd_snapshots(ops, by, name).await?;
        }
    }
    let deleted = id.to_owned();
    let removed = edit(ops, by.clone(), pool, what, move |pool, document| {
        layout::remove(pool, document, &deleted);
        Ok(())
    });
    removed.await?;
    create::cancel(ops, pool, id).await?;
    retry(Code::Busy, limits::DELETE_WAIT, || {
        remove_files(ops, pool, vec![id.to_owned()])
    })
    .await?;
    if pool.ceph_pool.is_some() {
        purge_trash(ops, pool, id).await?;
        // Other images can be large, or still be in the middle of their own deletion.
        let (ops, pool) = (ops.clone(), pool.clone());
        boxed::spawn(async move {
            // Run one purge at a time, so that purges do not exhaust the limit on concurrent Ceph calls.
            static PURGING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
            let _purging = PURGING.lock().await;
            if let Err(problem) = purge_trash(&ops, &pool, "").await {
                tracing::warn!(%problem, "cannot free a deleted disk; the next deletion tries again");
            }
        });
    }
    Ok(())
}

/// Frees the deleted RBD images whose volume IDs start with `id`.
async fn purge_trash(ops: &SanOps, pool: &Pool, id: &str) -> Result<()> {
    retry(Code::Busy, limits::DELETE_WAIT, || {
        let id = id.to_owned();
        with_storage(ops, pool, move |storage| storage.purge_trash(&id))
    })
    .await
}

/// Only the gateway that serves an RBD image can delete its snapshots. Snapshot files go with their image instead.
async fn delete_rbd_snapshots(ops: &SanOps, by: &By, device: String) -> Result<()> {
    let prepare = |device| snapshots::prepare_image_removal(ops, device);
    // The owner's refusal also updates this gateway's list of the snapshots.
    match prepare(device.clone()).await {
        Err(problem) if problem.code == Code::InUse => {}
        result => return result,
    }
    let mut all = ops.snapshots();
    all.retain(|snapshot| snapshot.device == device);
    // A lock refuses the deletion before any snapshot is lost.
    all.sort_by_key(|snapshot| std::cmp::Reverse(snapshot.locked_until));
    for snapshot in all {
        snapshots::delete(ops, by, snapshot).await?;
    }
    prepare(device).await
}

/// Removes the files or RBD images of these volumes that no device uses.
pub(super) async fn remove_files(ops: &SanOps, pool: &Pool, ids: Vec<String>) -> Result<()> {
    let current = ops.current()?;
    let data_dir = ops.data_dir().path().to_owned();
    with_storage(ops, pool, move |storage| {
        ids.iter().try_for_each(|id| {
            let backing = storage.find(id);
            storage.remove_unused(id, &current.document.iscsi.devices)?;
            if let Some(Backing::Image { path, .. }) = backing
                && !path.exists()
            {
                iscsi_target::provision::forget_image(&path, &data_dir).ok();
            }
            Ok(())
        })
    })
    .await
}
