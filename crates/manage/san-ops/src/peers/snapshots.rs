//! The SAN's part of a VM snapshot. A cluster can snapshot all its disks. It deletes and rolls back snapshots only in its
//! pools, through `vm_backups`.

use std::sync::Arc;

use api::view::{Task, TaskState};
use api::{Code, Problem};
use changes::Admin;
use events::Draft;
use iscsi_target::snapshot::NewSnapshot;
use san_config::snapshot::SnapshotLabels;
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::{Group, SCHEDULE_PREFIX, Step};
use crate::app::App;
use crate::snapshots::{self, call};
use crate::{limits, pools};

/// Performs a step for an authenticated member of `cluster`.
pub(crate) async fn perform(
    admin: &App,
    cluster: &str,
    group: Group,
    step: Step,
) -> Result<Value, Problem> {
    let what = format!(
        "create snapshot {} of VM {} for cluster {cluster}",
        group.name, group.vm
    );
    let new = NewSnapshot {
        devices: devices(admin, cluster, &group)?,
        name: group.name,
        labels: SnapshotLabels {
            schedule: group
                .schedule
                .map(|name| format!("{SCHEDULE_PREFIX}{name}")),
            vm: Some(group.vm),
            vm_definition: Some(group.definition),
            ..SnapshotLabels::default()
        },
        ..NewSnapshot::default()
    };
    match step {
        Step::Estimate => {
            let mut estimates = Vec::new();
            for device in new.devices {
                estimates.push(
                    call(
                        admin,
                        |san| async move { san.estimate_snapshot(&device).await },
                    )
                    .await?,
                );
            }
            Ok(json!(estimates))
        }
        Step::Check => {
            pools::reserve_snapshots(admin, &new.devices).await?;
            call(admin, |san| async move { san.check_snapshot(&new).await }).await?;
            Ok(Value::Null)
        }
        Step::Cut => Ok(json!(cut(admin.clone(), what, new).await?)),
        Step::Follow { task, cancel } => Ok(json!(follow(admin, &what, task, cancel).await?)),
        Step::MarkFrozen { task } => {
            if follow(admin, &what, task, false).await?.state != TaskState::Done {
                return Err(Problem::new(Code::Refused, "the snapshot is not complete"));
            }
            for device in new.devices {
                let name = new.name.clone();
                call(
                    admin,
                    |san| async move { san.mark_frozen(&device, &name).await },
                )
                .await?;
            }
            Ok(Value::Null)
        }
    }
}

/// The names of the group's devices, which must all belong to `cluster`.
fn devices(admin: &Admin, cluster: &str, group: &Group) -> Result<Vec<String>, Problem> {
    let mut owned = admin.san().devices();
    owned.retain(|device| {
        device
            .cluster
            .as_ref()
            .is_some_and(|owner| owner.id == cluster)
    });
    let name = |identity: &String| {
        let device = owned
            .iter()
            .find(|device| format!("naa.{}", device.naa) == *identity);
        device.map(|device| device.name.clone()).ok_or_else(|| {
            let what = format!(
                "{} has no disk {identity} that belongs to this cluster",
                group.san
            );
            Problem::new(Code::NotFound, what).next("check `sanctum device list` on the SAN")
        })
    };
    let mut names = group
        .disks
        .iter()
        .map(name)
        .collect::<Result<Vec<_>, _>>()?;
    names.sort();
    Ok(names)
}

/// Returns the task's ID after the cut, or after a failure that prevents it.
async fn cut(admin: App, what: String, new: NewSnapshot) -> Result<u64, Problem> {
    let quota = pools::reserve_snapshots(&admin, &new.devices).await?;
    let (running, task) = admin.tasks().begin(what.clone(), 0)?;
    let (cut, was_cut) = oneshot::channel();
    boxed::spawn(async move {
        let (running, devices) = (Arc::new(running), new.devices.join(", "));
        let progress = snapshots::progress(&running);
        let create = call(&admin, |san| async move {
            san.create_snapshot(new, progress, Some(cut)).await
        });
        let result = create.await.map(drop);
        drop(quota);
        if let Err(problem) = &result {
            snapshots::record_failure(
                &admin,
                "snapshot-failed",
                &devices,
                &format!("Task failed: {what}"),
                problem,
            );
        } else {
            admin.events().record(Draft::info(
                "snapshot-created",
                &devices,
                &format!("Task completed: {what}"),
            ));
        }
        snapshots::finish(&admin, &running, result);
    });
    let _ = was_cut.await;
    Ok(task.id)
}

pub(crate) async fn follow(
    admin: &Admin,
    what: &str,
    id: u64,
    cancel: bool,
) -> Result<Task, Problem> {
    let tasks = admin.tasks();
    // Task IDs repeat after a restart, and a cluster must not reach other tasks.
    if !tasks
        .wait(id, None)
        .await
        .is_ok_and(|task| task.what == what)
    {
        return Err(
            Problem::new(Code::NotFound, "the SAN restarted during the task")
                .next("check `sanctum event list` on the SAN, then try again"),
        );
    }
    if cancel {
        tasks.cancel(id)?;
    }
    let _ = timeout(limits::VM_SNAPSHOT_POLL, tasks.wait(id, Some(u64::MAX))).await;
    tasks.wait(id, None).await
}
