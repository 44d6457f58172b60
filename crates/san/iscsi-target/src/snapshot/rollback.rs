//! Rolls a device back to a snapshot.
//!
//! The LUN is NOT READY from before the safety snapshot until the intent in the catalogue is cleared. So the safety
//! snapshot has every write, and no initiator reads a half-restored image.

use std::sync::Arc;

use boxed::JoinHandle;
use jiff::Timestamp;
use lun::{LogicalUnit, Overdue};
use san_config::snapshot::{SnapshotInfo, SnapshotState};
use scsi::Medium;
use tokio::time::{interval, timeout};

use super::claims::Operation;
use super::error::{ErrorKind, Result, refuse};
use super::usage::{check_growth, rollback_growth};
use super::{NewSnapshot, Progress, on_thread};
use crate::apply::to_the_end;
use crate::limits::{ROLLBACK_POLL, SNAPSHOT_WAIT_MAX};
use crate::notice::Notice;
use crate::provision::Fault;
use crate::service::{Service, ServiceError, failed, not_switched};

const SAFETY_PREFIX: &str = "before-rollback-";

impl Service {
    /// Rolls a device back, and returns the safety snapshot of its previous data. Only the safety snapshot can be
    /// canceled. A rollback that replaces an unfinished one takes no new safety snapshot. A missing image file is
    /// created again. Without previous data, the result is the snapshot `name`.
    ///
    /// # Errors
    /// [`ErrorKind::InUse`] with sessions or a running cluster role. If restoring fails, the LUN stays NOT READY.
    #[boxed::future]
    pub async fn rollback_snapshot(
        &self,
        device: &str,
        name: &str,
        progress: Progress,
    ) -> Result<SnapshotInfo> {
        if self.is_rbd(device) {
            return self.roll_back_rbd(device, name, None, progress).await;
        }
        self.roll_back_here(device, name, None, progress).await
    }

    /// Rolls a device back for its cluster, without a safety snapshot. Initiators may stay logged in.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InUse`] unless the epoch gate is at `epoch` and admits no writer.
    #[boxed::future]
    pub async fn rollback_fenced(
        &self,
        device: &str,
        name: &str,
        epoch: u32,
        progress: Progress,
    ) -> Result<()> {
        let result = match self.is_rbd(device) {
            true => {
                self.roll_back_rbd(device, name, Some(epoch), progress)
                    .await
            }
            false => {
                self.roll_back_here(device, name, Some(epoch), progress)
                    .await
            }
        };
        result.map(drop)
    }

    /// Rolls back a device that is open on this host.
    pub(super) async fn roll_back_here(
        &self,
        device: &str,
        name: &str,
        fenced: Option<u32>,
        progress: Progress,
    ) -> Result<SnapshotInfo> {
        let (service, device, name) = (self.clone(), device.to_owned(), name.to_owned());
        to_the_end(async move {
            let (unit, _claim) = service.claim(&device, Operation::Rollback).await?;
            let _guards = if unit.shared.is_some() {
                (None, Some(service.keep_owner(&device).await?))
            } else {
                (Some(service.open_snapshot(&device, &name).await?), None)
            };
            let recreates = service.needs_new_image(&unit).await?;
            service.check_usable(&unit).await?;
            service.check_rollback(&unit, fenced).await?;
            service.check_room(&device, &name).await?;
            let medium = service.go_not_ready(&unit, &name).await?;
            let restored = async {
                // An initiator may have logged in before the LUN became NOT READY.
                service.check_rollback(&unit, fenced).await?;
                let safety = match fenced {
                    Some(_) => service.snapshot(&device, &name)?,
                    None if unit.disk().is_none() => service.snapshot(&device, &name)?,
                    None => {
                        service
                            .safety_snapshot(&unit, &name, Arc::clone(&progress))
                            .await?
                    }
                };
                service.check_room(&device, &name).await?;
                if recreates {
                    service
                        .recreate_image(&unit, &name, Arc::clone(&progress))
                        .await?;
                }
                if !recreates || unit.snapshots.pending_rollback().is_some() {
                    service.restore(&unit, name.clone(), progress).await?;
                }
                Ok(safety)
            };
            let restored = restored.await;
            service.end_rollback(&unit, medium, restored).await
        })
        .await
    }

    async fn check_room(&self, device: &str, name: &str) -> Result<()> {
        let image = self
            .config()
            .device(device)
            .and_then(|device| device.backing.path())
            .map(ToOwned::to_owned);
        let Some(image) = image else {
            return Ok(());
        };
        let (snapshot, object) = (self.snapshot(device, name)?, format!("device {device}"));
        on_thread(move || {
            rollback_growth(&image, &snapshot).map_or(Ok(()), |(growth, space)| {
                check_growth(&object, growth, space)
            })
        })
        .await
    }

    /// The snapshot of a device's rollback that has begun to change data and is unfinished.
    pub fn pending_rollback(&self, device: &str) -> Option<String> {
        self.unit(device).ok()?.snapshots.pending_rollback()
    }

    /// The number of the last rollback on any gateway. Zero unless the device is in Ceph.
    pub fn rollback_count(&self, device: &str) -> u64 {
        self.unit(device)
            .map_or(0, |unit| unit.snapshots.last_rbd_rollback().0)
    }

    /// After a restart, waits for a resumed rollback. Returns whether one to `name` ran since the restart.
    /// `count` is the last result of [`Self::rollback_count`] before the restart.
    ///
    /// # Errors
    /// If a rollback is unfinished, the device's owner does not respond, or another rollback may have run.
    #[boxed::future]
    pub async fn await_rollback(&self, device: &str, name: &str, count: u64) -> Result<bool> {
        if self.is_rbd(device) {
            return self
                .follow_rbd_rollback(device, name, count, Arc::new(|_, _| true))
                .await;
        }
        let mut polls = interval(ROLLBACK_POLL);
        while self.is_restoring(device) {
            polls.tick().await;
        }
        let snapshots = &self.unit(device)?.snapshots;
        if snapshots.pending_rollback().is_some() {
            return refuse(
                ErrorKind::Failed,
                format!("the rollback of device {device} is unfinished"),
            );
        }
        match snapshots.last_rollback() {
            Some(other) if other != name => replaced(device, name),
            last => Ok(last.is_some()),
        }
    }

    /// Whether this host is rolling a device back now.
    fn is_restoring(&self, device: &str) -> bool {
        self.shared().claims.on_device(device) == Some(Operation::Rollback)
    }

    /// Whether a rollback is running or unfinished.
    pub(crate) fn is_rolling_back(&self, unit: &LogicalUnit) -> bool {
        self.is_restoring(&unit.name) || unit.snapshots.pending_rollback().is_some()
    }

    /// Refuses to delete the only copy of the data that a rollback is overwriting.
    pub(super) fn protect_safety_snapshot(&self, unit: &LogicalUnit, name: &str) -> Result<()> {
        if self.is_rolling_back(unit)
            && newest_safety_snapshot(unit).is_some_and(|safety| safety.name == name)
        {
            let message = format!(
                "cannot delete snapshot {name}: it has the previous data of device {}, whose rollback is unfinished",
                unit.name
            );
            return refuse(ErrorKind::InUse, message);
        }
        Ok(())
    }

    /// Resumes an unfinished rollback in the background. The caller holds the operators' lock.
    pub(crate) fn resume_rollback(
        &self,
        unit: &Arc<LogicalUnit>,
    ) -> Option<JoinHandle<Result<()>>> {
        unit.disk()?;
        let claim = self
            .shared()
            .claims
            .take(&unit.name, Operation::Rollback)
            .ok()?;
        let name = unit.snapshots.pending_rollback()?;
        unit.set_trouble(Some(running(&name)));
        let (service, unit) = (self.clone(), Arc::clone(unit));
        Some(boxed::spawn(async move {
            let _guards = (claim, service.keep_owner(&unit.name).await.ok());
            let restored = service
                .restore(&unit, name.clone(), Arc::new(|_, _| true))
                .await;
            service
                .end_rollback(&unit, Medium::Present, restored)
                .await?;
            service.shared().tell(Notice::RolledBack {
                device: unit.name.clone(),
                snapshot: name,
            });
            service.shared().tell(Notice::DeviceReady {
                device: unit.name.clone(),
            });
            Ok(())
        }))
    }

    /// Loading a device resumes its rollback. Succeeds only if the device is then ready.
    pub(crate) async fn load_with_rollback(
        &self,
        unit: &Arc<LogicalUnit>,
    ) -> std::result::Result<(), ServiceError> {
        if let Some(resumed) = self.resume_rollback(unit)
            && let Ok(Ok(Ok(()))) = timeout(SNAPSHOT_WAIT_MAX, resumed).await
        {
            return Ok(());
        }
        let reason = unit
            .trouble()
            .unwrap_or_else(|| Operation::Rollback.describe().to_owned());
        Err(ServiceError::Device {
            device: unit.name.clone(),
            reason,
            fault: Fault::Other,
        })
    }

    async fn check_rollback(&self, unit: &Arc<LogicalUnit>, fenced: Option<u32>) -> Result<()> {
        let (exports, published) = (
            self.shared().exports.load_full(),
            Arc::clone(&unit.published()),
        );
        let cannot = |kind, reason: &str| {
            refuse(
                kind,
                format!("cannot roll back device {}: {reason}", unit.name),
            )
        };
        if unit.disk().is_some_and(|disk| disk.features().read_only) {
            return cannot(ErrorKind::Invalid, "it is read-only");
        }
        if unit.snapshots.is_filling() {
            return cannot(ErrorKind::InUse, Operation::Backup.describe());
        }
        if let Some(epoch) = fenced {
            let is_fenced = published.gate.as_ref().is_some_and(|gate| {
                gate.epoch == epoch
                    && gate.writers.names().next().is_none()
                    && gate.machines.is_empty()
            });
            return match is_fenced {
                true => Ok(()),
                false => cannot(ErrorKind::InUse, "its owner has changed since the request"),
            };
        }
        // A role keeps its registration while its paths are down, and removes it when it stops. Where guests keep the
        // reservations, they outlast a stopped VM.
        if published
            .gate
            .as_ref()
            .is_some_and(|gate| gate.machines.is_empty())
            && let Some(holders) = lun::status::holders(&published)
        {
            let reason = format!(
                "a cluster role or VM holds it ({holders}). Stop the role; if its node is down, clear the device's \
                 reservations"
            );
            return cannot(ErrorKind::InUse, &reason);
        }
        for session in self.shared().registry.all() {
            let luns = exports.luns_of_session(&session).unwrap_or_default();
            if luns.iter().any(|lun| Arc::ptr_eq(&lun.unit, unit)) {
                let reason = format!(
                    "{} is logged in; log out all of the device's initiators",
                    session.nexus.initiator
                );
                return cannot(ErrorKind::InUse, &reason);
            }
        }
        if let Some(reason) = self.peer_login(&unit.name).await {
            return cannot(ErrorKind::InUse, &reason);
        }
        Ok(())
    }

    /// Returns the medium state to restore afterwards.
    async fn go_not_ready(&self, unit: &Arc<LogicalUnit>, name: &str) -> Result<Medium> {
        let before = unit.published().medium;
        self.set_medium(unit, Medium::Stuck).await?;
        unit.set_trouble(Some(running(name)));
        Ok(if before == Medium::Stuck {
            Medium::Present
        } else {
            before
        })
    }

    async fn safety_snapshot(
        &self,
        unit: &Arc<LogicalUnit>,
        name: &str,
        progress: Progress,
    ) -> Result<SnapshotInfo> {
        let all = unit.snapshots.list();
        if unit.snapshots.pending_rollback().is_some() {
            return newest_safety_snapshot(unit)
                .map_or_else(|| self.snapshot(&unit.name, name), Ok);
        }
        let stem = format!(
            "{SAFETY_PREFIX}{}",
            Timestamp::now().strftime("%Y%m%dT%H%M%SZ")
        );
        let (mut safety, mut number) = (stem.clone(), 1);
        while all.iter().any(|old| old.name == safety) {
            number += 1;
            safety = format!("{stem}-{number}");
        }
        let new = NewSnapshot {
            name: safety.clone(),
            ..NewSnapshot::default()
        };
        if unit.shared.is_some() {
            self.snapshot_idle_rbd(unit, &new).await?;
        } else {
            self.take_snapshot(std::slice::from_ref(unit), new, progress, None)
                .await?;
        }
        self.snapshot(&unit.name, &safety)
    }

    /// Only a shutdown interrupts this step.
    async fn restore(
        &self,
        unit: &Arc<LogicalUnit>,
        name: String,
        progress: Progress,
    ) -> Result<()> {
        let progress = self.until_shutdown(Arc::new(move |done, total| {
            progress(done, total);
            true
        }));
        if unit.shared.is_some() {
            return self
                .as_owner(unit, move |owner| Ok(owner.roll_back(&name, &*progress)?))
                .await;
        }
        let unit = Arc::clone(unit);
        on_thread(move || Ok(unit.snapshots.rollback(&name, &*progress)?)).await
    }

    /// Makes the LUN ready again, unless it is half restored.
    async fn end_rollback<T>(
        &self,
        unit: &Arc<LogicalUnit>,
        medium: Medium,
        result: Result<T>,
    ) -> Result<T> {
        if unit.shared.is_some()
            && self
                .owned_image(&unit.name)
                .is_none_or(|image| image.is_fenced())
        {
            // The next owner continues from the stored state.
            unit.set_trouble(None);
            return result;
        }
        if let (Some(name), Err(error)) = (unit.snapshots.pending_rollback(), &result) {
            let reason = format!(
                "the rollback to snapshot {name} is unfinished: {error}. Fix the cause and run `sanctum device load`, \
                 or roll back to another snapshot"
            );
            unit.set_trouble(Some(reason.clone()));
            self.tell_failed(&unit.name, &reason);
            return refuse(
                ErrorKind::Failed,
                format!("device {} is not ready: {reason}", unit.name),
            );
        }
        if let (None, None, Err(error)) = (&unit.shared, unit.disk(), &result) {
            unit.set_trouble(Some(format!(
                "the rollback of the missing image failed: {error}"
            )));
            return result;
        }
        self.set_medium(unit, medium).await?;
        unit.set_trouble(None);
        result
    }

    /// Also revokes copy-offload tokens, and waits for commands that the previous state admitted.
    async fn set_medium(&self, unit: &Arc<LogicalUnit>, medium: Medium) -> Result<()> {
        let durable = self
            .inner
            .control
            .luns
            .locked(unit)
            .await
            .map_err(|Overdue| not_switched(&unit.name))?;
        if unit.is_stuck() {
            return Err(not_switched(&unit.name).into());
        }
        let mut applied = scsi::change::medium(&unit.published(), medium);
        applied.drain = true;
        let published = self.carry_out(unit, durable, applied).await;
        Ok(published.map_err(|failure| failed(&unit.name, failure))?)
    }
}

pub(super) fn newest_safety_snapshot(unit: &LogicalUnit) -> Option<SnapshotInfo> {
    let mut all = unit.snapshots.list().into_iter();
    all.rfind(|old| old.name.starts_with(SAFETY_PREFIX) && old.state == SnapshotState::Complete)
}

pub(super) fn replaced<T>(device: &str, name: &str) -> Result<T> {
    let message = format!(
        "another rollback of device {device} may have replaced the one to snapshot {name}; see `sanctum event list`"
    );
    refuse(ErrorKind::Failed, message)
}

fn running(name: &str) -> String {
    format!("a rollback to snapshot {name} is running; the device is ready when it has finished")
}
