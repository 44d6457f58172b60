//! What the kernel knows of a disk's partitions.
//!
//! Kernels without support for a kind of table (GPT among them) do not find its partitions by
//! themselves; `partx` reads the table and tells them.

use std::path::{Path, PathBuf};

use super::{Disk, Known, LookError, look};
use crate::limits;
use crate::tool::{Tool, ToolError};
use crate::until::until;

/// Tells the kernel of the partitions that a disk's table has, where it has one.
///
/// # Errors
/// The tool failed: a partition that goes or changes is in use.
pub fn rescan_partitions(disk: &Disk) -> Result<(), ToolError> {
    if disk.contents.table.is_none() {
        return Ok(());
    }
    update(&disk.path)
}

/// As [`rescan_partitions`], and looks again.
///
/// # Errors
/// The disk is gone, or the tool failed.
pub fn settle_partitions(name: &str, known: &[Known]) -> Result<Disk, LookError> {
    let disk = look(name, known)?;
    if disk.contents.table.is_none() {
        return Ok(disk);
    }
    rescan_partitions(&disk).map_err(|source| LookError::Tool {
        disk: name.to_owned(),
        source,
    })?;
    look(name, known)
}

pub(crate) fn update(path: &Path) -> Result<(), ToolError> {
    let partx = Tool::new("partx", "util-linux");
    let told = partx.arg("--update").arg(path).run(limits::CHANGE_TIME_MAX);
    told.map(drop)
}

/// Makes the kernel forget all partitions of a disk.
pub(crate) fn forget(disk: &Disk) -> Result<(), ToolError> {
    if disk.partitions.is_empty() {
        return Ok(());
    }
    let partx = Tool::new("partx", "util-linux");
    let told = partx
        .arg("--delete")
        .arg(&disk.path)
        .run(limits::CHANGE_TIME_MAX);
    told.map(drop)
}

/// Waits until the kernel shows the first partition with its node; its name.
pub(crate) fn first_partition(disk: &Disk) -> Option<(String, PathBuf)> {
    until(limits::PARTITION_TIME_MAX, || {
        let dir = Path::new("/sys/block").join(&disk.name);
        let entries = std::fs::read_dir(&dir).ok()?;
        entries.flatten().find_map(|entry| {
            let number = std::fs::read_to_string(entry.path().join("partition"));
            let name = entry.file_name().to_string_lossy().into_owned();
            let node = Path::new("/dev").join(name.replace('!', "/"));
            let first = number.is_ok_and(|number| number.trim() == "1") && node.exists();
            first.then_some((name, node))
        })
    })
}
