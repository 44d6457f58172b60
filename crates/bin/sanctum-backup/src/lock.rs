//! restic's lock files, which rustic neither writes nor reads.
//!
//! A process writes its lock and then looks for others, so of two conflicting processes at least one gives up.
//! A stale lock is removed before it is ignored. Its owner, if still alive, finds it missing and fails.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread;

use backup_protocol::{Error, ErrorKind, PROGRAM};
use parking_lot::Mutex;
use rustic_core::Id;
use rustic_core::jiff::Timestamp;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, getpid, pidfd_open, test_kill_process};
use serde::{Deserialize, Serialize};

use crate::backend::{Backend, id_of};
use crate::pace::pause;
use crate::store::{INDEX, LOCKS, Name, SNAPSHOTS};
use crate::{Result, limits};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// A shared lock, or none if the destination is full or read-only.
    Read,
    /// A shared lock.
    Append,
    Exclusive,
}

#[derive(Serialize, Deserialize)]
struct LockFile {
    time: Timestamp,
    exclusive: bool,
    hostname: String,
    username: String,
    pid: i32,
    /// The kernel's boot ID, which tells hosts with the same name apart. restic omits and ignores it.
    boot: Option<String>,
}

impl LockFile {
    fn is_stale(&self, boot: Option<&str>) -> bool {
        let is_local =
            boot.is_some() && self.boot.as_deref() == boot && self.hostname == hostname();
        self.time < Timestamp::now() - limits::LOCK_LIFETIME
            || (is_local && Pid::from_raw(self.pid.max(0)).is_some_and(has_ended))
    }
}

/// Also true if the process has not been reaped yet, or if its ID now belongs to a thread of another process.
fn has_ended(pid: Pid) -> bool {
    match pidfd_open(pid, PidfdFlags::empty()) {
        Ok(process) => {
            let mut exit = [PollFd::new(&process, PollFlags::IN)];
            poll(&mut exit, Some(&Timespec::default())) == Ok(1)
        }
        // For a thread, Linux returns ENOENT or EINVAL, depending on its version.
        Err(Errno::NOENT | Errno::INVAL) => true,
        Err(_) => test_kill_process(pid) == Err(Errno::SRCH),
    }
}

fn hostname() -> String {
    rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned()
}

/// Call this before the process changes its root directory.
pub(crate) fn boot_id() -> Option<String> {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()
}

/// This job's lock on the repository.
pub(crate) struct Lock {
    backend: Arc<Backend>,
    boot: Option<String>,
    file: Mutex<Option<Id>>,
    /// Whether a shared lock is exclusive for now.
    upgraded: AtomicBool,
    /// While the lock is deferred: the snapshot and index files that existed at the start.
    deferred: Mutex<Option<HashSet<Id>>>,
}

impl Lock {
    pub(crate) fn new(backend: Arc<Backend>, boot: Option<String>) -> Self {
        Self {
            backend,
            boot,
            file: Mutex::new(None),
            upgraded: AtomicBool::new(false),
            deferred: Mutex::new(None),
        }
    }

    /// Takes the lock, and renews it until the job ends.
    pub(crate) fn acquire(self: &Arc<Self>, access: Access) -> Result<()> {
        if let Err(error) = self.write(access) {
            return match access {
                Access::Read => self.check_others(access),
                _ => Err(error),
            };
        }
        self.check_others(access)?;
        let lock = self.clone();
        thread::spawn(move || {
            loop {
                pause(limits::LOCK_RENEWAL);
                let renewed = lock.confirm().and_then(|()| lock.write(access));
                // A reader checks all that it reads, so it can continue without a lock. On a full destination, the old
                // lock file stays valid until another program removes it.
                if let Err(error) = renewed
                    && access != Access::Read
                    && error.kind != ErrorKind::Full
                {
                    break lock.backend.fail(error);
                }
            }
        });
        Ok(())
    }

    /// Takes the exclusive lock, or defers it if the destination is full. Other programs cannot write a lock then either.
    pub(crate) fn acquire_or_defer(self: &Arc<Self>) -> Result<()> {
        match self.acquire(Access::Exclusive) {
            Err(error) if error.kind == ErrorKind::Full => {
                *self.deferred.lock() = Some(self.list_content()?);
                self.confirm()
            }
            result => result,
        }
    }

    pub(crate) fn is_deferred(&self) -> bool {
        self.deferred.lock().is_some()
    }

    /// Takes the lock if it is deferred. Fails if another program has used the repository in the meantime.
    pub(crate) fn acquire_deferred(self: &Arc<Self>) -> Result<()> {
        if self.is_deferred() {
            self.acquire(Access::Exclusive)?;
            self.confirm()?;
            *self.deferred.lock() = None;
        }
        Ok(())
    }

    fn list_content(&self) -> Result<HashSet<Id>> {
        let store = &self.backend.store;
        let files = store.list(SNAPSHOTS)?.into_iter().chain(store.list(INDEX)?);
        Ok(files.map(|(id, _)| id).collect())
    }

    fn check_unchanged(&self, before: &HashSet<Id>) -> Result<()> {
        self.check_others(Access::Exclusive)?;
        let (now, needed) = (self.list_content()?, self.backend.snapshots.lock());
        if now.is_subset(before) && needed.iter().all(|(id, _)| now.contains(id)) {
            return Ok(());
        }
        let message = "another program changed the repository while it was too full for a lock. Run the job again";
        Err(Error::new(ErrorKind::Locked, message))
    }

    /// Makes a backup's lock exclusive during `work`. Fails with `Locked` if another program holds any lock.
    pub(crate) fn exclusively(&self, work: impl FnOnce() -> Result<()>) -> Result<()> {
        self.check_others(Access::Exclusive)?;
        self.set_upgraded(true)?;
        let result = self.check_others(Access::Exclusive).and_then(|()| work());
        self.set_upgraded(false).and(result)
    }

    fn set_upgraded(&self, upgraded: bool) -> Result<()> {
        self.upgraded.store(upgraded, SeqCst);
        let written = self.confirm().and_then(|()| self.write(Access::Append));
        written.inspect_err(|error| self.backend.fail(error.clone()))
    }

    /// Fails if another program has removed the lock, or has used the repository while the lock is deferred.
    pub(crate) fn confirm(&self) -> Result<()> {
        if let Some(before) = &*self.deferred.lock() {
            return self.check_unchanged(before);
        }
        let file = self.file.lock();
        let locks = self.backend.store.list(LOCKS)?;
        if locks.iter().any(|(id, _)| Some(*id) == *file) {
            return Ok(());
        }
        let message = "another program removed this job's repository lock. Check the clocks of all hosts that use the repository, and run the job again";
        Err(Error::new(ErrorKind::Locked, message))
    }

    pub(crate) fn release(&self) -> Result<()> {
        self.remove(self.file.lock().take())
    }

    fn remove(&self, file: Option<Id>) -> Result<()> {
        file.map_or(Ok(()), |id| self.backend.store.remove(Name::In(LOCKS, id)))
    }

    /// Writes a new lock file, and removes the previous one.
    fn write(&self, access: Access) -> Result<()> {
        let mut file = self.file.lock();
        self.backend.check()?;
        let content = LockFile {
            time: Timestamp::now(),
            exclusive: access == Access::Exclusive || self.upgraded.load(SeqCst),
            hostname: hostname(),
            username: PROGRAM.to_owned(),
            pid: getpid().as_raw_pid(),
            boot: self.boot.clone(),
        };
        let data = self.backend.cipher()?.encrypt_json(&content)?;
        let (id, store) = (id_of(&data), &self.backend.store);
        match access {
            Access::Read => store.write_optional(Name::In(LOCKS, id), &data.into())?,
            _ => store.write(Name::In(LOCKS, id), &data.into())?,
        }
        self.remove(file.replace(id))
    }

    fn check_others(&self, access: Access) -> Result<()> {
        let (store, cipher) = (&self.backend.store, self.backend.cipher()?);
        let own = *self.file.lock();
        let mut seen = Vec::from_iter(own);
        // A lock that is renewed during the first pass can be missed there, but not in the second.
        for _ in 0..2 {
            let locks = match own {
                None if access == Access::Read => store.list_if_present(LOCKS)?,
                _ => store.list(LOCKS)?,
            };
            for (id, _) in locks {
                if seen.contains(&id) {
                    continue;
                }
                // The owner of a partial file has yet to look for other locks, and will then see this job's.
                let data = store.read(Name::In(LOCKS, id), None)?;
                if let Some(other) = data.and_then(|data| cipher.decrypt_json(&data)) {
                    self.check_other(id, &other, access)?;
                    seen.push(id);
                }
            }
        }
        Ok(())
    }

    fn check_other(&self, id: Id, other: &LockFile, access: Access) -> Result<()> {
        let conflicts = other.exclusive || access == Access::Exclusive;
        if other.is_stale(self.boot.as_deref()) {
            let removed = self.remove(Some(id));
            return if conflicts && access != Access::Read {
                removed
            } else {
                Ok(())
            };
        }
        if !conflicts {
            return Ok(());
        }
        let message = format!(
            "the repository is locked by process {} of {:?} on {:?}, last at {:.0}. Try again when that process has finished; an abandoned lock expires after {} minutes",
            other.pid,
            other.username,
            other.hostname,
            other.time,
            limits::LOCK_LIFETIME.as_secs() / 60
        );
        Err(Error::new(ErrorKind::Locked, message))
    }
}
