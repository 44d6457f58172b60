//! The state of one share that outlives changes of the settings: its health, calls in progress and inotify instance.

use std::io;
use std::path::Path;
use std::sync::{Arc, Weak};

use parking_lot::{Condvar, Mutex};
use rustix::fs::inotify::WatchFlags;
use rustix::io::Errno;
use tokio::time::Instant;

use super::limits;
use super::watcher::{Listener, Subscription, Watcher};
use crate::status::Trouble;

#[derive(Default)]
pub(crate) struct Disk {
    calls: Mutex<Calls>,
    returned: Condvar,
    watcher: Mutex<Weak<Watcher>>,
    /// When an inotify limit was last reached.
    exhausted: Mutex<Option<Instant>>,
    probe: Mutex<Probe>,
}

#[derive(Default)]
struct Probe {
    running_since: Option<Instant>,
    failure: Option<String>,
}

#[derive(Default)]
struct Calls {
    running: usize,
    /// A wait has timed out, and no call has returned since.
    hung: bool,
}

/// A call in progress.
pub(super) struct Call<'a>(&'a Disk);

impl Disk {
    /// Waits for a turn to use the disk. A hung disk therefore holds a limited number of connections.
    pub(super) fn call(&self) -> io::Result<Call<'_>> {
        let mut calls = self.calls.lock();
        if calls.running >= limits::DISK_CALLS && !calls.hung {
            let is_full = |calls: &mut Calls| calls.running >= limits::DISK_CALLS;
            self.returned
                .wait_while_for(&mut calls, is_full, limits::DISK_QUEUE_TIMEOUT);
        }
        if calls.running >= limits::DISK_CALLS {
            calls.hung = true;
            return Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "disk I/O timed out",
            ));
        }
        calls.running += 1;
        Ok(Call(self))
    }

    /// Reports the `events` of `path` to `listener`, if the kernel can watch the path.
    pub(super) fn watch(
        &self,
        path: &Path,
        events: WatchFlags,
        listener: Arc<dyn Listener>,
    ) -> Option<Subscription> {
        let subscribed = self
            .watcher()
            .and_then(|watcher| watcher.subscribe(path, events, listener));
        if let Some(Errno::NOSPC | Errno::MFILE) =
            subscribed.as_ref().err().and_then(Errno::from_io_error)
        {
            *self.exhausted.lock() = Some(Instant::now());
        }
        subscribed.ok()
    }

    fn watcher(&self) -> io::Result<Arc<Watcher>> {
        let mut running = self.watcher.lock();
        let watcher = running.upgrade().map_or_else(Watcher::start, Ok)?;
        *running = Arc::downgrade(&watcher);
        Ok(watcher)
    }

    /// Checks in the background that `directory` can be read, unless the previous check is still running.
    pub(crate) fn probe(self: &Arc<Self>, directory: &Path) {
        let mut probe = self.probe.lock();
        if probe.running_since.is_some() {
            return;
        }
        let (disk, directory) = (Arc::clone(self), directory.to_owned());
        // Not a thread of the runtime, whose shutdown would wait for a hung disk.
        let started = std::thread::Builder::new().spawn(move || {
            let error = directory.read_dir().err();
            let failure =
                error.map(|error| format!("cannot read {}: {error}", directory.display()));
            *disk.probe.lock() = Probe {
                running_since: None,
                failure,
            };
        });
        probe.running_since = started.is_ok().then(Instant::now);
    }

    pub(crate) fn failure(&self) -> Option<String> {
        let probe = self.probe.lock();
        let is_late = |since: Instant| since.elapsed() > limits::DISK_QUEUE_TIMEOUT;
        match self.calls.lock().hung || probe.running_since.is_some_and(is_late) {
            true => Some("its disk is overloaded or does not respond".to_owned()),
            false => probe.failure.clone(),
        }
    }

    pub(super) fn trouble(&self, share: &str) -> Option<Trouble> {
        if let Some(cause) = self.failure() {
            return Some(Trouble {
                what: format!("share {share} is unavailable"),
                cause,
                next_step: "check that the share's disk works and is mounted, and that the service can read the directory".to_owned(),
            });
        }
        let exhausted = (*self.exhausted.lock())?;
        (exhausted.elapsed() < limits::TROUBLE_SHOWN).then(|| Trouble {
            what: format!("share {share} cannot grant leases or report changes"),
            cause: "the service has reached an inotify limit".to_owned(),
            next_step:
                "raise fs.inotify.max_user_watches and fs.inotify.max_user_instances with sysctl"
                    .to_owned(),
        })
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        let mut calls = self.0.calls.lock();
        calls.running -= 1;
        calls.hung = false;
        self.0.returned.notify_one();
    }
}
