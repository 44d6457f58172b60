//! The way to the other voters: our transport below the engine's network.

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::engine::{Snapshot, Types, Vote};
use crate::error::Failure;
use crate::limits::{self, Timing};
use crate::machine::Image;
use crate::message::{self, Answer, Header, MessageError, Part, Refusal, Request};
use crate::store::Store;
use crate::{Member, VoterId};

/// What [`Transport::send`] returns.
pub type Sending<'a> = Pin<Box<dyn Future<Output = Result<Vec<u8>, SendError>> + Send + 'a>>;

/// Carries messages between voters. What is above it decides how: over TLS, or in a simulation.
pub trait Transport: Send + Sync + 'static {
    /// Brings one message to a member's [`Voter::answer`](crate::Voter::answer) and its answer
    /// back, within `patience`. Messages may be lost, late and out of order. None may come twice,
    /// so a transport never repeats one by itself: it can hold a caller's command.
    fn send<'a>(
        &'a self,
        to: VoterId,
        member: &'a Member,
        message: Vec<u8>,
        patience: Duration,
    ) -> Sending<'a>;
}

/// Why a message did not come back with an answer, in words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// It has certainly not arrived and never will: nothing was sent.
    #[error("{0}")]
    NotSent(String),
    /// It may have arrived, or may yet.
    #[error("{0}")]
    Lost(String),
}

/// Why a voter did not answer a question.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AskError {
    #[error("the request timed out")]
    Late,
    #[error(transparent)]
    Unreachable(#[from] SendError),
    #[error(transparent)]
    Message(#[from] MessageError),
    #[error(transparent)]
    Refused(#[from] Refusal),
}

/// Asks other voters in the name of this one.
pub(crate) struct Post {
    pub(crate) store: Store,
    pub(crate) timing: Timing,
    transport: Arc<dyn Transport>,
    /// As a leader we have heard a quorum lately.
    quorum: AtomicBool,
    failure: OnceLock<Failure>,
    /// Why those who did not answer last did not.
    troubles: Mutex<BTreeMap<VoterId, String>>,
    /// When the first and the last request were sent to a voter since a request to it last completed.
    unanswered: Mutex<BTreeMap<VoterId, (Instant, Instant)>>,
    /// The current members. The engine keeps its link to a member whose address has changed.
    pub(crate) members: Mutex<crate::Members>,
}

impl fmt::Debug for Post {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Post")
            .field("store", &self.store)
            .finish_non_exhaustive()
    }
}

impl Post {
    pub(crate) fn new(store: Store, timing: Timing, transport: Arc<dyn Transport>) -> Self {
        Self {
            store,
            timing,
            transport,
            quorum: AtomicBool::new(false),
            failure: OnceLock::new(),
            troubles: Mutex::default(),
            unanswered: Mutex::default(),
            members: Mutex::default(),
        }
    }

    pub(crate) fn set_quorum(&self, quorum: bool) {
        self.quorum.store(quorum, Ordering::Relaxed);
    }

    /// Why this voter must not take part any more.
    pub(crate) fn failure(&self) -> Option<&Failure> {
        self.failure.get()
    }

    /// Ends this voter's part for good.
    pub(crate) fn fail(&self, failure: Failure) {
        self.store.fail();
        self.end(failure);
    }

    /// Ends this voter's part, also after a restart, because its store was rolled back or copied.
    pub(crate) async fn fail_as_restored(&self) {
        self.store.mark_restored();
        self.end(Failure::Restored);
        // The store has logged an error.
        let _ = self.store.flush().await;
        self.store.fail();
    }

    /// Ends it, but leaves the store usable for a last write.
    pub(crate) fn end(&self, failure: Failure) {
        // The first one is the cause.
        let _ = self.failure.set(failure);
    }

    pub(crate) fn header(&self, to: VoterId) -> Header {
        let identity = self.store.identity();
        Header {
            cluster: identity.cluster,
            from: identity.voter,
            to,
            opening: self.store.opening(),
            changes: self.store.changes(),
        }
    }

    /// Whether what a peer sent may be heard.
    pub(crate) fn admit(&self, header: &Header) -> Result<(), Refusal> {
        let identity = self.store.identity();
        if header.cluster != identity.cluster {
            return Err(Refusal::OtherCluster);
        }
        if header.to != identity.voter {
            let here = identity.voter;
            return Err(Refusal::Replaced { here });
        }
        let peers = self.store.peers();
        if !peers.admit(header.from, header.opening, header.changes) {
            return Err(Refusal::Restored);
        }
        Ok(())
    }

    /// Which of these do not answer, and why.
    pub(crate) fn troubles(&self, member: impl Fn(VoterId) -> bool) -> BTreeMap<VoterId, String> {
        self.unanswered.lock().retain(|id, _| member(*id));
        let mut troubles = self.troubles.lock();
        troubles.retain(|id, _| member(*id));
        troubles.clone()
    }

    /// A [`Link`] cancels a heartbeat before it times out here. An idle cluster sends nothing else, so a series of
    /// canceled requests is the only sign of a voter that has lost power.
    fn note_request(&self, to: VoterId) {
        let now = Instant::now();
        let mut unanswered = self.unanswered.lock();
        let (first, last) = unanswered.entry(to).or_insert((now, now));
        if now - *last > self.timing.silence {
            *first = now;
        }
        *last = now;
        if now - *first > self.timing.silence {
            self.troubles.lock().insert(to, AskError::Late.to_string());
        }
    }

    pub(crate) async fn ask(
        &self,
        to: VoterId,
        member: &Member,
        request: &Request,
        patience: Duration,
    ) -> Result<Answer, AskError> {
        self.note_request(to);
        let asked = self.ask_once(to, member, request, patience).await;
        self.unanswered.lock().remove(&to);
        let mut troubles = self.troubles.lock();
        match &asked {
            Ok(_) => drop(troubles.remove(&to)),
            // It is there, and has its reasons.
            Err(AskError::Refused(Refusal::NotLeader | Refusal::Unknown | Refusal::Busy)) => {}
            Err(error) => drop(troubles.insert(to, error.to_string())),
        }
        asked
    }

    async fn ask_once(
        &self,
        to: VoterId,
        member: &Member,
        request: &Request,
        patience: Duration,
    ) -> Result<Answer, AskError> {
        if self.store.is_restored() {
            return Err(Refusal::Restored.into());
        }
        let message = message::encode(&self.header(to), request)?;
        let sent = self.transport.send(to, member, message, patience);
        let answer = tokio::time::timeout(patience, sent).await;
        let answer = answer.map_err(|_| AskError::Late)??;
        let (header, answer) = message::decode::<Answer>(&answer)?;
        if let Answer::Refused(refusal) = answer {
            let ours = self.store.identity();
            let meant = header.from == to && header.to == ours.voter;
            if refusal == Refusal::Restored && meant && header.cluster == ours.cluster {
                self.fail_as_restored().await;
            }
            return Err(refusal.into());
        }
        if header.from != to {
            let here = header.from;
            return Err(Refusal::Replaced { here }.into());
        }
        if let Err(refusal) = self.admit(&header) {
            if refusal == Refusal::Restored {
                // It only answers, so it would not hear it otherwise.
                let notice = Request::Restored(header.opening);
                let message = message::encode(&self.header(to), &notice)?;
                let sent = self.transport.send(to, member, message, patience);
                let _ = tokio::time::timeout(patience, sent).await;
            }
            return Err(refusal.into());
        }
        Ok(answer)
    }
}

/// Makes the engine's ways to its peers.
#[derive(Debug)]
pub(crate) struct Links {
    pub(crate) post: Arc<Post>,
}

impl RaftNetworkFactory<Types> for Links {
    type Network = Link;

    async fn new_client(&mut self, to: VoterId, member: &Member) -> Link {
        Link {
            to,
            member: member.clone(),
            post: Arc::clone(&self.post),
            heartbeats: false,
        }
    }

    async fn new_heartbeat_client(&mut self, to: VoterId, member: &Member) -> Link {
        Link {
            heartbeats: true,
            ..self.new_client(to, member).await
        }
    }
}

/// The engine's way to one peer.
#[derive(Debug)]
pub(crate) struct Link {
    to: VoterId,
    member: Member,
    post: Arc<Post>,
    /// The engine sends only heartbeats on it.
    heartbeats: bool,
}

impl Link {
    async fn ask(
        &self,
        action: RPCTypes,
        request: Request,
        timeout: Duration,
    ) -> Result<Answer, RPCError<Types>> {
        let current = self.post.members.lock().find(self.to).cloned();
        let member = current.as_ref().unwrap_or(&self.member);
        let asked = self.post.ask(self.to, member, &request, timeout);
        asked.await.map_err(|error| match error {
            AskError::Late => self.timed_out(action, timeout),
            // Also what is refused: the engine then leaves a pause before it asks again.
            error => RPCError::Unreachable(Unreachable::new(&error)),
        })
    }

    fn timed_out(&self, action: RPCTypes, timeout: Duration) -> RPCError<Types> {
        RPCError::Timeout(Timeout {
            action,
            id: self.post.store.identity().voter,
            target: self.to,
            timeout,
        })
    }

    fn unexpected(&self) -> RPCError<Types> {
        let text = format!("unexpected response from {}", self.to);
        RPCError::Unreachable(Unreachable::from_string(text))
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
        timeout: Duration,
    ) -> Result<SnapshotResponse<Types>, RPCError<Types>> {
        let Image { version, bytes } = snapshot.snapshot;
        let mut offset = 0;
        loop {
            let end = bytes.len().min(offset + limits::SNAPSHOT_PART_BYTES);
            let part = Part {
                vote,
                meta: snapshot.meta.clone(),
                version,
                length: u64::try_from(bytes.len()).unwrap_or(u64::MAX),
                offset: u64::try_from(offset).unwrap_or(u64::MAX),
                bytes: bytes.get(offset..end).unwrap_or_default().to_vec(),
            };
            let asked = self.ask(RPCTypes::InstallSnapshot, Request::Snapshot(part), timeout);
            match asked.await? {
                Answer::More if end < bytes.len() => offset = end,
                Answer::Snapshot(vote) => return Ok(SnapshotResponse::new(vote)),
                _ => return Err(self.unexpected()),
            }
        }
    }
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = Image;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        // The engine would wait no longer than a heartbeat, which a busy disk can take.
        let timeout = option.hard_ttl().max(self.post.timing.silence);
        let quorum = self.post.quorum.load(Ordering::Relaxed);
        let (previous, last) = (request.prev_log_id, request.last_log_id());
        let request = Request::Append { request, quorum };
        let asked = self.ask(RPCTypes::AppendEntries, request, timeout);
        // The engine sends no heartbeat while one is unanswered, so one lost message could outlast the leader's lease.
        let answer = if self.heartbeats {
            let answer = tokio::time::timeout(option.hard_ttl(), asked).await;
            answer.map_err(|_| self.timed_out(RPCTypes::AppendEntries, option.hard_ttl()))?
        } else {
            asked.await
        };
        match answer? {
            Answer::Append(answer) => answer
                .result(previous, last)
                .ok_or_else(|| self.unexpected()),
            _ => Err(self.unexpected()),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let timeout = option.hard_ttl();
        match self
            .ask(RPCTypes::Vote, Request::Vote(request.into()), timeout)
            .await?
        {
            Answer::Vote(answer) => Ok(answer),
            _ => Err(self.unexpected()),
        }
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let timeout = option.hard_ttl();
        match self
            .ask(RPCTypes::Vote, Request::PreVote(request.into()), timeout)
            .await?
        {
            Answer::Vote(answer) => Ok(answer),
            _ => Err(self.unexpected()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let sent = self.send_snapshot(vote, snapshot, option.hard_ttl());
        tokio::select! {
            // In order, so that simulations are repeatable.
            biased;
            sent = sent => Ok(sent?),
            closed = cancel => Err(closed.into()),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let timeout = option.hard_ttl();
        let request = Request::Transfer(request);
        match self.ask(RPCTypes::TransferLeader, request, timeout).await? {
            Answer::Transfer(answer) => Ok(answer),
            _ => Err(self.unexpected()),
        }
    }
}
