//! Storage pools on the SAN: a cluster creates, grows and deletes its own disks by signed requests.
//!
//! The settings decide whether a volume exists. Its image is complete and has its epoch gate before one transaction
//! adds the device, the LUN and the CHAP accounts. A deletion first removes them and records the ID as deleted, and
//! then removes the files. A crash therefore leaves at most files that nothing serves. They are listed, and the
//! cluster's repeated request replaces or removes them.

pub(crate) mod create;
mod layout;
mod limits;
pub(crate) mod monitor;
pub(crate) mod nfs;
mod quota;
pub(crate) mod usage;
pub(crate) mod volumes;

use api::{Code, Problem, Result, problem};
use changes::{By, Changed, errors};
use iscsi_target::Enrolment;
use iscsi_target::provision::pool::{MARKER, Storage};
use iscsi_target::snapshot::SnapshotError;
use node::pool::SignedCall;
use san_config::Device;
use san_config::pool::Pool;
use serde::de::DeserializeOwned;
use settings::Document;

pub(crate) use self::layout::accounts;
pub(crate) use self::quota::reserve_snapshots;
use crate::{SanOps, ceph_access};

/// Decodes a request that the pool's cluster has signed.
pub(crate) fn verify<T: DeserializeOwned>(
    ops: &SanOps,
    cluster: &str,
    route: &str,
    call: &SignedCall,
) -> Result<(Pool, T)> {
    let text = SignedCall::to_be_signed(cluster, route, &call.pool, &call.request);
    let is_signed = |owner: Enrolment| {
        owner.cluster.to_string() == cluster
            && node::trust::verify(&owner.key.0, text.as_bytes(), &call.signature.0)
    };
    let pool = find(ops, &call.pool)
        .ok()
        .filter(|pool| enrolment(pool).is_ok_and(is_signed));
    let pool = pool.ok_or_else(|| not_granted(&call.pool))?;
    Ok((pool, decode(call.request.as_bytes())?))
}

fn decode<T: DeserializeOwned>(json: &[u8]) -> Result<T> {
    serde_json::from_slice(json).map_err(|error| {
        problem!(InvalidRequest, "cannot decode the pool request: {error}")
            .next("run the same release on all hosts")
    })
}

fn not_granted(pool: &str) -> Problem {
    let what = format!("the SAN has not granted pool {pool} to this cluster");
    Problem::new(Code::Forbidden, what).next(
        "run `sanctum host token --for pool` on the SAN, then `sanctum cluster pool add` on a node",
    )
}

fn enrolment(pool: &Pool) -> Result<Enrolment> {
    let parsed = pool.cluster.as_ref().and_then(|owner| {
        Some(Enrolment {
            cluster: owner.id.parse().ok()?,
            tag: owner.tag.try_into().ok()?,
            key: owner.public_key.parse().ok()?,
        })
    });
    parsed.ok_or_else(|| not_granted(&pool.name))
}

/// The active settings of a pool.
pub(crate) fn find(ops: &SanOps, name: &str) -> Result<Pool> {
    let pool = ops.current()?.document.iscsi.pool(name).cloned();
    pool.ok_or_else(|| {
        problem!(NotFound, "pool {name} does not exist on the SAN")
            .next("run `sanctum pool list` on the SAN to list its pools")
    })
}

/// The pool's cluster as the author of a change.
pub(crate) fn by(pool: &Pool) -> By {
    let cluster = pool.cluster.as_ref().map_or("", |owner| &owner.name);
    By::local(format!("cluster {cluster}"))
}

/// The device name of a volume.
pub(crate) fn device_of(ops: &SanOps, pool: &Pool, id: &str) -> Result<String> {
    Ok(device(ops, pool, id)?.name)
}

/// The active settings of a volume's device.
pub(crate) fn device(ops: &SanOps, pool: &Pool, id: &str) -> Result<Device> {
    let config = &ops.current()?.document.iscsi;
    let active = config
        .pools
        .iter()
        .find(|active| active.id == pool.id && active.cluster == pool.cluster);
    let volume = active.ok_or_else(|| not_granted(&pool.name))?.volume(id);
    volume
        .and_then(|volume| config.device(&volume.device))
        .cloned()
        .ok_or_else(|| no_volume(pool, id))
}

fn no_volume(pool: &Pool, id: &str) -> Problem {
    let name = &pool.name;
    problem!(NotFound, "pool {name} has no disk with ID {id}").next(format!(
        "run `sanctum pool show {name}` on the SAN to list its disks"
    ))
}

/// Refuses `action` on a device of a pool.
pub fn check_not_pooled(document: &Document, device: &str, action: &str) -> Result<()> {
    let Some(Pool { name, .. }) = document.iscsi.pool_of(device) else {
        return Ok(());
    };
    Err(problem!(InUse, "cannot {action} device {device}: it belongs to pool {name}")
        .next(format!("use `sanctum cluster disk` on a node. If the cluster no longer exists, run `sanctum pool release {name}`")))
}

/// Changes a pool in one transaction, if it still has the same cluster, and updates its access rules and accounts.
pub(crate) async fn edit(
    ops: &SanOps,
    by: By,
    pool: &Pool,
    what: String,
    change: impl FnOnce(&mut Pool, &mut Document) -> Result<()> + Send + 'static,
) -> Result<Changed<()>> {
    let (name, id, cluster) = (pool.name.clone(), pool.id.clone(), pool.cluster.clone());
    let edit = move |document: &mut Document| {
        let before = document.iscsi.clone();
        let index = before
            .pools
            .iter()
            .position(|pool| pool.id == id && pool.cluster == cluster);
        let index = index.ok_or_else(|| {
            let what = format!("pool {name} was granted, released or deleted meanwhile");
            Problem::new(Code::Refused, what).next("check `sanctum pool list` on the SAN")
        })?;
        let mut pool = before.pools[index].clone();
        change(&mut pool, document)?;
        let secrets = layout::update_access(&pool, &mut document.iscsi)?;
        if pool != before.pools[index] || document.iscsi != before {
            pool.revision = pool.revision.saturating_add(1);
        }
        document.iscsi.pools[index] = pool;
        Ok(((), secrets))
    };
    ops.alone_at_last(|admin| async move { Box::pin(admin.edit_all_alone(&by, &what, edit)).await })
        .await
}

/// Opens a pool's storage and runs a short blocking operation on it, with a timeout.
pub(crate) async fn with_storage<T: Send + 'static>(
    ops: &SanOps,
    pool: &Pool,
    work: impl FnOnce(Storage) -> Result<T, SnapshotError> + Send + 'static,
) -> Result<T> {
    ops.step("use the pool's storage").await?;
    nfs::check_not_stopped(ops, pool)?;
    let (settings, service) = (pool.clone(), ops.san().running().cloned());
    let work = move || {
        let storage = Storage::open(&settings, service.as_ref()).map_err(|error| {
            problem!(Refused, "pool {} is unavailable: {error}", settings.name)
                .next(monitor::remedy(settings.path.is_some()))
        })?;
        work(storage).map_err(|error| errors::snapshot(&error))
    };
    if let Some(marker) = pool.path.as_ref().map(|path| path.join(MARKER)) {
        return ops
            .look(move |admin| admin.paths().look(&marker, |_| work())?)
            .await;
    }
    ops.ceph_client().await?;

    ceph_access::call(ops, work).await
}

/// Whether a pool's cluster may read a backup in one of the pool's repositories.
pub(crate) fn may_read(pool: &Pool, backup: &api::backup::BackupInfo) -> bool {
    let owner = pool.cluster.as_ref().map(|owner| &owner.id);
    backup
        .vm
        .as_ref()
        .is_some_and(|vm| pool.other_clusters || Some(&vm.cluster) == owner)
}
