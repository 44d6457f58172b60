//! Checkpoints and changed blocks.

use std::sync::Arc;

use lun::snapshot::rbd::Change;
use lun::tracking::{Changes, CheckpointId};
use lun::{LogicalUnit, Quiesced};
use san_config::snapshot::CheckpointInfo;

use super::claims::Operation;
use super::error::{ErrorKind, Result, refuse};
use super::{on_thread, space};
use crate::apply::to_the_end;
use crate::limits::SNAPSHOT_DRAIN_TIME_MAX;
use crate::service::{Service, ServiceError};

impl Service {
    /// Whether a device tracks changed blocks.
    pub fn is_tracked(&self, device: &str) -> bool {
        self.unit(device)
            .is_ok_and(|unit| unit.snapshots.tracker().is_some())
    }

    /// The checkpoints of a device, oldest first. Does no I/O.
    ///
    /// # Errors
    /// The device does not exist.
    pub fn checkpoints(&self, device: &str) -> Result<Vec<CheckpointInfo>> {
        let unit = self.unit(device)?;
        let snapshots = unit.snapshots.list();
        let describe = |id: CheckpointId| {
            let id = id.to_string();
            let snapshot = snapshots
                .iter()
                .find(|snapshot| snapshot.checkpoint.as_ref() == Some(&id));
            CheckpointInfo {
                snapshot: snapshot.map(|snapshot| snapshot.name.clone()),
                id,
            }
        };
        let tracker = unit.snapshots.tracker().into_iter();
        Ok(tracker
            .flat_map(|tracker| tracker.checkpoints())
            .map(describe)
            .collect())
    }

    /// The blocks that may differ between two checkpoints or snapshots; `None` is the present. Everything has changed
    /// if one of them is unknown. Blocks for an RBD device, which compares only existing snapshots.
    ///
    /// # Errors
    /// The device does not exist.
    pub fn changes(&self, device: &str, since: &str, until: Option<&str>) -> Result<Changes> {
        let unit = self.unit(device)?;
        if self.is_rbd(device)
            && let Some(since) = resolve(&unit, since)
            && let Some(until) = until.and_then(|until| resolve(&unit, until))
        {
            let (pool, image) = self.pool_and_image(device)?;
            if let Some(changes) = unit.snapshots.rbd_changes(&pool, &image, since, until)? {
                return Ok(changes);
            }
        }
        let tracked = || {
            let until = match until {
                Some(until) => Some(resolve(&unit, until)?),
                None => None,
            };
            Some(
                unit.snapshots
                    .tracker()?
                    .changes(resolve(&unit, since)?, until),
            )
        };
        let published = unit.published();
        Ok(tracked().unwrap_or_else(|| {
            Changes::everything(published.blocks * u64::from(published.block_size))
        }))
    }

    /// Makes a checkpoint durable and keeps it for `holder`, in place of the holder's previous checkpoint.
    ///
    /// # Errors
    /// The checkpoint does not exist.
    #[boxed::future]
    pub async fn hold_checkpoint(
        &self,
        device: &str,
        holder: &str,
        checkpoint: &str,
    ) -> Result<()> {
        if self.is_rbd(device)
            && let Ok(id) = checkpoint.parse()
        {
            let holder = self.rbd_holder(holder);
            return self
                .change_rbd(device, Change::KeepBase { holder, id })
                .await;
        }
        let (holder, checkpoint) = (holder.to_owned(), checkpoint.to_owned());
        self.update(device, move |unit| {
            match unit.snapshots.tracker().zip(checkpoint.parse().ok()) {
                Some((tracker, id)) if tracker.hold(&holder, id) => Ok(()),
                _ => refuse(
                    ErrorKind::NotFound,
                    format!("device {} has no checkpoint {checkpoint}", unit.name),
                ),
            }
        })
        .await
    }

    /// Releases the checkpoints of a holder on all open devices.
    #[boxed::future]
    pub async fn release_checkpoints(&self, holder: &str) {
        for unit in self.shared().exports.load_full().units.values() {
            if unit.snapshots.has_rbd_snapshots() {
                let holder = Some(self.rbd_holder(holder));
                let _ = self
                    .change_rbd(&unit.name, Change::ReleaseBase { holder })
                    .await;
            } else if let Some(tracker) = unit.snapshots.tracker() {
                let holder = holder.to_owned();
                let release = move |_: &LogicalUnit| {
                    tracker.release(&holder);
                    Ok(())
                };
                // A checkpoint that stays held only takes space.
                let _ = self.update(&unit.name, release).await;
            }
        }
    }

    /// Merges a checkpoint into the next one, unless it is held or unknown.
    ///
    /// # Errors
    /// The device is not open.
    #[boxed::future]
    pub async fn delete_checkpoint(&self, device: &str, checkpoint: &str) -> Result<()> {
        let id = checkpoint.parse().ok();
        self.update(device, move |unit| {
            if let Some((tracker, id)) = unit.snapshots.tracker().zip(id) {
                tracker.delete(id);
            }
            Ok(())
        })
        .await
    }

    /// Turns tracking off until the next snapshot or backup, and discards all checkpoints.
    ///
    /// # Errors
    /// A snapshot, backup or rollback is running.
    #[boxed::future]
    pub async fn stop_tracking(&self, device: &str) -> Result<()> {
        if self.is_rbd(device) {
            return self
                .change_rbd(device, Change::ReleaseBase { holder: None })
                .await;
        }
        let (service, device) = (self.clone(), device.to_owned());
        to_the_end(async move {
            let (unit, _claim) = service.claim(&device, Operation::StopTracking).await?;
            let units = [Arc::clone(&unit)];
            on_thread(move || space::with_reserve(&unit, || unit.snapshots.stop_tracking()))
                .await?;
            let remove = |quiesced: &mut [Quiesced<'_>]| {
                for unit in quiesced {
                    unit.remove_layer(lun::snapshot::LAYER);
                    unit.remove_layer(lun::tracking::LAYER);
                }
            };
            let removed = service
                .inner
                .control
                .luns
                .quiesce(&units, SNAPSHOT_DRAIN_TIME_MAX, remove)
                .await;
            Ok(removed.map_err(ServiceError::from)?)
        })
        .await
    }
}

/// A checkpoint identifier always means that checkpoint, so a snapshot's name cannot redirect a backup's base.
fn resolve(unit: &LogicalUnit, text: &str) -> Option<CheckpointId> {
    text.parse().ok().or_else(|| {
        let snapshot = unit
            .snapshots
            .list()
            .into_iter()
            .find(|snapshot| snapshot.name == text)?;
        snapshot.checkpoint?.parse().ok()
    })
}
