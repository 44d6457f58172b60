//! Stops a pool whose NFS server may have lost writes that it acknowledged.

mod records;

use std::collections::{HashMap, HashSet};
use std::io;
use std::path::Path;

use api::health::HealthCheck;
use api::health::HealthStatus::{Critical, Warning};
use api::{Problem, Result, problem};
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
            if watch == Watch::UntilReboot && !records.is_watched() {
                return None;
            }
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

/// Lets this host reboot without stopping the pools whose NFS server still responds. Takes at most 20 s.
#[boxed::future]
pub async fn allow_reboot(ops: &SanOps) {
    let Ok(current) = ops.current() else { return };
    let mut pools = boxed::JoinSet::new();
    // A pool that was just confirmed may still be watched.
    for pool in &current.document.iscsi.pools {
        let (ops, pool) = (ops.clone(), pool.clone());
        pools.spawn(async move { drop(inspect(&ops, &pool, Watch::UntilReboot).await) });
    }
    while pools.join_next().await.is_some() {}
}

/// Raises the counter of a pool on NFS, and checks the mount, whose options can change after the pool's creation.
pub(super) async fn unsafe_mount(ops: &SanOps, pool: &Pool) -> Option<HealthCheck> {
    let watch = match pool.nfs_sync || pool.volumes.is_empty() {
        true => Watch::Off,
        false => Watch::On,
    };
    let (problem, name) = (inspect(ops, pool, watch).await?, &pool.name);
    let message = format!("pool {name} on NFS is not protected against data loss");
    let check = HealthCheck::new(Warning, "pool-unsafe", name, message);
    Some(check.cause(&problem.what).remedy(&problem.next_step))
}

/// Refuses a new pool on unsafe or unconfirmed NFS. Returns whether the directory is on NFS. Blocks while the server is down.
pub(crate) fn check_new(directory: &Path, nfs_sync: bool) -> Result<bool> {
    let is_nfs = host_ops::nfs::check(directory)?;
    if is_nfs && !nfs_sync {
        return Err(problem!(Refused, "{} is on NFS: {ASYNC_RISK}", directory.display())
            .next("set the export option `sync` on the NAS, and confirm that with `--nfs-sync` of `sanctum site add-pool` or `sanctum pool create`"));
    }
    Ok(is_nfs)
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

/// Tells whether an image of `config` is in a pool whose loss is recorded. The SAN starts before the monitor does. Blocks.
pub fn lost_images(data_dir: &Path, config: &Config) -> impl Fn(&Path) -> bool + use<> {
    let mut records = HashMap::new();
    for pool in &config.pools {
        let volumes = HashSet::<_>::from_iter(pool.volumes.iter().map(|volume| &volume.device));
        for device in config
            .devices
            .iter()
            .filter(|it| volumes.contains(&it.name))
        {
            let of_pool = Records::new(data_dir, &pool.id);
            records.extend(device.backing.path().map(|path| (path.to_owned(), of_pool)));
        }
    }
    move |image| {
        records.get(image).is_some_and(|records| {
            // The monitor reports a failure.
            let _ = records.check_restart();
            records.loss.exists()
        })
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
