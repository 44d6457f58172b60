//! Trouble, of kinds that the seed draws: each run has some of them, often one alone.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use cluster::command::Command;
use cluster::model::{NodeWish, Wish};
use tokio::time::sleep;

use super::chance::Who;
use super::founding::ROLES;
use super::{Site, node_of, now};
use crate::host::Freeze;

/// How often what happens, of all that does; zero: never in this run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Odds {
    /// Messages from one host to another are lost.
    pub cut: u32,
    /// A host neither hears the others nor is heard.
    pub part: u32,
    /// Messages take longer.
    pub slow: u32,
    /// A node loses its way to the SAN.
    pub storage: u32,
    /// A node stands still, and goes on.
    pub freeze: u32,
    /// A service is killed, and started again.
    pub kill: u32,
    /// A host loses its power, and comes back.
    pub power: u32,
    /// All hosts do at once.
    pub blackout: u32,
    /// The SAN's service is killed, with the witness in it, and started again.
    pub san: u32,
    /// An administrator moves, stops and starts roles, and drains nodes.
    pub administer: u32,
    /// Starts, looks and stops fail now and then.
    pub failures: bool,
}

impl Odds {
    pub(super) fn draw(rng: &mut fastrand::Rng) -> Self {
        let mut some = |most: u32| if rng.bool() { rng.u32(1..=most) } else { 0 };
        Self {
            cut: some(30),
            part: some(30),
            slow: some(10),
            storage: some(15),
            freeze: some(30),
            kill: some(20),
            power: some(20),
            blackout: some(3),
            san: some(10),
            administer: some(30),
            failures: rng.bool(),
        }
    }

    const fn sum(&self) -> u32 {
        self.cut
            + self.part
            + self.slow
            + self.storage
            + self.freeze
            + self.kill
            + self.power
            + self.blackout
            + self.san
            + self.administer
    }
}

impl Site {
    fn dice(&self, most: u64) -> u64 {
        self.chance.within(Who::Faults, most)
    }

    fn any(&self, hosts: usize) -> usize {
        usize::try_from(self.dice(hosts as u64 - 1)).unwrap_or_default()
    }

    /// Milliseconds that a trouble lasts: short ones are as telling as long ones.
    fn lasts(&self) -> u64 {
        let most = 12_000 >> self.dice(4);
        50 + self.dice(most)
    }

    /// Undoes a trouble after so many milliseconds.
    fn later(self: &Arc<Self>, millis: u64, work: impl Future<Output = ()> + Send + 'static) {
        let pause = sleep(Duration::from_millis(millis));
        tokio::spawn(async move {
            pause.await;
            work.await;
        });
    }

    /// The next trouble.
    pub(super) async fn trouble(self: &Arc<Self>) {
        let odds = self.plan.odds;
        let Some(most) = odds.sum().checked_sub(1) else {
            return;
        };
        let mut chance = u32::try_from(self.dice(most.into())).unwrap_or_default();
        let mut is = |weight: u32| {
            let hit = chance < weight;
            chance = chance.saturating_sub(weight);
            hit
        };
        if is(odds.cut) {
            self.cut();
        } else if is(odds.part) {
            self.part();
        } else if is(odds.slow) {
            self.wires.slow(1000 * self.dice(400));
            let site = Arc::clone(self);
            self.later(self.lasts(), async move { site.wires.slow(0) });
        } else if is(odds.storage) {
            let (host, millis) = (self.any(self.plan.nodes), self.lasts());
            self.trace(|| format!("host {host} loses the SAN for {millis} ms"));
            self.disks.part(host, 1000 * millis);
        } else if is(odds.freeze) {
            self.freeze();
        } else if is(odds.kill) {
            let host = self.any(self.plan.nodes);
            self.restart(host, false, self.dice(1000)).await;
        } else if is(odds.power) {
            let host = self.any(self.machines.len());
            self.restart(host, true, self.lasts()).await;
        } else if is(odds.blackout) {
            for host in 0..self.machines.len() {
                self.restart(host, true, self.lasts()).await;
            }
        } else if is(odds.san) {
            self.disks.kill_san();
            self.restart(self.plan.nodes, false, self.lasts()).await;
        } else {
            self.administer().await;
        }
    }

    fn cut(self: &Arc<Self>) {
        let (from, to) = (self.any(self.machines.len()), self.any(self.machines.len()));
        let millis = self.lasts();
        self.trace(|| format!("host {to} does not hear {from} for {millis} ms"));
        self.wires.cut(from, to);
        let site = Arc::clone(self);
        self.later(millis, async move { site.wires.mend(from, to) });
    }

    fn part(self: &Arc<Self>) {
        let (host, millis) = (self.any(self.machines.len()), self.lasts());
        self.trace(|| format!("host {host} is cut off for {millis} ms"));
        let keeps_array = self.plan.disk_witness && self.dice(1) == 0;
        let others: Vec<usize> = (0..self.machines.len() - usize::from(keeps_array))
            .filter(|other| *other != host)
            .collect();
        for other in &others {
            self.wires.cut(host, *other);
            self.wires.cut(*other, host);
        }
        let site = Arc::clone(self);
        self.later(millis, async move {
            for other in others {
                site.wires.mend(host, other);
                site.wires.mend(other, host);
            }
        });
    }

    fn freeze(self: &Arc<Self>) {
        let (host, millis) = (self.any(self.plan.nodes), self.lasts());
        if self.machines[host].pause.is_still() {
            return;
        }
        let how = match self.dice(1) {
            0 => Freeze::Process,
            _ => Freeze::Machine,
        };
        self.trace(|| format!("host {host} stands still for {millis} ms"));
        self.disks.freeze(host, how, 1000 * millis);
        self.machines[host].pause.set(true);
        let site = Arc::clone(self);
        self.later(millis, async move { site.thaw(host) });
    }

    /// A host goes on.
    pub(super) fn thaw(&self, host: usize) {
        let machine = &self.machines[host];
        if machine.pause.is_still() {
            self.trace(|| format!("host {host} goes on"));
            *machine.thawed.lock() = Some(now());
            machine.pause.set(false);
        }
    }

    async fn restart(self: &Arc<Self>, host: usize, power: bool, millis: u64) {
        self.kill(host, power).await;
        let site = Arc::clone(self);
        self.later(millis, async move { site.start(host).await });
    }

    /// A random change of maintenance mode, of a stopped resource or of the whole cluster.
    fn maintenance_command(&self, name: String) -> Command {
        let enabled = self.dice(2) == 0;
        let wish = if enabled { Wish::Offline } else { Wish::Online };
        match self.dice(4) {
            0 => Command::WishCluster { wish },
            1 => Command::WishResource {
                name,
                resource: "address".to_owned(),
                wish,
            },
            scope => Command::SetMaintenance {
                role: (scope == 2).then_some(name),
                enabled,
            },
        }
    }

    /// Somebody asks any node for something.
    async fn administer(self: &Arc<Self>) {
        let name = ROLES[self.any(ROLES.len())].to_owned();
        let node = node_of(self.any(self.plan.nodes));
        let command = match self.dice(10) {
            0..=2 => Command::Move {
                name,
                to: None,
                post_copy: false,
            },
            3 => Command::WishRole {
                name,
                wish: Wish::Offline,
            },
            4 | 5 => Command::WishRole {
                name,
                wish: Wish::Online,
            },
            6 => Command::WishNode {
                node,
                wish: NodeWish::Drained,
            },
            7..=9 => self.maintenance_command(name),
            _ => Command::WishNode {
                node,
                wish: NodeWish::Active,
            },
        };
        let asked = self.machines[self.any(self.plan.nodes)].service();
        if let Some(service) = asked {
            let site = Arc::clone(self);
            self.later(
                0,
                async move { drop(site.ask(&service.voter, command).await) },
            );
        }
    }
}
