//! Snapshots, clones, rollback and changed-block tracking as methods of [`Service`].
//!
//! `lun::snapshot` and `lun::tracking` do the work on one device. This module adds the rules that need the whole
//! service: exclusion against settings changes, sessions and erasing, and the rules for free space.
//!
//! An operation registers a claim under the operators' lock, and then runs without that lock. A settings change checks
//! the claims under the same lock, so a long copy delays no change of another device. Operations run to their end even
//! if the caller drops the future.

mod claims;
mod clone;
mod create;
mod error;
mod guards;
mod rbd;
mod recreate;
mod rollback;
mod space;
mod tracking;
pub mod usage;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use jiff::Timestamp;
use lun::LogicalUnit;
use lun::snapshot::Decrypt;
pub use lun::snapshot::Reader;
use lun::snapshot::rbd::Change;
pub use lun::tracking::Changes;
use san_config::snapshot::SnapshotInfo;
use san_config::{Backing, Device};
use tokio::time::timeout;

pub(crate) use self::claims::Claims;
use self::claims::{Claim, Operation};
pub use self::clone::{Cloned, NewClone};
pub use self::create::NewSnapshot;
pub use self::error::{ErrorKind, SnapshotError};
use self::error::{Result, refuse};
pub(crate) use self::guards::in_use;
pub use self::rbd::Lease;
pub(crate) use self::space::{Measured, inspect, make_room_for};
use crate::apply::{blocking, device_error};
use crate::limits;
use crate::service::{Service, not_switched};

/// Receives the bytes done and the total. Returning `false` cancels the operation.
pub type Progress = Arc<dyn Fn(u64, u64) -> bool + Send + Sync>;

/// A snapshot that is open for reading.
#[derive(Debug)]
pub struct Opened {
    /// The data. The snapshot is in use until the reader is dropped.
    pub reader: Reader,
    /// Identifier of the snapshot's checkpoint.
    pub checkpoint: String,
    /// Time of the cut.
    pub created: Timestamp,
    /// Present for an RBD snapshot. Keep it for as long as the reader.
    pub lease: Option<Lease>,
}

impl Opened {
    fn new(reader: Reader, created: Timestamp) -> Self {
        Self {
            checkpoint: reader.checkpoint().to_string(),
            reader,
            created,
            lease: None,
        }
    }
}

impl Service {
    /// The snapshots of a device, oldest first. Does no I/O.
    ///
    /// # Errors
    /// The device does not exist, or its sidecar file could not be read.
    pub fn snapshots(&self, device: &str) -> Result<Vec<SnapshotInfo>> {
        Ok(self.unit(device)?.snapshots.list())
    }

    /// The snapshots of all devices. Does no I/O.
    pub fn all_snapshots(&self) -> Vec<SnapshotInfo> {
        let exports = self.shared().exports.load();
        exports
            .units
            .values()
            .flat_map(|unit| unit.snapshots.list())
            .collect()
    }

    /// One snapshot. Does no I/O.
    ///
    /// # Errors
    /// [`ErrorKind::NotFound`].
    pub fn snapshot(&self, device: &str, name: &str) -> Result<SnapshotInfo> {
        match self
            .snapshots(device)?
            .into_iter()
            .find(|snapshot| snapshot.name == name)
        {
            Some(snapshot) => Ok(snapshot),
            None => refuse(
                ErrorKind::NotFound,
                format!("device {device} has no snapshot {name}"),
            ),
        }
    }

    /// Deletes a snapshot, also on a full file system.
    ///
    /// # Errors
    /// The snapshot does not exist, is locked or is in use.
    #[boxed::future]
    pub async fn delete_snapshot(&self, device: &str, name: &str) -> Result<()> {
        let (service, name) = (self.clone(), name.to_owned());
        if self.is_rbd(device) {
            self.protect_safety_snapshot(&*self.unit(device)?, &name)?;
            return self.change_rbd(device, Change::Delete { name }).await;
        }
        self.update(device, move |unit| {
            service.protect_safety_snapshot(unit, &name)?;
            space::with_reserve(unit, || unit.snapshots.delete(&name, Timestamp::now()))?;
            space::remove_unneeded_reserve(unit);
            Ok(())
        })
        .await
    }

    /// Locks a snapshot, or extends its lock.
    ///
    /// # Errors
    /// The snapshot is not complete, or is already locked for longer.
    #[boxed::future]
    pub async fn lock_snapshot(
        &self,
        device: &str,
        name: &str,
        until: Timestamp,
    ) -> Result<SnapshotInfo> {
        if self.is_rbd(device) {
            let lock = Change::Lock {
                name: name.to_owned(),
                until,
            };
            self.change_rbd(device, lock).await?;
            return self.snapshot(device, name);
        }
        let name = name.to_owned();
        self.update(device, move |unit| {
            space::with_reserve(unit, || unit.snapshots.lock(&name, until))
        })
        .await
    }

    /// Records that the initiator's file systems were frozen at a snapshot's cut.
    ///
    /// # Errors
    /// The snapshot is not complete, or the sidecar file cannot be saved.
    #[boxed::future]
    pub async fn mark_frozen(&self, device: &str, name: &str) -> Result<()> {
        let name = name.to_owned();
        if self.is_rbd(device) {
            return self.change_rbd(device, Change::MarkFrozen { name }).await;
        }
        self.update(device, move |unit| {
            space::with_reserve(unit, || unit.snapshots.mark_frozen(&name))
        })
        .await
    }

    /// Opens a snapshot for reading.
    ///
    /// # Errors
    /// The snapshot is not complete, or its file cannot be opened.
    #[boxed::future]
    pub async fn open_snapshot(&self, device: &str, name: &str) -> Result<Opened> {
        if self.is_rbd(device) {
            return self.open_rbd_snapshot(device, name).await;
        }
        let (service, name) = (self.clone(), name.to_owned());
        self.update(device, move |unit| {
            let reader = unit.snapshots.reader(&name, service.decrypter(unit)?)?;
            Ok(Opened::new(
                reader,
                service.snapshot(&unit.name, &name)?.created,
            ))
        })
        .await
    }

    /// The settings and the key of a claimed device. Blocks.
    fn device_and_key(&self, unit: &LogicalUnit) -> Result<(Device, Option<disk::Key>)> {
        let exports = self.shared().exports.load();
        let device = exports
            .config
            .device(&unit.name)
            .ok_or_else(|| not_switched(&unit.name))?;
        let key = crate::devices::key_of(device, &exports.secrets)
            .map_err(|reason| device_error(device, reason))?;
        // The device keeps the key that it was opened with, also if the secret is replaced.
        if key.as_ref().map(disk::Key::check) != unit.durable.blocking_lock().state.key_check {
            let reason = "the secrets store holds another key than the one that encrypts the data; restore the key";
            return Err(device_error(device, reason.to_owned()).into());
        }
        Ok((device.clone(), key))
    }

    /// The decryption for readers of a claimed device. Blocks.
    fn decrypter(&self, unit: &LogicalUnit) -> Result<Option<Decrypt>> {
        let (_, key) = self.device_and_key(unit)?;
        Ok(key.map(|key| Arc::new(disk::decrypter(&key)) as Decrypt))
    }

    /// Runs a short blocking operation on a device. After the timeout it continues, and keeps its claim.
    async fn update<T: Send + 'static>(
        &self,
        device: &str,
        work: impl FnOnce(&LogicalUnit) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (unit, claim) = self.claim(device, Operation::Update).await?;
        let done = on_thread(move || {
            let _claim = claim;
            work(&unit)
        });
        let late = || crate::ServiceError::Stuck {
            what: format!("device {device}"),
        };
        timeout(limits::DISK_TIME_MAX, done)
            .await
            .map_err(|_| late())?
    }

    /// Registers an operation on a device that supports snapshots.
    async fn claim(&self, device: &str, operation: Operation) -> Result<(Arc<LogicalUnit>, Claim)> {
        let changes = timeout(self.shared().drain_time, self.inner.operators.lock()).await;
        let _changes = changes.map_err(|_| not_switched(device))?;
        if self.inner.stopping.load(Ordering::Acquire) {
            return refuse(ErrorKind::Failed, "the service is stopping".to_owned());
        }
        let unit = self.unit(device)?;
        let unsupported = match self.config().device(device).map(|device| &device.backing) {
            Some(Backing::Ram { .. }) => Some("a RAM disk"),
            Some(Backing::Iso { .. }) => Some("an ISO image"),
            _ => None,
        };
        if let Some(kind) = unsupported {
            let message = format!(
                "device {device} is {kind}; snapshots and backups need an image file or a block device"
            );
            return refuse(ErrorKind::Unsupported, message);
        }
        // Snapshot files do not depend on their origin.
        let works_closed = matches!(
            operation,
            Operation::Update | Operation::Clone | Operation::Rollback
        ) && unit.shared.is_none()
            && has_any(&unit);
        if unit.disk().is_none() && !works_closed {
            let reason = unit.trouble().unwrap_or_default();
            return refuse(
                ErrorKind::Failed,
                format!("device {device} is not open: {reason}"),
            );
        }
        match self.shared().claims.take(device, operation) {
            Ok(claim) => Ok((unit, claim)),
            Err(other) => error::busy(device, other.describe()),
        }
    }

    /// Adds cancellation at shutdown to a progress callback.
    fn until_shutdown(&self, progress: Progress) -> Progress {
        let service = self.clone();
        Arc::new(move |done, total| {
            progress(done, total) && !service.inner.stopping.load(Ordering::Acquire)
        })
    }
}

/// Whether the device has a snapshot in any state.
pub(crate) fn has_any(unit: &LogicalUnit) -> bool {
    !unit.snapshots.list().is_empty()
}

async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    blocking(work)
        .await
        .or_else(|reason| refuse(ErrorKind::Failed, reason))?
}
