//! Sanctum's backups among a repository's snapshots.
//!
//! A backup is described by tags, so that listing needs no index and `restic copy` keeps the description.

use backup_protocol::{Backup, Error, ErrorKind, Finding, PROGRAM, Request, Source};
use parking_lot::Mutex;
use rustic_core::jiff::Timestamp;
use rustic_core::jiff::tz::TimeZone;
use rustic_core::repofile::{SnapshotFile, SnapshotId};
use rustic_core::{Id, StringList, TreeId};

use crate::Result;
use crate::backend::id_of;
use crate::deletions::Deletions;
use crate::index::Index;
use crate::repository::{Context, Opened};
use crate::store::{Name, SNAPSHOTS};

const MARK: &str = "sanctum";

pub(crate) struct Entry {
    pub(crate) backup: Backup,
    pub(crate) id: SnapshotId,
    pub(crate) tree: TreeId,
}

impl Entry {
    /// Returns `None` for another program's snapshot.
    pub(crate) fn of(snapshot: &SnapshotFile) -> Option<Self> {
        let pairs = || snapshot.tags.iter().filter_map(|tag| tag.split_once('='));
        let tag = |name| {
            pairs()
                .find(|(key, _)| *key == name)
                .map(|(_, value)| value.to_owned())
        };
        let source = Source {
            host: snapshot.hostname.clone(),
            device: tag("device")?,
            identity: tag("identity")?,
            size: tag("size")?.parse().ok()?,
            time_ms: snapshot.time.timestamp().as_millisecond(),
            checkpoint: tag("checkpoint"),
            labels: pairs()
                .filter_map(|(key, value)| {
                    Some((key.strip_prefix("label.")?.to_owned(), value.to_owned()))
                })
                .collect(),
        };
        let backup = Backup {
            id: snapshot.id.to_hex().to_string(),
            source,
            stored_bytes: snapshot
                .summary
                .as_ref()
                .map_or(0, |summary| summary.data_added_packed),
        };
        snapshot.tags.contains(MARK).then_some(Self {
            backup,
            id: snapshot.id,
            tree: snapshot.tree,
        })
    }
}

/// The snapshot for a new backup, still without a tree.
pub(crate) fn new_snapshot(source: &Source, time: Timestamp) -> SnapshotFile {
    let mut tags = StringList::default();
    tags.add(MARK.to_owned());
    tags.add(format!("device={}", source.device));
    tags.add(format!("identity={}", source.identity));
    tags.add(format!("size={}", source.size));
    if let Some(checkpoint) = &source.checkpoint {
        tags.add(format!("checkpoint={checkpoint}"));
    }
    for (key, value) in &source.labels {
        tags.add(format!("label.{key}={value}"));
    }
    SnapshotFile {
        time: time.to_zoned(TimeZone::UTC),
        program_version: format!("{PROGRAM} {}", env!("CARGO_PKG_VERSION")),
        hostname: source.host.clone(),
        tags,
        ..SnapshotFile::default()
    }
}

#[derive(Default)]
pub(crate) struct Catalogue {
    /// The readable backups, oldest first.
    pub(crate) entries: Vec<Entry>,
    /// IDs and sizes of the corrupt snapshot files.
    pub(crate) corrupt: Vec<(Id, u64)>,
    /// Known backups that are gone without a record of their deletion.
    pub(crate) missing: Vec<String>,
}

/// Reads the snapshots, shows the readable ones to rustic, and reports the inventory to the service.
pub(crate) fn list(context: &Context, repository: &Opened) -> Result<Catalogue> {
    let (backend, catalogue) = (&context.backend, Mutex::new(Catalogue::default()));
    backend.snapshots.lock().clear();
    context.for_each(&backend.store.list(SNAPSHOTS)?, &|&(id, size)| {
        let name = Name::In(SNAPSHOTS, id);
        // Without a lock, a prune can delete a snapshot between listing and reading it.
        if let Some(data) = backend.store.read(name, None)? {
            let snapshot = backend.cipher()?.decrypt_json::<SnapshotFile>(&data);
            let Some(mut snapshot) = snapshot.filter(|_| id_of(&data) == id) else {
                context.damaged(format!("{name} is corrupt or truncated"));
                catalogue.lock().corrupt.push((id, size));
                return Ok(());
            };
            snapshot.id = id.into();
            catalogue.lock().entries.extend(Entry::of(&snapshot));
        }
        backend.snapshots.lock().push((id, size));
        Ok(())
    })?;
    let mut catalogue = catalogue.into_inner();
    catalogue
        .entries
        .sort_by_key(|entry| (entry.backup.source.time_ms, entry.id));
    let present = Vec::from_iter(catalogue.entries.iter().map(|entry| entry.backup.clone()));
    let mut absent = context.known.backups.clone();
    for backup in &present {
        absent.remove(&backup.id);
    }
    if !absent.is_empty() {
        let mut deleted = Deletions::of(context, &Index::load(context)?).backups;
        deleted.retain(|id| absent.remove(id));
        context
            .service
            .notify(&Request::Finding(Finding::Deleted(deleted)));
    }
    catalogue.missing.extend(absent);
    context
        .service
        .notify(&Request::Finding(Finding::Inventory {
            repository: repository.config().id.to_hex().to_string(),
            present,
            missing: catalogue.missing.clone(),
        }));
    Ok(catalogue)
}

pub(crate) fn find<'a>(entries: &'a [Entry], id: &str) -> Result<&'a Entry> {
    entries
        .iter()
        .find(|entry| entry.backup.id == id)
        .ok_or_else(|| {
            let message =
                format!("the repository has no Sanctum backup {id:?}. See `sanctum backup list`");
            Error::new(ErrorKind::NotFound, message)
        })
}
