//! What a voter knows of itself and the others, and the task that looks after it.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::{AsyncRuntime, ChangeMembers, Instant as _, RaftMetrics, ServerState};
use tokio::time::{Instant, sleep, timeout};

use crate::engine::{Runtime, Types};
use crate::error::Failure;
use crate::limits::{NEWS_AT_ONCE, NEWS_PAUSE};
use crate::voter::Inner;
use crate::{Member, Members, StateMachine, VoterId};

/// What [`Voter::watch`](crate::Voter::watch) tells.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct State {
    /// This voter.
    pub id: VoterId,
    /// The term: it grows with each election.
    pub term: u64,
    /// Who leads, as far as is known.
    pub leader: Option<VoterId>,
    /// Whether the cluster has lately been able to decide, seen from here. It follows the facts by
    /// up to twice [`Timing::silence`](crate::limits::Timing::silence); only
    /// [`Voter::read`](crate::Voter::read) proves it.
    pub quorum: bool,
    /// The last command that was applied here.
    pub applied: u64,
    /// On the leader: how many entries each other member is behind, once it has answered.
    pub lag: BTreeMap<VoterId, u64>,
    /// Members that did not answer this voter last, and why, in words.
    pub silent: BTreeMap<VoterId, String>,
    /// Why this voter has ended its part.
    pub failure: Option<Failure>,
}

impl State {
    pub(crate) fn new(id: VoterId) -> Self {
        Self {
            id,
            term: 0,
            leader: None,
            quorum: false,
            applied: 0,
            lag: BTreeMap::new(),
            silent: BTreeMap::new(),
            failure: None,
        }
    }

    /// Whether this voter leads.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.leader == Some(self.id)
    }
}

/// What came in from others lately.
#[derive(Debug)]
pub(crate) struct Heard {
    /// The last leader, when it spoke, and whether it had a quorum.
    leader: Option<(VoterId, bool)>,
    at: Instant,
    /// When this voter last refused each candidate because of an older log.
    refused: BTreeMap<VoterId, Instant>,
    /// When this witness last started an election.
    campaigned: Instant,
    /// The term and time of this witness's last leadership transfer.
    transferred: Option<(u64, Instant)>,
    /// Since when the membership has been half changed.
    changing: Option<Instant>,
}

impl Heard {
    pub(crate) fn new() -> Self {
        let now = Instant::now();
        Self {
            leader: None,
            at: now,
            refused: BTreeMap::new(),
            campaigned: now,
            transferred: None,
            changing: None,
        }
    }

    pub(crate) fn leader(&mut self, id: VoterId, quorum: bool) {
        self.leader = Some((id, quorum));
        self.at = Instant::now();
    }

    pub(crate) fn refused(&mut self, id: VoterId) {
        self.refused.insert(id, Instant::now());
    }

    /// The leader that was heard within `silence`.
    fn lately(&self, silence: Duration) -> Option<(VoterId, bool)> {
        self.leader.filter(|_| self.at.elapsed() < silence)
    }
}

/// What is told at once of a voter: its term, its part in it, and the last entry that it has applied. The rest may be a
/// little older.
fn stand(metrics: &RaftMetrics<Types>) -> (u64, ServerState, Option<u64>) {
    let applied = metrics.last_applied.map(|applied| applied.index);
    (metrics.current_term, metrics.state, applied)
}

/// When news may be told: a few at once, and many at a pace that those who follow can keep up with.
#[derive(Debug)]
struct Pace {
    /// When all that was told is made up for, at one [`NEWS_PAUSE`] each.
    even: Instant,
}

impl Pace {
    /// How long news of now has to wait. It counts as told.
    fn wait(&mut self, now: Instant) -> Duration {
        let ahead = self.even.saturating_duration_since(now);
        self.even = self.even.max(now) + NEWS_PAUSE;
        ahead.saturating_sub(NEWS_PAUSE * (NEWS_AT_ONCE - 1))
    }
}

/// Looks after a voter until its last handle is gone.
pub(crate) async fn watch_over<M: StateMachine>(inner: Weak<Inner<M>>) {
    use openraft::async_runtime::WatchReceiver;
    let Some(mut metrics) = inner.upgrade().map(|voter| voter.raft.metrics()) else {
        return;
    };
    let mut pace = Pace {
        even: Instant::now(),
    };
    loop {
        let Some(voter) = inner.upgrade() else { return };
        let known = stand(&metrics.borrow_and_update());
        voter.tend().await;
        if voter.is_half_changed() {
            let voter = Arc::clone(&voter);
            Runtime::spawn(async move { voter.finish_change().await });
        }
        if voter.post.failure().is_some() {
            // Nothing of the engine goes on behind a failure.
            let _ = voter.raft.shutdown().await;
            return;
        }
        let pause = voter.post.timing.heartbeat / 4;
        drop(voter);
        let news = async {
            while metrics.changed().await.is_ok() {
                if stand(&metrics.borrow_watched()) != known {
                    return;
                }
            }
            // The engine has ended: there will be none.
            pending().await
        };
        if timeout(pause, news).await.is_ok() {
            let wait = pace.wait(Instant::now());
            // A sleep takes a moment, however short it is.
            if !wait.is_zero() {
                sleep(wait).await;
            }
        }
    }
}

impl<M: StateMachine> Inner<M> {
    fn metrics(&self) -> RaftMetrics<Types> {
        use openraft::async_runtime::WatchReceiver;
        self.raft.metrics().borrow_watched().clone()
    }

    pub(crate) fn members(&self) -> Members {
        let metrics = self.metrics();
        let membership = metrics.membership_config.membership();
        let pairs = |ids: &mut dyn Iterator<Item = VoterId>| {
            let known = ids.filter_map(|id| Some((id, membership.get_node(&id)?.clone())));
            known.collect::<Vec<(VoterId, Member)>>()
        };
        Members {
            voters: pairs(&mut membership.voter_ids()),
            learners: pairs(&mut membership.non_write_voter_ids()),
            changing: membership.get_joint_config().len() > 1,
        }
    }

    pub(crate) fn is_witness(&self) -> bool {
        let id = self.post.store.identity().voter;
        self.members().find(id).is_some_and(|member| member.witness)
    }

    /// Who leads, where that is fresh knowledge.
    pub(crate) fn leader(&self) -> Option<VoterId> {
        if self.raft.is_leader() {
            return Some(self.post.store.identity().voter);
        }
        let heard = self.heard.lock().lately(self.post.timing.silence);
        heard.map(|(leader, _)| leader)
    }

    /// Publishes the present state and does what the engine leaves to us.
    pub(crate) async fn tend(&self) {
        let metrics = self.metrics();
        if let Err(error) = &metrics.running_state {
            self.failure(error);
        }
        let state = self.present(&metrics);
        self.post.set_quorum(state.quorum && state.leads());
        let leads = metrics.state == ServerState::Leader;
        self.state.send_if_modified(|old| {
            let news = *old != state;
            *old = state;
            news
        });
        let members = self.members();
        self.post.members.lock().clone_from(&members);
        let witness = members
            .find(metrics.id)
            .is_some_and(|member| member.witness);
        self.raft
            .runtime_config()
            .elect(!witness && members.is_voter(metrics.id));
        if witness && leads {
            self.hand_over(&metrics, &members).await;
        } else if witness {
            self.rescue(&members).await;
        }
    }

    pub(crate) fn now(&self) -> State {
        self.present(&self.metrics())
    }

    fn present(&self, metrics: &RaftMetrics<Types>) -> State {
        let silence = self.post.timing.silence;
        let leads = metrics.state == ServerState::Leader;
        let alone = metrics.membership_config.voter_ids().count() == 1;
        // From the same snapshot as the term: a voter must not seem to lead in a later one.
        let heard = self.heard.lock().lately(silence);
        let leader = if leads {
            Some(metrics.id)
        } else {
            heard.map(|(leader, _)| leader)
        };
        let quorum = if leads {
            let acked = metrics.last_quorum_acked.as_ref();
            alone || acked.is_some_and(|acked| acked.elapsed() < silence)
        } else {
            heard.is_some_and(|(_, quorum)| quorum)
        };
        let last = metrics.last_log_index.map_or(0, |last| last + 1);
        let followers = metrics.replication.iter().flatten();
        // One that has never answered may belong to nobody, however short the log is.
        let lag = followers.filter_map(|(id, matched)| {
            let matched = matched.as_ref()?.index + 1;
            Some((*id, last.saturating_sub(matched)))
        });
        let membership = metrics.membership_config.membership();
        // A follower sends only to its leader, so its old errors with other members would never clear.
        let followed = leader.filter(|_| quorum && !leads);
        let is_asked =
            |id| membership.get_node(&id).is_some() && followed.is_none_or(|it| it == id);
        let silent = self.post.troubles(is_asked);
        let failure = self.post.failure().cloned();
        State {
            id: metrics.id,
            term: metrics.current_term,
            leader: leader.filter(|_| failure.is_none()),
            quorum: quorum && failure.is_none(),
            applied: metrics.last_applied.map_or(0, |applied| applied.index),
            lag: lag.filter(|(id, _)| *id != metrics.id).collect(),
            silent,
            failure,
        }
    }

    /// Whether this leader has seen a change of the members half done for so long that the one who
    /// began it must be gone.
    fn is_half_changed(&self) -> bool {
        let changing = self.raft.is_leader() && self.members().changing;
        let mut heard = self.heard.lock();
        let since = changing.then(|| heard.changing.unwrap_or_else(Instant::now));
        let due = since.is_some_and(|since| since.elapsed() > self.post.timing.patience);
        heard.changing = since.filter(|_| !due);
        due
    }

    async fn finish_change(&self) {
        let nothing = ChangeMembers::AddVoterIds(BTreeSet::new());
        if let Err(error) = self.change(nothing, false).await {
            tracing::warn!(%error, "cannot complete a pending membership change yet");
        }
    }

    /// A witness leads only to pass on what it alone has: to the first voter that has it too.
    async fn hand_over(&self, metrics: &RaftMetrics<Types>, members: &Members) {
        let able = members.voters.iter().filter(|(_, member)| !member.witness);
        let matched = |id: &VoterId| {
            let matched = metrics.replication.as_ref()?.get(id)?.as_ref()?;
            Some(matched.index)
        };
        let next = able
            .map(|(id, _)| *id)
            .find(|id| matched(id) >= metrics.last_log_index);
        let Some(next) = next else { return };
        let (term, pause) = (metrics.current_term, self.post.timing.silence);
        let last = self.heard.lock().transferred;
        if last.is_none_or(|(last, at)| last != term || at.elapsed() >= pause) {
            self.heard.lock().transferred = Some((term, Instant::now()));
            tracing::info!(%next, "the witness is transferring leadership");
            let _ = self.raft.trigger().transfer_leader(next).await;
        }
    }

    /// A witness stands for election when nobody else can lead: it has refused every voter but the
    /// lost leader for an older log, or nobody has led for a long time.
    async fn rescue(&self, members: &Members) {
        let timing = &self.post.timing;
        {
            let mut heard = self.heard.lock();
            // A refusal from before the leader's loss still counts: a refused candidate retries only after a long pause.
            heard.refused.retain(|_, at| at.elapsed() < timing.rescue);
            if heard.lately(timing.silence).is_some() {
                return;
            }
            let lost = heard.leader.map(|(leader, _)| leader);
            let mut others = members
                .voters
                .iter()
                .filter(|(id, member)| !member.witness && !heard.refused.contains_key(id));
            // A witness that has just started does not know which voter led.
            let is_lost = |id: VoterId| lost.is_none_or(|lost| lost == id);
            let only = others.next().is_none_or(|(id, _)| is_lost(*id)) && others.next().is_none();
            let pause = if only && !heard.refused.is_empty() {
                timing.heartbeat
            } else if heard.at.elapsed() > timing.rescue {
                timing.rescue / 2
            } else {
                return;
            };
            if heard.campaigned.elapsed() < pause {
                return;
            }
            heard.campaigned = Instant::now();
        }
        tracing::info!("the witness is starting an election because no other member can lead");
        let _ = self.raft.trigger().elect(true).await;
    }
}
