//! What shards and the control plane say to each other, through bounded channels.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use iscsi::target::Negotiated;
use lun::gate::{Gate, Grant, Waiter};
use lun::{BarrierRequest, LogicalUnit, Participant, Place};
use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use scsi::{Change, Nexus};
use tokio::sync::{Notify, mpsc, oneshot};

use crate::door::Visit;
use crate::proof::Proof;
use crate::registry::SessionShared;
use crate::shard::Arrival;

/// Names a connection of a shard; an old name never means a new connection.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct ConnectionId {
    pub(crate) index: u32,
    pub(crate) generation: u32,
}

/// A portal at run time.
#[derive(Debug)]
pub(crate) struct PortalState {
    pub(crate) name: String,
    pub(crate) group: u16,
    pub(crate) address: SocketAddr,
    pub(crate) interface: Option<String>,
    pub(crate) listening: AtomicBool,
    pub(crate) connections: AtomicUsize,
    /// Connections that were served, ever.
    pub(crate) served: AtomicU64,
}

impl PortalState {
    /// Stands for the portal of a proxy session, which is on another gateway. No real portal has group 0.
    pub(crate) const fn of_peer(address: SocketAddr) -> Self {
        Self {
            name: String::new(),
            group: 0,
            address,
            interface: None,
            listening: AtomicBool::new(false),
            connections: AtomicUsize::new(0),
            served: AtomicU64::new(0),
        }
    }
}

/// To a shard.
#[derive(Debug)]
pub(crate) enum ShardMessage {
    /// Accept connections on this socket.
    Listen {
        portal: Arc<PortalState>,
        listener: ring::Fd,
        done: oneshot::Sender<()>,
    },
    /// Stop accepting for the portal; its connections stay until they are ended otherwise.
    Unlisten {
        portal: Arc<PortalState>,
        done: oneshot::Sender<()>,
    },
    /// An accepted connection to serve.
    Connection {
        socket: ring::Fd,
        peer: SocketAddr,
        portal: Arc<PortalState>,
        visit: Visit,
    },
    /// A connection whose login is through, and whose session is there.
    Join(Box<Arrival>),
    /// Answer to [`ControlRequest::Admit`].
    Admitted {
        connection: ConnectionId,
        outcome: Result<Arc<SessionShared>, Refusal>,
    },
    /// Answer to [`ControlRequest::Record`].
    Recorded {
        unit: Arc<LogicalUnit>,
        nexus: Nexus,
        result: Result<(), scsi::Response>,
    },
    /// Answer to [`ControlRequest::Change`].
    Changed {
        key: u64,
        result: Result<(), scsi::Response>,
    },
    /// A barrier: the unit was published anew. See [`BarrierRequest`].
    Work {
        work: Arc<BarrierRequest>,
        done: oneshot::Sender<()>,
    },
    /// Answer to [`ControlRequest::Reset`].
    ResetDone {
        connection: ConnectionId,
        tag: u32,
        complete: bool,
    },
    /// End a session; its registry entry goes when its last command has ended.
    End { tsih: u16, reason: &'static str },
    /// The same in peace: its initiator is told before.
    SeeOff { tsih: u16, farewell: Farewell },
    /// The session's LUN map, or its right to be there, may have changed.
    Remap {
        tsih: u16,
        luns: Vec<SeenUnit>,
        /// It has to go; otherwise it stays, whatever was said before.
        farewell: Option<Farewell>,
        done: oneshot::Sender<()>,
    },
    /// Do a disk operation that belongs to no command. A sender that is dropped says that it was not, or not to its end.
    Errand {
        unit: Arc<LogicalUnit>,
        request: disk::Request,
        done: oneshot::Sender<Result<disk::Reply, disk::DiskError>>,
    },
    /// Run a command of another gateway.
    Forwarded(Box<crate::group::proxy::Forwarded>),
    /// Abort such a command.
    AbortForwarded {
        session: Arc<SessionShared>,
        task: u32,
    },
    /// Abort commands for their LUN's owner.
    AbortUnsent(crate::group::calls::Unsent),
    /// The route of a shared LUN has changed.
    Rerouted,
    /// Answer in the next turn.
    Turn { done: oneshot::Sender<()> },
    /// End everything and stop.
    Stop,
    /// End as if something had gone wrong.
    #[cfg(test)]
    Fail,
}

/// How an initiator is told that its session ends.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Farewell {
    pub(crate) reason: &'static str,
    /// It is asked to log out, and has so long for it. Zero: it is dropped at once.
    pub(crate) within: Duration,
    /// All of the session goes; else the connection, whose initiator may come back by another way.
    pub(crate) whole: bool,
}

/// A LUN of a session.
#[derive(Clone, Debug)]
pub(crate) struct SeenUnit {
    pub(crate) number: u16,
    pub(crate) read_only: bool,
    pub(crate) unit: Arc<LogicalUnit>,
}

/// Why a login is not admitted.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Refusal {
    /// No rule allows it (any more).
    Forbidden,
    /// What it proved is not what is asked for (any more).
    Unproven,
    /// The target is gone.
    NotFound,
    /// The target serves one initiator at a time, and another one has it.
    Taken,
    /// The old session of this nexus does not end.
    Stuck,
    /// The initiator has closed the connection, so the login must not replace a session.
    Abandoned,
    /// Its portal is drained, or the target has moved: the next login is told where to.
    Moved,
    /// The initiator has as many sessions with the target as it may have.
    Enough,
    /// No session handle is free, or too much at once.
    Exhausted,
    /// The session that it names does not exist.
    NoSession,
    /// That session has as many connections as it may have.
    Full,
    /// What it may do over this way in is not what the session may do.
    Other,
}

impl Refusal {
    /// To a person, of a login.
    pub(crate) const fn reason(self) -> &'static str {
        match self {
            Self::Forbidden => "no access rule allows this initiator",
            Self::Unproven => "the authentication settings changed during the login",
            Self::NotFound => "the target does not exist",
            Self::Taken => {
                "another initiator is logged in, and the target allows only one initiator at a time"
            }
            Self::Stuck => "commands of the initiator's previous session have not finished",
            Self::Abandoned => "the initiator closed the connection during the login",
            Self::Moved => "the portal was drained or the target was redirected during the login",
            Self::Enough => "the initiator has reached its limit of sessions with this target",
            Self::Exhausted => "the service cannot accept more sessions",
            Self::NoSession => "the connection tried to join a session that does not exist",
            Self::Full => "the session has reached its connection limit",
            Self::Other => {
                "the access rules grant this connection different access than the session that it tried to join"
            }
        }
    }

    /// To a person, of a session that ends because its login would be refused now.
    pub(crate) const fn ended(self) -> &'static str {
        match self {
            Self::Unproven => {
                "the CHAP account or the authentication settings changed; the initiator can log in again"
            }
            Self::NotFound => "the target is no longer served",
            Self::Moved => "the portal was drained or the target was redirected",
            Self::Forbidden
            | Self::Taken
            | Self::Stuck
            | Self::Abandoned
            | Self::Enough
            | Self::Exhausted
            | Self::NoSession
            | Self::Full
            | Self::Other => "the access rules no longer allow this initiator",
        }
    }
}

/// A function that ends commands of others, too, and who is to be answered.
#[derive(Debug)]
pub(crate) struct Reset {
    pub(crate) units: Vec<(Arc<LogicalUnit>, Place)>,
    pub(crate) by: Nexus,
    pub(crate) kind: ResetKind,
    /// The target by which it came.
    pub(crate) target: String,
    pub(crate) shard: usize,
    pub(crate) connection: ConnectionId,
    pub(crate) tag: u32,
}

/// To the control plane. Each carries the place that it takes there (see [`LogicalUnit::place`]).
#[derive(Debug)]
pub(crate) enum ControlRequest {
    /// Apply a change of shared state. The ticket has the place.
    Change {
        unit: Arc<LogicalUnit>,
        nexus: Nexus,
        change: Change,
        ticket: Arc<Ticket>,
        reply: Reply,
    },
    /// Remember beside the device that this nexus writes.
    Record {
        place: Place,
        unit: Arc<LogicalUnit>,
        nexus: Nexus,
        shard: usize,
    },
    /// Forget that writes of this nexus are in doubt: it was told.
    Told {
        place: Place,
        unit: Arc<LogicalUnit>,
        nexus: Nexus,
    },
    /// The device is gone or a flush of it has failed: who wrote is noted as in doubt.
    Broken {
        place: Place,
        unit: Arc<LogicalUnit>,
    },
    /// CLEAR TASK SET or a reset.
    Reset(Reset),
    /// RETIRE SESSION: end the session of this nexus, on whichever gateway it is.
    Retire {
        place: Place,
        target: String,
        nexus: Nexus,
        done: oneshot::Sender<gateway::link::Message>,
    },
    /// Let a session in.
    Admit {
        place: Place,
        shard: usize,
        connection: ConnectionId,
        login: Box<Login>,
    },
    /// A nexus is gone: what it held by RESERVE(6) or PREVENT goes, too. Where this finds no room,
    /// the control plane finds it by itself.
    NexusLost {
        place: Place,
        unit: Arc<LogicalUnit>,
        target: String,
        nexus: Nexus,
    },
    /// Aborted commands did not end within the bound.
    Stuck {
        place: Place,
        unit: Arc<LogicalUnit>,
    },
    /// The last of them has ended. Where this finds no room, the control plane finds it by itself.
    Recovered {
        place: Place,
        unit: Arc<LogicalUnit>,
    },
}

/// Where an answer goes.
pub(crate) type Reply = Waiter;

/// How far a reset goes.
#[derive(Clone, Copy, Debug, Eq, PartialEq, serde::Deserialize, serde::Serialize)]
pub(crate) enum ResetKind {
    /// Ends the tasks of all nexuses, changes nothing else.
    ClearTaskSet,
    /// LOGICAL UNIT RESET.
    Unit,
    /// One unit of a TARGET WARM RESET.
    Warm,
    /// The same of a TARGET COLD RESET, which ends the target's sessions once it is complete.
    Cold,
    /// I_T NEXUS RESET: ends the tasks of one nexus, and takes from it what it would lose with its session.
    Nexus,
}

/// A login that passed authentication and negotiation.
#[derive(Debug)]
pub(crate) struct Login {
    pub(crate) initiator: String,
    pub(crate) isid: [u8; 6],
    pub(crate) target: String,
    pub(crate) portal: Arc<PortalState>,
    pub(crate) peer: SocketAddr,
    /// The address by which it came.
    pub(crate) local: SocketAddr,
    pub(crate) proof: Option<Proof>,
    pub(crate) negotiated: Negotiated,
    /// `None` for a proxy session.
    pub(crate) socket: Option<Weak<OwnedFd>>,
}

impl Login {
    /// Whether its connection is closed, even if the shard has not read that yet.
    pub(crate) fn is_abandoned(&self) -> bool {
        let is_closed = |socket: Arc<OwnedFd>| {
            let mut sockets = [PollFd::new(&socket, PollFlags::RDHUP)];
            poll(&mut sockets, Some(&Timespec::default())) == Ok(1)
        };
        (self.socket.as_ref()).is_some_and(|socket| socket.upgrade().is_none_or(is_closed))
    }
}

/// Decides who wins when a command is aborted while its change waits: the change has begun, or the
/// abort came first, the change never happens, and its place is free before the abort is answered.
#[derive(Debug)]
pub(crate) struct Ticket {
    state: AtomicU8,
    cancelled: Notify,
    place: Mutex<Option<Place>>,
}

impl Ticket {
    const WAITING: u8 = 0;
    const BEGUN: u8 = 1;
    const CANCELLED: u8 = 2;

    pub(crate) fn new(place: Place) -> Self {
        Self {
            state: AtomicU8::new(Self::WAITING),
            cancelled: Notify::new(),
            place: Mutex::new(Some(place)),
        }
    }

    fn take(&self, to: u8) -> bool {
        self.state
            .compare_exchange(Self::WAITING, to, Ordering::AcqRel, Ordering::Acquire)
            .is_ok()
    }

    /// The control plane begins, and keeps the place to its end; `None` when it was cancelled.
    pub(crate) fn begin(&self) -> Option<Place> {
        let begun = self.take(Self::BEGUN);
        begun.then(|| self.place.lock().take()).flatten()
    }

    /// The shard cancels; `false` when it has begun.
    pub(crate) fn cancel(&self) -> bool {
        let cancelled = self.take(Self::CANCELLED);
        if cancelled {
            self.place.lock().take();
            self.cancelled.notify_one();
        }
        cancelled
    }

    /// Resolves once it is cancelled.
    pub(crate) async fn cancelled(&self) {
        self.cancelled.notified().await;
    }
}

/// How anybody reaches a shard.
#[derive(Clone, Debug)]
pub(crate) struct ShardHandle {
    inbox: mpsc::Sender<ShardMessage>,
    waker: ring::Waker,
    pub(crate) board: Arc<Board>,
}

/// What others write and a shard reads between turns.
#[derive(Debug, Default)]
pub(crate) struct Board {
    /// Passes for commands of this shard that waited at a gate; as many as it has commands at most.
    grants: Mutex<Grants>,
    /// Connections it has: new ones go to the shard with the fewest.
    pub(crate) connections: AtomicUsize,
}

#[derive(Debug, Default)]
struct Grants {
    waiting: VecDeque<Grant>,
    closed: bool,
}

impl Board {
    /// Passes that are there now.
    pub(crate) fn grants(&self) -> usize {
        self.grants.lock().waiting.len()
    }

    /// One pass. Should the shard panic over it, the others are still here.
    pub(crate) fn take_grant(&self) -> Option<Grant> {
        self.grants.lock().waiting.pop_front()
    }

    /// The shard ends before its time: takes the last passes; further ones go back.
    pub(crate) fn close(&self) -> VecDeque<Grant> {
        let mut grants = self.grants.lock();
        grants.closed = true;
        std::mem::take(&mut grants.waiting)
    }
}

impl ShardHandle {
    pub(crate) const fn new(
        inbox: mpsc::Sender<ShardMessage>,
        waker: ring::Waker,
        board: Arc<Board>,
    ) -> Self {
        Self {
            inbox,
            waker,
            board,
        }
    }

    /// Sends, waiting for room. A shard that is gone takes nothing (`false`): the answer never comes.
    pub(crate) async fn send(&self, message: ShardMessage) -> bool {
        let sent = self.inbox.send(message).await.is_ok();
        if sent {
            self.waker.wake();
        }
        sent
    }

    /// Resolves when the shard has ended.
    pub(crate) async fn ended(&self) {
        self.inbox.closed().await;
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.inbox.is_closed()
    }

    /// Sends if there is room, for senders that cannot wait.
    pub(crate) fn try_send(&self, message: ShardMessage) -> Result<(), ShardMessage> {
        match self.inbox.try_send(message) {
            Ok(()) => {
                self.waker.wake();
                Ok(())
            }
            Err(
                mpsc::error::TrySendError::Full(message)
                | mpsc::error::TrySendError::Closed(message),
            ) => Err(message),
        }
    }
}

impl Participant for ShardHandle {
    fn submit(
        &self,
        work: Arc<BarrierRequest>,
        done: oneshot::Sender<()>,
    ) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(async move {
            self.send(ShardMessage::Work { work, done }).await;
        })
    }

    fn grant(&self, grant: Grant) -> Result<(), Grant> {
        let mut grants = self.board.grants.lock();
        if grants.closed {
            return Err(grant);
        }
        grants.waiting.push_back(grant);
        drop(grants);
        self.waker.wake();
        Ok(())
    }
}

/// Gives passes to those that waited for them. What was meant for a shard that is gone goes to the
/// next in turn.
pub(crate) fn deliver(shards: &[ShardHandle], gate: &Gate, grants: Vec<Grant>) {
    gate.deliver(grants, |grant| match shards.get(grant.waiter.shard) {
        Some(shard) => shard.grant(grant),
        None => Err(grant),
    });
}
