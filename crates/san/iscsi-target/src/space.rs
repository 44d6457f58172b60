//! Checks the free space under thin images and snapshots periodically, and reports when it is low.
//!
//! A file system that does not answer keeps one thread, and none of the devices on others waiting.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use lun::{BarrierRequest, LogicalUnit};
use parking_lot::Mutex;
use scsi::change::Selector;
use scsi::{Attention, Figures};
use tokio::time::{Instant, timeout_at};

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
    /// Locked while the file system is being checked.
    checks: Mutex<HashMap<FileSystem, Arc<tokio::sync::Mutex<()>>>>,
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
            Self { inner }.look_at_space(None, Duration::ZERO).await;
            tokio::time::sleep(limits::SPACE_LOOK).await;
        }
    }

    /// Checks each file system on which `devices` (default: all) have thin images or snapshots. Returns whether all
    /// checks ended within `wait`; those that have begun continue.
    #[boxed::future]
    pub(crate) async fn look_at_space(&self, devices: Option<&[String]>, wait: Duration) -> bool {
        let deadline = Instant::now() + wait;
        let start = |(place, units)| {
            let lock = Arc::clone(self.inner.space.checks.lock().entry(place).or_default());
            let inner = Arc::downgrade(&self.inner);
            boxed::spawn(async move {
                // A check that is already running may have missed a change.
                let _guard = timeout_at(deadline, lock.lock()).await.ok()?;
                Self::check_space(inner, units).await
            })
        };
        for check in Vec::from_iter(self.file_systems(devices).into_iter().map(start)) {
            if !matches!(timeout_at(deadline, check).await, Ok(Ok(Some(())))) {
                return false;
            }
        }
        true
    }

    fn file_systems(
        &self,
        devices: Option<&[String]>,
    ) -> HashMap<FileSystem, Vec<Arc<LogicalUnit>>> {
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
            if devices.is_none_or(|names| names.contains(&unit.name))
                && (unit.counters.space().is_some() || snapshot::has_any(unit))
            {
                // Block devices have no file; their snapshots are all in the data directory.
                let place = unit.file().map_or((0, 0), |file| file.file_system());
                lying.entry(place).or_default().push(Arc::clone(unit));
            }
        }
        lying
    }

    async fn check_space(inner: Weak<Inner>, units: Vec<Arc<LogicalUnit>>) -> Option<()> {
        let measure = |unit: Arc<LogicalUnit>| {
            if let Some(disk) = unit.disk() {
                unit.counters.measure(disk.as_ref());
            }
            (snapshot::inspect(&unit), unit)
        };
        let measured = blocking(move || units.into_iter().map(measure).collect::<Vec<_>>());
        let measured = measured.await.ok()?;
        let service = Self {
            inner: inner.upgrade()?,
        };
        for (space, unit) in measured {
            service.judge_space(&unit).await;
            if let Some(space) = space {
                service.record_snapshot_space(&unit, space).await;
            }
        }
        Some(())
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
