//! Rebuilds the state of an image or disk that has no sidecar file: its key, fencing and snapshots. All functions block.

use std::collections::HashSet;
use std::path::Path;

use disk::beside::{Copies, KeyRecord, Sample};
use disk::folder::{Folder, LocalFolder};
use disk::{Backing, Beside, BesideStore, DeviceError, Key};
use san_config::Device;

use crate::error::chain;
use crate::snapshot::Catalogue;
use crate::store::{catalogue, mirror};

/// A state with a new identity. Fails if the data may be encrypted with another key than `key`.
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
    } else if !device.force_raw {
        refuse_possible_copy(path, data_dir)?;
    }
    let folder = LocalFolder::beside(sidecar);
    let fits = |file: &Path| {
        Ok(Sample::of(file)
            .map_err(std::io::Error::other)?
            .fits(key, record.as_ref()))
    };
    let mut catalogue = Catalogue::from_files(&folder, fits).map_err(|error| {
        format!(
            "cannot read the snapshots in {}: {}",
            folder.path().display(),
            chain(&error)
        )
    })?;
    let naa = device.naa.map(|naa| naa.0);
    let stored = Copies::of(path, sidecar, data_dir);
    let copies = stored.find(naa);
    for saved in copies
        .iter()
        .rev()
        .filter_map(|copy| catalogue::of(&copy.record.state))
    {
        catalogue.restore_details(&saved);
    }
    let own = copies.iter().find(|copy| copy.same_storage);
    let identities = naa.into_iter().chain(own.map(|copy| copy.record.state.naa));
    if let Some(newest) = identities.flat_map(|naa| stored.of_lun(naa)).next() {
        mirror::inherit(&mut state, &newest.record.state);
    }
    if !catalogue.is_empty() {
        state.snapshots = Some(serde_json::to_value(catalogue).map_err(|error| chain(&error))?);
    }
    Ok(state)
}

/// Nothing distinguishes random data from its ciphertext, so the administrator must decide.
fn refuse_possible_copy(path: &Path, data_dir: &Path) -> Result<(), String> {
    if KeyRecord::may_be_copied_to(path, data_dir)
        && Sample::of(path).map_err(|error| chain(&error))?.is_random()
    {
        return Err(format!(
            "{} has no sidecar file and its data looks random, so it may be a copy of an encrypted device. If it is, copy \
             that device's sidecar file too, or add it with --encrypt and that device's --naa. Otherwise use --force-raw \
             (in the settings: force_raw = true)",
            path.display()
        ));
    }
    Ok(())
}

/// Adds the snapshot files that are missing from `state`, if the host has no copy of the sidecar file.
/// Returns `true` if the state changed.
pub(crate) fn adopt_snapshots(
    device: &Device,
    key: Option<&Key>,
    state: &mut Beside,
    data_dir: &Path,
) -> bool {
    let Ok(store) = BesideStore::for_device(&device.backing, &device.name, data_dir) else {
        return false;
    };
    let has_copy = |path| {
        !Copies::of(path, store.path(), data_dir)
            .of_lun(state.naa)
            .is_empty()
    };
    if device.backing.path().is_none_or(has_copy) {
        return false;
    }
    let folder = LocalFolder::beside(store.path());
    let listed: HashSet<_> = catalogue::of(state)
        .unwrap_or_default()
        .files()
        .map(|file| folder.path().join(file))
        .collect();
    let is_missing = |file: &Path| {
        if listed.contains(file) {
            return Ok(false);
        }
        let sample = Sample::of(file).map_err(std::io::Error::other)?;
        let record = KeyRecord::find(device, store.path(), data_dir);
        Ok(sample.fits(key, record.as_ref()) || record.is_none() && sample.is_random())
    };
    match Catalogue::from_files(&folder, is_missing) {
        Ok(newer) => catalogue::merge(state, newer, store.path()),
        Err(error) => {
            tracing::warn!(device = %device.name, %error, "cannot look for unlisted snapshots");
            false
        }
    }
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
    while sample.is_empty()
        && let Some(file) = files.next()
    {
        let older = Sample::of(&folder.path().join(file))?;
        if !older.is_blank() {
            sample = older;
        }
    }
    if sample.is_blank() {
        return Ok(None);
    }
    let recorded = || {
        let record = KeyRecord::find(device, sidecar, data_dir).filter(|_| encrypt)?;
        keys.iter()
            .find(|(_, key)| sample.fits(Some(key), Some(&record)))
    };
    let proven = keys.iter().find(|(_, key)| sample.proves(key));
    Ok(proven.or_else(recorded).map(|(name, _)| *name))
}
