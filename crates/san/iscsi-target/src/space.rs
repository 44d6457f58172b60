//! Space beneath thin images: asked for now and then, and told when it runs short.
//!
//! A file system that does not answer keeps one thread, and none of the devices on others waiting.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use lun::{BarrierRequest, LogicalUnit};
use parking_lot::Mutex;
use scsi::change::Selector;
use scsi::{Attention, Figures};

use crate::apply::blocking;
use crate::limits;
use crate::notice::Notice;
use crate::service::{Inner, Service};

/// A file system, as a device number.
type FileSystem = (u32, u32);

/// File systems that are being asked.
type Asked = Arc<Mutex<HashSet<FileSystem>>>;

impl Service {
    /// Ends with the service.
    pub(crate) async fn watch_space(inner: Weak<Inner>) {
        let asked = Asked::default();
        while let Some(inner) = inner.upgrade() {
            Self { inner }.look_at_space(&asked);
            tokio::time::sleep(limits::SPACE_LOOK).await;
        }
    }

    fn look_at_space(&self, asked: &Asked) {
        let exports = self.shared().exports.load();
        let mut lying: HashMap<FileSystem, Vec<Arc<LogicalUnit>>> = HashMap::new();
        let thin = |unit: &&Arc<LogicalUnit>| unit.counters.space().is_some();
        for unit in exports.units.values().filter(thin) {
            if let Some(file) = unit.file() {
                let units = lying.entry(file.file_system()).or_default();
                units.push(Arc::clone(unit));
            }
        }
        for (place, units) in lying {
            if !asked.lock().insert(place) {
                continue;
            }
            let (inner, asked) = (Arc::downgrade(&self.inner), Arc::clone(asked));
            tokio::spawn(async move {
                let measured = blocking(move || {
                    for unit in &units {
                        if let Some(disk) = unit.disk() {
                            unit.counters.measure(disk.as_ref());
                        }
                    }
                    units
                });
                let measured = measured.await.unwrap_or_default();
                asked.lock().remove(&place);
                let Some(inner) = inner.upgrade() else { return };
                let service = Self { inner };
                for unit in &measured {
                    service.judge_space(unit).await;
                }
            });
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
        self.shared().tell(Notice::SpaceShort {
            device: unit.name.clone(),
            available: space.available,
        });
        let work = BarrierRequest {
            attentions: vec![(Selector::All, Attention::ThinThreshold)],
            ..BarrierRequest::new(unit)
        };
        // It asks nobody to end anything: a shard that is late tells its initiators later.
        let _ = self.inner.control.luns.barrier(work).await;
    }
}
