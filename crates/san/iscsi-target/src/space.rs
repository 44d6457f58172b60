//! Checks the free space under thin images and snapshots periodically, and reports when it is low.
//!
//! A file system that does not answer keeps one thread, and none of the devices on others waiting.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use boxed::JoinHandle;
use lun::{BarrierRequest, LogicalUnit};
use parking_lot::Mutex;
use scsi::change::Selector;
use scsi::{Attention, Figures};

use crate::apply::blocking;
use crate::limits;
use crate::notice::Notice;
use crate::service::{Inner, Service};
use crate::snapshot;

/// A file system, as a device number.
type FileSystem = (u32, u32);

/// State of the periodic check.
#[derive(Debug, Default)]
pub(crate) struct SpaceWatch {
    /// File systems that are being checked.
    asked: Mutex<HashSet<FileSystem>>,
    /// File systems whose image files are being checked.
    pub(crate) image_checks: Arc<Mutex<HashSet<FileSystem>>>,
    /// The last result for each device that has snapshots.
    pub(crate) snapshots: Mutex<HashMap<String, snapshot::Measured>>,
    /// The last measurement of each RBD device, by the ID of its LUN.
    pub(crate) rbd: Mutex<HashMap<String, lun::snapshot::rbd::RbdUsage>>,
}

impl Service {
    /// Ends with the service.
    pub(crate) async fn watch_space(inner: Weak<Inner>) {
        while let Some(inner) = inner.upgrade() {
            Self { inner }.look_at_space();
            tokio::time::sleep(limits::SPACE_LOOK).await;
        }
    }

    /// Starts one task for each file system that has thin images or snapshots.
    pub(crate) fn look_at_space(&self) -> Vec<JoinHandle<()>> {
        let (exports, watch) = (self.shared().exports.load(), &self.inner.space);
        let has_snapshots = |name: &String| {
            exports
                .units
                .get(name)
                .is_some_and(|unit| snapshot::has_any(unit))
        };
        watch.snapshots.lock().retain(|name, _| has_snapshots(name));
        let mut lying: HashMap<FileSystem, Vec<Arc<LogicalUnit>>> = HashMap::new();
        for unit in exports.units.values() {
            if unit.counters.space().is_some() || snapshot::has_any(unit) {
                // Block devices have no file; their snapshots are all in the data directory.
                let place = unit.file().map_or((0, 0), |file| file.file_system());
                lying.entry(place).or_default().push(Arc::clone(unit));
            }
        }
        lying.retain(|place, _| watch.asked.lock().insert(*place));
        let start = |(place, units)| {
            boxed::spawn(Self::check_space(Arc::downgrade(&self.inner), place, units))
        };
        lying.into_iter().map(start).collect()
    }

    async fn check_space(inner: Weak<Inner>, place: FileSystem, units: Vec<Arc<LogicalUnit>>) {
        let measure = |unit: Arc<LogicalUnit>| {
            if let Some(disk) = unit.disk() {
                unit.counters.measure(disk.as_ref());
            }
            (snapshot::inspect(&unit), unit)
        };
        let measured = blocking(move || units.into_iter().map(measure).collect::<Vec<_>>());
        let measured = measured.await.unwrap_or_default();
        let Some(inner) = inner.upgrade() else { return };
        inner.space.asked.lock().remove(&place);
        let service = Self { inner };
        for (space, unit) in measured {
            service.judge_space(&unit).await;
            if let Some(space) = space {
                service.record_snapshot_space(&unit, space).await;
            }
        }
    }

    /// Tells, once, that a device has less space than it should have; once more after there was clearly enough.
    pub(crate) async fn judge_space(&self, unit: &Arc<LogicalUnit>) {
        let threshold = unit.published().space_threshold;
        let Some(space) = unit.counters.space() else {
            return;
        };
        if space.available >= threshold {
            let enough = space.available >= threshold.saturating_add(threshold / 8);
            unit.is_short.fetch_and(!enough, Ordering::Relaxed);
            return;
        }
        if unit.is_short.swap(true, Ordering::Relaxed) {
            return;
        }
        self.warn_of_space(unit, space.available).await;
    }

    /// Records the low-space event and raises the threshold unit attention.
    pub(crate) async fn warn_of_space(&self, unit: &Arc<LogicalUnit>, available: u64) {
        self.shared().tell(Notice::SpaceShort {
            device: unit.name.clone(),
            available,
        });
        let work = BarrierRequest {
            attentions: vec![(Selector::All, Attention::ThinThreshold)],
            ..BarrierRequest::new(unit)
        };
        // It asks nobody to end anything: a shard that is late tells its initiators later.
        let _ = self.inner.control.luns.barrier(work).await;
    }
}
