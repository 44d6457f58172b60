//! The RBD part of the catalogue, and the rules for changing it. No I/O.

use std::collections::BTreeMap;

use jiff::Timestamp;
use san_config::snapshot::{Consistency, SnapshotMethod, SnapshotState};
use serde::{Deserialize, Serialize};

use crate::limits::{CHECKPOINT_HOLDERS_MAX, RBD_LEASE_TIME, RBD_LEASES_MAX};
use crate::snapshot::catalogue::{Catalogue, Entry};
use crate::snapshot::create::{New, add};
use crate::snapshot::error::{Error, ErrorKind};
use crate::tracking::CheckpointId;

#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Records {
    /// Rises with every save.
    pub(super) revision: i64,
    /// `POOL/IMAGE`
    pub(crate) image: String,
    /// Oldest first.
    pub(super) snapshots: Vec<Record>,
    /// The number of the last rollback. RBD's fast-diff omits the changes that a rollback makes.
    pub(super) rollbacks: u64,
    /// The size that an unfinished rollback must leave.
    pub(super) size_at_rollback: u64,
    /// The base of the next backup, by gateway and repository.
    bases: BTreeMap<String, CheckpointId>,
    /// The snapshot and expiry of each lease, by its random token.
    leases: BTreeMap<CheckpointId, (CheckpointId, Timestamp)>,
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Record {
    pub(super) id: CheckpointId,
    pub(super) size: u64,
    pub(super) rollbacks: u64,
}

/// A change of an RBD device's catalogue. `id` identifies a snapshot, and `token` a lease.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Change {
    /// Records a snapshot that is about to be created, with a lease whose token is `id`.
    Begin { id: CheckpointId, size: u64 },
    /// Names a created snapshot.
    Commit {
        id: CheckpointId,
        new: Box<New>,
        group: Vec<String>,
        pause_micros: Option<u64>,
    },
    /// Undoes `Begin` and `Commit`, because another member of the group failed.
    Abort { id: CheckpointId },
    /// Takes or renews a lease.
    Lease {
        id: CheckpointId,
        token: CheckpointId,
    },
    /// Ends a lease.
    EndLease { token: CheckpointId },
    /// Deletes a named snapshot.
    Delete { name: String },
    /// Locks a snapshot, or extends its lock.
    Lock { name: String, until: Timestamp },
    /// Records that the initiator's file systems were frozen.
    MarkFrozen { name: String },
    /// Keeps a snapshot as the base of the holder's next backup.
    KeepBase { holder: String, id: CheckpointId },
    /// Releases the base of one holder, or of all.
    ReleaseBase { holder: Option<String> },
}

impl Records {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn is_leased(&self, id: CheckpointId, now: Timestamp) -> bool {
        self.leases
            .values()
            .any(|(leased, until)| *leased == id && *until > now)
    }

    pub(super) fn expire_leases(&mut self, now: Timestamp) {
        self.leases.retain(|_, (_, until)| *until > now);
    }

    pub(super) fn forget(&mut self, id: CheckpointId) {
        self.snapshots.retain(|snapshot| snapshot.id != id);
        self.bases.retain(|_, base| *base != id);
    }

    fn lease(
        &mut self,
        id: CheckpointId,
        token: CheckpointId,
        now: Timestamp,
    ) -> Result<(), Error> {
        let until = now.checked_add(RBD_LEASE_TIME).unwrap_or(now);
        self.leases.insert(token, (id, until));
        if self.leases.len() > RBD_LEASES_MAX {
            return Err(ErrorKind::Busy
                .because("too many exports and backups are reading the device's snapshots"));
        }
        Ok(())
    }
}

impl Catalogue {
    /// Once this is false it stays false, so the RBD snapshot can be removed without a lock.
    pub(super) fn needs(&self, id: CheckpointId) -> bool {
        self.entries.iter().any(|entry| entry.id == id)
            || self.rbd.bases.values().any(|base| *base == id)
            || self.rbd.is_leased(id, Timestamp::MIN)
    }

    /// The position and record of a snapshot that is still needed.
    pub(super) fn record(&self, id: CheckpointId) -> Result<(usize, Record), Error> {
        let mut records = self.rbd.snapshots.iter().copied().enumerate();
        let found = records.find(|(_, record)| record.id == id && self.needs(id));
        found.ok_or_else(|| ErrorKind::NotFound.because("the RBD snapshot has been deleted"))
    }

    pub(super) fn complete(&mut self, name: &str) -> Result<&mut Entry, Error> {
        let entry = self.named(name)?;
        entry.require_complete()?;
        Ok(entry)
    }

    /// A resumed rollback keeps its number, by which its task recognizes it, unless a snapshot has that number too:
    /// snapshots with the same number must have no rollback between them.
    pub(super) fn begin_rollback(&mut self, name: &str) {
        let is_new = self.rollback.replace(name.to_owned()).as_deref() != Some(name);
        let rbd = &mut self.rbd;
        if is_new || rbd.snapshots.iter().any(|it| it.rollbacks == rbd.rollbacks) {
            rbd.rollbacks += 1;
        }
    }

    /// After an error, the catalogue must be discarded.
    pub(super) fn apply(
        &mut self,
        change: Change,
        device: &str,
        now: Timestamp,
    ) -> Result<(), Error> {
        let action = match &change {
            Change::Commit { new, .. } => format!("create snapshot {}", new.name),
            Change::Delete { name } => format!("delete snapshot {name}"),
            Change::Lock { name, .. } => format!("lock snapshot {name}"),
            _ => "use a snapshot".to_owned(),
        };
        self.change(change, now)
            .map_err(|error| error.context(format!("cannot {action} of device {device}")))
    }

    fn change(&mut self, change: Change, now: Timestamp) -> Result<(), Error> {
        match change {
            Change::Begin { id, size } => {
                let rollbacks = self.rbd.rollbacks;
                self.rbd.snapshots.push(Record {
                    id,
                    size,
                    rollbacks,
                });
                self.rbd.lease(id, id, now)?;
            }
            Change::Commit {
                id,
                new,
                group,
                pause_micros,
            } => {
                let entry = Entry {
                    name: new.name,
                    id,
                    state: SnapshotState::Complete,
                    reason: None,
                    created: new.created,
                    size: self.record(id)?.1.size,
                    method: SnapshotMethod::Rbd,
                    group,
                    locked_until: new.locked_until,
                    extents: None,
                    pause_micros,
                    labels: new.labels,
                };
                add(self, &entry)?;
                self.rbd.leases.remove(&id);
            }
            Change::Abort { id } => {
                self.remove(id);
                self.rbd.leases.remove(&id);
            }
            Change::Lease { id, token } => {
                self.record(id)?;
                self.rbd.lease(id, token, now)?;
            }
            Change::EndLease { token } => drop(self.rbd.leases.remove(&token)),
            Change::Delete { name } => {
                let entry = self.named(&name)?.clone();
                entry.check_deletion(
                    now,
                    self.rbd.is_leased(entry.id, now) || self.rollback == Some(name),
                )?;
                self.remove(entry.id);
            }
            Change::Lock { name, until } => self.complete(&name)?.lock(until)?,
            Change::MarkFrozen { name } => {
                self.complete(&name)?.labels.consistency = Consistency::Frozen
            }
            Change::KeepBase { holder, id } => {
                self.record(id)?;
                self.rbd.bases.insert(holder, id);
                if self.rbd.bases.len() > CHECKPOINT_HOLDERS_MAX {
                    let reason = "too many backup bases; run `sanctum snapshot stop-tracking`";
                    return Err(ErrorKind::Invalid.because(reason));
                }
            }
            Change::ReleaseBase { holder: Some(name) } => drop(self.rbd.bases.remove(&name)),
            Change::ReleaseBase { holder: None } => self.rbd.bases.clear(),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_resumed_rollback_without_a_newer_snapshot_keeps_its_number() {
        let mut catalogue = Catalogue::default();
        for (name, count) in [("mon", 1), ("mon", 1), ("tue", 2)] {
            catalogue.begin_rollback(name);
            assert_eq!(catalogue.rbd.rollbacks, count);
        }
        let (id, size) = (CheckpointId::random(), 512);
        catalogue
            .change(Change::Begin { id, size }, Timestamp::UNIX_EPOCH)
            .unwrap();
        catalogue.begin_rollback("tue");
        assert_eq!(catalogue.rbd.rollbacks, 3);
    }
}
