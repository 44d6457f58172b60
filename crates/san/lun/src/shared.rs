//! A logical unit whose ownership moves between gateways.
//!
//! Every gateway has a unit from the start. The owner's unit has the disk and the store; the others have a copy of the
//! state, for status only.

use std::sync::Arc;
use std::time::Instant;

use disk::{Backing, Beside, Disk};
use san_config::Device;
use scsi::{Attention, Medium, Unit};

use crate::assemble::{DeviceKey, build_stack, set_identity};
use crate::barrier::BarrierRequest;
use crate::commit::{Coordinator, Failure, Overdue};
use crate::error::chain;
use crate::exposure::Exposure;
use crate::live::Live;
use crate::route::Shared;
use crate::settings;
use crate::snapshot::{Catalogue, rbd_rollback_pending};
use crate::stack::Stack;
use crate::store::{self, Durable, Generation, StateStore};
use crate::unit::LogicalUnit;

/// The unit of a device before its state is loaded. It does no I/O, so the LUN exists even while its storage is down.
///
/// # Errors
/// The system has no random numbers.
pub fn placeholder(device: &Device, id: String, now: Instant) -> Result<LogicalUnit, String> {
    let state = Beside {
        serial: String::new(),
        naa: [0; 16],
        ..Beside::generate().map_err(|error| chain(&error))?
    };
    let published = settings::describe(device, None, &state, &Exposure::default());
    let durable = Durable {
        path: id.clone().into(),
        store: None,
        state,
        generation: Generation(0),
    };
    let depth = settings::depth(device);
    let mut unit = LogicalUnit::new(
        device.name.clone(),
        None,
        published,
        depth,
        durable,
        Catalogue::default(),
    );
    unit.shared = Some(Shared::new(id, now));
    Ok(unit)
}

/// Whether a unit is still a [`placeholder`], without an identity.
#[must_use]
pub fn is_placeholder(unit: &Unit) -> bool {
    unit.identity.serial.is_empty()
}

/// The stored state of a shared LUN, and its disk on the owner.
#[derive(Debug)]
pub struct Loaded {
    device: Device,
    durable: Durable,
    live: Option<Live>,
    stack: Option<Stack>,
}

impl Loaded {
    /// Loads the state. With the disk, it gives a new LUN its identity and checks the key. Blocks.
    ///
    /// # Errors
    /// The reason why the state cannot be read or saved, or why the key does not fit.
    pub fn load(
        device: &Device,
        store: Arc<dyn StateStore>,
        disk: Option<(Arc<dyn Disk>, DeviceKey)>,
    ) -> Result<Self, String> {
        let (generation, known) = store::load(store.as_ref()).map_err(|error| chain(&error))?;
        let live = store.load_live().map_err(|error| chain(&error))?;
        let state = match known.clone() {
            Some(state) => state,
            None if disk.is_some() => Beside::generate().map_err(|error| chain(&error))?,
            None => {
                return Err(format!(
                    "the state {} is missing",
                    store.location().display()
                ));
            }
        };
        let mut durable = Durable {
            path: store.location().to_path_buf(),
            store: None,
            state,
            generation,
        };
        let mut stack = None;
        if let Some((disk, key)) = disk {
            let mut state = durable.state.clone();
            stack = Some(build_stack(disk, key, &mut state)?.0);
            set_identity(device, &mut state);
            durable.store = Some(store);
            if known.as_ref() != Some(&state) {
                durable.save(state).map_err(|error| chain(&error))?;
            }
        }
        Ok(Self {
            device: device.clone(),
            durable,
            live,
            stack,
        })
    }

    fn describe(&self, exposure: &Exposure) -> Unit {
        let device = at_least(
            &self.device,
            self.live.as_ref().map_or(0, |live| live.bytes),
        );
        let disk = self.stack.as_ref().map(|stack| stack.top().as_ref());
        let mut unit = settings::describe(&device, disk, &self.durable.state, exposure);
        if disk.is_none() {
            let size = self
                .live
                .as_ref()
                .map(|live| live.bytes)
                .or_else(|| disk::Kind::of(&device.backing).size);
            unit.blocks = size.unwrap_or(0) / u64::from(unit.block_size);
        }
        if let Some(live) = &self.live {
            // Growth is a change of its own, with a unit attention.
            unit.blocks = unit.blocks.min(live.bytes / u64::from(unit.block_size));
        }
        // A cryptographic erase would have to change the key on all gateways at once.
        unit.encrypted = false;
        unit.medium = Medium::Present;
        if let Some(live) = self.live.clone() {
            live.restore(&mut unit);
        }
        if rbd_rollback_pending(&self.durable.state) {
            unit.medium = Medium::Stuck;
        }
        unit
    }
}

/// The settings of a gateway can lag behind a resize, which must not shrink the LUN.
fn at_least(device: &Device, bytes: u64) -> Device {
    let mut device = device.clone();
    if let Backing::Rbd { size, .. } = &mut device.backing {
        *size = bytes.max(*size);
    }
    device
}

impl Coordinator {
    /// Publishes loaded state. No command may be executing on this gateway's unit.
    ///
    /// # Errors
    /// It is not the disk that initiators know.
    #[boxed::future]
    pub async fn adopt(
        &self,
        unit: &Arc<LogicalUnit>,
        loaded: Loaded,
        exposure: &Exposure,
    ) -> Result<(), String> {
        let mut durable = unit.lock().await;
        let (before, mut next) = (Arc::clone(&unit.published()), loaded.describe(exposure));
        if !is_placeholder(&before) && durable.path != loaded.durable.path {
            return Err("the image was replaced by a different one with the same name; restore the original image, \
                or delete the device and create it again"
                .to_owned());
        }
        let is_outdated =
            durable.store.is_some() || loaded.durable.generation.0 < durable.generation.0;
        if loaded.stack.is_none() && is_outdated {
            return Ok(());
        }
        next.figures = before.figures.clone();
        if unit.is_stuck() {
            unit.set_stuck(Some(std::mem::replace(&mut next.medium, Medium::Stuck)));
        }
        if let Some(shared) = &unit.shared {
            shared
                .attentions
                .store(loaded.live.map(|live| live.attentions).unwrap_or_default());
            shared.set_failed(false);
        }
        *durable = loaded.durable;
        unit.snapshots.follow(&durable.state);
        unit.set_stack(loaded.stack);
        unit.publish(next);
        if before.erasing.is_some() {
            // A command may be waiting for an erase that another gateway has finished.
            let _ = self.barrier(BarrierRequest::new(unit)).await;
        }
        Ok(())
    }

    /// Waits for running I/O, and takes the disk and the store from a unit whose route has left this gateway.
    ///
    /// # Errors
    /// I/O was lost with a participant and may still be running.
    #[boxed::future]
    pub async fn detach(&self, unit: &Arc<LogicalUnit>) -> Result<(), Overdue> {
        let mut durable = unit.lock().await;
        let drain = || BarrierRequest {
            drain: true,
            ..BarrierRequest::new(unit)
        };
        while self.barrier(drain()).await.is_err() && !unit.has_lost() {}
        durable.store = None;
        unit.set_stack(None);
        drop(durable);
        drop(unit.eraser.lock().await);
        if unit.has_lost() {
            Err(Overdue)
        } else {
            Ok(())
        }
    }

    /// Applies settings on the owner.
    ///
    /// # Errors
    /// The reason why the change cannot be saved.
    #[boxed::future]
    pub async fn reconfigure_shared(
        &self,
        unit: &Arc<LogicalUnit>,
        device: &Device,
        exposure: &Exposure,
    ) -> Result<(), String> {
        let durable = unit.lock().await;
        let now = Arc::clone(&unit.published());
        let device = at_least(device, now.blocks * u64::from(now.block_size));
        let Some(mut applied) = settings::reconfigure(exposure, unit, &device) else {
            return Ok(());
        };
        // Targets and ports change on the owner later than on the gateway where initiators may have logged in already.
        if (now.removable, now.identity.spc3)
            == (applied.unit.removable, applied.unit.identity.spc3)
        {
            applied
                .attentions
                .retain(|(_, attention)| *attention != Attention::InquiryChanged);
        }
        match self.commit(unit, durable, applied, None).await {
            Err(Failure::NotSaved(reason)) => Err(reason),
            Ok(()) | Err(Failure::Overdue) => Ok(()),
        }
    }
}
