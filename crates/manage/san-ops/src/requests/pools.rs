//! Requests about the pools of a SAN.

use std::io::ErrorKind;
use std::path::Path;

use api::pools::{NewPool, PoolChange, PoolDeletion, PoolView};
use api::view::Applied;
use api::{Result, problem};
use changes::{Admin, By, errors, named, unused};
use iscsi_target::provision::pool::{MARKER, enclosing_disk, initialize, random_id};
use san_config::pool::Pool;
use settings::Document;

use crate::SanOps;
use crate::pools::nfs::Records;
use crate::pools::{self, usage, volumes};

/// Lists the storage pools of this SAN.
#[boxed::future]
pub async fn list(ops: SanOps) -> Result<Vec<PoolView>> {
    let mut views = Vec::new();
    for pool in &ops.current()?.document.iscsi.pools {
        views.push(usage::view(&ops, pool).await?);
    }
    Ok(views)
}

/// Shows a storage pool.
#[boxed::future]
pub async fn show(ops: SanOps, name: String) -> Result<PoolView> {
    usage::view(&ops, &pools::find(&ops, &name)?).await
}

fn insert(document: &mut Document, pool: Pool) -> Result<()> {
    let taken = document.iscsi.pool(&pool.name).is_some();
    unused(taken, "pool", &pool.name)?;
    document.iscsi.pools.push(pool);
    Ok(())
}

fn check_repositories(admin: &Admin, names: &[String]) -> Result<()> {
    names
        .iter()
        .try_for_each(|name| backup_jobs::repository(admin, name).map(drop))
}

/// Creates a storage pool.
#[boxed::future]
pub async fn add(ops: SanOps, by: By, new: NewPool) -> Result<Applied> {
    create(ops, by, new, false).await
}

pub(crate) async fn create(
    ops: SanOps,
    by: By,
    new: NewPool,
    write_through: bool,
) -> Result<Applied> {
    ops.expected(&by)?;
    check_repositories(&ops, &new.repositories)?;
    let what = format!("create pool {}", new.name);
    let mut pool = Pool {
        name: new.name,
        id: random_id(),
        path: new.path,
        ceph_pool: new.ceph_pool,
        quota: new.quota,
        write_through,
        nfs_sync: new.nfs_sync,
        repositories: new.repositories,
        ..Pool::default()
    };
    let prepared = ops.look(move |admin| {
        let mut document = admin.current()?.document.clone();
        insert(&mut document, pool.clone())?;
        admin
            .check(&document)
            .map_err(|error| errors::settings_refused(&[format!("iscsi.{error}")]))?;
        if let Some(directory) = &pool.path {
            pool.id = prepare_directory(admin, directory, pool.id)?;
        }
        Ok(pool)
    });
    let pool = prepared.await?;
    let is_shared = pools::with_storage(&ops, &pool, |storage| {
        Ok(storage.list()?.keys().any(|id| storage.is_locked(id)))
    });
    // The settings refuse the directory of another pool of this SAN.
    let is_own = |document: &Document| document.iscsi.pools.iter().any(|it| it.id == pool.id);
    if is_shared.await? && !is_own(&ops.current()?.document) {
        return Err(problem!(
            InUse,
            "cannot {what}: another host or program is using the disks in its directory"
        )
        .next("choose another directory"));
    }
    Ok(ops
        .edit(by, what, |document| insert(document, pool))
        .await?
        .applied())
}

/// Returns the pool's ID.
fn prepare_directory(admin: &Admin, directory: &Path, id: String) -> Result<String> {
    let (data, directory) = (admin.data_dir().clone(), directory.to_owned());
    admin.paths().look(&directory.join(MARKER), move |marker| {
        let shown = directory.display();
        if !data.may_back(marker) {
            let images = data.path().join("images");
            return Err(problem!(Refused, "cannot create a pool in {shown}: it is inside the service's data directory")
                .next(format!("choose a directory outside it, or below {}", images.display())));
        }
        if let Some(outer) = enclosing_disk(&directory) {
            return Err(problem!(Refused, "cannot create a pool in {shown}: {} belongs to a disk of another pool, and is deleted with it", outer.display())
                .next("choose another directory"));
        }
        let is_nfs = host_ops::nfs::check(&directory)?;
        let records = |id: &str| Records::new(data.path(), id);
        if is_nfs {
            records(&id).claim().map_err(|error| tasks::internal(&error))?;
        }
        let id = initialize(&directory, &id).map_err(|error| {
            problem!(Refused, "cannot create a pool in {shown}: {error}").next(match error.kind() {
                ErrorKind::StorageFull | ErrorKind::QuotaExceeded => "free space on its file system".to_owned(),
                ErrorKind::ReadOnlyFilesystem => "make its file system writable".to_owned(),
                _ if is_nfs => host_ops::nfs::SQUASH_ADVICE.to_owned(),
                _ => format!("give the directory to the service's user, for example with `install -d -o sanctum-san -m 700 {shown}`"),
            })
        })?;
        if is_nfs && !records(&id).is_claimed() {
            let advice = format!("choose another directory, or with --share another name. If that SAN is gone for good, delete {} and repeat", api::quoted(marker));
            return Err(problem!(InUse, "cannot create a pool in {shown}: it belongs to a pool of another SAN").next(advice));
        }
        Ok(id)
    })?
}

/// Changes the options of a pool.
#[boxed::future]
pub async fn change(ops: SanOps, name: String, by: By, to: PoolChange) -> Result<Applied> {
    check_repositories(&ops, to.repositories.as_deref().unwrap_or_default())?;
    let confirmed = (to.nfs_sync == Some(true)).then(|| name.clone());
    let changed = ops.edit(by, format!("change pool {name}"), move |document| {
        let mut pools = document.iscsi.pools.iter_mut();
        let pool = pools.find(|pool| pool.name == name);
        let pool = named(pool, "pool", &format!("pool {name}"))?;
        pool.quota = to.quota.or(pool.quota).filter(|quota| *quota > 0);
        pool.nfs_sync = to.nfs_sync.unwrap_or(pool.nfs_sync);
        pool.other_clusters = to.other_clusters.unwrap_or(pool.other_clusters);
        if let Some(repositories) = to.repositories {
            pool.repositories = repositories;
        }
        Ok(())
    });
    let applied = changed.await?.applied();
    if let Some(name) = confirmed {
        pools::nfs::unwatch(&ops, &pools::find(&ops, &name)?).await;
    }
    Ok(applied)
}

/// Releases a pool from its cluster.
#[boxed::future]
pub async fn release(ops: SanOps, name: String, by: By) -> Result<Applied> {
    let pool = pools::find(&ops, &name)?;
    let what = format!("release pool {name} from its cluster");
    let released = pools::edit(&ops, by, &pool, what, |pool, _| {
        pool.cluster = None;
        Ok(())
    });
    Ok(released.await?.settled()?.applied())
}

/// Deletes a pool that is not granted to a cluster.
#[boxed::future]
pub async fn remove(ops: SanOps, name: String, by: By, request: PoolDeletion) -> Result<Applied> {
    let PoolDeletion { delete_disks } = request;
    ops.expected(&by)?;
    let (pool, by) = (pools::find(&ops, &name)?, by.unconditional());
    let in_use = |why: &str| problem!(InUse, "cannot delete pool {name}: {why}");
    if let Some(owner) = &pool.cluster {
        return Err(in_use(&format!("it is granted to cluster {}", owner.name))
            .next(format!("run `sanctum cluster pool remove` on a node, then `sanctum pool release {name}` here")));
    }
    if delete_disks {
        for disk in usage::view(&ops, &pool).await?.disks {
            Box::pin(volumes::delete(&ops, &by, &pool, &disk.id, u32::MAX)).await?;
        }
    } else if !pool.volumes.is_empty() {
        return Err(in_use("it has disks").next("add --delete-disks to destroy them"));
    }
    ops.pools.stopped.lock().remove(&pool.id);
    let removed = ops.edit(by, format!("delete pool {name}"), move |document| {
        document.iscsi.pools.retain(|other| other.id != pool.id);
        Ok(())
    });
    Ok(removed.await?.applied())
}
