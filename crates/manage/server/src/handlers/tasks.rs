//! `/tasks`

use api::Result;
use api::request::TaskQuery;
use api::task::HostTasks;
use api::view::Task;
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

async fn cancel(app: App, id: u64, by: By) -> Result<Task> {
    cluster_tasks::cancel(&app, &by, &cluster_tasks::own_name(&app), id).await
}

async fn list_all(app: App) -> Result<Vec<HostTasks>> {
    Ok(cluster_tasks::list(&app).await)
}

async fn show_of_host(app: App, (host, id): (String, u64), query: TaskQuery) -> Result<Task> {
    cluster_tasks::show(&app, &host, id, query.after).await
}

async fn cancel_of_host(app: App, (host, id): (String, u64), by: By) -> Result<Task> {
    cluster_tasks::cancel(&app, &by, &host, id).await
}
