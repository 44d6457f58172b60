//! Stops a pool whose NFS server has lost writes that it acknowledged.
//!
//! A client cannot see that an export is `async`. The monitor therefore keeps raising a counter in the pool's
//! directory, and then copies it to the data directory. If the server returns less than that copy, it has lost writes.
//! The copy also shows that the directory belongs to this SAN, and not to one that is off.

use std::collections::{HashMap, HashSet};
use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use api::health::HealthCheck;
use api::health::HealthStatus::{Critical, Warning};
use api::{Result, problem};
use jiff::Timestamp;
use rustix::fs::OFlags;
use san_config::Config;
use san_config::pool::Pool;

use crate::SanOps;

const COUNTER: &str = ".sanctum-counter";
pub(super) const ASYNC_RISK: &str = "an `async` export loses acknowledged writes when the NAS loses power, and an NFS client cannot detect `async`";

/// The files of a pool in the data directory.
pub(crate) struct Records {
    counter: PathBuf,
    /// Stops the pool.
    loss: PathBuf,
    /// Suspends the expiry of the pool's snapshots.
    hold: PathBuf,
}

impl Records {
    pub(crate) fn new(data_dir: &Path, pool_id: &str) -> Self {
        Self {
            counter: data_dir.join(format!("pool-{pool_id}.counter")),
            loss: data_dir.join(format!("pool-{pool_id}.lost-writes")),
            hold: crate::snapshots::hold_file(data_dir, pool_id),
        }
    }

    pub(crate) fn is_claimed(&self) -> bool {
        self.counter.exists()
    }

    pub(crate) fn claim(&self) -> io::Result<()> {
        create(&self.counter)
    }

    fn count(&self, directory: &Path) -> io::Result<()> {
        let local = open(&self.counter, OFlags::empty())?;
        match local.try_lock() {
            Err(TryLockError::WouldBlock) => return Ok(()),
            locked => locked?,
        }
        // The client's cache would hide a loss.
        let remote = open(&directory.join(COUNTER), OFlags::DIRECT)?;
        let (acknowledged, stored) = (read(&local)?, read(&remote)?);
        if stored < acknowledged {
            create(&self.loss)?;
        }
        let next = Block::of(stored.max(acknowledged).saturating_add(1));
        [remote, local].iter().try_for_each(|file| {
            file.write_all_at(&next.0, 0)?;
            file.sync_data()
        })
    }
}

#[repr(align(4096))]
struct Block([u8; 4096]);

impl Block {
    fn of(number: u64) -> Self {
        let mut block = Self([0; _]);
        block.0[..8].copy_from_slice(&number.to_be_bytes());
        block
    }
}

fn open(path: &Path, flags: OFlags) -> io::Result<File> {
    let flags = (flags | OFlags::NOFOLLOW | OFlags::NONBLOCK).bits();
    let mut options = File::options();
    options.read(true).write(true).create(true).truncate(false);
    options.custom_flags(flags.cast_signed()).open(path)
}

fn create(path: &Path) -> io::Result<()> {
    open(path, OFlags::empty())?.sync_all()?;
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

/// An empty file holds 0.
fn read(file: &File) -> io::Result<u64> {
    let mut block = Block::of(0);
    file.read_at(&mut block.0, 0)?;
    Ok(u64::from_be_bytes(std::array::from_fn(|at| block.0[at])))
}

/// Raises the counter of a pool on NFS, and checks the mount, whose options can change after the pool's creation.
pub(super) async fn unsafe_mount(ops: &SanOps, pool: &Pool) -> Option<HealthCheck> {
    let directory = pool.path.clone()?;
    let records = Records::new(ops.data_dir().path(), &pool.id);
    // A slow write must not mark the pool's directory itself as hung.
    let probe = directory.join(COUNTER).join("write");
    let inspected = ops.look(move |admin| {
        let paths = admin.paths();
        paths.look(&probe, move |_| inspect(&directory, &records).err())
    });
    // `pool-unavailable` and `file-system-hung` report a timeout.
    let (problem, name) = (inspected.await.ok()??, &pool.name);
    let message = format!("pool {name} on NFS is not protected against data loss");
    let check = HealthCheck::new(Warning, "pool-unsafe", name, message);
    Some(check.cause(&problem.what).remedy(&problem.next_step))
}

/// Refuses a directory on NFS, for a user who has not confirmed `sync`.
pub(crate) async fn refuse_unconfirmed(ops: &SanOps, directory: PathBuf) -> Result<()> {
    let is_nfs = ops.look(move |admin| admin.paths().look(&directory, host_ops::nfs::check)?);
    if is_nfs.await? {
        return Err(problem!(Refused, "the directory is on NFS: {ASYNC_RISK}")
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
    Err(problem!(Refused, "pool {name} is stopped, because its NFS server has lost acknowledged writes").next(format!(
        "export the directory with `sync`. To resume the pool, delete {} on the SAN. Then check the file systems of its VMs, or restore them",
        record.loss.display()
    )))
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
            let loss = Records::new(data_dir, &pool.id).loss;
            records.extend(device.backing.path().map(|path| (path.to_owned(), loss)));
        }
    }
    move |image| records.get(image).is_some_and(|loss| loss.exists())
}

/// Keeps the disks of a pool stopped until the administrator deletes the record of its loss, and exempts their backups and
/// snapshots from retention. Nothing changes while the record cannot be read.
pub(crate) async fn stop_after_loss(ops: &SanOps, pool: &Pool) -> Option<HealthCheck> {
    let Records { loss, hold, .. } = Records::new(ops.data_dir().path(), &pool.id);
    let found = ops.look(move |_| {
        let time = loss.metadata().and_then(|it| it.modified());
        // If this fails, the next round tries again.
        Ok(time.inspect(|_| drop(create(&hold))))
    });
    let names = || pool.volumes.iter().map(|volume| volume.device.clone());
    match found.await {
        Ok(Ok(time)) => {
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
    Some(HealthCheck::new(Critical, "pool-lost-writes", &pool.name, stopped.what)
        .cause("the server restarted with an `async` export or a volatile cache, or its volume was rolled back")
        .remedy(&stopped.next_step))
}

fn inspect(directory: &Path, records: &Records) -> Result<()> {
    let is_nfs = host_ops::nfs::check(directory);
    let counted = match is_nfs {
        Ok(false) => Ok(()),
        _ => records.count(directory),
    };
    is_nfs?;
    counted.map_err(|error| {
        problem!(Refused, "cannot check the server for lost writes: {error}")
            .next("check that the export and the data directory are writable and not full")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_or_missing_counter_is_a_loss_once() {
        let place = tempfile::tempdir().unwrap();
        let (directory, remote) = (place.path(), place.path().join(COUNTER));
        let records = Records::new(directory, "1");
        let is_lost = || {
            records.count(directory).unwrap();
            std::fs::remove_file(&records.loss).is_ok()
        };
        assert!(!records.is_claimed() && !is_lost() && records.is_claimed());
        let older = std::fs::read(&remote).unwrap();
        assert!(!is_lost());
        std::fs::write(&remote, &older).unwrap();
        assert!(is_lost() && !is_lost());
        std::fs::remove_file(&remote).unwrap();
        assert!(is_lost() && !is_lost());
        // The SAN was restored from a backup.
        std::fs::write(&records.counter, &older).unwrap();
        assert!(!is_lost());
    }
}
