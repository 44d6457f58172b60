//! Everything together: the events of a run, one after the other.

use crate::agenda::{Agenda, Event};
use crate::checker::{Checker, Violation};
use crate::clock::{Clock, Time};
use crate::content::Content;
use crate::disk::{Disk, Landing};
use crate::host::Host;
use crate::limits::{EVENTS_MAX, EVENTS_PER_INSTANT_MAX};
use crate::network::{HOST, Network, News};
use crate::plan::{Plan, Sharing};
use crate::san::San;
use crate::trace::{Mode, Trace};

/// What everybody in a run shares.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) now: Time,
    pub(crate) clock: Clock,
    pub(crate) rng: fastrand::Rng,
    pub(crate) agenda: Agenda,
    pub(crate) network: Network,
    pub(crate) checker: Checker,
    pub(crate) trace: Trace,
}

impl Context {
    /// Gives bytes to a side's kernel; how many it took.
    pub(crate) fn send(&mut self, end: (u32, usize), bytes: &[u8]) -> usize {
        let taken = self
            .network
            .send(self.now, end, bytes, &mut self.agenda, &mut self.rng);
        self.trace.line(self.now, || {
            let way = if end.1 == HOST { '>' } else { '<' };
            format!("c{} {way} {taken}", end.0)
        });
        taken
    }

    /// Closes a side of a connection.
    pub(crate) fn close(&mut self, end: (u32, usize), abrupt: bool) {
        self.trace.line(self.now, || {
            let way = if end.1 == HOST { '>' } else { '<' };
            format!("c{} {} {way}", end.0, if abrupt { "rst" } else { "fin" })
        });
        self.network
            .close(self.now, end, abrupt, &mut self.agenda, &mut self.rng);
    }

    /// A block has new contents.
    pub(crate) fn landed(&mut self, landing: Landing, block: &[u8]) {
        self.trace.line(self.now, || {
            let what = if landing.reverted { "revert" } else { "land" };
            let content = Content::of(block);
            let by = content.operation();
            format!(
                "disk {what} {}=#{} n{}",
                landing.lba,
                by.map_or_else(|| "?".to_owned(), |by| by.to_string()),
                landing.number
            )
        });
        self.checker.landed(self.now, landing, block);
    }

    /// Uniform between zero and `most`.
    pub(crate) fn within(&mut self, most: u64) -> u64 {
        self.rng.u64(0..=most)
    }
}

/// A run.
#[derive(Debug)]
pub struct World {
    pub(crate) ctx: Context,
    pub(crate) san: San,
    pub(crate) hosts: Vec<Host>,
    pub(crate) plan: Plan,
    /// No disturbance any more; what is outstanding has to end.
    pub(crate) healing: bool,
    events: u64,
    at_once: u32,
}

impl World {
    /// The world of a plan, before its first event.
    #[must_use]
    pub fn new(plan: Plan, mode: Mode) -> Self {
        let mut rng = fastrand::Rng::with_seed(plan.seed ^ 0x5a4c_7ab1_0000_0001);
        let portals = plan.target.groups.len();
        let network = Network::new(plan.hosts, portals, plan.network.clone(), &mut rng);
        let blocks = usize::try_from(plan.target.blocks).unwrap_or(0);
        let disk = Disk::new(blocks, plan.disk.clone());
        let mut ctx = Context {
            now: Time::default(),
            clock: Clock::new(),
            rng,
            agenda: Agenda::default(),
            network,
            checker: Checker::new(plan.hosts, blocks),
            trace: Trace::new(mode),
        };
        let san = San::new(plan.target.clone(), disk, &mut ctx);
        let hosts = (0..plan.hosts)
            .map(|index| Host::new(index, &plan))
            .collect();
        let mut world = Self {
            ctx,
            san,
            hosts,
            plan,
            healing: false,
            events: 0,
            at_once: 0,
        };
        if world.plan.sharing == Sharing::Cluster {
            world.ctx.checker.newest = Some(0);
        }
        for host in 0..world.hosts.len() {
            world.hosts[host].start(&mut world.ctx, &world.plan);
        }
        world
    }

    /// Now.
    #[must_use]
    pub const fn now(&self) -> Time {
        self.ctx.now
    }

    /// The first thing found wrong.
    #[must_use]
    pub const fn found(&self) -> Option<&Violation> {
        self.ctx.checker.found()
    }

    /// The trace.
    #[must_use]
    pub const fn trace(&self) -> &Trace {
        &self.ctx.trace
    }

    /// What happened so far.
    #[must_use]
    pub const fn counts(&self) -> crate::checker::Counts {
        self.ctx.checker.counts
    }

    /// Runs until a moment, or until something is found wrong. Whether all is well.
    pub fn run_until(&mut self, until: Time) -> bool {
        while self.found().is_none() {
            let Some((time, event)) = self.ctx.agenda.next(until) else {
                self.ctx.now = self.ctx.now.max(until);
                return true;
            };
            self.count(time);
            self.ctx.now = time;
            self.happen(event);
            self.san.audit(&mut self.ctx);
        }
        false
    }

    fn count(&mut self, time: Time) {
        self.events += 1;
        self.at_once = if time == self.ctx.now {
            self.at_once + 1
        } else {
            0
        };
        if self.events > EVENTS_MAX {
            self.ctx.checker.report(Violation::Loop {
                what: "too many events".to_owned(),
            });
        }
        if self.at_once > EVENTS_PER_INSTANT_MAX {
            self.ctx.checker.report(Violation::Loop {
                what: format!("time stands still at {time}"),
            });
        }
    }

    fn happen(&mut self, event: Event) {
        let mut news = Vec::new();
        let ctx = &mut self.ctx;
        match event {
            Event::Deliver { connection, from } => {
                ctx.network
                    .deliver(ctx.now, (connection, from), &mut ctx.agenda, &mut news);
            }
            Event::Knock { connection, tries } => {
                ctx.network
                    .knock(ctx.now, connection, tries, &mut ctx.agenda, &mut news);
            }
            Event::Land { operation } => self.san.disk_event(ctx, operation, false),
            Event::DiskDone { operation } => self.san.disk_event(ctx, operation, true),
            Event::Target { boot, timer } => self.san.ring(ctx, boot, timer),
            Event::TargetStart => self.san.start(ctx),
            Event::HostTick { host, number } => {
                self.hosts[host].ring(ctx, &self.san, number);
            }
            Event::Think { host, boot } => {
                let healing = self.healing;
                self.hosts[host].think(ctx, &self.san, &self.plan, boot, healing);
            }
            Event::Thaw { host } => self.hosts[host].thaw(ctx, &self.san),
            Event::HostStart { host } => self.hosts[host].start(ctx, &self.plan),
            Event::Attach { host, boot } => {
                self.hosts[host].attach(ctx, &self.plan, boot);
            }
            Event::Heal { host, portal } => self.heal(host, portal),
            Event::Disturb => self.disturb(),
            Event::Plan(_) => {}
        }
        self.spread(news);
    }

    /// Tells both sides what the network did.
    pub(crate) fn spread(&mut self, news: Vec<News>) {
        for news in news {
            let ctx = &mut self.ctx;
            match news {
                News::Accepted { connection, portal } => {
                    ctx.trace
                        .line(ctx.now, || format!("c{connection} open p{portal}"));
                    self.san.accepted(ctx, connection, portal);
                }
                News::Connected { connection } => self.hand_over(connection, Inbound::Connected),
                News::Data {
                    connection,
                    side: HOST,
                    bytes,
                } => self.hand_over(connection, Inbound::Data(bytes)),
                News::Data {
                    connection, bytes, ..
                } => self.san.received(ctx, connection, &bytes),
                News::Closed {
                    connection,
                    side: HOST,
                    why,
                } => self.hand_over(connection, Inbound::Closed(why)),
                News::Closed { connection, .. } => self.san.closed(ctx, connection),
                News::Room {
                    connection,
                    side: HOST,
                } => self.hand_over(connection, Inbound::Room),
                News::Room { .. } => {}
            }
        }
    }

    fn hand_over(&mut self, connection: u32, inbound: Inbound) {
        // A connection knows its host for as long as it exists, and the host after that.
        let host = self.hosts.iter().position(|it| it.has(connection));
        if let Some(host) = host {
            self.hosts[host].inbound(&mut self.ctx, &self.san, connection, inbound);
        }
    }

    /// A route is whole again.
    pub(crate) fn heal(&mut self, host: usize, portal: usize) {
        let ctx = &mut self.ctx;
        let route = ctx.network.route(host, portal);
        if route.cuts > 1 {
            route.cuts -= 1;
            return;
        }
        route.cuts = 0;
        route.cut = [false, false];
        ctx.trace
            .line(ctx.now, || format!("net heal h{host} p{portal}"));
        ctx.network
            .healed(ctx.now, (host, portal), &mut ctx.agenda, &mut ctx.rng);
    }
}

/// What a host's kernel has for its process.
#[derive(Debug)]
pub(crate) enum Inbound {
    Connected,
    Data(Vec<u8>),
    Closed(&'static str),
    Room,
}
