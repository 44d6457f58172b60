//! What this host remembers of a repository's content, and how the repository differs from that.

use std::collections::BTreeSet;

use backup_protocol::{Finding, Flaw, Known};
use serde::{Deserialize, Serialize};

use crate::limits::{CORRUPT_PACKS_MAX, NAMED_MAX};

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Integrity {
    /// The repository's ID.
    id: Option<String>,
    /// The ID of another repository that was last found at the location.
    other_id: Option<String>,
    /// An administrator has changed the location, so another ID is no fault.
    pub(crate) moved: bool,
    pub(crate) known: Known,
    /// IDs of the known backups that the last listing lacked.
    missing: BTreeSet<String>,
    /// Devices whose backups are all gone, according to the results of a release that stored no backup IDs.
    pub(crate) missing_devices: Vec<String>,
}

impl Integrity {
    pub(crate) fn apply(&mut self, finding: &Finding) {
        let known = &mut self.known;
        match finding {
            Finding::Inventory {
                repository,
                present,
                missing,
            } => {
                if std::mem::take(&mut self.moved) && self.id.as_ref() != Some(repository) {
                    *self = Self::default();
                }
                let is_same = self.id.get_or_insert_with(|| repository.clone()) == repository;
                self.other_id = (!is_same).then(|| repository.clone());
                self.missing = missing
                    .iter()
                    .filter(|id| self.known.backups.contains(*id))
                    .cloned()
                    .collect();
                present.iter().for_each(|backup| self.add(&backup.id));
            }
            Finding::Deleted(ids) => {
                for id in ids {
                    known.backups.remove(id);
                    self.missing.remove(id);
                }
            }
            Finding::Damage(_) if Flaw::ForgetsDamage.is_planted() => {}
            Finding::Damage(message) => _ = known.damage.get_or_insert_with(|| message.clone()),
            Finding::CorruptPack(id) => {
                known.needs_scan |= known.corrupt_packs.len() >= CORRUPT_PACKS_MAX
                    || known.corrupt_packs.insert(id.clone());
            }
            Finding::ScanNeeded => known.needs_scan = true,
            // A scan of another repository says nothing about the remembered one.
            Finding::Scanned if self.other_id.is_some() => {}
            Finding::Scanned => known.needs_scan = known.corrupt_packs.len() >= CORRUPT_PACKS_MAX,
        }
    }

    /// A backup that another gateway deleted during a listing is not missing.
    pub(crate) fn drop_deleted(&mut self) {
        self.missing.retain(|id| self.known.backups.contains(id));
    }

    /// Whether the repository has never been listed.
    pub(crate) const fn is_new(&self) -> bool {
        self.id.is_none()
    }

    pub(crate) fn add(&mut self, backup: &str) {
        if self.other_id.is_none() {
            self.known.backups.insert(backup.to_owned());
        }
    }

    pub(crate) fn mismatch(&self) -> Option<String> {
        if let Some((id, other)) = self.id.as_ref().zip(self.other_id.as_ref()) {
            return Some(format!(
                "the location holds another repository: its ID is {other:.8}, not {id:.8}"
            ));
        }
        let ids = self.missing.iter().map(|id| format!("{id:.8}"));
        let mut all = ids.chain(
            self.missing_devices
                .iter()
                .map(|device| format!("all of device {device}")),
        );
        let named = Vec::from_iter(all.by_ref().take(NAMED_MAX)).join(", ");
        match all.count() {
            _ if named.is_empty() => None,
            0 => Some(format!("backups are missing: {named}")),
            more => Some(format!("backups are missing: {named} and {more} more")),
        }
    }

    /// Forgets the ID and the backups, so that the next listing sets them. Damage stays.
    pub(crate) fn forget_content(&mut self) {
        self.known.backups.clear();
        *self = Self {
            known: std::mem::take(&mut self.known),
            ..Self::default()
        };
    }

    pub(crate) fn clear_damage(&mut self) {
        self.known = Known {
            backups: std::mem::take(&mut self.known.backups),
            ..Known::default()
        };
    }
}
