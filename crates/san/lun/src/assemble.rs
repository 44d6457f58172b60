//! Device assembly: from an opened back end and its stored state to a logical unit.

use std::path::Path;
use std::sync::{Arc, OnceLock};

use disk::beside::ProcessIdentity;
use disk::{Beside, Disk, Key, Kind};
use san_config::Device;
use scsi::change::{Applied, Selector};
use scsi::{Attention, Medium, Unit};

use crate::error::chain;
use crate::exposure::Exposure;
use crate::snapshot::Snapshots;
use crate::stack::{Encryption, Stack};
use crate::store::{self, Durable};
use crate::unit::{LogicalUnit, open_snapshots};
use crate::writers;
use crate::{recovery, settings};

/// The key that the settings name for a device, or why it is not available.
pub type DeviceKey = Result<Option<Key>, String>;

/// Builds the logical unit of a device. Blocks.
///
/// A device that could not be opened still gets a unit, NOT READY, if its identity can be read:
/// initiators then see a disk with a fault, not a missing disk.
///
/// # Errors
/// The reason why the device has no identity, or why its state cannot be saved.
pub fn assemble(
    device: &Device,
    opened: Result<Arc<dyn Disk>, String>,
    key: DeviceKey,
    exposure: &Exposure,
    data_dir: &Path,
) -> Result<LogicalUnit, String> {
    let absent = || {
        opened
            .is_err()
            .then(|| store::for_absent_disk(device, data_dir))?
    };
    let store = store::for_device(device, data_dir).or_else(|error| absent().ok_or(error));
    let store = store.map_err(|error| {
        opened
            .as_ref()
            .err()
            .cloned()
            .unwrap_or_else(|| chain(&error))
    })?;
    let (generation, known) = store::load(store.as_ref()).map_err(|error| chain(&error))?;
    let opened = opened.and_then(|disk| store.unconfirmed().map_or(Ok(disk), Err));
    let is_known = known.is_some();
    let mut state = match (known, &opened) {
        (Some(state), _) => state,
        (None, Ok(_)) => {
            let key = key.as_ref().map_err(Clone::clone)?.as_ref();
            recovery::new_state(device, key, store.location(), data_dir)?
        }
        (None, Err(reason)) => return Err(reason.clone()),
    };
    let adopted = is_known
        && key
            .as_ref()
            .is_ok_and(|key| recovery::adopt_snapshots(device, key.as_ref(), &mut state, data_dir));
    // Without the right key the device counts as not open.
    let (stack, changed) = match opened.and_then(|disk| build_stack(disk, key, &mut state)) {
        Ok((stack, changed)) => (Ok(stack), changed || adopted || !is_known),
        Err(reason) if !is_known => return Err(reason),
        Err(reason) => (Err(reason), false),
    };
    // The state of a device that is not open may belong to another process: it is only read.
    let changed = stack.is_ok() && take_over(device, &mut state)? || changed;
    let changed = stack.is_ok() && set_identity(device, &mut state) || changed;
    let mut durable = Durable {
        path: store.location().to_path_buf(),
        store: stack.is_ok().then_some(store),
        state,
        generation,
    };
    if changed {
        durable
            .save(durable.state.clone())
            .map_err(|error| chain(&error))?;
    }
    if let Some(store) = &durable.store {
        store.mark_served();
    }
    let disk = stack.as_ref().ok().map(|stack| stack.top().as_ref());
    let mut unit = settings::describe(device, disk, &durable.state, exposure);
    if is_empty(device, &durable.state)? {
        unit.medium = Medium::Absent;
    }
    if let Some(disk) = disk {
        flush_if_write_through(disk, &durable.state);
    }
    let catalogue = store::catalogue::decode(&durable)?;
    let trouble = stack.as_ref().err().cloned();
    let depth = settings::depth(device);
    let unit = LogicalUnit::new(
        device.name.clone(),
        stack.ok(),
        unit,
        depth,
        durable,
        catalogue,
    );
    unit.set_trouble(trouble);
    Ok(unit)
}

/// A device that was opened again for an existing unit, and is not attached yet.
#[derive(Debug)]
pub struct Reopened {
    /// Its layer stack.
    pub stack: Stack,
    /// Its state as stored now.
    pub durable: Durable,
    /// The stored state is the one that the unit knows, so reservations without APTPL still hold.
    unchanged: bool,
    /// It is a RAM disk whose data was lost with another process.
    is_empty: bool,
    /// A rollback was interrupted.
    is_half_restored: bool,
}

impl Reopened {
    /// Loads the state of an opened device, which another process may have changed while the device
    /// was closed. `known` is the unit's last state. `confirmed` is the reason that the administrator was shown for the
    /// device being offline. Blocks.
    ///
    /// # Errors
    /// The reason why it is not the disk that initiators know, or why it cannot be used.
    pub fn load(
        device: &Device,
        data_dir: &Path,
        known: &Durable,
        confirmed: Option<&str>,
        snapshots: &Arc<Snapshots>,
        (disk, key): (Arc<dyn Disk>, DeviceKey),
    ) -> Result<Self, String> {
        let store = store::for_device(device, data_dir).map_err(|error| chain(&error))?;
        let (generation, found) = store::load(store.as_ref()).map_err(|error| chain(&error))?;
        let is_same = |found: &Beside| found.naa == known.state.naa;
        if store.location() != known.path || !found.as_ref().is_none_or(is_same) {
            return Err(
                "this is a different disk from the one that initiators were using; restore the original disk, or delete \
                 the device and create it again"
                    .to_owned(),
            );
        }
        let Some(mut state) = found else {
            return Err(format!(
                "the sidecar file {} (device identity and reservations) is missing; restore it, or delete the \
                 device and create it again",
                known.path.display()
            ));
        };
        if let Some(reason) = store
            .unconfirmed()
            .filter(|reason| Some(reason.as_str()) != confirmed)
        {
            return Err(reason);
        }
        let adopted = key
            .as_ref()
            .is_ok_and(|key| recovery::adopt_snapshots(device, key.as_ref(), &mut state, data_dir));
        let unchanged = state == known.state;
        let (stack, changed) = build_stack(disk, key, &mut state)?;
        let changed = take_over(device, &mut state)? || changed || adopted;
        let mut durable = Durable {
            path: known.path.clone(),
            store: Some(store),
            state,
            generation,
        };
        if changed {
            durable
                .save(durable.state.clone())
                .map_err(|error| chain(&error))?;
        }
        if let Some(store) = &durable.store {
            store.mark_served();
        }
        flush_if_write_through(stack.top().as_ref(), &durable.state);
        Ok(Self {
            is_empty: is_empty(device, &durable.state)?,
            stack: open_snapshots(snapshots, store::catalogue::decode(&durable)?, stack),
            is_half_restored: snapshots.pending_rollback().is_some(),
            durable,
            unchanged,
        })
    }

    /// The change from the published state `now` to that of the reopened device.
    pub fn change(&self, now: &Unit, device: &Device) -> Applied {
        let disk = self.stack.top().as_ref();
        let geometry = disk.geometry();
        let blocks = settings::blocks(geometry, device);
        let mut applied = if (now.blocks, now.block_size) == (blocks, geometry.block_size) {
            settings::unchanged(now)
        } else {
            scsi::change::resize(now, blocks)
        };
        applied.unit.block_size = geometry.block_size;
        settings::adopt_features(&mut applied.unit, disk, device);
        if !self.unchanged {
            settings::restore(&mut applied.unit, &self.durable.state);
            raise_attentions(now, &mut applied);
        }
        if self.is_empty {
            applied.unit.medium = Medium::Absent;
        }
        if self.is_half_restored {
            applied.unit.medium = Medium::Stuck;
        }
        applied
    }
}

/// Puts the layers that the settings and the state call for over a back end. Returns `true` if the
/// state changed and must be saved. Blocks.
pub(crate) fn build_stack(
    back_end: Arc<dyn Disk>,
    key: DeviceKey,
    state: &mut Beside,
) -> Result<(Stack, bool), String> {
    let key = key?;
    let changed = disk::verify_key(back_end.as_ref(), key.as_ref(), state);
    let changed = changed.map_err(|error| chain(&error))?;
    let mut stack = Stack::new(back_end);
    if let Some(key) = key {
        stack = stack.with(Arc::new(Encryption(key)));
    }
    Ok((stack, changed))
}

/// Stores the identity that the settings name, so that it moves with the sidecar file. Returns `true` if it changed.
pub(crate) fn set_identity(device: &Device, state: &mut Beside) -> bool {
    let serial = device
        .serial
        .clone()
        .unwrap_or_else(|| state.serial.clone());
    let naa = device.naa.map_or(state.naa, |naa| naa.0);
    let changed = (&serial, naa) != (&state.serial, state.naa);
    (state.serial, state.naa) = (serial, naa);
    changed
}

/// Updates the host-local state for this boot and process. Returns `true` if it must be saved.
fn take_over(device: &Device, state: &mut Beside) -> Result<bool, String> {
    let mut changed = writers::settle(state).map_err(|error| chain(&error))?;
    if Kind::of(&device.backing).in_memory && state.contents.is_none() {
        state.loaded(process()?);
        changed = true;
    }
    Ok(changed)
}

/// Whether it is a RAM disk whose data was lost with another process.
fn is_empty(device: &Device, state: &Beside) -> Result<bool, String> {
    Ok(Kind::of(&device.backing).in_memory && state.contents_lost(process()?))
}

/// This process, as RAM disks record it.
///
/// # Errors
/// The system does not report its boot identifier.
pub fn process() -> Result<&'static ProcessIdentity, String> {
    static PROCESS: OnceLock<Result<ProcessIdentity, String>> = OnceLock::new();
    let process = PROCESS.get_or_init(|| ProcessIdentity::current().map_err(|error| chain(&error)));
    process.as_ref().map_err(Clone::clone)
}

/// Initiators for whom the cache is written through flush nothing: what an earlier process has left in it
/// becomes stable before they are served. Where it does not, the disk fails every later flush, and tells. Blocks.
fn flush_if_write_through(disk: &dyn Disk, state: &Beside) {
    if state.mode.is_some_and(|mode| mode.write_through)
        && let Err(error) = disk.flush_blocking()
    {
        tracing::error!(error = %chain(&error), "cannot flush the write cache of a device");
    }
}

/// Adds unit attentions for lost registrations, changed mode pages and changed ALUA states.
fn raise_attentions(before: &Unit, applied: &mut Applied) {
    let now = &applied.unit;
    let registrations = before.reservations.registrations();
    let gone = registrations.filter(|(nexus, _)| !now.reservations.is_registered(nexus));
    let gone = gone.map(|(nexus, _)| Selector::Nexus(nexus.clone()));
    let mut news: Vec<_> = gone
        .map(|one| (one, Attention::RegistrationsPreempted))
        .collect();
    if now.mode != before.mode {
        news.push((Selector::All, Attention::ModeChanged));
    }
    if now.paths != before.paths {
        news.push((Selector::All, Attention::AccessChanged));
    }
    applied.attentions.extend(news);
}
