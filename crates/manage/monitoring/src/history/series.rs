//! The history of one host or VM at four resolutions, and its stored format.
//!
//! A file holds 241, 289, 337 and 361 slots for the hour, day, week and month. A slot has 16 little-endian words:
//!
//! | Word | Type | Content |
//! |---|---|---|
//! | 0 | `u32` | Start of the step, in units of 15 seconds since 1970 |
//! | 1 | `u32` | Sequence number of the last sample in the slot; 0 if the slot is empty |
//! | 2 | `f32` | Seconds that the samples cover |
//! | 3 to 14 | `f32` | Averages, in the order of [`values`] |
//! | 15 | `u32` | CRC-32C of the other words |
//!
//! A slot with a wrong checksum is empty, so a torn write loses only that step. A new step replaces the slot with the
//! lowest sequence number, so a wrong clock expires no more history than a correct clock.

use std::ops::Range;

use api::history::{UsageHistory, UsagePoint, UsageRange};

const SLOTS: usize = 1228;
const TIME_UNIT: u64 = 15;
pub(super) const SLOT_BYTES: usize = 64;
pub(super) const FILE_BYTES: usize = SLOTS * SLOT_BYTES;
pub(super) const RANGES: [UsageRange; 4] = [
    UsageRange::Hour,
    UsageRange::Day,
    UsageRange::Week,
    UsageRange::Month,
];

/// The step in seconds and the slots of a range, including one slot for the current step.
const fn layout(range: UsageRange) -> (u64, Range<usize>) {
    match range {
        UsageRange::Hour => (15, 0..241),
        UsageRange::Day => (300, 241..530),
        UsageRange::Week => (1800, 530..867),
        UsageRange::Month => (7200, 867..SLOTS),
    }
}

const fn values(point: &mut UsagePoint) -> [&mut f32; 12] {
    [
        &mut point.cpu,
        &mut point.io_wait,
        &mut point.memory_used,
        &mut point.memory_total,
        &mut point.network_received,
        &mut point.network_sent,
        &mut point.disk_read,
        &mut point.disk_written,
        &mut point.iscsi_read,
        &mut point.iscsi_written,
        &mut point.iscsi_read_iops,
        &mut point.iscsi_write_iops,
    ]
}

/// Adds `other` to an average, weighted by the time that each covers.
fn blend(average: &mut UsagePoint, mut other: UsagePoint) {
    average.seconds += other.seconds;
    let weight = other.seconds / average.seconds;
    for (average, other) in values(average).into_iter().zip(values(&mut other)) {
        *average += (*other - *average) * weight;
    }
}

/// Adds the points that lie in the period of `history`. Points of the same step are averaged.
pub(super) fn merge(history: &mut UsageHistory, points: impl IntoIterator<Item = UsagePoint>) {
    let (period, known) = (history.start..=history.end, &mut history.points);
    for point in points {
        if point.seconds > 0.0 && period.contains(&point.time) {
            match known.binary_search_by_key(&point.time, |known| known.time) {
                Ok(index) => blend(&mut known[index], point),
                Err(index) => known.insert(index, point),
            }
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Slot {
    sequence: u32,
    point: UsagePoint,
}

impl Slot {
    fn encode(mut self) -> Vec<u8> {
        let time = u32::try_from(self.point.time / TIME_UNIT).unwrap_or(u32::MAX);
        let head = [time, self.sequence, self.point.seconds.to_bits()];
        let averages = values(&mut self.point).map(|value| value.to_bits());
        let words = head.into_iter().chain(averages);
        let mut bytes: Vec<u8> = words.flat_map(u32::to_le_bytes).collect();
        bytes.extend(crc_fast::crc32_iscsi(&bytes).to_le_bytes());
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (content, checksum) = bytes.split_last_chunk()?;
        if crc_fast::crc32_iscsi(content) != u32::from_le_bytes(*checksum) {
            return None;
        }
        let mut words = content
            .as_chunks()
            .0
            .iter()
            .copied()
            .map(u32::from_le_bytes);
        let (time, sequence) = (words.next()?, words.next()?);
        let mut point = UsagePoint {
            time: u64::from(time) * TIME_UNIT,
            seconds: f32::from_bits(words.next()?),
            ..UsagePoint::default()
        };
        for value in values(&mut point) {
            *value = f32::from_bits(words.next()?);
        }
        Some(Self { sequence, point })
    }
}

#[derive(Clone, Debug)]
pub(super) struct Series {
    slots: Vec<Slot>,
    /// Sequence number of the last sample.
    pub(super) sequence: u32,
    /// Sequence number of the last sample that is in the file.
    pub(super) saved: u32,
    /// Time of the last sample.
    pub(super) updated: u64,
}

impl Default for Series {
    fn default() -> Self {
        Self::decode(&[])
    }
}

impl Series {
    /// Keeps every intact slot of a file.
    pub(super) fn decode(file: &[u8]) -> Self {
        let mut slots = vec![Slot::default(); SLOTS];
        for (slot, bytes) in slots.iter_mut().zip(file.as_chunks::<SLOT_BYTES>().0) {
            *slot = Slot::decode(bytes).unwrap_or_default();
        }
        let stamps = slots.iter().map(|slot| (slot.sequence, slot.point.time));
        let (sequence, updated) = stamps.max().unwrap_or_default();
        Self {
            slots,
            sequence,
            saved: sequence,
            updated,
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        self.slots.iter().flat_map(|slot| slot.encode()).collect()
    }

    /// File offset and content of each slot that has changed since the last save.
    pub(super) fn unsaved(&self) -> impl Iterator<Item = (u64, Vec<u8>)> {
        let slots = (0..).step_by(SLOT_BYTES).zip(&self.slots);
        let changed = slots.filter(|(_, slot)| slot.sequence > self.saved);
        changed.map(|(offset, slot)| (offset, slot.encode()))
    }

    pub(super) fn record(&mut self, sample: UsagePoint) {
        self.sequence = self.sequence.saturating_add(1);
        self.updated = sample.time;
        for (step, slots) in RANGES.map(layout) {
            let time = sample.time - sample.time % step;
            let slots = &mut self.slots[slots];
            if let Some(slot) = slots.iter_mut().find(|slot| slot.point.time == time) {
                blend(&mut slot.point, sample);
                slot.sequence = self.sequence;
            } else if let Some(slot) = slots.iter_mut().min_by_key(|slot| slot.sequence) {
                slot.point = UsagePoint { time, ..sample };
                slot.sequence = self.sequence;
            }
        }
    }

    /// The range that ends at `now`, in seconds since 1970.
    pub(super) fn history(&self, range: UsageRange, now: u64) -> UsageHistory {
        let (step, slots) = layout(range);
        let end = now - now % step;
        let mut history = UsageHistory {
            step,
            start: end.saturating_sub(step * (slots.len() as u64 - 1)),
            end,
            ..UsageHistory::default()
        };
        merge(
            &mut history,
            self.slots[slots].iter().map(|slot| slot.point),
        );
        history
    }
}
