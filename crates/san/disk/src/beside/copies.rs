//! The host's copies of sidecar files, which replace a lost or outdated one. All functions block.
//!
//! A copy is `DATA_DIR/sidecars/NAA-STORAGE-LOCATION`, in the format of a sidecar file. `STORAGE` is a hash of the image's
//! inode and creation time, and `LOCATION` a hash of the sidecar file's path. A copy outlives its device as the sidecar
//! file does. Configuration backups omit the copies, because an old copy would bring back an old epoch gate.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::key::fingerprint;
use super::storage::{Files, Storage};
use super::{Beside, Revision};

/// A copy that may belong to a device.
#[derive(Debug)]
pub struct SavedCopy {
    /// The copy's file.
    pub path: PathBuf,
    /// Its contents.
    pub state: Beside,
    /// Its revision.
    pub revision: Revision,
    /// It was saved for the same image file or disk, under any name.
    pub same_storage: bool,
}

/// The copies that relate to one image or disk.
#[derive(Debug)]
pub struct Copies {
    directory: PathBuf,
    storage: String,
    location: String,
}

impl Copies {
    /// The copies for the image or disk at `path`, which need not exist.
    pub fn of(path: &Path, sidecar: &Path, data_dir: &Path) -> Self {
        let location = hash(&sidecar.to_string_lossy());
        let storage = match path.metadata() {
            Ok(file) if file.is_file() => match super::key_record::birth(path) {
                Some((inode, seconds, nanos)) => hash(&format!("{inode} {seconds} {nanos}")),
                None => hash(&format!("{} {location}", file.ino())),
            },
            // The path of a disk's sidecar file contains the disk's serial number.
            Ok(_) => location.clone(),
            Err(_) => "missing".to_owned(),
        };
        Self {
            directory: data_dir.join("sidecars"),
            storage,
            location,
        }
    }

    /// The readable copies of the same storage, location or NAA identifier. The newest one of the same storage is first.
    pub fn find(&self, naa: Option<[u8; 16]>) -> Vec<SavedCopy> {
        let read = |(path, [_, same_storage, _]): (PathBuf, [bool; 3])| {
            let bytes = Files.read(&path).ok()??;
            let (state, revision) = (Beside::decode(&path, &bytes).ok()?, Revision::of(&bytes));
            Some(SavedCopy {
                path,
                state,
                revision,
                same_storage,
            })
        };
        let mut copies: Vec<_> = self.related(naa).into_iter().filter_map(read).collect();
        copies.sort_by_key(|copy| std::cmp::Reverse((copy.same_storage, copy.revision)));
        copies
    }

    /// Saves the bytes of a sidecar file durably, and removes the copies that they supersede.
    ///
    /// # Errors
    /// The copy cannot be written. The outdated one is then removed, if possible.
    pub fn save(&self, naa: [u8; 16], bytes: &[u8]) -> io::Result<()> {
        let path = self
            .directory
            .join(format!("{}-{}-{}", hex(naa), self.storage, self.location));
        let existed = path.exists();
        Files.make_directory(&self.directory)?;
        if let Err(error) = Files.replace(&path, bytes) {
            self.remove().ok();
            return Err(error.into());
        }
        if !existed {
            for (other, [naa, storage, location]) in self.related(Some(naa)) {
                if location && naa != storage {
                    fs::remove_file(other)?;
                }
            }
        }
        Ok(())
    }

    /// Removes the copies of this location.
    ///
    /// # Errors
    /// A copy cannot be removed.
    pub fn remove(&self) -> io::Result<()> {
        let mut own = self
            .related(None)
            .into_iter()
            .filter(|(_, [.., location])| *location);
        own.try_for_each(|(path, _)| fs::remove_file(path))
    }

    /// The files whose name matches in at least one of its three parts, and which parts match.
    fn related(&self, naa: Option<[u8; 16]>) -> Vec<(PathBuf, [bool; 3])> {
        let naa = naa.map(hex).unwrap_or_default();
        let compare = |entry: fs::DirEntry| {
            let name = entry.file_name();
            let mut parts = name.to_str().filter(|name| !name.contains('.'))?.split('-');
            let same = [&naa, &self.storage, &self.location].map(|own| parts.next() == Some(own));
            same.contains(&true).then(|| (entry.path(), same))
        };
        let entries = self.directory.read_dir().into_iter().flatten();
        entries.flatten().filter_map(compare).collect()
    }
}

fn hash(text: &str) -> String {
    format!("{:016x}", fingerprint(text))
}

fn hex(naa: [u8; 16]) -> String {
    format!("{:032x}", u128::from_be_bytes(naa))
}
