//! Notices when the NFS server of a pool has lost writes that it acknowledged.
//!
//! A client cannot see that an export is `async`. The monitor therefore keeps raising a counter in the pool's
//! directory, and then copies it to the data directory. If the server returns less than that copy, it has lost writes.
//! The copy also shows that the directory belongs to this SAN, and not to one that is off.

use std::collections::HashSet;
use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use api::health::HealthCheck;
use api::health::HealthStatus::{Critical, Warning};
use api::{Result, problem};
use rustix::fs::OFlags;
use san_config::pool::Pool;

use crate::SanOps;

const COUNTER: &str = ".sanctum-counter";

/// The files of a pool in the data directory.
pub(crate) struct Records {
    counter: PathBuf,
    loss: PathBuf,
}

impl Records {
    pub(crate) fn new(data_dir: &Path, pool_id: &str) -> Self {
        Self {
            counter: data_dir.join(format!("pool-{pool_id}.counter")),
            loss: data_dir.join(format!("pool-{pool_id}.lost-writes")),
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

/// `lost` has the IDs of the pools with a recorded loss, and stays as it is while the record cannot be read.
pub(super) async fn lost_writes(
    ops: &SanOps,
    pool: &Pool,
    lost: &mut HashSet<String>,
) -> Option<HealthCheck> {
    let (name, record) = (
        &pool.name,
        Records::new(ops.data_dir().path(), &pool.id).loss,
    );
    let path = record.clone();
    match ops.look(move |_| Ok(path.try_exists().ok())).await {
        Ok(Some(true)) => _ = lost.insert(pool.id.clone()),
        Ok(Some(false)) => _ = lost.remove(&pool.id),
        _ => {}
    }
    lost.get(&pool.id)?;
    let message = format!("the NFS server of pool {name} has lost acknowledged writes");
    Some(HealthCheck::new(Critical, "pool-lost-writes", name, message)
        .cause("the server restarted with an `async` export or a volatile cache, or its volume was rolled back")
        .remedy(format!(
            "export the directory with `sync`. Restart the pool's VMs and check their file systems, or restore them. Then delete {} on the SAN",
            record.display()
        )))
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
