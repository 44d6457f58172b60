//! Records which disk or image a device's path stands for.
//!
//! A path such as `/dev/sdb` can lead to another disk after a restart, and so can the path of an image if another file
//! system is mounted there. The record holds the path and an identity. For a disk that is the name of its sidecar file, which
//! is derived from the disk's own serial number. For an image it is the NAA identifier in its sidecar file. The record is
//! stored as `DATA_DIR/devices/pin-NAME.json`. A changed path in the settings replaces it.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::storage::{Files, Storage};
use super::{BesideStore, key};
use crate::Backing;
use crate::error::DeviceError;

#[derive(Debug, Deserialize, Eq, PartialEq, Serialize)]
struct Record {
    path: PathBuf,
    disk: String,
}

/// The record of one device.
#[derive(Debug)]
pub struct Pin {
    file: PathBuf,
    path: PathBuf,
    is_image: bool,
}

impl Pin {
    /// Where the record of the device `name` is stored.
    pub fn file(name: &str, data_dir: &Path) -> PathBuf {
        key::file(data_dir, &key::of_name("pin", name))
    }

    /// `None` for kinds of device that hold no lasting data.
    pub fn of(backing: &Backing, name: &str, data_dir: &Path) -> Option<Self> {
        let (Backing::Block { path, .. } | Backing::Image { path, .. }) = backing else {
            return None;
        };
        Some(Self {
            file: Self::file(name, data_dir),
            path: path.clone(),
            is_image: matches!(backing, Backing::Image { .. }),
        })
    }

    /// Compares what is at the path with the record, if there is one. Blocks.
    ///
    /// # Errors
    /// [`DeviceError::OtherDisk`].
    pub fn check(&self, store: &BesideStore) -> Result<(), DeviceError> {
        match self.stored().zip(self.found(store)) {
            Some((stored, found)) if stored.path == found.path && stored != found => {
                Err(DeviceError::OtherDisk {
                    path: stored.path,
                    expected: stored.disk,
                    found: found.disk,
                })
            }
            _ => Ok(()),
        }
    }

    /// Records what is at the path. Call it after the sidecar file is saved. Blocks.
    ///
    /// # Errors
    /// The record cannot be written.
    pub fn save(&self, store: &BesideStore) -> std::io::Result<()> {
        let Some(found) = self
            .found(store)
            .filter(|found| self.stored().as_ref() != Some(found))
        else {
            return Ok(());
        };
        self.file.parent().map_or(Ok(()), |directory| {
            DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(directory)
        })?;
        Files
            .replace(&self.file, &serde_json::to_vec(&found)?)
            .map_err(|it| it.source)
    }

    /// `None` if the image is missing or its sidecar file is damaged: opening the device reports that.
    fn found(&self, store: &BesideStore) -> Option<Record> {
        let disk = match self.is_image {
            false => store.path().file_stem()?.to_string_lossy().into_owned(),
            true if !self.path.exists() => return None,
            true => match store.load().ok()? {
                Some(beside) => format!("naa.{:032x}", u128::from_be_bytes(beside.naa)),
                None => "an image without a sidecar file".to_owned(),
            },
        };
        let path = self.path.clone();
        Some(Record { path, disk })
    }

    fn stored(&self) -> Option<Record> {
        serde_json::from_slice(&Files.read(&self.file).ok()??).ok()
    }
}
