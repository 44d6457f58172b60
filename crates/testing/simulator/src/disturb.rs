//! What goes wrong in a run, by chance.

use crate::agenda::Event;
use crate::host::Freeze;
use crate::limits::{MILLISECOND, SECOND};
use crate::network::{HOST, TARGET};
use crate::world::World;

/// How often, and what.
type Choice = (u32, fn(&mut World));

impl World {
    /// Enters the first disturbance.
    pub(crate) fn begin(&mut self) {
        let first = self.ctx.rng.u64(SECOND..=3 * SECOND);
        self.ctx
            .agenda
            .at(self.ctx.now.after(first), Event::Disturb);
    }

    fn lasts(&mut self) -> u64 {
        // Short ones are as telling as long ones.
        let most = self.plan.lasts >> self.ctx.rng.u32(0..6);
        50 * MILLISECOND + self.ctx.within(most)
    }

    fn any_host(&mut self) -> usize {
        self.ctx.rng.usize(0..self.hosts.len())
    }

    /// The next disturbance, and when the one after it comes.
    pub(crate) fn disturb(&mut self) {
        if self.healing {
            return;
        }
        let pause = 10 * MILLISECOND + self.ctx.within(self.plan.calm);
        self.ctx
            .agenda
            .at(self.ctx.now.after(pause), Event::Disturb);
        let odds = self.plan.odds;
        let choices: [Choice; 13] = [
            (odds.cut, Self::cut_route),
            (odds.portal, Self::cut_portal),
            (odds.partition, Self::partition),
            (odds.hold, Self::hold),
            (odds.reset, Self::reset),
            (odds.freeze, Self::freeze),
            (odds.kill, |world| world.kill_host(false)),
            (odds.power, |world| world.kill_host(true)),
            (odds.target_kill, |world| world.kill_target(false)),
            (odds.target_power, |world| world.kill_target(true)),
            (odds.stall, Self::stall),
            (odds.take, |world| world.take(false)),
            (odds.take_frozen, |world| world.take(true)),
        ];
        let sum: u32 = choices.iter().map(|(weight, _)| weight).sum();
        if sum == 0 {
            return;
        }
        let mut chance = self.ctx.rng.u32(0..sum);
        for (weight, act) in choices {
            if chance < weight {
                return act(self);
            }
            chance -= weight;
        }
    }

    /// Cuts a route until it heals by itself.
    pub(crate) fn cut(&mut self, (host, portal): (usize, usize), which: [bool; 2], micros: u64) {
        let ctx = &mut self.ctx;
        ctx.trace.line(ctx.now, || {
            format!("net cut h{host} p{portal} {which:?} {micros}")
        });
        let route = ctx.network.route(host, portal);
        route.cuts += 1;
        route.cut[HOST] |= which[HOST];
        route.cut[TARGET] |= which[TARGET];
        ctx.agenda
            .at(ctx.now.after(micros), Event::Heal { host, portal });
    }

    fn directions(&mut self) -> [bool; 2] {
        match self.ctx.rng.u32(0..4) {
            0 => [true, false],
            1 => [false, true],
            _ => [true, true],
        }
    }

    fn cut_route(&mut self) {
        let (hosts, portals) = self.ctx.network.size();
        let route = (self.ctx.rng.usize(0..hosts), self.ctx.rng.usize(0..portals));
        let (which, micros) = (self.directions(), self.lasts());
        self.cut(route, which, micros);
    }

    fn cut_portal(&mut self) {
        let (hosts, portals) = self.ctx.network.size();
        let portal = self.ctx.rng.usize(0..portals);
        let (which, micros) = (self.directions(), self.lasts());
        for host in 0..hosts {
            self.cut((host, portal), which, micros);
        }
    }

    fn partition(&mut self) {
        let (hosts, portals) = self.ctx.network.size();
        let host = self.ctx.rng.usize(0..hosts);
        let (which, micros) = (self.directions(), self.lasts());
        for portal in 0..portals {
            self.cut((host, portal), which, micros);
        }
    }

    fn hold(&mut self) {
        let (hosts, portals) = self.ctx.network.size();
        let (host, portal) = (self.ctx.rng.usize(0..hosts), self.ctx.rng.usize(0..portals));
        let side = self.ctx.rng.usize(0..2);
        let micros = self.lasts();
        let ctx = &mut self.ctx;
        ctx.trace.line(ctx.now, || {
            format!("net hold h{host} p{portal} {side} {micros}")
        });
        let until = ctx.now.after(micros);
        let held = &mut ctx.network.route(host, portal).held[side];
        *held = until.max(*held);
    }

    fn reset(&mut self) {
        let connections = self.ctx.network.connections();
        if connections.is_empty() {
            return;
        }
        let connection = connections[self.ctx.rng.usize(0..connections.len())];
        let ctx = &mut self.ctx;
        ctx.trace
            .line(ctx.now, || format!("net reset c{connection}"));
        let mut news = Vec::new();
        ctx.network.reset(connection, &mut news);
        self.spread(news);
    }

    fn manner(&mut self) -> Freeze {
        if self.ctx.rng.bool() {
            Freeze::Process
        } else {
            Freeze::Machine
        }
    }

    fn freeze(&mut self) {
        let (host, how, micros) = (self.any_host(), self.manner(), self.lasts());
        if self.ctx.rng.bool() {
            self.hosts[host].freeze(&mut self.ctx, how, micros);
        } else if self.hosts[host].is_awake() {
            self.hosts[host].freezes_next = Some((how, micros));
        }
    }

    fn kill_host(&mut self, power: bool) {
        let (host, micros) = (self.any_host(), self.lasts());
        if self.hosts[host].is_up() {
            self.hosts[host].kill(&mut self.ctx, power);
            let at = self.ctx.now.after(micros);
            self.ctx.agenda.at(at, Event::HostStart { host });
        }
    }

    pub(crate) fn kill_target(&mut self, power: bool) {
        let micros = self.lasts();
        if self.san.is_up() {
            if power {
                self.san.power_cut(&mut self.ctx);
            } else {
                self.san.kill(&mut self.ctx);
            }
            let at = self.ctx.now.after(micros);
            self.ctx.agenda.at(at, Event::TargetStart);
        }
    }

    fn stall(&mut self) {
        // Up to half a minute: past what the target waits.
        let micros = self.lasts().min(30 * SECOND);
        let until = self.ctx.now.after(micros);
        let ctx = &mut self.ctx;
        ctx.trace.line(ctx.now, || format!("disk stall {micros}"));
        self.san.disk.stalled_until = until;
    }

    fn take(&mut self, freezes: bool) {
        let holder = self.hosts.iter().position(|it| it.caller.is_holder());
        let taker = self.any_host();
        if Some(taker) == holder || !self.hosts[taker].is_awake() {
            return;
        }
        if freezes && let Some(holder) = holder {
            let (how, micros) = (self.manner(), self.lasts() + SECOND);
            if self.hosts[holder].is_awake() {
                self.hosts[holder].freezes_next = Some((how, micros));
            }
        }
        self.acquire(taker);
    }

    /// A host begins to take the disk over.
    pub(crate) fn acquire(&mut self, host: usize) {
        let boot = self.hosts[host].boot;
        self.ctx
            .trace
            .line(self.ctx.now, || format!("h{host} takes"));
        self.hosts[host].caller.acquire(&mut self.ctx, boot);
    }

    /// Everything is well again.
    pub(crate) fn heal_all(&mut self) {
        self.healing = true;
        self.plan.scripted = false;
        let (hosts, portals) = self.ctx.network.size();
        self.ctx.trace.line(self.ctx.now, || "run heals".to_owned());
        for host in 0..hosts {
            for portal in 0..portals {
                let route = self.ctx.network.route(host, portal);
                route.cuts = 0;
                route.held = [self.ctx.now; 2];
                self.heal(host, portal);
            }
        }
        self.san.disk.stalled_until = self.ctx.now;
        self.san.start(&mut self.ctx);
        for host in 0..hosts {
            self.hosts[host].freezes_next = None;
            self.hosts[host].thaw(&mut self.ctx, &self.san);
            self.hosts[host].start(&mut self.ctx, &self.plan);
            self.hosts[host].caller.heal();
        }
    }
}
