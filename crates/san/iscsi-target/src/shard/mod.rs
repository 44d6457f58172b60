//! The data path: one shard a core, each a thread with its own ring, connections and sessions.
//!
//! A shard turns like this: take what ended (socket operations, disk operations), take messages of
//! the control plane, take passes of gates; each of these becomes a call that changes the shard's
//! state and appends to send lists; at the end of the turn every connection that has something to
//! send sends it at once. Nothing here waits but the turn itself.
//!
//! | file | what |
//! |---|---|
//! | `mod.rs` | the loop, messages, clocks |
//! | `listen.rs` | listeners, and which shard gets what they accept |
//! | `connection.rs` | sockets: receive, send, end |
//! | `login.rs` | logins: who may come in, and what is to be proven |
//! | `session.rs` | sessions and their LUN maps, discovery |
//! | `members.rs` | their connections: several of them, and what outlives one |
//! | `command.rs` | commands: from the CDB to the answer |
//! | `farewell.rs` | who is sent elsewhere, asked to log out, dropped |
//! | `order.rs` | the order that they ask for |
//! | `disk.rs` | their disk operations |
//! | `shared_read.rs` | reads from a RAM disk without a copy |
//! | `errand.rs` | disk operations that belong to no command |
//! | `copy.rs` | those that copy between LUNs |
//! | `route.rs`, `forward.rs` | commands to the LUNs of a gateway group |
//! | `memory.rs` | whose buffers those are |
//! | `abort.rs` | task management, barriers, what ends early |
//! | `abandon.rs` | a shard that ends before its time |

mod abandon;
mod abort;
mod command;
mod connection;
mod copy;
mod disk;
mod errand;
mod farewell;
mod forward;
mod listen;
mod login;
mod members;
mod memory;
mod order;
mod route;
mod session;
mod shared_read;
mod turn;

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use ::disk::{DiskError, Reply as DiskReply};
use ring::{Completion, Event, Fd, Io, Outcome, Pool, PoolLimits, Reactor};
use slab::Slab;
use tokio::sync::mpsc;

use self::abort::{Then, Wait};
use self::command::Running;
pub(crate) use self::connection::Arrival;
use self::connection::{Connection, Token, TokenKind};
use self::farewell::Leaving;
use self::session::Session;
use crate::control::Shared;
use crate::limits;
use crate::message::{Board, ConnectionId, ControlRequest, PortalState, ShardHandle, ShardMessage};

/// How a disk operation ended.
type Finished = Result<DiskReply, DiskError>;

/// What a shard is started with.
#[derive(Debug)]
pub(crate) struct Setup {
    pub(crate) index: usize,
    pub(crate) ring: ring::Options,
    pub(crate) pool_bytes: usize,
    /// Core to stay on.
    pub(crate) core: Option<usize>,
}

/// What it needs from the others, once all are there.
#[derive(Debug)]
pub(crate) struct Links {
    pub(crate) shared: Arc<Shared>,
    pub(crate) control: mpsc::Sender<ControlRequest>,
    pub(crate) peers: Arc<[ShardHandle]>,
}

struct Listener {
    portal: Arc<PortalState>,
    socket: Fd,
    token: Token,
    /// Accepting failed; it is tried again at the next tick.
    resting: bool,
}

/// One shard; lives on its thread.
pub(crate) struct Shard {
    index: usize,
    reactor: Reactor<Finished>,
    io: Io,
    /// Data of commands.
    pool: Pool,
    /// Bytes of it that one initiator may hold.
    share: usize,
    /// Receive buffers of connections: commands never take their place, nor they that of commands.
    receive_pool: Pool,
    inbox: mpsc::Receiver<ShardMessage>,
    board: Arc<Board>,
    links: Links,
    engine_config: Arc<iscsi::target::Config>,
    listeners: Slab<Listener>,
    connections: Slab<Connection>,
    logins: usize,
    sessions: Slab<Session>,
    by_tsih: HashMap<u16, usize>,
    /// Sessions to be refused when they come to be opened: their end was asked for before.
    doomed: HashSet<u16>,
    /// Sessions whose initiators were asked to log out.
    leaving: Leaving,
    running: Slab<Running>,
    waits: Slab<Wait>,
    /// Commands whose turn may have come, by their keys; empty between turns.
    in_turn: VecDeque<u64>,
    /// Connections with something to send.
    dirty: Vec<usize>,
    /// Connections whose input goes on in the next turn; each is there once.
    paused: Vec<ConnectionId>,
    /// Scratch space for `read_shared`; empty between calls.
    shared_parts: Vec<(Arc<ring::chunk::Chunk>, std::ops::Range<usize>)>,
    /// Rises with every connection, listener and command, so that old names mean nothing new.
    generation: u32,
    now: Instant,
    next_tick: Instant,
    stopping: bool,
    /// Why it ends before its time.
    failure: Option<String>,
}

/// A shard's thread, and how to reach it.
#[derive(Debug)]
pub(crate) struct Started {
    pub(crate) handle: ShardHandle,
    pub(crate) thread: std::thread::JoinHandle<()>,
    pub(crate) kind: ring::DriverKind,
    pub(crate) links: std::sync::mpsc::SyncSender<Links>,
}

/// Starts a shard; it waits for its links before it does anything.
///
/// # Errors
/// The reason in words when the ring cannot be set up.
pub(crate) fn start(setup: Setup) -> Result<Started, String> {
    let (inbox_in, inbox) = mpsc::channel(limits::SHARD_INBOX);
    let board = Arc::new(Board::default());
    let (ready_in, ready) = std::sync::mpsc::sync_channel(1);
    let (links_in, links) = std::sync::mpsc::sync_channel::<Links>(1);
    let shard_board = Arc::clone(&board);
    let thread = std::thread::Builder::new()
        .name(format!("shard-{}", setup.index))
        .spawn(move || {
            let reactor = match Reactor::new(&setup.ring) {
                Ok(reactor) => reactor,
                Err(error) => {
                    let _ = ready_in.send(Err(error.to_string()));
                    return;
                }
            };
            if ready_in
                .send(Ok((reactor.waker(), reactor.kind())))
                .is_err()
            {
                return;
            }
            let Ok(links) = links.recv() else { return };
            stay_on(setup.core);
            Shard::new(&setup, reactor, inbox, shard_board, links).run();
        })
        .map_err(|error| format!("cannot start a shard thread: {error}"))?;
    let (waker, kind) = ready
        .recv()
        .map_err(|_| "a shard exited during startup".to_owned())??;
    let handle = ShardHandle::new(inbox_in, waker, board);
    Ok(Started {
        handle,
        thread,
        kind,
        links: links_in,
    })
}

fn stay_on(core: Option<usize>) {
    let Some(core) = core else { return };
    let mut set = rustix::thread::CpuSet::new();
    set.set(core);
    if let Err(error) = rustix::thread::sched_setaffinity(None, &set) {
        tracing::warn!(core, %error, "cannot pin the shard to its CPU core");
    }
}

impl Shard {
    fn new(
        setup: &Setup,
        reactor: Reactor<Finished>,
        inbox: mpsc::Receiver<ShardMessage>,
        board: Arc<Board>,
        links: Links,
    ) -> Self {
        let now = reactor.now();
        let pool = Pool::new(PoolLimits {
            bytes_max: setup.pool_bytes,
            idle_bytes_max: limits::POOL_IDLE_BYTES,
        });
        Self {
            index: setup.index,
            io: reactor.io(),
            reactor,
            pool,
            share: setup.pool_bytes / limits::INITIATOR_SHARE,
            receive_pool: Pool::new(PoolLimits {
                bytes_max: limits::CONNECTIONS_PER_SHARD_MAX * limits::RECEIVE_BYTES,
                idle_bytes_max: limits::POOL_IDLE_BYTES,
            }),
            inbox,
            board,
            links,
            engine_config: self::login::engine_config(),
            listeners: Slab::new(),
            connections: Slab::new(),
            logins: 0,
            sessions: Slab::new(),
            by_tsih: HashMap::new(),
            doomed: HashSet::new(),
            leaving: Leaving::new(),
            running: Slab::new(),
            waits: Slab::new(),
            in_turn: VecDeque::new(),
            dirty: Vec::new(),
            paused: Vec::new(),
            shared_parts: Vec::new(),
            generation: 0,
            now,
            next_tick: now + limits::TICK,
            stopping: false,
            failure: None,
        }
    }

    fn run(mut self) {
        let mut events = Vec::new();
        while !(self.stopping && self.is_idle()) {
            let until = match self.paused.is_empty() {
                true => self.next_tick,
                false => self.now,
            };
            let wait = until.saturating_duration_since(self.now);
            if let Err(error) = self.reactor.turn(Some(wait), &mut events) {
                tracing::error!(shard = self.index, %error, "the I/O driver of a shard failed");
                self.failure = Some(format!("the I/O driver failed: {error}"));
                return;
            }
            self.now = self.reactor.now();
            let paused = self.paused.len();
            for event in events.drain(..) {
                match event {
                    Event::Io(completion) => self.completed(completion),
                    Event::Task {
                        key: self::errand::ERRAND,
                        ..
                    } => {}
                    Event::Task { key, output } => self.disk_done(key, output),
                    Event::Woken => {}
                }
            }
            // After the completions, so that a connection that paused to send can send again.
            self.resume_paused(paused);
            while let Ok(message) = self.inbox.try_recv() {
                self.receive_message(message);
            }
            self.take_grants();
            if self.now >= self.next_tick {
                self.tick();
            }
            // What connections are called for while they are flushed may give others their turn.
            loop {
                self.take_turns();
                self.flush_all();
                if self.in_turn.is_empty() {
                    break;
                }
            }
        }
    }

    fn is_idle(&self) -> bool {
        let has_nobody = self.connections.is_empty() && self.sessions.is_empty();
        has_nobody && self.running.is_empty() && self.reactor.tasks() == 0
    }

    fn next_generation(&mut self) -> u32 {
        self.generation = self.generation.wrapping_add(1) & 0x00ff_ffff;
        self.generation
    }

    fn completed(&mut self, completion: Completion) {
        let token = Token::from(completion.token);
        match (token.kind, completion.outcome) {
            (TokenKind::Accept, Outcome::Accepted(result)) => self.accepted(token, result),
            (TokenKind::Receive, Outcome::Received { buffer, result }) => {
                self.received(token, buffer, result);
            }
            (TokenKind::Send, Outcome::Sent { list, result }) => self.sent(token, list, result),
            (kind, outcome) => {
                tracing::error!(
                    ?kind,
                    ?outcome,
                    "internal error: an I/O completion does not match its operation"
                );
            }
        }
    }

    fn receive_message(&mut self, message: ShardMessage) {
        match message {
            ShardMessage::Listen {
                portal,
                listener,
                done,
            } => {
                self.listen(portal, listener);
                let _ = done.send(());
            }
            ShardMessage::Unlisten { portal, done } => {
                self.unlisten(&portal);
                let _ = done.send(());
            }
            ShardMessage::Connection {
                socket,
                peer,
                portal,
                visit,
            } => {
                self.add_connection(socket, peer, portal, visit);
            }
            ShardMessage::Join(arrival) => self.arrive(*arrival),
            ShardMessage::Admitted {
                connection,
                outcome,
            } => self.admitted(connection, outcome),
            ShardMessage::Changed { key, result } => self.changed(key, result),
            ShardMessage::Recorded {
                unit,
                nexus,
                result,
            } => self.recorded(&unit, &nexus, &result),
            ShardMessage::Work { work, done } => self.work(&work, done),
            ShardMessage::ResetDone {
                connection,
                tag,
                complete,
            } => {
                self.reset_done(connection, tag, complete);
            }
            ShardMessage::End { tsih, reason } => self.end_by_handle(tsih, reason),
            ShardMessage::Errand {
                unit,
                request,
                done,
            } => self.run_errand(unit, request, done),
            ShardMessage::SeeOff { tsih, farewell } => self.see_off(tsih, farewell),
            ShardMessage::Remap {
                tsih,
                luns,
                farewell,
                done,
            } => {
                self.remap(tsih, luns, done);
                match farewell {
                    Some(farewell) => self.see_off(tsih, farewell),
                    None => drop(self.leaving.remove(&tsih)),
                }
            }
            // Whoever asked may have gone meanwhile.
            ShardMessage::Turn { done } => drop(done.send(())),
            ShardMessage::Forwarded(forwarded) => self.run_forwarded(*forwarded),
            ShardMessage::AbortForwarded { session, task } => self.abort_forwarded(&session, task),
            ShardMessage::AbortUnsent(unsent) => self.abort_unsent(&unsent),
            ShardMessage::Rerouted => self.rerouted(),
            ShardMessage::Stop => self.stop(),
            #[cfg(test)]
            ShardMessage::Fail => panic!("a test ends this shard"),
        }
    }

    fn stop(&mut self) {
        self.stopping = true;
        for listener in std::mem::take(&mut self.listeners)
            .into_iter()
            .map(|(_, l)| l)
        {
            self.reactor.cancel(listener.token.into());
            listener
                .portal
                .listening
                .store(false, std::sync::atomic::Ordering::Release);
        }
        let connections: Vec<usize> = self.connections.iter().map(|(index, _)| index).collect();
        for index in connections {
            self.expel(index, "the service is stopping", Then::Nothing);
        }
        self.rerouted();
    }

    /// Looks at the clocks: logins, keep-alives, bounds of what waits.
    fn tick(&mut self) {
        self.next_tick = self.now + limits::TICK;
        let connections: Vec<usize> = self.connections.iter().map(|(index, _)| index).collect();
        for index in connections {
            self.tick_connection(index);
        }
        self.rerouted();
        self.check_waits();
        self.dismiss_late();
        self.wake_copies();
        self.tell_slow();
        self.wake_listeners();
        if let Some(refused) = self.links.shared.door.report(self.now) {
            self.links.shared.tell(refused);
        }
    }

    fn connection(&mut self, id: ConnectionId) -> Option<(usize, &mut Connection)> {
        let index = usize::try_from(id.index).ok()?;
        let connection = self.connections.get_mut(index)?;
        (connection.generation == id.generation).then_some((index, connection))
    }
}
