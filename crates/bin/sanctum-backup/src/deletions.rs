//! Deletes backups, and records their IDs so that the repository's other hosts do not report them as lost.
//!
//! The record is the field `sanctum_deleted` of an index file without packs, because a REST server accepts no other
//! folders than restic's. restic ignores the field. If the record is lost, an administrator has to confirm the deletions.

use std::collections::HashSet;

use backup_protocol::{ErrorKind, Finding, Request};
use rustic_core::Id;

use crate::index::{Index, IndexFile};
use crate::repository::Context;
use crate::store::{INDEX, Name, SNAPSHOTS};
use crate::{Result, limits};

pub(crate) struct Deletions {
    files: Vec<Id>,
    /// Oldest first.
    pub(crate) backups: Vec<String>,
}

impl Deletions {
    /// Also hides the record from rustic, whose prune would drop it.
    pub(crate) fn of(context: &Context, index: &Index) -> Self {
        let (mut files, mut backups, mut seen) = (Vec::new(), Vec::new(), HashSet::new());
        for (id, file) in &index.files {
            if !file.sanctum_deleted.is_empty() && file.packs().is_empty() {
                files.push(*id);
                backups.extend(
                    file.sanctum_deleted
                        .iter()
                        .filter(|id| seen.insert(*id))
                        .cloned(),
                );
            }
        }
        context.backend.hidden.lock().extend(&files);
        Self { files, backups }
    }

    /// Needs the exclusive lock.
    pub(crate) fn delete(mut self, context: &Context, snapshots: &[Id]) -> Result<()> {
        let backend = &context.backend;
        context.lock.confirm()?;
        if snapshots.is_empty() {
            return Ok(());
        }
        let ids = Vec::from_iter(snapshots.iter().map(|id| id.to_hex().to_string()));
        self.backups.extend_from_slice(&ids);
        self.backups
            .drain(..self.backups.len().saturating_sub(limits::DELETIONS));
        let record = IndexFile {
            sanctum_deleted: self.backups,
            ..IndexFile::default()
        };
        match record.write(context) {
            Ok(record) => _ = backend.hidden.lock().insert(record),
            Err(error) if error.kind == ErrorKind::Full => self.files.clear(),
            Err(error) => return Err(error),
        }
        for id in snapshots {
            backend.delete(Name::In(SNAPSHOTS, *id))?;
        }
        context
            .service
            .notify(&Request::Finding(Finding::Deleted(ids)));
        self.files
            .into_iter()
            .try_for_each(|id| backend.delete(Name::In(INDEX, id)))
    }
}
