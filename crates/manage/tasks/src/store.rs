//! Keeps each task in a file `NUMBER.json`. One thread writes at a time, so a hung disk holds only that thread.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use api::task::Task;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::watch;

use crate::limits;

const VERSION: u32 = 1;

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Record {
    version: u32,
    pub(crate) task: Task,
    /// See [`Running::set_goal`](crate::Running::set_goal).
    pub(crate) goal: Option<Value>,
}

impl Record {
    pub(crate) const fn new(task: Task, goal: Option<Value>) -> Self {
        Self {
            version: VERSION,
            task,
            goal,
        }
    }
}

/// The records that are not on disk yet. `None` deletes the file.
type Pending = BTreeMap<u64, Option<Record>>;

#[derive(Clone, Debug)]
pub(crate) struct Store {
    directory: Option<PathBuf>,
    /// The pending records, and whether a thread is writing.
    queue: watch::Sender<(Pending, bool)>,
}

impl Store {
    /// Without a directory, nothing is stored.
    pub(crate) fn new(directory: Option<PathBuf>) -> Self {
        Self {
            directory,
            queue: watch::Sender::default(),
        }
    }

    /// All records by number. A file that cannot be read gives `None`. Blocks.
    pub(crate) fn load(&self) -> BTreeMap<u64, Option<Record>> {
        let entries = self.directory.iter().flat_map(fs::read_dir);
        let entries = entries.flatten().flatten();
        let read = |entry: fs::DirEntry| {
            let name = entry.file_name();
            let id = name.to_str()?.strip_suffix(".json")?.parse().ok()?;
            let record = fs::read(entry.path())
                .ok()
                .and_then(|json| serde_json::from_slice(&json).ok());
            Some((
                id,
                record.filter(|it: &Record| it.version == VERSION && it.task.id == id),
            ))
        };
        entries.filter_map(read).collect()
    }

    /// Starts to write or delete a record.
    pub(crate) fn put(&self, id: u64, record: Option<Record>) {
        let Some(directory) = self.directory.clone() else {
            return;
        };
        let mut was_writing = false;
        self.queue.send_modify(|(pending, is_writing)| {
            pending.insert(id, record);
            was_writing = std::mem::replace(is_writing, true);
        });
        if !was_writing {
            let store = self.clone();
            boxed::spawn_blocking(move || store.drain(&directory));
        }
    }

    fn drain(&self, directory: &Path) {
        loop {
            let mut next = None;
            self.queue.send_modify(|(pending, is_writing)| {
                next = pending.pop_first();
                *is_writing = next.is_some();
            });
            let Some((id, record)) = next else { return };
            if let Err(error) = write(directory, id, record) {
                tracing::warn!(id, %error, "cannot store the record of a task");
            }
        }
    }

    /// Waits a limited time until all records are on disk.
    pub(crate) async fn flush(&self) {
        let mut queue = self.queue.subscribe();
        let idle = queue.wait_for(|(_, is_writing)| !is_writing);
        let _ = tokio::time::timeout(limits::STORE_WAIT, idle).await;
    }
}

fn write(directory: &Path, id: u64, record: Option<Record>) -> io::Result<()> {
    let path = directory.join(format!("{id}.json"));
    let Some(mut record) = record else {
        return fs::remove_file(path);
    };
    let mut json = serde_json::to_vec(&record)?;
    if json.len() > limits::RECORD_BYTES_MAX {
        record.task.report = None;
        json = serde_json::to_vec(&record)?;
    }
    fs::create_dir_all(directory)?;
    let written = atomic_file::write(&path, &json);
    if written.is_err() && record.task.ended.is_some() {
        // A later start must not act on the goal of an ended task. This works on a full disk too.
        fs::write(&path, "")?;
    }
    Ok(written?)
}
