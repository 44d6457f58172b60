//! Disk operations that belong to no command: the control plane asks for them.

use std::sync::Arc;

use ::disk::{Reply, Request};
use lun::LogicalUnit;
use tokio::sync::oneshot;

use super::{Finished, Shard};

/// The key of them all in the ring: what comes of them is told by themselves.
pub(super) const ERRAND: u64 = u64::MAX;

/// An operation that has not ended. Where the shard ends before, it may still land: then nothing else may, as after a command.
struct Underway(Option<Arc<LogicalUnit>>);

impl Underway {
    fn ended(mut self) {
        self.0 = None;
    }
}

impl Drop for Underway {
    fn drop(&mut self) {
        if let Some(unit) = self.0.take() {
            unit.zombie_born();
            unit.lose();
        }
    }
}

impl Shard {
    /// Runs one, unless the device is not open or the shard is to end: then the sender is dropped, which is an answer.
    pub(super) fn run_errand(
        &mut self,
        unit: Arc<LogicalUnit>,
        request: Request,
        done: oneshot::Sender<Finished>,
    ) {
        let Some(disk) = unit.disk().filter(|_| !self.stopping) else {
            return;
        };
        let execution = disk.execute(&self.io, request);
        let underway = Underway(Some(unit));
        let run = async move {
            let result = execution.await;
            underway.ended();
            // Whoever asked may have gone meanwhile.
            let _ = done.send(result);
            Ok(Reply::Done)
        };
        self.reactor.spawn(ERRAND, Box::pin(run));
    }
}
