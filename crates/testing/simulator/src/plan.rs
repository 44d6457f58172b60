//! What a run is like: everything is drawn from its seed, and which disturbances there are at all,
//! too, so that each of them is also seen without the others (swarm testing).

use std::time::{Duration, Instant};

use iscsi::target::Config;

use crate::disk;
use crate::initiators::{self, plain, real};
use crate::limits::{MILLISECOND, SECOND};
use crate::network;
use crate::operation::Initiator;
use crate::san;

/// Who may write what.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Sharing {
    /// Each host has blocks of its own, and all raise the counters. Nobody reserves.
    Own,
    /// One host at a time writes everything; it takes the disk over from the one before.
    Exclusive,
    /// As before, but a cluster says who has it, and counts its owners ([`crate::site`]).
    Cluster,
}

/// Which initiator the hosts have.
#[derive(Clone, Debug)]
pub enum Subject {
    /// `initiator::core`.
    Real,
    /// The simulation's own, with a rule left out or none.
    Plain(Option<plain::Flaw>),
}

/// How often what happens, of a thousand disturbances; zero: never in this run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Odds {
    /// A route is cut, in one direction or both.
    pub cut: u32,
    /// All routes to a portal are.
    pub portal: u32,
    /// All routes of a host are.
    pub partition: u32,
    /// Packets of a route stand in a queue for a while.
    pub hold: u32,
    /// A connection is reset.
    pub reset: u32,
    /// A host freezes.
    pub freeze: u32,
    /// A host's process is killed.
    pub kill: u32,
    /// A host loses its power.
    pub power: u32,
    /// The target's process is killed.
    pub target_kill: u32,
    /// The target's machine loses its power.
    pub target_power: u32,
    /// The disk does nothing for a while.
    pub stall: u32,
    /// A host takes the disk over.
    pub take: u32,
    /// A host takes the disk over from one that freezes with writes queued.
    pub take_frozen: u32,
}

/// A run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Where all chance comes from.
    pub seed: u64,
    /// Hosts.
    pub hosts: usize,
    /// Who may write what.
    pub sharing: Sharing,
    /// What the hosts have.
    pub subject: Subject,
    /// The target.
    pub target: san::Nature,
    /// The disk.
    pub disk: disk::Nature,
    /// The network.
    pub network: network::Nature,
    /// Blocks at the end of the disk that are counters.
    pub counters: u64,
    /// Operations under way of one host.
    pub depth: usize,
    /// Operations asked for at once.
    pub burst: usize,
    /// Blocks of a write at most.
    pub blocks_max: u64,
    /// Of a hundred operations, so many are flushes.
    pub flushes: u32,
    /// Longest pause of a caller.
    pub pause: u64,
    /// Length of the safety phase.
    pub time: u64,
    /// Longest time between two disturbances.
    pub calm: u64,
    /// Longest time that a disturbance lasts.
    pub lasts: u64,
    /// What disturbs.
    pub odds: Odds,
    /// How long a caller waits for an answer.
    pub patience: Option<u64>,
    /// Whether registrations survive a restart of the target.
    pub persists: bool,
    /// Whether keys are taken away by PREEMPT AND ABORT; else by PREEMPT, which our target answers only
    /// when what was allowed before has ended, too.
    pub aborts: bool,
    /// Whether a unit may be reset to prove what was left behind dead.
    pub resets: bool,
    /// Callers do nothing by themselves: a scenario says what they do.
    pub scripted: bool,
}

impl Plan {
    /// The run of a seed.
    #[must_use]
    pub fn new(seed: u64, subject: Subject) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed);
        let sharing = if rng.bool() {
            Sharing::Exclusive
        } else {
            Sharing::Own
        };
        let portals = match subject {
            Subject::Real => rng.usize(1..=3),
            Subject::Plain(_) => rng.usize(2..=3),
        };
        let volatile = rng.bool();
        let blocks = rng.u64(24..=96);
        let slow = rng.u32(0..4) == 0;
        let latency = rng.u64(200..=20 * MILLISECOND);
        Self {
            seed,
            hosts: rng.usize(2..=3),
            sharing,
            target: san::Nature {
                groups: groups(seed, portals, &subject),
                blocks,
                volatile,
                config: engine(&mut rng),
                control: rng.u64(1..=5 * MILLISECOND),
                gate: false,
                flaw: None,
            },
            disk: disk::Nature {
                latency,
                stalls: if slow { rng.u32(0..40) } else { 0 },
                stall: rng.u64(SECOND..=9 * SECOND),
            },
            network: network::Nature {
                jitter: rng.u64(10..=3 * MILLISECOND),
                send_buffer: 1 << rng.u32(10..=18),
                pieces: if rng.bool() { rng.u32(0..500) } else { 0 },
            },
            counters: rng.u64(1..=3),
            depth: 1 << rng.u32(0..=4),
            burst: rng.usize(1..=4),
            blocks_max: rng.u64(1..=8),
            flushes: rng.u32(0..=10),
            pause: rng.u64(20 * MILLISECOND..=400 * MILLISECOND),
            time: rng.u64(10 * SECOND..=50 * SECOND),
            calm: rng.u64(500 * MILLISECOND..=8 * SECOND),
            lasts: rng.u64(SECOND..=25 * SECOND),
            odds: odds(&mut rng, sharing, volatile),
            patience: rng.bool().then(|| rng.u64(2 * SECOND..=60 * SECOND)),
            persists: rng.u32(0..4) > 0,
            resets: rng.bool(),
            aborts: rng.u32(0..4) > 0,
            scripted: false,
            subject,
        }
    }

    /// A counter's block.
    #[must_use]
    pub const fn counter(&self, chance: u64) -> u64 {
        self.target.blocks - 1 - chance % self.counters
    }

    /// Blocks that a host writes: the first, and the one behind the last.
    #[must_use]
    pub const fn span(&self, host: usize) -> (u64, u64) {
        let all = self.target.blocks - self.counters;
        match self.sharing {
            Sharing::Exclusive | Sharing::Cluster => (0, all),
            Sharing::Own => {
                let share = all / self.hosts as u64;
                let first = share * host as u64;
                (first, first + share)
            }
        }
    }

    /// An initiator of a host.
    pub(crate) fn initiator(
        &self,
        host: usize,
        predecessor: bool,
        now: Instant,
    ) -> Box<dyn Initiator> {
        let setup = initiators::Setup {
            host,
            portals: self.target.groups.len(),
            patience: self.patience.map(Duration::from_micros),
            depth: self.depth,
            persists: self.persists,
            resets: self.resets,
            aborts: self.aborts,
            predecessor,
        };
        match &self.subject {
            Subject::Real => Box::new(real::Real::new(&setup, now)),
            Subject::Plain(flaw) => Box::new(plain::Plain::new(&setup, *flaw, now)),
        }
    }
}

/// One portal group; in a quarter of the runs with several portals, two. The plain initiator knows
/// only one: a login to another group proves nothing of the session that it had.
fn groups(seed: u64, portals: usize, subject: &Subject) -> Vec<u16> {
    let mut rng = fastrand::Rng::with_seed(seed ^ 0x6709_5000);
    let two = matches!(subject, Subject::Real) && rng.u32(0..4) == 0;
    let group = |portal: usize| if two && portal > 0 { rng.u16(1..=2) } else { 1 };
    (0..portals).map(group).collect()
}

/// Offers that make data go all the ways it can.
fn engine(rng: &mut fastrand::Rng) -> Config {
    let mut config = Config {
        command_window: 1 << rng.u32(1..=6),
        nop_interval: Duration::from_secs(10),
        nop_timeout: Duration::from_secs(20),
        ..Config::default()
    };
    let offer = &mut config.offer;
    offer.initial_r2t = rng.bool();
    offer.immediate_data = rng.bool();
    if rng.bool() {
        offer.max_recv_data_segment_length = 512;
        offer.first_burst_length = 1024;
        offer.max_burst_length = 1024;
        offer.max_outstanding_r2t = rng.u16(1..=2);
    }
    config
}

fn odds(rng: &mut fastrand::Rng, sharing: Sharing, volatile: bool) -> Odds {
    let mut some = |most: u32| if rng.bool() { rng.u32(0..=most) } else { 0 };
    let exclusive = sharing == Sharing::Exclusive;
    Odds {
        cut: some(100),
        portal: some(60),
        partition: some(30),
        hold: some(100),
        reset: some(60),
        freeze: some(60),
        kill: some(30),
        power: some(15),
        target_kill: some(30),
        target_power: if volatile { some(20) } else { 0 },
        stall: some(40),
        take: if exclusive { 40 + some(80) } else { 0 },
        take_frozen: if exclusive { some(80) } else { 0 },
    }
}
