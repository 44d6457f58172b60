//! Requests about the snapshots of devices.

use api::snapshot::{NewSnapshot, SnapshotEstimate, SnapshotInfo, SnapshotLock, SnapshotQuery};
use api::task::TaskKind;
use api::view::Task;
use api::{Code, Result};
use changes::{Admin, By, Names};

use crate::goal::Goal;
use crate::snapshots::{self, Creation, call, find};

/// Lists snapshots by device, oldest first.
#[boxed::future]
pub async fn list(admin: Admin, query: SnapshotQuery) -> Result<Vec<SnapshotInfo>> {
    snapshots::refresh(&admin).await;
    let Some(device) = query.device else {
        return Ok(admin.snapshots());
    };
    let listed = snapshots::service(&admin)?.snapshots(&device);
    listed.map_err(|error| snapshots::problem(&error))
}

/// Shows a snapshot.
#[boxed::future]
pub async fn show(admin: Admin, names: Names) -> Result<SnapshotInfo> {
    let (device, name) = names;
    snapshots::refresh(&admin).await;
    find(&admin, &device, &name)
}

/// Estimates the size and duration of a new snapshot.
#[boxed::future]
pub async fn estimate(admin: Admin, device: String) -> Result<SnapshotEstimate> {
    snapshots::estimate(&admin, device).await
}

/// Creates a snapshot of a device or of a consistency group.
#[boxed::future]
pub async fn add(admin: Admin, by: By, request: NewSnapshot) -> Result<Task> {
    admin.expected(&by)?;
    let devices = request.devices.join(", ");
    let what = format!("create snapshot {} of {devices}", request.name);
    let objects = snapshots::objects(&request.devices, &request.name);
    let task = by
        .task(TaskKind::Snapshot, objects, what)
        .alert("snapshot-failed", &devices);
    let goal = Goal::Snapshot {
        devices: request.devices.clone(),
        name: request.name.clone(),
    };
    let new = iscsi_target::snapshot::NewSnapshot {
        devices: request.devices,
        name: request.name,
        ..Default::default()
    };
    let creation = Creation::check(&admin, new, request.script.as_deref()).await?;
    admin.clone().tasks().spawn(task, |running| async move {
        running.set_goal(&goal).await;
        creation.run(&admin, &by, &running).await
    })
}

/// Deletes a snapshot.
#[boxed::future]
pub async fn remove(admin: Admin, names: Names, by: By) -> Result<()> {
    let (device, name) = names;
    admin.expected(&by)?;
    let snapshot = find(&admin, &device, &name)?;
    snapshots::delete(&admin, &by, snapshot).await
}

/// Rolls a device back to a snapshot.
#[boxed::future]
pub async fn roll_back(admin: Admin, names: Names, by: By) -> Result<Task> {
    let (device, name) = names;
    admin.expected(&by)?;
    let snapshot = find(&admin, &device, &name)?;
    let object = format!("device {device} to snapshot {name}");
    let objects = snapshots::objects(std::slice::from_ref(&device), &name);
    let mut task = by.task(TaskKind::RollBack, objects, format!("roll back {object}"));
    task.no_alert_for = &[
        Code::InvalidRequest,
        Code::NotFound,
        Code::AlreadyExists,
        Code::InUse,
        Code::Refused,
        Code::Busy,
    ];
    let task = task.alert("rollback-failed", &device);
    admin.clone().tasks().spawn(task, |running| async move {
        let (san, target) = (snapshots::service(&admin)?, name.clone());
        let progress = crate::goal::rollback(&running, san, &device, &name).await;
        let rollback = call(&admin, |service| async move {
            service
                .rollback_snapshot(&snapshot.device, &name, progress)
                .await
        });
        let safety = rollback.await?;
        let kept = match safety.name == target {
            true => "there was no previous data to save".to_owned(),
            false => format!("snapshot {} has the previous data", safety.name),
        };
        running.conclude(&kept);
        let done = format!("rolled back {object}; {kept}");
        admin.record(&by, "snapshot-rolled-back", &device, done);
        Ok(())
    })
}

/// Locks a snapshot against deletion.
#[boxed::future]
pub async fn lock(admin: Admin, names: Names, by: By, lock: SnapshotLock) -> Result<SnapshotInfo> {
    snapshots::lock(&admin, by, names.0, names.1, lock.until).await
}

/// Turns off changed-block tracking until the device's next snapshot or backup.
#[boxed::future]
pub async fn stop_tracking(admin: Admin, device: String, by: By) -> Result<()> {
    admin.expected(&by)?;
    let name = device.clone();
    call(&admin, |service| async move {
        service.stop_tracking(&name).await
    })
    .await?;
    let what = format!("turned off changed-block tracking of device {device}");
    admin.record(&by, "tracking-stopped", &device, what);
    Ok(())
}
