//! The handle: start, propose, read, change members, stop.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use openraft::errors::{
    ChangeMembershipError, ClientWriteError, InitializeError, LinearizableReadError, RaftError,
};
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResponse;
use openraft::{AsyncRuntime, ChangeMembers, Config, Raft, ReadPolicy, SnapshotPolicy};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::engine::{Command, Runtime, Types};
use crate::error::{ChangeError, Failure, ProposeError, ReadError, StartError};
use crate::limits::{self, Sensitivity, Timing};
use crate::machine::{Applied, Driver};
use crate::message::{Answer, Refusal, Request};
use crate::network::{AskError, Links, Post, SendError, Transport};
use crate::serve::Incoming;
use crate::state::{Heard, State};
use crate::store::Store;
use crate::{ClusterId, Member, Members, StateMachine, VoterId};

/// How a voter runs.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// All times follow from it; the same for all members.
    pub sensitivity: Sensitivity,
    /// Applied entries after which a snapshot is made.
    pub log_before_snapshot: u64,
    /// Entries that are kept behind it.
    pub log_kept: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            sensitivity: Sensitivity::default(),
            log_before_snapshot: limits::LOG_BEFORE_SNAPSHOT,
            log_kept: limits::LOG_KEPT,
        }
    }
}

/// One voter or learner. A cheap handle, shared by clones.
pub struct Voter<M: StateMachine> {
    pub(crate) inner: Arc<Inner<M>>,
}

pub(crate) struct Inner<M: StateMachine> {
    /// Behind a trait object, so that the compiler does not prove `Send` for the engine in every future with a voter.
    pub(crate) raft: Box<dyn std::ops::Deref<Target = Raft<Types, Driver<M>>> + Send + Sync>,
    pub(crate) post: Arc<Post>,
    pub(crate) state: watch::Sender<State>,
    pub(crate) heard: Mutex<Heard>,
    pub(crate) incoming: Mutex<Option<Incoming>>,
    pub(crate) served: Semaphore,
    pub(crate) callers: Semaphore,
    /// When the current batch of reads from other members is passed to the engine.
    pub(crate) read_batch: Mutex<Instant>,
    machine: Arc<RwLock<Applied<M>>>,
    proposals: Semaphore,
}

impl<M: StateMachine> Clone for Voter<M> {
    fn clone(&self) -> Self {
        Self {
            inner: Arc::clone(&self.inner),
        }
    }
}

impl<M: StateMachine> fmt::Debug for Voter<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let identity = self.inner.post.store.identity();
        f.debug_struct("Voter")
            .field("identity", &identity)
            .finish_non_exhaustive()
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn config(store: &Store, options: &Options, timing: &Timing) -> Config {
    Config {
        cluster_name: store.identity().cluster.to_string(),
        heartbeat_interval: millis(timing.heartbeat),
        election_timeout_min: millis(timing.election.0),
        election_timeout_max: millis(timing.election.1),
        install_snapshot_timeout: millis(timing.snapshot),
        max_payload_entries: limits::ENTRIES_MAX,
        max_append_entries: Some(limits::ENTRIES_MAX),
        // A member that is late by more than the log still holds gets a snapshot.
        replication_lag_threshold: options.log_before_snapshot + options.log_kept,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(options.log_before_snapshot),
        max_in_snapshot_log_to_keep: options.log_kept,
        api_channel_size: Some(1024),
        notification_channel_size: Some(1024),
        backoff: Some(format!("{0}ms {0}ms {0}ms", millis(timing.heartbeat))),
        // Who may stand for election is known once the members are (`tend`).
        enable_elect: false,
        enable_pre_vote: Some(true),
        // A leader that speaks but hears nobody falls silent at times, so that others can take
        // over.
        quorum_loss_probe_interval: Some(millis(timing.silence + timing.election.1)),
        // A leader that comes back as the same leader could give one place in the log twice.
        enable_leader_restore: Some(false),
        allow_log_reversion: Some(false),
        ..Config::default()
    }
}

impl<M: StateMachine> Voter<M> {
    /// Starts with what the store holds. With an empty one it waits to be [`found`](Self::found)ed
    /// or to be added by a leader.
    ///
    /// # Errors
    /// When store, log or snapshot cannot be used.
    pub async fn start(
        store: Store,
        machine: M,
        transport: Arc<dyn Transport>,
        options: Options,
    ) -> Result<Self, StartError> {
        let timing = Timing::of(options.sensitivity);
        let id = store.identity().voter;
        let engine_error = |error: &dyn fmt::Display| StartError::Engine(error.to_string());
        let config = config(&store, &options, &timing).validate();
        let config = Arc::new(config.map_err(|error| engine_error(&error))?);
        let driver = Driver::new(machine, store.clone());
        let machine = driver.state();
        let post = Arc::new(Post::new(store.clone(), timing, transport));
        if store.is_restored() {
            post.end(Failure::Restored);
        }
        let links = Links {
            post: Arc::clone(&post),
        };
        let raft = Raft::new(id, config, links, store, driver).await;
        let raft = raft.map_err(|error| engine_error(&error))?;
        let inner = Arc::new(Inner {
            raft: Box::new(Box::new(raft)),
            post,
            state: watch::Sender::new(State::new(id)),
            heard: Mutex::new(Heard::new()),
            incoming: Mutex::new(None),
            served: Semaphore::new(limits::SERVED_MAX),
            callers: Semaphore::new(limits::PROPOSALS_MAX),
            read_batch: Mutex::new(Instant::now()),
            machine,
            proposals: Semaphore::new(limits::PROPOSALS_MAX),
        });
        Runtime::spawn(crate::state::watch_over(Arc::downgrade(&inner)));
        Ok(Self { inner })
    }

    /// Makes a cluster of one. Others are added to it.
    ///
    /// # Errors
    /// When the store has been part of a cluster, or the disk refuses.
    pub async fn found(&self, member: Member) -> Result<(), ChangeError> {
        check_member(&member)?;
        if member.witness {
            let what = "a witness cannot be the only voter";
            return Err(ChangeError::Senseless { what });
        }
        let id = self.id();
        let founded = self
            .inner
            .raft
            .initialize(BTreeMap::from([(id, member)]))
            .await;
        founded.map_err(|error| match error {
            RaftError::APIError(InitializeError::NotAllowed(_)) => ChangeError::Founded,
            error => self.inner.failure(&error).into(),
        })
    }

    /// The consensus that it takes part in.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.inner.post.store.identity().cluster
    }

    /// Its identity.
    #[must_use]
    pub fn id(&self) -> VoterId {
        self.inner.post.store.identity().voter
    }

    /// Has a command applied by all, and returns the answer of the state machine. Any member takes
    /// it; it goes to the leader. While there is none the caller waits, within
    /// [`Timing::patience`].
    ///
    /// # Errors
    /// Each says whether the command can have taken effect. Dropping the future says nothing: as
    /// [`ProposeError::Unknown`].
    pub async fn propose(&self, command: Vec<u8>) -> Result<Vec<u8>, ProposeError> {
        let length = command.len();
        if length > limits::COMMAND_BYTES_MAX {
            return Err(ProposeError::TooLong { length });
        }
        let inner = &self.inner;
        let deadline = Instant::now() + inner.post.timing.patience;
        let place = timeout_at(deadline, inner.proposals.acquire()).await;
        let _place = place.map_err(|_| ProposeError::NotTaken)?;
        loop {
            inner.alive()?;
            let tried = match inner.leader() {
                Some(leader) if leader == self.id() => {
                    inner.propose_here(command.clone(), deadline).await
                }
                Some(leader) => inner.propose_there(leader, &command, deadline).await,
                None => Err(ProposeError::NotTaken),
            };
            let pause = inner.post.timing.heartbeat / 8;
            match tried {
                // Refused for certain: trying again cannot do it twice.
                Err(ProposeError::NotTaken) if Instant::now() + pause < deadline => {
                    sleep(pause).await;
                }
                tried => return tried,
            }
        }
    }

    /// Has a command applied that this voter has decided on as the leader of a term. Where it does not lead
    /// in that term any more the command is not taken: what it was decided from may not hold, for another
    /// leader may have promised something since.
    ///
    /// # Errors
    /// As [`propose`](Self::propose), which is for everybody else, and brings a command to whoever leads.
    pub async fn decide(&self, term: u64, command: Vec<u8>) -> Result<Vec<u8>, ProposeError> {
        let length = command.len();
        if length > limits::COMMAND_BYTES_MAX {
            return Err(ProposeError::TooLong { length });
        }
        let inner = &self.inner;
        inner.alive()?;
        let (responder, answer) = ProgressResponder::complete_only();
        let write = inner.raft.write(Command(command));
        let write = write.responder(responder).with_leader(term);
        let written = async {
            write.await.ok()?;
            answer.await.ok()
        };
        match timeout(inner.post.timing.patience, written).await {
            Ok(Some(Ok(ClientWriteResponse { data, .. }))) => Ok(data),
            Ok(Some(Err(ClientWriteError::ForwardToLeader(_)))) => Err(ProposeError::NotTaken),
            _ => {
                inner.alive()?;
                Err(ProposeError::Unknown)
            }
        }
    }

    /// Returns when this voter's state machine has come at least as far as the cluster was when the
    /// call was made. What [`look`](Self::look) sees after that is linearizable. A quorum is asked
    /// each time; there are no leases.
    ///
    /// # Errors
    /// When no quorum confirms it in time.
    pub async fn read(&self) -> Result<(), ReadError> {
        let inner = &self.inner;
        let deadline = Instant::now() + inner.post.timing.patience;
        loop {
            inner.alive()?;
            // A leader that has just died is asked no longer than it takes to find another one.
            let soon = deadline.min(Instant::now() + inner.post.timing.silence);
            let index = match inner.leader() {
                Some(leader) if leader == self.id() => inner.read_here(soon).await,
                Some(leader) => inner.read_there(leader, soon).await,
                None => None,
            };
            if let Some(index) = index {
                let left = deadline.saturating_duration_since(Instant::now());
                let wait = inner.raft.wait(Some(left));
                let come = wait.applied_index_at_least(Some(index), "read").await;
                return come.map(drop).map_err(|_| ReadError::NoQuorum);
            }
            let pause = inner.post.timing.heartbeat / 8;
            if Instant::now() + pause >= deadline {
                return Err(ReadError::NoQuorum);
            }
            sleep(pause).await;
        }
    }

    /// Looks at this voter's state machine as it is: behind the cluster's by an unknown time, and
    /// after a restart perhaps behind what was seen before it. Commands wait meanwhile.
    pub fn look<R>(&self, look: impl FnOnce(&M) -> R) -> R {
        look(&self.inner.machine.read().machine)
    }

    /// The members as this voter knows them.
    #[must_use]
    pub fn members(&self) -> Members {
        self.inner.members()
    }

    /// Leader, term, quorum and lag as they are now; what [`watch`](Self::watch) tells follows them.
    #[must_use]
    pub fn state(&self) -> State {
        self.inner.now()
    }

    /// Leader, term, quorum and lag, followed.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<State> {
        self.inner.state.subscribe()
    }

    /// Adds a member that only receives, or changes what is known of it. Returns when that is
    /// committed, not when the member has caught up: [`State::lag`] tells that.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn add_learner(&self, id: VoterId, member: Member) -> Result<(), ChangeError> {
        check_member(&member)?;
        let members = self.members();
        let count = members.voters.len() + members.learners.len();
        if members.find(id).is_none() && count >= limits::MEMBERS_MAX {
            let what = "the cluster already has the maximum number of members";
            return Err(ChangeError::Senseless { what });
        }
        let change = ChangeMembers::SetNodes(BTreeMap::from([(id, member)]));
        self.inner.change(change, true).await
    }

    /// Makes these members the voters, through joint consensus unless the old and new quorums
    /// intersect. A voter that is not among them is no member any more.
    ///
    /// # Errors
    /// See [`ChangeError`]. After [`ChangeError::Unknown`] it may be half way; the leader finishes
    /// it.
    pub async fn set_voters(&self, voters: BTreeSet<VoterId>) -> Result<(), ChangeError> {
        let members = self.members();
        let senseless = |what| Err(ChangeError::Senseless { what });
        if voters.iter().any(|id| members.find(*id).is_none()) {
            return senseless("a host must be added as a learner before it can vote");
        }
        if !voters
            .iter()
            .any(|id| members.find(*id).is_some_and(|member| !member.witness))
        {
            return senseless("a cluster needs at least one voter that is not a witness");
        }
        self.inner
            .change(ChangeMembers::ReplaceAllVoters(voters), false)
            .await
    }

    /// Makes a learner a voter.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn promote(&self, id: VoterId) -> Result<(), ChangeError> {
        let voters = self.members().voters;
        let ids = voters.iter().map(|(id, _)| *id).chain([id]);
        self.set_voters(ids.collect()).await
    }

    /// Removes a member. It hears nothing of that if it is not there.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn remove(&self, id: VoterId) -> Result<(), ChangeError> {
        let members = self.members();
        if members.is_voter(id) {
            let ids = members.voters.iter().map(|(id, _)| *id);
            self.set_voters(ids.filter(|each| *each != id).collect())
                .await
        } else {
            let change = ChangeMembers::RemoveNodes(BTreeSet::from([id]));
            self.inner.change(change, false).await
        }
    }

    /// Hands leadership to another voter, and returns when this one has given it up.
    ///
    /// # Errors
    /// See [`ChangeError`]. After [`ChangeError::Unknown`] an election decides.
    pub async fn transfer(&self, to: VoterId) -> Result<(), ChangeError> {
        self.inner.lead()?;
        let members = self.members();
        let able = members.find(to).is_some_and(|member| !member.witness);
        if !able || !members.is_voter(to) || to == self.id() {
            let what = "the new leader must be another voter that is not a witness";
            return Err(ChangeError::Senseless { what });
        }
        if self
            .inner
            .now()
            .lag
            .get(&to)
            .is_none_or(|lag| *lag > limits::ENTRIES_MAX)
        {
            let what = "the new leader's log is too far behind: wait until it has caught up";
            return Err(ChangeError::Senseless { what });
        }
        let asked = self.inner.raft.trigger().transfer_leader(to).await;
        asked.map_err(|error| self.inner.failure(&error))?;
        let mut watch = self.watch();
        let given = watch.wait_for(|state| !state.leads() && state.leader.is_some());
        let given = timeout(self.inner.post.timing.patience, given).await;
        given.map(drop).map_err(|_| ChangeError::Unknown)
    }

    /// Ends this voter's part, and returns when its store is closed. A leader should
    /// [`transfer`](Self::transfer) first; otherwise the others wait out its silence.
    pub async fn stop(self) {
        self.inner.post.end(Failure::Stopped);
        let ended = async {
            let _ = self.inner.raft.shutdown().await;
            // What is not written then is only what spares a restart some waiting.
            let _ = self.inner.post.store.flush().await;
        };
        // A disk that does not answer keeps nobody from leaving.
        let _ = timeout(limits::STOP_TIME_MAX, ended).await;
        let closed = timeout(limits::STOP_TIME_MAX, self.inner.post.store.close()).await;
        if closed.is_err() {
            tracing::warn!("timed out closing the cluster database: the disk does not respond");
        }
        self.inner.tend().await;
    }
}

fn check_member(member: &Member) -> Result<(), ChangeError> {
    if member.name.len().max(member.address.len()) > limits::MEMBER_TEXT_MAX {
        let what = "the member's name or address is too long";
        return Err(ChangeError::Senseless { what });
    }
    Ok(())
}

impl<M: StateMachine> Inner<M> {
    pub(crate) fn alive(&self) -> Result<(), Failure> {
        self.post
            .failure()
            .map_or(Ok(()), |failure| Err(failure.clone()))
    }

    /// Notes why the engine does not answer any more.
    pub(crate) fn failure(&self, error: &dyn fmt::Display) -> Failure {
        let text = error.to_string();
        let failed = self.post.store.has_failed();
        self.post.fail(if failed {
            Failure::Store(text)
        } else {
            Failure::Engine(text)
        });
        self.post.failure().cloned().unwrap_or(Failure::Stopped)
    }

    fn lead(&self) -> Result<(), ChangeError> {
        self.alive()?;
        let own = self.post.store.identity().voter;
        // One that the last change puts out leads until that is committed, and begins nothing more.
        if self.raft.is_leader() && self.members().find(own).is_some() {
            return Ok(());
        }
        let leader = self.leader().filter(|leader| *leader != own);
        Err(ChangeError::NotLeader { leader })
    }

    pub(crate) async fn propose_here(
        &self,
        command: Vec<u8>,
        deadline: Instant,
    ) -> Result<Vec<u8>, ProposeError> {
        let written = timeout_at(deadline, self.raft.client_write(Command(command))).await;
        match written {
            Ok(Ok(ClientWriteResponse { data, .. })) => Ok(data),
            Ok(Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)))) | Err(_) => {
                Err(ProposeError::Unknown)
            }
            Ok(Err(RaftError::APIError(_))) => Err(ProposeError::NotTaken),
            Ok(Err(RaftError::Fatal(error))) => Err(self.failure(&error).into()),
        }
    }

    async fn ask(
        &self,
        leader: VoterId,
        request: &Request,
        deadline: Instant,
    ) -> Result<Answer, AskError> {
        let members = self.members();
        let member = members.find(leader).ok_or(Refusal::NotLeader)?;
        let left = deadline.saturating_duration_since(Instant::now());
        self.post.ask(leader, member, request, left).await
    }

    async fn propose_there(
        &self,
        leader: VoterId,
        command: &[u8],
        deadline: Instant,
    ) -> Result<Vec<u8>, ProposeError> {
        let request = Request::Propose(command.to_vec());
        match self.ask(leader, &request, deadline).await {
            Ok(Answer::Proposed(answer)) => Ok(answer),
            // Any refusal but this one comes before the command is looked at.
            Err(AskError::Refused(refusal)) if refusal != Refusal::Unknown => {
                Err(ProposeError::NotTaken)
            }
            Err(AskError::Unreachable(SendError::NotSent(_))) => Err(ProposeError::NotTaken),
            _ => Err(ProposeError::Unknown),
        }
    }

    /// Up to where a reader must wait, confirmed by a quorum.
    pub(crate) async fn read_here(&self, deadline: Instant) -> Option<u64> {
        let confirmed = self.raft.get_read_linearizer(ReadPolicy::ReadIndex);
        match timeout_at(deadline, confirmed).await {
            Ok(Ok(linearizer)) => Some(linearizer.read_log_id().index()),
            Ok(Err(RaftError::Fatal(error))) => {
                self.failure(&error);
                None
            }
            Ok(Err(RaftError::APIError(
                LinearizableReadError::ForwardToLeader(_)
                | LinearizableReadError::QuorumNotEnough(_),
            )))
            | Err(_) => None,
        }
    }

    async fn read_there(&self, leader: VoterId, deadline: Instant) -> Option<u64> {
        match self.ask(leader, &Request::Read, deadline).await {
            Ok(Answer::Read(index)) => Some(index),
            _ => None,
        }
    }

    /// Waits for another change that is under way.
    pub(crate) async fn change(
        &self,
        change: ChangeMembers<VoterId, Member>,
        retain: bool,
    ) -> Result<(), ChangeError> {
        let deadline = Instant::now() + self.post.timing.patience;
        let pause = self.post.timing.heartbeat / 8;
        loop {
            self.lead()?;
            let changed = self.raft.change_membership(change.clone(), retain);
            let changed = timeout_at(deadline, changed).await;
            let Err(error) = changed.map_err(|_| ChangeError::Unknown)? else {
                return Ok(());
            };
            let error = match error {
                RaftError::APIError(error) => self.change_error(&error),
                RaftError::Fatal(error) => self.failure(&error).into(),
            };
            if error != ChangeError::Changing || Instant::now() + pause >= deadline {
                return Err(error);
            }
            sleep(pause).await;
        }
    }

    fn change_error(&self, error: &ClientWriteError<Types>) -> ChangeError {
        match error {
            ClientWriteError::ForwardToLeader(_) => {
                let leader = self.leader();
                ChangeError::NotLeader { leader }
            }
            ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_)
                | ChangeMembershipError::UncommittedLeaderLog(_),
            ) => ChangeError::Changing,
            ClientWriteError::ChangeMembershipError(_) => ChangeError::Senseless {
                what: "the new membership is empty or contains unknown members",
            },
            ClientWriteError::LogEntryDiscarded(_) | ClientWriteError::PreconditionFailed(_) => {
                ChangeError::Unknown
            }
        }
    }
}
