//! The state store that keeps both parts of the state in the device's sidecar file.
//!
//! The lock on the open device keeps other processes from writing the file. So the file holds no
//! generation: the store counts generations in memory.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use disk::beside::{Copies, CopyRecord, KeyRecord, Pin};
use disk::{Beside, BesideStore, DeviceError};
use parking_lot::Mutex;
use san_config::Device;

use super::mirror::{self, Mirror};
use super::{Generation, LocalState, SharedState, StateStore, StoreError, catalogue, join, split};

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
    /// The host's newest copy.
    copy: Option<CopyRecord>,
    /// What the last load found out of date. The next save corrects it.
    outdated: Option<Outdated>,
    /// Why the last load needs an administrator's confirmation.
    unconfirmed: Option<String>,
    /// The file was corrected from the copy.
    restored: bool,
}

/// Which file is outdated, and the state to write to it.
#[derive(Clone, Debug)]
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
    fn replacement(&self) -> Option<Beside> {
        let identifiers = Some(self.identifiers()).filter(|all| !all.is_empty())?;
        let mut copies = self.mirror.as_ref()?.copies.find(None).into_iter();
        let own = copies
            .find(|copy| copy.same_storage && identifiers.contains(&copy.record.state.serial));
        Some(own?.record.state)
    }

    /// The identity that the device last served. Empty for a device that is being added.
    fn identifiers(&self) -> Vec<String> {
        self.pin.as_ref().map(Pin::identifiers).unwrap_or_default()
    }

    /// The state in the file, corrected from the host's copies. Writes nothing.
    fn read(&self, current: &mut Current) -> Result<Option<Beside>, DeviceError> {
        let found = self.file.load()?;
        let (Some(mirror), Some(mut state)) =
            (&self.mirror, found.clone().or_else(|| self.replacement()))
        else {
            return Ok(found);
        };
        let copies = mirror.copies.of_lun(self.naa.unwrap_or(state.naa));
        let newest = copies.first().map(|copy| &copy.record);
        let own = copies
            .iter()
            .find(|copy| copy.same_storage)
            .map(|copy| &copy.record);
        let superseding = own.filter(|own| mirror::is_outdated(&state, own));
        if let Some(newest) = newest.filter(|newest| mirror::is_outdated(&state, newest)) {
            mirror::inherit(&mut state, &newest.state);
        }
        for saved in copies
            .iter()
            .filter_map(|copy| catalogue::of(&copy.record.state))
        {
            catalogue::merge(&mut state, saved, self.location());
        }
        let unconfirmed = match &found {
            Some(found) => superseding.and_then(|own| overwrite_conflict(found, &own.state)),
            None => replacement_risk(&state),
        };
        current.unconfirmed = unconfirmed.filter(|_| !self.identifiers().is_empty());
        current.outdated = if found.as_ref() == Some(&state) {
            let is_current = own == newest && own.is_some_and(|own| own.state == state);
            (!is_current).then(|| Outdated::Copy(state.clone()))
        } else {
            Some(Outdated::Sidecar(state.clone()))
        };
        current.copy = newest.cloned();
        Ok(Some(state))
    }

    fn write(&self, current: &mut Current, state: &Beside) -> Result<(), DeviceError> {
        // The LUN returns to an earlier state. After a crash between the two saves, the file must not look outdated.
        if let (Some(mirror), Some(copy), None) =
            (&self.mirror, &mut current.copy, &current.outdated)
            && copy.supersedes(state)
        {
            copy.forget(state);
            mirror.save(copy.clone());
        }
        self.file.save(state)?;
        current.restored |= matches!(current.outdated.take(), Some(Outdated::Sidecar(_)));
        self.write_copy(current, state.clone());
        Ok(())
    }

    fn write_copy(&self, current: &mut Current, state: Beside) {
        let Some(mirror) = &self.mirror else { return };
        let stored = || Some(mirror.copies.of_lun(state.naa).into_iter().next()?.record);
        let previous = current.copy.take().or_else(stored);
        mirror.save(
            current
                .copy
                .insert(CopyRecord::new(state, previous.as_ref()))
                .clone(),
        );
    }

    fn repair(&self) -> Result<(), DeviceError> {
        let mut current = self.current.lock();
        match current.outdated.clone() {
            Some(Outdated::Sidecar(state)) => self.write(&mut current, &state)?,
            Some(Outdated::Copy(state)) => self.write_copy(&mut current, state),
            None => {}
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

/// Only the administrator knows whether the data was restored together with an outdated sidecar file.
fn overwrite_conflict(found: &Beside, saved: &Beside) -> Option<String> {
    let (found, saved) = (found.pending_overwrite(), saved.pending_overwrite());
    let work = found
        .as_ref()
        .or(saved.as_ref())
        .filter(|_| found != saved)?;
    Some(format!(
        "is outdated, and disagrees with the host's copy about an unfinished {work}. If you restored the data with that \
         file, load the device. Otherwise delete the sidecar file first"
    ))
}

/// A copy may be stale, so it must not decide alone who writes or what is overwritten.
fn replacement_risk(state: &Beside) -> Option<String> {
    if let Some(work) = state.pending_overwrite() {
        return Some(format!(
            "is missing, and the host's copy records an unfinished {work}. To resume it and overwrite the data, load the \
             device. To keep restored data, restore its sidecar file too"
        ));
    }
    (state.gate.is_some() || state.reservations.is_some()).then(|| {
        "is missing, and the host's copy may have outdated reservations or an outdated epoch gate. Make sure that no \
         fenced initiator is still running, then load the device to use the copy"
            .to_owned()
    })
}

impl StateStore for Sidecar {
    fn location(&self) -> &Path {
        self.file.path()
    }

    fn unconfirmed(&self) -> Option<String> {
        let reason = self.current.lock().unconfirmed.clone()?;
        Some(format!(
            "the sidecar file {} {reason}",
            self.location().display()
        ))
    }

    fn was_restored(&self) -> bool {
        self.current.lock().restored
    }

    fn retry_copy(&self) -> bool {
        self.mirror.as_ref().is_some_and(Mirror::retry)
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
