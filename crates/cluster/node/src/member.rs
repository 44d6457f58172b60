//! A voter with its ways to the others: what nodes and witnesses have in common.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use cluster::command::{self, Envelope};
use cluster::events::{Code, Note};
use cluster::{Answer, Command, Ears, Refusal, State, Timing};
use consensus::{
    Failure, Options, ProposeError, SendError, Sending, StartError, Store, Transport, Voter,
    VoterId,
};
use parking_lot::Mutex;
use tokio::time::sleep;
use trust::{Caller, Fingerprint, Office, Trust};

use crate::disk_witness::Part;
use crate::limits;
use crate::links::Links;
use crate::once::Once;
use crate::wire::HeardOf;

/// Why the database was not changed.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum AskError {
    /// It said no.
    #[error("{0}")]
    Refused(#[from] Refusal),
    /// There is no answer.
    #[error("{0}")]
    Failed(#[from] ProposeError),
    /// The answer is of another release.
    #[error("cannot parse the leader's response: upgrade all members to the same release")]
    Form,
}

/// Why a message was not taken.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum MessageRefused {
    /// Whoever sends it is no member, or not any more.
    #[error("the sender is not a member of the cluster")]
    Stranger,
    /// The leader has given the sender up, and hears it again in a moment.
    #[error("the cluster is marking the sender as down")]
    GivenUp,
    /// See [`Member::stand_aside`].
    #[error("the node stands aside for a server with newer data")]
    Aside,
    /// The message is for the disk witness, which has moved.
    #[error("this node does not run the disk witness")]
    NotHolder,
    /// The work broke off.
    #[error("the cluster database service has stopped")]
    Ended,
}

/// One member's part in the consensus.
#[derive(Clone, Debug)]
pub struct Member {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    cluster: String,
    voter: Voter<State>,
    links: Links,
    once: Once,
    transport: Arc<Pausable>,
    ears: Mutex<Ears<Fingerprint>>,
    /// The hosts on the other side of a forced quorum, with the time of their last message.
    apart: Mutex<BTreeMap<Fingerprint, Instant>>,
    /// Events that wait for a quorum to note them.
    notes: Mutex<VecDeque<Note>>,
}

/// The links of the voter, which it does not use while it stands aside.
#[derive(Debug)]
struct Pausable {
    links: Links,
    until: Mutex<Instant>,
    disk_witness: Mutex<Option<Arc<Part>>>,
}

impl Pausable {
    fn is_paused(&self) -> bool {
        *self.until.lock() > crate::now()
    }
}

impl Transport for Pausable {
    fn send<'a>(
        &'a self,
        to: VoterId,
        member: &'a consensus::Member,
        message: Vec<u8>,
        limit: Duration,
    ) -> Sending<'a> {
        if self.is_paused() {
            return Box::pin(async { Err(SendError::NotSent(MessageRefused::Aside.to_string())) });
        }
        let witness = self.disk_witness.lock().clone();
        match witness.filter(|witness| witness.voter() == to) {
            Some(witness) => Box::pin(witness.send(message, limit)),
            None => Transport::send(&self.links, to, member, message, limit),
        }
    }
}

impl Member {
    /// Starts the voter.
    ///
    /// # Errors
    /// [`StartError`]
    #[boxed::future]
    pub async fn start(
        cluster: &str,
        store: Store,
        trust: Trust,
        sensitivity: cluster::model::Sensitivity,
    ) -> Result<Self, StartError> {
        let usual = Timing::of(sensitivity).beat;
        let links = Links::new(trust, cluster.to_owned(), usual).on_this_runtime();
        let options = Options {
            sensitivity: sensitivity.into(),
            ..Options::default()
        };
        let transport = Arc::new(Pausable {
            links: links.clone(),
            until: crate::now().into(),
            disk_witness: Mutex::default(),
        });
        let voter = Voter::start(
            store,
            State::default(),
            Arc::clone(&transport) as _,
            options,
        )
        .await?;
        let inner = Inner {
            cluster: cluster.to_owned(),
            voter,
            links,
            once: Once::default(),
            transport,
            ears: Mutex::default(),
            apart: Mutex::default(),
            notes: Mutex::default(),
        };
        Ok(Self {
            inner: Arc::new(inner),
        })
    }

    /// The cluster's identity.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.inner.cluster
    }

    /// Its voter.
    #[must_use]
    pub fn voter(&self) -> &Voter<State> {
        &self.inner.voter
    }

    /// Returns when its voter takes part no more, and why.
    #[boxed::future]
    pub async fn failed(&self) -> Option<Failure> {
        let mut state = self.inner.voter.watch();
        let failed = state.wait_for(|state| state.failure.is_some()).await;
        failed.ok()?.failure.clone()
    }

    /// Its ways to other members.
    #[must_use]
    pub fn links(&self) -> &Links {
        &self.inner.links
    }

    pub(crate) fn disk_witness(&self) -> Option<Arc<Part>> {
        self.inner.transport.disk_witness.lock().clone()
    }

    pub(crate) fn set_disk_witness(&self, part: Option<Arc<Part>>) {
        *self.inner.transport.disk_witness.lock() = part;
    }

    /// Whether another member votes or leads, or may do so. Stopping it could lose the quorum.
    #[must_use]
    pub fn depends_on(&self, other: VoterId) -> bool {
        let (members, leader) = (self.voter().members(), self.voter().state().leader);
        members.changing || members.is_voter(other) || leader == Some(other)
    }

    /// Has a command carried out.
    ///
    /// # Errors
    /// [`AskError`]; after one of [`AskError::Failed`] that is not certain the state tells.
    #[boxed::future]
    pub async fn ask(&self, command: Command) -> Result<Answer, AskError> {
        read(&self.inner.voter.propose(bytes(command)).await?)
    }

    /// Has a command carried out that this member has decided on as the leader of a term. Another leader does
    /// not get it.
    ///
    /// # Errors
    /// As [`ask`](Self::ask).
    #[boxed::future]
    pub async fn decide(&self, term: u64, command: Command) -> Result<Answer, AskError> {
        read(&self.inner.voter.decide(term, bytes(command)).await?)
    }

    /// Answers a voter's message. `caller`: what its connection has proven; `number` tells copies of one
    /// message.
    ///
    /// A host that the database does not know is heard all the same, where it was certified as a voter: this
    /// member may have been away when the other one came, and learns of it from that one only.
    ///
    /// # Errors
    /// [`MessageRefused`]
    #[boxed::future]
    pub async fn message(
        &self,
        caller: &Caller,
        number: u64,
        message: Vec<u8>,
    ) -> Result<Arc<[u8]>, MessageRefused> {
        let Caller::Member {
            host,
            office: Office::Voter,
            certificate,
            ..
        } = *caller
        else {
            return Err(MessageRefused::Stranger);
        };
        if self.inner.transport.is_paused() {
            return Err(MessageRefused::Aside);
        }
        let (name, shown) = (host.to_string(), certificate.to_string());
        // What cannot be read is refused by the voter, in its own words.
        let sender = consensus::sender(&message).ok();
        let (cluster, voter) = sender.unzip();
        // An evicted node is heard while it still votes or leads. If its leadership transfer were refused, the election
        // could outlast the leases of all roles.
        let own = &self.inner.voter;
        let votes = |voter| own.members().is_voter(voter) || own.state().leader == Some(voter);
        let judge = |state: &State| (state.hears(&name, voter), state.is_barred(&shown));
        let (may_speak, barred) = self.inner.voter.look(judge);
        if !may_speak || barred && !voter.is_some_and(votes) {
            return Err(MessageRefused::Stranger);
        }
        if cluster.is_some_and(|cluster| cluster != self.inner.voter.cluster()) {
            self.tell_apart(host);
        }
        let witness = self.disk_witness();
        let is_witness = |id| witness.as_ref().filter(|it| Some(it.voter()) == id);
        if let Some((witness, from)) = is_witness(consensus::recipient(&message)).zip(voter) {
            if !witness.runs_here() {
                return Err(MessageRefused::NotHolder);
            }
            let work = || Arc::clone(witness).answer(from, message);
            let answer = self.inner.once.answer(&name, number, work).await;
            return Ok(answer.unwrap_or_default());
        }
        if let Some(witness) = is_witness(voter) {
            let node = own.look(|state| {
                state
                    .nodes
                    .iter()
                    .find(|it| it.1.host == name)
                    .map(|it| *it.0)
            });
            witness.note_holder(node.ok_or(MessageRefused::Stranger)?);
        } else if !self.inner.ears.lock().hear(crate::now(), host) {
            return Err(MessageRefused::GivenUp);
        }
        let voter = self.inner.voter.clone();
        let work = move || async move { voter.answer(&message).await };
        let answer = self.inner.once.answer(&name, number, work).await;
        answer.ok_or(MessageRefused::Ended)
    }

    /// A quorum was forced, and this host does not know of it.
    fn tell_apart(&self, host: Fingerprint) {
        if self.inner.apart.lock().insert(host, crate::now()).is_some() {
            return;
        }
        let host = host.to_string();
        let name = self.inner.voter.look(|state| {
            let mut nodes = state.nodes.values();
            let node = nodes.find(|node| node.host == host);
            node.map(|node| node.name.clone())
        });
        self.tell(Note::new(Code::TwoSides, &name.unwrap_or(host), ""));
    }

    /// The nodes that have recently sent consensus messages from the other side of a forced quorum.
    #[must_use]
    pub fn split_nodes(&self) -> Vec<String> {
        let mut hosts = self.inner.apart.lock().clone();
        hosts.retain(|_, at| at.elapsed() < limits::SPLIT_BRAIN_AGE_MAX);
        self.inner.voter.look(|state| {
            let nodes = state.nodes.values();
            nodes
                .filter(|node| {
                    node.host
                        .parse()
                        .is_ok_and(|host| hosts.contains_key(&host))
                })
                .map(|node| node.name.clone())
                .collect()
        })
    }

    /// Has an event noted as soon as a quorum can, in the order of these calls. One that waits already is not
    /// told twice; past [`limits::NOTES_WAITING`] nothing is.
    pub fn tell(&self, note: Note) {
        let notes = &mut *self.inner.notes.lock();
        if notes.len() >= limits::NOTES_WAITING || notes.contains(&note) {
            return;
        }
        notes.push_back(note);
        if notes.len() == 1 {
            boxed::spawn(tell_all(Arc::downgrade(&self.inner)));
        }
    }

    /// When a host's last message came that was answered.
    #[must_use]
    pub fn heard(&self, host: &Fingerprint) -> Option<Instant> {
        self.inner.ears.lock().last(host)
    }

    /// The same for another member that asks.
    #[must_use]
    pub fn heard_of(&self, host: &Fingerprint) -> HeardOf {
        // The term first: what is heard after that counts.
        let term = self.inner.voter.state().term;
        let ago = self.heard(host).map(|at| at.elapsed().as_millis());
        HeardOf {
            term,
            ago: ago.and_then(|ago| u64::try_from(ago).ok()),
        }
    }

    /// Answers these hosts no more, until others are named. What they were told before this returns is
    /// in [`heard`](Self::heard).
    pub fn be_deaf_to(&self, hosts: BTreeSet<Fingerprint>) {
        self.inner.ears.lock().be_deaf_to(hosts);
    }

    /// Neither sends nor answers consensus messages for a time, so that the others elect another leader.
    pub fn stand_aside(&self, time: Duration) {
        *self.inner.transport.until.lock() = crate::now() + time;
    }

    /// Ends the voter.
    #[boxed::future]
    pub async fn stop(self) {
        self.inner.voter.clone().stop().await;
    }
}

/// Ends when nothing is left to tell, or nobody to tell it.
async fn tell_all(member: Weak<Inner>) {
    while let Some(inner) = member.upgrade() {
        let Some(note) = inner.notes.lock().front().cloned() else {
            return;
        };
        let member = Member { inner };
        if let Err(AskError::Failed(error)) = member.ask(Command::Note { note }).await {
            tracing::debug!(%error, "cannot record an event without quorum; will retry");
            drop(member);
            sleep(limits::TEND).await;
            continue;
        }
        let notes = &mut *member.inner.notes.lock();
        notes.pop_front();
        if notes.is_empty() {
            return;
        }
    }
}

fn bytes(command: Command) -> Vec<u8> {
    let envelope = Envelope {
        version: command::VERSION,
        at: crate::clock(),
        command,
    };
    envelope.to_bytes()
}

fn read(answer: &[u8]) -> Result<Answer, AskError> {
    match serde_json::from_slice(answer) {
        Ok(Answer::Refused { refusal }) => Err(refusal.into()),
        Ok(answer) => Ok(answer),
        Err(_) => Err(AskError::Form),
    }
}
