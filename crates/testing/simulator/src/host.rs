//! A host: its kernel's sockets, the initiator in its process, and a caller.
//!
//! While it is frozen no turn of the process runs; what the kernel has been given goes out all the
//! same, and what comes in waits.

use std::collections::{BTreeMap, VecDeque};

use crate::agenda::Event;
use crate::caller::Caller;
use crate::clock::Time;
use crate::network::HOST;
use crate::operation::{Action, Initiator, LinkId};
use crate::plan::Plan;
use crate::san::San;
use crate::world::{Context, Inbound};

/// How a host stands still.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Freeze {
    /// Its process: the kernel goes on with what it has.
    Process,
    /// The machine: its packets wait, too.
    Machine,
}

#[derive(Debug)]
struct Socket {
    connection: u32,
    connected: bool,
    /// Bytes that the kernel has not taken yet.
    rest: Vec<u8>,
}

/// A host.
pub struct Host {
    pub(crate) index: usize,
    /// Incarnations of the process are numbered.
    pub(crate) boot: u32,
    initiator: Option<Box<dyn Initiator>>,
    sockets: BTreeMap<LinkId, Socket>,
    links: BTreeMap<u32, LinkId>,
    pub(crate) frozen: Option<Freeze>,
    /// It freezes right after the next operation is asked for, before anything of it is sent.
    pub(crate) freezes_next: Option<(Freeze, u64)>,
    inbox: VecDeque<(u32, Inbound)>,
    ticks: u64,
    tick_at: Option<Time>,
    pub(crate) caller: Caller,
}

impl std::fmt::Debug for Host {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Host")
            .field("index", &self.index)
            .field("boot", &self.boot)
            .field("frozen", &self.frozen)
            .finish_non_exhaustive()
    }
}

impl Host {
    pub(crate) fn new(index: usize, plan: &Plan) -> Self {
        Self {
            index,
            boot: 0,
            initiator: None,
            sockets: BTreeMap::new(),
            links: BTreeMap::new(),
            frozen: None,
            freezes_next: None,
            inbox: VecDeque::new(),
            ticks: 0,
            tick_at: None,
            caller: Caller::new(index, plan),
        }
    }

    /// Whether a connection is, or was, this process's.
    pub(crate) fn has(&self, connection: u32) -> bool {
        self.links.contains_key(&connection)
    }

    /// Whether its process runs and goes on.
    pub(crate) fn is_awake(&self) -> bool {
        self.initiator.is_some() && self.frozen.is_none()
    }

    /// Whether its process exists.
    pub(crate) fn is_up(&self) -> bool {
        self.initiator.is_some()
    }

    /// The process begins, with a new handle.
    pub(crate) fn start(&mut self, ctx: &mut Context, plan: &Plan) {
        if self.initiator.is_some() || !self.caller.wanted {
            return;
        }
        self.boot += 1;
        ctx.trace
            .line(ctx.now, || format!("h{} start b{}", self.index, self.boot));
        self.caller.restart();
        self.take_handle(ctx, plan);
        let boot = self.boot;
        let host = self.index;
        ctx.agenda
            .at(ctx.now.after(1000), Event::Think { host, boot });
    }

    fn take_handle(&mut self, ctx: &mut Context, plan: &Plan) {
        self.caller.new_handle();
        let epoch = self.caller.epoch;
        ctx.trace
            .line(ctx.now, || format!("h{} attach e{epoch}", self.index));
        let instant = ctx.clock.instant(ctx.now);
        self.initiator = Some(plan.initiator(self.index, self.caller.follows, instant));
        self.turn(ctx, None);
    }

    /// A new handle in place of a dead one.
    pub(crate) fn attach(&mut self, ctx: &mut Context, plan: &Plan, boot: u32) {
        if boot != self.boot || !self.caller.is_dead() || self.initiator.is_none() {
            return;
        }
        if self.frozen.is_some() || plan.scripted {
            let at = ctx.now.after(1_000_000);
            let host = self.index;
            ctx.agenda.at(at, Event::Attach { host, boot });
            return;
        }
        self.drop_sockets(ctx);
        ctx.checker.abandoned(self.index);
        self.take_handle(ctx, plan);
    }

    /// The process is killed, or the machine loses its power.
    pub(crate) fn kill(&mut self, ctx: &mut Context, power: bool) {
        if self.initiator.take().is_none() {
            return;
        }
        ctx.trace
            .line(ctx.now, || format!("h{} kill power={power}", self.index));
        if power {
            for connection in std::mem::take(&mut self.links).into_keys() {
                ctx.network.vanish(ctx.now, connection, HOST);
            }
            self.sockets.clear();
        } else {
            self.drop_sockets(ctx);
        }
        self.inbox.clear();
        self.frozen = None;
        self.freezes_next = None;
        self.tick_at = None;
        self.ticks += 1;
        ctx.checker.abandoned(self.index);
    }

    /// The kernel closes what the process leaves behind.
    fn drop_sockets(&mut self, ctx: &mut Context) {
        self.sockets.clear();
        self.inbox.clear();
        for connection in std::mem::take(&mut self.links).into_keys() {
            let abrupt = ctx.rng.bool();
            ctx.close((connection, HOST), abrupt);
        }
    }

    /// The host stands still until a moment.
    pub(crate) fn freeze(&mut self, ctx: &mut Context, how: Freeze, micros: u64) {
        if !self.is_awake() {
            return;
        }
        let host = self.index;
        ctx.trace.line(ctx.now, || {
            format!(
                "h{host} freeze {how:?} {}.{:06}",
                micros / 1_000_000,
                micros % 1_000_000
            )
        });
        self.frozen = Some(how);
        self.freezes_next = None;
        let until = ctx.now.after(micros);
        if how == Freeze::Machine {
            for portal in 0..ctx.network.size().1 {
                let route = ctx.network.route(host, portal);
                for held in &mut route.held {
                    *held = until.max(*held);
                }
            }
        }
        ctx.agenda.at(until, Event::Thaw { host });
    }

    /// It goes on.
    pub(crate) fn thaw(&mut self, ctx: &mut Context, san: &San) {
        if self.frozen.take().is_none() {
            return;
        }
        ctx.trace.line(ctx.now, || format!("h{} thaw", self.index));
        let clocks_first = ctx.rng.bool();
        if clocks_first {
            self.tick(ctx);
        } else {
            self.turn(ctx, Some(san));
        }
        for (connection, inbound) in std::mem::take(&mut self.inbox) {
            self.inbound(ctx, san, connection, inbound);
        }
        self.tick(ctx);
        self.turn(ctx, Some(san));
    }

    fn tick(&mut self, ctx: &Context) {
        let instant = ctx.clock.instant(ctx.now);
        if let Some(initiator) = &mut self.initiator {
            initiator.tick(instant);
        }
    }

    /// Its clocks are due.
    pub(crate) fn ring(&mut self, ctx: &mut Context, san: &San, number: u64) {
        if number != self.ticks {
            return;
        }
        self.tick_at = None;
        if self.is_awake() {
            self.tick(ctx);
            self.turn(ctx, Some(san));
        }
    }

    /// Its caller does the next thing.
    pub(crate) fn think(
        &mut self,
        ctx: &mut Context,
        san: &San,
        plan: &Plan,
        boot: u32,
        healing: bool,
    ) {
        if boot != self.boot || self.initiator.is_none() {
            return;
        }
        let host = self.index;
        let pause = 1 + ctx.within(plan.pause);
        ctx.agenda
            .at(ctx.now.after(pause), Event::Think { host, boot });
        if self.frozen.is_some() {
            return;
        }
        self.caller.look_after(ctx, boot);
        if !plan.scripted || healing {
            self.caller.think(ctx, plan, boot, healing);
        }
        self.ask(ctx, Some(san));
    }

    /// Hands over what the caller wants.
    pub(crate) fn ask(&mut self, ctx: &mut Context, san: Option<&San>) {
        let instant = ctx.clock.instant(ctx.now);
        while let Some((ticket, request)) = self.caller.wants.pop_front() {
            let Some(initiator) = &mut self.initiator else {
                return;
            };
            let kind = ctx.checker.kind(ticket);
            ctx.trace.line(ctx.now, || {
                let what = kind.map_or_else(String::new, |kind| kind.to_string());
                format!(
                    "h{} submit #{ticket} {what} e{}",
                    self.index, self.caller.epoch
                )
            });
            initiator.submit(instant, ticket, request);
            if let Some((how, micros)) = self.freezes_next
                && kind.is_some_and(|kind| kind.writes().is_some())
            {
                self.freeze(ctx, how, micros);
                return;
            }
        }
        self.turn(ctx, san);
    }

    /// Something for the process; it waits while that stands still.
    pub(crate) fn inbound(
        &mut self,
        ctx: &mut Context,
        san: &San,
        connection: u32,
        inbound: Inbound,
    ) {
        if self.frozen.is_some() {
            self.inbox.push_back((connection, inbound));
            return;
        }
        let Some(link) = self.links.get(&connection).copied() else {
            return;
        };
        let instant = ctx.clock.instant(ctx.now);
        let (Some(initiator), Some(socket)) = (&mut self.initiator, self.sockets.get_mut(&link))
        else {
            return;
        };
        match inbound {
            Inbound::Connected => {
                socket.connected = true;
                let mut entropy = [0; 32];
                ctx.rng.fill(&mut entropy);
                initiator.connected(instant, link, entropy);
            }
            Inbound::Data(bytes) => {
                ctx.trace
                    .line(ctx.now, || format!("c{connection} arrive {}", bytes.len()));
                initiator.received(instant, link, &bytes);
            }
            Inbound::Closed(why) => {
                ctx.trace
                    .line(ctx.now, || format!("c{connection} gone {why}"));
                self.sockets.remove(&link);
                self.links.remove(&connection);
                initiator.closed(instant, link, why);
            }
            Inbound::Room => {
                let rest = std::mem::take(&mut socket.rest);
                let taken = ctx.send((connection, HOST), &rest);
                socket.rest = rest[taken..].to_vec();
            }
        }
        self.turn(ctx, Some(san));
    }

    /// Does what the initiator wants done, and sends what it has to send.
    fn turn(&mut self, ctx: &mut Context, san: Option<&San>) {
        let mut asks = false;
        while let Some(action) = self.initiator.as_mut().and_then(|it| it.next_action()) {
            match action {
                Action::Connect { link, portal } => {
                    let connection =
                        ctx.network
                            .connect(ctx.now, self.index, portal, &mut ctx.agenda);
                    ctx.trace.line(ctx.now, || {
                        let (host, path) = (self.index, link.path);
                        format!("c{connection} knock h{host} path{path} p{portal}")
                    });
                    let socket = Socket {
                        connection,
                        connected: false,
                        rest: Vec::new(),
                    };
                    self.sockets.insert(link, socket);
                    self.links.insert(connection, link);
                }
                Action::Close { link, abrupt } => {
                    if let Some(mut socket) = self.sockets.remove(&link) {
                        self.links.remove(&socket.connection);
                        if !abrupt {
                            // What it has still to say goes out first, where there is room.
                            let last = self.initiator.as_mut().map(|it| it.take_output(link));
                            socket.rest.extend(last.unwrap_or_default());
                            ctx.send((socket.connection, HOST), &socket.rest);
                        }
                        ctx.close((socket.connection, HOST), abrupt);
                    }
                }
                Action::Complete {
                    ticket,
                    end,
                    answer,
                } => {
                    ctx.trace
                        .line(ctx.now, || format!("h{} end #{ticket} {end}", self.index));
                    let stable = |lba| san.map_or(0, |san| san.disk.stable_number(lba));
                    ctx.checker.end(ctx.now, ticket, end, &answer.data, stable);
                    self.caller.told(ctx, self.boot, ticket, end, &answer);
                    asks |= !self.caller.wants.is_empty();
                }
                Action::Note(note) => {
                    ctx.trace
                        .line(ctx.now, || format!("h{} note {note}", self.index));
                }
            }
        }
        if asks {
            return self.ask(ctx, san);
        }
        self.send(ctx);
        self.schedule(ctx);
    }

    fn send(&mut self, ctx: &mut Context) {
        let Some(initiator) = &mut self.initiator else {
            return;
        };
        for (link, socket) in &mut self.sockets {
            if !socket.connected || !socket.rest.is_empty() {
                continue;
            }
            let bytes = initiator.take_output(*link);
            if bytes.is_empty() {
                continue;
            }
            let taken = ctx.send((socket.connection, HOST), &bytes);
            socket.rest = bytes[taken..].to_vec();
        }
    }

    fn schedule(&mut self, ctx: &mut Context) {
        let due = self.initiator.as_ref().and_then(|it| it.due());
        let Some(due) = due.map(|due| ctx.clock.time(due)) else {
            return;
        };
        let due = due.max(ctx.now.after(1));
        if self.tick_at.is_some_and(|at| at <= due) {
            return;
        }
        self.ticks += 1;
        self.tick_at = Some(due);
        let tick = Event::HostTick {
            host: self.index,
            number: self.ticks,
        };
        ctx.agenda.at(due, tick);
    }
}
