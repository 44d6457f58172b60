//! The space that snapshots hold. Measuring reads extent maps, which takes long for large images.

use std::collections::HashMap;
use std::sync::Arc;

use api::health::StorageCapacity;
use changes::Admin;
use iscsi_target::snapshot::usage::Usage;
use san_config::snapshot::{SnapshotMethod, SnapshotState};

use crate::capacity::Image;
use crate::checks::protection::{DeviceSnapshots, Protection};
use crate::monitor::{Monitor, SnapshotUsage};
use crate::{limits, probe};

pub(crate) async fn follow(monitor: Arc<Monitor>, admin: Admin) {
    loop {
        let started = tasks::now();
        let (last, config) = (monitor.last().unwrap_or_default(), admin.san().config());
        let mut usage = None;
        if !last.protection.devices.is_empty() {
            let work = move || {
                let measured = config.devices.iter().filter_map(|device| {
                    let snapshots = last.protection.devices.get(&device.name)?;
                    Some((device.name.clone(), measure(Image::of(device), snapshots)?))
                });
                measured.collect()
            };
            usage = probe::detached(work).await;
        }
        *monitor.snapshot_usage.lock() = usage.unwrap_or_default();
        let pause = started.elapsed() * limits::SNAPSHOT_USAGE_PAUSE_FACTOR;
        let pause = pause.clamp(
            limits::SNAPSHOT_USAGE_PAUSE,
            limits::SNAPSHOT_USAGE_PAUSE_MAX,
        );
        tokio::time::sleep(pause).await;
    }
}

/// `None` for RBD snapshots, and after an error. Waits for the disk.
fn measure(image: Option<Image<'_>>, device: &DeviceSnapshots) -> Option<(u64, String)> {
    let files = device
        .in_state(SnapshotState::Complete)
        .filter(|snapshot| snapshot.method != SnapshotMethod::Rbd);
    let files = Vec::from_iter(files.cloned());
    let place = probe::measure(&files.first()?.path, &mut HashMap::new()).ok()?;
    let image = image.map(|image| image.path.to_owned());
    let bytes = Usage::default().bytes(&[(image, files)], limits::SNAPSHOT_USAGE_PAUSE_MAX);
    Some((bytes, place.file_system.mount_point.clone()))
}

/// Adds the last measurements to this host's capacity.
pub(crate) fn add(capacity: &mut StorageCapacity, protection: &Protection, usage: &SnapshotUsage) {
    for device in &mut capacity.devices {
        let snapshots = protection.devices.get(&device.name);
        device.snapshots = snapshots.map_or(0, |device| device.snapshots.len());
        if device.snapshots == 0 {
            device.snapshot_bytes.get_or_insert(0);
        } else if let Some((bytes, place)) = usage.get(&device.name) {
            device.snapshot_bytes = Some(*bytes);
            let mut spaces = capacity.file_systems.iter_mut();
            if let Some(space) = spaces.find(|space| space.mount_point == *place) {
                space.snapshot_bytes = space.snapshot_bytes.saturating_add(*bytes).min(space.used);
            }
        }
    }
}
