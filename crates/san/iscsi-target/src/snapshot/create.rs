//! Creates snapshots: the checks, the cut of a consistency group, and the fill.

use std::collections::HashMap;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use lun::snapshot::{Group, New, Temporary};
use lun::{LogicalUnit, Overdue, Quiesced};
use san_config::snapshot::{
    SnapshotEstimate, SnapshotInfo, SnapshotLabels, SnapshotMethod, SnapshotSpace, SnapshotState,
    check_name,
};
use tokio::sync::oneshot;

use super::claims::{Claim, Operation};
use super::error::{ErrorKind, Result, refuse};
use super::{Opened, Progress, on_thread, space};
use crate::apply::{blocking, to_the_end};
use crate::limits::{SNAPSHOT_DRAIN_TIME_MAX, SNAPSHOT_GROUP_MAX, SNAPSHOT_WAIT_MAX};
use crate::opening::within;
use crate::service::{Service, ServiceError, not_switched};

/// Assumed copy rate for estimates.
const COPY_BYTES_PER_SECOND: u64 = 150_000_000;
/// Assumed reflink rate for estimates.
const EXTENTS_PER_SECOND: u64 = 20_000;

type Units = Vec<Arc<LogicalUnit>>;

/// A request for a snapshot.
#[derive(Clone, Debug, Default)]
pub struct NewSnapshot {
    /// One device, or the members of a consistency group.
    pub devices: Vec<String>,
    /// Snapshot name.
    pub name: String,
    /// Information to store with the snapshot.
    pub labels: SnapshotLabels,
    /// End of the snapshot's lock.
    pub locked_until: Option<Timestamp>,
}

impl Service {
    /// Estimates the cost of a snapshot.
    ///
    /// # Errors
    /// The device does not exist, is not open or has no snapshot support.
    #[boxed::future]
    pub async fn estimate_snapshot(&self, device: &str) -> Result<SnapshotEstimate> {
        if self.is_rbd(device) {
            return Ok(SnapshotEstimate {
                device: device.to_owned(),
                method: SnapshotMethod::Rbd,
                bytes: 0,
                seconds: 0,
                directory: std::path::PathBuf::new(),
                space: SnapshotSpace { free: 0, total: 0 },
            });
        }
        let service = self.clone();
        self.update(device, move |unit| service.estimate(unit))
            .await
    }

    /// Makes the checks of [`Service::create_snapshot`], and changes nothing.
    ///
    /// # Errors
    /// The reason why the snapshot would be refused.
    #[boxed::future]
    pub async fn check_snapshot(&self, new: &NewSnapshot) -> Result<()> {
        if self.is_rbd_group(&new.devices)? {
            return self.check_rbd_snapshot(new).await;
        }
        let (units, _claims) = self.claim_group(&new.devices, Operation::Create).await?;
        self.check_new(&units, &new.name).await
    }

    /// Creates a snapshot of one or several devices, and returns when it is complete and durable. `cut` is signaled
    /// as soon as the snapshot's moment is fixed, and dropped if that fails.
    ///
    /// # Errors
    /// No member of the group has a complete snapshot then.
    #[boxed::future]
    pub async fn create_snapshot(
        &self,
        new: NewSnapshot,
        progress: Progress,
        cut: Option<oneshot::Sender<()>>,
    ) -> Result<Vec<SnapshotInfo>> {
        let service = self.clone();
        to_the_end(async move {
            if service.is_rbd_group(&new.devices)? {
                return service.create_rbd_snapshot(new, cut).await;
            }
            let (units, _claims) = service.claim_group(&new.devices, Operation::Create).await?;
            service.take_snapshot(&units, new, progress, cut).await
        })
        .await
    }

    /// Takes temporary snapshots of devices at one moment. Each ends when its reader is dropped. The free-space minimum
    /// does not apply, so that a nearly full SAN can still be backed up.
    ///
    /// # Errors
    /// A device is busy or not usable, or its I/O did not drain in time.
    #[boxed::future]
    pub async fn temporary_snapshots(&self, devices: &[String]) -> Result<Vec<Opened>> {
        let (service, devices) = (self.clone(), devices.to_vec());
        to_the_end(async move {
            if service.is_rbd_group(&devices)? {
                return service.temporary_rbd_snapshots(&devices).await;
            }
            let (units, _claims) = service.claim_group(&devices, Operation::Backup).await?;
            let (keys, members) = (service.clone(), units.clone());
            let begin = move |unit: &Arc<LogicalUnit>| {
                Ok((keys.decrypter(unit)?, Temporary::begin(&unit.snapshots)?))
            };
            let begun: Vec<_> = on_thread(move || members.iter().map(begin).collect()).await?;
            service
                .cut(&units, || {
                    begun.iter().for_each(|(_, temporary)| temporary.cut())
                })
                .await?;
            let created = Timestamp::now();
            let readers = begun
                .into_iter()
                .map(|(decrypt, temporary)| temporary.into_reader(decrypt));
            Ok(readers.map(|reader| Opened::new(reader, created)).collect())
        })
        .await
    }

    /// Completes or fails the groups that a crash interrupted between their members.
    pub(crate) async fn settle_snapshot_groups(&self) {
        let exports = self.shared().exports.load_full();
        let all: Vec<_> = exports
            .units
            .values()
            .map(|unit| Arc::clone(&unit.snapshots))
            .collect();
        let _ = within(SNAPSHOT_WAIT_MAX, move || {
            lun::snapshot::settle_groups(&all)
        })
        .await;
    }

    /// Creates a snapshot of claimed units.
    pub(super) async fn take_snapshot(
        &self,
        units: &[Arc<LogicalUnit>],
        new: NewSnapshot,
        progress: Progress,
        cut: Option<oneshot::Sender<()>>,
    ) -> Result<Vec<SnapshotInfo>> {
        self.check_new(units, &new.name).await?;
        let members: Vec<_> = units
            .iter()
            .map(|unit| Arc::clone(&unit.snapshots))
            .collect();
        let new = New {
            name: new.name,
            created: Timestamp::now(),
            labels: new.labels,
            locked_until: new.locked_until,
        };
        let group = on_thread(move || Ok(Group::begin(&members, &new)?)).await?;
        let pause = match self.cut(units, || group.cut()).await {
            Ok(pause) => pause,
            Err(error) => {
                drop(cut);
                let _ = blocking(move || group.abort()).await;
                return Err(error);
            }
        };
        if let Some(cut) = cut {
            let _ = cut.send(());
        }
        let progress = self.until_shutdown(progress);
        let created = on_thread(move || Ok(group.finish(pause, &*progress)?)).await;
        for unit in units {
            let inspected = Arc::clone(unit);
            let inspect = move || {
                space::remove_unneeded_reserve(&inspected);
                space::inspect(&inspected)
            };
            if let Ok(Some(space)) = blocking(inspect).await {
                self.record_snapshot_space(unit, space).await;
            }
        }
        created
    }

    /// Installs the layers and runs `switch` while no I/O runs. Returns how long I/O was held.
    async fn cut(&self, units: &[Arc<LogicalUnit>], switch: impl FnOnce()) -> Result<Duration> {
        let action = |quiesced: &mut [Quiesced<'_>]| {
            for member in quiesced {
                for layer in member.unit().snapshots.layers() {
                    member.set_layer(layer);
                }
            }
            switch();
        };
        let start = tokio::time::Instant::now();
        let done = self
            .inner
            .control
            .luns
            .quiesce(units, SNAPSHOT_DRAIN_TIME_MAX, action)
            .await;
        done.map_err(ServiceError::from)?;
        Ok(start.elapsed())
    }

    pub(super) async fn claim_group(
        &self,
        devices: &[String],
        operation: Operation,
    ) -> Result<(Units, Vec<Claim>)> {
        check_members(devices)?;
        let mut claimed = Vec::new();
        for device in devices {
            let (unit, claim) = self.claim(device, operation).await?;
            if unit.snapshots.pending_rollback().is_some() {
                let message = format!(
                    "device {device} has an unfinished rollback; load the device to resume it"
                );
                return refuse(ErrorKind::Failed, message);
            }
            self.check_usable(&unit).await?;
            claimed.push((unit, claim));
        }
        Ok(claimed.into_iter().unzip())
    }

    /// Checks that the data of a claimed unit is intact, and that no erase works on it.
    pub(super) async fn check_usable(&self, unit: &LogicalUnit) -> Result<()> {
        let device = &unit.name;
        // An erase that has not seen the claim is published under this lock.
        let _changes = self
            .inner
            .control
            .luns
            .locked(unit)
            .await
            .map_err(|Overdue| not_switched(device))?;
        let reason = match unit.disk().and_then(|disk| disk.broken()) {
            Some(error) => format!("{error}; check the underlying disk, then load the device"),
            None if unit.is_stuck() => "I/O on the underlying disk is not completing".to_owned(),
            None if unit.published().erasing.is_some() => "an erase has not finished".to_owned(),
            None => return Ok(()),
        };
        refuse(
            ErrorKind::Failed,
            format!("device {device} is not ready: {reason}"),
        )
    }

    /// Checks the name and the free space.
    async fn check_new(&self, units: &[Arc<LogicalUnit>], name: &str) -> Result<()> {
        check_name(name).or_else(|message| refuse(ErrorKind::Invalid, message))?;
        let (service, units, name) = (self.clone(), units.to_vec(), name.to_owned());
        on_thread(move || {
            let mut needed = HashMap::new();
            for unit in units {
                let device = &unit.name;
                if service
                    .snapshot(device, &name)
                    .is_ok_and(|old| old.state != SnapshotState::Failed)
                {
                    return refuse(
                        ErrorKind::Exists,
                        format!("device {device} already has a snapshot {name}"),
                    );
                }
                let estimate = service.estimate(&unit)?;
                let bytes = needed
                    .entry(unit.file().map(|file| file.file_system()))
                    .or_insert(0_u64);
                *bytes = bytes.saturating_add(estimate.bytes);
                let action = format!("create snapshot {name} of device {device}");
                space::check(&action, &estimate.directory, estimate.space, *bytes)?;
            }
            Ok(())
        })
        .await
    }

    /// The space that the file at a device's path uses. Blocks.
    fn allocated(&self, device: &str) -> Option<u64> {
        let file = self
            .config()
            .device(device)?
            .backing
            .path()?
            .metadata()
            .ok()?;
        file.is_file().then(|| file.blocks() * 512)
    }

    /// Blocks.
    fn estimate(&self, unit: &LogicalUnit) -> Result<SnapshotEstimate> {
        // For a device that is not open, the estimate is that of a clone or rollback.
        let last = unit
            .snapshots
            .list()
            .pop()
            .filter(|_| unit.disk().is_none());
        let method = match &last {
            Some(last) => last.method,
            None => unit.snapshots.method()?,
        };
        let (bytes, seconds) = match method {
            SnapshotMethod::Rbd => (0, 0),
            SnapshotMethod::Reflink => {
                let extents = unit
                    .snapshots
                    .list()
                    .iter()
                    .rev()
                    .find_map(|last| last.extents);
                (0, extents.unwrap_or(0) / EXTENTS_PER_SECOND)
            }
            SnapshotMethod::Copy => {
                let bytes = match unit.disk() {
                    Some(disk) => {
                        let space = disk.maintenance().and_then(disk::FileMaintenance::space);
                        let used = space
                            .map(|space| space.used)
                            .or_else(|| self.allocated(&unit.name));
                        used.unwrap_or(u64::MAX).min(disk.geometry().bytes())
                    }
                    None => last.as_ref().map_or(0, space::copied_bytes),
                };
                (bytes, bytes.div_ceil(COPY_BYTES_PER_SECOND))
            }
        };
        let directory = unit.snapshots.directory().to_path_buf();
        let space = space::measure(&directory)?;
        Ok(SnapshotEstimate {
            device: unit.name.clone(),
            method,
            bytes,
            seconds,
            directory,
            space,
        })
    }
}

pub(super) fn check_members(devices: &[String]) -> Result<()> {
    if !(1..=SNAPSHOT_GROUP_MAX).contains(&devices.len()) {
        return refuse(
            ErrorKind::Invalid,
            format!("a snapshot needs 1 to {SNAPSHOT_GROUP_MAX} devices"),
        );
    }
    for (index, device) in devices.iter().enumerate() {
        if devices[..index].contains(device) {
            return refuse(
                ErrorKind::Invalid,
                format!("device {device} is listed twice"),
            );
        }
    }
    Ok(())
}
