//! Write-back with bounds: how much of what was written may wait in the page cache to be made stable.
//!
//! A write counts from before it reaches the page cache until a sync that began after its end has
//! gone well. What is written twice counts twice, and what the kernel has written out by itself goes on
//! counting: the count is a bound from above of what a power cut can take.
//!
//! One bound is in bytes, the operator's limit. The other one is in time: what waits is to be stable within
//! [`STABLE_SECONDS`], because an initiator gives a flush up after a while, and a hard disk takes sixty times
//! as long for bytes all over it as for those in a row. How much is *quick* in this sense, each sync shows for
//! the next; a disk that has shown nothing yet counts as a slow one. It is counted in pieces, and a short
//! write as a whole one: it costs a hard disk nearly as much time.
//!
//! | what waits | what a write costs |
//! |---|---|
//! | up to half of the limit, and of what is quick | two additions |
//! | more | a thread makes all stable ("writes out"); writes pass one at a time, in their order, each after a wait that grows from nothing, by how full it is and how fast the disk is |
//! | all that the limit allows | the first in line waits for the thread, or for whoever else syncs |
//!
//! So an initiator that is faster than the disk is slowed to its speed little by little, and not stopped
//! whenever the cache is full; and only writes of this device wait. The thread is the device's own: a
//! sync can take seconds, and the workers of a ring are there for the files of all devices.
//!
//! Nobody stands in line for longer than [`LINE_TIME_MAX`]: the disk is busy then, and the initiator comes
//! again. So an abort, a reservation or a change of the mode, which wait for writes under way, never wait for a sync.
//!
//! Whoever waits is told of all that can make room. Once a sync has failed nothing makes room any more:
//! writes then fail as flushes do, from half of either bound on.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Poll, Waker};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ring::Io;

use super::{Core, now};
use crate::gate::{Hold, RangeLock};
use crate::limits::{
    BLOCK_SIZE_MIN, CACHE_LIMIT_DEFAULT, LINE_TIME_MAX, PACE_WAIT_MAX, PACE_WAIT_MIN, QUICK_PIECES,
    STABLE_SECONDS, SYNC_PIECE,
};
use crate::request::DiskError;

/// Bytes that every write has whole numbers of.
const SECTOR: u64 = BLOCK_SIZE_MIN as u64;

/// In nanoseconds.
const STABLE_TIME: u64 = STABLE_SECONDS * 1_000_000_000;

/// What one device has in the page cache alone.
///
/// Sequentially consistent throughout: whoever waits says so and then looks whether anything has
/// changed, and whoever changes something then looks whether anybody waits. At least one sees the other.
#[derive(Debug)]
pub(super) struct Dirty {
    limit: AtomicU64,
    /// Pieces that the disk makes stable in [`STABLE_SECONDS`], as far as it has shown.
    quick: AtomicU64,
    /// The [`amount`] of writes under way, and of those that have ended and are not known to be stable.
    waiting: AtomicU64,
    /// That of those that have ended, as far as no running sync answers for them.
    written: AtomicU64,
    /// Held by the one write that passes above half of a bound.
    line: RangeLock,
    /// That one, while it waits for room.
    first: Mutex<Option<Waker>>,
    is_awaited: AtomicBool,
    /// A thread makes all stable.
    is_written_out: AtomicBool,
    /// Since when it syncs, and how many pieces there were.
    running: Mutex<Option<(Instant, u64)>>,
    /// Nanoseconds that writes in line shall have waited and have not. Changed by the first alone.
    owed: AtomicU64,
}

impl Default for Dirty {
    fn default() -> Self {
        Self {
            limit: AtomicU64::new(CACHE_LIMIT_DEFAULT),
            quick: AtomicU64::new(QUICK_PIECES),
            waiting: AtomicU64::new(0),
            written: AtomicU64::new(0),
            line: RangeLock::default(),
            first: Mutex::default(),
            is_awaited: AtomicBool::new(false),
            is_written_out: AtomicBool::new(false),
            running: Mutex::default(),
            owed: AtomicU64::new(0),
        }
    }
}

/// What a write counts for: its pieces in the upper half and its sectors in the lower one, so that one
/// addition does for both. No half overflows: there are no more pieces than sectors, and few more of
/// these than the largest limit has.
const fn amount(len: u64) -> u64 {
    (len.div_ceil(SYNC_PIECE) << 32) + len.div_ceil(SECTOR)
}

const fn bytes(amount: u64) -> u64 {
    (amount & 0xffff_ffff) * SECTOR
}

const fn pieces(amount: u64) -> u64 {
    amount >> 32
}

/// Pieces that are stable in [`STABLE_SECONDS`], where so many took that long.
fn quick(pieces: u64, took: Duration) -> u64 {
    let quick = u128::from(STABLE_TIME) * u128::from(pieces) / took.as_nanos().max(1);
    u64::try_from(quick).unwrap_or(u64::MAX).max(1)
}

/// How much of the upper half of a bound is taken, in thousandths.
fn above_half(taken: u64, bound: u64) -> u64 {
    let half = (bound / 2).max(1);
    taken.saturating_sub(half).min(half) * 1000 / half
}

/// A bound, for the [`amount`] that waits.
type Bound = fn(&Dirty, u64) -> bool;

impl Dirty {
    pub(super) fn bytes(&self) -> u64 {
        bytes(self.waiting.load(Ordering::SeqCst))
    }

    pub(super) fn limit(&self) -> u64 {
        self.limit.load(Ordering::SeqCst)
    }

    pub(super) fn set_limit(&self, bytes: u64) {
        self.limit.store(bytes, Ordering::SeqCst);
        self.tell();
    }

    /// Writes need not stand in line.
    fn is_calm(&self, waiting: u64) -> bool {
        bytes(waiting) <= self.limit() / 2
            && pieces(waiting) <= self.quick.load(Ordering::SeqCst) / 2
    }

    fn is_allowed(&self, waiting: u64) -> bool {
        bytes(waiting) <= self.limit()
    }

    /// What waits with one more write, if that is within a bound. One that is larger than the bound
    /// comes when nothing else waits.
    fn with(&self, waiting: u64, len: u64, bound: Bound) -> Option<u64> {
        let sum = waiting + amount(len);
        (waiting == 0 || bound(self, sum)).then_some(sum)
    }

    /// Counts a write if it is within a bound.
    fn count(&self, len: u64, bound: Bound) -> bool {
        let more = |waiting| self.with(waiting, len, bound);
        self.waiting
            .try_update(Ordering::SeqCst, Ordering::SeqCst, more)
            .is_ok()
    }

    /// Before a sync begins: it answers for all writes that have ended.
    pub(super) fn cover(&self) -> Covered<'_> {
        Covered {
            dirty: self,
            amount: self.written.swap(0, Ordering::SeqCst),
        }
    }

    /// Whether a thread is to write out now; it says when it has ended.
    fn begin(&self) -> bool {
        !self.is_written_out.swap(true, Ordering::SeqCst)
    }

    pub(super) fn end(&self) {
        self.is_written_out.store(false, Ordering::SeqCst);
        self.tell();
    }

    /// Makes all stable by `sync`, and notes how fast the disk is.
    pub(super) fn timed<T, E>(&self, sync: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        let (begun, all) = (now(), pieces(self.waiting.load(Ordering::SeqCst)));
        // What an earlier process has left tells nothing: nobody knows how much it is.
        *self.running.lock() = (all > 0).then_some((begun, all));
        let result = sync();
        let running = self.running.lock().take();
        if let (Some((begun, all)), true) = (running, result.is_ok()) {
            self.learn(all, now().saturating_duration_since(begun));
        }
        result
    }

    /// The disk has taken so much in this time. It is believed to be faster little by little, and slower
    /// at once.
    fn learn(&self, pieces: u64, took: Duration) {
        let most = self.quick.load(Ordering::SeqCst).saturating_mul(2);
        self.quick
            .store(quick(pieces, took).min(most), Ordering::SeqCst);
    }

    /// What is quick now: a running sync that is late shows it before it ends.
    fn quick_at(&self, now: Instant) -> u64 {
        let shown = self.quick.load(Ordering::SeqCst);
        self.running.lock().map_or(shown, |(begun, all)| {
            shown.min(quick(all, now.saturating_duration_since(begun)))
        })
    }

    /// How long the first in line waits now: at three quarters of a bound as long as the disk takes
    /// for it, below that less, above it up to twice that. Times that no timer can hit are left
    /// to those that come after it.
    fn owe(&self, len: u64, now: Instant) -> Duration {
        let (waiting, quick) = (self.waiting.load(Ordering::SeqCst), self.quick_at(now));
        let taken = above_half(bytes(waiting), self.limit());
        let taken = taken.max(above_half(pieces(waiting), quick));
        let wait = STABLE_TIME * pieces(amount(len)) / quick * 2 * taken / 1000;
        let owed = self.owed.load(Ordering::SeqCst).saturating_add(wait);
        let wait = Duration::from_nanos(owed).min(PACE_WAIT_MAX);
        let is_long = wait >= PACE_WAIT_MIN;
        let left = if is_long { 0 } else { owed };
        self.owed.store(left, Ordering::SeqCst);
        if is_long { wait } else { Duration::ZERO }
    }

    /// For the first in line: until there is room within a bound, or writing out can make some.
    async fn changed(&self, len: u64, bound: Bound) {
        poll_fn(|context| {
            let mut first = self.first.lock();
            *first = Some(context.waker().clone());
            self.is_awaited.store(true, Ordering::SeqCst);
            let helps = !self.is_written_out.load(Ordering::SeqCst)
                && self.written.load(Ordering::SeqCst) > 0;
            let waiting = self.waiting.load(Ordering::SeqCst);
            if helps || self.with(waiting, len, bound).is_some() {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }

    /// Something has changed that the first in line may wait for.
    fn tell(&self) {
        if !self.is_awaited.load(Ordering::SeqCst) {
            return;
        }
        let waker = {
            let mut first = self.first.lock();
            self.is_awaited.store(false, Ordering::SeqCst);
            first.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// What `work` ends with, if it does within a time.
async fn within<T>(io: &Io, time: Duration, work: impl Future<Output = T>) -> Option<T> {
    let mut work = pin!(work);
    let mut end = pin!(io.sleep(time));
    poll_fn(|context| match work.as_mut().poll(context) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending => end.as_mut().poll(context).map(|()| None),
    })
    .await
}

/// A write that counts; dropped when it has ended, or when nobody waits for its end any more.
#[derive(Debug)]
pub(super) struct Counted<'a> {
    dirty: &'a Dirty,
    len: u64,
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        let amount = amount(self.len);
        self.dirty.written.fetch_add(amount, Ordering::SeqCst);
        self.dirty.tell();
    }
}

/// What a sync under way answers for. Dropped before it has gone well, it leaves that to the next one.
#[derive(Debug)]
pub(super) struct Covered<'a> {
    dirty: &'a Dirty,
    amount: u64,
}

impl Covered<'_> {
    /// The sync has gone well.
    pub(super) fn done(mut self) {
        let amount = std::mem::take(&mut self.amount);
        self.dirty.waiting.fetch_sub(amount, Ordering::SeqCst);
    }
}

impl Drop for Covered<'_> {
    fn drop(&mut self) {
        self.dirty.written.fetch_add(self.amount, Ordering::SeqCst);
        self.dirty.tell();
    }
}

impl Core {
    /// Counts a write under write-back, once there is room for it.
    pub(super) async fn room_for(&self, io: &Io, len: u64) -> Result<Counted<'_>, DiskError> {
        let dirty = &self.syncs.dirty;
        if !dirty.count(len, Dirty::is_calm) {
            let counted = within(io, LINE_TIME_MAX, self.count_in_line(io, len)).await;
            counted.unwrap_or(Err(DiskError::Busy))?;
        }
        Ok(Counted { dirty, len })
    }

    async fn count_in_line(&self, io: &Io, len: u64) -> Result<(), DiskError> {
        let dirty = &self.syncs.dirty;
        let _first = dirty.line.acquire(0, 1, Hold::Exclusive).await;
        if dirty.count(len, Dirty::is_calm) {
            return Ok(());
        }
        self.write_out()?;
        let wait = dirty.owe(len, io.now());
        if !wait.is_zero() {
            // Once the disk has taken all, nobody need wait any more.
            within(io, wait, dirty.changed(len, Dirty::is_calm)).await;
        }
        while !dirty.count(len, Dirty::is_allowed) {
            dirty.changed(len, Dirty::is_allowed).await;
            self.write_out()?;
        }
        Ok(())
    }

    /// For a device that was just opened: what a process that was killed has left in the page cache counts
    /// for nobody, and is to be stable soon.
    pub(super) fn write_out_rest(&self) {
        let is_cached = self.entrance.generation().write_back() && !self.traits.read_only;
        if is_cached {
            // Where that cannot be, the first flush does it.
            self.have_written_out().ok();
        }
    }

    /// Has what has been written made stable, where there is any.
    fn write_out(&self) -> Result<(), DiskError> {
        self.syncs.verdict()?;
        if self.syncs.dirty.written.load(Ordering::SeqCst) == 0 {
            return Ok(());
        }
        self.have_written_out()
    }

    /// Has a thread make all stable, unless one does already.
    fn have_written_out(&self) -> Result<(), DiskError> {
        let dirty = &self.syncs.dirty;
        if !dirty.begin() {
            return Ok(());
        }
        // Not the device itself: it may be closed, and opened again, before the thread has ended.
        let (syncs, control) = (Arc::clone(&self.syncs), self.witnesses.control());
        let work = move || syncs.write_out(&control);
        let thread = thread::Builder::new().name("disk-write-out".to_owned());
        thread.spawn(work).map(drop).map_err(|_| {
            dirty.end();
            DiskError::Busy
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const MEBIBYTE: u64 = 1 << 20;
    const LIMIT: u64 = 100 * MEBIBYTE;

    /// With that limit, and no other bound.
    fn limited() -> Dirty {
        let dirty = Dirty::default();
        dirty.set_limit(LIMIT);
        // A mebibyte takes 16 ms.
        dirty.quick.store(4000, Ordering::SeqCst);
        dirty
    }

    #[test]
    fn the_fuller_the_longer_a_write_waits() {
        let (dirty, now) = (limited(), now());
        assert!(dirty.count(50 * MEBIBYTE, Dirty::is_calm));
        assert!(!dirty.count(512, Dirty::is_calm));
        let mut waits = Vec::new();
        for _ in 0..5 {
            waits.push(dirty.owe(MEBIBYTE, now));
            assert!(dirty.count(10 * MEBIBYTE, Dirty::is_allowed));
        }
        assert_eq!(waits[0], Duration::ZERO);
        assert!(waits.windows(2).all(|pair| pair[0] < pair[1]), "{waits:?}");
        assert!(waits[4] < Duration::from_millis(32), "{waits:?}");
        assert!(!dirty.count(512, Dirty::is_allowed));
    }

    #[test]
    fn short_waits_are_added_up() {
        let (dirty, now) = (limited(), now());
        assert!(dirty.count(75 * MEBIBYTE, Dirty::is_allowed));
        let waits: Vec<_> = (0..64).map(|_| dirty.owe(SYNC_PIECE, now)).collect();
        let (sum, all): (Duration, _) = (waits.iter().sum(), Duration::from_millis(64));
        assert!(waits.iter().filter(|wait| !wait.is_zero()).count() <= 32);
        assert!(sum <= all && sum + PACE_WAIT_MIN > all * 9 / 10, "{sum:?}");
    }

    #[test]
    fn a_sync_answers_for_what_had_ended_before_it() {
        let dirty = Dirty::default();
        let write = |len| {
            assert!(dirty.count(len, Dirty::is_calm));
            Counted { dirty: &dirty, len }
        };
        let (early, late) = (write(512), write(MEBIBYTE));
        drop(early);
        let covered = dirty.cover();
        drop(late);
        covered.done();
        assert_eq!(dirty.bytes(), MEBIBYTE);
        // One that fails has made nothing stable.
        drop(dirty.cover());
        assert_eq!(dirty.bytes(), MEBIBYTE);
        dirty.cover().done();
        assert_eq!(dirty.waiting.load(Ordering::SeqCst), 0);
    }

    #[test]
    fn what_is_quick_follows_the_disk() {
        let dirty = Dirty::default();
        let quick = || dirty.quick.load(Ordering::SeqCst);
        dirty.learn(100, Duration::from_millis(1));
        assert_eq!(quick(), 2 * QUICK_PIECES, "believed at once");
        for _ in 0..40 {
            dirty.learn(100, Duration::from_millis(1));
        }
        assert_eq!(quick(), 100 * 1000 * STABLE_SECONDS);
        dirty.learn(100, Duration::from_secs(STABLE_SECONDS));
        assert_eq!(quick(), 100);
        // One that does not end is slower with every moment.
        let begun = now();
        *dirty.running.lock() = Some((begun, 100));
        let after = |seconds| dirty.quick_at(begun + Duration::from_secs(seconds));
        let found = [1, STABLE_SECONDS, 100 * STABLE_SECONDS].map(after);
        assert_eq!(found, [100, 100, 1]);
    }

    /// A disk under writers of whom each sends its next write when the last one has ended.
    struct Load<'a> {
        dirty: &'a Dirty,
        clock: Instant,
        /// The end of the running sync, and what that answers for.
        sync: Option<(Instant, Covered<'a>)>,
        /// What the disk needs for all that no sync answers for.
        work: Duration,
        longest_sync: Duration,
    }

    impl<'a> Load<'a> {
        fn on(dirty: &'a Dirty) -> Self {
            Self {
                dirty,
                clock: now(),
                sync: None,
                work: Duration::ZERO,
                longest_sync: Duration::ZERO,
            }
        }

        fn begin_sync(&mut self) {
            if self.sync.is_none() {
                let all = pieces(self.dirty.waiting.load(Ordering::SeqCst));
                *self.dirty.running.lock() = Some((self.clock, all));
                let takes = std::mem::take(&mut self.work) + Duration::from_millis(5);
                self.longest_sync = self.longest_sync.max(takes);
                self.sync = Some((self.clock + takes, self.dirty.cover()));
            }
        }

        /// Lets time pass, to the end of the running sync at most.
        fn pass(&mut self, until: Instant) {
            match self.sync.take_if(|(end, _)| *end <= until) {
                Some((end, covered)) => {
                    self.clock = self.clock.max(end);
                    let running = self.dirty.running.lock().take();
                    let (begun, all) = running.unwrap();
                    self.dirty.learn(all, end - begun);
                    covered.done();
                }
                None => self.clock = until,
            }
        }

        /// The longest that a write waits. Each has `len` bytes and costs the disk `cost`.
        fn run(&mut self, seconds: u64, len: u64, cost: Duration) -> Duration {
            let (end, mut longest) = (self.clock + Duration::from_secs(seconds), Duration::ZERO);
            let mut ready: VecDeque<_> = [self.clock; 32].into();
            while self.clock < end {
                let came = ready.pop_front().unwrap();
                self.pass(self.clock.max(came));
                if !self.dirty.count(len, Dirty::is_calm) {
                    self.begin_sync();
                    self.pass(self.clock + self.dirty.owe(len, self.clock));
                    while !self.dirty.count(len, Dirty::is_allowed) {
                        self.begin_sync();
                        self.pass(end + Duration::from_secs(1000));
                    }
                }
                let dirty = self.dirty;
                drop(Counted { dirty, len });
                self.work += cost;
                longest = longest.max(self.clock.saturating_duration_since(came));
                ready.push_back(self.clock + Duration::from_micros(20));
            }
            longest
        }
    }

    /// Long writes to a hard disk, short ones all over it, and long ones again; and a disk that takes
    /// a mebibyte in a second.
    #[test]
    fn nobody_waits_for_long_whatever_the_load() {
        let few = Duration::from_secs(3);
        let (long, short) = (Duration::from_millis(10), Duration::from_micros(2500));
        let dirty = Dirty::default();
        let mut load = Load::on(&dirty);
        let loads = [
            (4096, short),
            (MEBIBYTE, long),
            (4096, short),
            (MEBIBYTE, long),
        ];
        let waits = loads.map(|(len, cost)| load.run(40, len, cost));
        assert!(waits.iter().all(|wait| *wait < few), "{waits:?}");
        assert!(load.longest_sync < 5 * few, "{:?}", load.longest_sync);
        let dirty = Dirty::default();
        let wait = Load::on(&dirty).run(40, 4096, Duration::from_secs(1) / 256);
        assert!(wait < few, "{wait:?}");
    }
}
