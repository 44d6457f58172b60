//! A logical unit at run time: the device under it, what is published about it, and what only the
//! control plane may change.
//!
//! Shards read [`LogicalUnit::published`] once for each step of a command and decide by it. A change
//! (reservation, mode, size, medium) is made by the control plane alone, one at a time for each unit
//! ([`LogicalUnit::durable`] is the lock): it makes a new value, writes beside the device what has to
//! last, publishes, and passes the barrier through every shard before anybody is told.

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption, Guard};
use disk::{Beside, BesideStore, Disk, FileId, Space};
use parking_lot::Mutex;
use scsi::{Counted, Figures, Medium, Moved, Nexus, Unit, Way};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::gate::Gate;
use crate::info::DeviceCounters;
use crate::limits::{self, COUNTER_COPIES, LATENCY_BUCKETS};

/// A place among the requests to the control plane; free again when this is dropped.
pub(crate) type Place = OwnedSemaphorePermit;

/// What the control plane changes under the unit's lock.
#[derive(Debug)]
pub(crate) struct Durable {
    /// Where the document lies.
    pub(crate) path: PathBuf,
    /// Only while the device is open, and held against everybody else. Before that the document may
    /// be written by whoever has it; once the unit is retired, it may be that of its successor.
    pub(crate) store: Option<BesideStore>,
    /// The document as it was read or written last.
    pub(crate) beside: Beside,
}

/// Shared by all shards and the control plane.
#[derive(Debug)]
pub(crate) struct LogicalUnit {
    /// Name of the device.
    pub(crate) name: String,
    disk: ArcSwapOption<Opened>,
    /// The image file that it has, or had last, open.
    file: Mutex<Option<FileId>>,
    published: ArcSwap<Unit>,
    /// Queue depth and ranges.
    pub(crate) gate: Gate,
    /// One change at a time.
    pub(crate) durable: Arc<tokio::sync::Mutex<Durable>>,
    /// Held by who erases the medium.
    pub(crate) eraser: Arc<tokio::sync::Mutex<()>>,
    /// Held along whatever he does to the disk.
    pub(crate) errand: tokio::sync::Mutex<()>,
    /// Why the device is not ready, in words.
    trouble: Mutex<Option<String>>,
    /// Places for requests that wait for their turn or are being carried out.
    places: Arc<Semaphore>,
    /// Nexuses told by this process that their earlier writes are in doubt, and the document as it
    /// was when the device was opened; nobody is told anything before.
    doubt: Mutex<Option<Doubt>>,
    /// Aborted commands whose I/O has not ended.
    zombies: AtomicUsize,
    /// Operations of it went down with their shard: nobody will know when they end.
    lost: AtomicBool,
    stuck: AtomicBool,
    /// The medium's state before the unit was declared stuck.
    medium_before: Mutex<Option<Medium>>,
    pub(crate) counters: Arc<Counters>,
    /// Space beneath it has run short, and that was told.
    pub(crate) is_short: AtomicBool,
}

/// Who is owed a deferred error, and who has got it.
#[derive(Debug)]
struct Doubt {
    opened: Beside,
    told: HashSet<Nexus>,
}

impl Doubt {
    fn new(opened: Beside) -> Self {
        let told = HashSet::new();
        Self { opened, told }
    }

    fn holds(&self, nexus: &Nexus) -> bool {
        self.opened.owes(&nexus.to_string()) && !self.told.contains(nexus)
    }

    fn tell(&mut self, nexus: &Nexus) {
        if self.told.len() < limits::TOLD_MAX {
            self.told.insert(nexus.clone());
        }
    }
}

/// A device that is open.
#[derive(Debug)]
pub(crate) struct Opened(pub(crate) Arc<dyn Disk>);

/// Counters of a device, in a few copies: so shards seldom write to the same cache lines. And what was last measured
/// beneath it.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    copies: [Counts; COUNTER_COPIES],
    space: Mutex<Option<Space>>,
}

/// What some of the shards have counted.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(crate) struct Counts {
    pub(crate) reads: AtomicU64,
    pub(crate) bytes_read: AtomicU64,
    pub(crate) writes: AtomicU64,
    pub(crate) bytes_written: AtomicU64,
    pub(crate) errors: AtomicU64,
    /// Those of writes among them.
    pub(crate) write_errors: AtomicU64,
    /// Commands by the time that they took.
    latency: [AtomicU64; LATENCY_BUCKETS],
    /// Of reads, of writes, and of what is neither.
    micros: [AtomicU64; 3],
}

/// The place of a time among the latencies.
fn bucket(micros: u64) -> usize {
    let bits = usize::try_from(u64::BITS - micros.leading_zeros()).unwrap_or(usize::MAX);
    bits.min(LATENCY_BUCKETS - 1)
}

impl Counts {
    /// A command was answered.
    pub(crate) fn answered(&self, after: Duration, way: Way) {
        let micros = u64::try_from(after.as_micros()).unwrap_or(u64::MAX);
        if let Some(counter) = self.latency.get(bucket(micros)) {
            count(counter, 1);
        }
        count(&self.micros[way as usize], micros);
    }
}

impl Counters {
    /// Those of a shard.
    pub(crate) fn of(&self, shard: usize) -> &Counts {
        &self.copies[shard % COUNTER_COPIES]
    }

    fn sum(&self, of: impl Fn(&Counts) -> &AtomicU64) -> u64 {
        let counts = self.copies.iter();
        counts.map(|it| of(it).load(Ordering::Relaxed)).sum()
    }

    /// Asks a disk how much space there is beneath it. One that cannot say right now has what it had. Blocks.
    pub(crate) fn measure(&self, disk: &dyn Disk) {
        if let Some(space) = disk.space() {
            *self.space.lock() = Some(space);
        }
    }

    pub(crate) fn snapshot(&self) -> DeviceCounters {
        let sum = |of: fn(&Counts) -> &AtomicU64| self.sum(of);
        DeviceCounters {
            reads: sum(|it| &it.reads),
            bytes_read: sum(|it| &it.bytes_read),
            writes: sum(|it| &it.writes),
            bytes_written: sum(|it| &it.bytes_written),
            errors: sum(|it| &it.errors),
            // The disk counts these.
            cache_hits: 0,
            cache_misses: 0,
            latency: std::array::from_fn(|place| self.sum(|it| &it.latency[place])),
            micros: (0..3).map(|way| self.sum(|it| &it.micros[way])).sum(),
        }
    }
}

/// What LOG SENSE tells.
impl Figures for Counters {
    fn counted(&self) -> Counted {
        let micros = |way: Way| self.sum(|it| &it.micros[way as usize]);
        let write_errors = self.sum(|it| &it.write_errors);
        Counted {
            reading: Moved {
                commands: self.sum(|it| &it.reads),
                bytes: self.sum(|it| &it.bytes_read),
                errors: self.sum(|it| &it.errors).saturating_sub(write_errors),
                micros: micros(Way::Reading),
            },
            writing: Moved {
                commands: self.sum(|it| &it.writes),
                bytes: self.sum(|it| &it.bytes_written),
                errors: write_errors,
                micros: micros(Way::Writing),
            },
        }
    }

    fn space(&self) -> Option<scsi::Space> {
        let Space { available, used } = (*self.space.lock())?;
        Some(scsi::Space { available, used })
    }
}

/// Adds to a counter that only statistics read.
pub(crate) fn count(counter: &AtomicU64, amount: u64) {
    counter.fetch_add(amount, Ordering::Relaxed);
}

impl LogicalUnit {
    /// Blocks.
    pub(crate) fn new(
        name: String,
        disk: Option<Arc<dyn Disk>>,
        mut unit: Unit,
        depth: usize,
        durable: Durable,
    ) -> Self {
        let counters = Arc::<Counters>::default();
        if let Some(disk) = &disk {
            counters.measure(disk.as_ref());
        }
        unit.figures = Some(Arc::clone(&counters) as _);
        Self {
            name,
            file: Mutex::new(disk.as_ref().and_then(|disk| disk.file())),
            doubt: Mutex::new(disk.is_some().then(|| Doubt::new(durable.beside.clone()))),
            disk: ArcSwapOption::new(disk.map(|disk| Arc::new(Opened(disk)))),
            published: ArcSwap::from_pointee(unit),
            gate: Gate::new(depth),
            places: Arc::new(Semaphore::new(limits::UNIT_REQUESTS_MAX)),
            durable: Arc::new(tokio::sync::Mutex::new(durable)),
            eraser: Arc::default(),
            errand: tokio::sync::Mutex::default(),
            trouble: Mutex::new(None),
            zombies: AtomicUsize::new(0),
            lost: AtomicBool::new(false),
            stuck: AtomicBool::new(false),
            medium_before: Mutex::new(None),
            counters,
            is_short: AtomicBool::new(false),
        }
    }

    /// What holds now. Ask anew for each step of a command.
    pub(crate) fn published(&self) -> Guard<Arc<Unit>> {
        self.published.load()
    }

    /// Only under the unit's lock, and followed by the barrier.
    pub(crate) fn publish(&self, unit: Unit) {
        self.published.store(Arc::new(unit));
    }

    /// The device, while it is open.
    pub(crate) fn disk(&self) -> Option<Arc<dyn Disk>> {
        self.disk
            .load()
            .as_ref()
            .map(|opened| Arc::clone(&opened.0))
    }

    /// The same for one operation, without a count that all shards write to.
    pub(crate) fn opened(&self) -> Guard<Option<Arc<Opened>>> {
        self.disk.load()
    }

    /// Puts a device in or takes it out.
    pub(crate) fn set_disk(&self, disk: Option<Arc<dyn Disk>>) {
        if let Some(disk) = &disk {
            *self.file.lock() = disk.file();
        }
        self.disk.store(disk.map(|disk| Arc::new(Opened(disk))));
    }

    pub(crate) fn file(&self) -> Option<FileId> {
        *self.file.lock()
    }

    pub(crate) fn trouble(&self) -> Option<String> {
        self.trouble.lock().clone()
    }

    pub(crate) fn set_trouble(&self, trouble: Option<String>) {
        *self.trouble.lock() = trouble;
    }

    /// A place for a request to the control plane; none when too many wait already. Who finds none
    /// answers BUSY or a failure: a unit that stalls keeps no other one waiting.
    pub(crate) fn place(&self) -> Option<Place> {
        Arc::clone(&self.places).try_acquire_owned().ok()
    }

    /// Whether writes of this nexus from before an unclean stop of the host are in doubt, and it was
    /// not told.
    pub(crate) fn is_in_doubt(&self, nexus: &Nexus) -> bool {
        let doubt = self.doubt.lock();
        doubt.as_ref().is_some_and(|doubt| doubt.holds(nexus))
    }

    /// It was told, as its acknowledgement shows. Past the bound nexuses are not remembered: they are
    /// told once more in their next session, which does no harm.
    pub(crate) fn told(&self, nexus: &Nexus) {
        if let Some(doubt) = &mut *self.doubt.lock() {
            doubt.tell(nexus);
        }
    }

    /// The device was opened, and this is its document: whom it owes is told.
    pub(crate) fn set_doubt(&self, opened: Beside) {
        *self.doubt.lock() = Some(Doubt::new(opened));
    }

    /// Nexuses in doubt when the device was opened.
    pub(crate) fn doubtful(&self) -> usize {
        let doubt = self.doubt.lock();
        doubt
            .as_ref()
            .map_or(0, |it| crate::doubt::count(&it.opened))
    }

    /// One more aborted command whose I/O goes on.
    pub(crate) fn zombie_born(&self) {
        self.zombies.fetch_add(1, Ordering::SeqCst);
    }

    /// One has ended; `true` when it was the last and the unit was declared stuck.
    ///
    /// The last one to go looks at `stuck` after it has counted itself out, and whoever declares the
    /// unit stuck looks at the count after that. Both orders are sequentially consistent, so at least
    /// one of the two sees the other, and a unit never stays stuck with nothing under way.
    pub(crate) fn zombie_gone(&self) -> bool {
        self.zombies.fetch_sub(1, Ordering::SeqCst) == 1 && self.stuck.load(Ordering::SeqCst)
    }

    /// The shard of one that goes on is gone: it counts for good.
    pub(crate) fn lose(&self) {
        self.lost.store(true, Ordering::SeqCst);
    }

    pub(crate) fn has_lost(&self) -> bool {
        self.lost.load(Ordering::SeqCst)
    }

    pub(crate) fn zombies(&self) -> usize {
        self.zombies.load(Ordering::SeqCst)
    }

    /// Declares the unit stuck, remembering the state of its medium, or takes that back. Returns
    /// what was remembered. Only under the unit's lock.
    pub(crate) fn set_stuck(&self, medium: Option<Medium>) -> Option<Medium> {
        self.stuck.store(medium.is_some(), Ordering::SeqCst);
        std::mem::replace(&mut self.medium_before.lock(), medium)
    }

    pub(crate) fn is_stuck(&self) -> bool {
        self.stuck.load(Ordering::SeqCst)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latencies_are_told_by_powers_of_two() {
        let places = [0, 1, 2, 3, 4, 1023, 1024, u64::MAX].map(bucket);
        assert_eq!(places, [0, 1, 2, 2, 3, 10, 11, LATENCY_BUCKETS - 1]);
    }

    #[test]
    fn what_the_shards_have_counted_is_told_together() {
        let counters = Counters::default();
        for shard in 0..20 {
            count(&counters.of(shard).reads, 1);
            let way = if shard < 5 {
                Way::Writing
            } else {
                Way::Reading
            };
            counters.of(shard).answered(Duration::from_micros(3), way);
        }
        let told = counters.snapshot();
        assert_eq!((told.reads, told.latency[2], told.micros), (20, 20, 60));
        let told = counters.counted();
        assert_eq!((told.reading.micros, told.writing.micros), (45, 15));
    }

    #[test]
    fn past_the_bound_nexuses_are_told_again() {
        let directory = tempfile::tempdir().unwrap();
        let backing = disk::Backing::Ram {
            size: 512,
            block_size: 512,
        };
        let store = BesideStore::for_device(&backing, "ram", directory.path()).unwrap();
        let mut beside = store.load_or_create().unwrap();
        let nexus = |number: u32| Nexus::new(format!("iqn.2026-11.test:{number}"), [0; 6], 1);
        let most = u32::try_from(limits::TOLD_MAX).unwrap();
        // More than the document has names for: everybody is owed.
        for number in 0..=most {
            beside.wrote(&nexus(number).to_string(), "an earlier boot");
        }
        assert!(beside.settle("this boot"));
        let mut doubt = Doubt::new(beside);
        for number in 0..2 * most {
            assert!(doubt.holds(&nexus(number)));
            doubt.tell(&nexus(number));
        }
        assert_eq!(doubt.told.len(), limits::TOLD_MAX);
        assert!(!doubt.holds(&nexus(0)));
        assert!(doubt.holds(&nexus(2 * most)));
        assert!(doubt.holds(&nexus(most)), "not remembered, so told again");
    }
}
