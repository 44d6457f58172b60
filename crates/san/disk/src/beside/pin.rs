//! Records which disk or image a device's path stands for.
//!
//! A path such as `/dev/sdb` can lead to another disk after a restart, and so can the path of an image if another file
//! system is mounted there. The record holds the path and an identity. For a disk that is the name of its sidecar file, which
//! is derived from the disk's own serial number. For an image it is the NAA identifier in its sidecar file. The record is
//! stored as `DATA_DIR/devices/pin-NAME.json`. A changed path in the settings replaces it.
//!
//! The record also holds the LUN's identifiers, so that a device keeps them while its storage is offline.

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
    /// The serial number and NAA identifier. Absent in the records of earlier releases.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    identifiers: Vec<String>,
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

    /// The serial number and NAA identifier with which the device was last served, as far as they are known. Blocks.
    pub fn identifiers(&self) -> Vec<String> {
        let Some(mut record) = self.stored().filter(|stored| stored.path == self.path) else {
            return Vec::new();
        };
        record
            .identifiers
            .extend(record.disk.strip_prefix("naa.").map(str::to_owned));
        record.identifiers
    }

    /// The sidecar file of the block device that was last served. The disk need not be present. Blocks.
    pub fn last_sidecar(&self) -> Option<BesideStore> {
        let record = self
            .stored()
            .filter(|stored| !self.is_image && stored.path == self.path)?;
        let path = self.file.with_file_name(format!("{}.json", record.disk));
        Some(BesideStore::at(path, std::sync::Arc::new(Files)))
    }

    /// Compares what is at the path with the record, if there is one. Blocks.
    ///
    /// # Errors
    /// [`DeviceError::OtherDisk`].
    pub fn check(&self, store: &BesideStore) -> Result<(), DeviceError> {
        match self.stored().zip(self.found(store)) {
            Some((stored, found)) if stored.path != found.path => Ok(()),
            Some((stored, found)) if stored.disk != found.disk => Err(DeviceError::OtherDisk {
                path: stored.path,
                expected: stored.disk,
                found: found.disk,
            }),
            Some((stored, found))
                if found.identifiers.is_empty() && !stored.identifiers.is_empty() =>
            {
                Err(DeviceError::OtherDisk {
                    path: stored.path,
                    expected: format!("serial {}", stored.identifiers.join(", naa.")),
                    found: format!("a disk without the sidecar file {}", store.path().display()),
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
        let state = store.load().ok()?;
        let naa = state
            .as_ref()
            .map(|state| format!("{:032x}", u128::from_be_bytes(state.naa)));
        let disk = match &naa {
            _ if !self.is_image => store.path().file_stem()?.to_string_lossy().into_owned(),
            _ if !self.path.exists() => return None,
            Some(naa) => format!("naa.{naa}"),
            None => "an image without a sidecar file".to_owned(),
        };
        Some(Record {
            path: self.path.clone(),
            disk,
            identifiers: state
                .map(|state| state.serial)
                .into_iter()
                .chain(naa)
                .collect(),
        })
    }

    fn stored(&self) -> Option<Record> {
        serde_json::from_slice(&Files.read(&self.file).ok()??).ok()
    }
}
