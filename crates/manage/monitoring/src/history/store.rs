//! The series of a host in memory, and their files: `host.v1` and `vm-UUID.v1`.
//!
//! Files are updated in place and not synced, which takes a few pages for each save and needs no free space.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read as _};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use api::history::{UsageHistory, UsagePoint, UsageRange};
use parking_lot::Mutex;
use rustix::fs::OFlags;

use super::limits;
use super::series::{FILE_BYTES, Series};

pub(super) const HOST: &str = "host.v1";

pub(super) fn vm_name(uuid: &str) -> String {
    format!("vm-{uuid}.v1")
}

/// The usage history of this host and of the VMs that ran on it.
#[derive(Debug, Default)]
pub struct Store {
    /// By file name. Never locked during I/O.
    series: Mutex<BTreeMap<String, Series>>,
    /// Locked during a save. Empty until the files are loaded.
    pub(super) files: Mutex<Option<Files>>,
}

#[derive(Debug)]
pub(super) struct Files {
    directory: PathBuf,
    /// Files that could not be loaded. They may be intact, so they are not overwritten.
    unreadable: BTreeSet<String>,
    /// The last save failed, and the failure was logged.
    failing: bool,
}

impl Store {
    /// The history of this host.
    pub fn of_host(&self, range: UsageRange) -> UsageHistory {
        self.history(HOST, range, node::clock() / 1000)
    }

    /// The history of a VM while it ran on this node.
    pub fn of_local_vm(&self, uuid: &str, range: UsageRange) -> UsageHistory {
        self.history(&vm_name(uuid), range, node::clock() / 1000)
    }

    pub(super) fn history(&self, name: &str, range: UsageRange, now: u64) -> UsageHistory {
        match self.series.lock().get(name) {
            Some(series) => series.history(range, now),
            None => Series::default().history(range, now),
        }
    }

    pub(super) fn record(&self, name: &str, sample: UsagePoint) {
        let mut all = self.series.lock();
        let vms = all.iter().filter(|(name, _)| *name != HOST);
        if name != HOST && !all.contains_key(name) && vms.clone().count() >= limits::VMS_MAX {
            let ages = vms.map(|(name, series)| (series.updated.abs_diff(sample.time), name));
            let inactive = ages
                .max()
                .filter(|(age, _)| *age > limits::INACTIVE_SECONDS);
            let Some(oldest) = inactive.map(|(_, name)| name.clone()) else {
                return;
            };
            all.remove(&oldest);
        }
        all.entry(name.to_owned()).or_default().record(sample);
    }

    /// Reads the files, before the first sample is recorded. Waits for the disk.
    pub(super) fn load(&self, directory: &Path) {
        let names = match stored_names(directory) {
            Ok(names) => names,
            Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeSet::new(),
            Err(error) => return warn_unreadable(directory, &error),
        };
        let mut unreadable = BTreeSet::new();
        for name in names.into_iter().take(limits::VMS_MAX + 1) {
            let (path, mut bytes) = (directory.join(&name), Vec::new());
            let file = options().read(true).open(&path);
            let read = file.and_then(|file| file.take(FILE_BYTES as u64).read_to_end(&mut bytes));
            if let Err(error) = read {
                warn_unreadable(&path, &error);
                unreadable.insert(name.clone());
            }
            let series = Series::decode(&bytes);
            self.series.lock().insert(name, series);
        }
        *self.files.lock() = Some(Files {
            directory: directory.to_owned(),
            unreadable,
            failing: false,
        });
    }

    /// Writes the changes. The next save repeats what fails. Waits for the disk.
    pub(super) fn save(&self) {
        let mut files = self.files.lock();
        let Some(Files {
            directory,
            unreadable,
            failing,
        }) = &mut *files
        else {
            return;
        };
        let names: BTreeSet<String> = self.series.lock().keys().cloned().collect();
        let mut result = Ok(());
        if !directory.is_dir() {
            result = DirBuilder::new().mode(0o700).create(&*directory);
        }
        let stored = stored_names(directory).unwrap_or_default();
        for replaced in stored.difference(&names) {
            let removed = fs::remove_file(directory.join(replaced));
            result = result.and(removed);
        }
        for name in names.difference(unreadable) {
            let saved = self.save_series(directory, name);
            result = result.and(saved);
        }
        if let (Err(error), false) = (&result, *failing) {
            let path = directory.display();
            tracing::warn!(%path, %error, "cannot save the usage history; it is kept in memory");
        }
        *failing = result.is_err();
    }

    fn save_series(&self, directory: &Path, name: &str) -> io::Result<()> {
        let has_changed = |series: &&Series| series.sequence > series.saved;
        let Some(copy) = self.series.lock().get(name).filter(has_changed).cloned() else {
            return Ok(());
        };
        let file = options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(directory.join(name))?;
        if copy.saved > 0 && file.metadata()?.len() == FILE_BYTES as u64 {
            for (offset, slot) in copy.unsaved() {
                file.write_all_at(&slot, offset)?;
            }
        } else {
            file.write_all_at(&copy.encode(), 0)?;
            file.set_len(FILE_BYTES as u64)?;
        }
        if let Some(series) = self.series.lock().get_mut(name) {
            series.saved = copy.sequence;
        }
        Ok(())
    }
}

/// Follows no link, and does not wait for a FIFO.
fn options() -> OpenOptions {
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK;
    let mut options = File::options();
    options.mode(0o600).custom_flags(flags.bits().cast_signed());
    options
}

/// The files in this format, the host's first. Other files are left alone.
fn stored_names(directory: &Path) -> io::Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    for entry in directory.read_dir()? {
        let name = entry?.file_name().into_string().unwrap_or_default();
        if name == HOST || name.starts_with("vm-") && name.ends_with(".v1") {
            names.insert(name);
        }
    }
    Ok(names)
}

fn warn_unreadable(path: &Path, error: &io::Error) {
    tracing::warn!(
        path = %path.display(),
        %error,
        "cannot read the usage history, so new samples are not saved; repair or delete it and restart the service"
    );
}
