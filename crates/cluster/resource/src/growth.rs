//! Grows a role's file system when its disk has grown.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster::Place;
use cluster::events::{Code, Note};
use parking_lot::Mutex;

use crate::host::Notes;
use crate::tool::Tool;
use crate::{Trouble, limits};

/// Unit of the sizes in sysfs, in bytes.
const SECTOR: u64 = 512;

/// The sizes of disk and device at the last attempt for each mounted file system.
#[derive(Debug, Default)]
pub(crate) struct Growth(Mutex<BTreeMap<Place, (u64, u64)>>);

/// A mounted file system.
#[derive(Debug)]
pub(crate) struct Mounted {
    pub(crate) disk: PathBuf,
    /// The disk, or its only partition.
    pub(crate) device: PathBuf,
    pub(crate) at: PathBuf,
    pub(crate) is_xfs: bool,
}

impl Growth {
    /// Starts to grow the file system at the first call and after each change of size. The disk may have grown
    /// while the role was stopped.
    pub(crate) fn check(&self, place: &Place, mounted: Mounted, notes: &Arc<Notes>) {
        let Some(sizes) = sysfs(&mounted.disk, "size").zip(sysfs(&mounted.device, "size")) else {
            return;
        };
        if self.0.lock().insert(place.clone(), sizes) == Some(sizes) {
            return;
        }
        let (role, notes) = (place.role.clone(), Arc::clone(notes));
        // It may take longer than a check of the resource may.
        boxed::spawn(async move {
            let at = mounted.at.display();
            let unused = sysfs(&mounted.device, "start")
                .map_or(0, |start| sizes.0.saturating_sub(start + sizes.1));
            match mounted.grow().await {
                Ok(Some(bytes)) => notes.add(Note::new(
                    Code::FileSystemGrown,
                    &role,
                    &format!("{at} is now {} MiB", bytes >> 20),
                )),
                Ok(None) => {}
                Err(trouble) => notes.add(Note::new(
                    Code::FileSystemNotGrown,
                    &role,
                    &format!("{at}: {trouble}"),
                )),
            }
            if unused > limits::PARTITION_SLACK_BYTES {
                let disk = mounted.disk.display();
                let detail = format!(
                    "{at} is on a partition. Extend it on the role's owner with `growpart {disk} 1`"
                );
                notes.add(Note::new(Code::FileSystemNotGrown, &role, &detail));
            }
        });
    }

    pub(crate) fn forget(&self, place: &Place) {
        self.0.lock().remove(place);
    }
}

impl Mounted {
    /// Returns the new size if it changed. Both tools leave a file system alone that fills its device.
    async fn grow(&self) -> Result<Option<u64>, Trouble> {
        let Some(before) = self.bytes().await else {
            return Ok(None);
        };
        let tool = match self.is_xfs {
            true => Tool::new("xfs_growfs", "xfsprogs")?.arg("-d").arg(&self.at),
            false => Tool::new("resize2fs", "e2fsprogs")?.arg(&self.device),
        };
        let said = tool.status(limits::GROW_TIME_MAX).await?;
        match self.bytes().await {
            // The role has stopped meanwhile.
            None => Ok(None),
            Some(after) => said.good().map(|_| (after > before).then_some(after)),
        }
    }

    /// The size of the file system; `None` if it is not mounted any more.
    async fn bytes(&self) -> Option<u64> {
        let (at, device) = (self.at.clone(), self.device.clone());
        let size = move || {
            let is_mounted =
                rustix::fs::stat(&at).ok()?.st_dev == rustix::fs::stat(&device).ok()?.st_rdev;
            let system = rustix::fs::statvfs(&at).ok().filter(|_| is_mounted)?;
            Some(system.f_blocks.saturating_mul(system.f_frsize))
        };
        boxed::spawn_blocking(size).await.ok()?
    }
}

/// An attribute of a block device that counts sectors, in bytes.
fn sysfs(device: &Path, attribute: &str) -> Option<u64> {
    let path = Path::new("/sys/class/block")
        .join(device.file_name()?)
        .join(attribute);
    fs::read_to_string(path)
        .ok()?
        .trim()
        .parse::<u64>()
        .ok()?
        .checked_mul(SECTOR)
}
