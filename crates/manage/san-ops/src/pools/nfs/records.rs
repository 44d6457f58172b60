//! Detects that an NFS server may have lost writes that it acknowledged.
//!
//! A client cannot see that an export is `async`. The monitor therefore keeps raising a counter in the pool's
//! directory, and then copies it to the data directory. If the server returns less than that copy, it has lost writes.
//! The copy also shows that the directory belongs to this SAN, and not to one that is off.
//!
//! A surviving counter does not prove that the disks' writes survived. So unless an administrator has confirmed `sync`,
//! a restart of the server counts as a loss. A reboot of this host, a remount and NFS over UDP do too, because they hide
//! such a restart. The disks check for a restart before each reply, so no guest works on top of lost writes.

use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use host_ops::nfs::Statistics;
use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};

pub(super) const COUNTERS: &str = ".sanctum-counters";
/// Linux writes a file back 30 s after its first change. The counter rotates through files for longer than that, so
/// that its latest value never joins an older change that is about to be written.
const COUNTER_FILES: u64 = 16;
const OLD_COUNTER: &str = "the NFS server returned old data: it restarted with an `async` export or a volatile cache, or its volume was rolled back";
const SERVER_RESTART: &str =
    "the NFS server has restarted, and no administrator had confirmed that the export has `sync`";
const HOST_RESTART: &str = "this host has restarted, which hides a restart of the NFS server, and no administrator had confirmed that the export has `sync`";
const UDP: &str = "the export is mounted over UDP, which hides a restart of the NFS server, and no administrator had confirmed that it has `sync`";
const REMOUNT: &str = "the export was unmounted or mounted again, and no administrator had confirmed that it has `sync`";
const DAMAGED: &str = "the record of the NFS server's restarts is damaged, and no administrator had confirmed that the export has `sync`";

/// Whether restarts count as losses.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Watch {
    Off,
    On,
}

/// What a restart of this host or of the server changes.
#[derive(Deserialize, Serialize)]
struct Stamp {
    boot: String,
    mount_point: String,
    mount: Statistics,
}

impl Stamp {
    fn restart(&self, boot: &str, mount: Option<Statistics>) -> Option<&'static str> {
        match mount {
            _ if self.boot != boot => Some(HOST_RESTART),
            Some(now) if !now.is_same_mount(&self.mount) => Some(REMOUNT),
            Some(now) if now.reclaims.is_none() => Some(UDP),
            Some(now) if now.reclaims != self.mount.reclaims => Some(SERVER_RESTART),
            // After a lazy unmount, open images keep working, but restarts cannot be seen.
            None if !self.mount_point.is_empty() => Some(REMOUNT),
            _ => None,
        }
    }
}

/// The files of a pool in the data directory.
pub(crate) struct Records {
    counter: PathBuf,
    /// Exists while restarts are watched.
    stamp: PathBuf,
    /// Stops the pool, and holds the cause.
    pub(super) loss: PathBuf,
    /// Suspends the expiry of the pool's snapshots.
    pub(super) hold: PathBuf,
}

impl Records {
    pub(crate) fn new(data_dir: &Path, pool_id: &str) -> Self {
        Self {
            counter: data_dir.join(format!("pool-{pool_id}.counter")),
            stamp: data_dir.join(format!("pool-{pool_id}.restart-stamp")),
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

    pub(super) fn is_watched(&self) -> bool {
        self.stamp.exists()
    }

    /// Raises the counter and renews the stamp. Blocks while the server is down.
    pub(super) fn update(&self, directory: &Path, watch: Watch) -> io::Result<()> {
        let local = open(&self.counter, OFlags::empty())?;
        match local.try_lock() {
            Err(TryLockError::WouldBlock) if (watch == Watch::On) != self.is_watched() => {
                local.lock()?
            }
            Err(TryLockError::WouldBlock) => return Ok(()),
            locked => locked?,
        }
        // A full export must not keep its restarts from being watched.
        let counted = counter_files(directory).and_then(|files| self.count(&local, files));
        // A restart after the check must not become part of the new stamp.
        let mount_point = host_ops::nfs::mount_point(directory)?;
        let stamp = Stamp {
            boot: boot_id()?,
            mount: Statistics::of(&mount_point)?.unwrap_or_default(),
            mount_point,
        };
        self.check_restart()?;
        if watch == Watch::Off || self.loss.exists() {
            remove(&self.stamp)?;
        } else if (self.read_stamp()?)
            .is_none_or(|old| old.mount_point.is_empty() != stamp.mount_point.is_empty())
        {
            replace(&self.stamp, &serde_json::to_vec(&stamp)?)?;
        }
        counted
    }

    /// Records a loss after a watched restart. Does not wait for the server.
    pub(super) fn check_restart(&self) -> io::Result<()> {
        let Some(cause) = self.restart()? else {
            return Ok(());
        };
        if !self.loss.exists() {
            self.record_loss(cause)?;
        }
        remove(&self.stamp)
    }

    /// Whether a loss is recorded or about to be. Writes nothing, and does not wait for the server.
    pub(super) fn is_lost(&self) -> bool {
        // A loss is recorded before its stamp is removed, so the order matters.
        let is_restarted = self.is_watched() && !matches!(self.restart(), Ok(None));
        is_restarted || self.loss.exists()
    }

    /// Why the server may have restarted since the stamp was written.
    fn restart(&self) -> io::Result<Option<&'static str>> {
        match self.read_stamp() {
            Ok(Some(stamp)) => Ok(stamp.restart(&boot_id()?, Statistics::of(&stamp.mount_point)?)),
            Ok(None) => Ok(None),
            Err(error) if error.raw_os_error().is_none() => Ok(Some(DAMAGED)),
            Err(error) => Err(error),
        }
    }

    fn read_stamp(&self) -> io::Result<Option<Stamp>> {
        match std::fs::read(&self.stamp) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            bytes => Ok(Some(serde_json::from_slice(&bytes?)?)),
        }
    }

    fn record_loss(&self, cause: &str) -> io::Result<()> {
        // The empty file stops the pool even if the data directory is full.
        create(&self.loss)?;
        // The counter would otherwise report the same loss again when the pool resumes.
        let counter = open(&self.counter, OFlags::TRUNC)?;
        counter.sync_all()?;
        replace(&self.loss, cause.as_bytes())
    }

    fn count(&self, local: &File, file_of: impl Fn(u64) -> io::Result<File>) -> io::Result<()> {
        let acknowledged = read(local)?;
        let stored = match acknowledged {
            // A new count must exceed the values that an earlier one has left.
            0 => (0..COUNTER_FILES)
                .try_fold(0, |most, at| io::Result::Ok(read(&file_of(at)?)?.max(most)))?,
            _ => read(&file_of(acknowledged)?)?,
        };
        if stored < acknowledged {
            self.record_loss(OLD_COUNTER)?;
        }
        let next = stored.max(acknowledged).saturating_add(1);
        let (remote, next) = (file_of(next)?, Block::of(next));
        let write = |file: &File| {
            file.write_all_at(&next.0, 0)?;
            file.sync_data()
        };
        write(&remote)?;
        // If the server restarted after the first read, the client has repeated this write, but not the previous one.
        if stored >= acknowledged && read(&file_of(acknowledged)?)? < acknowledged {
            self.record_loss(OLD_COUNTER)?;
        }
        write(local)
    }
}

/// Returns a function that opens the server's file for a value of the counter.
fn counter_files(directory: &Path) -> io::Result<impl Fn(u64) -> io::Result<File>> {
    let counters = directory.join(COUNTERS);
    std::fs::create_dir(&counters).or_else(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => Ok(()),
        _ => Err(error),
    })?;
    Ok(move |value: u64| {
        let name = (value % COUNTER_FILES).to_string();
        // The client's cache would hide a loss.
        open(&counters.join(name), OFlags::DIRECT)
    })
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

pub(super) fn create(path: &Path) -> io::Result<()> {
    open(path, OFlags::empty())?.sync_all()?;
    sync_parent(path)
}

fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let writer = atomic_file::AtomicFile::new(path).unique_temporary();
    writer.write(content).map_err(io::Error::other)
}

fn remove(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| sync_parent(path)),
    }
}

fn boot_id() -> io::Result<String> {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id")
}

/// An empty file holds 0.
fn read(file: &File) -> io::Result<u64> {
    let mut block = Block::of(0);
    file.read_at(&mut block.0, 0)?;
    Ok(u64::from_be_bytes(std::array::from_fn(|at| block.0[at])))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reboot(records: &Records) {
        if let Some(mut stamp) = records.read_stamp().unwrap() {
            stamp.boot = "an earlier boot".to_owned();
            replace(&records.stamp, &serde_json::to_vec(&stamp).unwrap()).unwrap();
        }
    }

    fn take_loss(records: &Records) -> Option<String> {
        let cause = std::fs::read_to_string(&records.loss).ok()?;
        std::fs::remove_file(&records.loss).unwrap();
        Some(cause)
    }

    #[test]
    fn an_older_or_missing_counter_is_a_loss_once() {
        let place = tempfile::tempdir().unwrap();
        let (directory, counters) = (place.path(), place.path().join(COUNTERS));
        let records = Records::new(directory, "1");
        let is_lost = || {
            records.update(directory, Watch::Off).unwrap();
            take_loss(&records).is_some()
        };
        assert!(!records.is_claimed() && !is_lost() && records.is_claimed());
        let older = std::fs::read(counters.join("1")).unwrap();
        assert!((0..COUNTER_FILES).all(|_| !is_lost()));
        std::fs::write(counters.join("1"), &older).unwrap();
        assert!(is_lost() && !is_lost());
        std::fs::remove_dir_all(&counters).unwrap();
        assert!(is_lost() && !is_lost());
        // The SAN was restored from a backup.
        let older = std::fs::read(&records.counter).unwrap();
        assert!((0..=COUNTER_FILES).all(|_| !is_lost()));
        std::fs::write(&records.counter, &older).unwrap();
        assert!(!is_lost() && !is_lost());
        // After a resume, the files still hold the values of the earlier count.
        assert!((0..COUNTER_FILES).all(|_| !is_lost()));
        let values = || (0..COUNTER_FILES).map(|at| counters.join(at.to_string()));
        let older = Vec::from_iter(values().map(|path| std::fs::read(path).unwrap()));
        std::fs::write(&records.counter, "").unwrap();
        assert!(!is_lost());
        for (path, value) in values().zip(older) {
            std::fs::write(path, value).unwrap();
        }
        assert!(is_lost());
    }

    #[test]
    fn a_reboot_is_a_loss_only_if_it_was_watched() {
        let place = tempfile::tempdir().unwrap();
        let records = Records::new(place.path(), "1");
        let loss_after_reboot = |before, after| {
            records.update(place.path(), before).unwrap();
            reboot(&records);
            records.update(place.path(), after).unwrap();
            take_loss(&records)
        };
        // Confirming `sync` afterwards does not excuse it.
        for after in [Watch::On, Watch::Off] {
            assert_eq!(loss_after_reboot(Watch::On, after).unwrap(), HOST_RESTART);
            assert!(!records.is_watched(), "the resumed pool would stop again");
        }
        assert_eq!(loss_after_reboot(Watch::Off, Watch::On), None);
    }

    #[test]
    fn an_unmount_or_a_damaged_stamp_is_a_loss() {
        let place = tempfile::tempdir().unwrap();
        let records = Records::new(place.path(), "1");
        records.update(place.path(), Watch::On).unwrap();
        let mut stamp = records.read_stamp().unwrap().unwrap();
        stamp.mount_point = "/unmounted".to_owned();
        let unmounted = serde_json::to_vec(&stamp).unwrap();
        for (bytes, cause) in [(&unmounted[..], REMOUNT), (b"damaged", DAMAGED)] {
            replace(&records.stamp, bytes).unwrap();
            assert!(records.is_lost());
            records.update(place.path(), Watch::On).unwrap();
            assert_eq!(take_loss(&records).unwrap(), cause);
            assert!(!records.is_lost());
        }
    }

    #[test]
    fn a_mount_that_cannot_show_restarts_is_a_loss() {
        for (reclaims, cause) in [(Some(1), None), (None, Some(UDP))] {
            let mount = Statistics {
                mounted_at: 9,
                reclaims,
            };
            let (boot, mount_point) = ("1".to_owned(), "/mnt".to_owned());
            let stamp = Stamp {
                boot,
                mount_point,
                mount,
            };
            assert_eq!(stamp.restart("1", Some(mount)), cause);
        }
    }

    #[test]
    fn a_value_that_is_lost_while_the_next_is_written_is_a_loss() {
        let place = tempfile::tempdir().unwrap();
        let records = Records::new(place.path(), "1");
        records.update(place.path(), Watch::Off).unwrap();
        let file_of = counter_files(place.path()).unwrap();
        let restarting = |value| {
            if value == 2 {
                file_of(1)?.set_len(0)?;
            }
            file_of(value)
        };
        let local = open(&records.counter, OFlags::empty()).unwrap();
        records.count(&local, restarting).unwrap();
        assert_eq!(take_loss(&records).unwrap(), OLD_COUNTER);
        records.update(place.path(), Watch::Off).unwrap();
        assert_eq!(take_loss(&records), None);
    }

    #[test]
    fn a_restart_that_lost_the_counter_is_one_loss() {
        let place = tempfile::tempdir().unwrap();
        let records = Records::new(place.path(), "1");
        records.update(place.path(), Watch::On).unwrap();
        std::fs::remove_dir_all(place.path().join(COUNTERS)).unwrap();
        assert!(!records.is_lost());
        reboot(&records);
        assert!(records.is_lost() && !records.loss.exists());
        records.check_restart().unwrap();
        assert!(records.is_lost());
        assert_eq!(take_loss(&records).unwrap(), HOST_RESTART);
        records.update(place.path(), Watch::On).unwrap();
        assert_eq!(take_loss(&records), None);
    }
}
