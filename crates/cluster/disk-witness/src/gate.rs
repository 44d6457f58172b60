//! Holds each message of the witness until a later heartbeat has reached the LUN.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use attach::Owner;
use consensus::{Member, SendError, Sending, Transport, VoterId};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use crate::host::{Error, Heartbeat, Lun};

pub(crate) const ENDED: &str = "this node does not run the disk witness";

#[derive(Debug)]
pub(crate) struct Gate {
    /// The counter of the last heartbeat that has begun.
    begun: AtomicU64,
    /// The counter of the last heartbeat that has succeeded.
    written: watch::Receiver<u64>,
    waiting: Notify,
}

impl Gate {
    /// Returns the gate, and the work that writes its heartbeats. The gate closes when that fails or is dropped.
    pub(crate) fn open(
        lun: &dyn Lun,
        owner: Owner,
        period: Duration,
    ) -> (Arc<Self>, impl Future<Output = Result<Infallible, Error>>) {
        let (sender, written) = watch::channel(0);
        let gate = Arc::new(Self {
            begun: AtomicU64::new(0),
            written,
            waiting: Notify::new(),
        });
        (Arc::clone(&gate), async move {
            loop {
                let counter = gate.begun.fetch_add(1, Ordering::SeqCst) + 1;
                lun.write_heartbeat(Heartbeat { owner, counter }).await?;
                sender.send_replace(counter);
                let _ = timeout(period, gate.waiting.notified()).await;
            }
        })
    }

    /// Whether this node still held the LUN at some time after the call.
    pub(crate) async fn pass(&self) -> bool {
        let begun = self.begun.load(Ordering::SeqCst);
        self.waiting.notify_one();
        let mut written = self.written.clone();
        written.wait_for(|counter| *counter > begun).await.is_ok()
    }
}

/// The witness's transport, behind the gate.
pub(crate) struct Gated {
    pub(crate) gate: Arc<Gate>,
    pub(crate) transport: Arc<dyn Transport>,
}

impl Transport for Gated {
    fn send<'a>(
        &'a self,
        to: VoterId,
        member: &'a Member,
        message: Vec<u8>,
        limit: Duration,
    ) -> Sending<'a> {
        Box::pin(async move {
            match self.gate.pass().await {
                true => self.transport.send(to, member, message, limit).await,
                false => Err(SendError::NotSent(ENDED.to_owned())),
            }
        })
    }
}
