//! Checks that the files of open images are still in place.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use disk::FileId;
use lun::{ImageFault, LogicalUnit};

use crate::config::Backing;
use crate::service::Service;

impl Service {
    /// Starts a check of all open images. A file system that does not respond keeps one thread and delays no other.
    pub fn check_images(&self) {
        let exports = self.shared().exports.load();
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

    /// The devices in which the last check found a fault. Does no I/O.
    pub fn image_faults(&self) -> HashMap<String, ImageFault> {
        let exports = self.shared().exports.load();
        let units = exports.units.values();
        units
            .filter_map(|unit| Some((unit.name.clone(), unit.image_fault()?)))
            .collect()
    }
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
