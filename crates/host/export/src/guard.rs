//! A process that serves a disk must not wait for that disk to get memory.
//!
//! When memory is short the kernel writes dirty pages back, and whoever allocates may have to wait
//! for it. If that is the process which has to do the writing, nobody ever gets on. So its memory
//! is locked (nothing of it is swapped out or has to be read in again), and its threads carry the
//! I/O flusher flag (their allocations do not start write-back, and are not throttled for it).

use std::fmt;
use std::io;

use rustix::mm::MlockAllFlags;
use rustix::process::{Resource, Rlimit};
use rustix::thread::CapabilitySet;

/// What could be had.
#[derive(Debug)]
pub struct Report {
    /// Memory is locked.
    pub locked: Result<(), GuardError>,
    /// The flag is set, for this thread and for those that it starts from now on.
    pub flusher: Result<(), GuardError>,
    /// The kernel ends other processes first when memory runs out.
    pub spared: Result<(), GuardError>,
    /// An administrator's bound on FUSE requests in seconds, after which the kernel cuts a mount
    /// whose disk is slow. Zero or none is right.
    pub request_timeout: Option<u64>,
}

/// Why something could not be had.
#[derive(Debug, thiserror::Error)]
pub enum GuardError {
    /// The bound on locked memory stays: locking all of it would make allocations fail.
    #[error("cannot raise the locked-memory limit (run as root, or set LimitMEMLOCK=infinity)")]
    Bound(#[source] io::Error),
    /// The kernel refuses to lock.
    #[error("cannot lock the process memory")]
    Lock(#[source] io::Error),
    /// The kernel refuses the flag.
    #[error("cannot set the I/O flusher flag (requires CAP_SYS_RESOURCE and Linux 5.6)")]
    Flusher(#[source] io::Error),
    /// The kernel may end the process when memory runs out.
    #[error("cannot protect the process from the OOM killer (requires CAP_SYS_RESOURCE)")]
    Spared(#[source] io::Error),
}

impl Report {
    /// Whether nothing is missing.
    pub fn complete(&self) -> bool {
        let all = [&self.locked, &self.flusher, &self.spared];
        all.into_iter().all(Result::is_ok) && self.request_timeout.unwrap_or(0) == 0
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut words = Vec::new();
        words.extend(self.locked.as_ref().err().map(ToString::to_string));
        words.extend(self.flusher.as_ref().err().map(ToString::to_string));
        words.extend(self.spared.as_ref().err().map(ToString::to_string));
        if let Some(seconds) = self.request_timeout.filter(|seconds| *seconds > 0) {
            let text = format!(
                "the kernel aborts a FUSE mount if its disk does not respond for {seconds} s (disable this with \
                 `sysctl fs.fuse.default_request_timeout=0`)"
            );
            words.push(text);
        }
        if words.is_empty() {
            return f.write_str("memory is locked and the I/O flusher flag is set");
        }
        f.write_str(&words.join("; "))
    }
}

/// Locks memory and sets the flag. To be called first in `main`: threads that exist already do not
/// get the flag. Pages are locked as they are touched, so memory that is only reserved costs
/// nothing.
pub fn prepare() -> Report {
    Report {
        locked: lock(),
        flusher: rustix::process::configure_io_flusher_behavior(true)
            .map_err(|error| GuardError::Flusher(error.into())),
        spared: std::fs::write("/proc/self/oom_score_adj", "-1000").map_err(GuardError::Spared),
        request_timeout: std::fs::read_to_string("/proc/sys/fs/fuse/default_request_timeout")
            .ok()
            .and_then(|text| text.trim().parse().ok()),
    }
}

fn lock() -> Result<(), GuardError> {
    let unlimited = Rlimit {
        current: None,
        maximum: None,
    };
    if let Err(error) = rustix::process::setrlimit(Resource::Memlock, unlimited) {
        // With the capability the bound does not count.
        let capable = rustix::thread::capabilities(None)
            .is_ok_and(|sets| sets.effective.contains(CapabilitySet::IPC_LOCK));
        if !capable {
            return Err(GuardError::Bound(error.into()));
        }
    }
    let flags = MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT;
    rustix::mm::mlockall(flags).map_err(|error| GuardError::Lock(error.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_missing_is_said() {
        let denied = || io::Error::from(io::ErrorKind::PermissionDenied);
        let report = Report {
            locked: Err(GuardError::Bound(denied())),
            flusher: Ok(()),
            spared: Ok(()),
            request_timeout: Some(60),
        };
        assert!(!report.complete());
        let text = report.to_string();
        assert!(
            text.contains("LimitMEMLOCK") && text.contains("60 s"),
            "{text}"
        );
        assert!(!text.contains("flusher"), "{text}");
    }
}
