//! The state store that keeps both parts of the state in the device's sidecar file.
//!
//! The lock on the open device keeps other processes from writing the file. So the file holds no
//! generation: the store counts generations in memory.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use disk::beside::{Copies, KeyRecord, Pin, Revision, SavedCopy};
use disk::{Beside, BesideStore, DeviceError};
use parking_lot::Mutex;
use san_config::Device;

use super::mirror::{self, Mirror};
use super::{Generation, LocalState, SharedState, StateStore, StoreError, join, split};

#[derive(Debug)]
pub(super) struct Sidecar {
    file: BesideStore,
    pin: Option<Pin>,
    mirror: Option<Arc<Mirror>>,
    /// The NAA identifier that the settings assign.
    naa: Option<[u8; 16]>,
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
    /// The revision of the host's copy.
    floor: Revision,
    /// What the last load found out of date. The next save corrects it.
    outdated: Option<Outdated>,
}

/// A file that lacks this state.
#[derive(Debug)]
enum Outdated {
    Sidecar(Beside),
    Copy(Beside),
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
        if let Some(Err(error)) = store.pin.as_ref().map(|pin| pin.check(&store.file))
            && (store.location().exists() || store.replacement().is_none())
        {
            return Err(error);
        }
        Ok(store)
    }

    pub(super) fn new(file: BesideStore, device: &Device, data_dir: &Path) -> Self {
        let pin = Pin::of(&device.backing, &device.name, data_dir);
        let path = device.backing.path().filter(|_| pin.is_some());
        Self {
            mirror: path
                .map(|path| Mirror::new(&device.name, Copies::of(path, file.path(), data_dir))),
            naa: device.naa.map(|naa| naa.0),
            file,
            pin,
            storage: device.backing.path().map(Path::to_path_buf),
            data_dir: data_dir.into(),
            current: Mutex::default(),
        }
    }

    /// The copy that replaces a lost sidecar file: the device last served the same storage with this identity.
    fn replacement(&self) -> Option<SavedCopy> {
        let identifiers = self.pin.as_ref()?.identifiers();
        let mut copies = self.mirror.as_ref()?.copies.find(None).into_iter();
        copies.find(|copy| copy.same_storage && identifiers.contains(&copy.state.serial))
    }

    fn copy_of(&self, found: &Beside) -> Option<SavedCopy> {
        let naa = self.naa.unwrap_or(found.naa);
        let mut copies = self.mirror.as_ref()?.copies.find(Some(naa)).into_iter();
        copies.find(|copy| copy.state.naa == naa)
    }

    /// The state in the file, corrected from the host's copy. Writes nothing.
    fn read(&self, current: &mut Current) -> Result<Option<Beside>, DeviceError> {
        let (found, revision) = (self.file.load()?, self.file.revision());
        let copy = found
            .as_ref()
            .map_or_else(|| self.replacement(), |found| self.copy_of(found));
        let Some(copy) = copy else {
            current.outdated = found.clone().map(Outdated::Copy);
            return Ok(found);
        };
        let state = match &found {
            Some(found) => mirror::reconcile(found, revision, &copy, self.location())?,
            None => copy.state.clone(),
        };
        current.floor = copy.revision;
        current.outdated = if found.as_ref() == Some(&state) && revision >= copy.revision {
            (!copy.same_storage || state != copy.state).then(|| Outdated::Copy(state.clone()))
        } else {
            Some(Outdated::Sidecar(state.clone()))
        };
        Ok(Some(state))
    }

    fn write(&self, current: &mut Current, state: &Beside) -> Result<(), DeviceError> {
        // The file may have been replaced, and read, since the last save.
        let bytes = self.file.save_after(state, current.floor)?;
        current.floor = self.file.revision();
        if let Some(Outdated::Sidecar(_)) = current.outdated.take() {
            tracing::warn!(sidecar = %self.location().display(), "the sidecar file was missing or outdated, and has been restored from the host's copy");
        }
        if let Some(mirror) = &self.mirror {
            mirror.save(state.naa, bytes);
        }
        Ok(())
    }

    fn repair(&self) -> Result<(), DeviceError> {
        let mut current = self.current.lock();
        match (&current.outdated, &self.mirror) {
            (Some(Outdated::Sidecar(state)), _) => {
                let state = state.clone();
                self.write(&mut current, &state)?;
            }
            (Some(Outdated::Copy(state)), Some(mirror)) => {
                mirror.save(state.naa, self.file.encode(state)?)
            }
            _ => {}
        }
        current.outdated = None;
        Ok(())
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
        if let Err(error) = self.repair() {
            // The next load corrects the state again, and needs the pin as it is.
            tracing::warn!(error = %crate::error::chain(&error), "cannot restore a sidecar file");
            return;
        }
        self.record_key();
        if let Some(Err(error)) = self.pin.as_ref().map(|pin| pin.save(&self.file)) {
            let sidecar = self.location().display();
            tracing::warn!(%sidecar, %error, "cannot record which disk or image a device uses");
        }
    }

    fn load(&self) -> Result<(Generation, Option<(SharedState, LocalState)>), StoreError> {
        let mut current = self.current.lock();
        let state = self.read(&mut current)?.map(split);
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
        self.write(&mut current, &join(shared.clone(), local))?;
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
        let mut current = self.current.lock();
        let shared = current.shared.clone().ok_or(StoreError::Closed)?;
        Ok(self.write(&mut current, &join(shared, local))?)
    }
}
