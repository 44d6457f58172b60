//! `/status`

use api::Result;
use api::view::{Count, DeviceState, Status};
use changes::Admin;

use crate::{Routes, op};

pub(super) fn routes() -> Routes {
    Routes::default().on(op::status(), show)
}

async fn show(admin: Admin) -> Result<Status> {
    let service = admin.san();
    let status = service.status();
    let config = service.config();
    let devices = service.devices();
    let portals = service.portals();
    let enabled = || portals.iter().filter(|portal| portal.enabled);
    let mut attention = Vec::new();
    for device in &devices {
        if let Some(trouble) = trouble(&device.state) {
            attention.push(format!("device {}: {trouble}", device.name));
        }
        for note in &device.notes {
            attention.push(format!("device {}: {note}", device.name));
        }
    }
    for portal in enabled().filter(|portal| !portal.listening) {
        attention.push(format!(
            "portal {} is not listening on {}; see `sanctum event list` for the cause",
            portal.name, portal.address
        ));
    }
    if let Ok(branched) = admin.branch_cache() {
        let problems = branched.service().status().problems.into_iter();
        attention
            .extend(problems.map(|problem| format!("{}: {}", problem.what, problem.next_step)));
    }
    let health = admin.events().health();
    if let Some(fault) = &health.fault {
        attention.push(format!(
            "the event log cannot be written: {fault}; check the disk of the data directory"
        ));
    }
    if status.notices_dropped > 0 {
        attention.push(format!(
            "{} data path events were dropped because the queue was full; find the source with `sanctum event list`",
            status.notices_dropped
        ));
    }
    let current = admin.current()?;
    Ok(Status {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        role: host_ops::host_setup::role(&admin)?,
        pid: std::process::id(),
        uptime_seconds: status.uptime_seconds,
        data_dir: admin.data_dir().path().to_owned(),
        generation: current.generation.number,
        shards: status.shards,
        driver: status.ring,
        driver_reason: status.ring_reason,
        portals: Count {
            working: enabled().filter(|portal| portal.listening).count(),
            total: enabled().count(),
        },
        devices: Count {
            working: devices
                .iter()
                .filter(|device| device.state == DeviceState::Ready)
                .count(),
            total: devices.len(),
        },
        targets: config.targets.len(),
        luns: config.targets.iter().map(|target| target.luns.len()).sum(),
        sessions: status.sessions,
        attention,
    })
}

fn trouble(state: &DeviceState) -> Option<&str> {
    match state {
        DeviceState::NotReady { reason } => Some(reason),
        DeviceState::Empty => Some(
            "the contents of this RAM disk were lost at a restart; run `sanctum device load DEVICE` to serve it as \
             a blank disk",
        ),
        DeviceState::Ready | DeviceState::Ejected => None,
    }
}
