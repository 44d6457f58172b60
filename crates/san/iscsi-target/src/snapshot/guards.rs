//! Refuses settings changes and SCSI commands that conflict with snapshots.

use disk::Kind;
use jiff::Timestamp;
use lun::LogicalUnit;
use san_config::snapshot::SnapshotState;
use scsi::Response;
use scsi::erasing::Method;
use scsi::sense::Code;

use super::claims::Operation;
use crate::config::Config;
use crate::control::{Control, Shared};
use crate::exports::Exports;
use crate::provision::Fault;
use crate::service::{Service, ServiceError};

impl Service {
    /// Checks a settings change. The caller holds the operators' lock. No change can repoint a device; it must be
    /// removed first.
    pub(crate) fn check_snapshots_allow(
        &self,
        before: &Exports,
        config: &Config,
    ) -> Result<(), ServiceError> {
        for (name, unit) in &before.units {
            if !super::has_any(unit) && work_on(self.shared(), unit).is_none() {
                continue;
            }
            let Some((old, new)) = before.config.device(name).zip(config.device(name)) else {
                check_unlocked(unit, "delete or rename the device")?;
                self.check_no_snapshot_work(unit, "delete or rename the device")?;
                continue;
            };
            if old.encryption != new.encryption {
                check_unlocked(unit, "change the encryption key")?;
            }
            if Kind::of(&old.backing).size != Kind::of(&new.backing).size || old.cache != new.cache
            {
                self.check_not_copying(unit, "change the size or cache mode")?;
            }
        }
        Ok(())
    }

    /// Checks that no snapshot, backup or rollback copies data from or to a device.
    ///
    /// # Errors
    ///
    /// The reason why `action` must wait.
    pub fn check_idle(&self, device: &str, action: &str) -> Result<(), ServiceError> {
        self.check_not_copying(&*self.unit(device)?, action)
    }

    /// Refuses `action` while a snapshot or rollback copies data from or to the device.
    pub(crate) fn check_not_copying(
        &self,
        unit: &LogicalUnit,
        action: &str,
    ) -> Result<(), ServiceError> {
        if self.shared().claims.on_device(&unit.name).is_some() || unit.snapshots.is_filling() {
            return self.check_no_snapshot_work(unit, action);
        }
        Ok(())
    }

    /// Refuses `action` while any operation or reader uses the device's snapshots.
    pub(crate) fn check_no_snapshot_work(
        &self,
        unit: &LogicalUnit,
        action: &str,
    ) -> Result<(), ServiceError> {
        match work_on(self.shared(), unit) {
            Some(work) => Err(in_use(
                unit,
                &format!("cannot {action} while {work}; try again when it has finished"),
            )),
            None => Ok(()),
        }
    }
}

impl Control {
    /// Refuses SANITIZE while snapshots hold the data that it promises to destroy. FORMAT UNIT promises no such thing.
    /// The caller holds the unit's change lock.
    pub(crate) fn check_erase(&self, unit: &LogicalUnit, method: &Method) -> Result<(), Response> {
        if *method == Method::Format {
            return match self.shared.claims.on_device(&unit.name) {
                Some(_) => Err(Response::fault(scsi::Fault::Busy, true)),
                None => Ok(()),
            };
        }
        let has_data = unit
            .snapshots
            .list()
            .iter()
            .any(|snapshot| snapshot.state != SnapshotState::Failed);
        if has_data || unit.snapshots.has_rbd_snapshots() || work_on(&self.shared, unit).is_some() {
            tracing::info!(device = %unit.name, "SANITIZE refused: the device has snapshots or a running backup");
            return Err(Response::illegal(Code::INVALID_FIELD));
        }
        Ok(())
    }
}

fn work_on(shared: &Shared, unit: &LogicalUnit) -> Option<&'static str> {
    let is_read = || unit.snapshots.list().iter().any(|snapshot| snapshot.in_use);
    let claimed = shared.claims.running(&unit.name).map(Operation::describe);
    claimed
        .or_else(|| {
            unit.snapshots
                .is_filling()
                .then_some(Operation::Backup.describe())
        })
        .or_else(|| is_read().then_some("a backup or NBD export is reading a snapshot"))
}

fn check_unlocked(unit: &LogicalUnit, action: &str) -> Result<(), ServiceError> {
    let locks = unit
        .snapshots
        .list()
        .into_iter()
        .filter_map(|snapshot| Some((snapshot.locked_until?, snapshot.name)));
    match locks.max().filter(|(until, _)| *until > Timestamp::now()) {
        Some((until, name)) => Err(in_use(
            unit,
            &format!("cannot {action}: snapshot {name} is locked until {until:.0}"),
        )),
        None => Ok(()),
    }
}

pub(crate) fn in_use(unit: &LogicalUnit, reason: &str) -> ServiceError {
    ServiceError::Device {
        device: unit.name.clone(),
        reason: reason.to_owned(),
        fault: Fault::InUse,
    }
}
