//! A network that delays, loses and cuts, and watches that a term has one leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::AsyncRuntime as _;
use parking_lot::Mutex;

use super::Register;
use crate::engine::Runtime;
use crate::message::{self, Request};
use crate::{Member, SendError, Sending, Transport, Voter, VoterId};

#[derive(Default)]
struct Inside {
    voters: BTreeMap<VoterId, (u64, Voter<Register>)>,
    /// Directions in which nothing passes.
    cut: BTreeSet<(VoterId, VoterId)>,
    /// Of a thousand messages.
    lost: u32,
    delay_ms: u64,
    leaders: BTreeMap<u64, VoterId>,
    last_message: Vec<u8>,
    lives: u64,
}

#[derive(Clone, Default)]
pub(super) struct Network {
    inside: Arc<Mutex<Inside>>,
}

/// One host's connection.
struct Port {
    network: Network,
    from: VoterId,
}

impl Network {
    pub(super) fn port(&self, from: VoterId) -> Arc<dyn Transport> {
        let network = self.clone();
        Arc::new(Port { network, from })
    }

    pub(super) fn connect(&self, voter: &Voter<Register>) {
        let mut inside = self.inside.lock();
        inside.lives += 1;
        let life = inside.lives;
        inside.voters.insert(voter.id(), (life, voter.clone()));
    }

    /// Makes a voter answer where another one did.
    pub(super) fn rename(&self, id: VoterId, old: VoterId) {
        let mut inside = self.inside.lock();
        if let Some(voter) = inside.voters.get(&id).cloned() {
            inside.voters.insert(old, voter);
        }
    }

    pub(super) fn disconnect(&self, id: VoterId) {
        self.inside.lock().voters.remove(&id);
    }

    pub(super) fn cut(&self, from: VoterId, to: VoterId) {
        self.inside.lock().cut.insert((from, to));
    }

    /// Cuts a host off from all others of these.
    pub(super) fn isolate(&self, id: VoterId, others: &[VoterId]) {
        for other in others {
            self.cut(id, *other);
            self.cut(*other, id);
        }
    }

    pub(super) fn trouble(&self, lost: u32, delay_ms: u64) {
        let mut inside = self.inside.lock();
        inside.lost = lost;
        inside.delay_ms = delay_ms;
    }

    pub(super) fn heal(&self) {
        let mut inside = self.inside.lock();
        inside.cut.clear();
        inside.lost = 0;
        inside.delay_ms = 0;
    }

    /// The last one that carried entries.
    pub(super) fn last_message(&self) -> Vec<u8> {
        self.inside.lock().last_message.clone()
    }

    /// Whether a message passes, after its time on the way.
    async fn pass(&self, from: VoterId, to: VoterId) -> Result<(), SendError> {
        let delay = {
            let inside = self.inside.lock();
            let lost = fastrand::u32(..1000) < inside.lost;
            let delay = 200 + fastrand::u64(..=1000 * inside.delay_ms + 800);
            (!lost).then_some(Duration::from_micros(delay))
        };
        match delay {
            Some(delay) => tokio::time::sleep(delay).await,
            // The sender sees nothing but its own patience end.
            None => std::future::pending().await,
        }
        if self.inside.lock().cut.contains(&(from, to)) {
            std::future::pending::<()>().await;
        }
        Ok(())
    }

    fn listen(&self, message: &[u8]) {
        let Ok((_, Request::Append { request, .. })) = message::decode::<Request>(message) else {
            return;
        };
        let leader = request.vote.leader_id;
        let mut inside = self.inside.lock();
        if !request.entries.is_empty() {
            inside.last_message = message.to_vec();
        }
        let first = *inside
            .leaders
            .entry(leader.term)
            .or_insert(leader.voted_for);
        assert_eq!(
            first, leader.voted_for,
            "two leaders in term {}",
            leader.term
        );
    }

    async fn bring(
        &self,
        from: VoterId,
        to: VoterId,
        message: Vec<u8>,
    ) -> Result<Vec<u8>, SendError> {
        self.listen(&message);
        self.pass(from, to).await?;
        let there = self.inside.lock().voters.get(&to).cloned();
        let nobody = || SendError::NotSent("nobody there".to_owned());
        let (life, voter) = there.ok_or_else(nobody)?;
        // A request that has arrived is served whether or not its sender still waits.
        let served = Runtime::spawn(async move { voter.answer(&message).await });
        let answer = served
            .await
            .map_err(|error| SendError::Lost(error.to_string()))?;
        let now = self.inside.lock().voters.get(&to).map(|(life, _)| *life);
        if now != Some(life) {
            return Err(SendError::Lost("nobody there any more".to_owned()));
        }
        self.pass(to, from).await?;
        Ok(answer)
    }
}

impl Transport for Port {
    fn send<'a>(
        &'a self,
        to: VoterId,
        _: &'a Member,
        message: Vec<u8>,
        _: Duration,
    ) -> Sending<'a> {
        Box::pin(self.network.bring(self.from, to, message))
    }
}
