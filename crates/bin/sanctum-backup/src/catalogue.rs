//! Sanctum's backups among a repository's snapshots.
//!
//! A backup is described by tags, so that listing needs no index and `restic copy` keeps the description.

use backup_protocol::{Backup, Error, ErrorKind, PROGRAM, Source};
use rustic_core::jiff::Timestamp;
use rustic_core::jiff::tz::TimeZone;
use rustic_core::repofile::{SnapshotFile, SnapshotId};
use rustic_core::{StringList, TreeId};

use crate::Result;
use crate::repository::{Context, Opened};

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

/// All backups, oldest first.
pub(crate) fn list(context: &Context, repository: &Opened) -> Result<Vec<Entry>> {
    // Without a lock, a prune can delete a snapshot between listing and reading it.
    let snapshots = repository
        .get_all_snapshots()
        .or_else(|_| repository.get_all_snapshots());
    let snapshots = context.checked(snapshots).map_err(|mut error| {
        if error.kind == ErrorKind::Damaged {
            error.message += ". To use the other backups, move that file out of the repository";
        }
        error
    })?;
    let mut entries: Vec<_> = snapshots.iter().filter_map(Entry::of).collect();
    entries.sort_by_key(|entry| (entry.backup.source.time_ms, entry.id));
    Ok(entries)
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
