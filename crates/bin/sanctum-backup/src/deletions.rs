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
    /// Former `files`, whose content is in a newer record.
    replaced: Vec<Id>,
    /// Oldest first.
    pub(crate) backups: Vec<String>,
    /// Whether `backups` has IDs that are not stored yet.
    is_unsaved: bool,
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
        Self {
            files,
            replaced: Vec::new(),
            backups,
            is_unsaved: false,
        }
    }

    /// Needs the exclusive lock. Call [`Self::finish`] afterwards.
    pub(crate) fn delete(&mut self, context: &Context, snapshots: &[Id]) -> Result<()> {
        let backend = &context.backend;
        context.lock.confirm()?;
        if snapshots.is_empty() {
            return Ok(());
        }
        let ids = Vec::from_iter(snapshots.iter().map(|id| id.to_hex().to_string()));
        self.backups.extend_from_slice(&ids);
        self.backups
            .drain(..self.backups.len().saturating_sub(limits::DELETIONS));
        self.is_unsaved = true;
        self.save(context)?;
        for id in snapshots {
            backend.delete(Name::In(SNAPSHOTS, *id))?;
        }
        context
            .service
            .notify(&Request::Finding(Finding::Deleted(ids)));
        Ok(())
    }

    /// Stores the record if there was no room for it before, and deletes the records that it replaces.
    pub(crate) fn finish(mut self, context: &Context) -> Result<()> {
        self.save(context)?;
        self.replaced
            .into_iter()
            .try_for_each(|id| context.backend.delete(Name::In(INDEX, id)))
    }

    fn save(&mut self, context: &Context) -> Result<()> {
        if !self.is_unsaved || context.lock.is_deferred() {
            return Ok(());
        }
        let record = IndexFile {
            sanctum_deleted: self.backups.clone(),
            ..IndexFile::default()
        };
        match record.write(context) {
            Ok(record) => _ = context.backend.hidden.lock().insert(record),
            Err(error) if error.kind == ErrorKind::Full => return Ok(()),
            Err(error) => return Err(error),
        }
        self.is_unsaved = false;
        self.replaced.append(&mut self.files);
        Ok(())
    }
}
