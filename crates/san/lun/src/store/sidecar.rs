//! The state store that keeps both parts of the state in the device's sidecar file.
//!
//! The lock on the open device keeps other processes from writing the file. So the file holds no
//! generation: the store counts generations in memory.

use std::path::Path;

use disk::beside::Pin;
use disk::{BesideStore, DeviceError};
use parking_lot::Mutex;
use san_config::Device;

use super::{Generation, LocalState, SharedState, StateStore, StoreError, join, split};

#[derive(Debug)]
pub(super) struct Sidecar {
    file: BesideStore,
    pin: Option<Pin>,
    current: Mutex<Current>,
}

/// The shared part of the file, as it was last loaded or saved.
#[derive(Debug, Default)]
struct Current {
    generation: Generation,
    shared: Option<SharedState>,
}

impl Current {
    fn replace(&mut self, shared: Option<SharedState>) {
        self.generation.0 += 1;
        self.shared = shared;
    }
}

impl Sidecar {
    pub(super) fn for_device(device: &Device, data_dir: &Path) -> Result<Self, DeviceError> {
        let file = BesideStore::for_device(&device.backing, &device.name, data_dir)?;
        let pin = Pin::of(&device.backing, &device.name, data_dir);
        pin.as_ref().map_or(Ok(()), |pin| pin.check(&file))?;
        Ok(Self {
            file,
            pin,
            current: Mutex::default(),
        })
    }
}

impl StateStore for Sidecar {
    fn location(&self) -> &Path {
        self.file.path()
    }

    fn mark_served(&self) {
        if let Some(Err(error)) = self.pin.as_ref().map(|pin| pin.save(&self.file)) {
            let sidecar = self.location().display();
            tracing::warn!(%sidecar, %error, "cannot record which disk or image a device uses");
        }
    }

    fn load(&self) -> Result<(Generation, Option<(SharedState, LocalState)>), StoreError> {
        let mut current = self.current.lock();
        let state = self.file.load()?.map(split);
        let shared = state.as_ref().map(|(shared, _)| shared);
        if shared != current.shared.as_ref() {
            current.replace(shared.cloned());
        }
        Ok((current.generation, state))
    }

    fn compare_and_save(
        &self,
        expected: Generation,
        shared: SharedState,
        local: LocalState,
    ) -> Result<Generation, StoreError> {
        let mut current = self.current.lock();
        if current.generation != expected {
            return Err(StoreError::Conflict);
        }
        self.file.save(&join(shared.clone(), local))?;
        current.replace(Some(shared));
        Ok(current.generation)
    }

    fn save_local(&self, local: LocalState) -> Result<(), StoreError> {
        let current = self.current.lock();
        let shared = current.shared.clone().ok_or(StoreError::Closed)?;
        Ok(self.file.save(&join(shared, local))?)
    }
}
