//! Keeps the host's copy of a sidecar file current, and corrects a sidecar file from that copy.
//!
//! The sidecar file is saved first, so a copy with a higher revision proves that the file is outdated. A file with a higher
//! revision counts: another host may have served the image.

use std::path::Path;
use std::sync::Arc;

use disk::beside::{Copies, Revision, SavedCopy};
use disk::{Beside, BesideError};
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::catalogue;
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
    /// The NAA identifier and the bytes of the newest unsaved copy.
    next: Option<([u8; 16], Vec<u8>)>,
    running: bool,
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

    /// Waits for at most [`SIDECAR_COPY_WAIT_MAX`], and not at all while an earlier save is overdue.
    pub(super) fn save(self: &Arc<Self>, naa: [u8; 16], bytes: Vec<u8>) {
        let mut queue = self.queue.lock();
        queue.next = Some((naa, bytes));
        if std::mem::replace(&mut queue.running, true) {
            return;
        }
        let (mirror, thread) = (Arc::clone(self), std::thread::Builder::new());
        if thread
            .name("sidecar-copy".to_owned())
            .spawn(move || mirror.run())
            .is_err()
        {
            MutexGuard::unlocked(&mut queue, || self.run());
        }
        self.idle
            .wait_while_for(&mut queue, |queue| queue.running, SIDECAR_COPY_WAIT_MAX);
    }

    fn run(&self) {
        let mut queue = self.queue.lock();
        while let Some((naa, bytes)) = queue.next.take() {
            if let Err(error) = MutexGuard::unlocked(&mut queue, || self.copies.save(naa, &bytes)) {
                tracing::warn!(device = %self.device, %error, "cannot save the copy of the sidecar file; check the data directory");
            }
        }
        queue.running = false;
        self.idle.notify_all();
    }
}

/// The state to serve, given the state `found` in the file `sidecar` and the copy of the same LUN. Blocks.
pub(super) fn reconcile(
    found: &Beside,
    revision: Revision,
    copy: &SavedCopy,
    sidecar: &Path,
) -> Result<Beside, BesideError> {
    let saved = &copy.state;
    let (mut state, other) = if revision == Revision::UNKNOWN {
        if !keeps_fencing(found, saved) {
            return Err(BesideError::Ambiguous {
                path: sidecar.into(),
                copy: copy.path.clone(),
            });
        }
        (found.clone(), saved)
    } else if revision >= copy.revision {
        return Ok(found.clone());
    } else if copy.same_storage {
        // The image may have been overwritten with data that needs the older key.
        (
            Beside {
                key_check: found.key_check.or(saved.key_check),
                ..saved.clone()
            },
            found,
        )
    } else {
        // The image was restored or moved too. An unfinished erase or rollback belongs to the other file.
        let mut state = found.clone();
        inherit(&mut state, saved);
        (state, saved)
    };
    catalogue::merge(
        &mut state,
        catalogue::of(other).unwrap_or_default(),
        sidecar,
    );
    Ok(state)
}

/// Whether `found` admits no writer that `saved` has shut out, or is known to be newer.
fn keeps_fencing(found: &Beside, saved: &Beside) -> bool {
    match (&found.gate, &saved.gate) {
        (Some(new), Some(old))
            if new.enrolment == old.enrolment && new.highest() > old.highest() =>
        {
            true
        }
        (new, old) => {
            (old.is_none() || new == old)
                && (saved.reservations.is_none() || found.reservations == saved.reservations)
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
