//! A node's part in the disk witness: watches the LUN, claims it, and runs the voter.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use attach::Owner;
use cluster::model::NodeId;
use consensus::{SendError, StateMachine, Timing, Voter, VoterId};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::claim::{claim, next_owner};
use crate::gate::{ENDED, Gate, Gated};
use crate::host::{Error, Heartbeat, Host, Lun};
use crate::turn::{Standing, Streak, period, should_claim, should_give_up};

/// The disk witness, as one node sees it.
pub struct DiskWitness<M: StateMachine> {
    holder: Mutex<Option<NodeId>>,
    lun: Mutex<Option<Arc<dyn Lun>>>,
    running: Mutex<Option<Arc<Running<M>>>>,
}

/// The witness between one claim and its end.
struct Running<M: StateMachine> {
    voter: Voter<M>,
    gate: Arc<Gate>,
    /// No earlier holder has answered a message after this time.
    handed_over: Instant,
    contacts: Mutex<BTreeMap<VoterId, Instant>>,
}

/// What stays the same for all attempts of a node.
struct Context<'a, M: StateMachine> {
    node: NodeId,
    own: &'a Voter<M>,
    host: &'a dyn Host<M>,
    timing: Timing,
}

impl<M: StateMachine> Context<'_, M> {
    /// Judges by the members that `informed` knows.
    fn standing(&self, informed: &Voter<M>) -> Standing {
        let reaches = |voter| self.host.reaches(voter);
        Standing::of(&self.own.state(), &informed.members(), reaches)
    }
}

impl<M: StateMachine> Default for DiskWitness<M> {
    fn default() -> Self {
        Self {
            holder: Mutex::default(),
            lun: Mutex::default(),
            running: Mutex::default(),
        }
    }
}

impl<M: StateMachine> std::fmt::Debug for DiskWitness<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DiskWitness")
            .field("holder", &self.holder())
            .finish_non_exhaustive()
    }
}

impl<M: StateMachine> DiskWitness<M> {
    /// The node that gets this node's messages to the witness.
    #[must_use]
    pub fn holder(&self) -> Option<NodeId> {
        *self.holder.lock()
    }

    /// Notes the node that a request of the witness came from. That finds the witness for a node that has lost the LUN.
    pub fn note_holder(&self, node: NodeId) {
        *self.holder.lock() = Some(node);
    }

    /// The witness's voter, while it runs on this node. Only for its status: messages must use [`Self::answer`].
    #[must_use]
    pub fn voter(&self) -> Option<Voter<M>> {
        Some(self.running()?.voter.clone())
    }

    fn running(&self) -> Option<Arc<Running<M>>> {
        self.running.lock().clone()
    }

    /// Answers a consensus message of a node.
    ///
    /// # Errors
    /// This node does not run the witness, or has lost it meanwhile.
    pub async fn answer(&self, from: VoterId, message: &[u8]) -> Result<Vec<u8>, SendError> {
        let running = self.running();
        let running = running.ok_or_else(|| SendError::NotSent(ENDED.to_owned()))?;
        running.contacts.lock().insert(from, Instant::now());
        let answer = running.voter.answer(message).await;
        match running.gate.pass().await {
            true => Ok(answer),
            false => Err(SendError::Lost(ENDED.to_owned())),
        }
    }

    /// The witness's term, and the latest time at which it can have got a message of `node` that it answered.
    pub async fn last_contact(&self, node: VoterId) -> Option<(u64, Instant)> {
        let running = self.running()?;
        // The term comes first, because a later contact must count.
        let term = running.voter.state().term;
        let contact = running.contacts.lock().get(&node).copied();
        let contact = contact.unwrap_or(running.handed_over);
        running.gate.pass().await.then_some((term, contact))
    }

    /// Runs the witness whenever it is the turn of this node, whose voter is `own`. Call [`Self::stop`] after dropping it.
    pub async fn run(&self, node: NodeId, own: &Voter<M>, host: &dyn Host<M>) -> Infallible {
        let timing = Timing::of(host.voter_parts().2.sensitivity);
        let context = Context {
            node,
            own,
            host,
            timing,
        };
        loop {
            let Err(error) = self.attempt(&context).await;
            self.stop().await;
            host.report(&error);
            let pause = match error {
                // Claims with the same epoch refuse each other.
                Error::Lun(_) | Error::Refused(_) => timing.heartbeat.mul_f64(fastrand::f64()),
                // The other nodes go first.
                _ => timing.rescue,
            };
            sleep(period(&timing) + pause).await;
        }
    }

    /// Ends the witness on this node.
    pub async fn stop(&self) {
        // This comes first, so that the voter does not wait for a LUN that hangs.
        let (lun, running) = (self.lun.lock().take(), self.running.lock().take());
        if let Some(lun) = lun {
            lun.close();
        }
        if let Some(running) = running {
            running.voter.clone().stop().await;
        }
    }

    async fn attempt(&self, context: &Context<'_, M>) -> Result<Infallible, Error> {
        let lun = context.host.attach().await?;
        *self.lun.lock() = Some(Arc::clone(&lun));
        let (owner, seen, since) = self.wait_for_turn(context, &*lun).await?;
        claim(&*lun, owner).await?;
        let handed_over = match lun.read_heartbeat().await? == seen {
            true => since,
            false => Instant::now(),
        };
        let (gate, heartbeats) = Gate::open(&*lun, owner, period(&context.timing));
        let Err(error) = tokio::select! {
            biased;
            ended = heartbeats => ended,
            ended = self.vote(context, &*lun, gate, handed_over) => ended,
        };
        // A store that has only lost its LUN can be opened again at once.
        lun.read_heartbeat().await?;
        Err(error)
    }

    /// Returns the key for the claim, the last heartbeat, and when this node first saw that.
    async fn wait_for_turn(
        &self,
        context: &Context<'_, M>,
        lun: &dyn Lun,
    ) -> Result<(Owner, Option<Heartbeat>, Instant), Error> {
        let tag = context.host.tag();
        let mut heartbeat = Streak::new(lun.read_heartbeat().await?);
        let mut since = Instant::now();
        let mut standing = Streak::new(context.standing(context.own));
        let mut owner = None;
        loop {
            let holder = heartbeat.value.map(|it| cluster::key::parse(it.owner.0).1);
            let is_turn = should_claim(standing, &heartbeat, holder == Some(context.node));
            // The key is older than the read that confirms the turn. If this node freezes now, its claim is refused as late.
            owner = match (is_turn, owner) {
                (true, Some(owner)) => return Ok((owner, heartbeat.value, since)),
                (true, None) => Some(next_owner(lun, tag, context.node, heartbeat.value).await?),
                (false, _) => {
                    *self.holder.lock() = holder;
                    sleep(period(&context.timing)).await;
                    None
                }
            };
            if heartbeat.note(lun.read_heartbeat().await?) {
                since = Instant::now();
            }
            standing.note(context.standing(context.own));
        }
    }

    async fn vote(
        &self,
        context: &Context<'_, M>,
        lun: &dyn Lun,
        gate: Arc<Gate>,
        handed_over: Instant,
    ) -> Result<Infallible, Error> {
        let store = lun.open_store().await?;
        let (machine, transport, options) = context.host.voter_parts();
        let gated = Gated {
            gate: Arc::clone(&gate),
            transport,
        };
        let voter = Voter::start(store, machine, Arc::new(gated), options).await?;
        *self.running.lock() = Some(Arc::new(Running {
            voter: voter.clone(),
            gate,
            handed_over,
            contacts: Mutex::default(),
        }));
        self.note_holder(context.node);
        let mut standing = Streak::new(Standing::Member);
        while !should_give_up(standing) {
            sleep(period(&context.timing)).await;
            if let Some(failure) = voter.state().failure {
                return Err(failure.into());
            }
            standing.note(context.standing(&voter));
        }
        Err(Error::NoQuorum)
    }
}
