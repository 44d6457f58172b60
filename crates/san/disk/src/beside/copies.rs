//! The host's copies of sidecar files, which replace a lost or outdated one. All functions block.
//!
//! A copy is `DATA_DIR/sidecars/XX/NAA-STORAGE-LOCATION`. `XX` is the end of `NAA`, so that a load lists few files. `STORAGE`
//! is a hash of the image's inode and creation time, and `LOCATION` a hash of the sidecar file's path. The file has a
//! sidecar file's envelope around a [`CopyRecord`].
//!
//! A copy outlives its device as the sidecar file does. Configuration backups omit the copies, because an old copy would
//! bring back an old epoch gate.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};

use super::key::fingerprint;
use super::storage::{Files, Storage};
use super::{Beside, Head, Whole, Written, checksum};
use crate::limits::SIDECAR_HISTORY_MAX;

const FORMAT: &str = "sanctum-sidecar-copy";
const VERSION: u32 = 1;

/// The contents of a copy.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct CopyRecord {
    /// Counts the saves, to order the copies of one LUN.
    revision: u64,
    /// The digests of the LUN's earlier states, oldest first.
    superseded: Vec<u64>,
    /// The contents of the sidecar file.
    pub state: Beside,
}

impl CopyRecord {
    /// The record of `state`, which follows the LUN's `previous` record.
    pub fn new(state: Beside, previous: Option<&Self>) -> Self {
        let mut record = Self {
            revision: 1,
            superseded: Vec::new(),
            state,
        };
        if let Some(previous) = previous.filter(|previous| previous.state.naa == record.state.naa) {
            record.revision = previous.revision.saturating_add(1);
            let (all, own) = (&mut record.superseded, digest(&record.state));
            all.extend(&previous.superseded);
            all.push(digest(&previous.state));
            all.retain(|each| *each != own);
            all.drain(..all.len().saturating_sub(SIDECAR_HISTORY_MAX));
        }
        record
    }

    /// Whether the LUN had `state` before its current one.
    pub fn supersedes(&self, state: &Beside) -> bool {
        self.superseded.contains(&digest(state))
    }

    /// Stops counting `state` as superseded.
    pub fn forget(&mut self, state: &Beside) {
        let digest = digest(state);
        self.superseded.retain(|each| *each != digest);
    }

    fn encode(&self) -> serde_json::Result<Vec<u8>> {
        let raw = serde_json::value::to_raw_value(self)?;
        serde_json::to_vec(&Written {
            format: FORMAT,
            version: VERSION,
            checksum: checksum(raw.get()),
            beside: &raw,
        })
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let head: Head = serde_json::from_slice(bytes).ok()?;
        let whole: Whole<'_> = serde_json::from_slice(bytes).ok()?;
        let text = whole.beside.get();
        let is_valid =
            head.format == FORMAT && head.version == VERSION && whole.checksum == checksum(text);
        serde_json::from_str(text).ok().filter(|_| is_valid)
    }
}

/// Omits snapshots and writers, whose frequent changes would fill the history.
fn digest(state: &Beside) -> u64 {
    let parts = (
        &state.gate,
        &state.reservations,
        &state.mode,
        &state.paths,
        state.pending_overwrite(),
    );
    fingerprint(&serde_json::to_string(&parts).unwrap_or_default())
}

/// A copy that may belong to a device.
#[derive(Debug)]
pub struct SavedCopy {
    /// Its contents.
    pub record: CopyRecord,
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

    /// The readable copies of the same storage, location or NAA identifier, newest first. Lists all copies.
    pub fn find(&self, naa: Option<[u8; 16]>) -> Vec<SavedCopy> {
        read_all(self.related(naa))
    }

    /// The readable copies of one LUN, newest first.
    pub fn of_lun(&self, naa: [u8; 16]) -> Vec<SavedCopy> {
        let mut files = self.related_in(&self.subdirectory(naa), Some(naa));
        files.retain(|(_, [same_naa, ..])| *same_naa);
        read_all(files)
    }

    fn subdirectory(&self, [.., last]: [u8; 16]) -> PathBuf {
        self.directory.join(format!("{last:02x}"))
    }

    /// Saves a copy durably, and removes the copies that it replaces.
    ///
    /// # Errors
    /// The copy cannot be written. The outdated one is then removed, if possible.
    pub fn save(&self, record: &CopyRecord) -> io::Result<()> {
        let naa = record.state.naa;
        let path =
            self.subdirectory(naa)
                .join(format!("{}-{}-{}", hex(naa), self.storage, self.location));
        let existed = path.exists();
        Files.make_directory(&self.directory)?;
        Files.make_directory(&self.subdirectory(naa))?;
        if let Err(error) = Files.replace(&path, &record.encode()?) {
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
        let all = self.directory.read_dir().into_iter().flatten().flatten();
        all.flat_map(|each| self.related_in(&each.path(), naa))
            .collect()
    }

    fn related_in(&self, directory: &Path, naa: Option<[u8; 16]>) -> Vec<(PathBuf, [bool; 3])> {
        let naa = naa.map(hex).unwrap_or_default();
        let compare = |entry: fs::DirEntry| {
            let name = entry.file_name();
            let mut parts = name.to_str().filter(|name| !name.contains('.'))?.split('-');
            let same = [&naa, &self.storage, &self.location].map(|own| parts.next() == Some(own));
            same.contains(&true).then(|| (entry.path(), same))
        };
        let entries = directory.read_dir().into_iter().flatten();
        entries.flatten().filter_map(compare).collect()
    }
}

fn read_all(files: Vec<(PathBuf, [bool; 3])>) -> Vec<SavedCopy> {
    let read = |(path, [_, same_storage, _]): (PathBuf, [bool; 3])| {
        let record = CopyRecord::decode(&Files.read(&path).ok()??)?;
        Some(SavedCopy {
            record,
            same_storage,
        })
    };
    let mut copies: Vec<_> = files.into_iter().filter_map(read).collect();
    copies.sort_by_key(|copy| std::cmp::Reverse((copy.record.revision, copy.same_storage)));
    copies
}

fn hash(text: &str) -> String {
    format!("{:016x}", fingerprint(text))
}

fn hex(naa: [u8; 16]) -> String {
    format!("{:032x}", u128::from_be_bytes(naa))
}
