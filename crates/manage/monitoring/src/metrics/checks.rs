//! Metrics of the health checks and of capacity.

use std::fmt;

use api::health::{DeviceSpace, FileSystemSpace, HealthCheck, HealthStatus};
use health::Snapshot;

use super::{Row, Writer, number};

const DAY: f64 = 86_400.0;

pub(super) fn write(snapshot: &Snapshot, to: &mut Writer<'_>) -> fmt::Result {
    let status = [(Vec::new(), level(snapshot.health.status))];
    to.gauge(
        "health_status",
        "0 for ok, 1 for warning, 2 for critical",
        &status,
    )?;
    let row = |check: &HealthCheck| {
        let labels = vec![
            ("check", check.name.clone()),
            ("subject", check.subject.clone()),
            ("host", check.host.clone().unwrap_or_default()),
        ];
        (labels, level(check.severity))
    };
    let checks = snapshot.health.checks.iter().map(row);
    let help = "A failing health check: 1 for warning, 2 for critical";
    to.gauge("health_check", help, &checks.collect::<Vec<_>>())?;
    let muted: Vec<_> = snapshot.health.muted.iter().map(row).collect();
    let help = "A failing health check that is muted: 1 for warning, 2 for critical";
    to.gauge("health_check_muted", help, &muted)?;
    let duration = [(Vec::new(), snapshot.duration.as_secs_f64())];
    to.gauge(
        "health_evaluation_seconds",
        "Duration of the last health evaluation",
        &duration,
    )?;
    file_systems(&snapshot.capacity.file_systems, to)?;
    devices(&snapshot.capacity.devices, to)
}

const fn level(status: HealthStatus) -> f64 {
    match status {
        HealthStatus::Ok => 0.0,
        HealthStatus::Warning => 1.0,
        HealthStatus::Critical => 2.0,
    }
}

fn file_systems(all: &[FileSystemSpace], to: &mut Writer<'_>) -> fmt::Result {
    let rows = |value: fn(&FileSystemSpace) -> Option<f64>| -> Vec<Row> {
        let row = |space: &FileSystemSpace| {
            let labels = vec![
                ("host", space.host.clone()),
                ("mountpoint", space.mount_point.clone()),
            ];
            Some((labels, value(space)?))
        };
        all.iter().filter_map(row).collect()
    };
    let size = rows(|space| Some(number(space.size)));
    to.gauge("filesystem_size_bytes", "Size of the file system", &size)?;
    let used = rows(|space| Some(number(space.used)));
    to.gauge("filesystem_used_bytes", "Used space", &used)?;
    let free = rows(|space| Some(number(space.free)));
    to.gauge("filesystem_free_bytes", "Available space", &free)?;
    let images = rows(|space| Some(number(space.provisioned)));
    to.gauge(
        "filesystem_provisioned_bytes",
        "Total size of the images",
        &images,
    )?;
    let snapshots = rows(|space| Some(number(space.snapshot_bytes)));
    to.gauge(
        "filesystem_snapshot_bytes",
        "Space that only snapshots hold",
        &snapshots,
    )?;
    let left = rows(|space| Some(space.days_until_full? * DAY));
    let help = "Estimated time until the file system is full; absent if usage is not growing";
    to.gauge("filesystem_until_full_seconds", help, &left)
}

fn devices(all: &[DeviceSpace], to: &mut Writer<'_>) -> fmt::Result {
    let rows = |value: fn(&DeviceSpace) -> u64| -> Vec<Row> {
        let row =
            |space: &DeviceSpace| (vec![("device", space.name.clone())], number(value(space)));
        all.iter().map(row).collect()
    };
    let help = "Size of the device that initiators see";
    to.gauge(
        "device_provisioned_bytes",
        help,
        &rows(|space| space.provisioned),
    )?;
    let help = "Space that the device has allocated";
    to.gauge("device_used_bytes", help, &rows(|space| space.used))?;
    let help = "Space that the device can still allocate";
    to.gauge("device_free_bytes", help, &rows(|space| space.free))
}
