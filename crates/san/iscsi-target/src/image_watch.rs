//! Checks that the files of open images are still in place.

use std::collections::{HashMap, HashSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use disk::FileId;
use lun::{ImageFault, LogicalUnit};

use crate::apply::device_refused;
use crate::config::{Backing, Config, Device};
use crate::service::{Service, ServiceError};

impl Service {
    /// Starts a check of all open images. A file system that does not respond keeps one thread and delays no other.
    /// Also repeats failed saves of sidecar copies.
    pub fn check_images(&self) {
        let exports = self.shared().exports.load();
        for unit in exports.units.values() {
            if let Ok(durable) = unit.durable.try_lock() {
                let is_behind = durable
                    .store
                    .as_ref()
                    .is_some_and(|store| store.retry_copy());
                unit.copy_is_behind.store(is_behind, Ordering::Relaxed);
            }
        }
        let mut images: HashMap<_, Vec<(PathBuf, _)>> = HashMap::new();
        for device in &exports.config.devices {
            if let Backing::Image { path, .. } = &device.backing
                && let Some(unit) = exports.units.get(&device.name)
                && let Some(file) = unit.file()
            {
                let image = (path.clone(), Arc::clone(unit));
                images.entry(file.file_system()).or_default().push(image);
            }
        }
        let running = &self.inner.space.image_checks;
        images.retain(|file_system, _| running.lock().insert(*file_system));
        for (file_system, images) in images {
            let running = Arc::clone(running);
            boxed::spawn_blocking(move || {
                for (path, unit) in images {
                    check(&path, &unit);
                }
                running.lock().remove(&file_system);
            });
        }
    }

    /// Checks the file of an open image now. Blocks.
    pub fn find_image_fault(&self, device: &str) -> Option<ImageFault> {
        match &self.config().device(device)?.backing {
            san_config::Backing::Image { path, .. } => check(path, &*self.unit(device).ok()?),
            _ => None,
        }
    }

    /// Stops a device whose storage has lost flushed writes, until it is loaded, and clears its reservations.
    /// A cluster node treats that as a fence. It would ignore a deferred error, because it has flushed its writes.
    ///
    /// # Errors
    /// As [`Self::clear_reservations`]. The device is stopped all the same.
    #[boxed::future]
    pub async fn abandon_device(&self, name: &str) -> Result<(), ServiceError> {
        let unit = self.unit(name)?;
        if let Some(file) = unit.disk().as_ref().and_then(|disk| disk.maintenance()) {
            file.abandon();
        }
        if unit.published().reservations.is_empty() {
            return Ok(());
        }
        self.clear_reservations(name).await
    }

    /// Allows a change to discard a device's deleted image file while the result lives. `None` if the file exists. Blocks.
    pub fn permit_discard(&self, device: &str) -> Option<Arc<()>> {
        let unit = self.unit(device).ok().filter(|unit| is_deleted(unit))?;
        let permit = Arc::new(());
        *unit.discard_permit.lock() = Arc::downgrade(&permit);
        Some(permit)
    }

    /// Refuses settings that would close a deleted image file. A pool's volume is exempt: its cluster deletes the data.
    pub(crate) async fn check_removed_images(
        &self,
        before: &Config,
        config: &Config,
    ) -> Result<(), ServiceError> {
        let volumes = before.pools.iter().flat_map(|pool| &pool.volumes);
        let kept = config.devices.iter().map(|device| &device.name);
        let exempt: HashSet<_> = kept.chain(volumes.map(|volume| &volume.device)).collect();
        for device in &before.devices {
            if !exempt.contains(&device.name) {
                self.check_closable(device).await?;
            }
        }
        Ok(())
    }

    /// Refuses to close a deleted image file, which is the only copy of its data.
    pub(crate) async fn check_closable(&self, device: &Device) -> Result<(), ServiceError> {
        let name = &device.name;
        let (Backing::Image { path, .. }, Ok(unit)) = (&device.backing, self.unit(name)) else {
            return Ok(());
        };
        if unit.discard_permit.lock().strong_count() > 0 {
            return Ok(());
        }
        let path = path.clone();
        let is_replaced = move || is_deleted(&unit).then(|| path.exists());
        // A device on storage that does not respond must remain removable.
        let remedy = match self.opening(is_replaced).await {
            Ok(None) | Err(_) => return Ok(()),
            Ok(Some(true)) => ImageFault::Replaced.remedy(name),
            Ok(Some(false)) => format!(
                "{}. To discard the data, run `sanctum device delete {name} --delete-file`",
                ImageFault::Missing.remedy(name)
            ),
        };
        let reason = format!(
            "its image file was deleted or replaced, and the open file is the only copy of the data; {remedy}"
        );
        Err(device_refused(device, reason))
    }

    /// The devices in which the last check found a fault. Does no I/O.
    pub fn image_faults(&self) -> HashMap<String, ImageFault> {
        let exports = self.shared().exports.load();
        let units = exports.units.values();
        units
            .filter_map(|unit| Some((unit.name.clone(), unit.image_fault()?)))
            .collect()
    }
}

fn is_deleted(unit: &LogicalUnit) -> bool {
    unit.disk().is_some_and(|disk| {
        disk.maintenance()
            .is_some_and(disk::FileMaintenance::is_deleted)
    })
}

/// Checks an open image, writes its sidecar file again if that was deleted, and records the result. Blocks.
pub(crate) fn check(path: &Path, unit: &LogicalUnit) -> Option<ImageFault> {
    let (open, size) = (unit.file()?, unit.disk()?.geometry().bytes());
    let mut fault = match FileId::at(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Some(ImageFault::Missing),
        Err(_) => Some(ImageFault::Inaccessible),
        Ok(found) if found != open => Some(ImageFault::Replaced),
        Ok(_) if path.metadata().is_ok_and(|file| file.len() < size) => Some(ImageFault::Truncated),
        Ok(_) => None,
    };
    // Without the image or its snapshots, the directory may be an empty mount point.
    let has_snapshots = || unit.snapshots.list().iter().any(|it| it.path.exists());
    if (fault.is_none() || fault == Some(ImageFault::Missing) && has_snapshots())
        && lun::persist::restore_sidecar(unit).is_err()
    {
        fault.get_or_insert(ImageFault::NoSidecar);
    }
    unit.set_image_fault(open, fault);
    fault
}
