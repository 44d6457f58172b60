//! The stored list of a device's snapshots.

use std::path::Path;
use std::{fmt, io};

use disk::folder::Folder;
use jiff::Timestamp;
use san_config::snapshot::{SnapshotLabels, SnapshotMethod, SnapshotState, check_name};
use serde::{Deserialize, Deserializer, Serialize};

use super::error::{Error, ErrorKind};
use super::rbd::Records;
use crate::tracking::CheckpointId;

/// The end of the name of a file that is still being written.
pub(super) const PARTIAL: &str = ".partial";

/// Saves the catalogue in the state store of its LUN.
pub trait CatalogueStore: Send + Sync + fmt::Debug {
    /// Atomic, and durable on return. Blocks.
    ///
    /// # Errors
    /// The store then holds the old catalogue or the new one.
    fn save(&self, catalogue: &Catalogue) -> io::Result<()>;
}

#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
enum Version {
    #[default]
    #[serde(rename = "1")]
    First,
}

/// The snapshots of a device, and whether its changed blocks are tracked.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Catalogue {
    version: Version,
    pub(super) tracking: bool,
    /// The snapshot of an unfinished rollback. The device must not be served.
    pub(super) rollback: Option<String>,
    /// Oldest first.
    pub(super) entries: Vec<Entry>,
    #[serde(default, skip_serializing_if = "Records::is_empty")]
    pub(super) rbd: Records,
}

impl Catalogue {
    /// Rebuilds a lost catalogue from the files that `accept` allows. A file gets its final name only when it is
    /// complete. The entries have no locks, groups or labels. Blocks.
    pub(crate) fn from_files(
        folder: &dyn Folder,
        accept: impl Fn(&Path) -> io::Result<bool>,
    ) -> io::Result<Self> {
        let mut entries = Vec::new();
        for file in folder.list()? {
            let Some((id, name)) = parse_file_name(&file) else {
                continue;
            };
            let path = folder.path().join(&file);
            let metadata = path.symlink_metadata()?;
            if !metadata.is_file() || !accept(&path)? {
                continue;
            }
            entries.push(Entry {
                name: name.to_owned(),
                id,
                state: SnapshotState::Complete,
                reason: None,
                created: metadata.modified()?.try_into().map_err(io::Error::other)?,
                size: metadata.len(),
                method: match folder.can_reflink(folder.open(&file, false)?.as_ref()) {
                    true => SnapshotMethod::Reflink,
                    false => SnapshotMethod::Copy,
                },
                group: Vec::new(),
                locked_until: None,
                extents: None,
                pause_micros: None,
                labels: SnapshotLabels::default(),
            });
        }
        // Of two files with one snapshot name, the older one is left over from a deletion.
        entries.sort_by(|a, b| (&a.name, b.created).cmp(&(&b.name, a.created)));
        entries.dedup_by(|a, b| a.name == b.name);
        entries.sort_by_key(|entry| entry.created);
        Ok(Self {
            entries,
            ..Self::default()
        })
    }

    /// Adds the complete snapshots of `other` whose files are in `directory`, and keeps the longer of two locks. Blocks.
    pub(crate) fn merge(&mut self, other: Self, directory: &Path) {
        let exists = |entry: &Entry| directory.join(entry.file()).exists();
        for new in other.entries {
            if new.state != SnapshotState::Complete || !exists(&new) {
                continue;
            }
            match self.named(&new.name) {
                Ok(own) if own.id == new.id && own.state == SnapshotState::Filling => *own = new,
                Ok(own) if own.id == new.id => {
                    own.locked_until = own.locked_until.max(new.locked_until)
                }
                Ok(own) if exists(own) => {}
                _ => {
                    self.entries.retain(|own| own.name != new.name);
                    let older = self
                        .entries
                        .iter()
                        .take_while(|own| own.created <= new.created);
                    self.entries.insert(older.count(), new);
                }
            }
        }
    }

    /// Replaces entries that were rebuilt from their files with the originals in `saved`.
    pub(crate) fn restore_details(&mut self, saved: &Self) {
        let complete = saved
            .entries
            .iter()
            .filter(|entry| entry.state == SnapshotState::Complete);
        for original in complete {
            if let Ok(own) = self.named(&original.name)
                && own.file() == original.file()
            {
                own.clone_from(original);
            }
        }
    }

    /// The names of the snapshot files, oldest first.
    pub(crate) fn files(&self) -> impl DoubleEndedIterator<Item = String> {
        self.entries.iter().map(Entry::file)
    }

    /// Whether there is nothing to store.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn named(&mut self, name: &str) -> Result<&mut Entry, Error> {
        let entry = self.entries.iter_mut().find(|entry| entry.name == name);
        entry.ok_or_else(|| ErrorKind::NotFound.because("the snapshot does not exist"))
    }

    pub(super) fn replace(&mut self, new: Entry) {
        if let Some(entry) = self.entries.iter_mut().find(|entry| entry.id == new.id) {
            *entry = new;
        }
    }

    pub(super) fn remove(&mut self, id: CheckpointId) {
        self.entries.retain(|entry| entry.id != id);
    }
}

/// See `SnapshotInfo` for the fields.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Entry {
    #[serde(deserialize_with = "checked_name")]
    pub(super) name: String,
    /// The checkpoint. All members of a group have the same one.
    pub(super) id: CheckpointId,
    pub(super) state: SnapshotState,
    pub(super) reason: Option<String>,
    pub(super) created: Timestamp,
    pub(super) size: u64,
    pub(super) method: SnapshotMethod,
    pub(super) group: Vec<String>,
    pub(super) locked_until: Option<Timestamp>,
    pub(super) extents: Option<u64>,
    pub(super) pause_micros: Option<u64>,
    pub(super) labels: SnapshotLabels,
}

/// The inverse of [`Entry::file`]. The missing digits of the checkpoint become zeros.
fn parse_file_name(file: &str) -> Option<(CheckpointId, &str)> {
    let (id, name) = file.strip_suffix(".raw")?.split_once('-')?;
    check_name(name).ok().filter(|()| id.len() == 12)?;
    Some((format!("{id:0<32}").parse().ok()?, name))
}

/// The name becomes part of a path.
fn checked_name<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let name = String::deserialize(deserializer)?;
    check_name(&name).map_err(serde::de::Error::custom)?;
    Ok(name)
}

impl Entry {
    /// The identifier keeps a leftover file apart from a later snapshot of the same name.
    pub(super) fn file(&self) -> String {
        format!("{:.12}-{}.raw", self.id.to_string(), self.name)
    }

    pub(super) fn partial_file(&self) -> String {
        self.file() + PARTIAL
    }

    pub(super) fn require_complete(&self) -> Result<(), Error> {
        let Self { state, reason, .. } = self;
        if *state == SnapshotState::Complete {
            return Ok(());
        }
        let reason = reason
            .as_ref()
            .map_or_else(String::new, |reason| format!(" ({reason})"));
        Err(ErrorKind::Invalid.because(format!("its state is {state}{reason}")))
    }

    pub(super) fn check_deletion(&self, now: Timestamp, in_use: bool) -> Result<(), Error> {
        if let Some(until) = self.locked_until.filter(|until| *until > now) {
            return Err(ErrorKind::Locked.because(format!("it is locked until {until:.0}")));
        }
        if in_use {
            let reason = "it is in use by an export, backup, clone or rollback";
            return Err(ErrorKind::InUse.because(reason));
        }
        Ok(())
    }

    pub(super) fn lock(&mut self, until: Timestamp) -> Result<(), Error> {
        if let Some(old) = self.locked_until.filter(|old| *old > until) {
            let reason = format!("it is locked until {old:.0}, and a lock cannot be shortened");
            return Err(ErrorKind::Locked.because(reason));
        }
        self.locked_until = Some(until);
        Ok(())
    }

    pub(super) fn completed(&self) -> Self {
        Self {
            state: SnapshotState::Complete,
            ..self.clone()
        }
    }

    pub(super) fn failed(&self, reason: &str) -> Self {
        Self {
            state: SnapshotState::Failed,
            reason: Some(reason.to_owned()),
            locked_until: None,
            ..self.clone()
        }
    }

    pub(super) fn interrupted(&self) -> Self {
        self.failed("the service stopped before the snapshot was complete")
    }
}
