//! What a task stores before its last step, so that a restarted service can tell its outcome.

use std::fs::Metadata;
use std::ops::RangeInclusive;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::SystemTime;

use api::Result;
use changes::Admin;
use iscsi_target::Service;
use iscsi_target::provision::{FileId, ImageObserver};
use iscsi_target::snapshot::Progress;
use jiff::Timestamp;
use san_config::{Backing, Device};
use serde::{Deserialize, Serialize};
use tasks::Running;
use tokio::runtime::Handle;

use crate::limits;

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Goal {
    /// Only the report of the task is left.
    Finished,
    /// Never reached: the task is writing this storage. An RBD image is reported, because another host may use it.
    Copying(Backing),
    /// The settings have a device with this name and storage.
    Device(String, Backing),
    /// This device has the other RBD image. If so, its previous image gets a new identity.
    Replaced(Box<Device>, Backing),
    /// The settings have a device with this name and new image. If they do not, the image is deleted.
    NewImage(String, Image),
    /// The settings lack this device. If so, its image file and its key are deleted.
    NoDevice(Box<Device>, Option<Image>),
    /// Each device has this snapshot.
    Snapshot { devices: Vec<String>, name: String },
    /// A rollback: the device, the snapshot, whether it has begun, and the device's rollback count at that time.
    RollBack(String, String, bool, #[serde(default)] u64),
    /// This repository has a backup of each device, from a time within the range of milliseconds. The earlier backups
    /// with these IDs do not count.
    Backup(String, Vec<String>, RangeInclusive<i64>, Vec<String>),
    /// This repository lacks the backups with these IDs. The next prune frees any space that is left.
    NoBackups(String, Vec<String>),
    /// This repository had a known fault, and now has none.
    Repaired(String),
    /// A pool has these volumes.
    Volumes { pool: String, ids: Vec<String> },
}

/// Makes the new image of `device` the goal of a task, before the file gets its name.
pub(crate) fn new_image(running: &Running, device: &str) -> ImageObserver {
    let (running, device, runtime) = (running.clone(), device.to_owned(), Handle::current());
    ImageObserver::new(move |path, file| {
        let goal = Goal::NewImage(device.clone(), Image::of(path, Some(file)));
        runtime.block_on(running.set_goal(&goal));
    })
}

/// The goal of deleting a device with its data. Another file at the device's path is not part of it. Blocks.
pub(crate) fn no_device(admin: &Admin, device: Device) -> Result<Goal> {
    let (Backing::Image { path, .. }, Some(own)) =
        (&device.backing, admin.san().file_of(&device.name))
    else {
        return Ok(Goal::NoDevice(device.into(), None));
    };
    let image = admin.paths().look(path, move |path| {
        let mut image = Image::of(path, path.metadata().ok().as_ref());
        // Closing the device may still write to the file.
        let now = SystemTime::UNIX_EPOCH + Timestamp::now().as_duration().unsigned_abs();
        image.written_until = Some(now + limits::DELETE_WRITE_SLACK);
        image.directory = directory_of(path);
        (FileId::at(path).ok() == Some(own)).then_some(image)
    })?;
    Ok(Goal::NoDevice(device.into(), image))
}

/// Makes a rollback the goal of a task, and returns its progress callback.
pub(crate) async fn rollback(
    running: &Running,
    san: &Service,
    device: &str,
    name: &str,
) -> Progress {
    let (running, san, runtime) = (running.clone(), san.clone(), Handle::current());
    let (device, name, count) = (
        device.to_owned(),
        name.to_owned(),
        san.rollback_count(device),
    );
    running
        .set_goal(&Goal::RollBack(device.clone(), name.clone(), false, count))
        .await;
    // The first report of an RBD rollback follows its record, and arrives on a blocking thread.
    let (is_rbd, is_stored) = (is_rbd(&san, &device), AtomicBool::new(false));
    Arc::new(move |done, total| {
        let has_begun = is_rbd || san.pending_rollback(&device).as_ref() == Some(&name);
        if has_begun && !is_stored.swap(true, Relaxed) {
            let count = san.rollback_count(&device);
            let goal = Goal::RollBack(device.clone(), name.clone(), true, count);
            runtime.block_on(running.set_goal(&goal));
        }
        running.progress(done, total)
    })
}

/// An image file that a restarted service may delete, unless it was replaced or written meanwhile.
#[derive(Clone, Deserialize, Serialize)]
pub(crate) struct Image {
    pub(crate) path: PathBuf,
    /// The inode number and creation time. Without them, the file is only reported.
    identity: Option<(u64, SystemTime)>,
    written_until: Option<SystemTime>,
    /// The inode number of its directory, if its sidecar file must go even after the image has.
    directory: Option<u64>,
}

impl Image {
    fn of(path: &Path, file: Option<&Metadata>) -> Self {
        Self {
            path: path.to_owned(),
            identity: file.and_then(|file| Some((file.ino(), file.created().ok()?))),
            written_until: file.and_then(|file| file.modified().ok()),
            directory: None,
        }
    }

    /// What to delete at the path, if anything. Blocks.
    pub(crate) fn remains(&self) -> Option<FileId> {
        let now = Self::of(&self.path, self.path.metadata().ok().as_ref());
        if self.directory.is_some() && !self.exists() {
            // No image has the ID of a directory, so only the sidecar file goes.
            return FileId::at(self.path.parent()?).ok();
        }
        let is_same = now.identity == Some(self.identity?);
        FileId::at(&self.path)
            .ok()
            .filter(|_| is_same && now.written_until <= self.written_until)
    }

    /// Whether the image may still exist, perhaps on a file system that is not mounted. Blocks.
    pub(crate) fn exists(&self) -> bool {
        let is_elsewhere = self.directory.is_some() && self.directory != directory_of(&self.path);
        is_elsewhere || self.path.try_exists().unwrap_or(true)
    }
}

fn directory_of(path: &Path) -> Option<u64> {
    Some(path.parent()?.metadata().ok()?.ino())
}

pub(crate) fn is_rbd(san: &Service, device: &str) -> bool {
    let config = san.config();
    config.device(device).is_some_and(|it| it.backing.is_rbd())
}

pub(crate) fn rbd_name(backing: &Backing) -> Option<String> {
    match backing {
        Backing::Rbd { pool, image, .. } => Some(format!("{pool}/{image}")),
        _ => None,
    }
}

pub(crate) fn rbd_note(backing: &Backing) -> Option<String> {
    rbd_name(backing).map(|it| format!("RBD image {it} or {it}.partial-* may be left over"))
}
