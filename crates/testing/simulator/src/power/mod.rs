//! A device whose power is cut: the engine under image files as it is, on a drive that loses, reorders and
//! tears whatever is not stable ([`disk::power`]).
//!
//! ```text
//! cargo run -p simulator -- --power --seeds 0..10000     looks for a run that breaks a promise
//! cargo run -p simulator -- --power --seed 47 --trace    runs one again, line by line
//! ```
//!
//! # A run
//!
//! The device is opened in some cache mode and used: writes of many sizes that overlap, FUA, reads, flushes,
//! unmaps, zeros, several at a time, and changes of the cache mode while they are under way. Then the power
//! fails between any two steps of the drive, the process is killed, or all is stopped in order; the device is
//! opened again, everything is read, and so on. In some runs blocks are smaller than direct I/O allows, space is
//! short, or the drive loses data while it has power.
//!
//! # What is promised, and checked
//!
//! After a power cut each sector has what was promised to be there, or something newer: in the mode
//! write-through all that was acknowledged, in the others what asked for FUA and what a later flush, a change
//! to write-through or a clean stop covered. Whole sectors, and nothing that nobody has written. Reads bring what a
//! sector had between their beginning and their end. Nothing fails but for a reason that the run has
//! given: so no flush for want of space.
//!
//! An atomic write is there in all of its sectors or in none, also after a kill, and where the drive fails half way; once
//! acknowledged it stays. Nothing else touches its sectors meanwhile: that is the gate's part above the device.
//!
//! `tests/power.rs` leaves rules out ([`Flaw`]) to see that each is missed.
//!
//! # What is not in here
//!
//! Who is told of losses, and when: that is the service's part, whose own test has it on the same drive
//! (`crates/san/iscsi-target/tests/it/power.rs`). Operations that come while the mode changes: when exactly they are
//! held is a matter of threads, and a seed could not repeat it.

mod books;

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;

use ::disk::power::Nature;
use ::disk::{
    Backing, CacheMode, DeviceError, Disk, DiskError, Drive, Extent, Provisioning, Reply, Request,
    Wanted,
};
use fastrand::Rng;
use ring::{Buffer, DriverKind, Event, Options, Reactor};

use crate::clock::Time;
use crate::content::{Content, Tag};
use crate::limits::{BLOCK_BYTES, POWER_OPENINGS_MAX, POWER_TURN, POWER_TURNS_MAX};
use crate::trace::{Mode, Trace};

pub use ::disk::power::Flaw;

use self::books::Books;

/// Sectors of the device: more than one unit of what is reserved at once, and a part of another.
const SECTORS: usize = 640;

const MODES: [CacheMode; 3] = [
    CacheMode::None,
    CacheMode::WriteThrough,
    CacheMode::WriteBack,
];

/// Sectors of the longest atomic write on a simulated drive.
const ATOMIC_SECTORS: usize = 64;

/// What a drive that has lost data is told as: `EIO`.
const LOST: i32 = 5;

/// What a run is like.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Where all random choices come from.
    pub seed: u64,
    /// Bytes of the device's blocks.
    pub block: u32,
    /// Bytes that direct I/O wants multiples of.
    pub alignment: u32,
    /// Bytes that there is space for, if not for all.
    pub room: Option<u64>,
    /// Of a thousand syncs and cached writes, so many lose data.
    pub losses: u32,
    /// Of a thousand direct or durable writes, so many fail half way.
    pub breaks: u32,
    /// Operations at a time.
    pub depth: usize,
    /// Operations of one opening.
    pub operations: u32,
    /// How often the device is opened and used.
    pub openings: u32,
    /// A rule that is left out.
    pub flaw: Option<Flaw>,
}

impl Plan {
    /// Draws one.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let one_of = |rng: &mut Rng| if rng.bool() { 512 } else { 4096 };
        Self {
            seed,
            block: one_of(&mut rng),
            alignment: one_of(&mut rng),
            room: (rng.u8(0..3) == 0).then(|| rng.u64(10..80) * 4096),
            losses: if rng.u8(0..4) == 0 { 20 } else { 0 },
            breaks: if rng.u8(0..4) == 0 { 50 } else { 0 },
            depth: rng.usize(1..=16),
            operations: rng.u32(10..=120),
            openings: rng.u32(2..=6),
            flaw: None,
        }
    }
}

/// A promise that was broken.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Violation {
    /// A power cut took what was promised to outlive it.
    #[error(
        "LOST: sector {sector}: write {write} was stable, and after the power cut there is {found}"
    )]
    Lost {
        /// The sector.
        sector: usize,
        /// The newest write of it that was promised; 0: what was there before.
        write: u64,
        /// What is there.
        found: String,
    },
    /// A read found something older than what was acknowledged, or nothing that was written.
    #[error("READ: sector {sector}: write {write} was acknowledged before, and there is {found}")]
    Read {
        /// The sector.
        sector: usize,
        /// The newest write of it that was acknowledged; 0: what was there before.
        write: u64,
        /// What was read.
        found: String,
    },
    /// An atomic write is there in part.
    #[error(
        "TORN: atomic write {write}: sector {new} has it, and sector {old} what lay there before"
    )]
    Torn {
        /// The write.
        write: u64,
        /// A sector that has it.
        new: usize,
        /// One that has what it was to replace.
        old: usize,
    },
    /// Something failed without a reason.
    #[error("FAILED: {what}: {error}")]
    Failed {
        /// What was asked for.
        what: String,
        /// What came of it.
        error: String,
    },
    /// An operation does not end.
    #[error("HANG: {0} operations do not end")]
    Hang(usize),
}

fn failed(what: &str, error: &dyn fmt::Display) -> Violation {
    Violation::Failed {
        what: what.to_owned(),
        error: error.to_string(),
    }
}

/// What happened.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Counts {
    /// Writes, unmaps and zeros that were acknowledged.
    pub writes: u64,
    /// Atomic ones among them.
    pub atomic: u64,
    /// Flushes that went well.
    pub flushes: u64,
    /// Operations that failed, as they may.
    pub failures: u64,
    /// Changes of the cache mode that came about.
    pub changes: u64,
    /// Power cuts.
    pub cuts: u64,
    /// Sectors that lost in a power cut what was acknowledged and not promised to stay.
    pub lost: u64,
}

impl Counts {
    /// Adds those of another run.
    pub fn add(&mut self, other: &Self) {
        self.writes += other.writes;
        self.atomic += other.atomic;
        self.flushes += other.flushes;
        self.failures += other.failures;
        self.changes += other.changes;
        self.cuts += other.cuts;
        self.lost += other.lost;
    }
}

/// What became of a run.
#[derive(Debug)]
pub struct Verdict {
    /// What was found wrong.
    pub found: Option<Violation>,
    /// What happened in it.
    pub counts: Counts,
    /// Its lines or their sum, as asked for. Their time counts beginnings and ends.
    pub trace: Trace,
}

/// Carries a plan out.
#[must_use]
pub fn run(plan: &Plan, mode: Mode) -> Verdict {
    let mut trace = Trace::new(mode);
    let mut counts = Counts::default();
    let found = carry_out(plan, &mut trace, &mut counts).err();
    Verdict {
        found,
        counts,
        trace,
    }
}

fn carry_out(plan: &Plan, trace: &mut Trace, counts: &mut Counts) -> Result<(), Violation> {
    let size = (SECTORS * BLOCK_BYTES) as u64;
    // Only for its lock and its length; the drive has the contents.
    let directory = tempfile::tempdir().map_err(|error| failed("a directory", &error))?;
    let path = directory.path().join("disk.img");
    let made = File::create(&path).and_then(|file| file.set_len(size));
    made.map_err(|error| failed("an image", &error))?;
    let nature = Nature {
        alignment: plan.alignment,
        room: plan.room,
        losses: plan.losses,
        breaks: plan.breaks,
        flaw: plan.flaw,
        ..Nature::new(plan.seed, size)
    };
    let mut run = Run {
        plan,
        rng: Rng::with_seed(plan.seed.wrapping_add(1)),
        drive: Drive::new(nature),
        journal: path.with_extension("atomic"),
        backing: Backing::Image {
            path,
            size,
            provisioning: Provisioning::Thin,
            block_size: plan.block,
            read_only: false,
        },
        books: Books::new(SECTORS),
        was_cut: false,
        started: 0,
        trace,
        counts,
    };
    for _ in 0..plan.openings {
        let mut service = run.open()?;
        if run.rng.u8(0..4) > 0 {
            let steps = run.rng.u64(0..u64::from(plan.operations) * 6);
            run.drive.fail_after(Some(steps));
        }
        run.work(&mut service)?;
        run.end(service)?;
    }
    run.open().map(drop)
}

type Output = Result<Reply, DiskError>;

/// The device while it is open, and what is under way on it.
struct Service {
    /// Let go first, with what is under way. `None`: it was given up.
    reactor: Option<Reactor<Output>>,
    disk: Arc<dyn Disk>,
    running: BTreeMap<u64, Running>,
    turns: u32,
}

/// What somebody waits for.
#[derive(Debug)]
enum Running {
    Read {
        place: Range<usize>,
        began: u64,
    },
    Change {
        places: Vec<Range<usize>>,
        /// Its acknowledgement promises that it stays.
        stable: bool,
        /// All of it or nothing.
        atomic: bool,
    },
    Flush {
        began: u64,
    },
}

impl Running {
    fn is_atomic(&self) -> bool {
        matches!(self, Self::Change { atomic: true, .. })
    }

    fn places(&self) -> &[Range<usize>] {
        match self {
            Self::Read { place, .. } => std::slice::from_ref(place),
            Self::Change { places, .. } => places,
            Self::Flush { .. } => &[],
        }
    }

    /// Whether it has to wait for the other one's end.
    fn waits_for(&self, other: &Self) -> bool {
        let overlaps = |place: &Range<usize>| {
            let mut others = other.places().iter();
            others.any(|other| place.start < other.end && other.start < place.end)
        };
        (self.is_atomic() || other.is_atomic()) && self.places().iter().any(overlaps)
    }
}

struct Run<'a> {
    plan: &'a Plan,
    rng: Rng,
    drive: Drive,
    backing: Backing,
    journal: PathBuf,
    books: Books,
    /// The power was cut, and the device was not looked at since.
    was_cut: bool,
    started: u64,
    trace: &'a mut Trace,
    counts: &'a mut Counts,
}

impl Run<'_> {
    fn note(&mut self, what: impl FnOnce() -> String) {
        self.trace.line(Time(self.books.now()), what);
    }

    /// Opens the device, and looks at all of it.
    fn open(&mut self) -> Result<Service, Violation> {
        let mode = MODES[self.rng.usize(0..MODES.len())];
        self.note(|| format!("open {mode}"));
        let disk = self.open_disk(mode)?;
        let options = Options {
            driver: Some(DriverKind::Simulated),
            ..Options::default()
        };
        let reactor = Reactor::new(&options).map_err(|error| failed("a reactor", &error))?;
        let mut service = Service {
            reactor: Some(reactor),
            disk,
            running: BTreeMap::new(),
            turns: 0,
        };
        self.books.forget();
        let (place, began) = (0..SECTORS, 0);
        let request = read(&place);
        self.start(&mut service, request, Running::Read { place, began });
        self.drain(&mut service)?;
        self.was_cut = false;
        self.books.forget_atomic();
        Ok(service)
    }

    /// Opens it until an atomic write that was cut off is taken back: the drive may fail at that, too.
    fn open_disk(&self, mode: CacheMode) -> Result<Arc<dyn Disk>, Violation> {
        for _ in 0..POWER_OPENINGS_MAX {
            let opened = self.drive.open(&self.backing, mode);
            let disk = opened.map_err(|error| failed("opening", &error))?;
            match disk
                .maintenance()
                .expect("an image")
                .use_journal(&self.journal)
            {
                Ok(()) if disk.broken().is_none() => return Ok(disk),
                Ok(()) | Err(DeviceError::Journal { .. }) if self.may_break() => {}
                result => {
                    let what = format!("{result:?}, {:?}", disk.broken());
                    return Err(failed("taking an atomic write back", &what));
                }
            }
        }
        Err(failed("opening", &"it does not come to an end"))
    }

    /// Whether a write may fail half way.
    fn may_break(&self) -> bool {
        self.plan.breaks > 0 || self.may_lose()
    }

    /// Uses the device until there is enough, or no power.
    fn work(&mut self, service: &mut Service) -> Result<(), Violation> {
        for _ in 0..self.plan.operations {
            if self.rng.u8(0..50) == 0 {
                if !self.change_mode(service)? {
                    return Ok(());
                }
            } else {
                let (request, running) = self.draw(service.disk.features().volatile_cache);
                while service.running.values().any(|it| running.waits_for(it)) {
                    if !self.turn(service)? {
                        return Ok(());
                    }
                }
                self.start(service, request, running);
            }
            let most = self.rng.usize(0..self.plan.depth);
            while service.running.len() > most {
                if !self.turn(service)? {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// The power fails, the process is killed, or all is stopped in order.
    fn end(&mut self, mut service: Service) -> Result<(), Violation> {
        let cut = match self.rng.u8(0..4) {
            _ if self.drive.has_failed() => true,
            // The process is killed, and the kernel goes on.
            0 => false,
            1 => {
                self.stop(&mut service)?;
                // It may fail when nobody has the device open, too.
                self.drive.has_failed() || self.rng.bool()
            }
            _ => true,
        };
        let broken = service.disk.broken();
        let loss = broken.is_some_and(|error| !matches!(error, DiskError::Medium { .. }));
        drop(service);
        self.books.close(loss);
        self.drive.fail_after(None);
        self.note(|| format!("closed, power cut: {cut}, data lost: {loss}"));
        if cut {
            self.drive.cut();
            self.was_cut = true;
            self.counts.cuts += 1;
        }
        Ok(())
    }

    fn stop(&mut self, service: &mut Service) -> Result<(), Violation> {
        if !self.drain(service)? {
            return Ok(());
        }
        let stable = service.disk.flush_blocking();
        self.note(|| format!("stop, stable: {}", stable.is_ok()));
        match stable {
            Ok(()) => {
                let now = self.books.tick();
                self.books.flushed(now);
                Ok(())
            }
            Err(DeviceError::Sync { .. }) if self.may_lose() => Ok(()),
            Err(error) => Err(failed("a clean stop", &error)),
        }
    }

    /// Whether a sync may fail.
    fn may_lose(&self) -> bool {
        self.plan.losses > 0 || self.drive.has_failed()
    }

    /// Changes the cache mode while operations are under way; false once the power has failed.
    fn change_mode(&mut self, service: &mut Service) -> Result<bool, Violation> {
        let mode = MODES[self.rng.usize(0..MODES.len())];
        let disk = Arc::clone(&service.disk);
        let before = disk.cache_mode();
        let ahead = disk.maintenance().expect("an image").sync_ahead(mode);
        let (changed, drained) = thread::scope(|scope| {
            let change = scope.spawn(|| disk.set_cache_mode(mode, &Wanted::default()));
            let drained = self.drain(service);
            if !matches!(drained, Ok(true)) {
                // The change would wait for what does not end any more.
                service.reactor = None;
            }
            (change.join(), drained)
        });
        let goes_on = drained?;
        let changed = changed.map_err(|_| failed("a change of the cache mode", &"it panicked"))?;
        // No paths: the same seed gives the same lines.
        self.note(|| format!("mode {mode}, changed: {}", changed.is_ok()));
        for result in [ahead, changed] {
            match result {
                Ok(()) => {}
                Err(DeviceError::Sync { .. }) if self.may_lose() => {}
                Err(error) => return Err(failed("a change of the cache mode", &error)),
            }
        }
        if before != mode && disk.cache_mode() == mode {
            self.counts.changes += 1;
            if !disk.features().volatile_cache {
                let now = self.books.tick();
                self.books.flushed(now);
            }
        }
        Ok(goes_on && !self.drive.has_failed())
    }

    /// Some whole blocks: mostly few, often near to others.
    fn place(&mut self) -> Range<usize> {
        let unit = self.plan.block as usize / BLOCK_BYTES;
        let blocks = SECTORS / unit;
        let longest = [2, 4, 4, 32, blocks / 2][self.rng.usize(0..5)];
        let first = if self.rng.bool() {
            self.rng.usize(0..4) * blocks / 4 + self.rng.usize(0..8)
        } else {
            self.rng.usize(0..blocks)
        };
        let end = blocks.min(first + self.rng.usize(1..=longest));
        first * unit..end * unit
    }

    /// Draws the next operation. `volatile`: what initiators are told of the cache.
    fn draw(&mut self, volatile: bool) -> (Request, Running) {
        let (number, place) = (self.started + 1, self.place());
        let Extent { offset, len } = extent(&place);
        let fua = self.rng.u8(0..4) == 0;
        let stable = fua || !volatile;
        let change = |place| Running::Change {
            places: vec![place],
            stable,
            atomic: false,
        };
        match self.rng.u32(0..100) {
            0..40 => {
                let (buffer, len) = (written(number, &place), place.len() * BLOCK_BYTES);
                let request = Request::Write {
                    offset,
                    len,
                    buffer,
                    fua,
                    atomic: false,
                };
                (request, change(place))
            }
            40..50 => draw_atomic(number, &place),
            // When they begin is noted then.
            50..66 => (read(&place), Running::Read { place, began: 0 }),
            66..76 => (Request::Flush, Running::Flush { began: 0 }),
            76..88 => {
                let places = vec![place, self.place()];
                let extents = places.iter().map(extent).collect();
                let running = Running::Change {
                    places,
                    stable: !volatile,
                    atomic: false,
                };
                (Request::Unmap { extents }, running)
            }
            _ => {
                let unmap = self.rng.bool();
                let request = Request::Zero {
                    offset,
                    len,
                    unmap,
                    fua,
                };
                (request, change(place))
            }
        }
    }

    fn start(&mut self, service: &mut Service, request: Request, mut running: Running) {
        let Some(reactor) = &mut service.reactor else {
            return;
        };
        self.started += 1;
        let number = self.started;
        let is_atomic = running.is_atomic();
        match &mut running {
            Running::Read { began, .. } | Running::Flush { began } => *began = self.books.tick(),
            Running::Change { places, .. } => {
                let is_write = matches!(request, Request::Write { .. });
                let content = if is_write { number } else { 0 };
                self.books.begin(number, content, places, is_atomic);
            }
        }
        self.note(|| format!("start #{number} {running:?} {request:?}"));
        let execution = service.disk.execute(&reactor.io(), request);
        service.running.insert(number, running);
        reactor.spawn(number, execution);
    }

    /// Until nothing is under way; false once the power has failed.
    fn drain(&mut self, service: &mut Service) -> Result<bool, Violation> {
        while !service.running.is_empty() {
            if !self.turn(service)? {
                return Ok(false);
            }
        }
        Ok(!self.drive.has_failed())
    }

    /// Lets time pass; false once the power has failed: nothing ends any more.
    fn turn(&mut self, service: &mut Service) -> Result<bool, Violation> {
        let Some(reactor) = &mut service.reactor else {
            return Ok(false);
        };
        service.turns += 1;
        if service.turns > POWER_TURNS_MAX {
            return Err(Violation::Hang(service.running.len()));
        }
        let mut events = Vec::new();
        let turned = reactor.turn(Some(POWER_TURN), &mut events);
        turned.map_err(|error| failed("a turn", &error))?;
        for event in events {
            if let Event::Task { key, output } = event
                && let Some(running) = service.running.remove(&key)
            {
                self.ended(key, &running, output)?;
            }
        }
        Ok(!self.drive.has_failed())
    }

    fn ended(&mut self, number: u64, running: &Running, output: Output) -> Result<(), Violation> {
        let error = output.as_ref().err().copied();
        self.note(|| format!("end #{number} {error:?}"));
        match (running, output) {
            (Running::Read { place, began }, Ok(Reply::Read(buffer))) => {
                self.look(place.clone(), *began, &buffer)?;
            }
            (Running::Flush { began }, Ok(_)) => {
                self.books.flushed(*began);
                self.counts.flushes += 1;
            }
            (Running::Change { places, stable, .. }, result) => {
                self.books.end(number, places, result.is_ok(), *stable);
                self.counts.writes += u64::from(result.is_ok());
                self.counts.atomic += u64::from(result.is_ok() && running.is_atomic());
            }
            _ => {}
        }
        let Some(error) = error else {
            return Ok(());
        };
        self.counts.failures += 1;
        let excused = match error {
            DiskError::NoSpace => {
                self.plan.room.is_some() && matches!(running, Running::Change { .. })
            }
            DiskError::Io { errno: LOST } => self.may_lose(),
            // A write that broke off, or what an atomic one has left that could not be taken back.
            DiskError::Medium { .. } => self.may_break(),
            _ => false,
        };
        if excused {
            return Ok(());
        }
        let what = format!("operation {number}, {running:?}");
        Err(failed(&what, &error))
    }

    /// What a read has brought.
    fn look(&mut self, place: Range<usize>, began: u64, bytes: &[u8]) -> Result<(), Violation> {
        let found = bytes
            .as_chunks::<BLOCK_BYTES>()
            .0
            .iter()
            .map(|block| Content::of(block));
        let found: Vec<Content> = found.take(place.len()).collect();
        self.books.whole(&place, &found, began)?;
        for (sector, found) in place.zip(found) {
            if self.was_cut {
                self.counts.lost += u64::from(self.books.recover(sector, found)?);
            } else {
                self.books.read(sector, found, began)?;
            }
        }
        Ok(())
    }
}

/// An atomic write as long as it may be.
fn draw_atomic(number: u64, place: &Range<usize>) -> (Request, Running) {
    let place = place.start..place.end.min(place.start + ATOMIC_SECTORS);
    let request = Request::Write {
        offset: extent(&place).offset,
        len: place.len() * BLOCK_BYTES,
        buffer: written(number, &place),
        fua: false,
        atomic: true,
    };
    let running = Running::Change {
        places: vec![place],
        stable: true,
        atomic: true,
    };
    (request, running)
}

fn extent(place: &Range<usize>) -> Extent {
    Extent {
        offset: (place.start * BLOCK_BYTES) as u64,
        len: (place.len() * BLOCK_BYTES) as u64,
    }
}

fn read(place: &Range<usize>) -> Request {
    let len = place.len() * BLOCK_BYTES;
    Request::Read {
        offset: extent(place).offset,
        len,
        buffer: Buffer::zeroed(len),
    }
}

/// Sectors that say which write they are of.
fn written(operation: u64, place: &Range<usize>) -> Buffer {
    let mut buffer = Buffer::zeroed(place.len() * BLOCK_BYTES);
    for (sector, bytes) in place.clone().zip(buffer.as_chunks_mut::<BLOCK_BYTES>().0) {
        let (lba, value) = (sector as u64, 0);
        let tag = Tag {
            operation,
            lba,
            value,
        };
        bytes.copy_from_slice(&tag.to_block());
    }
    buffer
}
