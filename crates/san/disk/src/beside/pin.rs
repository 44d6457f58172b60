//! Records which physical disk a block device setting stands for.
//!
//! A path such as `/dev/sdb` can lead to another disk after a restart. The record holds the path and the
//! name of the disk's sidecar file, which is derived from the disk's own serial number. It is stored as
//! `DATA_DIR/devices/pin-NAME.json`. A changed path in the settings replaces the record.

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

/// The disk that a block device's path leads to now.
#[derive(Debug)]
pub struct Pin {
    file: PathBuf,
    found: Record,
}

impl Pin {
    /// Where the record of the device `name` is stored.
    pub fn file(name: &str, data_dir: &Path) -> PathBuf {
        key::file(data_dir, &key::of_name("pin", name))
    }

    /// `None` for other kinds of device.
    pub fn of(backing: &Backing, name: &str, data_dir: &Path, store: &BesideStore) -> Option<Self> {
        let Backing::Block { path, .. } = backing else {
            return None;
        };
        let found = Record {
            path: path.clone(),
            disk: store.path().file_stem()?.to_string_lossy().into_owned(),
        };
        let file = Self::file(name, data_dir);
        Some(Self { file, found })
    }

    /// Compares the disk with the record, if there is one. Blocks.
    ///
    /// # Errors
    /// [`DeviceError::OtherDisk`].
    pub fn check(&self) -> Result<(), DeviceError> {
        match self.stored() {
            Some(stored) if stored.path == self.found.path && stored != self.found => {
                Err(DeviceError::OtherDisk {
                    path: stored.path,
                    expected: stored.disk,
                    found: self.found.disk.clone(),
                })
            }
            _ => Ok(()),
        }
    }

    /// Records the disk. Call it after the disk's sidecar file is saved, in the same directory. Blocks.
    ///
    /// # Errors
    /// The record cannot be written.
    pub fn save(&self) -> std::io::Result<()> {
        if self.stored().as_ref() == Some(&self.found) {
            return Ok(());
        }
        let bytes = serde_json::to_vec(&self.found)?;
        Files.replace(&self.file, &bytes).map_err(|it| it.source)
    }

    fn stored(&self) -> Option<Record> {
        serde_json::from_slice(&Files.read(&self.file).ok()??).ok()
    }
}
