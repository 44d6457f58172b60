//! Stops a pool whose NFS server may have lost writes that it acknowledged.

mod records;

use std::collections::HashMap;
use std::io;
use std::path::Path;
use std::sync::Once;

use api::health::HealthCheck;
use api::health::HealthStatus::{Critical, Warning};
use api::{Problem, Result, problem};
use iscsi_target::LossCheck;
use iscsi_target::provision::pool::id_in;
use jiff::Timestamp;
use san_config::Config;
use san_config::pool::Pool;

pub(crate) use self::records::Records;
use self::records::{COUNTERS, Watch, create};
use crate::SanOps;

pub(super) const ASYNC_RISK: &str = "an `async` export loses acknowledged writes when the NAS loses power, and an NFS client cannot detect `async`";

async fn inspect(ops: &SanOps, pool: &Pool, watch: Watch) -> Option<Problem> {
    let directory = pool.path.clone()?;
    let records = Records::new(ops.data_dir().path(), &pool.id);
    // A slow write must not mark the pool's directory itself as hung.
    let probe = directory.join(COUNTERS).join("write");
    let inspected = ops.look(move |admin| {
        admin.paths().look(&probe, move |_| {
            let is_nfs = host_ops::nfs::check(&directory);
            let updated = match is_nfs {
                Ok(false) => Ok(()),
                _ => records.update(&directory, watch),
            };
            let updated = updated.map_err(|error| {
                problem!(Refused, "cannot check the server for lost writes: {error}")
                    .next("check that the export and the data directory are writable and not full")
            });
            is_nfs.and(updated).err()
        })
    });
    // `pool-unavailable` and `file-system-hung` report a timeout.
    inspected.await.ok()?
}

/// Watches the restarts of an unconfirmed pool before its disks are written. The monitor would begin up to 4 s later.
pub(super) async fn watch(ops: &SanOps, pool: &Pool) {
    if !pool.nfs_sync {
        // The monitor reports a failure.
        drop(inspect(ops, pool, Watch::On).await);
    }
}

/// Stops watching a confirmed pool at once, so that a reboot may follow.
pub(crate) async fn unwatch(ops: &SanOps, pool: &Pool) {
    if pool.nfs_sync {
        // The monitor reports a failure.
        drop(inspect(ops, pool, Watch::Off).await);
    }
}

/// Raises the counter of a pool on NFS, and checks the mount, whose options can change after the pool's creation.
pub(super) async fn unsafe_mount(ops: &SanOps, pool: &Pool) -> Option<HealthCheck> {
    let is_creating = ops
        .pools
        .creations
        .lock()
        .iter()
        .any(|it| it.pool_id == pool.id);
    let watch = match pool.nfs_sync || (pool.volumes.is_empty() && !is_creating) {
        true => Watch::Off,
        false => Watch::On,
    };
    let (problem, name) = (inspect(ops, pool, watch).await?, &pool.name);
    let message = format!("pool {name} on NFS is not protected against data loss");
    let check = HealthCheck::new(Warning, "pool-unsafe", name, message);
    Some(check.cause(&problem.what).remedy(&problem.next_step))
}

/// Refuses a directory on unsafe or unconfirmed NFS. Blocks while the server is down.
pub(crate) fn check_confirmed(directory: &Path, nfs_sync: bool) -> Result<()> {
    if host_ops::nfs::check(directory)? && !nfs_sync {
        return Err(problem!(Refused, "{} is on NFS: {ASYNC_RISK}", directory.display())
            .next("set the export option `sync` on the NAS, and confirm that with `sanctum site add-pool --nfs-sync`"));
    }
    Ok(())
}

/// Refuses to use a pool while its loss is recorded.
pub(crate) fn check_not_stopped(ops: &SanOps, pool: &Pool) -> Result<()> {
    if !ops.pools.stopped.lock().contains(&pool.id) {
        return Ok(());
    }
    let (name, record) = (&pool.name, Records::new(ops.data_dir().path(), &pool.id));
    Err(problem!(Refused, "pool {name} is stopped, because its NFS server may have lost acknowledged writes").next(format!(
        "export the directory with `sync`, and confirm that with `sanctum pool set {name} --nfs-sync true`. Stop the pool's VMs with `sanctum vm stop VM --force`. To resume the pool, delete {} on the SAN. Then check the file systems of the VMs, or restore them. The pool's snapshots do not expire until you also remove {}",
        record.loss.display(),
        record.hold.display()
    )))
}

/// Refuses a new owner for a LUN of a stopped pool, so that its VM does not start.
pub(crate) fn check_lun_not_stopped(ops: &SanOps, lun: &str) -> Result<()> {
    if ops.pools.stopped.lock().is_empty() {
        return Ok(());
    }
    let (current, devices) = (ops.current()?, ops.san().devices());
    let device = devices
        .iter()
        .find(|it| lun.strip_prefix("naa.") == Some(&it.naa));
    let pool = device.and_then(|device| current.document.iscsi.pool_of(&device.name));
    pool.map_or(Ok(()), |pool| check_not_stopped(ops, pool))
}

/// Returns the check for an image in a pool that is on NFS or stopped. The SAN starts with `config`, before the monitor does. Blocks.
pub fn lost_images(
    data_dir: &Path,
    config: &Config,
) -> impl Fn(&Path) -> Option<LossCheck> + use<> {
    let by_directory = |pool: &Pool| {
        Some((
            pool.path.clone()?,
            (pool.id.clone(), (!pool.nfs_sync).then(Once::new)),
        ))
    };
    let pools = HashMap::<_, _>::from_iter(config.pools.iter().filter_map(by_directory));
    let data_dir = data_dir.to_owned();
    move |image| {
        let directory = image.parent()?;
        // The directory may have got another pool since the start.
        let known = pools.get(directory);
        let id = id_in(directory).or_else(|| Some(known?.0.clone()))?;
        let unconfirmed = known.and_then(|(old, first)| first.as_ref().filter(|_| *old == id));
        let records = Records::new(&data_dir, &id);
        let is_nfs = !matches!(host_ops::nfs::check(directory), Ok(false));
        // The monitor reports the failures of both.
        let _ = records.check_restart();
        // Later, `sync` may have been confirmed.
        if let Some(first) = unconfirmed.filter(|_| is_nfs) {
            first.call_once(|| {
                if !records.is_watched() {
                    drop(records.update(directory, Watch::On));
                }
            });
        }
        (is_nfs || records.is_lost()).then(|| Box::new(move || records.is_lost()) as LossCheck)
    }
}

/// Keeps the disks of a pool stopped until the administrator deletes the record of its loss, and exempts their backups and
/// snapshots from retention. Nothing changes while the record cannot be read.
pub(crate) async fn stop_after_loss(ops: &SanOps, pool: &Pool) -> Option<HealthCheck> {
    let records = Records::new(ops.data_dir().path(), &pool.id);
    let found = ops.look(move |_| {
        // `unsafe_mount` reports a failure, but may wait for the server's grace period, in which open images are written.
        let _ = records.check_restart();
        let Records { loss, hold, .. } = records;
        let time = loss.metadata().and_then(|it| it.modified());
        // If this fails, the next round tries again.
        let time = time.inspect(|_| drop(create(&hold)));
        Ok(time.map(|time| (time, std::fs::read_to_string(&loss).unwrap_or_default())))
    });
    let mut cause = String::new();
    let names = || pool.volumes.iter().map(|volume| volume.device.clone());
    match found.await {
        Ok(Ok((time, recorded))) => {
            cause = recorded;
            ops.pools.stopped.lock().insert(pool.id.clone());
            // The next round tries again after a failure.
            for name in names() {
                if let Some(service) = ops.san().running().cloned() {
                    boxed::spawn(async move { drop(service.abandon_device(&name).await) });
                }
            }
            let naas =
                Vec::from_iter(names().filter_map(|name| Some(ops.san().device(&name)?.naa)));
            let time = Timestamp::try_from(time).unwrap_or(Timestamp::MAX);
            ops.backups.hold(ops, &naas, time).await;
        }
        Ok(Err(error))
            if error.kind() == io::ErrorKind::NotFound
                && ops.pools.stopped.lock().remove(&pool.id) =>
        {
            watch(ops, pool).await;
            for name in names() {
                super::monitor::load_device(ops, name).await;
            }
        }
        _ => {}
    }
    let stopped = check_not_stopped(ops, pool).err()?;
    Some(
        HealthCheck::new(Critical, "pool-lost-writes", &pool.name, stopped.what)
            .cause(cause)
            .remedy(&stopped.next_step),
    )
}
