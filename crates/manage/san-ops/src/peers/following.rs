//! Lets a cluster follow its own tasks on this SAN.

use api::task::{ObjectType, Task};
use api::{Result, problem};
use changes::Admin;

use crate::limits;

pub(super) fn is_own(task: &Task, cluster: &str) -> bool {
    task.objects.contains(&ObjectType::Cluster.named(cluster))
}

/// Returns a task when it ends, or after a short wait.
pub(super) async fn follow(admin: &Admin, task: Option<Task>, cancel: bool) -> Result<Task> {
    let task = task.ok_or_else(|| {
        problem!(NotFound, "the SAN has no record of the task")
            .next("check `sanctum event list` on the SAN, then try again")
    })?;
    if cancel {
        admin.tasks().cancel(task.id)?;
    }
    admin.tasks().join(task.id, limits::VM_SNAPSHOT_POLL).await
}
