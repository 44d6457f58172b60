//! The last results of the jobs, kept across restarts for the health checks.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::backup::{BackupInfo, DeviceBackupStatus, Repository, RepositoryView, Verification};
use changes::Admin;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

const FILE: &str = "backup-results.json";
const VERSION: u32 = 1;

#[derive(Debug)]
pub(crate) struct Results {
    /// Locked while the file is written.
    path: Mutex<PathBuf>,
    records: Mutex<Vec<Record>>,
}

#[derive(Deserialize, Serialize)]
struct Stored {
    version: u32,
    repositories: Vec<Record>,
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
    fn is_of(&self, repository: &Repository) -> bool {
        self.name == repository.name && self.location == repository.location
    }

    pub(crate) fn is_last_success(&self, backup: &BackupInfo) -> bool {
        let record = self.devices.get(&backup.device);
        record.is_some_and(|record| {
            record.naa == backup.naa && record.status.last_success == Some(backup.created)
        })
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

fn decode(bytes: &[u8]) -> io::Result<Vec<Record>> {
    match serde_json::from_slice(bytes)? {
        Stored {
            version: VERSION,
            repositories,
        } => Ok(repositories),
        Stored { version, .. } => Err(io::Error::other(format!("unknown version {version}"))),
    }
}

impl Results {
    /// An unreadable file counts as no results: no backup depends on it.
    pub(crate) fn load(data_dir: &Path) -> Self {
        let path = data_dir.join(FILE);
        let records = std::fs::read(&path).and_then(|bytes| decode(&bytes));
        if let Err(error) = &records
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, path = %path.display(), "cannot read the last backup results");
        }
        let mut records = records.unwrap_or_default();
        for record in &mut records {
            for device in std::mem::take(&mut record.running) {
                let failure = "the service stopped during the backup".to_owned();
                record.device(&device, "").last_failure = Some(failure);
            }
        }
        Self {
            path: Mutex::new(path),
            records: Mutex::new(records),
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
        let records = self.records.lock();
        let view = |settings: &Repository| {
            let record = records.iter().find(|record| record.is_of(settings));
            let devices = (record.iter().flat_map(|record| &record.devices))
                .filter(|(name, device)| live.get(*name).is_some_and(|naa| device.is_of(naa)))
                .map(|(_, device)| device.status.clone());
            RepositoryView {
                settings: settings.clone(),
                devices: devices.collect(),
                verification: record.and_then(|record| record.verification.clone()),
            }
        };
        current.document.repositories.iter().map(view).collect()
    }

    /// Changes a record in memory. Call [`Self::save`] afterwards.
    pub(crate) fn edit<T>(
        &self,
        repository: &Repository,
        edit: impl FnOnce(&mut Record) -> T,
    ) -> T {
        let mut records = self.records.lock();
        let index = records.iter().position(|record| record.is_of(repository));
        let index = index.unwrap_or_else(|| {
            let Repository { name, location, .. } = repository.clone();
            records.push(Record {
                name,
                location,
                ..Record::default()
            });
            records.len() - 1
        });
        edit(&mut records[index])
    }

    pub(crate) async fn forget(self: &Arc<Self>, admin: &Admin, name: &str) {
        self.records.lock().retain(|record| record.name != name);
        self.save(admin).await;
    }

    /// Saves the records of the configured repositories and devices. A failure does not fail the job.
    pub(crate) async fn save(self: &Arc<Self>, admin: &Admin) {
        let results = Arc::clone(self);
        let saved = admin.look(move |admin| {
            let path = results.path.lock();
            let document = &admin.current()?.document;
            let mut records = results.records.lock();
            records.retain_mut(|record| {
                record
                    .devices
                    .retain(|name, _| document.iscsi.device(name).is_some());
                document
                    .repositories
                    .iter()
                    .any(|repository| record.is_of(repository))
            });
            let stored = Stored {
                version: VERSION,
                repositories: records.clone(),
            };
            drop(records);
            let json =
                serde_json::to_vec_pretty(&stored).map_err(|error| tasks::internal(&error))?;
            atomic_file::write(&path, &json).map_err(|error| tasks::internal(&error))
        });
        if let Err(error) = saved.await {
            tracing::warn!(%error, "cannot save the last backup results");
        }
    }
}
