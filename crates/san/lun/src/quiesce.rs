//! Quiesce: hold new I/O on some units, drain their running I/O, run a short action, release.
//!
//! New commands wait in the queue of each unit's gate, so the data path takes no further lock.
//! Commands that do not pass the gate, such as INQUIRY, are still answered. Maintenance that does not
//! pass it (growth, a change of the cache mode, a flush) is for the caller to exclude.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::commit::Coordinator;
use crate::stack::{Layer, Stack};
use crate::unit::LogicalUnit;

/// Why a quiesce failed. The action did not run, and all units were released.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum QuiesceError {
    /// Running I/O, or a state change, did not end within the timeout.
    #[error(
        "cannot quiesce device {0}: timed out waiting for running I/O; check the underlying disk"
    )]
    Timeout(String),
    /// The device is not open.
    #[error("cannot quiesce device {0}: it is not open")]
    Closed(String),
}

/// A unit on which no I/O and no state change runs.
#[derive(Debug)]
pub struct Quiesced<'a> {
    unit: &'a LogicalUnit,
    stack: Stack,
}

impl Quiesced<'_> {
    /// The unit.
    pub const fn unit(&self) -> &LogicalUnit {
        self.unit
    }

    /// Adds or replaces a layer, as [`Stack::with`] does, until the device is closed.
    pub fn set_layer(&mut self, layer: Arc<dyn Layer>) {
        self.install(self.stack.clone().with(layer));
    }

    /// Removes the named layer, as [`Stack::without`] does.
    pub fn remove_layer(&mut self, name: &str) {
        self.install(self.stack.clone().without(name));
    }

    fn install(&mut self, stack: Stack) {
        self.unit.set_stack(Some(stack.clone()));
        self.stack = stack;
    }
}

/// Releases a unit's gate when dropped: also after a timeout, a cancellation or a panic.
struct Hold<'a>(&'a Coordinator, &'a LogicalUnit);

impl Drop for Hold<'_> {
    fn drop(&mut self) {
        self.0.deliver(self.1, self.1.gate.resume());
    }
}

impl Coordinator {
    /// Runs `action` at a moment when no I/O runs on any of `units`. All units are held before the
    /// first is released. `action` gets each unit once, ordered by name, and must not block: I/O
    /// waits for at most `timeout` plus the time that the action takes.
    ///
    /// # Errors
    /// See [`QuiesceError`].
    pub async fn quiesce<T>(
        &self,
        units: &[Arc<LogicalUnit>],
        timeout: Duration,
        action: impl FnOnce(&mut [Quiesced<'_>]) -> T,
    ) -> Result<T, QuiesceError> {
        let deadline = Instant::now() + timeout;
        let late = |unit: &LogicalUnit| QuiesceError::Timeout(unit.name.clone());
        // One lock order for all callers, so that overlapping quiesces cannot deadlock.
        let mut units: Vec<&LogicalUnit> = units.iter().map(Arc::as_ref).collect();
        units.sort_by(|a, b| a.name.cmp(&b.name));
        units.dedup_by(|a, b| std::ptr::eq(*a, *b));
        let (mut holds, mut drains) = (Vec::new(), Vec::new());
        for unit in &units {
            drains.push(unit.gate.hold());
            holds.push(Hold(self, unit));
        }
        // Drain before locking: a running write may need the change lock to record its nexus.
        for (unit, drained) in units.iter().zip(drains) {
            if !matches!(timeout_at(deadline, drained).await, Ok(Ok(()))) {
                return Err(late(unit));
            }
        }
        let (mut locks, mut quiesced) = (Vec::new(), Vec::new());
        for unit in units {
            let both = async { (unit.errand.lock().await, unit.durable.lock().await) };
            locks.push(timeout_at(deadline, both).await.map_err(|_| late(unit))?);
            // A shard that has ended may have left I/O running that has no pass.
            if unit.has_lost() {
                return Err(late(unit));
            }
            let stack = unit.stack().as_deref().cloned();
            let stack = stack.ok_or_else(|| QuiesceError::Closed(unit.name.clone()))?;
            quiesced.push(Quiesced { unit, stack });
        }
        Ok(action(&mut quiesced))
    }
}
