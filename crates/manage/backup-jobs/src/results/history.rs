//! Keeps a repository's known backups and damage by ID, so that connecting it again hides no fault.

use api::backup::Repository;
use backup_protocol::Finding;

use super::{Record, Results, record_of};
use crate::limits::REMEMBERED_MAX;

impl Record {
    /// A copy of a repository has the same ID, but its own faults.
    fn is_same(&self, other: &Self) -> bool {
        self.integrity.id == other.integrity.id && self.location == other.location
    }

    pub(super) fn is_among(&self, records: &[Self]) -> bool {
        records
            .iter()
            .any(|other| other.integrity.is_identified() && self.is_same(other))
    }
}

/// Copies the current state of `records` to the end of `history`.
pub(super) fn update(history: &mut Vec<Record>, records: &[Record]) {
    history.retain(|old| !old.is_among(records));
    let identified = records.iter().filter(|it| it.integrity.is_identified());
    history.extend(identified.map(|record| Record {
        location: record.location.clone(),
        integrity: record.integrity.clone(),
        verification: record.verification.clone().filter(|it| it.error.is_some()),
        ..Record::default()
    }));
    history.drain(..history.len().saturating_sub(REMEMBERED_MAX));
}

impl Results {
    /// Whether the next listing can show that the host already knows the repository.
    pub(crate) fn may_inherit(&self, repository: &Repository) -> bool {
        !self.edit(repository, |record| record.integrity.is_identified())
            && !self.history.lock().is_empty()
    }

    /// Stores a worker's finding in memory. See [`Record::apply`].
    pub(crate) fn apply(&self, repository: &Repository, finding: &Finding, in_job: bool) {
        let mut records = self.records.lock();
        let mut earlier = Vec::new();
        if let Finding::Inventory { repository: id, .. } = finding
            && !record_of(&mut records, repository)
                .integrity
                .is_identified()
        {
            let history = self.history.lock();
            let mut copies = history
                .iter()
                .filter(|old| old.integrity.id.as_ref() == Some(id));
            earlier.extend(
                copies
                    .clone()
                    .filter(|old| old.location == repository.location)
                    .cloned(),
            );
            if earlier.is_empty() {
                earlier.extend(copies.rfind(|old| !old.is_among(&records)).cloned());
            }
        }
        let record = record_of(&mut records, repository);
        record.apply(finding, in_job);
        for old in earlier {
            record.integrity.inherit(old.integrity);
            if old.location == record.location {
                record.verification = old.verification.or_else(|| record.verification.take());
            }
        }
        // One location can be connected under several names.
        if matches!(
            finding,
            Finding::Damage(_) | Finding::CorruptPack(_) | Finding::ScanNeeded
        ) {
            for other in records
                .iter_mut()
                .filter(|it| it.location == repository.location)
            {
                other.integrity.apply(finding);
            }
        }
    }
}
