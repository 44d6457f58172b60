//! A plain initiator: one session at a time, over any portal, always with the same ISID, so that a
//! login proves the session before it dead. It keeps the rules, unless one is left out: with it the
//! checkers are checked, and the SAN before there was anything else to drive it.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use iscsi::initiator::{Cdb, Completion, Connection, Event, Request as Wire, Settings, TaskId};
use scsi::client::{self, OutAction, ReadAction};
use scsi::reservation::{Key, Type};

use super::Setup;
use crate::content::Content;
use crate::limits::BLOCK_BYTES;
use crate::operation::{Action, Answer, End, Initiator, LinkId, Request};
use crate::san::TARGET_NAME;

/// A rule that is left out.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Flaw {
    /// Writes are sent again in a session that does not prove the old one dead.
    ReplaysBeforeProof,
    /// A fenced handle registers anew and goes on.
    ReplaysAcrossFence,
    /// A conflict ends one operation, and not the handle.
    FenceIsForgotten,
    /// A new session is used without looking whether the registration stands.
    TrustsItsKey,
    /// COMPARE AND WRITE is sent again without reading back.
    ComparesBlindly,
    /// A flush ends well without being sent.
    FlushesNothing,
    /// A report of lost writes is not passed on.
    HidesLosses,
    /// What is in doubt is told a second time.
    AnswersTwice,
    /// What is in doubt is forgotten.
    Forgets,
    /// A write ends well as soon as it is sent.
    AnswersEarly,
    /// A read brings what an earlier one has found.
    ReadsFromMemory,
    /// A new handle does not wait for what a former one left: another ISID each time.
    NewPort,
    /// A write in doubt is given up, and newer ones do not wait for it: another ISID each time.
    GivesUp,
    /// A write that is sent again is sent without FUA.
    ForgetsFua,
}

#[derive(Debug, Default)]
struct Out(Vec<u8>);

impl iscsi::Output for Out {
    type Payload = Arc<[u8]>;

    fn bytes(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    fn payload(&mut self, payload: Arc<[u8]>, range: Range<usize>) {
        self.0.extend_from_slice(&payload[range]);
    }
}

/// What a task is for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Purpose {
    Caller(u64),
    /// Reads back what became of a COMPARE AND WRITE.
    ReadBack(u64),
    /// TEST UNIT READY after a login.
    Ready,
    /// Keys, after a login.
    Keys,
    /// Registers a fenced handle anew; only a flawed initiator does.
    Anew,
}

#[derive(Debug)]
struct Waiting {
    request: Request,
    /// It was sent, and its session is gone.
    doubt: bool,
    /// Not to be sent before.
    not_before: Option<Instant>,
    told: bool,
    /// A flush that fails.
    lost: bool,
    sent: Option<Instant>,
}

/// The plain initiator.
#[derive(Debug)]
pub struct Plain {
    setup: Setup,
    flaw: Option<Flaw>,
    now: Instant,
    link: LinkId,
    portal: usize,
    engine: Option<Connection<Arc<[u8]>>>,
    out: Out,
    connecting: Option<Instant>,
    retry: Option<Instant>,
    /// Logged in and asked.
    ready: bool,
    tasks: BTreeMap<TaskId, (Purpose, Vec<u8>)>,
    requests: BTreeMap<u64, Waiting>,
    queue: VecDeque<u64>,
    key: Option<u64>,
    fenced: bool,
    lost: bool,
    actions: VecDeque<Action>,
    logins: u32,
    memory: BTreeMap<u64, Vec<u8>>,
    again: Option<(Instant, Purpose)>,
}

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_millis(300);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(40);
const SILENCE: Duration = Duration::from_secs(1);

impl Plain {
    /// For a host.
    #[must_use]
    pub fn new(setup: &Setup, flaw: Option<Flaw>, now: Instant) -> Self {
        Self {
            setup: setup.clone(),
            flaw,
            now,
            link: LinkId {
                path: 0,
                generation: 0,
            },
            portal: 0,
            engine: None,
            out: Out::default(),
            connecting: None,
            retry: Some(now),
            ready: false,
            tasks: BTreeMap::new(),
            requests: BTreeMap::new(),
            queue: VecDeque::new(),
            key: None,
            fenced: false,
            lost: false,
            actions: VecDeque::new(),
            logins: 0,
            memory: BTreeMap::new(),
            again: None,
        }
    }

    fn has(&self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }

    fn complete(&mut self, ticket: u64, end: End, answer: Answer) {
        let waiting = self.requests.remove(&ticket);
        self.queue.retain(|it| *it != ticket);
        if waiting.is_some_and(|it| !it.told) {
            self.actions.push_back(Action::Complete {
                ticket,
                end,
                answer,
            });
        }
    }

    fn fence(&mut self) {
        if self.has(Flaw::ReplaysAcrossFence) {
            self.send(Purpose::Anew, None);
            return;
        }
        if self.has(Flaw::FenceIsForgotten) {
            return;
        }
        self.fenced = true;
        let tickets: Vec<u64> = self.requests.keys().copied().collect();
        for ticket in tickets {
            self.complete(ticket, End::Fenced, Answer::default());
        }
        self.drop_link(true);
        self.retry = None;
    }

    fn drop_link(&mut self, abrupt: bool) {
        if self.engine.take().is_some() || self.connecting.take().is_some() {
            self.actions.push_back(Action::Close {
                link: self.link,
                abrupt,
            });
        }
        self.over();
    }

    /// The session is gone.
    fn over(&mut self) {
        self.engine = None;
        self.connecting = None;
        self.ready = false;
        self.out.0.clear();
        self.again = None;
        self.link.generation += 1;
        self.portal = (self.portal + 1) % self.setup.portals;
        self.retry = (!self.fenced).then(|| self.now + RETRY);
        let mut doubtful: Vec<u64> = std::mem::take(&mut self.tasks)
            .into_values()
            .filter_map(|(purpose, _)| match purpose {
                Purpose::Caller(ticket) | Purpose::ReadBack(ticket) => Some(ticket),
                _ => None,
            })
            .collect();
        doubtful.sort_unstable();
        for ticket in doubtful.into_iter().rev() {
            if self.has(Flaw::Forgets) {
                continue;
            }
            if self.has(Flaw::AnswersTwice) {
                self.actions.push_back(Action::Complete {
                    ticket,
                    end: End::Unknown,
                    answer: Answer::default(),
                });
            }
            let gives_up = self.has(Flaw::GivesUp);
            if let Some(waiting) = self.requests.get_mut(&ticket) {
                if gives_up && matches!(waiting.request, Request::Write { .. }) {
                    self.complete(ticket, End::GivenUp, Answer::default());
                    continue;
                }
                waiting.doubt = true;
                self.queue.push_front(ticket);
            }
        }
    }

    fn send_queued(&mut self) {
        let mut later = VecDeque::new();
        while self.ready && !self.fenced {
            let Some(ticket) = self.queue.pop_front() else {
                break;
            };
            let Some(waiting) = self.requests.get(&ticket) else {
                continue;
            };
            if waiting.not_before.is_some_and(|at| at > self.now) {
                later.push_back(ticket);
                continue;
            }
            let blind = self.has(Flaw::ComparesBlindly);
            let purpose = match (&waiting.request, waiting.doubt) {
                (Request::Compare { .. }, true) if !blind => Purpose::ReadBack(ticket),
                // What became of it is read back by who asked.
                (
                    Request::PreemptAndAbort { .. }
                    | Request::Register { .. }
                    | Request::Reserve { .. },
                    true,
                ) => {
                    self.complete(ticket, End::Unknown, Answer::default());
                    continue;
                }
                (Request::Flush, _) if self.has(Flaw::FlushesNothing) => {
                    self.complete(ticket, End::Ok, Answer::default());
                    continue;
                }
                _ => Purpose::Caller(ticket),
            };
            if !self.send(purpose, Some(ticket)) {
                later.push_back(ticket);
                break;
            }
        }
        while let Some(ticket) = later.pop_back() {
            self.queue.push_front(ticket);
        }
    }

    fn wire(&self, purpose: Purpose, ticket: Option<u64>) -> Option<Wire<Arc<[u8]>>> {
        let read = |cdb: [u8; 16], len: u32| Wire::read(0, Cdb::new(cdb), len);
        let write = |cdb: [u8; 16], data: Arc<[u8]>| {
            let len = data.len();
            Wire::write(0, Cdb::new(cdb), data, 0..len)
        };
        let aptpl = self.setup.persists;
        let list = move |key: u64, other: u64| -> Arc<[u8]> {
            client::out_list(Key(key), Key(other), aptpl).into()
        };
        let kind = Type::WriteExclusiveRegistrantsOnly;
        let keys = || read(client::reserve_in(ReadAction::Keys, 4096), 4096);
        let register = |key: u64| {
            let cdb = client::reserve_out(OutAction::RegisterAndIgnore, None);
            write(cdb, list(0, key))
        };
        match purpose {
            Purpose::Ready => return Some(Wire::new(0, Cdb::new(client::test_unit_ready()))),
            Purpose::Keys => return Some(keys()),
            Purpose::Anew => return Some(register(self.key?)),
            Purpose::Caller(_) | Purpose::ReadBack(_) => {}
        }
        let Waiting { request, doubt, .. } = self.requests.get(&ticket?)?;
        let forgets_fua = *doubt && self.has(Flaw::ForgetsFua);
        let size = u32::try_from(BLOCK_BYTES).unwrap_or(512);
        Some(match request {
            Request::Read { lba, blocks } => read(client::read(*lba, *blocks), blocks * size),
            Request::Compare { lba, .. } if matches!(purpose, Purpose::ReadBack(_)) => {
                read(client::read(*lba, 1), size)
            }
            Request::Write { lba, data, fua } => {
                let blocks = u32::try_from(data.len() / BLOCK_BYTES).unwrap_or(0);
                let fua = *fua && !forgets_fua;
                write(client::write(*lba, blocks, fua), Arc::clone(data))
            }
            Request::Flush => Wire::new(0, Cdb::new(client::synchronize_cache())),
            Request::Compare { lba, data } => {
                write(client::compare_and_write(*lba, 1, false), Arc::clone(data))
            }
            Request::Register { key } => register(*key),
            Request::ReadKeys => keys(),
            Request::Reserve { key } => {
                let cdb = client::reserve_out(OutAction::Reserve, Some(kind));
                write(cdb, list(*key, 0))
            }
            Request::PreemptAndAbort { key, victim } => {
                let action = if self.setup.aborts {
                    OutAction::PreemptAndAbort
                } else {
                    OutAction::Preempt
                };
                let cdb = client::reserve_out(action, Some(kind));
                write(cdb, list(*key, *victim))
            }
        })
    }

    fn send(&mut self, purpose: Purpose, ticket: Option<u64>) -> bool {
        let Some(wire) = self.wire(purpose, ticket) else {
            return true;
        };
        let Some(engine) = &mut self.engine else {
            return false;
        };
        let Ok(task) = engine.send_command(wire, &mut self.out) else {
            if ticket.is_none() {
                self.again = Some((self.now + RETRY, purpose));
            }
            return false;
        };
        self.tasks.insert(task, (purpose, Vec::new()));
        if let Some(waiting) = ticket.and_then(|it| self.requests.get_mut(&it)) {
            waiting.sent = Some(self.now);
        }
        if self.has(Flaw::AnswersEarly)
            && let Some(waiting) = ticket.and_then(|it| self.requests.get_mut(&it))
            && matches!(waiting.request, Request::Write { .. })
            && !std::mem::replace(&mut waiting.told, true)
        {
            self.actions.push_back(Action::Complete {
                ticket: ticket.unwrap_or(0),
                end: End::Ok,
                answer: Answer::default(),
            });
        }
        true
    }

    fn done(&mut self, completion: &Completion) {
        let Some((purpose, data)) = self.tasks.remove(&completion.task) else {
            return;
        };
        let sense = client::sense(&completion.sense);
        match (completion.status, sense) {
            (0, _) => self.good(purpose, data),
            (2, Some(sense)) if sense.reports_lost_writes() => {
                if !self.has(Flaw::HidesLosses) {
                    self.lose_writes();
                }
                self.repeat(purpose, None);
            }
            (2, Some(sense)) if sense.key == 6 => {
                let preempted = matches!(sense.code, 0x2a03 | 0x2a05);
                if preempted && self.key.is_some() {
                    self.fence();
                }
                if !self.fenced {
                    self.repeat(purpose, None);
                }
            }
            (2, Some(sense)) if sense.key == 0x0e => {
                if let Purpose::Caller(ticket) = purpose {
                    self.complete(ticket, End::Miscompare, Answer::default());
                }
            }
            (0x18, _) => self.conflict(purpose),
            _ => self.repeat(purpose, Some(self.now + RETRY)),
        }
    }

    /// Every flush that was asked for before this is known fails, for each promises for what was
    /// acknowledged before it; where there is none, the next one does.
    fn lose_writes(&mut self) {
        let flushes = self.requests.values_mut();
        let mut flushes = flushes
            .filter(|it| matches!(it.request, Request::Flush))
            .peekable();
        self.lost |= flushes.peek().is_none();
        for flush in flushes {
            flush.lost = true;
        }
    }

    fn conflict(&mut self, purpose: Purpose) {
        if self.key.is_some() || !matches!(purpose, Purpose::Caller(_)) {
            self.fence();
        }
        if self.fenced {
            return;
        }
        match purpose {
            Purpose::Caller(ticket) if self.has(Flaw::ReplaysAcrossFence) => {
                self.repeat(Purpose::Caller(ticket), Some(self.now + RETRY));
            }
            Purpose::Caller(ticket) => self.complete(ticket, End::Unknown, Answer::default()),
            other => self.repeat(other, Some(self.now + RETRY)),
        }
    }

    fn repeat(&mut self, purpose: Purpose, not_before: Option<Instant>) {
        match purpose {
            Purpose::Caller(ticket) | Purpose::ReadBack(ticket) => {
                if let Some(waiting) = self.requests.get_mut(&ticket) {
                    waiting.not_before = not_before;
                    self.queue.push_front(ticket);
                }
            }
            other => self.again = Some((not_before.unwrap_or(self.now), other)),
        }
    }

    fn good(&mut self, purpose: Purpose, data: Vec<u8>) {
        match purpose {
            Purpose::Ready if self.key.is_some() && !self.has(Flaw::TrustsItsKey) => {
                self.send(Purpose::Keys, None);
            }
            Purpose::Ready | Purpose::Anew => self.ready = true,
            Purpose::Keys => {
                let keys = client::keys(&data).map(|it| it.keys).unwrap_or_default();
                if self.key.is_some_and(|key| keys.contains(&Key(key))) {
                    self.ready = true;
                } else {
                    self.fence();
                }
            }
            Purpose::ReadBack(ticket) => self.read_back(ticket, &data),
            Purpose::Caller(ticket) => self.answered(ticket, data),
        }
    }

    fn read_back(&mut self, ticket: u64, found: &[u8]) {
        let Some(waiting) = self.requests.get_mut(&ticket) else {
            return;
        };
        let Request::Compare { data, .. } = &waiting.request else {
            return;
        };
        let (before, after) = data.split_at(BLOCK_BYTES);
        if found == after {
            self.complete(ticket, End::Ok, Answer::default());
        } else if Content::of(found) == Content::of(before) {
            waiting.doubt = false;
            self.queue.push_front(ticket);
        } else {
            self.complete(ticket, End::Unknown, Answer::default());
        }
    }

    fn answered(&mut self, ticket: u64, data: Vec<u8>) {
        let Some(waiting) = self.requests.get(&ticket) else {
            return;
        };
        let mut answer = Answer::default();
        match &waiting.request {
            Request::Read { lba, .. } => {
                let from_memory = self.flaw == Some(Flaw::ReadsFromMemory);
                let old = self.memory.get(lba).filter(|it| it.len() == data.len());
                answer.data = match old {
                    Some(old) if from_memory => old.clone(),
                    _ => data.clone(),
                };
                self.memory.insert(*lba, data);
            }
            Request::ReadKeys => {
                let keys = client::keys(&data).map(|it| it.keys).unwrap_or_default();
                answer.keys = keys.into_iter().map(|key| key.0).collect();
            }
            Request::Register { key } => self.key = Some(*key),
            Request::Flush if waiting.lost || std::mem::take(&mut self.lost) => {
                self.complete(ticket, End::Lost, answer);
                // Those that were asked for before their caller could know.
                for other in self.requests.values_mut() {
                    other.lost |= matches!(other.request, Request::Flush);
                }
                return;
            }
            _ => {}
        }
        self.complete(ticket, End::Ok, answer);
    }

    fn take_in(&mut self, bytes: &[u8]) {
        let mut input = bytes;
        loop {
            let Some(engine) = &mut self.engine else {
                return;
            };
            let event = match engine.next(self.now, &mut input, &mut self.out) {
                Ok(Some(event)) => event,
                Ok(None) => return,
                Err(fatal) => {
                    self.actions.push_back(Action::Note(fatal.to_string()));
                    return self.drop_link(true);
                }
            };
            match event {
                Event::LoggedIn { .. } => {
                    self.send(Purpose::Ready, None);
                }
                Event::LoginFailed { .. } | Event::LoggedOut { .. } | Event::Rejected { .. } => {
                    return self.drop_link(false);
                }
                Event::Data { task, bytes, .. } => {
                    if let Some((_, data)) = self.tasks.get_mut(&task) {
                        data.extend_from_slice(bytes);
                    }
                }
                Event::Done(completion) => self.done(&completion),
                Event::Function { .. }
                | Event::Message(_)
                | Event::Pong { .. }
                | Event::Targets(_) => {}
            }
        }
    }
}

impl Initiator for Plain {
    fn submit(&mut self, now: Instant, ticket: u64, request: Request) {
        self.now = now;
        let waiting = Waiting {
            request,
            doubt: false,
            not_before: None,
            told: false,
            lost: false,
            sent: None,
        };
        self.requests.insert(ticket, waiting);
        if self.fenced {
            return self.complete(ticket, End::Fenced, Answer::default());
        }
        self.queue.push_back(ticket);
        self.send_queued();
    }

    fn connected(&mut self, now: Instant, link: LinkId, _entropy: [u8; 32]) {
        self.now = now;
        if link != self.link || self.connecting.take().is_none() {
            return;
        }
        self.logins += 1;
        let low = match self.flaw {
            Some(Flaw::ReplaysBeforeProof | Flaw::NewPort | Flaw::GivesUp) => {
                self.logins.to_be_bytes()[3]
            }
            _ => 0,
        };
        let mut settings = Settings::new(&self.setup.name(), TARGET_NAME, [0x80, 1, 2, 3, 0, low]);
        settings.login_timeout = Duration::from_secs(20);
        settings.nop_interval = SILENCE;
        settings.nop_timeout = SILENCE;
        let mut engine = Connection::new(settings, now);
        engine.start(&mut self.out);
        self.engine = Some(engine);
    }

    fn received(&mut self, now: Instant, link: LinkId, bytes: &[u8]) {
        self.now = now;
        if link == self.link {
            self.take_in(bytes);
            self.send_queued();
        }
    }

    fn closed(&mut self, now: Instant, link: LinkId, _why: &str) {
        self.now = now;
        if link == self.link {
            self.over();
        }
    }

    fn take_output(&mut self, link: LinkId) -> Vec<u8> {
        if link == self.link {
            std::mem::take(&mut self.out.0)
        } else {
            Vec::new()
        }
    }

    fn tick(&mut self, now: Instant) {
        self.now = now;
        if self.retry.is_some_and(|at| now >= at) && !self.fenced {
            self.retry = None;
            self.connecting = Some(now);
            self.actions.push_back(Action::Connect {
                link: self.link,
                portal: self.portal,
            });
        }
        if self
            .connecting
            .is_some_and(|at| now >= at + CONNECT_TIMEOUT)
        {
            self.drop_link(true);
        }
        if let Some(engine) = &mut self.engine
            && engine.tick(now, &mut self.out).is_err()
        {
            self.drop_link(true);
        }
        // Ended by somebody else, a command has no answer at all.
        let on_its_way = |purpose: &Purpose| match purpose {
            Purpose::Caller(ticket) | Purpose::ReadBack(ticket) => {
                let sent = self.requests.get(ticket).and_then(|it| it.sent);
                sent.is_some_and(|at| now >= at + COMMAND_TIMEOUT)
            }
            _ => false,
        };
        if self.tasks.values().any(|(purpose, _)| on_its_way(purpose)) {
            self.drop_link(true);
        }
        if let Some((at, purpose)) = self.again
            && now >= at
        {
            self.again = None;
            self.send(purpose, None);
        }
        self.send_queued();
    }

    fn due(&self) -> Option<Instant> {
        if self.fenced && self.engine.is_none() {
            return None;
        }
        let soon = self.now + Duration::from_millis(250);
        let again = self.again.map(|(at, _)| at);
        let connecting = self.connecting.map(|at| at + CONNECT_TIMEOUT);
        [Some(soon), self.retry, again, connecting]
            .into_iter()
            .flatten()
            .min()
    }

    fn next_action(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }
}
