//! The state store: where the persistent state of a logical unit is kept.
//!
//! The state has two parts. [`SharedState`] is the same for every host that serves the LUN, and is
//! replaced only by compare-and-save. [`LocalState`] describes one host's cache and memory. In
//! memory, a unit holds both in one [`Beside`].

pub(crate) mod catalogue;
pub(crate) mod mirror;
mod sidecar;
#[cfg(test)]
mod tests;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use disk::beside::{Contents, Writers};
use disk::{Beside, DeviceError};
use san_config::Device;

use crate::live::Live;
use sidecar::Sidecar;

/// The note in the status of a device whose sidecar file has no current copy.
pub const COPY_BEHIND: &str = "the copy of the sidecar file cannot be saved in the data directory";

/// Version of the shared state in a store. Every save of the shared state changes it.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Generation(pub u64);

/// State that all hosts serving a LUN must agree on.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SharedState {
    /// Unit serial number.
    pub serial: String,
    /// NAA identifier.
    pub naa: [u8; 16],
    /// Persistent reservations with APTPL.
    pub reservations: Option<scsi::reservation::Saved>,
    /// Saved mode pages.
    pub mode: Option<scsi::mode::Saved>,
    /// The epoch gate of a failover cluster.
    pub gate: Option<scsi::epoch::Gate>,
    /// ALUA states that initiators have set.
    pub paths: Vec<scsi::alua::Chosen>,
    /// Identifies the encryption key.
    pub key_check: Option<scsi::epoch::Hex<16>>,
    /// Progress of a SANITIZE or FORMAT UNIT.
    pub erasing: Option<scsi::erasing::Saved>,
    /// The snapshot catalogue.
    pub snapshots: Option<serde_json::Value>,
}

/// State of a LUN that concerns only this host.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct LocalState {
    /// Nexuses with unflushed writes, and the boot in which they wrote.
    pub writers: Option<Writers>,
    /// The process whose memory holds the data of a RAM disk.
    pub contents: Option<Contents>,
}

/// Why state was not loaded or saved.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The shared state has changed since it was loaded. Nothing was saved.
    #[error("the device's state was changed by another writer")]
    Conflict,
    /// The device is closed or retired, so another unit or process may own its state.
    #[error("the device is not open or is no longer served")]
    Closed,
    /// The storage failed.
    #[error(transparent)]
    Device(#[from] DeviceError),
    /// A store that is not a file failed.
    #[error(transparent)]
    Storage(Box<dyn std::error::Error + Send + Sync>),
    /// The thread that did the write panicked or was cancelled.
    #[error("saving the device state was interrupted")]
    Interrupted(#[from] tokio::task::JoinError),
}

/// Persistent storage for the state of one LUN. All methods block. A save is atomic, and durable
/// when it returns.
pub trait StateStore: Send + Sync + fmt::Debug {
    /// Identifies the state, in messages too. Stores with the same location belong to the same LUN.
    fn location(&self) -> &Path;

    /// Why the loaded state must not be served until an administrator loads the device.
    fn unconfirmed(&self) -> Option<String> {
        None
    }

    /// Whether the stored state was corrected from the host's copy. Does no I/O.
    fn was_restored(&self) -> bool {
        false
    }

    /// Repeats a failed save of the host's copy. Returns `true` while that copy is behind. Does not block.
    fn retry_copy(&self) -> bool {
        false
    }

    /// Called when the device is open and its state is saved.
    fn mark_served(&self) {}

    /// The [`Live`] state, which only the store of a shared LUN keeps.
    ///
    /// # Errors
    /// As [`StateStore::load`].
    fn load_live(&self) -> Result<Option<Live>, StoreError> {
        Ok(None)
    }

    /// Includes the [`Live`] state in the next [`StateStore::compare_and_save`]. Does not block.
    fn stage_live(&self, _: &Live) {}

    /// The current generation, and the state unless the LUN is new.
    ///
    /// # Errors
    /// [`StoreError::Device`] if the state is unreadable or damaged.
    fn load(&self) -> Result<(Generation, Option<(SharedState, LocalState)>), StoreError>;

    /// Saves both parts if the generation is still `expected`, and returns the new generation.
    ///
    /// A unit does not reload after a conflict: its shared saves fail until the device is opened again.
    ///
    /// # Errors
    /// [`StoreError::Conflict`], [`StoreError::Device`].
    fn compare_and_save(
        &self,
        expected: Generation,
        shared: SharedState,
        local: LocalState,
    ) -> Result<Generation, StoreError>;

    /// Saves the local part of an existing LUN. The shared part and the generation stay.
    ///
    /// # Errors
    /// [`StoreError::Closed`] if no state was loaded or saved before; [`StoreError::Device`].
    fn save_local(&self, local: LocalState) -> Result<(), StoreError>;
}

/// The state store of a device. Blocks.
///
/// # Errors
/// A block device is missing, has no stable identity, or is another disk than the one last served.
pub fn for_device(device: &Device, data_dir: &Path) -> Result<Arc<dyn StateStore>, DeviceError> {
    Ok(Arc::new(Sidecar::for_device(device, data_dir)?))
}

/// The state store of a block device that is not present, if it has snapshots. They are usable without the disk. Blocks.
pub(crate) fn for_absent_disk(device: &Device, data_dir: &Path) -> Option<Arc<dyn StateStore>> {
    let file = disk::beside::Pin::of(&device.backing, &device.name, data_dir)?.last_sidecar()?;
    let catalogue: crate::snapshot::Catalogue =
        serde_json::from_value(file.load().ok()??.snapshots?).ok()?;
    catalogue.files().next()?;
    Some(Arc::new(Sidecar::new(file, device, data_dir)))
}

/// The persistent state of a unit, guarded by the unit's change lock.
#[derive(Debug)]
pub struct Durable {
    /// The store's [location](StateStore::location); known also while the device is closed.
    pub path: PathBuf,
    /// Present only while the device is open, and so locked against other users.
    pub store: Option<Arc<dyn StateStore>>,
    /// The state as it was last loaded or saved.
    pub state: Beside,
    pub(crate) generation: Generation,
}

impl Durable {
    /// Saves `state` and makes it the current one. After an error the current one stays. Blocks.
    pub(crate) fn save(&mut self, state: Beside) -> Result<(), StoreError> {
        let store = self.store.as_ref().ok_or(StoreError::Closed)?;
        let (shared, local) = split(state.clone());
        let (old_shared, old_local) = split(self.state.clone());
        // Saving the current state writes both parts: assembly changes it in memory and then saves it.
        if shared == old_shared && local != old_local {
            store.save_local(local)?;
        } else {
            self.generation = store.compare_and_save(self.generation, shared, local)?;
        }
        self.state = state;
        Ok(())
    }
}

/// Loads both parts of the state as one value. Blocks.
pub(crate) fn load(store: &dyn StateStore) -> Result<(Generation, Option<Beside>), StoreError> {
    let (generation, state) = store.load()?;
    Ok((generation, state.map(|(shared, local)| join(shared, local))))
}

/// The two parts of a state.
#[must_use]
pub fn split(state: Beside) -> (SharedState, LocalState) {
    let Beside {
        serial,
        naa,
        reservations,
        mode,
        gate,
        paths,
        writers,
        contents,
        key_check,
        erasing,
        snapshots,
    } = state;
    let shared = SharedState {
        serial,
        naa,
        reservations,
        mode,
        gate,
        paths,
        key_check,
        erasing,
        snapshots,
    };
    (shared, LocalState { writers, contents })
}

/// The inverse of [`split`].
#[must_use]
pub fn join(shared: SharedState, local: LocalState) -> Beside {
    let SharedState {
        serial,
        naa,
        reservations,
        mode,
        gate,
        paths,
        key_check,
        erasing,
        snapshots,
    } = shared;
    let LocalState { writers, contents } = local;
    Beside {
        serial,
        naa,
        reservations,
        mode,
        gate,
        paths,
        writers,
        contents,
        key_check,
        erasing,
        snapshots,
    }
}
