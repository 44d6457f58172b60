//! Free space for snapshots: the warning, the refusal and the reserve file.
//!
//! Deleting a snapshot first saves the catalogue, which needs space. A preallocated reserve file provides it on a full
//! file system. The reserve is released in parts, because initiators' writes compete for the freed space.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use disk::folder::{Folder, LocalFolder};
use lun::LogicalUnit;
use rustix::fs::{FallocateFlags, Mode, OFlags};
use san_config::snapshot::{
    FREE_PERCENT_MIN, FREE_PERCENT_WARNING, SnapshotInfo, SnapshotMethod, SnapshotSpace,
};
use user_text::size::show;

use super::error::{ErrorKind, Result, SnapshotError, refuse};
use crate::limits::{SNAPSHOT_CHECK_MAX, SNAPSHOT_RESERVE_BYTES, SNAPSHOT_WAIT_MAX};
use crate::service::Service;

const RESERVE_PARTS: u64 = 8;
const PART_BYTES: u64 = SNAPSHOT_RESERVE_BYTES / RESERVE_PARTS;
/// Free space, in percent, from which a later shortage raises the warning again.
const FREE_PERCENT_RECOVERED: u64 = FREE_PERCENT_WARNING + 2;

/// The last measurement for a device.
#[derive(Debug)]
pub(crate) struct Measured {
    space: SnapshotSpace,
    warned: bool,
}

impl Service {
    /// The last measured space for a device that has snapshots. Does no I/O.
    pub fn snapshot_space(&self, device: &str) -> Option<SnapshotSpace> {
        Some(self.inner.space.snapshots.lock().get(device)?.space)
    }

    /// Checks for lost snapshot files and measures free space. Waits at most [`SNAPSHOT_WAIT_MAX`].
    pub async fn refresh_snapshots(&self) {
        self.look_at_space(None, SNAPSHOT_WAIT_MAX).await;
    }

    /// The same check for callers that delete snapshots because others exist.
    ///
    /// # Errors
    /// A file system does not respond within [`SNAPSHOT_CHECK_MAX`].
    pub async fn check_snapshot_files(&self, devices: &[String]) -> Result<()> {
        if self.look_at_space(Some(devices), SNAPSHOT_CHECK_MAX).await {
            return Ok(());
        }
        let message = format!(
            "cannot check the snapshots of {}: the file system does not respond",
            devices.join(", ")
        );
        refuse(ErrorKind::Busy, message)
    }

    /// Stores a measurement, and warns once for each shortage.
    pub(crate) async fn record_snapshot_space(
        &self,
        unit: &Arc<LogicalUnit>,
        space: SnapshotSpace,
    ) {
        let is_new = {
            let mut all = self.inner.space.snapshots.lock();
            let before = all.get(&unit.name).is_some_and(|last| last.warned);
            let warned = space.is_below(if before {
                FREE_PERCENT_RECOVERED
            } else {
                FREE_PERCENT_WARNING
            });
            all.insert(unit.name.clone(), Measured { space, warned });
            warned && !before
        };
        // Writes to a block device do not depend on this space.
        if is_new && unit.file().is_some() {
            self.warn_of_space(unit, space.free).await;
        }
    }
}

/// The periodic check of a device with snapshots: finds lost files, refills the reserve and measures. Blocks.
pub(crate) fn inspect(unit: &LogicalUnit) -> Option<SnapshotSpace> {
    if !super::has_any(unit) || unit.shared.is_some() {
        return None;
    }
    unit.snapshots.recheck();
    unit.disk()?;
    let space = measure(unit.snapshots.directory()).ok()?;
    if !space.is_below(FREE_PERCENT_MIN) && space.free > SNAPSHOT_RESERVE_BYTES {
        if let Err(error) = fill_reserve(unit.snapshots.directory()) {
            tracing::debug!(device = %unit.name, %error, "cannot allocate the snapshot reserve file");
        }
        // The last snapshot may have been deleted meanwhile.
        remove_unneeded_reserve(unit);
    }
    Some(space)
}

/// The space that a new image from a snapshot needs. Blocks.
pub(super) fn copied_bytes(snapshot: &SnapshotInfo) -> u64 {
    if snapshot.method != SnapshotMethod::Copy {
        return 0;
    }
    let used = snapshot.path.metadata().map(|file| file.blocks() * 512);
    used.unwrap_or(u64::MAX).min(snapshot.size)
}

/// The space in the file system of `path`, which need not exist yet. Blocks.
pub(super) fn measure(path: &Path) -> Result<SnapshotSpace> {
    match path
        .ancestors()
        .take(2)
        .find_map(|path| rustix::fs::statvfs(path).ok())
    {
        Some(system) => Ok(SnapshotSpace {
            free: system.f_bavail.saturating_mul(system.f_frsize),
            total: system.f_blocks.saturating_mul(system.f_frsize),
        }),
        None => refuse(
            ErrorKind::Failed,
            format!("cannot read the free space for {}", path.display()),
        ),
    }
}

/// Refuses `action` if less than the minimum is free, or would be after copying `bytes` to `path`.
pub(super) fn check(action: &str, path: &Path, space: SnapshotSpace, bytes: u64) -> Result<()> {
    let after = SnapshotSpace {
        free: space.free.saturating_sub(bytes),
        ..space
    };
    if !after.is_below(FREE_PERCENT_MIN) {
        return Ok(());
    }
    let copy = match bytes {
        0 => String::new(),
        _ => format!("the copy needs {}, ", show(bytes)),
    };
    let message = format!(
        "cannot {action}: {copy}the file system of {} has {} of {} free, and {FREE_PERCENT_MIN} % must stay free; \
         delete snapshots or free other space",
        path.display(),
        show(space.free),
        show(space.total),
    );
    refuse(ErrorKind::LowSpace, message)
}

/// Runs a catalogue update, and repeats it with more of the reserve released while it lacks space. Blocks.
pub(super) fn with_reserve<T, E: Into<SnapshotError>>(
    unit: &LogicalUnit,
    update: impl Fn() -> std::result::Result<T, E>,
) -> Result<T> {
    let mut result = update().map_err(E::into);
    for _ in 0..RESERVE_PARTS {
        if !result
            .as_ref()
            .is_err_and(|error| error.kind == ErrorKind::LowSpace)
            || release_part(unit.snapshots.directory()).is_err()
        {
            break;
        }
        result = update().map_err(E::into);
    }
    result
}

/// Removes the reserve after the last snapshot. Blocks.
pub(super) fn remove_unneeded_reserve(unit: &LogicalUnit) {
    if !super::has_any(unit) {
        let _ = std::fs::remove_file(reserve_path(unit.snapshots.directory()));
    }
}

/// Releases a part of the reserve on a full file system, because opening a device may save its sidecar file. Blocks.
pub(crate) fn make_room_for(sidecar: &Path) {
    let folder = LocalFolder::beside(sidecar);
    if folder.free().is_ok_and(|free| free < PART_BYTES / 2) {
        let _ = release_part(folder.path());
    }
}

fn reserve_path(directory: &Path) -> PathBuf {
    directory.join("reserve")
}

fn open_reserve(directory: &Path, flags: OFlags) -> io::Result<File> {
    let flags = flags | OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(rustix::fs::open(reserve_path(directory), flags, Mode::RUSR | Mode::WUSR)?.into())
}

/// Allocates each missing part separately, because btrfs frees only whole extents.
fn fill_reserve(directory: &Path) -> io::Result<()> {
    let file = open_reserve(directory, OFlags::CREATE)?;
    for part in file.metadata()?.len() / PART_BYTES..RESERVE_PARTS {
        rustix::fs::fallocate(
            &file,
            FallocateFlags::empty(),
            part * PART_BYTES,
            PART_BYTES,
        )?;
    }
    Ok(())
}

fn release_part(directory: &Path) -> io::Result<()> {
    let file = open_reserve(directory, OFlags::empty())?;
    file.set_len(file.metadata()?.len().saturating_sub(PART_BYTES))?;
    // ext4 and btrfs reuse freed blocks only after a commit.
    file.sync_all()
}
