//! The state store that keeps both parts of the state in the device's sidecar file.
//!
//! The lock on the open device keeps other processes from writing the file. So the file holds no
//! generation: the store counts generations in memory.

use std::path::{Path, PathBuf};

use disk::beside::{KeyRecord, Pin};
use disk::{BesideStore, DeviceError};
use parking_lot::Mutex;
use san_config::Device;

use super::{Generation, LocalState, SharedState, StateStore, StoreError, join, split};

#[derive(Debug)]
pub(super) struct Sidecar {
    file: BesideStore,
    pin: Option<Pin>,
    /// The path of the image or disk.
    storage: Option<PathBuf>,
    data_dir: PathBuf,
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
        let store = Self::new(file, device, data_dir);
        store
            .pin
            .as_ref()
            .map_or(Ok(()), |pin| pin.check(&store.file))?;
        Ok(store)
    }

    pub(super) fn new(file: BesideStore, device: &Device, data_dir: &Path) -> Self {
        Self {
            file,
            pin: Pin::of(&device.backing, &device.name, data_dir),
            storage: device.backing.path().map(Path::to_path_buf),
            data_dir: data_dir.into(),
            current: Mutex::default(),
        }
    }

    fn record_key(&self) {
        if let Some(path) = &self.storage
            && let Ok(Some(state)) = self.file.load()
            && let Err(error) = KeyRecord::save(path, self.location(), &state, &self.data_dir)
        {
            tracing::warn!(path = %path.display(), %error, "cannot record which key encrypts a device");
        }
    }
}

impl StateStore for Sidecar {
    fn location(&self) -> &Path {
        self.file.path()
    }

    fn mark_served(&self) {
        self.record_key();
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
        if current
            .shared
            .as_ref()
            .is_some_and(|old| old.key_check != shared.key_check)
        {
            self.record_key();
        }
        current.replace(Some(shared));
        Ok(current.generation)
    }

    fn save_local(&self, local: LocalState) -> Result<(), StoreError> {
        let current = self.current.lock();
        let shared = current.shared.clone().ok_or(StoreError::Closed)?;
        Ok(self.file.save(&join(shared, local))?)
    }
}
