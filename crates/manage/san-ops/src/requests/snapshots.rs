//! `/snapshots` and `/devices/{device}/snapshots`

use std::sync::Arc;

use api::operations::table::snapshots as op;
use api::snapshot::{NewSnapshot, SnapshotEstimate, SnapshotInfo, SnapshotLock, SnapshotQuery};
use api::view::Task;
use api::{Code, Problem};
use axum::Json;
use axum::extract::State;
use axum::middleware::from_fn;
use changes::{Admin, By};
use jiff::{SignedDuration, Timestamp};
use settings::limits::LOCK_DAYS_MAX;

use crate::extract::{Body, Names, Params};
use crate::middleware::run_to_completion;
use crate::response::Answer;
use crate::routes::Routes;
use crate::snapshots::{self, Creation, audit, call, find, record_failure};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::remove_snapshot(), remove)
        .on(op::lock_snapshot(), lock)
        .on(op::stop_tracking(), stop_tracking)
        .wrap(|router| router.layer(from_fn(run_to_completion)))
        .on(op::snapshots(), list)
        .on(op::add_snapshot(), add)
        .on(op::snapshot_estimate(), estimate)
        .on(op::snapshot(), show)
        .on(op::clone_snapshot(), super::devices::clone::add)
        .on(op::roll_back_snapshot(), roll_back)
}

async fn list(
    State(admin): State<Admin>,
    Params(query): Params<SnapshotQuery>,
) -> Answer<Vec<SnapshotInfo>> {
    snapshots::refresh(&admin).await;
    let Some(device) = query.device else {
        return Ok(Json(admin.snapshots()));
    };
    let listed = snapshots::service(&admin)?.snapshots(&device);
    Ok(Json(listed.map_err(|error| snapshots::problem(&error))?))
}

async fn show(
    State(admin): State<Admin>,
    Names((device, name)): Names<(String, String)>,
) -> Answer<SnapshotInfo> {
    snapshots::refresh(&admin).await;
    Ok(Json(find(&admin, &device, &name)?))
}

async fn estimate(
    State(admin): State<Admin>,
    Names(device): Names<String>,
) -> Answer<SnapshotEstimate> {
    let estimate = call(&admin, |service| async move {
        service.estimate_snapshot(&device).await
    });
    Ok(Json(estimate.await?))
}

async fn add(State(admin): State<Admin>, by: By, Body(request): Body<NewSnapshot>) -> Answer<Task> {
    admin.expected(&by)?;
    let devices = request.devices.join(", ");
    let what = format!("create snapshot {} of {devices}", request.name);
    let new = iscsi_target::snapshot::NewSnapshot {
        devices: request.devices,
        name: request.name,
        ..Default::default()
    };
    let creation = Creation::check(&admin, new, request.script.as_deref()).await?;
    let (running, task) = admin.tasks().begin(what.clone(), 0)?;
    boxed::spawn(async move {
        let running = Arc::new(running);
        let result = creation.run(&admin, &by, &running).await;
        if let Err(problem) = &result {
            record_failure(
                &admin,
                "snapshot-failed",
                &devices,
                &format!("Task failed: {what}"),
                problem,
            );
        }
        snapshots::finish(&admin, &running, result);
    });
    Ok(Json(task))
}

async fn remove(
    State(admin): State<Admin>,
    Names((device, name)): Names<(String, String)>,
    by: By,
) -> Answer<()> {
    admin.expected(&by)?;
    let snapshot = find(&admin, &device, &name)?;
    Ok(Json(snapshots::delete(&admin, &by, snapshot).await?))
}

async fn roll_back(
    State(admin): State<Admin>,
    Names((device, name)): Names<(String, String)>,
    by: By,
) -> Answer<Task> {
    admin.expected(&by)?;
    let snapshot = find(&admin, &device, &name)?;
    let object = format!("device {device} to snapshot {name}");
    let (running, task) = admin.tasks().begin(format!("roll back {object}"), 0)?;
    boxed::spawn(async move {
        let running = Arc::new(running);
        let progress = snapshots::progress(&running);
        let target = name.clone();
        let rollback = call(&admin, |service| async move {
            service
                .rollback_snapshot(&snapshot.device, &name, progress)
                .await
        });
        let result = rollback.await.map(|safety| {
            let kept = match safety.name == target {
                true => "there was no previous data to save".to_owned(),
                false => format!("snapshot {} has the previous data", safety.name),
            };
            running.step(&kept);
            audit(
                &admin,
                &by,
                "snapshot-rolled-back",
                &device,
                format!("rolled back {object}; {kept}"),
            );
        });
        if let Err(problem) = &result
            && matches!(problem.code, Code::Internal | Code::NoSpace)
        {
            record_failure(
                &admin,
                "rollback-failed",
                &device,
                &format!("Cannot roll back {object}"),
                problem,
            );
        }
        snapshots::finish(&admin, &running, result);
    });
    Ok(Json(task))
}

async fn lock(
    State(admin): State<Admin>,
    Names((device, name)): Names<(String, String)>,
    by: By,
    Body(SnapshotLock { until }): Body<SnapshotLock>,
) -> Answer<SnapshotInfo> {
    let object = format!("snapshot {name} of device {device} until {until:.0}");
    let length = until.duration_since(Timestamp::now());
    if !length.is_positive() || length > SignedDuration::from_hours(24 * i64::from(LOCK_DAYS_MAX)) {
        let what = format!(
            "cannot lock {object}: a lock must end in the future, within {LOCK_DAYS_MAX} days"
        );
        return Err(Problem::new(Code::InvalidRequest, what)
            .next("check the date")
            .into());
    }
    // No settings change may delete the device between its check for locks and its commit.
    let locked = admin.alone(move |admin| async move {
        admin.expected(&by)?;
        let lock = call(&admin, |service| async move {
            service.lock_snapshot(&device, &name, until).await
        });
        let locked = lock.await?;
        audit(
            &admin,
            &by,
            "snapshot-locked",
            &locked.device,
            format!("locked {object}"),
        );
        Ok(locked)
    });
    Ok(Json(locked.await?))
}

async fn stop_tracking(
    State(admin): State<Admin>,
    Names(device): Names<String>,
    by: By,
) -> Answer<()> {
    admin.expected(&by)?;
    let name = device.clone();
    call(&admin, |service| async move {
        service.stop_tracking(&name).await
    })
    .await?;
    let what = format!("turned off changed-block tracking of device {device}");
    audit(&admin, &by, "tracking-stopped", &device, what);
    Ok(Json(()))
}
