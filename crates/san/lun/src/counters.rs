//! I/O statistics of a logical unit, sharded so that shards rarely write to the same cache line.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use disk::{Disk, FileMaintenance, Space};
use parking_lot::Mutex;
use san_config::info::DeviceCounters;
use san_config::limits::LATENCY_BUCKETS;
use scsi::{Counted, Figures, Moved, Way};

use crate::limits::COUNTER_COPIES;

/// Counters of a device, in a few copies: so shards seldom write to the same cache lines. And what was last measured
/// beneath it.
#[derive(Debug, Default)]
pub struct Counters {
    copies: [Counts; COUNTER_COPIES],
    space: Mutex<Option<Space>>,
}

/// What some of the shards have counted.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct Counts {
    /// Completed reads.
    pub reads: AtomicU64,
    /// Bytes read.
    pub bytes_read: AtomicU64,
    /// Completed writes.
    pub writes: AtomicU64,
    /// Bytes written.
    pub bytes_written: AtomicU64,
    /// Failed disk operations.
    pub errors: AtomicU64,
    /// Those of writes among them.
    pub write_errors: AtomicU64,
    /// Commands by the time that they took.
    latency: [AtomicU64; LATENCY_BUCKETS],
    /// Of reads, of writes, and of what is neither.
    micros: [AtomicU64; 3],
}

/// The place of a time among the latencies.
#[inline]
fn bucket(micros: u64) -> usize {
    let bits = usize::try_from(u64::BITS - micros.leading_zeros()).unwrap_or(usize::MAX);
    bits.min(LATENCY_BUCKETS - 1)
}

impl Counts {
    /// A command was answered.
    #[inline]
    pub fn answered(&self, after: Duration, way: Way) {
        let micros = u64::try_from(after.as_micros()).unwrap_or(u64::MAX);
        if let Some(counter) = self.latency.get(bucket(micros)) {
            count(counter, 1);
        }
        count(&self.micros[way as usize], micros);
    }
}

impl Counters {
    /// Those of a shard.
    #[inline]
    pub fn of(&self, shard: usize) -> &Counts {
        &self.copies[shard % COUNTER_COPIES]
    }

    fn sum(&self, of: impl Fn(&Counts) -> &AtomicU64) -> u64 {
        let counts = self.copies.iter();
        counts.map(|it| of(it).load(Ordering::Relaxed)).sum()
    }

    /// Asks a disk how much space there is beneath it. One that cannot say right now has what it had. Blocks.
    pub fn measure(&self, disk: &dyn Disk) {
        if let Some(space) = disk.maintenance().and_then(FileMaintenance::space) {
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
#[inline]
pub fn count(counter: &AtomicU64, amount: u64) {
    counter.fetch_add(amount, Ordering::Relaxed);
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
}
