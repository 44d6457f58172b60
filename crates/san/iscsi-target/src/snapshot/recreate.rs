//! The rollback of a device whose image file is missing.
//!
//! The new file gets its name only when it is complete, so this rollback needs no intent in the catalogue.

use std::path::PathBuf;
use std::sync::Arc;

use lun::{ImageFault, LogicalUnit};
use san_config::Backing;
use tokio::time::timeout;

use super::error::{ErrorKind, Result, SnapshotError, refuse};
use super::{Progress, on_thread, space};
use crate::service::{Service, not_switched};
use crate::{image_watch, limits};

impl Service {
    /// Whether a rollback must create the image file. Fails if a rollback would not reach the file at the device's path.
    pub(super) async fn needs_new_image(&self, unit: &Arc<LogicalUnit>) -> Result<bool> {
        let (config, unit) = (self.config(), Arc::clone(unit));
        on_thread(move || {
            let name = &unit.name;
            let reason = match config.device(name).map(|device| &device.backing) {
                Some(Backing::Image { path, .. }) => match image_watch::check(path, &unit) {
                    _ if matches!(path.try_exists(), Ok(false)) => return Ok(true),
                    Some(fault @ (ImageFault::Replaced | ImageFault::Truncated)) => {
                        format!("{}; {}", fault.cause(), fault.remedy(name))
                    }
                    _ if unit.disk().is_some() => return Ok(false),
                    _ => format!(
                        "it is not open: {}. Load the device; or, if the image file is damaged, move it away and \
                         repeat the rollback",
                        unit.trouble().unwrap_or_default()
                    ),
                },
                _ if unit.disk().is_some() => return Ok(false),
                _ => format!(
                    "it is not open: {}. Load the device, or use `sanctum snapshot clone`",
                    unit.trouble().unwrap_or_default()
                ),
            };
            refuse(ErrorKind::Failed, format!("cannot roll back device {name}: {reason}"))
        })
        .await
    }

    /// Creates the image file from a snapshot, and opens it. The LUN must be NOT READY, and stays so.
    pub(super) async fn recreate_image(
        &self,
        unit: &Arc<LogicalUnit>,
        name: &str,
        progress: Progress,
    ) -> Result<()> {
        let (service, source, name) = (self.clone(), Arc::clone(unit), name.to_owned());
        let progress = self.until_shutdown(progress);
        let device = on_thread(move || {
            let (device, _) = service.device_and_key(&source)?;
            let (reader, path) = (source.snapshots.reader(&name, None)?, image_path(&source));
            let action = format!("create the image of device {}", device.name);
            let (size, provisioning) = match device.backing {
                Backing::Image {
                    size, provisioning, ..
                } if size >= reader.size() => (size, provisioning),
                _ => {
                    let reason = "the snapshot is larger than the device; grow the device first";
                    return refuse(ErrorKind::Invalid, format!("cannot {action}: {reason}"));
                }
            };
            let bytes = space::copied_bytes(&service.snapshot(&device.name, &name)?);
            if bytes > 0 {
                space::check(&action, &path, space::measure(&path)?, bytes)?;
            }
            disk::recreate_image(&path, size, provisioning, reader.file(), |image| {
                reader
                    .copy_to(image, &*progress)
                    .map_err(SnapshotError::from)
            })?;
            Ok(device)
        });
        let device = device.await?;
        let changes = timeout(limits::DISK_TIME_MAX, self.inner.operators.lock()).await;
        let _changes = changes.map_err(|_| not_switched(&unit.name))?;
        if unit.disk().is_some() {
            self.let_go(unit).await?;
        }
        Ok(self.reopen(unit, &device, None, true).await?)
    }
}

/// The image's own path. The path in the settings may be a symbolic link.
fn image_path(unit: &LogicalUnit) -> PathBuf {
    unit.snapshots.directory().with_extension("")
}
