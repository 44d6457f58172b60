//! The barrier: every participant confirms that it has seen a newly published state.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use scsi::change::Selector;
use scsi::{Attention, Nexus};
use tokio::sync::oneshot;

use crate::gate::{Grant, Waiter};
use crate::unit::LogicalUnit;

/// Something that runs commands against the published state of units, such as a shard.
pub trait Participant: Send + Sync + fmt::Debug {
    /// Submits a barrier request; the future resolves when the request is queued.
    ///
    /// The participant sends on `done` once it checks every command against the state published
    /// now, and has done what the request asks. A participant that has ended drops `done`, after it
    /// has called [`LogicalUnit::lose`] for I/O that it left running.
    fn submit(
        &self,
        request: Arc<BarrierRequest>,
        done: oneshot::Sender<()>,
    ) -> Pin<Box<dyn Future<Output = ()> + Send + '_>>;

    /// Hands over the pass for a command of this participant that waited at a gate.
    ///
    /// # Errors
    /// Returns the grant if the participant has ended.
    fn grant(&self, grant: Grant) -> Result<(), Grant>;
}

/// What a participant does at a barrier, besides using the new state from then on.
#[derive(Debug)]
pub struct BarrierRequest {
    /// The unit whose state was published.
    pub unit: Arc<LogicalUnit>,
    /// Unit attentions to raise, each with the nexuses that get it.
    pub attentions: Vec<(Selector, Attention)>,
    /// Commands to abort.
    pub abort: Abort,
    /// Confirm only when the disk operations running now have ended: they may have been checked
    /// against the old state.
    pub drain: bool,
    /// The nexus that sent CLEAR TASK SET. Other nexuses that lose commands get a unit attention.
    /// Its own older commands are aborted already and are waited for; its newer ones continue.
    pub cleared_by: Option<Nexus>,
    /// The command that requested the change. It is not aborted.
    pub asked_by: Option<Waiter>,
    /// The device was opened: report a deferred error to nexuses whose writes may be lost.
    pub doubt: bool,
}

impl BarrierRequest {
    /// A request that asks only to use the new state.
    pub fn new(unit: &Arc<LogicalUnit>) -> Self {
        Self {
            unit: Arc::clone(unit),
            attentions: Vec::new(),
            abort: Abort::None,
            drain: false,
            cleared_by: None,
            asked_by: None,
            doubt: false,
        }
    }
}

/// Commands that end at a barrier.
#[derive(Clone, Debug)]
pub enum Abort {
    /// No commands.
    None,
    /// Of these nexuses (PREEMPT AND ABORT).
    Nexuses(Vec<Nexus>),
    /// All of the unit (CLEAR TASK SET, resets, the unit goes away).
    All,
}
