//! A node's part in the disk witness: runs it in turn with the other nodes, and carries the messages to its holder.

mod lun;

use std::sync::{Arc, Weak};
use std::time::Duration;

use cluster::State;
use cluster::events::{Code, Note};
use cluster::model::{self, Disk, NodeId};
use consensus::{Options, SendError, Sending, Timing, Transport, VoterId};
use disk_witness::{Attachment, DiskWitness, Header, Host, Lun, Pending};
pub use disk_witness::{Content, Error};
use initiator::{Attach, Chap, Isid, Login, Portal};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

pub use self::lun::WitnessLun;
use crate::links::Place;
use crate::node::{Inner, Node};
use crate::wire::HeardOf;
use crate::{limits, route};

const NO_HOLDER: &str = "no node runs the disk witness";

/// Status of the disk witness on one node.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Status {
    /// Why this node could not run the witness now.
    pub error: Option<String>,
    /// The node that runs it, as far as this node knows.
    pub holder: Option<NodeId>,
    /// This node runs it, and it has received the cluster's database.
    pub is_running: bool,
}

/// This node's part in one disk witness.
#[derive(Debug)]
pub(crate) struct Part {
    node: Weak<Inner>,
    id: NodeId,
    config: model::DiskWitness,
    timing: Timing,
    witness: DiskWitness<State>,
    attachment: Mutex<Option<Attachment>>,
    last_error: Mutex<Option<String>>,
}

/// Runs until it is dropped. [`stop`] must follow.
pub(crate) async fn run(inner: Arc<Inner>) {
    let voter = inner.member.voter();
    let mut changes = voter.watch();
    let configured = || inner.look(|state| state.disk_witness.clone());
    loop {
        let Some((config, id)) = configured().and_then(|it| Some((it, inner.id()?))) else {
            let _ = changes.changed().await;
            continue;
        };
        let part = Arc::new(Part {
            node: Arc::downgrade(&inner),
            id,
            config,
            timing: Timing::of(inner.sensitivity.into()),
            witness: DiskWitness::default(),
            attachment: Mutex::default(),
            last_error: Mutex::default(),
        });
        inner.member.set_disk_witness(Some(Arc::clone(&part)));
        // The change that takes its vote away may need that vote.
        let is_needed = || match configured() {
            Some(now) => now == part.config,
            None => inner.member.depends_on(part.config.voter),
        };
        let removed = async {
            while is_needed() {
                let _ = timeout(limits::TEND, changes.changed()).await;
            }
        };
        let host = NodeHost(&inner, &part);
        tokio::select! {
            never = part.witness.run(id, voter, &host) => match never {},
            () = removed => stop(&inner).await,
        }
    }
}

pub(crate) async fn stop(inner: &Inner) {
    if let Some(part) = inner.member.disk_witness() {
        part.witness.stop().await;
    }
    inner.member.set_disk_witness(None);
}

/// What a node's sessions with the LUN are for.
#[derive(Clone, Copy)]
enum Purpose {
    Witness,
    Setup,
}

async fn attach(
    inner: &Inner,
    (disk, secret): (&Disk, Option<&[u8]>),
    voter: VoterId,
    (purpose, limit): (Purpose, Duration),
) -> Result<Attachment, Error> {
    let name = inner.initiator();
    let mut isid = Isid::from_seed(format!("{name}\nwitness\n{}", disk.identity).as_bytes());
    // Linux's target lets a session preempt another of the same initiator only if their ISIDs share the first four bytes.
    isid.0[4] ^= purpose as u8;
    let portals = disk.portals.iter().copied().map(Portal::from).collect();
    let mut login = Login::new(&name, &disk.target, portals, isid);
    login.chap = disk
        .chap
        .as_ref()
        .zip(secret)
        .map(|(account, secret)| Chap {
            user: account.user.clone(),
            secret: iscsi::chap::Secret::new(secret.to_vec()),
            algorithms: Vec::new(),
            mutual: None,
        });
    let attach = Attach {
        identity: Some(disk.identity.clone()),
        patience: Some(limit),
        first_wait: limits::WITNESS_LOGIN_TIME,
        ..Attach::new(login, disk.lun)
    };
    let cluster = u128::from_str_radix(&inner.home.cluster, 16).unwrap_or_default();
    Attachment::open(attach, Header { cluster, voter }).await
}

struct NodeHost<'a>(&'a Arc<Inner>, &'a Part);

impl Host<State> for NodeHost<'_> {
    fn tag(&self) -> u16 {
        crate::jobs::tag(&self.0.home.cluster)
    }

    fn attach(&self) -> Pending<'_, Arc<dyn Lun>> {
        let Self(inner, part) = self;
        Box::pin(async move {
            let model::DiskWitness { voter, disk } = &part.config;
            let secret = inner.chap_secret(disk);
            let disk = (disk, secret.as_deref().map(Vec::as_slice));
            // A new claim is quicker than a long wait, and also registers the paths that have come up since the last one.
            let opened = attach(inner, disk, *voter, (Purpose::Witness, part.timing.silence)).await;
            let checked = async {
                let attachment = opened?;
                attachment.read_heartbeat().await.map(|_| attachment)
            };
            let checked = checked.await;
            *part.attachment.lock() = checked.as_ref().ok().cloned();
            if let Err(error) = &checked {
                self.report(error);
                sleep(limits::WITNESS_LOGIN_PAUSE).await;
            }
            Ok(Arc::new(checked?) as _)
        })
    }

    fn reaches(&self, voter: VoterId) -> bool {
        let node = self.0.look(|state| *state.voters().get(&voter)?);
        let heart = self.0.heart.lock().clone();
        let silence = node.zip(heart).and_then(|(node, heart)| heart.silent(node));
        silence.is_some_and(|time| time < self.0.timing.silence)
    }

    fn voter_parts(&self) -> (State, Arc<dyn Transport>, Options) {
        let options = Options {
            sensitivity: self.0.sensitivity.into(),
            ..Options::default()
        };
        let transport = ToNodes(Arc::downgrade(self.0));
        (State::default(), Arc::new(transport), options)
    }

    fn report(&self, error: &Error) {
        let text = error.to_string();
        if self.1.last_error.lock().replace(text.clone()).as_ref() == Some(&text) {
            return;
        }
        tracing::info!(%error, "this node does not run the disk witness");
        if matches!(error, Error::Damaged | Error::Start(_) | Error::Failed(_)) {
            let note = Note::new(Code::WitnessFailing, model::DiskWitness::NAME, &text);
            self.0.member.tell(note);
        }
    }
}

/// Carries the witness's requests.
struct ToNodes(Weak<Inner>);

impl Transport for ToNodes {
    fn send<'a>(
        &'a self,
        to: VoterId,
        member: &'a consensus::Member,
        message: Vec<u8>,
        limit: Duration,
    ) -> Sending<'a> {
        Box::pin(async move {
            let inner = self.0.upgrade().ok_or_else(no_holder)?;
            let own = inner.member.voter().clone();
            if to != own.id() {
                return inner.member.links().send(to, member, message, limit).await;
            }
            let answer = boxed::spawn(async move { own.answer(&message).await }).await;
            answer.map_err(|error| SendError::Lost(error.to_string()))
        })
    }
}

fn no_holder() -> SendError {
    SendError::NotSent(NO_HOLDER.to_owned())
}

impl Part {
    pub(crate) const fn voter(&self) -> VoterId {
        self.config.voter
    }

    pub(crate) fn runs_here(&self) -> bool {
        self.witness.voter().is_some()
    }

    /// Notes the node that a request of the witness came from.
    pub(crate) fn note_holder(&self, node: NodeId) {
        self.witness.note_holder(node);
    }

    /// Where the holder is reached, unless it is this node.
    fn remote_holder(&self, inner: &Inner) -> Option<Place> {
        let holder = self.witness.holder().filter(|holder| *holder != self.id)?;
        inner.look(|state| {
            let node = state.nodes.get(&holder)?;
            Place::of(&node.host, &node.addresses)
        })
    }

    /// Empty if the witness has ended meanwhile. A refusal would tell the sender that its request had no effect.
    pub(crate) async fn answer(self: Arc<Self>, from: VoterId, message: Vec<u8>) -> Vec<u8> {
        let answer = self.witness.answer(from, &message).await;
        answer.unwrap_or_default()
    }

    /// Sends a consensus message of this node to the witness.
    pub(crate) async fn send(
        self: Arc<Self>,
        message: Vec<u8>,
        limit: Duration,
    ) -> Result<Vec<u8>, SendError> {
        let inner = self.node.upgrade().ok_or_else(no_holder)?;
        let answer = if self.runs_here() {
            let answer = boxed::spawn(self.answer(inner.member.voter().id(), message));
            answer.await.unwrap_or_default()
        } else {
            let holder = self.remote_holder(&inner).ok_or_else(no_holder)?;
            let links = inner.member.links();
            links.send_message(&holder, message, limit).await?
        };
        match answer.is_empty() {
            true => Err(SendError::Lost(NO_HOLDER.to_owned())),
            false => Ok(answer),
        }
    }

    async fn heard_here(&self, node: VoterId) -> Option<HeardOf> {
        let (term, at) = self.witness.last_contact(node).await?;
        let ago = u64::try_from(at.elapsed().as_millis()).ok();
        Some(HeardOf { term, ago })
    }

    /// When the witness can last have answered a node.
    pub(crate) async fn heard(&self, node: VoterId, limit: Duration) -> Option<HeardOf> {
        if self.runs_here() {
            return timeout(limit, self.heard_here(node)).await.ok()?;
        }
        let inner = self.node.upgrade()?;
        let (holder, request) = (self.remote_holder(&inner)?, (self.voter(), node));
        let links = inner.member.links();
        let asked = links.call(&holder, route::WITNESS_HEARD, &request, limit);
        asked.await.ok()?
    }
}

impl Inner {
    fn chap_secret(&self, disk: &Disk) -> Option<zeroize::Zeroizing<Vec<u8>>> {
        let name = &disk.chap.as_ref()?.secret;
        let sealed = self.look(|state| state.secrets.get(name).cloned())?;
        self.keyring.open(name, &sealed).ok()
    }
}

impl Node {
    /// `None` unless this node knows that disk witness.
    #[must_use]
    pub fn disk_witness_status(&self, voter: VoterId) -> Option<Status> {
        let part = self.member().disk_witness();
        let part = part.filter(|part| part.voter() == voter)?;
        let attachment = part.attachment.lock().clone();
        let works = attachment.is_some_and(|it| it.has_responded(2 * part.timing.silence));
        let last_error = part.last_error.lock().clone();
        let is_current = |state: &State| state.disk_witness.as_ref() == Some(&part.config);
        Some(Status {
            error: (!works).then(|| {
                last_error.unwrap_or_else(|| "the witness disk does not respond".to_owned())
            }),
            holder: part.witness.holder(),
            is_running: part.witness.voter().is_some_and(|it| it.look(is_current)),
        })
    }

    /// Serves [`route::WITNESS_HEARD`].
    #[boxed::future]
    pub async fn disk_witness_heard(&self, witness: VoterId, node: VoterId) -> Option<HeardOf> {
        let part = self.member().disk_witness();
        let part = part.filter(|part| part.voter() == witness)?;
        part.heard_here(node).await
    }
}
