//! What was started, for whoever has to end it: also for a later run of the service.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use atomic_file::AtomicFile;
use cluster::Place;
use cluster::model::Boot;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::family::Process;
use crate::machine::memory::Transfer;
use crate::{HostError, Orders, Trouble, limits};

/// One resource, from before its start until nothing of it is left.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Record {
    /// In another boot it is about nothing any more.
    boot: Boot,
    /// What was ordered, without secrets.
    pub(crate) orders: Orders,
    /// Whether its start has come to a good end.
    pub(crate) runs: bool,
    /// The block device of a disk, or of a file system.
    pub(crate) device: Option<PathBuf>,
    /// Somebody has paused the virtual machine that it is.
    #[serde(default)]
    pub(crate) paused: bool,
    /// It was so when it came here from another node, and its guest has not run since.
    #[serde(default)]
    pub(crate) idle: bool,
    /// The QEMU to which the node's network was closed, or of which people were told that it cannot be.
    #[serde(default)]
    pub(crate) enclosed: Option<Process>,
    /// The unfinished save or load of a VM's memory.
    #[serde(default)]
    pub(crate) transfer: Option<Transfer>,
    /// The address and process of each iSCSI relay of a VM.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) relays: Vec<(SocketAddr, Process)>,
}

/// All of a host: in memory, and in a file each.
#[derive(Debug)]
pub(crate) struct Records {
    directory: PathBuf,
    boot: Boot,
    all: Mutex<BTreeMap<Place, Record>>,
}

/// Names what belongs to a place: names are fit for files, and no two roles share an epoch.
pub(crate) fn name(place: &Place) -> String {
    format!("{}.{}", place.epoch, place.resource)
}

impl Records {
    /// Reads those of this boot, and removes others.
    pub(crate) fn open(directory: &Path) -> Result<Self, HostError> {
        let failed = |path: &Path, source| HostError::Files {
            path: path.to_owned(),
            source,
        };
        let boot = procfs::sys::kernel::random::boot_id();
        let boot = boot.map_err(|error| failed(Path::new("/proc"), io::Error::other(error)))?;
        let mut all = BTreeMap::new();
        for entry in fs::read_dir(directory).map_err(|error| failed(directory, error))? {
            let path = entry.map_err(|error| failed(directory, error))?.path();
            if path.extension().is_some_and(|end| end == NEW) {
                continue;
            }
            let record = read(&path).map_err(|error| failed(&path, error))?;
            if record.boot == boot {
                all.insert(record.orders.place.clone(), record);
            } else {
                fs::remove_file(&path).map_err(|error| failed(&path, error))?;
            }
        }
        Ok(Self {
            directory: directory.to_owned(),
            boot,
            all: Mutex::new(all),
        })
    }

    pub(crate) fn all(&self) -> Vec<Record> {
        self.all.lock().values().cloned().collect()
    }

    pub(crate) fn get(&self, place: &Place) -> Option<Record> {
        self.all.lock().get(place).cloned()
    }

    /// Another resource of the same placement.
    pub(crate) fn beside(&self, place: &Place, resource: &str) -> Option<Record> {
        self.get(&Place {
            resource: resource.to_owned(),
            ..place.clone()
        })
    }

    /// Everything of a placement that is here.
    pub(crate) fn of_role(&self, place: &Place) -> Vec<Record> {
        let all = self.all.lock();
        let own = all
            .iter()
            .filter(|(other, _)| (&other.role, other.epoch) == (&place.role, place.epoch));
        own.map(|(_, record)| record.clone()).collect()
    }

    /// Block device of a disk resource of the same placement.
    pub(crate) fn device(&self, place: &Place, disk: &str) -> Result<PathBuf, Trouble> {
        let device = self.beside(place, disk).and_then(|record| record.device);
        device.ok_or_else(|| Trouble::NotHere(disk.to_owned()))
    }

    /// Notes what is about to be started. What is known of an earlier start of it stays.
    pub(crate) fn begin(&self, orders: &Orders) -> Result<(), Trouble> {
        let before = self.get(&orders.place);
        let mut orders = orders.clone();
        // A disk keeps its claim and its paths when its VM returns from a failed migration.
        if let Some(disk) = &mut orders.disk {
            disk.epoch = disk
                .epoch
                .or_else(|| before.as_ref()?.orders.disk.as_ref()?.epoch);
            if let Some(old) = before
                .as_ref()
                .filter(|it| it.runs)
                .and_then(|it| it.orders.disk.as_ref())
            {
                disk.disk.portals.clone_from(&old.disk.portals);
            }
        }
        self.put(Record {
            boot: self.boot.clone(),
            orders,
            runs: before.as_ref().is_some_and(|record| record.runs),
            paused: before.as_ref().is_some_and(|record| record.paused),
            idle: before.as_ref().is_some_and(|record| record.idle),
            enclosed: before.as_ref().and_then(|record| record.enclosed),
            transfer: before.as_ref().and_then(|record| record.transfer.clone()),
            relays: before
                .as_ref()
                .map(|record| record.relays.clone())
                .unwrap_or_default(),
            device: before.and_then(|record| record.device),
        })
    }

    /// Notes more about it.
    pub(crate) fn add(&self, place: &Place, more: impl FnOnce(&mut Record)) -> Result<(), Trouble> {
        let record = self.get(place);
        let mut record = record.ok_or_else(|| Trouble::NotHere(place.resource.clone()))?;
        more(&mut record);
        self.put(record)
    }

    /// Nothing of it is left.
    pub(crate) fn remove(&self, place: &Place) -> Result<(), Trouble> {
        let removed = fs::remove_file(self.directory.join(name(place)));
        if let Err(error) = removed
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(Trouble::Record(error));
        }
        self.all.lock().remove(place);
        Ok(())
    }

    /// Whole or not at all. A crash of the host ends what the record is about, so nothing is synced.
    fn put(&self, record: Record) -> Result<(), Trouble> {
        let text = serde_json::to_vec(&record)
            .map_err(io::Error::other)
            .map_err(Trouble::Record)?;
        let path = self.directory.join(name(&record.orders.place));
        let new = path.with_added_extension(NEW);
        let file = AtomicFile::new(path).temporary(new).no_sync();
        let written = file.write(&text);
        written.map_err(|error| Trouble::Record(error.source))?;
        self.all.lock().insert(record.orders.place.clone(), record);
        Ok(())
    }
}

const NEW: &str = "~new";

fn read(path: &Path) -> io::Result<Record> {
    let mut text = Vec::new();
    File::open(path)?
        .take(limits::RECORD_BYTES_MAX)
        .read_to_end(&mut text)?;
    serde_json::from_slice(&text).map_err(io::Error::other)
}
