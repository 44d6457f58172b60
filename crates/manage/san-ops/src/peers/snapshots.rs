//! The SAN's part of a VM snapshot. A cluster can snapshot all its disks, but deletes and rolls back snapshots only in
//! its pools.

use api::snapshot::SnapshotEstimate;
use api::task::{ObjectType, Task, TaskKind, TaskObject, TaskState};
use api::{Code, Problem, Result, problem};
use changes::Admin;
use events::Draft;
use iscsi_target::Service;
use iscsi_target::snapshot::NewSnapshot;
use peer_api::Encoded;
use peer_api::snapshots::{Group, GroupSnapshot, Request, SCHEDULE_PREFIX};
use san_config::snapshot::SnapshotLabels;
use tasks::NewTask;
use tokio::sync::oneshot;

use super::following::follow;
use crate::goal::Goal;
use crate::snapshots::{self, call};
use crate::{SanOps, pools};

/// Performs a step for a member of `cluster`.
#[boxed::future]
pub async fn serve(ops: SanOps, cluster: String, group: Group, request: Request) -> Encoded {
    let what = format!(
        "create snapshot {} of VM {} for cluster {cluster}",
        group.name, group.vm
    );
    let objects = vec![
        ObjectType::Vm.named(&group.vm),
        ObjectType::Snapshot.named(&group.name),
        ObjectType::Cluster.named(&cluster),
    ];
    let new = NewSnapshot {
        devices: devices(&ops, &cluster, &group)?,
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
    let steps = Steps {
        ops,
        new,
        what,
        objects,
    };
    request.serve(&steps).await
}

struct Steps {
    ops: SanOps,
    new: NewSnapshot,
    what: String,
    objects: Vec<TaskObject>,
}

impl GroupSnapshot for Steps {
    async fn estimate(&self) -> Result<Vec<SnapshotEstimate>> {
        let mut estimates = Vec::new();
        for device in self.new.devices.clone() {
            estimates.push(snapshots::estimate(&self.ops, device).await?);
        }
        Ok(estimates)
    }

    async fn check(&self) -> Result<()> {
        let new = self.new.clone();
        pools::reserve_snapshots(&self.ops, &new.devices).await?;
        let check = async move |san: Service| san.check_snapshot(&new).await;
        call(&self.ops, check).await
    }

    async fn cut(&self) -> Result<u64> {
        let ops = self.ops.clone();
        let new = self.new.clone();
        let done = format!("Task completed: {}", self.what);
        let quota = pools::reserve_snapshots(&ops, &new.devices).await?;
        let devices = new.devices.join(", ");
        let is_new = new
            .devices
            .iter()
            .all(|device| snapshots::find(&ops, device, &new.name).is_err());
        let goal = is_new.then(|| Goal::Snapshot {
            devices: new.devices.clone(),
            name: new.name.clone(),
        });
        let (objects, what) = (self.objects.clone(), self.what.clone());
        let task = NewTask::new("cluster", TaskKind::Snapshot, objects, what);
        let (cut, was_cut) = oneshot::channel();
        let task = task.alert("snapshot-failed", &devices);
        let task = self.ops.tasks().spawn(task, |running| async move {
            let (_quota, progress) = (quota, snapshots::progress(&running));
            let create = call(&ops, |san| async move {
                san.create_snapshot(new, progress, Some(cut)).await
            });
            // The guest is frozen, so the cut does not wait for the record.
            tokio::join!(running.set_goal(&goal), create).1?;
            ops.events()
                .record(Draft::info("snapshot-created", &devices, &done));
            Ok(())
        })?;
        // A failure before the cut closes the channel.
        let _ = was_cut.await;
        Ok(task.id)
    }

    async fn follow(&self, task: u64, cancel: bool) -> Result<Task> {
        let task = self.ops.tasks().wait(task, None).await.ok();
        let task = task.filter(|it| it.kind == TaskKind::Snapshot && it.objects == self.objects);
        follow(&self.ops, task, cancel).await
    }

    async fn mark_frozen(&self, task: u64) -> Result<()> {
        if self.follow(task, false).await?.state != TaskState::Done {
            return Err(problem!(Refused, "the snapshot is not complete"));
        }
        for device in self.new.devices.clone() {
            let name = self.new.name.clone();
            call(&self.ops, |san| async move {
                san.mark_frozen(&device, &name).await
            })
            .await?;
        }
        Ok(())
    }
}

/// The names of the group's devices, which must all belong to `cluster`.
fn devices(admin: &Admin, cluster: &str, group: &Group) -> Result<Vec<String>> {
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
    let names = group.disks.iter().map(name);
    let mut names = names.collect::<Result<Vec<_>, _>>()?;
    names.sort();
    Ok(names)
}
