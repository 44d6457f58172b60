//! Measures the space of an RBD image and its snapshots, on any gateway.

use std::collections::BTreeMap;
use std::ops::Range;

use ceph::{Image, Pool, Precision, block_on};

use super::records::Record;
use super::snapshot_name;
use crate::snapshot::catalogue::Catalogue;
use crate::tracking::CheckpointId;

type Ranges = Vec<Range<u64>>;

/// The most bytes of changed objects that one comparison examines. Each object costs two OSD requests.
const EXAMINED_MAX: u64 = 4 << 30;
/// The default object size of RBD.
const SAMPLE_BYTES: u64 = 4 << 20;

/// A snapshot uses the data that was overwritten before the next snapshot, or in the image after the last one.
#[derive(Clone, Debug, Default)]
pub struct RbdUsage {
    /// The bytes of the image's own objects.
    pub used: u64,
    /// The successor and the bytes of each snapshot.
    snapshots: BTreeMap<CheckpointId, (Option<CheckpointId>, u64)>,
}

impl RbdUsage {
    /// The bytes of the measured snapshots that still exist.
    #[must_use]
    pub fn snapshot_bytes(&self, catalogue: &Catalogue) -> u64 {
        let kept = self
            .snapshots
            .iter()
            .filter(|(id, _)| catalogue.needs(**id));
        kept.map(|(_, (_, bytes))| bytes).sum()
    }

    /// Measures again. Two snapshots are compared only once, because they never change. Blocks.
    pub fn measure(
        &mut self,
        pool: &Pool,
        name: &str,
        catalogue: &Catalogue,
    ) -> Result<(), ceph::Error> {
        let head = pool.open_image(name, true)?;
        self.used = total(&block_on(head.changes(
            None,
            0..head.size()?,
            Precision::OwnObjects,
        ))?);
        let (present, mut records) = (head.snapshots()?, catalogue.rbd.snapshots.clone());
        records.retain(|record| present.contains(&snapshot_name(record.id)));
        self.snapshots
            .retain(|id, _| records.iter().any(|record| record.id == *id));
        let open = |record: &Record| pool.open_snapshot(name, &snapshot_name(record.id), false);
        let mut result = Ok(());
        for (index, record) in records.iter().enumerate() {
            let next = records.get(index + 1);
            let successor = next.map(|next| next.id);
            if next.is_some()
                && self
                    .snapshots
                    .get(&record.id)
                    .is_some_and(|known| known.0 == successor)
            {
                continue;
            }
            let compare = || {
                let (later, rollbacks) = match next {
                    Some(next) => (open(next)?, next.rollbacks),
                    None => (head.clone(), catalogue.rbd.rollbacks),
                };
                overwritten(record, &open(record)?, &later, rollbacks)
            };
            match compare() {
                Ok(bytes) => _ = self.snapshots.insert(record.id, (successor, bytes)),
                Err(error) => result = Err(error),
            }
        }
        result
    }
}

fn overwritten(
    record: &Record,
    snapshot: &Image,
    later: &Image,
    rollbacks: u64,
) -> Result<u64, ceph::Error> {
    let (since, size) = (snapshot_name(record.id), record.size.min(later.size()?));
    let changed = |range, precision| block_on(later.changes(Some(&since), range, precision));
    let mut objects = block_on(snapshot.changes(None, 0..size, Precision::OwnObjects))?;
    // Fast-diff omits the changes that a rollback makes.
    if rollbacks == record.rollbacks {
        objects = common(&objects, &changed(0..size, Precision::Objects)?);
    }
    let (all, sample, mut bytes) = (total(&objects), sample(objects), 0);
    let examined = total(&sample).max(1);
    for run in sample {
        let data = block_on(snapshot.changes(None, run.clone(), Precision::Bytes))?;
        bytes += total(&common(&data, &changed(run, Precision::Bytes)?));
    }
    Ok(u64::try_from(u128::from(bytes) * u128::from(all) / u128::from(examined)).unwrap_or(all))
}

/// All objects, or evenly spaced ones if they exceed [`EXAMINED_MAX`].
fn sample(objects: Ranges) -> Ranges {
    let step = total(&objects).div_ceil(EXAMINED_MAX);
    if step <= 1 {
        return objects;
    }
    let pieces = objects.into_iter().flat_map(|Range { start, end }| {
        let starts = (0..(end - start).div_ceil(SAMPLE_BYTES))
            .map(move |index| start + index * SAMPLE_BYTES);
        starts.map(move |start| start..end.min(start + SAMPLE_BYTES))
    });
    // An odd step does not follow the layout of a file system, which repeats at powers of two.
    pieces
        .step_by(usize::try_from(step | 1).unwrap_or(usize::MAX))
        .collect()
}

fn total(ranges: &[Range<u64>]) -> u64 {
    ranges.iter().map(|range| range.end - range.start).sum()
}

/// The intersection of two sorted lists of disjoint ranges.
fn common(first: &[Range<u64>], second: &[Range<u64>]) -> Ranges {
    let mut both = Vec::new();
    for one in first {
        let rest = &second[second.partition_point(|other| other.end <= one.start)..];
        let touching = rest.iter().take_while(|other| other.start < one.end);
        both.extend(touching.map(|other| one.start.max(other.start)..one.end.min(other.end)));
    }
    both
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_rbd_comparison_examines_a_bounded_sample() {
        let small = vec![0..SAMPLE_BYTES, 1 << 30..2 << 30];
        assert_eq!(sample(small.clone()), small);
        let large = sample(vec![0..1 << 40, 15 << 40..16 << 40]);
        assert!((EXAMINED_MAX / 2..=EXAMINED_MAX).contains(&total(&large)));
        assert!(large.last().unwrap().start > 15 << 40);
    }
}
