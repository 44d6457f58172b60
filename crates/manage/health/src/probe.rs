//! Measures files and file systems on threads that nothing joins, so that a hung disk delays no request and no stop.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Instant;

use api::health::FileSystemSpace;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::timeout;

use crate::limits;

/// Runs `work` on a new thread. `None` if the thread cannot start. The caller limits the number of calls in progress.
pub(crate) async fn detached<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let (sender, receiver) = oneshot::channel();
    spawn(move || drop(sender.send(work())))?;
    receiver.await.ok()
}

fn spawn(work: impl FnOnce() + Send + 'static) -> Option<()> {
    let thread = std::thread::Builder::new().name("health".to_owned());
    thread.spawn(work).ok().map(drop)
}

/// Reads a small file, for as long as its disk takes.
pub(crate) async fn read(path: PathBuf) -> Option<Vec<u8>> {
    let work = move || {
        let mut bytes = Vec::new();
        let mut file = File::open(path).ok()?.take(limits::FILE_BYTES_MAX);
        file.read_to_end(&mut bytes).ok().map(|_| bytes)
    };
    detached(work).await?
}

/// A measured path.
#[derive(Clone, Debug)]
pub(crate) struct Usage {
    /// Bytes that the file has allocated.
    pub(crate) allocated: u64,
    /// Mount point, size, used and free space.
    pub(crate) file_system: Arc<FileSystemSpace>,
}

/// Measures a path, or its closest existing parent. `known` caches file systems by device number. Waits for the disk.
pub(crate) fn measure(
    path: &Path,
    known: &mut HashMap<u64, Arc<FileSystemSpace>>,
) -> io::Result<Usage> {
    let metadata = match (path.metadata(), path.parent()) {
        (Err(error), Some(parent)) if error.kind() == io::ErrorKind::NotFound => {
            return Ok(Usage {
                allocated: 0,
                ..measure(parent, known)?
            });
        }
        (metadata, _) => metadata?,
    };
    let file_system = match known.entry(metadata.dev()) {
        Entry::Occupied(entry) => entry.into_mut(),
        Entry::Vacant(entry) => entry.insert(Arc::new(file_system(path, metadata.dev())?)),
    };
    Ok(Usage {
        allocated: metadata.blocks().saturating_mul(512),
        file_system: Arc::clone(file_system),
    })
}

fn file_system(path: &Path, device: u64) -> io::Result<FileSystemSpace> {
    let path = path.canonicalize()?;
    let on_device = |parent: &&Path| parent.metadata().is_ok_and(|parent| parent.dev() == device);
    let mount_point = path
        .ancestors()
        .take_while(on_device)
        .last()
        .unwrap_or(&path);
    let space = rustix::fs::statvfs(&path)?;
    let bytes = |blocks: u64| blocks.saturating_mul(space.f_frsize);
    Ok(FileSystemSpace {
        mount_point: mount_point.display().to_string(),
        size: bytes(space.f_blocks),
        used: bytes(space.f_blocks.saturating_sub(space.f_bfree)),
        free: bytes(space.f_bavail),
        ..FileSystemSpace::default()
    })
}

/// The last measurements. Never locked during I/O.
#[derive(Debug, Default)]
pub(crate) struct Measurements {
    pub(crate) paths: HashMap<PathBuf, Usage>,
    /// The mount point or directory, and the error, of each path whose last measurement failed.
    pub(crate) errors: HashMap<PathBuf, (String, String)>,
    /// The start of each measurement in progress, by mount point, or by directory if the mount point is unknown.
    pub(crate) waiting: HashMap<String, Instant>,
}

impl Measurements {
    /// Reserves the file system of `path`, unless a thread already waits for it.
    fn begin(&mut self, path: &Path) -> Option<String> {
        let place = match self.paths.get(path) {
            Some(usage) => usage.file_system.mount_point.clone(),
            None => path.parent().unwrap_or(path).display().to_string(),
        };
        if self.waiting.contains_key(&place) || self.waiting.len() >= limits::SWEEP_THREADS_MAX {
            return None;
        }
        self.waiting.insert(place.clone(), tasks::now());
        Some(place)
    }
}

type Sweep = (Vec<PathBuf>, oneshot::Sender<()>);

/// Measures all paths on one thread. A thread that is stuck is replaced, and ends when its disk answers.
#[derive(Debug, Default)]
pub(crate) struct Sweeper {
    worker: Option<SyncSender<Sweep>>,
    late: Option<oneshot::Receiver<()>>,
}

impl Sweeper {
    /// Starts a sweep, and gives it [`limits::SWEEP_TIME`] to finish.
    pub(crate) async fn sweep(&mut self, paths: Vec<PathBuf>, results: &Arc<Mutex<Measurements>>) {
        let is_stuck = self
            .late
            .take()
            .is_some_and(|mut late| late.try_recv() == Err(TryRecvError::Empty));
        if is_stuck || self.worker.is_none() {
            let (sender, sweeps) = sync_channel::<Sweep>(1);
            let results = Arc::clone(results);
            let work = move || {
                for (paths, _done) in sweeps {
                    sweep(paths, &results);
                }
            };
            self.worker = spawn(work).map(|()| sender);
        }
        let (done, mut finished) = oneshot::channel();
        self.worker
            .take_if(|worker| worker.try_send((paths, done)).is_err());
        if timeout(limits::SWEEP_TIME, &mut finished).await.is_err() {
            self.late = Some(finished);
        }
    }
}

fn sweep(paths: Vec<PathBuf>, results: &Mutex<Measurements>) {
    let wanted = std::collections::HashSet::<_>::from_iter(&paths);
    results.lock().paths.retain(|path, _| wanted.contains(path));
    results
        .lock()
        .errors
        .retain(|path, _| wanted.contains(path));
    let mut known = HashMap::new();
    for path in paths {
        let Some(place) = results.lock().begin(&path) else {
            continue;
        };
        let usage = measure(&path, &mut known);
        let mut results = results.lock();
        let started = results.waiting.remove(&place);
        match usage {
            Ok(usage) => {
                results.errors.remove(&path);
                results.paths.insert(path, usage);
            }
            Err(error) => drop(results.errors.insert(path, (place, error.to_string()))),
        }
        if started.is_some_and(|started| started.elapsed() > limits::INTERVAL) {
            // Another thread has measured since.
            known.clear();
        }
    }
}
