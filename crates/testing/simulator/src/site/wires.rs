//! Messages between hosts: late, lost one way or both.

use std::sync::Arc;
use std::time::Duration;

use consensus::{Member, SendError, Sending, Transport, VoterId};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::chance::Who;
use super::{Site, node_of, now};

/// What lies between hosts.
#[derive(Debug)]
pub(super) struct Wires {
    inside: Mutex<Inside>,
}

#[derive(Debug)]
struct Inside {
    /// How many cuts there are, by sender and receiver.
    cuts: Vec<Vec<u32>>,
    /// Most that a message takes longer than usual, in microseconds.
    slow: u64,
}

impl Wires {
    pub(super) fn new(hosts: usize) -> Self {
        let cuts = vec![vec![0; hosts]; hosts];
        let inside = Mutex::new(Inside { cuts, slow: 0 });
        Self { inside }
    }

    pub(super) fn cut(&self, from: usize, to: usize) {
        self.inside.lock().cuts[from][to] += 1;
    }

    /// Takes one cut back.
    pub(super) fn mend(&self, from: usize, to: usize) {
        let cuts = &mut self.inside.lock().cuts[from][to];
        *cuts = cuts.saturating_sub(1);
    }

    pub(super) fn slow(&self, micros: u64) {
        self.inside.lock().slow = micros;
    }

    pub(super) fn heal(&self) {
        let mut inside = self.inside.lock();
        inside.slow = 0;
        inside.cuts.iter_mut().flatten().for_each(|cuts| *cuts = 0);
    }

    /// Whether both hear each other.
    pub(super) fn joins(&self, one: usize, other: usize) -> bool {
        let inside = self.inside.lock();
        inside.cuts[one][other] == 0 && inside.cuts[other][one] == 0
    }
}

impl Site {
    /// Returns when a message has arrived; one that is lost never does, and its sender sees nothing but its
    /// own patience end. A host that stands still neither sends nor receives.
    pub(super) async fn pass(&self, from: usize, to: usize) {
        if from == to {
            return;
        }
        self.machines[from].pause.over().await;
        let slow = self.wires.inside.lock().slow;
        let takes = 200 + self.chance.within(Who::Wire(from, to), 800 + slow);
        sleep(Duration::from_micros(takes)).await;
        if self.wires.inside.lock().cuts[from][to] > 0 {
            std::future::pending::<()>().await;
        }
        self.machines[to].pause.over().await;
    }

    /// `from` is the member that sends, and `host` is where it runs.
    async fn bring(
        &self,
        (from, host): (usize, usize),
        to: VoterId,
        message: Vec<u8>,
    ) -> Result<Vec<u8>, SendError> {
        let nobody = || SendError::NotSent("nobody there".to_owned());
        let there = self.machines.iter().find(|it| it.voter == to);
        let there = there.ok_or_else(nobody)?;
        if self.is_array(there.index) {
            return self.ask_witness(from, message).await;
        }
        self.pass(host, there.index).await;
        let service = there.service().ok_or_else(nobody)?;
        if self.is_array(from) {
            service.witness.note_holder(node_of(host));
        }
        if !service.ears.lock().hear(now(), from) {
            return Err(SendError::NotSent("given up".to_owned()));
        }
        // A request that has arrived is served whether or not its sender still waits.
        let voter = service.voter.clone();
        let served = tokio::spawn(async move { voter.answer(&message).await });
        let lost = |why: &str| SendError::Lost(why.to_owned());
        let answer = served.await.map_err(|_| lost("the work broke off"))?;
        if there.service().is_none_or(|now| now.life != service.life) {
            return Err(lost("nobody there any more"));
        }
        self.pass(there.index, host).await;
        Ok(answer)
    }
}

/// A host's connection to the others.
pub(super) struct Port {
    pub(super) site: Arc<Site>,
    pub(super) from: usize,
    /// Differs from `from` only for a disk witness.
    pub(super) host: usize,
}

impl Transport for Port {
    fn send<'a>(
        &'a self,
        to: VoterId,
        _: &'a Member,
        message: Vec<u8>,
        _: Duration,
    ) -> Sending<'a> {
        Box::pin(self.site.bring((self.from, self.host), to, message))
    }
}
