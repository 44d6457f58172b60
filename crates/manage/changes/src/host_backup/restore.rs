//! Restores a host backup into the data directory of a stopped service.
//!
//! The configuration is built and checked in `restore.new`. Renaming that directory commits it. Its
//! entries are then moved into place; after a crash, the next start does that. Replaced files are kept.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use api::{Code, Problem};
use atomic_file::{FileSystem, Os};
use auth::Caller;
use base64::prelude::{BASE64_STANDARD, Engine};
use iscsi_target::provision;
use san_config::Backing;
use secrecy::ExposeSecret;
use settings::backup::BackupError;
use settings::{Document, Secrets, Store};

use super::{HostBackup, failed, is_saved, list, problem};
use crate::data_dir::DataDir;
use crate::errors;

const STAGING: &str = "restore.new";
const COMMITTED: &str = "restore.committed";

/// Directories that are replaced as a whole.
const REPLACED: [&str; 4] = ["secrets", "people", "trust", "settings"];

/// Restores a backup and returns notes for the administrator.
pub fn restore(data_dir: &Path, backup: &HostBackup) -> Result<Vec<String>, Problem> {
    let dir = DataDir::make(data_dir)?;
    let _lock = dir.lock().map_err(|problem| match problem.code {
        Code::InUse => Problem::new(
            Code::InUse,
            "cannot restore the host while its service is running",
        )
        .next("stop sanctumd, then repeat the command"),
        _ => problem,
    })?;
    finish_restore(&dir)?;
    let staging = dir.path().join(STAGING);
    remove(&staging)?;
    let mut notes = stage(&dir, &staging, backup).inspect_err(|_| {
        // The next restore removes a leftover.
        let _ = remove(&staging);
    })?;
    rename(&staging, &dir.path().join(COMMITTED))?;
    if let Some(kept) = finish_restore(&dir)? {
        notes.push(format!(
            "the replaced settings, secrets and users are in {}; delete that directory when the host works",
            kept.display()
        ));
    }
    Ok(notes)
}

/// Completes a committed restore, if there is one. Returns the directory of the replaced files. The caller holds
/// the data directory's lock.
pub fn finish_restore(dir: &DataDir) -> Result<Option<PathBuf>, Problem> {
    let (root, source) = (dir.path(), dir.path().join(COMMITTED));
    if !source.exists() {
        return Ok(None);
    }
    let mut places = (1..u32::MAX).map(|number| root.join(format!("before-restore-{number}")));
    let kept = places.find(|place| !place.exists()).unwrap_or_default();
    let mut names = list(&source, "devices")?;
    names.extend(list(&source, "branch")?);
    names.extend(["certificate.json", "health-mutes.json"].map(str::to_owned));
    names.extend(REPLACED.map(str::to_owned));
    for name in names.iter().filter(|name| source.join(name).exists()) {
        if root.join(name).exists() {
            rename(&root.join(name), &kept.join(name))?;
        }
        rename(&source.join(name), &root.join(name))?;
    }
    remove(&source)?;
    Ok(kept.exists().then_some(kept))
}

fn stage(dir: &DataDir, staging: &Path, backup: &HostBackup) -> Result<Vec<String>, Problem> {
    for name in REPLACED {
        create(&staging.join(name))?;
    }
    for (name, content) in &backup.files {
        let content = BASE64_STANDARD.decode(content.expose()).ok();
        let content = content.filter(|_| is_saved(name));
        let content = content.ok_or_else(|| problem(&BackupError::Malformed))?;
        // An existing sidecar file has newer reservations and epochs. A pin belongs to the settings.
        let is_sidecar = name.starts_with("devices/") && !name.starts_with("devices/pin-");
        if is_sidecar && dir.path().join(name).exists() {
            continue;
        }
        let path = staging.join(name);
        create(path.parent().unwrap_or(staging))?;
        atomic_file::write(&path, &content)
            .map_err(|error| failed("write", &path)(error.source))?;
    }
    keep_memberships(dir.path(), staging)?;
    let saved = settings::parse(backup.settings.as_bytes());
    let saved = saved.map_err(|problems| errors::settings_refused(&errors::places(&problems)))?;
    let mut document = saved.clone();
    let mut notes = fit_images(&mut document);
    notes.extend(dropped_devices(dir.path(), &document));
    let secrets = keep_device_keys(dir.path(), staging, &document, &mut notes)?;
    let store = Store::open(staging).map_err(|error| tasks::internal(&error))?;
    let check = |document: &Document| crate::check(document, &|name| secrets.contains(name));
    let plan = match document == saved {
        true => store.propose_text(backup.settings.as_bytes(), &check),
        false => store.propose(document, &check),
    };
    let plan = plan.map_err(|error| errors::propose(&error))?;
    let committed = store.commit(plan, &Caller::this_user(), "restore a backup");
    committed.map_err(|error| errors::commit(&error))?;
    Ok(notes)
}

/// A host that still has the backup's key keeps its current certificates. A cluster member must not change its key.
fn keep_memberships(root: &Path, staging: &Path) -> Result<(), Problem> {
    let identity = |root: &Path| {
        let directory = root.join("trust");
        directory
            .join("host.key")
            .exists()
            .then(|| trust::Trust::open(&directory).ok())?
    };
    let Some(current) = identity(root) else {
        return Ok(());
    };
    if identity(staging).is_some_and(|saved| saved.fingerprint() == current.fingerprint()) {
        return remove(&staging.join("trust"));
    }
    if current.memberships().is_empty() {
        return Ok(());
    }
    let what =
        "cannot restore the host: it belongs to a cluster, and the backup has a different host key";
    Err(Problem::new(Code::Refused, what).next(
        "nothing was changed; use a backup of this host, or restore into an empty data directory",
    ))
}

/// The staged secrets, with the host's current encryption keys: data may have been written with them since the backup.
/// Of two keys with one name, the key that opens the device gets the name.
fn keep_device_keys(
    root: &Path,
    staging: &Path,
    document: &Document,
    notes: &mut Vec<String>,
) -> Result<Secrets, Problem> {
    let mut secrets = Secrets::load(staging).map_err(|error| errors::secrets(&error))?;
    // A damaged secrets file is a reason to restore, and is kept with the other replaced files.
    let Some(Ok(current)) = root.join("secrets").exists().then(|| Secrets::load(root)) else {
        return Ok(secrets);
    };
    let (is_same_host, mut keys) = (!staging.join("trust").exists(), Vec::new());
    for (name, key) in current
        .iter()
        .filter(|(_, key)| provision::is_key(key.expose_secret()))
    {
        let Some(saved) = secrets
            .get(name)
            .filter(|saved| saved.expose_secret() != key.expose_secret())
        else {
            keys.push((name.to_owned(), key.clone()));
            continue;
        };
        let only = crate::handed_over(std::iter::once((name, key)));
        let opens = document.iscsi.devices.iter().any(|device| {
            device.encryption.as_deref() == Some(name)
                && matches!(provision::key_of(device, &only, root), Ok(Some(_)))
        });
        let (used, other) = if opens { (key, saved) } else { (saved, key) };
        keys.push((name.to_owned(), used.clone()));
        // A key that this host has destroyed, as in a cryptographic erase, does not return.
        if !(opens && is_same_host) {
            let mut names = (1..u32::MAX).map(|number| format!("{name}.other-{number}"));
            let spare = names
                .find(|one| !secrets.contains(one) && !current.contains(one))
                .unwrap_or_default();
            notes.push(format!("the host and the backup have different keys named {name}; the unused key is kept as {spare}"));
            keys.push((spare, other.clone()));
        }
    }
    secrets
        .set_all(keys)
        .map_err(|error| errors::secrets(&error))?;
    Ok(secrets)
}

/// A note for each device of the current settings that the backup lacks.
fn dropped_devices(root: &Path, restored: &Document) -> Vec<String> {
    let text = fs::read(root.join("settings/current.toml")).unwrap_or_default();
    let current = settings::parse(&text).unwrap_or_default();
    let note = |device: &san_config::Device| {
        let (name, path) = (&device.name, device.backing.path()?);
        let stays = restored
            .iscsi
            .devices
            .iter()
            .any(|one| one.backing.path() == Some(path));
        (!stays).then(|| {
            format!(
                "device {name} is not in the backup and is no longer served; its data stays in {}",
                path.display()
            )
        })
    };
    current.iscsi.devices.iter().filter_map(note).collect()
}

/// Keeps the size of images that have grown since the backup. Returns a note for each grown or missing image.
fn fit_images(document: &mut Document) -> Vec<String> {
    let mut notes = Vec::new();
    for device in &mut document.iscsi.devices {
        let Backing::Image {
            path,
            size,
            block_size,
            ..
        } = &mut device.backing
        else {
            continue;
        };
        let name = &device.name;
        match provision::image_size(path) {
            Ok(found) if found > *size && found.is_multiple_of(u64::from(*block_size)) => {
                *size = found;
                notes.push(format!("device {name} has grown since the backup, and keeps its size of {found} bytes"));
            }
            Ok(_) => {}
            Err(_) => notes.push(format!(
                "device {name} stays offline: {} is missing or not accessible. Put the image and its sidecar file \
                 back and repeat the restore, or delete the device",
                path.display()
            )),
        }
    }
    notes
}

/// Creates a private directory and its parents durably.
fn create(path: &Path) -> Result<(), Problem> {
    if path.exists() {
        return Ok(());
    }
    let parent = path.parent().unwrap_or(path);
    create(parent)?;
    let created = DirBuilder::new().mode(0o700).create(path);
    created
        .and_then(|()| Os.sync_directory(parent))
        .map_err(failed("create", path))
}

fn rename(from: &Path, to: &Path) -> Result<(), Problem> {
    let parent = to.parent().unwrap_or(to);
    create(parent)?;
    fs::rename(from, to)
        .and_then(|()| Os.sync_directory(parent))
        .and_then(|()| Os.sync_directory(from.parent().unwrap_or(from)))
        .map_err(failed("move", from))
}

fn remove(path: &Path) -> Result<(), Problem> {
    match path.exists() {
        true => fs::remove_dir_all(path).map_err(failed("remove", path)),
        false => Ok(()),
    }
}
