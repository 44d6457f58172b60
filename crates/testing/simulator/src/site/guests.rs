//! A virtual machine on its hosts, as crates `vm` and `resource` have it: a QEMU, the memory of its guest, and what becomes
//! of both while the machine moves.
//!
//! A QEMU goes on when the service does not: what it was told to do comes to its end, and nobody hears of that. Where the
//! last part of a move fails, or seems to, it lets its guest run by itself until it is told otherwise.
//!
//! The disk is one as any other ([`Disks`](super::disks::Disks)), used by whichever guest runs where it is. What lands on it
//! tells whether a guest goes on with a memory that is not the latest.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use cluster::model::Epoch;
use tokio::time::{sleep, timeout};

use super::Site;
use super::chance::Who;
use super::disks::LOOK_AGAIN;
use super::founding::GUEST;
use crate::claim::Claim;
use crate::world::World;

/// Longest time in which a QEMU starts, in milliseconds.
const START: u64 = 300;
/// Longest time in which a guest's memory is copied, in milliseconds.
const COPY: u64 = 1500;
/// A copy that has not ended by then does not: nothing goes over its connection any more.
const COPIED_WITHIN: Duration = Duration::from_secs(8);
/// How long the last state may take, and how long it is waited for.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// A disk that another host writes can be read within this time, or not at all.
const SEEN_WITHIN: Duration = Duration::from_secs(10);
/// Longest time, in milliseconds, until a guest is told to stand still that its QEMU has let run.
const MOMENT: u64 = 200;
/// One in so many QEMUs sees a failure of the last part where there is none.
const MISTAKES: u64 = 8;

/// A QEMU: where it is, and the placement that it was started for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Spot {
    pub(super) host: usize,
    pub(super) epoch: Epoch,
}

impl fmt::Display for Spot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "host {}: QEMU of epoch {}", self.host, self.epoch)
    }
}

/// How a QEMU's own part in a move stands; it is told by `query-migrate`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Way {
    /// There is no move, or one that has come to nothing.
    Over,
    /// Memory is copied.
    Copies,
    /// The guest stands still, and all but its last state has gone.
    Ready,
    /// That goes.
    Goes,
    /// As far as this QEMU knows, all has gone.
    Gone,
}

/// A QEMU. It goes with the boot.
#[derive(Debug)]
pub(super) struct Qemu {
    /// No other one of the run has it.
    number: u64,
    /// There is a guest in it; else it waits for one.
    full: bool,
    /// The guest has come from another QEMU.
    came: bool,
    /// Its machine was started here.
    began: bool,
    runs: bool,
    way: Way,
    /// Where its guest goes.
    to: Option<Spot>,
    /// Its moves are numbered: what is left of an earlier one does nothing.
    turn: u64,
    /// One at a time talks to it of moves.
    monitor: Arc<tokio::sync::Mutex<()>>,
}

/// What has become of guests in a run.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    /// The last number that a QEMU was given.
    qemus: u64,
    /// Guests that went on elsewhere.
    pub(super) moved: u64,
    /// Guests that went on where they had stood still.
    pub(super) resumed: u64,
    /// Guests that were started from their disk.
    pub(super) started: u64,
}

/// What QEMU does by itself, and what it is told.
impl Site {
    /// Looks at a QEMU, or changes it. `None`: it is not there.
    fn qemu<R>(&self, spot: Spot, work: impl FnOnce(&mut Qemu) -> R) -> Option<R> {
        let mut kernel = self.machines[spot.host].kernel.lock();
        kernel.guests.get_mut(&spot.epoch).map(work)
    }

    fn way(&self, spot: Spot) -> Option<Way> {
        self.qemu(spot, |qemu| qemu.way)
    }

    fn monitor(&self, spot: Spot) -> Result<Arc<tokio::sync::Mutex<()>>, &'static str> {
        let monitor = self.qemu(spot, |qemu| Arc::clone(&qemu.monitor));
        monitor.ok_or("its QEMU is not here")
    }

    /// Does something about the disk on a guest's host.
    fn disk<R>(&self, work: impl FnOnce(&mut World) -> R) -> Option<R> {
        self.disks.of(GUEST, work)
    }

    async fn takes(&self, spot: Spot, most: u64) {
        let takes = self.chance.within(Who::Guest(spot.host), most);
        sleep(Duration::from_millis(takes)).await;
    }

    /// Starts a QEMU whose guest stands still: one of its own, or one that will come.
    fn launch(&self, spot: Spot, full: bool) {
        let number = {
            let mut tally = self.tally.lock();
            tally.qemus += 1;
            tally.started += u64::from(full);
            tally.qemus
        };
        self.trace(|| format!("{spot}: guest {number} begins, is there: {full}"));
        if full {
            self.disk(|world| world.begins(number, None));
        }
        let qemu = Qemu {
            number,
            full,
            came: false,
            began: false,
            runs: false,
            way: Way::Over,
            to: None,
            turn: 0,
            monitor: Arc::default(),
        };
        let mut kernel = self.machines[spot.host].kernel.lock();
        kernel.guests.insert(spot.epoch, qemu);
    }

    fn go_on(&self, spot: Spot) {
        let number = self.qemu(spot, |qemu| {
            qemu.runs = true;
            qemu.number
        });
        if let Some(number) = number {
            self.trace(|| format!("{spot}: guest {number} runs"));
            self.disk(|world| world.go_on(spot.host, spot.epoch.0, number));
        }
    }

    fn halt(&self, spot: Spot) {
        if self.qemu(spot, |qemu| qemu.runs = false).is_some() {
            self.trace(|| format!("{spot}: its guest stands still"));
            self.disk(|world| world.halt(spot.host, spot.epoch.0));
        }
    }

    /// Nothing comes of a move any more: the guest runs on.
    fn call_off(&self, spot: Spot) {
        self.qemu(spot, |qemu| {
            qemu.way = Way::Over;
            qemu.turn += 1;
        });
        self.go_on(spot);
    }

    /// Whether a QEMU is still about the same.
    fn is_at(&self, spot: Spot, turn: u64, way: Way) -> bool {
        self.qemu(spot, |qemu| (qemu.turn, qemu.way)) == Some((turn, way))
    }

    fn is_now(&self, spot: Spot, way: Way) {
        self.qemu(spot, |qemu| qemu.way = way);
    }

    /// What a QEMU does once it is to send its guest.
    async fn copy(&self, spot: Spot, turn: u64, to: Spot) {
        self.takes(spot, COPY).await;
        // On a dead connection it waits until somebody calls the move off.
        self.pass(spot.host, to.host).await;
        if !self.is_at(spot, turn, Way::Copies) {
            return;
        }
        if self.qemu(to, |qemu| qemu.full) != Some(false) {
            return self.call_off(spot);
        }
        self.halt(spot);
        while self.is_at(spot, turn, Way::Copies) {
            let rests = self.disk(|world| world.rests(spot.host, spot.epoch.0));
            match rests.flatten() {
                Some(true) => self.is_now(spot, Way::Ready),
                Some(false) => self.call_off(spot),
                None => sleep(LOOK_AGAIN).await,
            }
        }
    }

    /// What a QEMU does once the last state of its guest may go.
    async fn switch(&self, spot: Spot, turn: u64, to: Spot) {
        // Until all of it is there the disk is this one's, which has yet to write what lies in its caches.
        let sync = self.disk(|world| world.sync(spot.host));
        let synced = match sync {
            Some(sync) => self.ended(spot, sync).await,
            None => false,
        };
        if !self.is_at(spot, turn, Way::Goes) {
            return;
        }
        if !synced {
            return self.call_off(spot);
        }
        let guest = self.qemu(spot, |qemu| qemu.number).unwrap_or_default();
        let since = self.disk(|world| world.moment()).unwrap_or_default();
        let who = Who::Guest(spot.host);
        let mistaken = self.fails_one_in(who, MISTAKES);
        // What is left may fit into the buffers of a connection: then QEMU does not see whether it arrives.
        let fits = self.chance.one_in(who, 2);
        if fits {
            self.settle(spot, turn, !mistaken);
        }
        self.pass(spot.host, to.host).await;
        let arrives = self.fill(to, (guest, since));
        if !fits {
            self.settle(spot, turn, arrives && !mistaken);
        }
    }

    /// A QEMU takes its last part for done, or for failed.
    fn settle(&self, spot: Spot, turn: u64, done: bool) {
        match self.is_at(spot, turn, Way::Goes) {
            true if done => self.is_now(spot, Way::Gone),
            true => self.call_off(spot),
            false => {}
        }
    }

    /// A guest has come, with the memory that it had at a moment; whether anybody has waited for it.
    fn fill(&self, to: Spot, from: (u64, u64)) -> bool {
        let number = self.qemu(to, |qemu| {
            let waits = !qemu.full;
            (qemu.full, qemu.came) = (true, qemu.came || waits);
            waits.then_some(qemu.number)
        });
        let number = number.flatten();
        if let Some(number) = number {
            self.trace(|| format!("{to}: guest {number} has the memory of guest {}", from.0));
            self.disk(|world| world.begins(number, Some(from)));
        }
        number.is_some()
    }

    /// Whether something that was asked of the disk has ended well.
    async fn ended(&self, spot: Spot, operation: u64) -> bool {
        loop {
            let ended = self.disk(|world| world.ended(spot.host, spot.epoch.0, operation));
            if let Some(well) = ended.flatten() {
                return well;
            }
            sleep(LOOK_AGAIN).await;
        }
    }
}

/// What a node's service does with machines.
impl Site {
    /// Gets a host ready for a guest that runs on another one: its disk can be read there, and is registered where its SAN has a
    /// gate; a QEMU waits.
    pub(super) async fn expect(&self, spot: Spot) -> Result<(), &'static str> {
        let read = self.disk(|world| world.see(spot.host, spot.epoch.0));
        let read = read.ok_or("there is no such disk")?;
        if timeout(SEEN_WITHIN, self.ended(spot, read)).await != Ok(true) {
            return Err("its disk cannot be read here");
        }
        self.disk(|world| world.enrol(spot.host, spot.epoch.0));
        self.takes(spot, START).await;
        self.launch(spot, false);
        Ok(())
    }

    /// Copies a guest to the QEMU that waits for it. It stands still when this returns; where it fails it runs on.
    pub(super) async fn send(self: &Arc<Self>, spot: Spot, to: Spot) -> Result<(), &'static str> {
        let monitor = self.monitor(spot)?;
        let _talks = monitor.lock().await;
        let begins = self.qemu(spot, |qemu| {
            // A move that is under way goes on: whoever began it is gone.
            let begins = matches!(qemu.way, Way::Over | Way::Gone);
            if begins {
                (qemu.way, qemu.to) = (Way::Copies, Some(to));
                qemu.turn += 1;
            }
            begins.then_some(qemu.turn)
        });
        if let Some(turn) = begins.flatten() {
            let site = Arc::clone(self);
            self.machines[spot.host].spawn(async move { site.copy(spot, turn, to).await });
        }
        let copies = async {
            while self.way(spot) == Some(Way::Copies) {
                sleep(LOOK_AGAIN).await;
            }
        };
        let _ = timeout(COPIED_WITHIN, copies).await;
        if self.way(spot) == Some(Way::Ready) {
            return Ok(());
        }
        self.call_off(spot);
        Err("its memory was not copied")
    }

    /// Lets the last state of a guest go that is another node's now. The guest stands still afterwards, whatever comes of it.
    /// `over`: ends when it need not go any more.
    pub(super) async fn let_go(
        self: &Arc<Self>,
        spot: Spot,
        over: impl Future<Output = ()>,
    ) -> Result<(), &'static str> {
        let monitor = self.monitor(spot)?;
        let _talks = monitor.lock().await;
        let proceeds = self.qemu(spot, |qemu| {
            let to = qemu.to.filter(|_| qemu.way == Way::Ready)?;
            qemu.way = Way::Goes;
            Some((qemu.turn, to))
        });
        if let Some((turn, to)) = proceeds.flatten() {
            let site = Arc::clone(self);
            self.machines[spot.host].spawn(async move { site.switch(spot, turn, to).await });
        }
        let goes = async {
            while self.way(spot) == Some(Way::Goes) {
                sleep(LOOK_AGAIN).await;
            }
        };
        tokio::select! {
            biased;
            _ = timeout(SILENCE_MAX, goes) => {}
            () = over => {}
        }
        match self.way(spot) {
            Some(Way::Gone) => return Ok(()),
            // The connection is cut, and QEMU takes that for a reason to let its guest run.
            Some(Way::Goes) => self.call_off(spot),
            _ => {}
        }
        self.takes(spot, MOMENT).await;
        self.halt(spot);
        Err("its last state does not go")
    }

    /// Lets a guest run on that was to move.
    pub(super) async fn keep(&self, spot: Spot) -> Result<(), &'static str> {
        let monitor = self.monitor(spot)?;
        let _talks = monitor.lock().await;
        // One that has just come here runs when its disks are this node's.
        if self.qemu(spot, |qemu| qemu.began) == Some(true) {
            self.call_off(spot);
        }
        Ok(())
    }

    /// Waits for a guest that is on its way to a QEMU here. `comes`: there has to be one, and its disk.
    pub(super) async fn await_arrival(&self, spot: Spot, comes: bool) -> Result<(), &'static str> {
        let is_full = || self.qemu(spot, |qemu| qemu.full);
        let arrives = async {
            while is_full() == Some(false) {
                sleep(LOOK_AGAIN).await;
            }
        };
        let arrived = timeout(SILENCE_MAX, arrives).await;
        arrived.map_err(|_| "its guest does not come")?;
        let stands = self.disk(|world| world.claimed(spot.host, spot.epoch.0));
        let ready = is_full().is_some() && stands != Some(Claim::Over);
        match comes && !ready {
            true => Err("what waited for its guest here has ended"),
            false => Ok(()),
        }
    }

    /// Starts a machine. A guest that is here already goes on: it has come from another node, or was to go to one and has not.
    pub(super) async fn start_guest(&self, spot: Spot) -> Result<(), &'static str> {
        if self.way(spot).is_none() {
            self.takes(spot, START).await;
            self.settled(spot).await?;
            self.launch(spot, true);
        }
        let monitor = self.monitor(spot)?;
        let _talks = monitor.lock().await;
        self.begin_guest(spot)
    }

    /// Waits for what a guest before has asked for, as whoever comes to an NBD export does: it could land on what the next one
    /// has read.
    async fn settled(&self, spot: Spot) -> Result<(), &'static str> {
        let rests = || self.disk(|world| world.rests(spot.host, spot.epoch.0));
        let settles = async {
            while rests().flatten().is_none() {
                sleep(LOOK_AGAIN).await;
            }
        };
        let settled = timeout(SEEN_WITHIN, settles).await;
        settled.map_err(|_| "its disk does not answer")
    }

    fn begin_guest(&self, spot: Spot) -> Result<(), &'static str> {
        let known = self.qemu(spot, |qemu| {
            let (moves, resumes) = (qemu.came && !qemu.began, qemu.began && !qemu.runs);
            qemu.began = qemu.full;
            qemu.full.then_some((moves, resumes))
        });
        let (moves, resumes) = known.flatten().ok_or("no guest is in its QEMU")?;
        {
            let mut tally = self.tally.lock();
            tally.moved += u64::from(moves);
            tally.resumed += u64::from(resumes);
        }
        self.call_off(spot);
        Ok(())
    }

    /// Whether a machine's QEMU is here. Its guest is let run if it never was, as the service was ended before it could say
    /// so; `whole`: nothing of it is still to come.
    pub(super) fn look_at_guest(&self, spot: Spot, whole: bool) -> Result<(), &'static str> {
        match self.qemu(spot, |qemu| qemu.full && !qemu.began) {
            Some(true) if whole => self.begin_guest(spot),
            Some(_) => Ok(()),
            None => Err("its QEMU has ended"),
        }
    }

    /// Ends a QEMU with its guest, if it is there.
    pub(super) fn end_guest(&self, spot: Spot) {
        self.halt(spot);
        let mut kernel = self.machines[spot.host].kernel.lock();
        kernel.guests.remove(&spot.epoch);
    }

    /// What is not well of a machine that is to run in one place: there is its one QEMU, and its guest runs.
    pub(super) fn unwell_guest(&self, spot: Spot) -> Option<String> {
        self.machines.iter().find_map(|machine| {
            let kernel = machine.kernel.lock();
            let mut guests = kernel.guests.iter();
            let well = match machine.index == spot.host {
                true => guests.all(|(epoch, qemu)| *epoch == spot.epoch && qemu.runs),
                false => guests.next().is_none(),
            };
            let missing = machine.index == spot.host && kernel.guests.is_empty();
            let found = || format!("QEMUs of host {}: {:?}", machine.index, kernel.guests);
            (!well || missing).then(found)
        })
    }
}
