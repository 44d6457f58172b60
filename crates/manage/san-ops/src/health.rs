//! Collects what the health checks need to know.

use std::collections::BTreeMap;

use ::health::{DeviceSnapshots, Protection};

use crate::{SanOps, backups, schedules};

/// The state of snapshots, repositories and schedules, from memory.
pub fn protection(ops: &SanOps) -> Protection {
    let mut devices = BTreeMap::<String, DeviceSnapshots>::new();
    if let Some(service) = ops.san().running() {
        for snapshot in service.all_snapshots() {
            let device = devices.entry(snapshot.device.clone()).or_default();
            device.snapshots.push(snapshot);
        }
        for (name, device) in &mut devices {
            device.space = service.snapshot_space(name);
        }
    }
    Protection {
        devices,
        repositories: ops.backups.views(ops),
        unconnected: backups::unconnected(ops),
        schedules: schedules::views(ops),
    }
}
