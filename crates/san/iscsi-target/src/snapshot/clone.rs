//! Creates the image of a new device from a snapshot.

use std::path::PathBuf;

use disk::FileId;
use disk::beside::Sample;
use lun::LogicalUnit;
use san_config::snapshot::SnapshotMethod;
use san_config::{Backing, Config, Device, Provisioning};

use super::claims::Operation;
use super::error::{ErrorKind, Result, SnapshotError, refuse};
use super::{Progress, on_thread, space};
use crate::service::Service;

/// A request for a clone.
#[derive(Clone, Debug)]
pub struct NewClone {
    /// Name of the new device.
    pub name: String,
    /// Path of the new image. Default: `NAME.img` next to the source image, or in `images` of the data directory.
    pub path: Option<PathBuf>,
    /// Whether the new device rejects writes.
    pub read_only: bool,
    /// Sees the new image file.
    pub observer: disk::ImageObserver,
}

/// A new image that is not in the settings yet.
#[derive(Clone, Debug)]
pub struct Cloned {
    /// Settings for the image. `encryption` names the source's secret, which the caller must copy.
    pub device: Device,
    /// The image file, for [`remove_image`](crate::provision::remove_image). `None` for an RBD image.
    pub file: Option<FileId>,
}

impl Service {
    /// Creates an independent thin image from a snapshot. It has a new identity, no reservations and no epoch gate.
    ///
    /// # Errors
    /// The snapshot is not complete, the path is taken, or space is short. Nothing is left behind.
    #[boxed::future]
    pub async fn clone_snapshot(
        &self,
        device: &str,
        name: &str,
        new: NewClone,
        progress: Progress,
    ) -> Result<Cloned> {
        if self.is_rbd(device) {
            return self.clone_rbd_snapshot(device, name, new).await;
        }
        let (unit, claim) = self.claim(device, Operation::Clone).await?;
        let (service, name, progress) =
            (self.clone(), name.to_owned(), self.until_shutdown(progress));
        on_thread(move || {
            let _claim = claim;
            new.observer
                .clone()
                .during(|| service.write_clone(&unit, &name, new, &progress))
        })
        .await
    }

    fn write_clone(
        &self,
        unit: &LogicalUnit,
        name: &str,
        new: NewClone,
        progress: &Progress,
    ) -> Result<Cloned> {
        let reader = unit.snapshots.reader(name, None)?;
        let snapshot = self.snapshot(&unit.name, name)?;
        let (source, key) = self.device_and_key(unit)?;
        let file_name = format!("{}.img", new.name);
        let path = new.path.unwrap_or_else(|| match source.backing {
            Backing::Image { .. } => unit.snapshots.directory().with_file_name(file_name),
            _ => self.inner.options.data_dir.join("images").join(file_name),
        });
        let device = Device {
            name: new.name,
            backing: Backing::Image {
                path: path.clone(),
                size: reader.size(),
                provisioning: Provisioning::Thin,
                block_size: unit.published().block_size,
                read_only: new.read_only,
            },
            // An initiator may have written data that looks like another image format, or like ciphertext.
            force_raw: disk::check_raw(&snapshot.path).is_err()
                || key.is_none() && Sample::of(&snapshot.path).is_ok_and(|data| data.is_random()),
            serial: None,
            naa: None,
            ..source
        };
        let alone = Config {
            devices: vec![device.clone()],
            ..Config::default()
        };
        Self::check(&alone, &|_| true)
            .or_else(|error| refuse(ErrorKind::Invalid, error.to_string()))?;
        if snapshot.method == SnapshotMethod::Copy {
            let bytes = space::copied_bytes(&snapshot);
            space::check(
                &format!("create device {}", device.name),
                &path,
                space::measure(&path)?,
                bytes,
            )?;
        }
        let file = disk::clone_image(&path, reader.size(), reader.file(), key.as_ref(), |image| {
            reader
                .copy_to(image, &**progress)
                .map_err(SnapshotError::from)
        })?;
        Ok(Cloned {
            device,
            file: Some(file),
        })
    }
}
