//! What this voter answers to the others.

use openraft::async_runtime::WatchReceiver;
use openraft::raft::{TransferLeaderRequest, VoteRequest, VoteResponse};
use tokio::time::{Duration, Instant, sleep_until};

use crate::engine::{Snapshot, SnapshotMeta, Types, Vote};
use crate::error::ProposeError;
use crate::machine::Image;
use crate::message::{self, Answer, Header, Part, Refusal, Request};
use crate::rpc::{Appended, Ballot};
use crate::voter::{Inner, Voter};
use crate::{StateMachine, VoterId};

/// With more voters, the reads of other members wait up to [`READ_BATCH_TIME`] for each other.
const UNBATCHED_VOTERS_MAX: usize = 5;
const READ_BATCH_TIME: Duration = Duration::from_millis(15);

/// A snapshot of which not all pieces are there.
#[derive(Debug)]
pub(crate) struct Incoming {
    vote: Vote,
    meta: SnapshotMeta,
    version: u32,
    bytes: Vec<u8>,
}

impl<M: StateMachine> Voter<M> {
    /// Answers a message that another voter's transport brought. It never fails: what cannot be
    /// read or served is refused in the answer. The transport has made sure who sent it
    /// ([`sender`](crate::sender) tells who claims to).
    pub async fn answer(&self, message: &[u8]) -> Vec<u8> {
        let inner = &self.inner;
        let (to, answer) = match message::decode::<Request>(message) {
            Ok((header, request)) => {
                let served = inner.serve(&header, request).await;
                (header.from, served.unwrap_or_else(Answer::Refused))
            }
            Err(error) => {
                tracing::debug!(%error, "cannot parse a consensus message");
                (VoterId::default(), Answer::Refused(Refusal::Unreadable))
            }
        };
        let header = inner.post.header(to);
        // An answer past the bounds is the state machine's: the command was applied.
        let encoded = message::encode(&header, &answer);
        let unknown = Answer::Refused(Refusal::Unknown);
        encoded
            .or_else(|_| message::encode(&header, &unknown))
            .unwrap_or_default()
    }
}

impl<M: StateMachine> Inner<M> {
    async fn serve(&self, header: &Header, request: Request) -> Result<Answer, Refusal> {
        self.alive().map_err(|_| Refusal::Stopped)?;
        self.post.admit(header)?;
        request.check(header.from).map_err(|error| {
            tracing::debug!(%error, from = %header.from, "rejected a consensus message");
            Refusal::Unreadable
        })?;
        // Callers' requests may wait for long, and must not keep the engine's own from being
        // served.
        let places = match request {
            Request::Propose(_) | Request::Read => &self.callers,
            _ => &self.served,
        };
        let _place = places.try_acquire().map_err(|_| Refusal::Busy)?;
        let answer = match request {
            Request::Append { request, quorum } => {
                let last = request.last_log_id();
                let answer = self.raft.append_entries(request).await;
                let answer = answer.map_err(|error| self.stopped(&error))?;
                self.heard.lock().leader(header.from, quorum);
                Answer::Append(Appended::new(&answer, last))
            }
            Request::PreVote(request) => {
                let answer = self.raft.pre_vote(self.vote_request(request)).await;
                self.voted(
                    header.from,
                    &request,
                    answer.map_err(|error| self.stopped(&error))?,
                )
            }
            Request::Vote(request) => {
                let answer = self.raft.vote(self.vote_request(request)).await;
                self.voted(
                    header.from,
                    &request,
                    answer.map_err(|error| self.stopped(&error))?,
                )
            }
            Request::Snapshot(part) => self.receive(header.from, part).await?,
            Request::Transfer(request) => {
                let request = self.divert(request);
                let answer = self.raft.handle_transfer_leader(request).await;
                Answer::Transfer(answer.map_err(|error| self.stopped(&error))?)
            }
            Request::Propose(command) => {
                let deadline = Instant::now() + self.post.timing.patience;
                match self.propose_here(command, deadline).await {
                    Ok(answer) => Answer::Proposed(answer),
                    Err(ProposeError::NotTaken) => return Err(Refusal::NotLeader),
                    Err(_) => return Err(Refusal::Unknown),
                }
            }
            Request::Restored(opening) => {
                if opening == self.post.store.opening() {
                    self.post.fail_as_restored().await;
                }
                return Err(Refusal::Stopped);
            }
            Request::Read => {
                let deadline = Instant::now() + self.post.timing.patience;
                self.join_read_batch().await;
                let index = self.read_here(deadline).await;
                Answer::Read(index.ok_or(Refusal::NotLeader)?)
            }
        };
        // What was promised while the store was being given up is not said.
        self.alive().map_err(|_| Refusal::Stopped)?;
        Ok(answer)
    }

    /// Each read costs a message to every member, but the engine confirms simultaneous reads with one round.
    async fn join_read_batch(&self) {
        if self.post.members.lock().voters.len() <= UNBATCHED_VOTERS_MAX {
            return;
        }
        let end = {
            let (mut end, now) = (self.read_batch.lock(), Instant::now());
            if *end <= now {
                *end = now + READ_BATCH_TIME;
            }
            *end
        };
        sleep_until(end).await;
    }

    fn stopped(&self, error: &dyn std::fmt::Display) -> Refusal {
        self.failure(error);
        Refusal::Stopped
    }

    fn vote_request(&self, ballot: Ballot) -> VoteRequest<Types> {
        ballot.request(self.raft.metrics().borrow_watched().vote)
    }

    fn voted(&self, from: VoterId, request: &Ballot, answer: VoteResponse<Types>) -> Answer {
        if !answer.vote_granted && request.last_log_id < answer.last_log_id {
            self.heard.lock().refused(from);
        }
        Answer::Vote(answer)
    }

    /// A witness is never handed the lead. It only learns that the old leader is done.
    fn divert(&self, request: TransferLeaderRequest<Types>) -> TransferLeaderRequest<Types> {
        let id = self.post.store.identity().voter;
        if *request.to_node_id() != id || !self.is_witness() {
            return request;
        }
        let last = request.last_log_id().copied();
        TransferLeaderRequest::new(*request.from_leader(), VoterId::default(), last)
    }

    async fn receive(&self, from: VoterId, part: Part) -> Result<Answer, Refusal> {
        let Some(whole) = self.assemble(&part)? else {
            self.heard.lock().leader(from, true);
            return Ok(Answer::More);
        };
        let Incoming {
            vote,
            meta,
            version,
            bytes,
        } = whole;
        let image = Image {
            version,
            bytes: bytes.into(),
        };
        let snapshot = Snapshot {
            meta,
            snapshot: image,
        };
        let installed = self.raft.install_full_snapshot(vote, snapshot).await;
        let installed = installed.map_err(|error| self.stopped(&error))?;
        self.heard.lock().leader(from, true);
        Ok(Answer::Snapshot(installed.vote))
    }

    /// Adds a piece. Returns the snapshot when it is whole.
    fn assemble(&self, part: &Part) -> Result<Option<Incoming>, Refusal> {
        let mut slot = self.incoming.lock();
        if part.offset == 0 {
            *slot = Some(Incoming {
                vote: part.vote,
                meta: part.meta.clone(),
                version: part.version,
                bytes: Vec::new(),
            });
        }
        let incoming = slot.as_mut().ok_or(Refusal::Unreadable)?;
        let have = u64::try_from(incoming.bytes.len()).unwrap_or(u64::MAX);
        let next = have == part.offset
            && incoming.vote == part.vote
            && incoming.meta == part.meta
            && incoming.version == part.version;
        if !next {
            // The sender begins anew.
            *slot = None;
            return Err(Refusal::Unreadable);
        }
        incoming.bytes.extend_from_slice(&part.bytes);
        let have = u64::try_from(incoming.bytes.len()).unwrap_or(u64::MAX);
        Ok(if have == part.length {
            slot.take()
        } else {
            None
        })
    }
}
