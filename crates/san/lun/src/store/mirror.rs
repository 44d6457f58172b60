//! Keeps the host's copy of a sidecar file current, and corrects a sidecar file from that copy.
//!
//! A sidecar file is outdated if the copy has superseded its state, or has a higher epoch or reservation generation. Any
//! other file counts, because another host or an earlier release may have served the image.

use std::sync::Arc;

use disk::Beside;
use disk::beside::{Copies, CopyRecord};
use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::limits::SIDECAR_COPY_WAIT_MAX;

/// Saves on its own thread, so that a hung data directory does not stop reservations and fencing.
#[derive(Debug)]
pub(super) struct Mirror {
    pub(super) copies: Copies,
    device: String,
    queue: Mutex<Queue>,
    idle: Condvar,
}

#[derive(Debug, Default)]
struct Queue {
    /// The newest unsaved copy.
    next: Option<CopyRecord>,
    running: bool,
    /// The last save has failed or is overdue.
    behind: bool,
}

impl Mirror {
    pub(super) fn new(device: &str, copies: Copies) -> Arc<Self> {
        Arc::new(Self {
            copies,
            device: device.to_owned(),
            queue: Mutex::default(),
            idle: Condvar::new(),
        })
    }

    /// Waits for at most [`SIDECAR_COPY_WAIT_MAX`], and not at all after a failed or overdue save.
    pub(super) fn save(self: &Arc<Self>, record: CopyRecord) {
        let mut queue = self.queue.lock();
        queue.next = Some(record);
        self.start(&mut queue);
        if !queue.behind {
            self.idle
                .wait_while_for(&mut queue, |queue| queue.running, SIDECAR_COPY_WAIT_MAX);
            queue.behind |= queue.running || queue.next.is_some();
        }
    }

    /// Repeats a failed save in the background. Returns `true` while the copy is behind.
    pub(super) fn retry(self: &Arc<Self>) -> bool {
        let mut queue = self.queue.lock();
        self.start(&mut queue);
        queue.behind
    }

    fn start(self: &Arc<Self>, queue: &mut Queue) {
        if queue.next.is_some() && !queue.running {
            let mirror = Arc::clone(self);
            let thread = std::thread::Builder::new().name("sidecar-copy".to_owned());
            queue.running = thread.spawn(move || mirror.run()).is_ok();
        }
    }

    fn run(&self) {
        let mut queue = self.queue.lock();
        while let Some(record) = queue.next.take() {
            if let Err(error) = MutexGuard::unlocked(&mut queue, || self.copies.save(&record)) {
                if !queue.behind {
                    tracing::warn!(device = %self.device, %error, "cannot save the copy of the sidecar file; check the data directory");
                }
                queue.next.get_or_insert(record);
                break;
            }
        }
        (queue.running, queue.behind) = (false, queue.next.is_some());
        self.idle.notify_all();
    }
}

/// Whether the state `found` is older than a copy of the same LUN.
pub(super) fn is_outdated(found: &Beside, copy: &CopyRecord) -> bool {
    let saved = &copy.state;
    match (&found.gate, &saved.gate) {
        (None, Some(_)) => true,
        (Some(own), Some(other))
            if own.enrolment == other.enrolment && own.highest() != other.highest() =>
        {
            own.highest() < other.highest() || copy.supersedes(found)
        }
        (own, other) => {
            let both = found.reservations.as_ref().zip(saved.reservations.as_ref());
            copy.supersedes(found)
                || own == other
                    && both.is_some_and(|(own, other)| own.generation < other.generation)
        }
    }
}

/// Takes over the parts of a state that initiators and clusters rely on.
pub(crate) fn inherit(state: &mut Beside, saved: &Beside) {
    state.reservations.clone_from(&saved.reservations);
    state.gate.clone_from(&saved.gate);
    state.paths.clone_from(&saved.paths);
    state.mode = saved.mode;
}
