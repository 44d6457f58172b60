//! Tracks image files that are being deleted after their device was removed.
//!
//! A deletion may take any time, and changes do not wait for it. Two rules protect a new device at the same path:
//!
//! - `Removals::hold` blocks the path until the deletion ends, because the sidecar file is deleted last.
//! - The image is deleted only if it is the same file that the device had open ([`provision::remove_image`]).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::{Code, Problem};
use iscsi_target::provision::{self, FileId, ProvisionError};
use parking_lot::Mutex;

use crate::limits;

/// All of them. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Removals(Arc<Mutex<Vec<Places>>>);

/// One. Over when it is dropped.
#[derive(Debug)]
pub struct Removal {
    all: Removals,
    path: PathBuf,
    file: FileId,
    places: Places,
}

/// Where a path is and where it leads to, neither through a link.
type Places = [PathBuf; 2];

impl Removals {
    /// Begins a deletion; no device in force uses the file from here on. Looks at the disk.
    ///
    /// # Errors
    /// So many are under way that no more threads are left to disks that do not answer.
    pub fn begin(&self, path: PathBuf, file: FileId) -> Result<Removal, Problem> {
        let places = places(&path);
        let mut all = self.0.lock();
        if all.len() >= limits::REMOVALS_MAX {
            let what = format!("too many files ({}) are already being deleted", all.len());
            return Err(Problem::new(Code::Busy, what).next(
                "try again later; if the error persists, check the system log for disk errors",
            ));
        }
        all.push(places.clone());
        drop(all);
        Ok(Removal {
            all: self.clone(),
            path,
            file,
            places,
        })
    }

    /// Whether what is at a path is being deleted. Looks at the disk where anything is.
    pub(crate) fn hold(&self, path: &Path) -> bool {
        if self.0.lock().is_empty() {
            return false;
        }
        let places = places(path);
        let all = self.0.lock();
        all.iter().flatten().any(|removed| places.contains(removed))
    }
}

impl Removal {
    /// Path of the image.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Removes the image and what lies beside it. Waits for the disk.
    pub fn finish(self) -> Result<(), ProvisionError> {
        provision::remove_image(&self.path, self.file)
    }
}

impl Drop for Removal {
    fn drop(&mut self) {
        let mut all = self.all.0.lock();
        if let Some(at) = all.iter().position(|places| *places == self.places) {
            all.swap_remove(at);
        }
    }
}

fn places(path: &Path) -> Places {
    let in_its_directory = || {
        let parent = path.parent()?.canonicalize().ok()?;
        Some(parent.join(path.file_name()?))
    };
    let own = in_its_directory().unwrap_or_else(|| path.to_owned());
    let real = path.canonicalize().unwrap_or_else(|_| own.clone());
    [own, real]
}
