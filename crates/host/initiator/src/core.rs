//! The initiator without I/O: one LUN over several paths, on a clock that the caller has.
//!
//! [`Core`] owns the protocol engine of each path, every request that has not ended, and all that is
//! decided: which path a command takes, when it may be sent again, when the handle is fenced. The
//! caller owns sockets: it carries out [`Action`]s and tells what came of them. So the same code runs
//! on a shard, and over thousands of seeds in a simulation.
//!
//! # The rules
//!
//! | what was in flight when its session was lost | what becomes of it |
//! |---|---|
//! | reads, flushes, reports ([`Class::Harmless`]) | sent again at once, over any path |
//! | writes and the like ([`Class::Changing`]) | sent again once the lost session is proven dead |
//! | COMPARE AND WRITE, PERSISTENT RESERVE OUT ([`Class::Once`]) | never sent again; told as unknown once the session is proven dead |
//!
//! A lost session is *proven dead* by a login with the same name and ISID to the same portal group
//! (reinstatement: the target ends what the old one left before it lets the new one in); or by an
//! answered LOGICAL UNIT RESET over another path. That counts for the commands that the target had
//! acknowledged by ExpCmdSN. One that was not acknowledged may still lie in a buffer on the way, where no
//! reset finds it: for those it counts once the loss is [`limits::SETTLED_AFTER`] ago, over a session that
//! has lived as long. In a session that lives, a command without an answer is ended by ABORT TASK.
//! Sanctum gateways offer a third proof, RETIRE SESSION over another path, which covers every command at once.
//!
//! A caller whose patience ends, or who gives up, is told so, and what it wanted changed becomes a
//! *ghost*: until its session is proven dead nothing else is changed, so that no old write lands after a
//! newer one, and the handle does not end in order.
//!
//! A flush is answered when it covers what was acknowledged over every path: a target that loses power
//! tells each nexus of its own losses alone, so another path's session must have answered since the
//! flushing one's began.
//!
//! The handle is *fenced* for good by RESERVATION CONFLICT, by REGISTRATIONS PREEMPTED or
//! RESERVATIONS PREEMPTED, or when our registration is missing after a login. All that waits ends
//! with that, connections are cut without sending what is left, and nothing is sent any more.

mod dispatch;
mod doubt;
mod gateway;
mod judge;
mod path;
mod probe;
mod request;
mod session;
mod timers;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use iscsi::initiator::{ChapLogin, Connection, Mutual, SessionType, Settings};
use ring::{Pool, PoolLimits, SendList};
use scsi::reservation::Key;
use slab::Slab;

pub use self::request::{Answer, Class, Command, Operation};

use self::path::{Path, Stage};
use self::request::Request;
use crate::config::{Attach, Chap, Portal};
use crate::error::OpError;
use crate::facts::{Facts, Fence, LunEvent, PathStatus};
use crate::limits;

/// One connection of a path; a later one has another generation.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Link {
    /// Path.
    pub path: u8,
    /// Which connection of it.
    pub generation: u32,
}

/// What the caller has to do.
#[derive(Debug)]
pub enum Action {
    /// Connect; then [`Core::connected`], or [`Core::closed`].
    Connect {
        /// The connection.
        link: Link,
        /// Where to.
        address: SocketAddr,
    },
    /// Close; nothing more is wanted of it. `abrupt`: by a reset, so that what is not sent yet never
    /// is.
    Close {
        /// The connection.
        link: Link,
        /// How.
        abrupt: bool,
    },
    /// A request has ended.
    Complete {
        /// Its ticket.
        ticket: u64,
        /// What came of it.
        result: Result<Answer, OpError>,
    },
    /// Something happened.
    Event(LunEvent),
}

/// How far the handle's end has come.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Closing {
    No,
    /// Requests that have not ended are waited for; then all paths are logged out.
    Waiting,
    Done,
}

/// One LUN over its paths.
#[derive(Debug)]
pub struct Core {
    wish: Attach,
    portals: Vec<Portal>,
    paths: Vec<Path>,
    requests: Slab<Request>,
    /// Requests to be sent, in the order in which they came.
    queue: VecDeque<usize>,
    actions: VecDeque<Action>,
    facts: Option<Arc<Facts>>,
    identity: Option<String>,
    fence: Option<Fence>,
    key: Option<Key>,
    /// Acknowledged writes were lost: the next flush fails.
    deferred: Option<u16>,
    all_down: bool,
    /// The LUN does not support RETIRE SESSION.
    retire_refused: bool,
    closing: Closing,
    /// For what is read.
    pool: Pool,
    /// Attempts made so far.
    attempts: u64,
    /// Registrations that were acknowledged, counted.
    anchors: u64,
    /// Changes that were acknowledged, counted.
    changes: u64,
    /// A flush has succeeded while all paths were ready, so the writes of earlier handles are stable too.
    has_flushed: bool,
    /// Ghosts in flight in sessions that live.
    ghosts: usize,
    now: Instant,
    /// When the clocks were looked at last.
    ticked: Instant,
    /// When the clocks are to be looked at.
    wake: Instant,
    /// A path stands elsewhere than it did when that was asked last.
    moved: bool,
}

impl Core {
    /// For a wish that was checked ([`crate::Initiator::attach`] does); it asks for connections at
    /// the first [`Core::tick`].
    #[must_use]
    pub fn new(wish: Attach, now: Instant) -> Self {
        let portals: Vec<Portal> = wish.login.portals.clone();
        let depth = wish.depth.clamp(1, limits::DEPTH_MAX);
        let isid = wish.login.isid;
        let paths = portals
            .iter()
            .take(limits::PATHS_MAX)
            .enumerate()
            .map(|(index, portal)| {
                let number = u8::try_from(index).unwrap_or(u8::MAX);
                let mut path = Path::new(isid.of_path(number), index, portal.address, depth, now);
                path.group = portal.group;
                if wish.predecessor {
                    // As if a caller had been told of a write that may still happen.
                    path.doubt.since = Some(now);
                    path.doubt.add_ghost(false, now);
                }
                path
            })
            .collect();
        Self {
            identity: wish.identity.clone(),
            key: wish.key,
            wish,
            portals,
            paths,
            requests: Slab::new(),
            queue: VecDeque::new(),
            actions: VecDeque::new(),
            facts: None,
            fence: None,
            deferred: None,
            anchors: 0,
            changes: 0,
            has_flushed: false,
            all_down: true,
            retire_refused: false,
            closing: Closing::No,
            pool: Pool::new(PoolLimits {
                bytes_max: limits::REQUEST_BYTES_MAX,
                idle_bytes_max: limits::IDLE_BYTES_MAX,
            }),
            attempts: 0,
            ghosts: 0,
            now,
            ticked: now,
            wake: now,
            moved: false,
        }
    }

    // -- the caller's side --

    /// Takes an operation; it ends with [`Action::Complete`]. The caller keeps to
    /// [`limits::REQUESTS_MAX`].
    pub fn submit(&mut self, now: Instant, ticket: u64, operation: Operation) {
        self.now = now;
        let refusal = match (self.fence, self.closing) {
            (Some(fence), _) => Some(OpError::Fenced(fence)),
            (None, Closing::No) => request::check(&operation, self.facts.as_deref()).err(),
            _ => Some(OpError::Detached),
        };
        if let Some(error) = refusal {
            let result = Err(error);
            self.actions.push_back(Action::Complete { ticket, result });
            return;
        }
        let deadline = self.wish.patience.and_then(|bound| now.checked_add(bound));
        let mut request = Request::new(&self.pool, ticket, operation, deadline);
        request.changes = self.changes;
        let key = self.requests.insert(request);
        self.queue.push_back(key);
        self.dispatch();
    }

    /// Nobody waits for an operation any more. One that changes something becomes a ghost, unless it was
    /// not sent yet; others go on to their end.
    pub fn forsake(&mut self, now: Instant, ticket: u64) {
        self.now = now;
        let of = |(_, request): &(usize, &Request)| request.ticket == ticket;
        let found = self.requests.iter().find(of);
        if let Some((key, request)) = found
            && request.class() != Class::Harmless
        {
            self.haunt(key);
            self.complete(key, Err(OpError::Detached));
            self.dispatch();
        }
    }

    /// How long callers wait from now on, those who wait already among them, and what the next logins
    /// prove.
    pub fn set_terms(&mut self, patience: Option<Duration>, chap: Option<Chap>) {
        let before = std::mem::replace(&mut self.wish.patience, patience);
        self.wish.login.chap = chap;
        let now = self.now;
        for (_, request) in &mut self.requests {
            let asked = request.deadline.zip(before);
            let asked = asked.and_then(|(at, before)| at.checked_sub(before));
            request.deadline = patience.and_then(|bound| asked.unwrap_or(now).checked_add(bound));
        }
        self.wake_at(now);
    }

    /// Whether commands of ours are to be found registered with `key` from now on: the handle is
    /// fenced when they are not.
    pub fn set_key(&mut self, key: Option<Key>) {
        let key = key.filter(|key| *key != Key::ZERO);
        if self.key != key {
            self.key = key;
            for path in &mut self.paths {
                path.anchor = None;
            }
        }
        let now = self.now;
        for index in 0..self.paths.len() {
            match self.paths.get_mut(index) {
                Some(path) if matches!(path.stage, Stage::Unregistered { .. }) => {
                    path.stage = Stage::Unregistered { again: now };
                    self.wake_at(now);
                }
                // One that became ready meanwhile is perhaps not registered.
                Some(path) if self.key.is_some() && path.anchor.is_none() => self.prove(index),
                _ => {}
            }
        }
    }

    /// The target has said that a path is registered under the key of [`Core::set_key`]. A PREEMPT
    /// takes all registrations of a key at once. So where this one is found missing, the handle is
    /// fenced, also when another path was registered under the same key after that.
    pub fn registered(&mut self, path: u8) {
        self.anchors += 1;
        if let Some(path) = self.paths.get_mut(usize::from(path)) {
            path.anchor.get_or_insert(self.anchors);
        }
    }

    /// Fences the handle for what its caller has found out.
    pub fn fence_by_caller(&mut self, now: Instant, fence: Fence) {
        self.now = now;
        self.fence_off(fence);
    }

    /// Whether the handle is dead.
    #[must_use]
    pub const fn fence(&self) -> Option<Fence> {
        self.fence
    }

    /// What is known of the unit; `None` before the first path is ready.
    #[must_use]
    pub const fn facts(&self) -> Option<&Arc<Facts>> {
        self.facts.as_ref()
    }

    /// Takes no more operations, waits for those that it has and for the proof that nothing of a lost
    /// session happens later, logs out everywhere, and says [`LunEvent::Closed`].
    pub fn close(&mut self, now: Instant) {
        self.now = now;
        if self.closing == Closing::No {
            self.closing = Closing::Waiting;
        }
        self.close_when_idle();
    }

    /// Ends at once: what has not ended ends as detached, and the sessions are cut. Writes in flight
    /// may still happen.
    pub fn abandon(&mut self, now: Instant) {
        self.now = now;
        if self.closing == Closing::Done {
            return;
        }
        self.closing = Closing::Done;
        self.queue.clear();
        let keys: Vec<usize> = self.requests.iter().map(|(key, _)| key).collect();
        for key in keys {
            self.complete(key, Err(OpError::Detached));
        }
        for index in 0..self.paths.len() {
            self.shut(index, true);
        }
        self.event(LunEvent::Closed);
    }

    /// Whether a path has another state than when this was asked last, also where no event tells so.
    pub fn has_moved(&mut self) -> bool {
        std::mem::take(&mut self.moved)
    }

    /// Requests that have not ended.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.requests.len()
    }

    /// The paths as they stand.
    #[must_use]
    pub fn paths(&self) -> Vec<PathStatus> {
        let status = |(index, path): (usize, &Path)| PathStatus {
            path: u8::try_from(index).unwrap_or(u8::MAX),
            portal: path.address,
            home: self
                .portals
                .get(path.home)
                .map_or(path.address, |portal| portal.address),
            isid: path.isid,
            group: path.group,
            state: path.state(),
            access: path.access,
            digests: path.engine.as_ref().map_or((false, false), |engine| {
                let agreed = engine.negotiated();
                let on = iscsi::initiator::Digest::Crc32c;
                (agreed.header_digest == on, agreed.data_digest == on)
            }),
            latency: path.latency,
            in_flight: path.in_flight,
            commands: path.counts.commands,
            bytes_read: path.counts.bytes_read,
            bytes_written: path.counts.bytes_written,
            replays: path.counts.replays,
            losses: path.counts.losses,
            trouble: path.trouble.clone(),
        };
        self.paths.iter().enumerate().map(status).collect()
    }

    // -- the transport's side --

    /// What to do next, if anything.
    pub fn next_action(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    /// Moves what is to be sent on a connection into `list`, which is empty; to be called when
    /// nothing is being sent on it.
    pub fn take_output(&mut self, link: Link, list: &mut SendList) {
        if let Some(path) = self.path_of(link) {
            debug_assert!(list.is_empty(), "output is taken into an empty list");
            std::mem::swap(list, &mut path.out);
        }
    }

    /// Whether there is something to be sent on a connection.
    #[must_use]
    pub fn has_output(&self, link: Link) -> bool {
        self.paths
            .get(usize::from(link.path))
            .is_some_and(|path| path.generation == link.generation && !path.out.is_empty())
    }

    /// A connection is there. `entropy`: fresh random bytes of the operating system, for the
    /// challenge to the target.
    pub fn connected(&mut self, now: Instant, link: Link, entropy: [u8; 32]) {
        self.now = now;
        let settings = self.settings(link, entropy);
        let Some(path) = self.path_of(link) else {
            return;
        };
        if !matches!(path.stage, Stage::Connecting { .. }) {
            return;
        }
        let mut engine = Box::new(Connection::new(settings, now));
        engine.start(&mut session::Out(&mut path.out));
        path.engine = Some(engine);
        (path.stage, path.heard) = (Stage::LoggingIn, now);
    }

    /// Bytes have come.
    pub fn received(&mut self, now: Instant, link: Link, bytes: &[u8]) {
        self.now = now;
        self.take_in(link, bytes);
        self.dispatch();
        self.close_when_idle();
    }

    /// A connection could not be made, or has ended.
    pub fn closed(&mut self, now: Instant, link: Link, why: String) {
        self.now = now;
        if self.path_of(link).is_some() {
            self.lose(usize::from(link.path), why, false);
            self.dispatch();
        }
    }

    fn path_of(&mut self, link: Link) -> Option<&mut Path> {
        self.paths
            .get_mut(usize::from(link.path))
            .filter(|path| path.generation == link.generation)
    }

    fn settings(&self, link: Link, entropy: [u8; 32]) -> Settings {
        let login = &self.wish.login;
        let isid = login.isid.of_path(link.path);
        let mut settings = Settings::new(&login.initiator_name, &login.target_name, isid.0);
        settings.session_type = SessionType::Normal;
        settings.offer = login.offer();
        settings.login_timeout = limits::LOGIN_TIMEOUT;
        // Its own checker asks, and sooner.
        settings.nop_interval = Duration::ZERO;
        settings.chap = login.chap.as_ref().map(|chap| chap_login(chap, entropy));
        settings
    }

    fn event(&mut self, event: LunEvent) {
        self.actions.push_back(Action::Event(event));
    }
}

/// How the engine proves who we are, and challenges the target.
pub(crate) fn chap_login(chap: &Chap, entropy: [u8; 32]) -> ChapLogin {
    let [identifier, challenge @ ..] = entropy;
    ChapLogin {
        user: chap.user.clone(),
        secret: chap.secret.clone(),
        algorithms: chap.algorithms.clone(),
        optional: false,
        mutual: chap.mutual.as_ref().map(|(user, secret)| Mutual {
            user: user.clone(),
            secret: secret.clone(),
            challenge: challenge.to_vec(),
            identifier,
        }),
    }
}
