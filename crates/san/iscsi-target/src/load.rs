//! What an operator asks of one device: load, eject, clear its reservations.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use disk::{DeviceError, Disk, Geometry, Kind};
use lun::settings::unchanged;
use lun::store::Durable;
use lun::{BarrierRequest, Failure, LogicalUnit, Overdue, Reopened};
use scsi::{Medium, Unit};
use tokio::sync::OwnedMutexGuard;
use tokio::time::timeout;

use crate::apply::{Ready, blocking, device_error, device_failed, device_refused, to_the_end};
use crate::config::{Backing, Config, Device};
use crate::devices;
use crate::exports::Exports;
use crate::group::calls::Operation;
use crate::listeners::Listeners;
use crate::notice::Notice;
use crate::opening::{NotOpened, Patience, within};
use crate::provision::Fault;
use crate::service::{self, Service, ServiceError, failed, not_switched};
use crate::{image_watch, limits};

/// What became of a device that is loaded by itself.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Waiting {
    /// It is loaded, or nobody waits for it any more.
    Over,
    /// To be tried again.
    Still,
}

impl Service {
    /// Brings a device back that was not ready, accepts a RAM disk whose contents ended with an
    /// earlier process as blank, loads the medium of a removable device, or takes the new size of a
    /// physical disk that has grown. A device that is gone, or whose flush has failed, is opened anew:
    /// initiators that wrote into its cache are told that their writes may be lost before a flush of
    /// theirs succeeds. Where there is nothing to do, nobody is told anything.
    ///
    /// # Errors
    /// [`ServiceError::NotFound`], [`ServiceError::Device`] with what is still wrong,
    /// [`ServiceError::LoadFailed`] where it was served up to now,
    /// [`ServiceError::NotSwitched`] where an earlier change of it does not end,
    /// [`ServiceError::Stuck`] where the device is loaded but commands did not end.
    #[boxed::future]
    pub async fn load_device(&self, name: &str) -> Result<(), ServiceError> {
        if let Ok(unit) = self.unit(name)
            && self.delegate(&unit, Operation::Load).await?
        {
            return Ok(());
        }
        self.load(name, true).await
    }

    /// Like [`Self::load_device`] for a local device, but confirms no repair of its sidecar file.
    ///
    /// # Errors
    /// As [`Self::load_device`].
    #[boxed::future]
    pub async fn retry_device(&self, name: &str) -> Result<(), ServiceError> {
        self.load(name, false).await
    }

    async fn load(&self, name: &str, confirms: bool) -> Result<(), ServiceError> {
        let (service, name) = (self.clone(), name.to_owned());
        to_the_end(async move {
            let mut held = service.inner.operators.lock().await;
            Box::pin(service.load_alone(&name, &mut held, None, confirms)).await
        })
        .await
    }

    /// Loads what was not open at the start and still waits. What an operator or an initiator has
    /// ejected meanwhile stays so, and a RAM disk is never accepted as blank without being asked.
    /// Nobody waits for the disk: it is opened before the turn among operators is taken.
    ///
    /// `was_missing` is set once the storage is found missing. Such an image also needs its sidecar
    /// file, or the LUN would get a new identity.
    pub(crate) async fn load_if_waiting(
        &self,
        name: &str,
        was_missing: &mut bool,
    ) -> Result<Waiting, ServiceError> {
        let Some(device) = self.waiting(name) else {
            return Ok(Waiting::Over);
        };
        let disk = match self.open_disk(&device, Patience::None).await {
            Ok(disk) => disk,
            Err(NotOpened::Refused(DeviceError::Missing { .. })) => {
                *was_missing = true;
                return Ok(Waiting::Still);
            }
            Err(reason) if reason.may_pass() => return Ok(Waiting::Still),
            Err(reason) => return Err(reason.of(&device)),
        };
        if let (true, Backing::Image { path, .. }) = (*was_missing, device.backing.clone()) {
            let has_sidecar = move |_: &AtomicBool| disk::document_of_image(&path).exists();
            if !matches!(self.open_alone(&device, has_sidecar).await, Ok(true)) {
                return Ok(Waiting::Still);
            }
        }
        let service = self.clone();
        to_the_end(async move {
            let turn = service.inner.operators.lock();
            let Ok(mut held) = timeout(limits::OPERATORS_PATIENCE, turn).await else {
                return Ok(Waiting::Still);
            };
            match service.waiting(&device.name) {
                Some(now) if now == device => {}
                Some(_) => return Ok(Waiting::Still),
                None => return Ok(Waiting::Over),
            }
            let loaded = service.load_alone(&device.name, &mut held, Some(disk), false);
            match Box::pin(loaded).await {
                Ok(()) => Ok(Waiting::Over),
                // Neither says anything of the device for good.
                Err(ServiceError::NotSwitched { .. } | ServiceError::Stuck { .. }) => {
                    Ok(Waiting::Still)
                }
                Err(error) => Err(error),
            }
        })
        .await
    }

    /// A device that was not open at the start and still is not, unless somebody has ejected it.
    fn waiting(&self, name: &str) -> Option<Device> {
        let exports = self.shared().exports.load_full();
        let waits = match exports.units.get(name) {
            Some(unit) => unit.disk().is_none() && unit.published().medium == Medium::Stuck,
            None => exports.failed.contains_key(name),
        };
        if !waits || self.inner.stopping.load(Ordering::Acquire) {
            return None;
        }
        exports.config.device(name).cloned()
    }

    /// `opened`: nobody has asked; it was opened by itself.
    async fn load_alone(
        &self,
        name: &str,
        held: &mut Listeners,
        opened: Option<Arc<dyn Disk>>,
        confirms: bool,
    ) -> Result<(), ServiceError> {
        let exports = self.shared().exports.load_full();
        let Some(device) = exports.config.device(name) else {
            return Err(ServiceError::NotFound {
                what: "device",
                name: name.to_owned(),
            });
        };
        let Some(unit) = exports.units.get(name) else {
            return self.load_anew(&exports, device, opened, held).await;
        };
        let asked = opened.is_none();
        let mut told = Ok(());
        let mut was_open = false;
        match unit.disk() {
            // The gateway group opens its devices.
            _ if unit.shared.is_some() => {}
            Some(disk) if disk.broken().is_none() => {
                if Kind::of(&device.backing).external {
                    self.take_size(unit, device, disk).await?;
                } else {
                    self.check_image(unit, device).await?;
                }
            }
            broken => {
                if broken.is_some() {
                    drop(broken);
                    self.check_no_snapshot_work(unit, "reopen the device")?;
                    self.check_closable(device).await?;
                    self.let_go(unit).await?;
                    was_open = true;
                }
                told = self.reopen(unit, device, opened, confirms).await;
            }
        }
        if unit.disk().is_none() {
            return match told {
                Err(error) => Err(self.not_loaded(unit, error, was_open)),
                Ok(()) => Ok(()),
            };
        }
        self.settle_snapshot_groups().await;
        if self.is_rolling_back(unit) {
            return told.and(self.load_with_rollback(unit).await);
        }
        if asked {
            self.accept_contents(unit, device).await?;
        } else if unit.published().medium == Medium::Absent {
            unit.set_trouble(None);
            return told;
        }
        let ready = unit.published().medium == Medium::Present;
        if !ready {
            self.change_medium(unit, Medium::Present).await?;
        }
        if !ready || unit.trouble().is_some() {
            unit.set_trouble(None);
            self.tell_ready(name);
        }
        told
    }

    /// It has no disk, and says why. One that had one up to now is told as failed.
    fn not_loaded(&self, unit: &LogicalUnit, error: ServiceError, was_open: bool) -> ServiceError {
        let reason = match &error {
            ServiceError::Device { reason, .. } => reason.clone(),
            _ if was_open => "an earlier change to the device has not finished".to_owned(),
            _ => return error,
        };
        unit.set_trouble(Some(reason.clone()));
        if !was_open {
            return error;
        }
        self.tell_failed(&unit.name, &reason);
        ServiceError::LoadFailed {
            device: unit.name.clone(),
            reason,
        }
    }

    fn tell_ready(&self, name: &str) {
        self.shared().tell(Notice::DeviceReady {
            device: name.to_owned(),
        });
    }

    /// A device that had not even an identity: as if the configuration came anew.
    async fn load_anew(
        &self,
        exports: &Exports,
        device: &Device,
        opened: Option<Arc<dyn Disk>>,
        held: &mut Listeners,
    ) -> Result<(), ServiceError> {
        let config = Config::clone(&exports.config);
        let others = exports.units.values();
        let key = devices::key_of(device, &exports.secrets);
        let unit = match opened {
            Some(disk) => {
                self.adopt_device(&config, device, (disk, key), others)
                    .await?
            }
            None => {
                self.open_device(&config, device, key, others, Patience::Some)
                    .await?
            }
        };
        let trouble = unit.trouble();
        let mut ready = Ready::default();
        ready.units.insert(device.name.clone(), unit);
        ready.failed = exports.failed.clone();
        ready.failed.remove(&device.name);
        self.publish(config, exports.secrets.clone(), ready, held)
            .await?;
        // With an identity it is shown to initiators, but as one that is not ready.
        if let Some(reason) = trouble {
            return Err(device_error(device, reason));
        }
        self.tell_ready(&device.name);
        Ok(())
    }

    /// A disk that is gone, or whose flush has failed, is closed: only opened anew does it serve again,
    /// and only then can a flush be believed. What was acknowledged from its cache may be lost. That
    /// is written down first, while the device is still held: whoever wrote is told, and neither a
    /// kill nor a device that does not open makes anybody forget it.
    pub(crate) async fn let_go(&self, unit: &Arc<LogicalUnit>) -> Result<(), ServiceError> {
        let overdue = || not_switched(&unit.name);
        let control = &self.inner.control;
        let mut durable = control
            .luns
            .locked(unit)
            .await
            .map_err(|Overdue| overdue())?;
        if unit.is_stuck() {
            return Err(overdue());
        }
        let has_lost = self.has_lost(unit).await;
        if has_lost {
            durable = self.note_lost(unit, durable).await?;
        }
        unit.set_trouble(Some("the device is being reopened".to_owned()));
        let mut next = Unit::clone(&unit.published());
        next.medium = Medium::Stuck;
        unit.publish(next);
        let drained = control.luns.barrier(BarrierRequest {
            drain: true,
            ..BarrierRequest::new(unit)
        });
        if drained.await.is_err() {
            control.luns.declare_stuck(unit, &durable);
            return Err(ServiceError::LoadFailed {
                device: unit.name.clone(),
                reason: "I/O on the underlying disk is not completing".to_owned(),
            });
        }
        if !has_lost && unit.has_lost_writes() {
            // Since then.
            durable = self.note_lost(unit, durable).await?;
        }
        durable.store = None;
        unit.set_stack(None);
        Ok(())
    }

    /// Whether writes that were acknowledged are in doubt: where only an atomic one lies there in part, those in the cache are
    /// made stable, and none is.
    async fn has_lost(&self, unit: &LogicalUnit) -> bool {
        let disk = unit.disk().filter(|_| !unit.has_lost_writes());
        let Some(disk) = disk else { return true };
        let flushed = blocking(move || disk.flush_blocking());
        let flushed = timeout(self.shared().drain_time, flushed).await;
        !matches!(flushed, Ok(Ok(Ok(()))))
    }

    /// Writes down who is in doubt, within the bound.
    async fn note_lost(
        &self,
        unit: &LogicalUnit,
        durable: OwnedMutexGuard<Durable>,
    ) -> Result<OwnedMutexGuard<Durable>, ServiceError> {
        let noting = lun::persist::record_lost_cache(durable);
        let noted = timeout(self.shared().drain_time, noting).await;
        let noted = noted.map_err(|_| not_switched(&unit.name))?;
        noted.map_err(|error| {
            let reason = Failure::NotSaved(lun::chain(&error));
            failed(&unit.name, reason)
        })
    }

    /// Takes what was opened, with what lies beside it now: while it was not open, somebody else may
    /// have had it. The document is read, and written, while the device is held.
    ///
    /// `confirms` says that an administrator accepts the sidecar repair which the device's error describes.
    pub(crate) async fn reopen(
        &self,
        unit: &Arc<LogicalUnit>,
        device: &Device,
        opened: Option<Arc<dyn Disk>>,
        confirms: bool,
    ) -> Result<(), ServiceError> {
        let closed = timeout(
            self.shared().drain_time,
            lun::persist::close_snapshots(unit),
        )
        .await;
        closed.map_err(|_| not_switched(&device.name))?;
        let confirmed = unit.trouble().filter(|_| confirms);
        let disk = match opened {
            Some(disk) => disk,
            None => {
                let disk = self.open_disk(device, Patience::Some).await;
                disk.map_err(|reason| reason.of(device))?
            }
        };
        fits(&unit.published(), disk.geometry(), device)?;
        let durable = self.inner.control.luns.locked(unit).await;
        let durable = durable.map_err(|Overdue| not_switched(&device.name))?;
        let (backed, data_dir) = (device.clone(), self.inner.options.data_dir.clone());
        let key = devices::key_of(device, &self.shared().exports.load().secrets);
        let (claim, counters) = (Arc::clone(&disk), Arc::clone(&unit.counters));
        let snapshots = Arc::clone(&unit.snapshots);
        let taking = blocking(move || {
            let taken = Reopened::load(
                &backed,
                &data_dir,
                &durable,
                confirmed.as_deref(),
                &snapshots,
                (disk, key),
            );
            counters.measure(claim.as_ref());
            drop(claim);
            (durable, taken)
        });
        let taken = timeout(self.shared().drain_time, taking).await;
        let taken = taken.map_err(|_| not_switched(&device.name))?;
        let failed = |reason| device_error(device, reason);
        let (mut durable, taken) = taken.map_err(failed)?;
        let taken = taken.map_err(failed)?;
        self.report_restored(unit, &taken.durable);
        let applied = taken.change(&unit.published(), device);
        unit.set_doubt(taken.durable.state.clone());
        // While nobody reaches the disk: no flush may succeed before who wrote is told, and nobody
        // write whom this document does not name.
        let work = BarrierRequest {
            doubt: true,
            ..BarrierRequest::new(unit)
        };
        let told = self.inner.control.luns.barrier(work).await;
        told.map_err(|Overdue| not_switched(&device.name))?;
        *durable = taken.durable;
        let published = self.carry_out(unit, durable, applied).await;
        // Not before every shard goes by the reservations that hold.
        unit.set_stack(Some(taken.stack));
        self.tell_doubt(unit);
        published.map_err(|failure| service::failed(&device.name, failure))
    }

    async fn check_image(
        &self,
        unit: &Arc<LogicalUnit>,
        device: &Device,
    ) -> Result<(), ServiceError> {
        let (Backing::Image { path, .. }, unit) = (device.backing.clone(), Arc::clone(unit)) else {
            return Ok(());
        };
        let fault = self.open_alone(device, move |_| image_watch::check(&path, &unit));
        if let Some(fault) = fault.await.map_err(|reason| reason.of(device))? {
            let reason = format!("{}; {}", fault.cause(), fault.remedy(&device.name));
            return Err(device_refused(device, reason));
        }
        Ok(())
    }

    /// A physical disk, or the volume under it, may have grown.
    async fn take_size(
        &self,
        unit: &Arc<LogicalUnit>,
        device: &Device,
        disk: Arc<dyn Disk>,
    ) -> Result<(), ServiceError> {
        self.check_not_copying(unit, "read the disk's size again")?;
        let taken = self.open_alone(device, move |_| disk.grow(None)).await;
        let geometry = match taken.map_err(|reason| reason.of(device))? {
            Ok(geometry) => geometry,
            Err(DeviceError::Shrink { have, want, .. }) => {
                return Err(device_error(device, shrunk(have, want)));
            }
            Err(error) => return Err(device_failed(device, &error)),
        };
        let blocks = lun::settings::blocks(geometry, device);
        if unit.published().blocks == blocks {
            return Ok(());
        }
        // It has grown, whether or not commands that it had to wait for have ended.
        let told = self.change_unit(unit, |unit| scsi::change::resize(unit, blocks));
        let told = told.await;
        self.shared().tell(Notice::DeviceGrown {
            device: device.name.clone(),
            bytes: geometry.bytes(),
        });
        told
    }

    /// A RAM disk's contents are this process's from now on.
    async fn accept_contents(
        &self,
        unit: &Arc<LogicalUnit>,
        device: &Device,
    ) -> Result<(), ServiceError> {
        if unit.published().medium != Medium::Absent {
            return Ok(());
        }
        let failed = |reason| device_error(device, reason);
        let durable = self.inner.control.luns.locked(unit).await;
        let durable = durable.map_err(|Overdue| not_switched(&device.name))?;
        let mut beside = durable.state.clone();
        beside.loaded(lun::process().map_err(failed)?);
        self.save(durable, beside).await.map_err(failed)
    }

    /// Takes the medium of a removable device out, whatever initiators say, with all that was written
    /// to it.
    ///
    /// # Errors
    /// [`ServiceError::NotFound`], [`ServiceError::Device`] where it is not removable,
    /// [`ServiceError::NotSwitched`] while an earlier change of it does not end;
    /// [`ServiceError::Stuck`]: it is out, but commands on the disk do not end;
    /// [`ServiceError::Unflushed`]: it is out, but not stable.
    #[boxed::future]
    pub async fn eject_device(&self, name: &str) -> Result<(), ServiceError> {
        if let Ok(unit) = self.unit(name)
            && self.delegate(&unit, Operation::Eject).await?
        {
            return Ok(());
        }
        let (service, name) = (self.clone(), name.to_owned());
        to_the_end(async move {
            let alone = service.inner.operators.lock().await;
            let unit = service.unit(&name)?;
            if !unit.published().removable {
                let reason = "cannot eject the medium: the device is not removable";
                return Err(ServiceError::Device {
                    device: name,
                    reason: reason.to_owned(),
                    fault: Fault::Other,
                });
            }
            if service.is_rolling_back(&unit) {
                return Err(crate::snapshot::in_use(
                    &unit,
                    "cannot eject the medium during a rollback",
                ));
            }
            service.change_medium(&unit, Medium::Ejected).await?;
            // The next change need not wait for this disk.
            drop(alone);
            service.flush_ejected(&unit).await
        })
        .await
    }

    /// The device stays open. So this is no last flush, after which nothing would be in doubt any more.
    async fn flush_ejected(&self, unit: &LogicalUnit) -> Result<(), ServiceError> {
        let Some(disk) = unit.disk() else {
            return Ok(());
        };
        let flushed = within(self.inner.options.flush_time, move || disk.flush_blocking());
        let reason = match flushed.await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => lun::chain(&error),
            Err(reason) => reason,
        };
        Err(ServiceError::Unflushed {
            device: unit.name.clone(),
            reason,
        })
    }

    /// Removes all persistent reservations and registrations of a device.
    ///
    /// # Errors
    /// [`ServiceError::NotFound`], [`ServiceError::Device`] where that cannot be written down
    /// (nothing has changed then), [`ServiceError::NotSwitched`], [`ServiceError::Stuck`].
    #[boxed::future]
    pub async fn clear_reservations(&self, name: &str) -> Result<(), ServiceError> {
        if let Ok(unit) = self.unit(name)
            && self.delegate(&unit, Operation::ClearReservations).await?
        {
            return Ok(());
        }
        let (service, name) = (self.clone(), name.to_owned());
        to_the_end(async move {
            let _alone = service.inner.operators.lock().await;
            let unit = service.unit(&name)?;
            let clear = scsi::change::clear_reservations;
            service.change_unit(&unit, clear).await
        })
        .await
    }

    /// The state of a unit that is stuck is kept for when it is not: it must not be overwritten.
    async fn change_medium(
        &self,
        unit: &Arc<LogicalUnit>,
        medium: Medium,
    ) -> Result<(), ServiceError> {
        let durable = self.inner.control.luns.locked(unit).await;
        let durable = durable.map_err(|Overdue| not_switched(&unit.name))?;
        if unit.is_stuck() {
            return Err(not_switched(&unit.name));
        }
        let now = Arc::clone(&unit.published());
        let applied = if now.medium == medium {
            unchanged(&now)
        } else {
            scsi::change::medium(&now, medium)
        };
        let published = self.carry_out(unit, durable, applied).await;
        published.map_err(|failure| failed(&unit.name, failure))
    }

    /// Makes a change of one unit: persists, publishes, passes the barrier.
    async fn change_unit(
        &self,
        unit: &Arc<LogicalUnit>,
        change: impl FnOnce(&Unit) -> scsi::change::Applied + Send,
    ) -> Result<(), ServiceError> {
        let durable = self.inner.control.luns.locked(unit).await;
        let durable = durable.map_err(|Overdue| not_switched(&unit.name))?;
        let applied = change(&unit.published());
        let published = self.carry_out(unit, durable, applied).await;
        published.map_err(|failure| failed(&unit.name, failure))
    }
}

/// Whether what was found in place of a device can be the disk that initiators know. Before it was
/// ever opened they know none.
fn fits(known: &Unit, found: Geometry, device: &Device) -> Result<(), ServiceError> {
    if known.blocks == 0 {
        return Ok(());
    }
    if known.block_size != found.block_size {
        let reason = format!(
            "the block size is now {} bytes instead of {}, so this is a different disk; restore the original disk, \
             or delete the device and create it again",
            found.block_size, known.block_size
        );
        return Err(device_error(device, reason));
    }
    let (had, has) = (
        known.blocks * u64::from(known.block_size),
        lun::settings::blocks(found, device) * u64::from(found.block_size),
    );
    if has < had {
        return Err(device_error(device, shrunk(had, has)));
    }
    Ok(())
}

/// The LUN keeps the size that initiators know: what lies past the end fails when it is touched, and
/// all that is there stays in reach. Taking the smaller size would cut file systems short.
fn shrunk(had: u64, has: u64) -> String {
    format!(
        "the disk shrank to {has} bytes from {had}. Initiators still see the old size, and I/O beyond the new end \
         fails; restore the size, or delete the device and create it again"
    )
}
