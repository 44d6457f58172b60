//! The SAN: the real engines (`iscsi::target`, `scsi`) under a single-threaded glue that keeps the
//! rules of the service.
//!
//! The glue is the simulation's own, written after crate `target`: every check that leads to the
//! disk happens in the turn that starts the operation; a change of shared state is made durable,
//! published, passes the barrier and is answered only when what it had to outlive has ended;
//! reinstatement waits for the old session's last command; a function is complete when the I/O it
//! affects is. What the disk has been given cannot be recalled.

mod command;
mod control;
mod disk;
mod ending;
mod gate;
mod session;

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU16;
use std::ops::Range;
use std::sync::Arc;

use iscsi::target::{Config, Connection};
use scsi::epoch::{self, Enrolment, Hex, Writers};
use scsi::reservation::Saved;
use scsi::{Identity, Kind, Medium, Nexus, Unit};

use crate::agenda::{Event, Timer};
use crate::checker::Violation;
use crate::clock::Time;
use crate::disk::Disk;
use crate::limits::{BLOCK_BYTES, OPEN_RETRY, TARGET_TICK};
use crate::network::TARGET;
use crate::world::Context;

pub(crate) use self::control::Call;

use self::command::Running;
use self::control::Control;
use self::ending::Wait;
use self::gate::Gate;
use self::session::{Admission, Session};

/// The target's name.
pub const TARGET_NAME: &str = "iqn.2026-11.local.sanctum:simulated";
/// Serial number of the unit.
pub const SERIAL: &str = "SIM0000000000001";
/// NAA identifier of the unit.
pub const NAA: [u8; 16] = [0x6e, 0x2d, 0x4c, 0x10, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1];

/// The cluster that a unit with an epoch gate is enrolled for. That calls are signed is not simulated.
pub const CLUSTER: Enrolment = Enrolment {
    cluster: Hex([0xc1; 16]),
    tag: NonZeroU16::MIN,
    key: Hex([0xc1; 32]),
};

/// A rule of the target that is left out, to see whether the checkers notice.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Flaw {
    /// Reinstatement does not wait for the old session's commands.
    ReinstatesAtOnce,
    /// A change of reservations is answered while commands it should end are on the disk.
    AnswersAtOnce,
    /// Reservations are checked when a command arrives, and not when its operation starts.
    ChecksEarly,
    /// Reservations that should persist are not written down.
    ForgetsReservations,
    /// SYNCHRONIZE CACHE is answered without a flush.
    FlushesNothing,
    /// After a power cut nobody is told that writes may be lost.
    HidesLosses,
    /// FUA is read over.
    ForgetsFua,
}

/// What a run's target is like.
#[derive(Clone, Debug)]
pub struct Nature {
    /// Portal group of each portal.
    pub groups: Vec<u16>,
    /// Blocks of the disk.
    pub blocks: u64,
    /// A power cut takes what was not flushed.
    pub volatile: bool,
    /// What the engine offers.
    pub config: Config,
    /// Longest time of a step of the control plane.
    pub control: u64,
    /// Only whom its cluster names writes ([`CLUSTER`]); else reservations alone decide.
    pub gate: bool,
    /// A rule that is left out.
    pub flaw: Option<Flaw>,
}

/// What lies beside the device.
#[derive(Debug, Default)]
pub(crate) struct Beside {
    reservations: Option<Saved>,
    gate: Option<Arc<epoch::Gate>>,
    /// Who has written since the last boot of the machine, and in which boot.
    writers: BTreeSet<Nexus>,
    /// Who is owed a deferred error.
    owed: BTreeSet<Nexus>,
}

/// The target's machine.
#[derive(Debug)]
pub struct San {
    nature: Nature,
    /// The disk; it outlives the process.
    pub disk: Disk,
    beside: Beside,
    process: Option<Process>,
    boots: u32,
    /// Calls of a cluster, and what came of them.
    calls: u64,
    answers: BTreeMap<u64, Call>,
}

/// The SAN's output for a connection.
#[derive(Debug, Default)]
pub(crate) struct Wire(Vec<u8>);

impl iscsi::Output for Wire {
    type Payload = Arc<[u8]>;

    fn bytes(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    fn payload(&mut self, payload: Arc<[u8]>, range: Range<usize>) {
        self.0.extend_from_slice(&payload[range]);
    }
}

/// A connection at the target.
#[derive(Debug)]
struct Link {
    engine: Connection,
    out: Wire,
    /// Bytes that wait while a login is decided about.
    unread: Vec<u8>,
    waiting: bool,
    closing: bool,
    session: Option<u16>,
    group: u16,
    /// Deferred errors that were sent: told once this status is acknowledged.
    tellings: Vec<(u32, Nexus)>,
}

/// The target's process.
#[derive(Debug)]
struct Process {
    boot: u32,
    engine: Arc<Config>,
    links: BTreeMap<u32, Link>,
    sessions: BTreeMap<u16, Session>,
    last_tsih: u16,
    admissions: Vec<Admission>,
    running: BTreeMap<u64, Running>,
    /// Which command an operation of the disk belongs to.
    on_disk: BTreeMap<u64, u64>,
    keys: u64,
    waits: BTreeMap<u64, Wait>,
    unit: Arc<Unit>,
    /// The device is open, and its document ours.
    opened: bool,
    gate: Gate,
    control: Control,
    /// State of the medium before the unit was declared stuck.
    stuck: Option<Medium>,
    zombies: usize,
    /// Nexuses whose note as a writer is under way.
    recording: BTreeMap<u64, Nexus>,
}

impl San {
    /// A target that runs.
    pub(crate) fn new(nature: Nature, disk: Disk, ctx: &mut Context) -> Self {
        let gate = epoch::Gate {
            enrolment: CLUSTER,
            epoch: 0,
            writers: Writers::default(),
            oldest_key: None,
            machines: BTreeMap::new(),
        };
        let mut san = Self {
            beside: Beside {
                gate: nature.gate.then(|| Arc::new(gate)),
                ..Beside::default()
            },
            nature,
            disk,
            process: None,
            boots: 0,
            calls: 0,
            answers: BTreeMap::new(),
        };
        san.start(ctx);
        san
    }

    /// Whether the process runs.
    #[must_use]
    pub const fn is_up(&self) -> bool {
        self.process.is_some()
    }

    /// Whether everything is as it should be: the process runs, has its device, and nothing is stuck.
    #[must_use]
    pub fn is_well(&self) -> bool {
        let process = self.process.as_ref();
        process.is_some_and(|process| process.opened && process.stuck.is_none())
    }

    fn unit(&self) -> Unit {
        let mut identity = Identity::new(Kind::Disk, SERIAL, NAA, TARGET_NAME);
        identity.ports = self.nature.groups.clone();
        identity.ports.sort_unstable();
        identity.ports.dedup();
        let mut unit = Unit::new(
            Kind::Disk,
            Arc::new(identity),
            u32::try_from(BLOCK_BYTES).unwrap_or(512),
            self.nature.blocks,
        );
        unit.volatile_cache = self.nature.volatile;
        unit.medium = Medium::Stuck;
        unit
    }

    /// The process begins.
    pub(crate) fn start(&mut self, ctx: &mut Context) {
        if self.process.is_some() {
            return;
        }
        self.boots += 1;
        ctx.trace.line(ctx.now, || "san start".to_owned());
        ctx.network.listening = true;
        ctx.network.powered = true;
        self.process = Some(Process {
            boot: self.boots,
            engine: Arc::new(self.nature.config.clone()),
            links: BTreeMap::new(),
            sessions: BTreeMap::new(),
            last_tsih: ctx.rng.u16(..),
            admissions: Vec::new(),
            running: BTreeMap::new(),
            on_disk: BTreeMap::new(),
            keys: 0,
            waits: BTreeMap::new(),
            unit: Arc::new(self.unit()),
            opened: false,
            gate: Gate::default(),
            control: Control::default(),
            stuck: None,
            zombies: 0,
            recording: BTreeMap::new(),
        });
        self.open(ctx);
        self.timer(ctx, TARGET_TICK, Timer::Tick);
    }

    /// Opens the disk, unless the kernel is at work on it for a process that was killed.
    fn open(&mut self, ctx: &mut Context) {
        if self.disk.is_claimed() {
            ctx.trace.line(ctx.now, || "san disk-in-use".to_owned());
            return self.timer(ctx, OPEN_RETRY, Timer::Open);
        }
        let Some(process) = &mut self.process else {
            return;
        };
        let mut unit = Unit::clone(&process.unit);
        unit.medium = Medium::Present;
        if let Some(saved) = self.beside.reservations.clone() {
            unit.reservations = Arc::new(scsi::reservation::State::restore(saved));
        }
        unit.gate.clone_from(&self.beside.gate);
        process.unit = Arc::new(unit);
        process.opened = true;
        for session in process.sessions.values_mut() {
            session.doubt(&self.beside.owed);
        }
        ctx.trace.line(ctx.now, || "san open".to_owned());
    }

    fn timer(&self, ctx: &mut Context, micros: u64, timer: Timer) {
        if let Some(process) = &self.process {
            let boot = process.boot;
            let at = ctx.now.after(micros);
            ctx.agenda.at(at, Event::Target { boot, timer });
        }
    }

    /// The process is killed. The kernel closes its connections and goes on with some of its I/O.
    pub(crate) fn kill(&mut self, ctx: &mut Context) {
        if self.process.take().is_none() {
            return;
        }
        ctx.trace.line(ctx.now, || "san kill".to_owned());
        ctx.network.listening = false;
        for connection in ctx.network.open_at(TARGET) {
            let abrupt = ctx.rng.bool();
            ctx.close((connection, TARGET), abrupt);
        }
        for operation in self.disk.killed(&mut ctx.rng) {
            ctx.trace
                .line(ctx.now, || format!("disk lose o{operation}"));
        }
    }

    /// The machine loses its power. What was not stable is gone.
    pub(crate) fn power_cut(&mut self, ctx: &mut Context) {
        ctx.trace.line(ctx.now, || "san power-cut".to_owned());
        self.process = None;
        ctx.network.listening = false;
        ctx.network.powered = false;
        for connection in ctx.network.open_at(TARGET) {
            ctx.network.vanish(ctx.now, connection, TARGET);
        }
        for landing in self.disk.power_cut(&mut ctx.rng) {
            let block = self.disk.block(landing.lba);
            ctx.landed(landing, block);
        }
        if self.nature.flaw != Some(Flaw::HidesLosses) {
            let writers = std::mem::take(&mut self.beside.writers);
            self.beside.owed.extend(writers);
        }
    }

    /// A timer of the process.
    pub(crate) fn ring(&mut self, ctx: &mut Context, boot: u32, timer: Timer) {
        if self.process.as_ref().is_none_or(|it| it.boot != boot) {
            return;
        }
        match timer {
            Timer::Tick => {
                self.tick(ctx);
                self.timer(ctx, TARGET_TICK, Timer::Tick);
            }
            Timer::Admit(connection) => self.decide(ctx, connection),
            Timer::Begin(request) => self.begin(ctx, request),
            Timer::Saved(request) => self.saved(ctx, request),
            Timer::Recorded(record) => self.recorded(ctx, record),
            Timer::Open => self.open(ctx),
        }
        self.flush(ctx);
    }

    fn tick(&mut self, ctx: &mut Context) {
        let Some(process) = &mut self.process else {
            return;
        };
        let instant = ctx.clock.instant(ctx.now);
        let mut silent = Vec::new();
        for (id, link) in &mut process.links {
            if link.waiting || link.closing {
                continue;
            }
            if link.engine.tick(instant, &mut link.out).is_err() {
                silent.push(*id);
            }
        }
        for connection in silent {
            self.lose(ctx, connection, "silent");
        }
        self.check_waits(ctx);
    }

    /// A connection was accepted.
    pub(crate) fn accepted(&mut self, ctx: &mut Context, connection: u32, portal: usize) {
        let instant = ctx.clock.instant(ctx.now);
        let Some(process) = &mut self.process else {
            return;
        };
        let link = Link {
            engine: Connection::new(Arc::clone(&process.engine), instant),
            out: Wire::default(),
            unread: Vec::new(),
            waiting: false,
            closing: false,
            session: None,
            group: self.nature.groups[portal],
            tellings: Vec::new(),
        };
        process.links.insert(connection, link);
    }

    /// Bytes came.
    pub(crate) fn received(&mut self, ctx: &mut Context, connection: u32, bytes: &[u8]) {
        if let Some(link) = self.link(connection) {
            link.unread.extend_from_slice(bytes);
        }
        self.pump(ctx, connection);
        self.flush(ctx);
    }

    /// The other side has ended a connection.
    pub(crate) fn closed(&mut self, ctx: &mut Context, connection: u32) {
        self.lose(ctx, connection, "closed");
        self.flush(ctx);
    }

    fn link(&mut self, connection: u32) -> Option<&mut Link> {
        self.process.as_mut()?.links.get_mut(&connection)
    }

    /// Lets the engine read what there is.
    fn pump(&mut self, ctx: &mut Context, connection: u32) {
        let Some(link) = self.link(connection) else {
            return;
        };
        let bytes = std::mem::take(&mut link.unread);
        let mut input = bytes.as_slice();
        loop {
            let instant = ctx.clock.instant(ctx.now);
            let Some(link) = self.link(connection) else {
                return;
            };
            if link.waiting || link.closing {
                break;
            }
            match link.engine.next(instant, &mut input, &mut link.out) {
                Ok(Some(event)) => self.event(ctx, connection, event),
                Ok(None) => break,
                Err(fatal) => {
                    ctx.trace
                        .line(ctx.now, || format!("san fatal c{connection} {fatal}"));
                    self.close(ctx, connection);
                    break;
                }
            }
        }
        if let Some(link) = self.link(connection) {
            if link.engine.closing() {
                link.closing = true;
            }
            let rest = input.to_vec();
            let newer = std::mem::replace(&mut link.unread, rest);
            link.unread.extend_from_slice(&newer);
        }
        self.note_told(connection);
    }

    /// Deferred errors whose status was acknowledged are told.
    fn note_told(&mut self, connection: u32) {
        let Some(process) = &mut self.process else {
            return;
        };
        let Some(link) = process.links.get_mut(&connection) else {
            return;
        };
        let engine = &link.engine;
        let owed = &mut self.beside.owed;
        link.tellings.retain(|(stat_sn, nexus)| {
            let told = engine.acknowledged(*stat_sn);
            if told {
                owed.remove(nexus);
            }
            !told
        });
    }

    /// Sends what there is to send.
    fn flush(&mut self, ctx: &mut Context) {
        let Some(process) = &mut self.process else {
            return;
        };
        let mut over = Vec::new();
        for (id, link) in &mut process.links {
            if !link.out.0.is_empty() {
                let bytes = std::mem::take(&mut link.out.0);
                ctx.send((*id, TARGET), &bytes);
            }
            if link.closing {
                over.push(*id);
            }
        }
        for connection in over {
            self.lose(ctx, connection, "closed");
        }
    }

    /// A block of the disk landed, or an operation ended.
    pub(crate) fn disk_event(&mut self, ctx: &mut Context, operation: u64, done: bool) {
        if !done {
            for landing in self.disk.land(operation) {
                let block = self.disk.block(landing.lba);
                ctx.landed(landing, block);
            }
            return;
        }
        let found = self.disk.done(operation);
        if let Some(found) = found {
            self.disk_done(ctx, operation, found);
        }
        self.flush(ctx);
    }

    /// What must be true between any two events.
    pub(crate) fn audit(&self, ctx: &mut Context) {
        let Some(process) = &self.process else {
            return;
        };
        if process.running.len() > 4096 {
            ctx.checker.report(Violation::Loop {
                what: "commands pile up at the target".to_owned(),
            });
        }
    }

    /// A step of the control plane takes so long.
    fn control_time(&self, ctx: &mut Context) -> u64 {
        ctx.rng.u64(0..=self.nature.control)
    }
}

/// Later than now by the bound on drains.
pub(crate) const fn drained_by(now: Time) -> Time {
    now.after(crate::limits::DRAIN_TIME_MAX)
}
