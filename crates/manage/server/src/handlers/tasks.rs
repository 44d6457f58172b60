//! `/tasks`

use api::Result;
use api::request::TaskQuery;
use api::task::HostTasks;
use api::view::{Task, TaskState};
use changes::{Admin, By};
use host_ops::cluster_tasks;

use crate::{App, Routes, op};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::tasks(), list)
        .on(op::task(), show)
        .on(op::cancel_task(), cancel)
        .on(op::cluster_tasks(), list_all)
        .on(op::host_task(), show_of_host)
        .on(op::cancel_host_task(), cancel_of_host)
}

async fn list(admin: Admin) -> Result<Vec<Task>> {
    Ok(admin.tasks().list())
}

async fn show(admin: Admin, id: u64, query: TaskQuery) -> Result<Task> {
    admin.tasks().wait(id, query.after).await
}

async fn cancel(admin: Admin, id: u64, by: By) -> Result<Task> {
    let task = admin.tasks().cancel(id)?;
    Ok(audited(&admin, &by, &format!("task {id}"), task))
}

async fn list_all(app: App) -> Result<Vec<HostTasks>> {
    Ok(cluster_tasks::list(&app).await)
}

async fn show_of_host(app: App, (host, id): (String, u64), query: TaskQuery) -> Result<Task> {
    cluster_tasks::show(&app, &host, id, query.after).await
}

async fn cancel_of_host(app: App, (host, id): (String, u64), by: By) -> Result<Task> {
    let task = cluster_tasks::cancel(&app, &host, id).await?;
    Ok(audited(&app, &by, &format!("task {host}:{id}"), task))
}

/// Records a request to cancel, unless the task had ended.
fn audited(admin: &Admin, by: &By, subject: &str, task: Task) -> Task {
    if task.state == TaskState::Running {
        let what = format!("asked to cancel the task: {}", task.what);
        admin.record(by, "task-cancelled", subject, what);
    }
    task
}
