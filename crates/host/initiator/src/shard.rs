//! A shard: a thread with a reactor that carries out what the cores of its attachments want.
//!
//! One turn: completions and messages are taken in, each attachment that was touched is asked once
//! for its actions and its output, and one send per connection goes out. A core belongs to one shard
//! alone; nothing in here is shared with another but the inbox.
//!
//! The shard also runs the tasks of exports (NBD connections). They use the same [`crate::Lun`] handle
//! and inbox as other threads do, but their requests leave in the turn that received them.

use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::task::{Context, Wake};
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use export::LocalTask;
use futures_util::future::LocalBoxFuture;
use parking_lot::Mutex;
use ring::{Buffer, Completion, Event, Fd, Op, Outcome, Reactor, SendList, Waker};
use rustix::rand::{GetRandomFlags, getrandom};
use scsi::reservation::Key;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::config::{Attach, Chap};
use crate::core::{Action, Answer, Core, Link, Operation};
use crate::error::OpError;
use crate::facts::{Fence, LunEvent};
use crate::limits;
use crate::lun::Shared;

/// Who waits for a request, and the room that it takes until its end: also when nobody waits any
/// more.
#[derive(Debug)]
pub(crate) struct Promise {
    pub(crate) sender: oneshot::Sender<Result<Answer, OpError>>,
    pub(crate) _room: (OwnedSemaphorePermit, OwnedSemaphorePermit),
}

/// What a shard is told.
#[derive(Debug)]
pub(crate) enum Message {
    Attach(Box<Attach>, Arc<Shared>),
    Submit(u32, Operation, Promise),
    /// Somebody does not wait any more for what he has submitted.
    Forsaken(u32),
    SetTerms(u32, Option<Duration>, Option<Chap>),
    SetKey(u32, Option<Key>),
    /// A path was registered under that key.
    Registered(u32, u8),
    Fence(u32, Fence),
    /// The unit is to be reset.
    Reset(u32),
    /// `abrupt`: without waiting for what has not ended.
    Close {
        id: u32,
        abrupt: bool,
    },
    Spawn(LocalTask),
    Stop,
}

/// The other end of a shard.
#[derive(Debug)]
pub(crate) struct Inbox {
    state: Mutex<InboxState>,
    waker: Waker,
    /// The shard's thread.
    thread: ThreadId,
}

#[derive(Debug)]
struct InboxState {
    messages: Vec<Message>,
    /// The shard waits for completions, and has to be woken. While it works it looks by itself.
    sleeps: bool,
    /// The shard has ended: what it is told is dropped, with who waits for it.
    ended: bool,
    /// A task was woken since the tasks were last polled.
    task_woken: bool,
}

impl Wake for Inbox {
    fn wake(self: Arc<Self>) {
        let mut state = self.state.lock();
        state.task_woken = true;
        let slept = std::mem::take(&mut state.sleeps);
        drop(state);
        // The shard's own reactor wakes tasks only after its wait.
        if slept && thread::current().id() != self.thread {
            self.waker.wake();
        }
    }
}

impl Inbox {
    /// Must be called on the shard's thread.
    pub(crate) fn new(waker: Waker) -> Self {
        Self {
            state: Mutex::new(InboxState {
                messages: Vec::new(),
                sleeps: false,
                ended: false,
                task_woken: false,
            }),
            waker,
            thread: thread::current().id(),
        }
    }

    /// Whether the shard still lives. Bounded by who sends: requests have room, and an attachment has
    /// few other messages.
    pub(crate) fn send(&self, message: Message) -> bool {
        let wakes = {
            let mut state = self.state.lock();
            if state.ended {
                return false;
            }
            state.messages.push(message);
            std::mem::take(&mut state.sleeps)
        };
        if wakes {
            self.waker.wake();
        }
        true
    }

    /// Takes what is there; the shard is awake.
    fn take(&self, into: &mut Vec<Message>) {
        let mut state = self.state.lock();
        state.sleeps = false;
        std::mem::swap(&mut state.messages, into);
    }

    /// Whether the shard may wait now; who sends something from now on wakes it.
    fn may_sleep(&self) -> bool {
        let mut state = self.state.lock();
        state.sleeps = state.messages.is_empty() && !state.task_woken;
        state.sleeps
    }

    fn take_task_woken(&self) -> bool {
        std::mem::take(&mut self.state.lock().task_woken)
    }

    fn close(&self) {
        // Dropped outside the lock: what is in there may wake others.
        let left = {
            let mut state = self.state.lock();
            state.ended = true;
            std::mem::take(&mut state.messages)
        };
        drop(left);
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Kind {
    Connect,
    Receive,
    Send,
}

/// A connection's descriptor and what is under way on it.
#[derive(Debug)]
struct Wire {
    socket: Fd,
    sending: bool,
    spare: SendList,
}

#[derive(Debug)]
struct Attached {
    core: Core,
    shared: Arc<Shared>,
    wires: HashMap<Link, Wire>,
    promises: HashMap<u64, Promise>,
    tickets: u64,
    due: Instant,
    shown: Instant,
    is_touched: bool,
}

impl Attached {
    /// Nobody waits for some answers any more.
    fn forsake(&mut self, now: Instant) {
        let promises = self.promises.iter();
        let forsaken = promises.filter(|(_, promise)| promise.sender.is_closed());
        let tickets: Vec<u64> = forsaken.map(|(ticket, _)| *ticket).collect();
        for ticket in tickets {
            self.core.forsake(now, ticket);
        }
    }

    fn show(&mut self, now: Instant) {
        self.shown = now;
        *self.shared.paths.lock() = self.core.paths();
    }
}

/// The shard itself; lives on its thread.
pub(crate) struct Shard {
    /// Dropped before the reactor. An export has few connections, so they share one waker.
    tasks: Vec<LocalBoxFuture<'static, ()>>,
    reactor: Reactor<()>,
    inbox: Arc<Inbox>,
    attached: HashMap<u32, Attached>,
    due: BTreeSet<(Instant, u32)>,
    touched: Vec<u32>,
    stopping: bool,
}

const fn token(id: u32, link: Link, kind: Kind) -> u64 {
    let kind = match kind {
        Kind::Connect => 0,
        Kind::Receive => 1,
        Kind::Send => 2,
    };
    let generation = (link.generation & 0xff_ffff) as u64;
    (kind << 60) | ((link.path as u64 & 0xf) << 56) | (generation << 32) | id as u64
}

#[expect(clippy::cast_possible_truncation, reason = "takes the fields out")]
const fn parse(token: u64) -> (u32, u8, u32, Kind) {
    let kind = match token >> 60 {
        0 => Kind::Connect,
        1 => Kind::Receive,
        _ => Kind::Send,
    };
    let generation = (token >> 32) as u32 & 0xff_ffff;
    (token as u32, (token >> 56) as u8 & 0xf, generation, kind)
}

impl Drop for Shard {
    fn drop(&mut self) {
        self.inbox.close();
        for attached in self.attached.values() {
            attached.shared.happened(LunEvent::Closed);
        }
    }
}

impl Shard {
    pub(crate) fn new(reactor: Reactor<()>, inbox: Arc<Inbox>) -> Self {
        Self {
            tasks: Vec::new(),
            reactor,
            inbox,
            attached: HashMap::new(),
            due: BTreeSet::new(),
            touched: Vec::new(),
            stopping: false,
        }
    }

    /// Runs until it is told to stop; whether it was. Everything that waits ends as detached when it is
    /// dropped.
    pub(crate) fn run(&mut self) -> bool {
        let (mut events, mut messages) = (Vec::new(), Vec::new());
        while !self.stopping {
            let wait = self.due.first().map_or(limits::TURN, |(at, _)| {
                at.saturating_duration_since(self.reactor.now())
            });
            let wait = if self.inbox.may_sleep() {
                wait
            } else {
                Duration::ZERO
            };
            if let Err(error) = self.reactor.turn(Some(wait), &mut events) {
                tracing::error!(%error, "an initiator shard is exiting: cannot wait for I/O");
                return false;
            }
            for event in events.drain(..) {
                if let Event::Io(completion) = event {
                    self.completed(completion);
                }
            }
            self.take_messages(&mut messages);
            self.clocks();
            self.pump();
            self.run_tasks(&mut messages);
        }
        true
    }

    fn take_messages(&mut self, messages: &mut Vec<Message>) {
        self.inbox.take(messages);
        for message in messages.drain(..) {
            self.told(message);
        }
    }

    fn spawn(&mut self, task: LocalTask) {
        self.tasks.push(task.start(self.reactor.io()));
        self.inbox.wake_by_ref();
    }

    /// Polls the tasks and sends the requests that they submit.
    fn run_tasks(&mut self, messages: &mut Vec<Message>) {
        for _ in 0..limits::TASK_ROUNDS {
            if !self.inbox.take_task_woken() {
                break;
            }
            let waker: std::task::Waker = Arc::clone(&self.inbox).into();
            let mut context = Context::from_waker(&waker);
            self.tasks
                .retain_mut(|task| task.as_mut().poll(&mut context).is_pending());
            self.take_messages(messages);
        }
        self.pump();
    }

    fn touch(&mut self, id: u32) {
        if let Some(attached) = self.attached.get_mut(&id)
            && !attached.is_touched
        {
            attached.is_touched = true;
            self.touched.push(id);
        }
    }

    fn told(&mut self, message: Message) {
        let now = self.reactor.now();
        let id = match message {
            Message::Stop => {
                self.stopping = true;
                return;
            }
            Message::Spawn(task) => return self.spawn(task),
            Message::Attach(wish, shared) => self.attach(*wish, shared, now),
            Message::Submit(id, operation, promise) => {
                let Some(attached) = self.attached.get_mut(&id) else {
                    let _ = promise.sender.send(Err(OpError::Detached));
                    return;
                };
                attached.tickets += 1;
                let ticket = attached.tickets;
                attached.promises.insert(ticket, promise);
                attached.core.submit(now, ticket, operation);
                id
            }
            Message::Forsaken(id) => {
                if let Some(attached) = self.attached.get_mut(&id) {
                    attached.forsake(now);
                }
                id
            }
            Message::SetTerms(id, patience, chap) => {
                if let Some(attached) = self.attached.get_mut(&id) {
                    attached.core.set_terms(patience, chap);
                }
                id
            }
            Message::SetKey(id, key) => {
                if let Some(attached) = self.attached.get_mut(&id) {
                    attached.core.set_key(key);
                }
                id
            }
            Message::Registered(id, path) => {
                if let Some(attached) = self.attached.get_mut(&id) {
                    attached.core.registered(path);
                }
                id
            }
            Message::Fence(id, fence) => {
                if let Some(attached) = self.attached.get_mut(&id) {
                    attached.core.fence_by_caller(now, fence);
                }
                id
            }
            Message::Reset(id) => {
                if let Some(attached) = self.attached.get_mut(&id) {
                    attached.core.reset(now);
                }
                id
            }
            Message::Close { id, abrupt } => {
                if let Some(attached) = self.attached.get_mut(&id) {
                    if abrupt {
                        attached.core.abandon(now);
                    } else {
                        attached.core.close(now);
                    }
                }
                id
            }
        };
        self.touch(id);
    }

    fn attach(&mut self, wish: Attach, shared: Arc<Shared>, now: Instant) -> u32 {
        let id = shared.id;
        self.due.insert((now, id));
        let attached = Attached {
            core: Core::new(wish, now),
            shared,
            wires: HashMap::new(),
            promises: HashMap::new(),
            tickets: 0,
            due: now,
            shown: now,
            is_touched: false,
        };
        self.attached.insert(id, attached);
        id
    }

    /// Cores whose clocks are due.
    fn clocks(&mut self) {
        let now = self.reactor.now();
        while let Some((at, id)) = self.due.first().copied()
            && at <= now
        {
            self.due.pop_first();
            if let Some(attached) = self.attached.get_mut(&id) {
                attached.due = attached
                    .core
                    .tick(now)
                    .max(now + Duration::from_micros(500));
                self.due.insert((attached.due, id));
                self.touch(id);
            }
        }
    }

    // -- sockets --

    fn completed(&mut self, completion: Completion) {
        let (id, path, generation, kind) = parse(completion.token);
        let now = self.reactor.now();
        let Some(attached) = self.attached.get_mut(&id) else {
            return;
        };
        // The core knows a link by all bits of its generation.
        let found = attached
            .wires
            .keys()
            .find(|link| link.path == path && link.generation & 0xff_ffff == generation);
        let Some(link) = found.copied() else {
            return;
        };
        match (kind, completion.outcome) {
            (_, Outcome::Connected(Ok(()))) => match entropy() {
                Ok(entropy) => {
                    attached.core.connected(now, link, entropy);
                    let buffer = Buffer::zeroed(limits::RECEIVE_BYTES);
                    self.receive(id, link, buffer);
                }
                Err(why) => attached.core.closed(now, link, why),
            },
            (
                _,
                Outcome::Received {
                    buffer,
                    result: Ok(count),
                },
            ) if count > 0 => {
                let bytes = buffer.get(..count).unwrap_or_default();
                attached.core.received(now, link, bytes);
                self.receive(id, link, buffer);
            }
            (
                _,
                Outcome::Sent {
                    list,
                    result: Ok(()),
                },
            ) => {
                if let Some(wire) = attached.wires.get_mut(&link) {
                    (wire.sending, wire.spare) = (false, list);
                }
            }
            (
                _,
                Outcome::Connected(Err(error))
                | Outcome::Received {
                    result: Err(error), ..
                }
                | Outcome::Sent {
                    result: Err(error), ..
                },
            ) => attached.core.closed(now, link, error.to_string()),
            _ => attached
                .core
                .closed(now, link, "the target closed the connection".to_owned()),
        }
        self.touch(id);
    }

    fn receive(&mut self, id: u32, link: Link, buffer: Buffer) {
        let wire = self
            .attached
            .get(&id)
            .and_then(|attached| attached.wires.get(&link));
        if let Some(wire) = wire {
            let (socket, range) = (Arc::clone(&wire.socket), 0..buffer.len());
            self.reactor.submit(
                token(id, link, Kind::Receive),
                Op::Recv {
                    socket,
                    buffer,
                    range,
                },
            );
        }
    }

    fn connect(&mut self, id: u32, link: Link, address: SocketAddr) {
        let socket = Socket::new(
            Domain::for_address(address),
            Type::STREAM,
            Some(Protocol::TCP),
        )
        .and_then(|socket| {
            socket.set_tcp_nodelay(true)?;
            // Also for what a killed process leaves in the kernel: it must not arrive much later.
            socket.set_tcp_user_timeout(Some(limits::UNACKED_TIME_MAX))?;
            Ok(socket)
        });
        let now = self.reactor.now();
        let Some(attached) = self.attached.get_mut(&id) else {
            return;
        };
        match socket {
            Ok(socket) => {
                let socket: Fd = Arc::new(OwnedFd::from(socket));
                let wire = Wire {
                    socket: Arc::clone(&socket),
                    sending: false,
                    spare: SendList::new(),
                };
                attached.wires.insert(link, wire);
                let op = Op::Connect { socket, address };
                self.reactor.submit(token(id, link, Kind::Connect), op);
            }
            Err(error) => attached.core.closed(now, link, error.to_string()),
        }
    }

    // -- actions --

    fn pump(&mut self) {
        let mut touched = std::mem::take(&mut self.touched);
        for id in touched.drain(..) {
            self.pump_one(id);
        }
        self.touched = touched;
    }

    fn pump_one(&mut self, id: u32) {
        while let Some(action) = self
            .attached
            .get_mut(&id)
            .and_then(|a| a.core.next_action())
        {
            self.act(id, action);
        }
        self.flush(id);
        let now = self.reactor.now();
        let Some(attached) = self.attached.get_mut(&id) else {
            return;
        };
        attached.is_touched = false;
        if attached.core.has_moved() || now >= attached.shown + limits::SHOW_EVERY {
            attached.show(now);
        }
        if attached.core.due() < attached.due {
            self.due.remove(&(attached.due, id));
            attached.due = attached.core.due();
            self.due.insert((attached.due, id));
        }
    }

    fn act(&mut self, id: u32, action: Action) {
        match action {
            Action::Connect { link, address } => self.connect(id, link, address),
            Action::Close { link, abrupt } => {
                let attached = self.attached.get_mut(&id);
                if let Some(wire) = attached.and_then(|attached| attached.wires.remove(&link)) {
                    if abrupt {
                        // Where this fails, the shutdown below ends the connection.
                        let _ = rustix::net::connect_unspec(&wire.socket);
                    }
                    // What is pending comes back by this.
                    let _ = ring::op::shutdown(&wire.socket);
                }
            }
            Action::Complete { ticket, result } => {
                let attached = self.attached.get_mut(&id);
                if let Some(promise) = attached.and_then(|a| a.promises.remove(&ticket)) {
                    // Nobody may wait any more: the request has ended all the same.
                    let _ = promise.sender.send(result);
                }
            }
            Action::Event(event) => self.happened(id, event),
        }
    }

    fn happened(&mut self, id: u32, event: LunEvent) {
        let now = self.reactor.now();
        let Some(attached) = self.attached.get_mut(&id) else {
            return;
        };
        // Whoever hears of a path sees it as it is then.
        attached.show(now);
        let is_last = event == LunEvent::Closed;
        attached.shared.happened(event);
        if is_last {
            let due = attached.due;
            self.due.remove(&(due, id));
            self.attached.remove(&id);
        }
    }

    /// One send per connection that has something and is not sending.
    fn flush(&mut self, id: u32) {
        let Some(attached) = self.attached.get_mut(&id) else {
            return;
        };
        for (link, wire) in &mut attached.wires {
            if wire.sending || !attached.core.has_output(*link) {
                continue;
            }
            let mut list = std::mem::take(&mut wire.spare);
            attached.core.take_output(*link, &mut list);
            wire.sending = true;
            let socket = Arc::clone(&wire.socket);
            let op = Op::Send { socket, list };
            self.reactor.submit(token(id, *link, Kind::Send), op);
        }
    }
}

fn entropy() -> Result<[u8; 32], String> {
    let mut bytes = [0; 32];
    match getrandom(&mut bytes, GetRandomFlags::empty()) {
        Ok(count) if count == bytes.len() => Ok(bytes),
        Ok(_) => Err("cannot get random bytes from the kernel".to_owned()),
        Err(errno) => Err(format!("cannot get random bytes from the kernel: {errno}")),
    }
}
