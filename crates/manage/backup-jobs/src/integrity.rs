//! What this host remembers of a repository's content, and how the repository differs from that.

use std::collections::{BTreeMap, BTreeSet};

use api::backup::BackupInfo;
use backup_protocol::{Finding, Flaw, Known};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::limits::{CORRUPT_PACKS_MAX, NAMED_MAX};

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Integrity {
    /// The repository's ID.
    pub(crate) id: Option<String>,
    /// The ID of another repository that was last found at the location.
    other_id: Option<String>,
    /// An administrator has changed the location, so another ID is no fault.
    pub(crate) moved: bool,
    pub(crate) known: Known,
    /// IDs of the known backups that the last listing lacked.
    missing: BTreeSet<String>,
    /// Devices whose backups are all gone, according to the results of a release that stored no backup IDs.
    pub(crate) missing_devices: Vec<String>,
    /// The time of this host's first backup, if it found data without backups. An older backup explains that data.
    missing_before_ms: Option<i64>,
    /// See [`BackupInfo::damaged`].
    damaged: BTreeSet<String>,
    /// When a device last lost data, by NAA identifier. See [`BackupInfo::held`].
    salvaged: BTreeMap<String, Timestamp>,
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
                self.missing_before_ms.take_if(|time| {
                    is_same && present.iter().any(|backup| backup.source.time_ms < *time)
                });
            }
            Finding::Deleted(ids) => {
                for id in ids {
                    known.is_empty |= known.backups.remove(id) && known.backups.is_empty();
                    self.missing.remove(id);
                    self.damaged.remove(id);
                }
            }
            Finding::Empty => known.is_empty = known.backups.is_empty(),
            Finding::DataWithoutBackups { time_ms } => {
                if !known.is_empty && known.backups.is_empty() {
                    self.missing_before_ms.get_or_insert(*time_ms);
                }
            }
            Finding::DamagedBackups { ids, is_complete } => {
                if *is_complete && self.other_id.is_none() {
                    self.damaged.clear();
                }
                self.damaged.extend(ids.iter().cloned());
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

    /// Adds what the host knew of the repository at an earlier connection. Call this after the first listing.
    pub(crate) fn inherit(&mut self, earlier: Self) {
        let known = &mut self.known;
        self.missing.extend(&earlier.known.backups - &known.backups);
        known.backups.extend(earlier.known.backups);
        known.damage = earlier.known.damage.or_else(|| known.damage.take());
        known.corrupt_packs.extend(earlier.known.corrupt_packs);
        known.needs_scan |= earlier.known.needs_scan;
        if self.missing_devices.is_empty() {
            self.missing_devices = earlier.missing_devices;
        }
        self.missing_before_ms = self.missing_before_ms.or(earlier.missing_before_ms);
        self.damaged.extend(earlier.damaged);
        for (naa, time) in earlier.salvaged {
            self.hold(naa, time);
        }
    }

    /// Keeps retention rules away from a device's backups up to `time`.
    pub(crate) fn hold(&mut self, naa: String, time: Timestamp) {
        let until = self.salvaged.entry(naa).or_insert(time);
        *until = time.max(*until);
    }

    pub(crate) fn holds(&self, backup: &BackupInfo) -> bool {
        let until = self.salvaged.get(&backup.naa);
        until.is_some_and(|until| backup.created <= *until)
    }

    pub(crate) fn is_damaged(&self, backup: &BackupInfo) -> bool {
        self.damaged.contains(&backup.id)
    }

    /// Whether the repository has been listed at its current location.
    pub(crate) const fn is_identified(&self) -> bool {
        !self.is_new() && !self.moved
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
            self.known.is_empty = false;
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
            _ if named.is_empty() => self.missing_before_ms.map(|_| {
                "backups are missing: this host's first backup found data but no backups".to_owned()
            }),
            0 => Some(format!("backups are missing: {named}")),
            more => Some(format!("backups are missing: {named} and {more} more")),
        }
    }

    /// Accepts the repository at the location. The next listing sets its backups. Damage stays, and another
    /// repository gets back the faults that the host remembers of it.
    pub(crate) fn forget_content(&mut self) {
        self.moved |= self.other_id.is_some();
        self.id = self.other_id.take().or_else(|| self.id.take());
        self.known.backups.clear();
        self.missing.clear();
        self.missing_devices.clear();
        self.missing_before_ms = None;
    }

    pub(crate) fn clear_damage(&mut self) {
        self.damaged.clear();
        self.known = Known {
            is_empty: self.known.is_empty,
            backups: std::mem::take(&mut self.known.backups),
            ..Known::default()
        };
    }
}
