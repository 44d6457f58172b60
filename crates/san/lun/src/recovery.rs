//! Rebuilds the state of an image or disk that has no sidecar file: its key and its snapshots. All functions block.

use std::path::Path;

use disk::beside::{KeyRecord, Sample};
use disk::folder::{Folder, LocalFolder};
use disk::{Backing, Beside, DeviceError, Key};
use san_config::Device;

use crate::error::chain;
use crate::snapshot::Catalogue;

/// A state with a new identity. Fails if the data is known to be encrypted with another key than `key`.
pub(crate) fn new_state(
    device: &Device,
    key: Option<&Key>,
    sidecar: &Path,
    data_dir: &Path,
) -> Result<Beside, String> {
    let mut state = Beside::generate().map_err(|error| chain(&error))?;
    let (Backing::Image { path, .. } | Backing::Block { path, .. }) = &device.backing else {
        return Ok(state);
    };
    let record = KeyRecord::find(device, sidecar, data_dir);
    if key.is_some() || record.is_some() {
        let sample = Sample::of(path).map_err(|error| chain(&error))?;
        if sample.fits(key, record.as_ref()) {
            state.key_check = key.filter(|_| !sample.is_blank()).map(Key::check);
        } else if let Some(record) = record.as_ref().filter(|it| !sample.fits(None, Some(it))) {
            let remedy = match key {
                Some(_) => "Restore its key from a configuration backup",
                None => "Add it with --encrypt to use its stored key",
            };
            return Err(format!(
                "{} belonged to an encrypted device, and its sidecar file is missing. {remedy}. If the data is no \
                 longer encrypted, delete {} and add it without --encrypt",
                path.display(),
                record.path(data_dir).display()
            ));
        }
    }
    let folder = LocalFolder::beside(sidecar);
    let fits = |file: &Path| {
        Ok(Sample::of(file)
            .map_err(std::io::Error::other)?
            .fits(key, record.as_ref()))
    };
    let catalogue = Catalogue::from_files(&folder, fits).map_err(|error| {
        format!(
            "cannot read the snapshots in {}: {}",
            folder.path().display(),
            chain(&error)
        )
    })?;
    if !catalogue.is_empty() {
        state.snapshots = Some(serde_json::to_value(catalogue).map_err(|error| chain(&error))?);
    }
    Ok(state)
}

/// The name of the key that encrypts a device's data or, if the device is blank, its snapshots.
///
/// Unless the user asked to `encrypt`, only the contents count: another file may have replaced the recorded one.
///
/// # Errors
/// The data cannot be read.
pub fn find_key<'a>(
    device: &Device,
    keys: &[(&'a str, Key)],
    encrypt: bool,
    sidecar: &Path,
    data_dir: &Path,
) -> Result<Option<&'a str>, DeviceError> {
    let Some(path) = device.backing.path().filter(|_| !keys.is_empty()) else {
        return Ok(None);
    };
    let (mut sample, folder) = (Sample::of(path)?, LocalFolder::beside(sidecar));
    // Opening the device reports an unreadable directory.
    let snapshots = Catalogue::from_files(&folder, |_| Ok(encrypt)).unwrap_or_default();
    let mut files = snapshots.files().rev();
    while sample.is_blank() {
        let Some(file) = files.next() else {
            return Ok(None);
        };
        sample = Sample::of(&folder.path().join(file))?;
    }
    let recorded = || {
        let record = KeyRecord::find(device, sidecar, data_dir).filter(|_| encrypt)?;
        keys.iter()
            .find(|(_, key)| sample.fits(Some(key), Some(&record)))
    };
    let proven = keys.iter().find(|(_, key)| sample.proves(key));
    Ok(proven.or_else(recorded).map(|(name, _)| *name))
}
