//! The last results of the jobs, kept across restarts for the health checks and for expiry.

mod history;
mod shared;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use api::Problem;
use api::backup::{
    BackupInfo, DeviceBackupStatus, Repository, RepositorySpace, RepositoryView, Verification,
};
use backup_protocol::{Backup, Finding};
use changes::Admin;
use jiff::Timestamp;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::integrity::Integrity;

const FILE: &str = "backup-results.json";
const VERSION: u32 = 1;

#[derive(Debug)]
pub(crate) struct Results {
    path: PathBuf,
    /// What this process last wrote. Locked during a write.
    saved: Mutex<Vec<u8>>,
    /// The file was unreadable, and the records do not say so yet.
    lost: AtomicBool,
    records: Mutex<Vec<Record>>,
    /// The last saved state of current and former repositories. Lock `records` first.
    history: Mutex<Vec<Record>>,
    /// Locked during an exchange with the gateway group.
    exchanging: tokio::sync::Mutex<()>,
}

#[derive(Default, Deserialize, Serialize)]
struct Stored {
    version: u32,
    repositories: Vec<Record>,
    /// Repositories that are no longer connected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    former: Vec<Record>,
}

/// The results of one repository.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(crate) struct Record {
    name: String,
    location: String,
    /// By device name.
    devices: BTreeMap<String, DeviceRecord>,
    pub(crate) verification: Option<Verification>,
    /// The devices of the running backup job. After a crash, their backups count as failed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) running: Vec<String>,
    #[serde(default)]
    pub(crate) integrity: Integrity,
    /// The gateway group's record at the last exchange, with its key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    shared: Option<(String, serde_json::Value)>,
    /// Why the last exchange with the gateway group left this record out.
    #[serde(skip)]
    skipped: Option<shared::Skipped>,
    /// The last measurement of a directory repository.
    #[serde(skip)]
    pub(crate) space: Option<Result<RepositorySpace, String>>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
struct DeviceRecord {
    naa: String,
    status: DeviceBackupStatus,
}

impl DeviceRecord {
    /// A new device does not inherit the results of an old one with its name. A device that failed to open has no NAA.
    fn is_of(&self, naa: &str) -> bool {
        naa.is_empty() || self.naa.is_empty() || self.naa == naa
    }
}

impl Record {
    /// `in_job` says that no other job can have changed the repository since the finding.
    fn apply(&mut self, finding: &Finding, in_job: bool) {
        let knew_none = self.integrity.is_new();
        self.integrity.apply(finding);
        let Finding::Inventory { present, .. } = finding else {
            return;
        };
        let missing = &mut self.integrity.missing_devices;
        if knew_none {
            let backed_up = self
                .devices
                .iter()
                .filter(|(_, device)| device.status.last_success.is_some());
            missing.extend(backed_up.map(|(name, _)| name.clone()));
        }
        missing.retain(|name| present.iter().all(|backup| backup.source.device != *name));
        if in_job {
            self.correct_last_successes(present);
        }
    }

    pub(crate) fn has_backups(&self) -> bool {
        !self.integrity.known.backups.is_empty()
            || self
                .devices
                .values()
                .any(|it| it.status.last_success.is_some())
    }

    /// A backup that is gone must not remain the last success of its device.
    fn correct_last_successes(&mut self, present: &[Backup]) {
        for DeviceRecord { naa, status } in self.devices.values_mut() {
            let own = present
                .iter()
                .filter(|backup| backup.source.identity == *naa);
            let times =
                own.filter_map(|backup| Timestamp::from_millisecond(backup.source.time_ms).ok());
            let limit = status.last_success.max(Some(Timestamp::now()));
            status.last_success = times.filter(|time| Some(*time) <= limit).max();
        }
    }

    pub(crate) fn device(&mut self, name: &str, naa: &str) -> &mut DeviceBackupStatus {
        let record = self.devices.entry(name.to_owned()).or_default();
        if !record.is_of(naa) {
            *record = DeviceRecord::default();
        }
        if !naa.is_empty() {
            naa.clone_into(&mut record.naa);
        }
        name.clone_into(&mut record.status.device);
        &mut record.status
    }
}

fn decode(bytes: &[u8]) -> io::Result<Stored> {
    match serde_json::from_slice(bytes)? {
        stored @ Stored {
            version: VERSION, ..
        } => Ok(stored),
        Stored { version, .. } => Err(io::Error::other(format!("unknown version {version}"))),
    }
}

/// The record of a repository. A new location may hold a copy of the same repository, so its content is remembered.
fn record_of<'a>(records: &'a mut Vec<Record>, repository: &Repository) -> &'a mut Record {
    let new = || Record {
        name: repository.name.clone(),
        location: repository.location.clone(),
        ..Record::default()
    };
    let index = records
        .iter()
        .position(|record| record.name == repository.name);
    let index = index.unwrap_or_else(|| {
        records.push(new());
        records.len() - 1
    });
    let record = &mut records[index];
    if record.location != repository.location {
        *record = Record {
            integrity: std::mem::take(&mut record.integrity),
            ..new()
        };
        record.integrity.moved = true;
    }
    record
}

impl Results {
    pub(crate) fn load(data_dir: &Path) -> Self {
        let path = data_dir.join(FILE);
        let records = std::fs::read(&path).and_then(|bytes| decode(&bytes));
        let mut lost = false;
        if let Err(error) = &records
            && error.kind() != io::ErrorKind::NotFound
        {
            lost = true;
            tracing::warn!(%error, path = %path.display(), "cannot read the last backup results");
        }
        let Stored {
            repositories: mut records,
            mut former,
            ..
        } = records.unwrap_or_default();
        for record in &mut records {
            // Earlier releases stored damage only as a failed verification.
            if record.integrity.is_new()
                && let Some(Verification {
                    error: Some(error), ..
                }) = &record.verification
                && error.contains(" is damaged: ")
            {
                record.integrity.apply(&Finding::Damage(error.clone()));
                record.integrity.apply(&Finding::ScanNeeded);
            }
            for device in std::mem::take(&mut record.running) {
                let failure = "the service stopped during the backup".to_owned();
                record.device(&device, "").last_failure = Some(failure);
            }
        }
        history::update(&mut former, &records);
        Self {
            path,
            history: Mutex::new(former),
            saved: Mutex::default(),
            lost: lost.into(),
            records: Mutex::new(records),
            exchanging: tokio::sync::Mutex::default(),
        }
    }

    pub(crate) fn views(&self, admin: &Admin) -> Vec<RepositoryView> {
        let current = admin.current().ok();
        let Some(current) = current.filter(|current| !current.document.repositories.is_empty())
        else {
            return Vec::new();
        };
        let live = admin.san().devices().into_iter();
        let live: HashMap<_, _> = live.map(|device| (device.name, device.naa)).collect();
        let mut records = self.records.lock();
        self.mark_if_lost(&mut records, &current.document.repositories);
        let view = |settings: &Repository| {
            let record = record_of(&mut records, settings);
            let devices = record
                .devices
                .iter()
                .filter(|(name, device)| live.get(*name).is_some_and(|naa| device.is_of(naa)))
                .map(|(_, device)| device.status.clone());
            RepositoryView {
                settings: settings.clone(),
                devices: devices.collect(),
                verification: record.verification.clone(),
                damage: record.integrity.known.damage.clone(),
                mismatch: record.integrity.mismatch(),
                space: record.space.clone().and_then(Result::ok),
                unavailable: record.space.clone().and_then(Result::err),
            }
        };
        current.document.repositories.iter().map(view).collect()
    }

    /// The unreadable file may have recorded damage, so each repository needs a verification.
    fn mark_if_lost(&self, records: &mut Vec<Record>, repositories: &[Repository]) {
        if self.lost.swap(false, Relaxed) {
            for repository in repositories {
                let error = Some(format!(
                    "the results of earlier jobs are lost, because {FILE} was unreadable"
                ));
                record_of(records, repository).verification = Some(Verification {
                    time: Timestamp::now(),
                    error,
                });
            }
        }
    }

    /// Changes a record in memory. Call [`Self::save`] afterwards.
    pub(crate) fn edit<T>(
        &self,
        repository: &Repository,
        edit: impl FnOnce(&mut Record) -> T,
    ) -> T {
        edit(record_of(&mut self.records.lock(), repository))
    }

    /// Marks the damaged and the held backups. A hold in any repository applies to all, and to a VM's whole backup.
    pub(crate) fn mark(&self, repository: &Repository, backups: &mut [BackupInfo]) {
        let mut records = self.records.lock();
        for backup in &mut *backups {
            backup.damaged = record_of(&mut records, repository)
                .integrity
                .is_damaged(backup);
            backup.held = records.iter().any(|it| it.integrity.holds(backup));
        }
        let set = |it: &BackupInfo| it.group.clone().filter(|_| it.vm.is_some());
        let held = HashSet::<_>::from_iter(backups.iter().filter(|it| it.held).filter_map(set));
        for backup in backups {
            backup.held |= set(backup).is_some_and(|id| held.contains(&id));
        }
    }

    pub(crate) async fn forget(self: &Arc<Self>, admin: &Admin, name: &str) {
        self.reset(name);
        self.save(admin).await;
    }

    /// Saves the records of the configured repositories and devices. A failure does not fail the job.
    pub(crate) async fn save(self: &Arc<Self>, admin: &Admin) {
        let results = Arc::clone(self);
        warn_unsaved(admin.look(move |admin| results.write(admin)).await);
        self.try_exchange(admin).await;
    }

    /// Like [`Self::save`]. Blocks.
    pub(crate) fn save_now(self: &Arc<Self>, admin: &Admin) {
        warn_unsaved(self.write(admin));
        tokio::runtime::Handle::current().block_on(self.try_exchange(admin));
    }

    fn write(&self, admin: &Admin) -> Result<(), Problem> {
        let mut saved = self.saved.lock();
        let document = &admin.current()?.document;
        let mut records = self.records.lock();
        self.mark_if_lost(&mut records, &document.repositories);
        let mut history = self.history.lock();
        history::update(&mut history, &records);
        records.retain_mut(|record| {
            record
                .devices
                .retain(|name, _| document.iscsi.device(name).is_some());
            document
                .repositories
                .iter()
                .any(|repository| record.name == repository.name)
        });
        let stored = Stored {
            version: VERSION,
            repositories: records.clone(),
            former: history
                .iter()
                .filter(|old| !old.is_among(&records))
                .cloned()
                .collect(),
        };
        drop((history, records));
        let json = serde_json::to_vec_pretty(&stored).map_err(|error| tasks::internal(&error))?;
        if json != *saved {
            atomic_file::write(&self.path, &json).map_err(|error| tasks::internal(&error))?;
            *saved = json;
        }
        Ok(())
    }
}

fn warn_unsaved(result: Result<(), Problem>) {
    if let Err(error) = result {
        tracing::warn!(%error, "cannot save the last backup results");
    }
}
