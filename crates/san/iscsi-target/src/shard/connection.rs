//! Connections of a shard: begin, receive, send, end.

use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use iscsi::target::Fatal;
use lun::LogicalUnit;
use ring::{Buffer, Fd, Op, SendList, SharedBuffer};
use scsi::Nexus;
use slab::Slab;

use super::Shard;
use super::abort::Then;
use super::memory::Charge;
use super::session::Session;
use super::turn::Turn;
use crate::door::{TurnedAway, Visit};
use crate::limits;
use crate::message::{ConnectionId, ControlRequest, PortalState};
use crate::proof::Proof;

/// What a token of the ring stands for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum TokenKind {
    Accept,
    Receive,
    Send,
}

/// Kind, place and generation, packed in the ring's token.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Token {
    pub(super) kind: TokenKind,
    pub(super) index: u32,
    pub(super) generation: u32,
}

impl From<Token> for u64 {
    fn from(token: Token) -> Self {
        let kind: Self = match token.kind {
            TokenKind::Accept => 0,
            TokenKind::Receive => 1,
            TokenKind::Send => 2,
        };
        kind << 56 | Self::from(token.generation & 0x00ff_ffff) << 32 | Self::from(token.index)
    }
}

impl From<u64> for Token {
    #[expect(clippy::cast_possible_truncation, reason = "takes the fields apart")]
    fn from(token: u64) -> Self {
        Self {
            kind: match token >> 56 {
                0 => TokenKind::Accept,
                1 => TokenKind::Receive,
                _ => TokenKind::Send,
            },
            index: token as u32,
            generation: (token >> 32) as u32 & 0x00ff_ffff,
        }
    }
}

/// Data sent by reference: a disk buffer, or bytes made for one answer.
#[derive(Clone, Debug)]
pub(super) enum Payload {
    Disk(SharedBuffer),
    Chunk(Arc<ring::chunk::Chunk>),
    Inline(Arc<[u8]>),
}

impl AsRef<[u8]> for Payload {
    fn as_ref(&self) -> &[u8] {
        match self {
            Self::Disk(buffer) => buffer.as_ref(),
            Self::Chunk(chunk) => chunk,
            Self::Inline(bytes) => bytes,
        }
    }
}

/// The engine of a connection.
pub(super) type Engine = iscsi::target::Connection<Payload>;

/// What a connection is before a shard serves it.
#[derive(Debug)]
pub(crate) struct Arrival {
    pub(super) socket: Fd,
    pub(super) peer: SocketAddr,
    pub(super) portal: Arc<PortalState>,
    pub(super) visit: Visit,
    pub(super) engine: Engine,
}

/// What a connection is about to send.
#[derive(Debug, Default)]
pub(super) struct Out(SendList);

impl iscsi::Output for Out {
    type Payload = Payload;

    fn bytes(&mut self, bytes: &[u8]) {
        self.0.push_bytes(bytes);
    }

    fn payload(&mut self, payload: Payload, range: Range<usize>) {
        match payload {
            Payload::Disk(buffer) => self.0.push_shared(buffer, range),
            Payload::Chunk(chunk) => self.0.push_chunk(chunk, range),
            Payload::Inline(bytes) => {
                if let Some(bytes) = bytes.get(range) {
                    self.0.push_bytes(bytes);
                }
            }
        }
    }
}

/// One TCP connection.
pub(super) struct Connection {
    pub(super) generation: u32,
    pub(super) socket: Fd,
    pub(super) peer: SocketAddr,
    pub(super) local: SocketAddr,
    pub(super) portal: Arc<PortalState>,
    pub(super) engine: Engine,
    pub(super) out: Out,
    /// An emptied list, for its memory.
    spare: SendList,
    sending: bool,
    /// Bytes of the send under way.
    in_send: usize,
    /// Buffers in the list that gathers, and in the one being sent.
    pub(super) queued: Charge,
    in_flight: Charge,
    receiving: bool,
    /// When much was last received or sent at once; `None` once the enlarged buffers are released.
    last_busy: Option<Instant>,
    buffer: Option<Buffer>,
    /// Part of `buffer` that the engine has not seen.
    unread: Range<usize>,
    is_dirty: bool,
    /// The engine's clocks are to be looked at before the next flush.
    pub(super) tick_soon: bool,
    /// The control plane is deciding about its login: input rests.
    pub(super) waiting: bool,
    /// It has had its share of this turn: input rests until the next.
    pub(super) is_paused: bool,
    /// Still in login: counts against [`limits::LOGINS_PER_SHARD_MAX`].
    pub(super) in_login: bool,
    pub(super) session: Option<usize>,
    /// Its place among those that come from where it comes from.
    pub(super) visit: Visit,
    /// Reports of lost writes on their way to the initiator.
    pub(super) tellings: Vec<Telling>,
    /// What a discovery session proved; a normal one keeps it in [`crate::registry`].
    pub(super) proof: Option<Proof>,
    /// The shard that it goes to, once nothing of it is under way.
    pub(super) moving: Option<usize>,
    /// Its session has several connections, or an error recovery level: its engine may have something to say though
    /// nothing has come.
    pub(super) is_extended: bool,
    /// Its transport has gone, and commands that it began wait for another connection.
    pub(super) is_ghost: bool,
    /// Others may take those.
    pub(super) is_given_away: bool,
    /// Closes when everything is sent.
    pub(super) closing: bool,
    /// Gone; its place is kept until its operations have come back.
    dead: bool,
}

/// A nexus is being told that its writes are in doubt. It is told once it has acknowledged the
/// response that says so; at most one for each of its LUNs.
pub(super) struct Telling {
    pub(super) stat_sn: u32,
    pub(super) unit: Arc<LogicalUnit>,
    pub(super) nexus: Nexus,
}

impl Shard {
    /// Serves a connection that was counted already.
    pub(super) fn add_connection(
        &mut self,
        socket: Fd,
        peer: SocketAddr,
        portal: Arc<PortalState>,
        visit: Visit,
    ) {
        let engine = Engine::new(Arc::clone(&self.engine_config), self.now);
        let portal_state = Arc::clone(&portal);
        let arrival = Arrival {
            socket,
            peer,
            portal,
            visit,
            engine,
        };
        let Some(index) = self.settle_in(arrival) else {
            self.board.connections.fetch_sub(1, Ordering::Relaxed);
            return;
        };
        let options = socket2::SockRef::from(&self.connections[index].socket);
        // Without these the connection works, only less well.
        let _ = options.set_tcp_nodelay(true);
        let _ = options.set_keepalive(true);
        let _ = options.set_tcp_user_timeout(Some(limits::SEND_TIME_MAX));
        portal_state.connections.fetch_add(1, Ordering::Relaxed);
        portal_state.served.fetch_add(1, Ordering::Relaxed);
        self.receive(index);
    }

    /// A place for a connection whose login is not over; none where there is no room.
    pub(super) fn settle_in(&mut self, arrival: Arrival) -> Option<usize> {
        let Arrival {
            socket,
            peer,
            portal,
            visit,
            engine,
        } = arrival;
        let full = self.connections.len() >= limits::CONNECTIONS_PER_SHARD_MAX
            || self.logins >= limits::LOGINS_PER_SHARD_MAX;
        if full {
            self.links.shared.door.refuse(peer, TurnedAway::Shard);
        }
        let buffer = self.receive_pool.take(limits::RECEIVE_BYTES_FIRST);
        let local = local_address(&socket);
        let (Some(buffer), Some(local), false) = (buffer, local, full || self.stopping) else {
            return None;
        };
        self.logins += 1;
        let generation = self.next_generation();
        let index = self.connections.insert(Connection {
            generation,
            socket,
            peer,
            local,
            portal,
            engine,
            out: Out::default(),
            spare: SendList::default(),
            sending: false,
            in_send: 0,
            queued: Charge::default(),
            in_flight: Charge::default(),
            receiving: false,
            last_busy: Some(self.now),
            buffer: Some(buffer),
            unread: 0..0,
            is_dirty: false,
            tick_soon: false,
            waiting: false,
            is_paused: false,
            in_login: true,
            session: None,
            visit,
            tellings: Vec::new(),
            proof: None,
            moving: None,
            is_extended: false,
            is_ghost: false,
            is_given_away: false,
            closing: false,
            dead: false,
        });
        Some(index)
    }

    pub(super) fn id_of(&self, index: usize) -> Option<ConnectionId> {
        self.connections.get(index).map(|connection| ConnectionId {
            index: u32::try_from(index).unwrap_or(u32::MAX),
            generation: connection.generation,
        })
    }

    fn token(&self, kind: TokenKind, index: usize) -> Token {
        Token {
            kind,
            index: u32::try_from(index).unwrap_or(u32::MAX),
            generation: self.connections[index].generation,
        }
    }

    /// Starts a receive when there is nothing left to look at.
    fn receive(&mut self, index: usize) {
        // What was sent may have been its end.
        let Some(connection) = self.connections.get_mut(index) else {
            return;
        };
        if connection.dead || connection.closing || connection.receiving {
            return;
        }
        if !connection.unread.is_empty() || connection.is_blocked() {
            return;
        }
        let Some(mut buffer) = connection.buffer.take() else {
            return;
        };
        let was_filled = connection.unread.end == buffer.len();
        if was_filled
            && buffer.len() < limits::RECEIVE_BYTES
            && let Some(larger) = self
                .receive_pool
                .take(limits::RECEIVE_BYTES.min(8 * buffer.len()))
        {
            buffer = larger;
            connection.last_busy = Some(self.now);
        }
        connection.receiving = true;
        let socket = Arc::clone(&connection.socket);
        let range = 0..buffer.len();
        let token = self.token(TokenKind::Receive, index);
        self.reactor.submit(
            token.into(),
            Op::Recv {
                socket,
                buffer,
                range,
            },
        );
    }

    pub(super) fn received(&mut self, token: Token, mut buffer: Buffer, result: io::Result<usize>) {
        let index = token.index as usize;
        let Some(connection) = self.connections.get_mut(index) else {
            return;
        };
        connection.receiving = false;
        let came = result.as_ref().map_or(0, |bytes| *bytes);
        let has_rested =
            |busy: &mut Instant| self.now.saturating_duration_since(*busy) >= limits::REST_TIME;
        if connection.last_busy.take_if(has_rested).is_some() {
            // While it rested the kernel had the buffer. Now only what has come is in it.
            buffer.let_go_after(came.max(limits::RECEIVE_BYTES_FIRST));
            connection.spare = SendList::default();
        }
        if came > limits::RECEIVE_BYTES_FIRST {
            connection.last_busy = Some(self.now);
        }
        connection.buffer = Some(buffer);
        if connection.dead {
            self.release(index);
            return;
        }
        match result {
            Ok(0) => self.lose(index, "the initiator closed the connection"),
            Ok(bytes) => {
                connection.unread = 0..bytes;
                self.pump(index);
            }
            Err(error) => {
                tracing::debug!(peer = %connection.peer, %error, "receive failed");
                self.lose(index, "the connection was lost");
            }
        }
    }

    /// Lets the engine look at what came in, as far as there is room for what follows from it.
    pub(super) fn pump(&mut self, index: usize) {
        let Some(connection) = self.connections.get_mut(index) else {
            return;
        };
        let Some(buffer) = connection.buffer.take() else {
            return;
        };
        let Range { mut start, end } = connection.unread.clone();
        let mut turn = Turn::default();
        loop {
            let connection = &mut self.connections[index];
            if connection.dead || connection.closing || connection.is_blocked() {
                break;
            }
            let send_now = !connection.sending && turn.has_batch(connection.out.0.len());
            if (send_now || turn.is_over()) && start < end {
                self.pause(index);
                break;
            }
            let mut input = &buffer[start..end];
            let next = connection
                .engine
                .next(self.now, &mut input, &mut connection.out);
            start = end - input.len();
            match next {
                Ok(Some(event)) => {
                    turn.count(&event, || (self.links.shared.clock)());
                    self.event(index, event);
                }
                Ok(None) => break,
                Err(fatal) => {
                    tracing::info!(peer = %connection.peer, %fatal, "connection dropped");
                    let session = connection.session.filter(|_| fatal.is_form_error());
                    self.close(index, "the initiator violated the iSCSI protocol");
                    if let Some(session) = session {
                        self.end_session(session, "the initiator sent a malformed request");
                    }
                    break;
                }
            }
        }
        self.note_told(index);
        let connection = &mut self.connections[index];
        connection.buffer = Some(buffer);
        connection.unread = start..end;
        if connection.dead {
            self.release(index);
            return;
        }
        self.mark(index);
    }

    /// Lets the engine say what it has to say, though nothing has come.
    pub(super) fn rouse(&mut self, index: usize) {
        loop {
            let Some(connection) = self.connections.get_mut(index) else {
                return;
            };
            // Without its buffer, `pump` is at work on it and asks the engine itself.
            let at_work = connection.buffer.is_none() && !connection.receiving;
            let gone = connection.closing || connection.dead && !connection.is_ghost;
            if at_work || gone || connection.is_blocked() {
                return;
            }
            let next = connection
                .engine
                .next(self.now, &mut [].as_slice(), &mut connection.out);
            match next {
                Ok(Some(event)) => self.event(index, event),
                Ok(None) => break,
                Err(fatal) => {
                    tracing::info!(peer = %connection.peer, %fatal, "connection dropped");
                    return self.close(index, "the initiator violated the iSCSI protocol");
                }
            }
        }
        self.mark(index);
    }

    fn note_told(&mut self, index: usize) {
        let connection = &mut self.connections[index];
        let engine = &connection.engine;
        let told = connection
            .tellings
            .extract_if(.., |telling| engine.acknowledged(telling.stat_sn));
        for Telling { unit, nexus, .. } in told {
            unit.told(&nexus);
            if let Some(place) = unit.place() {
                // Without room the nexus is told once more after the next start.
                let told = ControlRequest::Told { place, unit, nexus };
                let _ = self.links.control.try_send(told);
            }
        }
    }

    /// Something may be there to send, or room to receive.
    pub(super) fn mark(&mut self, index: usize) {
        let connection = &mut self.connections[index];
        if !connection.is_dirty {
            connection.is_dirty = true;
            self.dirty.push(index);
        }
    }

    pub(super) fn flush_all(&mut self) {
        while let Some(index) = self.dirty.pop() {
            let asked = self
                .connections
                .get_mut(index)
                .map(|c| (std::mem::take(&mut c.tick_soon), c.is_extended));
            if let Some((true, _)) = asked {
                self.tick_connection(index);
            }
            if let Some((_, true)) = asked {
                self.rouse(index);
            }
            self.flush(index);
            // The answer goes first: an initiator that waits for it has sent nothing new.
            self.receive(index);
        }
    }

    fn flush(&mut self, index: usize) {
        let Some(connection) = self.connections.get_mut(index) else {
            return;
        };
        connection.is_dirty = false;
        if connection.is_extended {
            connection.count_kept(&mut self.sessions);
        }
        if connection.dead || connection.sending {
            return;
        }
        if connection.out.0.is_empty() {
            if connection.closing {
                self.lose(index, "the connection was closed");
            } else if connection.moving.is_some() && !connection.unread.is_empty() {
                self.lose(index, "the initiator sent data before the login completed");
            } else if let Some(shard) = connection.moving {
                self.depart(index, shard);
            }
            return;
        }
        let spare = std::mem::take(&mut connection.spare);
        let list = std::mem::replace(&mut connection.out.0, spare);
        connection.sending = true;
        connection.in_send = list.len();
        if list.len() > limits::RECEIVE_BYTES_FIRST {
            connection.last_busy = Some(self.now);
        }
        connection.in_flight = std::mem::take(&mut connection.queued);
        let socket = Arc::clone(&connection.socket);
        let token = self.token(TokenKind::Send, index);
        self.reactor.submit(token.into(), Op::Send { socket, list });
    }

    pub(super) fn sent(&mut self, token: Token, list: SendList, result: io::Result<()>) {
        let index = token.index as usize;
        let Some(connection) = self.connections.get_mut(index) else {
            return;
        };
        connection.sending = false;
        connection.in_send = 0;
        connection.in_flight = Charge::default();
        connection.spare = list;
        if connection.dead {
            self.release(index);
            return;
        }
        if let Err(error) = result {
            tracing::debug!(peer = %connection.peer, %error, "send failed");
            self.lose(index, "the connection was lost");
            return;
        }
        self.mark(index);
        self.pump(index);
    }

    /// Sends what there is, then ends the connection.
    pub(super) fn close(&mut self, index: usize, reason: &'static str) {
        let Some(connection) = self.connections.get_mut(index) else {
            return;
        };
        connection.closing = true;
        let session = if connection.outlives() {
            // Its commands may go on without it: what becomes of them is decided when it is gone.
            None
        } else {
            connection.session.take()
        };
        self.mark(index);
        if let Some(session) = session {
            self.part(session, index, reason, Then::Nothing);
        }
    }

    /// Ends the connection now.
    pub(super) fn lose(&mut self, index: usize, reason: &'static str) {
        let Some(connection) = self.connections.get_mut(index) else {
            return;
        };
        if connection.dead {
            return;
        }
        connection.dead = true;
        // The pending receive and send come back by this.
        let _ = ring::op::shutdown(&connection.socket);
        if std::mem::take(&mut connection.in_login) {
            self.logins -= 1;
        }
        if let Some(session) = connection.session {
            if !self.stopping && connection.engine.lose(self.now) {
                connection.become_ghost();
                self.count_members(session);
            } else {
                connection.session = None;
                self.part(session, index, reason, Then::Nothing);
            }
        }
        self.release(index);
    }

    /// Gives the place of a dead connection back when nothing of it is under way.
    pub(super) fn release(&mut self, index: usize) {
        let Some(connection) = self.connections.get_mut(index) else {
            return;
        };
        // Without its buffer, `pump` is at work on it and comes here again.
        if connection.sending || connection.receiving || connection.buffer.is_none() {
            return;
        }
        if connection.is_ghost {
            if let Some(buffer) = &mut connection.buffer {
                buffer.let_go_after(0);
            }
            return;
        }
        let connection = self.connections.remove(index);
        connection
            .portal
            .connections
            .fetch_sub(1, Ordering::Relaxed);
        self.board.connections.fetch_sub(1, Ordering::Relaxed);
    }

    pub(super) fn tick_connection(&mut self, index: usize) {
        let now = self.now;
        let Some(connection) = self.connections.get_mut(index) else {
            return;
        };
        if connection.is_ghost {
            return self.tick_ghost(index);
        }
        // While input is held back the peer only looks silent; the socket's own bound watches over
        // what it does not take.
        if connection.dead || connection.is_blocked() || !connection.unread.is_empty() {
            // Who is nearly always paused has clocks, too: they are looked at once its buffer is empty.
            connection.tick_soon |= connection.is_paused;
            return;
        }
        match connection.engine.tick(now, &mut connection.out) {
            Ok(_) => self.mark(index),
            Err(fatal) => {
                tracing::info!(peer = %connection.peer, %fatal, "connection dropped");
                let reason = match fatal {
                    Fatal::DataTimeout(_) => "timed out waiting for write data from the initiator",
                    _ => "timed out waiting for a response from the initiator",
                };
                self.lose(index, reason);
            }
        }
    }
}

impl Connection {
    /// No more input is looked at until something has been sent or decided, or others had their turn.
    fn is_blocked(&self) -> bool {
        let backlog = self.out.0.len() + self.in_send;
        self.waiting || self.is_paused || backlog > limits::SEND_BACKLOG_BYTES_MAX
    }

    /// Whether its commands may go on when it is gone.
    pub(super) fn outlives(&self) -> bool {
        let agreed = self.engine.negotiated();
        // After another logout than one for recovery they end.
        let served = self.engine.full_feature() || self.is_given_away;
        served
            && self.session.is_some()
            && agreed.error_recovery_level == limits::RECOVERY_LEVEL_MAX
            && agreed.default_time2retain > 0
    }

    /// Its transport has gone, and its engine stays. What was to be sent is void.
    fn become_ghost(&mut self) {
        self.is_ghost = true;
        self.is_paused = false;
        self.closing = false;
        self.out = Out::default();
        self.spare = SendList::default();
        self.queued = Charge::default();
        self.unread = 0..0;
        self.tellings.clear();
    }

    /// What was sent and may have to be sent again counts in the initiator's share.
    fn count_kept(&self, sessions: &mut Slab<Session>) {
        if let Some(session) = self.session.and_then(|place| sessions.get_mut(place)) {
            session.kept.set(&session.purse, self.engine.kept_bytes());
        }
    }

    /// What goes on elsewhere.
    pub(super) fn into_arrival(self) -> Arrival {
        Arrival {
            socket: self.socket,
            peer: self.peer,
            portal: self.portal,
            visit: self.visit,
            engine: self.engine,
        }
    }

    /// Nobody serves it any more.
    pub(super) fn break_off(self) {
        let _ = ring::op::shutdown(&self.socket);
        self.portal.connections.fetch_sub(1, Ordering::Relaxed);
    }

    pub(super) const fn is_dead(&self) -> bool {
        self.dead
    }
}

fn local_address(socket: &Fd) -> Option<SocketAddr> {
    socket2::SockRef::from(&socket.as_fd())
        .local_addr()
        .ok()?
        .as_socket()
}
