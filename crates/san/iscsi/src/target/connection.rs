//! The connection itself: framing, phases, timers, and the login's way through them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use thiserror::Error;

use super::data::Transfer;
use super::event::{Event, Extended, SessionIdentity};
use super::join::{Fence, Membership};
use super::login::{Login, Outcome, Refusal};
use super::order::Early;
use super::policy::LoginPolicy;
use super::resend::Numbered;
use super::seats::Standing;
use super::session::Session;
use super::text::Exchange;
use super::{Config, Negotiated};
use crate::Output;
use crate::command::SessionType;
use crate::frame::{self, Digests, FrameError, Received, Receiver};
use crate::limits::{RECOVERY_LEVEL_MAX, SEGMENT_BYTES_MAX};
use crate::negotiation::Digest;
use crate::pdu::{
    FINAL, Header, LoginRequest, LoginResponse, LoginStatus, LogoutReason, NO_TAG, NopOut, Opcode,
    Reject, RejectReason, ScsiCommand, TextRequest, WRITE,
};
use crate::serial;
use crate::text;

/// Why a connection is to be dropped. Nothing more can be sent on it.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fatal {
    /// The stream cannot be cut into PDUs any more.
    #[error("{0}")]
    Frame(#[from] FrameError),
    /// Something else than a login request before login.
    #[error("received a PDU with opcode {opcode:#04x} before login")]
    BeforeLogin {
        /// The opcode.
        opcode: u8,
    },
    /// Bytes came while the login waited for our answer.
    #[error("the initiator sent data before it received the login response")]
    Pipelined,
    /// Login did not end in time.
    #[error("login timed out after {0:?}")]
    LoginTimeout(Duration),
    /// Data of a write that was asked for, or announced, does not come.
    #[error("no write data received for {0:?}")]
    DataTimeout(Duration),
    /// A ping was not answered.
    #[error("no response from the initiator for {0:?}")]
    Silent(Duration),
    /// Commands are missing: on a connection that cannot lose any, or for too long.
    #[error("command sequence gap: expected CmdSN {expected}, received {received}")]
    Gap {
        /// Next CmdSN expected.
        expected: u32,
        /// CmdSN that came.
        received: u32,
    },
    /// The connection was lost, and nobody has come for its tasks.
    #[error("the tasks of the lost connection were not reassigned within {0:?}")]
    NotRecovered(Duration),
    /// The service answered a login event that was not asked.
    #[error("internal error: a login decision arrived with no login pending")]
    NotAsked,
}

impl Fatal {
    /// Whether a PDU was out of form. No connection of its session goes on then (RFC 7143, 7.7).
    #[must_use]
    pub const fn is_form_error(&self) -> bool {
        matches!(
            self,
            Self::Frame(FrameError::LongSegment { .. } | FrameError::LongAhs { .. })
        )
    }
}

/// Where the connection stands.
#[derive(Debug)]
pub(super) enum Phase {
    Login(Box<Login>),
    FullFeature,
    /// A logout was taken; what still comes is swallowed.
    LoggingOut,
    /// The transport is gone, and its tasks wait for another connection until then.
    Lost(Instant),
    /// Nothing more is read or sent.
    Closing,
}

/// What the data segment of the current PDU is for.
#[derive(Clone, Copy, Debug)]
pub(super) enum Incoming {
    /// Nothing.
    Swallow,
    /// Text of a login request.
    Login(LoginRequest),
    /// Text of a text request.
    Text(TextRequest),
    /// Data of a ping.
    Nop(NopOut),
    /// Data of a task.
    Transfer(Transfer),
    /// A whole request that waits for its turn, or that has to be proven whole first.
    Early { waits: bool },
    /// Data of a write that waits for its turn.
    EarlyData,
    /// Whatever it was, its header is damaged.
    Damaged,
}

/// One connection's engine; the module's words say how to drive it. `P` is what its [`Output`] takes data in.
#[derive(Debug)]
pub struct Connection<P = Arc<[u8]>> {
    pub(super) config: Arc<Config>,
    pub(super) receiver: Receiver,
    pub(super) phase: Phase,
    pub(super) incoming: Incoming,
    /// Data segment of a PDU while it is gathered: login, text, NOP-Out, or one that is taken up later.
    pub(super) segment: Vec<u8>,
    pub(super) events: VecDeque<Event<'static>>,
    pub(super) session: Session<P>,
    pub(super) identity: SessionIdentity,
    pub(super) negotiated: Negotiated,
    pub(super) digests: Digests,
    /// Next StatSN.
    stat_sn: u32,
    /// The initiator has acknowledged every status before this one.
    exp_stat_sn: u32,
    pub(super) exchange: Exchange,
    /// Tags of the task management functions that wait for their answer.
    pub(super) functions: Vec<u32>,
    /// The logout that waits for its answer.
    pub(super) logout: Option<u32>,
    /// Gives tags to pings and text exchanges.
    tags: u32,
    pub(super) heard: Instant,
    /// When data of a write came last.
    pub(super) brought: Instant,
    pub(super) pinged: Option<Instant>,

    // What follows is of use to sessions with several connections or a recovery level, and else empty.
    /// Number of its seat in the session.
    pub(super) seat: u16,
    /// Where the session's state lies between calls, when others share it.
    pub(super) joint: Option<Membership<P>>,
    /// Requests that wait for their turn.
    pub(super) early: Vec<Early>,
    /// There is no room for the data of the one that is gathered.
    pub(super) starving: bool,
    /// Header and additional segments of a request that is taken up now, in place of what the receiver has.
    pub(super) in_hand: Option<Box<(Header, Vec<u8>)>>,
    /// Since when requests wait for one that is missing.
    pub(super) missing: Option<Instant>,
    /// PDUs with a StatSN that are not acknowledged, but for those that end commands.
    pub(super) numbered: VecDeque<Numbered>,
    /// Bytes of their data.
    pub(super) numbered_bytes: usize,
    /// Answers that wait until other connections have acknowledged theirs.
    pub(super) fences: Vec<Fence>,
    /// It logs out for recovery: its tasks outlive it.
    pub(super) recovering: bool,
    /// The last header was damaged, and nothing has proven yet that the next one begins where it said.
    doubtful: bool,
}

impl<P: AsRef<[u8]> + Clone> Connection<P> {
    /// For a connection just accepted. Its login has [`Config::login_timeout`] from `now`.
    #[must_use]
    pub fn new(config: Arc<Config>, now: Instant) -> Self {
        let window = config.window();
        Self {
            config,
            receiver: Receiver::new(),
            phase: Phase::Login(Box::new(Login::new(now))),
            incoming: Incoming::Swallow,
            segment: Vec::new(),
            events: VecDeque::new(),
            session: Session::new(0, window),
            identity: SessionIdentity::default(),
            negotiated: Negotiated::default(),
            digests: Digests::default(),
            stat_sn: 1,
            exp_stat_sn: 1,
            exchange: Exchange::Idle,
            functions: Vec::new(),
            logout: None,
            tags: 0,
            heard: now,
            brought: now,
            pinged: None,
            seat: 0,
            joint: None,
            early: Vec::new(),
            starving: false,
            in_hand: None,
            missing: None,
            numbered: VecDeque::new(),
            numbered_bytes: 0,
            fences: Vec::new(),
            recovering: false,
            doubtful: false,
        }
    }

    /// Consumes from `input` and returns the next event; `None`: all is consumed, more is needed.
    ///
    /// PDUs that the engine answers by itself (login steps, pings, rejects, text) go to `out`. After
    /// any other method was called, events may be there without further input.
    ///
    /// # Errors
    /// [`Fatal`]: drop the connection.
    pub fn next<'b, O: Output<Payload = P>>(
        &mut self,
        now: Instant,
        input: &mut &'b [u8],
        out: &mut O,
    ) -> Result<Option<Event<'b>>, Fatal> {
        self.sharing(|this| this.proceed(now, input, out))
    }

    fn proceed<'b, O: Output<Payload = P>>(
        &mut self,
        now: Instant,
        input: &mut &'b [u8],
        out: &mut O,
    ) -> Result<Option<Event<'b>>, Fatal> {
        // A damaged length can cover all that a quiet initiator says in hours, the answers to pings with it.
        if !input.is_empty() && !matches!(self.incoming, Incoming::Damaged) {
            self.hear(now);
        }
        let has_others = self.session.seats.len() > 1;
        if has_others || !self.fences.is_empty() {
            self.answer_call(now, out);
        }
        loop {
            if let Some(event) = self.events.pop_front() {
                return Ok(Some(event));
            }
            if matches!(
                self.phase,
                Phase::Closing | Phase::LoggingOut | Phase::Lost(_)
            ) {
                *input = &[];
                return Ok(None);
            }
            if self.take_due(out) {
                continue;
            }
            if has_others && let Some(cid) = self.session.due(self.seat) {
                return Ok(Some(Event::Extended(Extended::Call { cid })));
            }
            let waiting = matches!(&self.phase, Phase::Login(login) if !login.expects_request());
            if waiting {
                return if input.is_empty() {
                    Ok(None)
                } else {
                    Err(Fatal::Pipelined)
                };
            }
            match self.receiver.next(input)? {
                None => return Ok(None),
                Some(Received::Header) => {
                    // It may have come in one piece with the end of a damaged PDU, which did not count.
                    self.hear(now);
                    self.segment.clear();
                    self.incoming = Incoming::Swallow;
                    self.incoming = if self.receiver.damaged() {
                        self.damaged_header()?
                    } else {
                        self.doubtful = false;
                        self.header(self.receiver.header(), out)?
                    };
                }
                Some(Received::Data { offset, bytes }) => {
                    if let Some(event) = self.piece(offset, bytes) {
                        return Ok(Some(event));
                    }
                }
                Some(Received::End { intact }) => self.end(intact, out)?,
            }
        }
    }

    /// The initiator has given a sign of life.
    fn hear(&mut self, now: Instant) {
        (self.heard, self.pinged) = (now, None);
    }

    /// A whole header: what is to become of its data segment.
    fn header<O: Output<Payload = P>>(
        &mut self,
        header: Header,
        out: &mut O,
    ) -> Result<Incoming, Fatal> {
        if let Phase::FullFeature = self.phase {
            let acknowledged = header.exp_stat_sn();
            // What has not been sent cannot be acknowledged.
            if serial::after(acknowledged, self.exp_stat_sn)
                && !serial::after(acknowledged, self.stat_sn)
            {
                self.exp_stat_sn = acknowledged;
                if self.recovers() {
                    self.forget_acknowledged();
                }
                self.session.tell_fenced(self.seat);
            }
            return self.request(header, out);
        }
        match header.opcode() {
            Some(Opcode::LoginRequest) => Ok(Incoming::Login(LoginRequest::decode(&header))),
            // Who has begun to log in is told so; nobody else is answered (RFC 7143, 4.2.4).
            _ if matches!(&self.phase, Phase::Login(login) if login.has_begun()) => {
                self.refuse(LoginStatus::InvalidDuringLogin, out);
                Ok(Incoming::Swallow)
            }
            _ => Err(Fatal::BeforeLogin {
                opcode: header.raw_opcode(),
            }),
        }
    }

    /// A header that does not match its digest, at recovery level 1 and up: the PDU is dropped as if it had been lost on
    /// the way, where it is certain that the next one begins behind it. That must not be guessed. Behind a wrong length
    /// lies data, which an initiator's own users may have written, and which could be taken for a request.
    ///
    /// The data digest proves the length. Where there is no data, the length or something else is damaged: if it is the
    /// length, the opcode is right, and tells whether such data may have come along. The next header has to be whole then.
    fn damaged_header(&mut self) -> Result<Incoming, Fatal> {
        let header = self.receiver.header();
        let proves_itself = header.data_len() > 0;
        let doubtful = std::mem::replace(&mut self.doubtful, !proves_itself);
        let certain = match header.opcode() {
            _ if doubtful || header.ahs_len() > 0 => false,
            _ if proves_itself => self.digests.data,
            Some(Opcode::DataOut) => false,
            Some(Opcode::ScsiCommand) => {
                ScsiCommand::decode(&header).flags & WRITE == 0 || !self.negotiated.immediate_data
            }
            _ => true,
        };
        certain
            .then_some(Incoming::Damaged)
            .ok_or(Fatal::Frame(FrameError::HeaderDigest))
    }

    /// Additional header segments of the current PDU.
    pub(super) fn ahs(&self) -> &[u8] {
        match &self.in_hand {
            Some(in_hand) => &in_hand.1,
            None => self.receiver.ahs(),
        }
    }

    /// A piece of a data segment: handed on or gathered. What is gathered is no longer than a data
    /// segment may be, which the framing has checked.
    fn piece<'b>(&mut self, offset: u32, bytes: &'b [u8]) -> Option<Event<'b>> {
        match self.incoming {
            Incoming::Swallow | Incoming::Damaged => None,
            Incoming::Transfer(transfer) => self.transfer_piece(transfer, offset, bytes),
            Incoming::Login(_) | Incoming::Text(_) | Incoming::Nop(_) => {
                self.segment.extend_from_slice(bytes);
                None
            }
            Incoming::Early { waits } => {
                self.gather_early(waits, bytes);
                None
            }
            Incoming::EarlyData => {
                self.gather_early(true, bytes);
                None
            }
        }
    }

    /// The end of a PDU.
    fn end<O: Output<Payload = P>>(&mut self, intact: bool, out: &mut O) -> Result<(), Fatal> {
        let incoming = std::mem::replace(&mut self.incoming, Incoming::Swallow);
        match incoming {
            Incoming::Swallow => {}
            Incoming::Damaged if intact => {}
            Incoming::Damaged => return Err(Fatal::Frame(FrameError::HeaderDigest)),
            Incoming::Early { .. } => self.early_end(intact, out),
            Incoming::EarlyData => self.early_data_end(intact, out),
            Incoming::Transfer(_) => self.finish(incoming, &[], intact, out),
            Incoming::Login(_) | Incoming::Text(_) | Incoming::Nop(_) => {
                let segment = std::mem::take(&mut self.segment);
                self.finish(incoming, &segment, intact, out);
                // The memory is kept for the next one, unless it is large.
                if segment.capacity() <= 16 * 1024 {
                    self.segment = segment;
                }
            }
        }
        Ok(())
    }

    /// All of a PDU is there; `segment` is what was gathered of it.
    pub(super) fn finish<O: Output>(
        &mut self,
        incoming: Incoming,
        segment: &[u8],
        intact: bool,
        out: &mut O,
    ) {
        if !intact && !matches!(incoming, Incoming::Swallow) {
            // CmdSN counts as received: where nobody would send it again, nothing waits for it.
            self.reject(RejectReason::DataDigest, out);
        }
        match incoming {
            Incoming::Transfer(transfer) => self.transfer_end(transfer, intact, out),
            Incoming::Login(request) if intact => self.login_request(request, segment, out),
            Incoming::Text(request) if intact => self.text_request(request, segment, out),
            Incoming::Nop(ping) if intact => self.answer_ping(ping, segment, out),
            _ => {}
        }
    }

    // -- login --

    fn login_request<O: Output>(&mut self, request: LoginRequest, data: &[u8], out: &mut O) {
        let Phase::Login(login) = &mut self.phase else {
            return;
        };
        let outcome = login.request(&self.config, request, data);
        self.login_outcome(outcome, out);
    }

    fn login_outcome<O: Output>(&mut self, outcome: Result<Outcome, Refusal>, out: &mut O) {
        match outcome {
            Ok(Outcome::Respond(response, text)) => self.send_login(response, &text, out),
            Ok(Outcome::Ask(event)) => {
                if let Phase::Login(login) = &self.phase {
                    self.identity = login.identity().clone();
                    self.negotiated = login.negotiated();
                }
                self.events.push_back(event);
            }
            Err(refusal) => {
                if let Phase::Login(login) = &self.phase {
                    let response = login.refusal(refusal.status);
                    let refused = login.refused(refusal);
                    self.identity = login.identity().clone();
                    self.events.push_back(Event::LoginRefused(refused));
                    self.send_login(response, &[], out);
                }
                self.phase = Phase::Closing;
            }
        }
    }

    fn send_login<O: Output>(&mut self, mut response: LoginResponse, text: &[u8], out: &mut O) {
        response.stat_sn = self.advance_stat_sn();
        if let Phase::Login(login) = &self.phase {
            let window = login.config().unwrap_or(&self.config).window();
            // One that joins a session hears of its window when it is in.
            let window = if login.joins() { 0 } else { window };
            response.exp_cmd_sn = login.cmd_sn();
            response.max_cmd_sn = login.cmd_sn().wrapping_add(window).wrapping_sub(1);
        }
        frame::send(response.encode(), text, Digests::default(), out);
    }

    /// Answers [`Event::LoginStart`]. Events may follow at once: call [`Connection::next`].
    ///
    /// # Errors
    /// [`Fatal::NotAsked`]: there was no such event to answer.
    pub fn login_answer<O: Output>(
        &mut self,
        policy: LoginPolicy,
        out: &mut O,
    ) -> Result<(), Fatal> {
        let Phase::Login(login) = &mut self.phase else {
            return Err(Fatal::NotAsked);
        };
        if !login.awaits_policy() {
            return Err(Fatal::NotAsked);
        }
        match policy {
            LoginPolicy::Accept(acceptance) => {
                let outcome = login.accept(acceptance, &self.config);
                self.login_outcome(outcome, out);
            }
            LoginPolicy::Refuse(status) => self.refuse(status, out),
            LoginPolicy::Redirect { address, permanent } => {
                let status = if permanent {
                    LoginStatus::MovedPermanently
                } else {
                    LoginStatus::MovedTemporarily
                };
                let mut answer = Vec::new();
                text::push(&mut answer, "TargetAddress", &address);
                let response = login.refusal(status);
                self.send_login(response, &answer, out);
                self.phase = Phase::Closing;
            }
        }
        Ok(())
    }

    /// Answers [`Event::LoginReady`]: full feature phase begins. `tsih` is not 0.
    ///
    /// Without such an event nothing happens.
    pub fn admit<O: Output>(&mut self, tsih: u16, out: &mut O) {
        let Phase::Login(login) = &mut self.phase else {
            return;
        };
        if !login.awaits_admission() {
            return;
        }
        let cmd_sn = login.cmd_sn();
        let (response, text) = login.admit(tsih);
        let config = Arc::clone(login.config().unwrap_or(&self.config));
        self.negotiated = login.negotiated();
        self.session = Session::new(cmd_sn, config.window());
        self.config = config;
        self.identity = login.identity().clone();
        self.send_login(response, &text, out);
        if self.negotiated.error_recovery_level == RECOVERY_LEVEL_MAX {
            self.seat = self.session.seat(self.identity.cid);
        }
        self.open();
    }

    /// Full feature phase begins, with what was agreed on.
    pub(super) fn open(&mut self) {
        let header = self.negotiated.header_digest == Digest::Crc32c;
        let data = self.negotiated.data_digest == Digest::Crc32c;
        self.digests = Digests { header, data };
        let max = self
            .negotiated
            .max_recv_data_segment_length
            .min(SEGMENT_BYTES_MAX);
        self.receiver.configure(header, data, max);
        if self.recovers() {
            self.receiver.tolerate_damage();
        }
        self.phase = Phase::FullFeature;
    }

    /// Refuses a login at either point; the connection is closing then. After login nothing
    /// happens.
    pub fn refuse<O: Output>(&mut self, status: LoginStatus, out: &mut O) {
        if let Phase::Login(login) = &self.phase {
            let response = login.refusal(status);
            self.send_login(response, &[], out);
            self.phase = Phase::Closing;
        }
    }

    // -- state --

    /// What was agreed on; complete from [`Event::LoginReady`] on.
    #[must_use]
    pub const fn negotiated(&self) -> &Negotiated {
        &self.negotiated
    }

    /// Who is on the other side.
    #[must_use]
    pub const fn identity(&self) -> &SessionIdentity {
        &self.identity
    }

    /// Whether the login has been admitted and no logout has come.
    #[must_use]
    pub const fn full_feature(&self) -> bool {
        matches!(self.phase, Phase::FullFeature)
    }

    /// Whether the connection is to be closed once all output is sent.
    #[must_use]
    pub const fn closing(&self) -> bool {
        matches!(self.phase, Phase::Closing)
    }

    pub(super) fn close(&mut self) {
        if !self.recovering {
            self.session.clear(self.seat);
        } else if let Some(seat) = self.session.seat_of(self.seat) {
            // The initiator may have the answer, and come for the tasks, before the transport has gone here.
            seat.standing = Standing::LoggedOut;
        }
        self.phase = Phase::Closing;
    }

    pub(super) fn log_out(&mut self, itt: u32, reason: LogoutReason) {
        self.logout = Some(itt);
        self.recovering = reason == LogoutReason::RecoverConnection;
        self.phase = Phase::LoggingOut;
        self.give_up_waiting();
    }

    /// Whether the transport has gone and its tasks wait for another connection.
    #[must_use]
    pub const fn is_lost(&self) -> bool {
        matches!(self.phase, Phase::Lost(_))
    }

    /// Whether lost PDUs can be had again (error recovery level 1 and up).
    pub(super) const fn recovers(&self) -> bool {
        self.negotiated.error_recovery_level > 0
    }

    pub(super) fn discovery(&self) -> bool {
        self.identity.session_type == SessionType::Discovery
    }

    /// Tasks of the session that have not ended.
    #[must_use]
    pub fn tasks(&self) -> usize {
        self.looking(Session::len)
    }

    /// The live tasks of this connection, in no order; for ending it.
    pub fn task_ids(&self) -> impl Iterator<Item = super::TaskId> + use<P> {
        self.looking(|session| session.of_seat(self.seat))
            .into_iter()
    }

    /// Bytes of the payloads that are kept because the initiator has not acknowledged their data, or what it took of it,
    /// and may ask for it again; 0 at error recovery level 0.
    #[must_use]
    pub fn kept_bytes(&self) -> usize {
        self.looking(|session| session.kept_bytes)
    }

    /// StatSN of the last status given to [`Output`].
    #[must_use]
    pub const fn last_stat_sn(&self) -> u32 {
        self.stat_sn.wrapping_sub(1)
    }

    /// Whether the initiator has said (ExpStatSN) that it has the status with this StatSN.
    #[must_use]
    pub const fn acknowledged(&self, stat_sn: u32) -> bool {
        serial::before(stat_sn, self.exp_stat_sn)
    }

    /// Write data that is announced and not yet there, over all tasks of the session, in bytes.
    #[must_use]
    pub fn pending_write_bytes(&self) -> u64 {
        self.looking(Session::pending_write)
    }

    /// Memory held for PDUs that are not complete or not taken up: text, ping data, answers not yet fetched, requests
    /// before their turn. Never above the sum of the bounds in [`crate::limits`] and what was negotiated.
    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        let login = match &self.phase {
            Phase::Login(login) => login.buffered_bytes(),
            _ => 0,
        };
        self.segment
            .capacity()
            .saturating_add(self.exchange.buffered_bytes())
            .saturating_add(login)
            .saturating_add(self.looking(|session| session.early_bytes))
    }

    // -- sending --

    /// StatSN of a PDU that carries status.
    pub(super) const fn advance_stat_sn(&mut self) -> u32 {
        let stat_sn = self.stat_sn;
        self.stat_sn = stat_sn.wrapping_add(1);
        stat_sn
    }

    /// StatSN of a PDU that does not advance it.
    pub(super) const fn stat_sn(&self) -> u32 {
        self.stat_sn
    }

    /// The StatSN that the initiator expects.
    pub(super) const fn exp_stat_sn(&self) -> u32 {
        self.exp_stat_sn
    }

    /// Sends a PDU that takes a StatSN, with the numbers of this moment.
    pub(super) fn send_numbered<O: Output>(
        &mut self,
        mut header: Header,
        data: &[u8],
        out: &mut O,
    ) {
        let stat_sn = self.advance_stat_sn();
        let (exp_cmd_sn, max_cmd_sn) = self.session.window();
        header.stamp(stat_sn, exp_cmd_sn, max_cmd_sn);
        if self.recovers() {
            self.keep_numbered(stat_sn, header, data);
        }
        self.send(header, data, out);
    }

    /// A tag of ours, never [`NO_TAG`].
    pub(super) const fn new_tag(&mut self) -> u32 {
        self.tags = self.tags.wrapping_add(1);
        if self.tags == NO_TAG {
            self.tags = 1;
        }
        self.tags
    }

    pub(super) fn send<O: Output>(&self, header: Header, data: &[u8], out: &mut O) {
        frame::send(header, data, self.digests, out);
    }

    /// The longest data segment the initiator takes.
    pub(super) fn max_send(&self) -> usize {
        usize::try_from(self.negotiated.max_send_data_segment_length).unwrap_or(usize::MAX)
    }

    /// Rejects the PDU that is being received, or taken up.
    pub(super) fn reject<O: Output>(&mut self, reason: RejectReason, out: &mut O) {
        self.reject_with(reason, 0, out);
    }

    /// As above; `data_sn` is the next number of the task that a SNACK was for.
    pub(super) fn reject_with<O: Output>(
        &mut self,
        reason: RejectReason,
        data_sn: u32,
        out: &mut O,
    ) {
        let header = match &self.in_hand {
            Some(in_hand) => in_hand.0,
            None => self.receiver.header(),
        };
        let reject = Reject {
            flags: FINAL,
            reason: reason.to_wire(),
            itt: NO_TAG,
            data_sn,
            ..Reject::default()
        };
        self.send_numbered(reject.encode(), &header.0, out);
    }
}
