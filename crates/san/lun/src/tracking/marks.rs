//! The state that the data path updates: recent changes and marked regions. No I/O.

use std::collections::BTreeMap;
use std::thread::Thread;

use disk::Extent;
use tokio::sync::oneshot;

use super::bitmap::{Bitmap, REGION_BYTES, units};
use super::history::CheckpointId;

#[derive(Debug, Default)]
struct Region {
    /// The period of the last change.
    period: u64,
    /// The region's bit in the intent file is durable.
    durable: bool,
}

/// A checkpoint that is not in the history yet.
#[derive(Debug)]
pub(super) struct Cut {
    pub(super) id: CheckpointId,
    pub(super) size: u64,
    pub(super) recent: Bitmap,
}

#[derive(Debug, Default)]
pub(super) struct Marks {
    pub(super) cuts: Vec<Cut>,
    /// Changes after the last cut that are not in the history yet.
    pub(super) recent: Bitmap,
    /// Includes every region with changes that the saved history lacks.
    regions: BTreeMap<u64, Region>,
    /// Rises with each cut and each save.
    period: u64,
    /// Recovery would trust the intent file, so a change must wait for its region's bit.
    pub(super) guarded: bool,
    /// A change waits for a bit that no running write of the intent file covers.
    pub(super) sync_wanted: bool,
    /// The number of own changes that were recorded.
    pub(super) count: u64,
    /// All blocks have been marked since the last cut.
    all_marked: bool,
    /// The intent file lacks a write by another program, so it must not get a newer stamp.
    pub(super) outdated: bool,
    /// Completed changes that wait until the image's stamp is recorded. The LUN's queue depth limits them.
    pub(super) stamp_waiters: Vec<oneshot::Sender<()>>,
    /// The intent file is being written and synced.
    pub(super) writing: bool,
    /// The thread that writes the intent file is running.
    pub(super) syncing: bool,
    /// The thread that saves the history periodically.
    pub(super) saver: Option<Thread>,
}

impl Marks {
    /// Records a change. Returns `true` if it may start; otherwise call again after the next write of
    /// the intent file.
    pub(super) fn record(&mut self, extents: &[Extent]) -> bool {
        self.count += 1;
        let mut durable = true;
        for extent in extents {
            self.recent.insert(*extent);
            for number in units(*extent, REGION_BYTES) {
                let region = self.regions.entry(number).or_insert_with(|| {
                    self.sync_wanted |= self.guarded;
                    Region::default()
                });
                region.period = self.period;
                durable &= region.durable;
            }
        }
        durable || !self.guarded
    }

    /// Records a write by another program to a device of `size` bytes. Returns `true` for the first one since the last cut.
    pub(super) fn record_outside(&mut self, size: u64) -> bool {
        let is_first = !std::mem::replace(&mut self.all_marked, true);
        if is_first {
            let count = self.count;
            self.record(&[Extent {
                offset: 0,
                len: size,
            }]);
            (self.count, self.outdated) = (count, true);
        }
        is_first
    }

    pub(super) fn cut(&mut self, id: CheckpointId, size: u64) {
        self.all_marked = false;
        let recent = std::mem::take(&mut self.recent);
        self.cuts.push(Cut { id, size, recent });
        self.end_period();
    }

    /// Returns the period that has ended.
    pub(super) const fn end_period(&mut self) -> u64 {
        self.period += 1;
        self.period - 1
    }

    /// Clears the regions that were last changed before `period`. Their changes must be saved.
    pub(super) fn clear_before(&mut self, period: u64) {
        self.regions.retain(|_, region| region.period >= period);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.regions.is_empty()
    }

    /// Returns the regions to write to the intent file. Follow with `end_sync` or `unguard`.
    pub(super) fn begin_sync(&mut self, guarded: bool) -> Vec<u64> {
        (self.guarded, self.sync_wanted) = (guarded, false);
        self.regions.keys().copied().collect()
    }

    pub(super) fn end_sync(&mut self, regions: &[u64]) {
        for number in regions {
            self.regions.entry(*number).or_default().durable = true;
        }
    }

    /// Lets all changes start. The intent file must be invalid.
    pub(super) fn unguard(&mut self) {
        (self.guarded, self.sync_wanted) = (false, false);
        for region in self.regions.values_mut() {
            region.durable = false;
        }
    }
}
