//! Snapshots of an RBD image. RBD stores the data; the catalogue in the LUN's state has the names, labels and locks.
//!
//! Only the LUN's [`Owner`] changes the catalogue. Every gateway mirrors it, and reads snapshots directly from Ceph.
//!
//! # Invariants
//!
//! - An RBD snapshot is recorded before it is created, and forgotten after it is removed. Unrecorded RBD snapshots
//!   are never touched.
//! - It stays while it has a name, is the base of a backup, or has a lease. Its creator and its readers hold leases,
//!   so the owner cleans up after a gateway that died.
//! - A rollback is recorded before it starts, and the next owner repeats it.

mod read;
mod records;
mod usage;

use std::time::Duration;

use ceph::Image;
use disk::Beside;
use jiff::Timestamp;
use san_config::snapshot::SnapshotState;
use serde::Deserialize;

pub use self::records::Change;
pub(super) use self::records::Records;
pub use self::usage::RbdUsage;
use super::catalogue::Catalogue;
use super::error::{Error, ErrorKind};
use super::snapshots::Snapshots;
use super::transfer::Progress;
use crate::tracking::CheckpointId;
use crate::{Coordinator, LogicalUnit, QuiesceError, chain, store};

/// The start of the names of the RBD snapshots that Sanctum creates.
const PREFIX: &str = "sanctum.";

/// The name of a checkpoint's RBD snapshot.
pub fn snapshot_name(id: CheckpointId) -> String {
    format!("{PREFIX}{id}")
}

/// Whether the state records an unfinished rollback. The LUN must not be served then.
pub fn rbd_rollback_pending(state: &Beside) -> bool {
    state
        .snapshots
        .as_ref()
        .is_some_and(|catalogue| catalogue["rollback"].is_string())
}

impl From<ceph::Error> for Error {
    fn from(error: ceph::Error) -> Self {
        let kind = match error {
            ceph::Error::Full { .. } => ErrorKind::NoSpace,
            ceph::Error::ImageExists { .. } => ErrorKind::Exists,
            ceph::Error::NoPool { .. } | ceph::Error::NoImage { .. } => ErrorKind::NotFound,
            ceph::Error::HasSnapshots { .. } => ErrorKind::InUse,
            ceph::Error::Fenced => ErrorKind::Busy,
            _ => ErrorKind::Failed,
        };
        kind.because(error.to_string())
    }
}

impl Snapshots {
    /// Mirrors the catalogue in the loaded state of an RBD device. No I/O.
    pub fn follow(&self, state: &Beside) {
        match state.snapshots.as_ref().map(Catalogue::deserialize) {
            Some(Ok(catalogue)) => self.mirror(catalogue),
            Some(Err(error)) => {
                tracing::warn!(device = %self.device, %error, "cannot read the snapshot catalogue")
            }
            None => {}
        }
    }

    /// Mirrors the owner's catalogue, unless a newer one has arrived first. No I/O.
    pub fn mirror(&self, catalogue: Catalogue) {
        let mut state = self.state.lock();
        if catalogue.rbd.revision > state.catalogue.rbd.revision {
            state.catalogue = catalogue;
        }
    }

    /// A copy of the catalogue. No I/O.
    pub fn catalogue(&self) -> Catalogue {
        self.state.lock().catalogue.clone()
    }

    /// Whether the catalogue records RBD snapshots, including unnamed ones. No I/O.
    pub fn has_rbd_snapshots(&self) -> bool {
        !self.state.lock().catalogue.rbd.snapshots.is_empty()
    }

    /// The number of the last RBD rollback on any gateway, and its snapshot if it is unfinished. No I/O.
    pub fn last_rbd_rollback(&self) -> (u64, Option<String>) {
        let catalogue = &self.state.lock().catalogue;
        (catalogue.rbd.rollbacks, catalogue.rollback.clone())
    }

    /// The done and total bytes of the last RBD rollback on this gateway. No I/O.
    pub fn rollback_progress(&self) -> (u64, u64) {
        self.state.lock().rollback_progress
    }
}

/// A LUN and its locked image. All methods block.
#[derive(Debug)]
pub struct Owner<'a> {
    /// The LUN.
    pub unit: &'a LogicalUnit,
    /// The handle that holds the exclusive lock.
    pub image: Image,
}

impl Owner<'_> {
    /// Changes and saves the catalogue.
    pub fn apply(&self, change: Change) -> Result<(), Error> {
        self.update(|catalogue| catalogue.apply(change, &self.unit.name, Timestamp::now()))
    }

    fn update<T>(
        &self,
        change: impl FnOnce(&mut Catalogue) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut durable = self.unit.durable.blocking_lock();
        if self.image.is_fenced() {
            return Err(ceph::Error::Fenced.into());
        }
        let before = store::catalogue::decode(&durable)
            .map_err(|reason| ErrorKind::Failed.because(reason))?;
        let mut catalogue = before.clone();
        let value = change(&mut catalogue)?;
        if catalogue != before {
            // The clock keeps revisions rising if the image is replaced by one of the same name.
            catalogue.rbd.revision = Timestamp::now()
                .as_microsecond()
                .max(before.rbd.revision + 1);
            catalogue.rbd.image = self.image.to_string();
            let mut state = durable.state.clone();
            state.snapshots = Some(serde_json::to_value(&catalogue).map_err(std::io::Error::from)?);
            durable
                .save(state)
                .map_err(|error| ErrorKind::Failed.because(chain(&error)))?;
        }
        self.unit.snapshots.state.lock().catalogue = catalogue;
        Ok(value)
    }

    /// Records and creates an RBD snapshot, and checks that it is usable.
    pub fn create(&self, id: CheckpointId, size: u64) -> Result<(), Error> {
        let name = snapshot_name(id);
        self.apply(Change::Begin { id, size })?;
        self.image.create_snapshot(&name)?;
        if self.image.unusable_snapshots(&name)?.is_empty() {
            return Ok(());
        }
        self.apply(Change::Abort { id })?;
        self.clean_up()?;
        let action = format!("create a snapshot of RBD image {}", self.image);
        Err(ceph::Error::Full { action }.into())
    }

    /// Writes the LUN's state again if another client has deleted it or put an older copy in its place.
    pub fn restore_state(&self) -> Result<(), Error> {
        let failed = |error: store::StoreError| ErrorKind::Failed.because(chain(&error));
        let durable = self.unit.durable.blocking_lock();
        let (Some(store), saved) = (durable.store.clone(), durable.generation) else {
            return Ok(());
        };
        drop(durable);
        let (found, state) = store.load().map_err(failed)?;
        if state.is_some() && found.0 >= saved.0 {
            return Ok(());
        }
        let mut durable = self.unit.durable.blocking_lock();
        let state = durable.state.clone();
        durable.save(state).map_err(failed)
    }

    /// The RBD snapshots that Sanctum created but the catalogue lacks, which shows that the stored state is outdated.
    pub fn unrecorded(&self) -> Result<Vec<String>, Error> {
        // A snapshot can be created or removed during the listing.
        let before = self.unit.snapshots.catalogue().rbd;
        let mut names = self.image.snapshots()?;
        let after = self.unit.snapshots.catalogue().rbd;
        names.retain(|name| {
            let id = name
                .strip_prefix(PREFIX)
                .and_then(|id| id.parse::<CheckpointId>().ok());
            id.is_some_and(|id| {
                before
                    .snapshots
                    .iter()
                    .chain(&after.snapshots)
                    .all(|record| record.id != id)
            })
        });
        Ok(names)
    }

    /// Marks the named snapshots that are missing or unusable as lost, and repaired ones as complete.
    pub fn check_snapshots(&self) -> Result<(), Error> {
        let (named, image) = (self.unit.snapshots.catalogue().entries, &self.image);
        if named.is_empty() {
            return Ok(());
        }
        let (present, unusable) = (image.snapshots()?, image.unusable_snapshots(PREFIX)?);
        for known in named {
            let name = snapshot_name(known.id);
            let reason = if !present.contains(&name) {
                Some(format!("another Ceph client deleted {image}@{name}"))
            } else if unusable.contains(&name) {
                Some(format!(
                    "its object map is missing, probably because the Ceph pool was full. `rbd cp {image}@{name} NEW` can still copy its data"
                ))
            } else {
                None
            };
            if reason == known.reason {
                continue;
            }
            self.update(|catalogue| {
                let is_recorded = catalogue.record(known.id).is_ok();
                if let Some(entry) = catalogue
                    .entries
                    .iter_mut()
                    .find(|entry| is_recorded && entry.id == known.id)
                {
                    entry.state = if reason.is_some() {
                        SnapshotState::Lost
                    } else {
                        SnapshotState::Complete
                    };
                    entry.reason = reason;
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Removes the RBD snapshots that are no longer needed, and marks those that another client removed as lost.
    pub fn clean_up(&self) -> Result<(), Error> {
        let known = self.update(|catalogue| {
            catalogue.rbd.expire_leases(Timestamp::now());
            Ok(catalogue.clone())
        })?;
        if known.rbd.snapshots.is_empty() || known.rollback.is_some() {
            return Ok(());
        }
        let (present, mut result) = (self.image.snapshots()?, Ok(()));
        for id in known.rbd.snapshots.iter().map(|snapshot| snapshot.id) {
            let name = snapshot_name(id);
            if !known.needs(id) {
                if let Err(error) = self.image.remove_snapshot(&name) {
                    result = Err(error.into());
                    continue;
                }
            } else if present.contains(&name) || known.rbd.is_leased(id, Timestamp::MIN) {
                continue;
            }
            self.update(|catalogue| {
                catalogue.rbd.forget(id);
                for entry in catalogue.entries.iter_mut().filter(|entry| entry.id == id) {
                    entry.state = SnapshotState::Lost;
                    entry.reason =
                        Some(format!("another Ceph client deleted {}@{name}", self.image));
                }
                Ok(())
            })?;
        }
        result
    }

    /// Removes the unnamed snapshots, so that the image can be deleted. Refuses if other snapshots would remain.
    /// Also refuses an image with clones, unless `allow_clones` is set.
    pub fn prepare_removal(&self, allow_clones: bool) -> Result<(), Error> {
        let snapshots = || match allow_clones {
            true => self.image.live_snapshots(),
            false => self.image.snapshots(),
        };
        self.clean_up()?;
        let mut catalogue = self.unit.snapshots.catalogue();
        catalogue.apply(
            Change::ReleaseBase { holder: None },
            &self.unit.name,
            Timestamp::now(),
        )?;
        let ids = catalogue.rbd.snapshots.iter().map(|snapshot| snapshot.id);
        let unneeded = Vec::from_iter(ids.filter(|id| !catalogue.needs(*id)).map(snapshot_name));
        if snapshots()?.iter().all(|name| unneeded.contains(name)) {
            self.apply(Change::ReleaseBase { holder: None })?;
            self.clean_up()?;
        }
        if snapshots()?.is_empty() {
            return Ok(());
        }
        Err(ceph::Error::HasSnapshots {
            image: self.image.to_string(),
        }
        .into())
    }

    /// Like [`Snapshots::rollback`], but cannot be canceled. The first progress report follows the recorded intent.
    pub fn roll_back(&self, name: &str, progress: Progress<'_>) -> Result<(), Error> {
        let size = self.image.size()?;
        let (id, size) = self.update(|catalogue| {
            let id = catalogue.complete(name)?.id;
            catalogue.begin_rollback(name);
            catalogue.rbd.size_at_rollback = size.max(catalogue.rbd.size_at_rollback);
            Ok((id, catalogue.rbd.size_at_rollback))
        })?;
        let report = |done: u64, objects: u64| {
            let bytes = size / objects.max(1) * done.min(objects);
            self.unit.snapshots.state.lock().rollback_progress = (bytes, size);
            progress(bytes, size);
        };
        report(0, 1);
        self.image.roll_back(&snapshot_name(id), report)?;
        // RBD also restores the snapshot's size, but a LUN never shrinks.
        let size = self
            .unit
            .disk()
            .map_or(size, |disk| disk.geometry().bytes().max(size));
        if self.image.size()? < size {
            self.image.grow(size)?;
        }
        self.update(|catalogue| {
            (catalogue.rollback, catalogue.rbd.size_at_rollback) = (None, 0);
            Ok(())
        })
    }
}

/// Holds new I/O on a unit until it is dropped. Unlike [`Coordinator::quiesce`], it lets the state change.
#[derive(Debug)]
pub struct Paused<'a>(&'a Coordinator, &'a LogicalUnit);

impl<'a> Paused<'a> {
    /// Returns when the running I/O has ended.
    pub async fn new(
        luns: &'a Coordinator,
        unit: &'a LogicalUnit,
        timeout: Duration,
    ) -> Result<Self, QuiesceError> {
        let (drained, paused) = (unit.gate.hold(), Self(luns, unit));
        match tokio::time::timeout(timeout, drained).await {
            Ok(Ok(())) if !unit.has_lost() => Ok(paused),
            _ => Err(QuiesceError::Timeout(unit.name.clone())),
        }
    }
}

impl Drop for Paused<'_> {
    fn drop(&mut self) {
        self.0.deliver(self.1, self.1.gate.resume());
    }
}
