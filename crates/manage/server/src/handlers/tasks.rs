//! `/tasks`

use api::operations::table as op;
use api::request::TaskQuery;
use api::view::{Task, TaskState};
use axum::Json;
use axum::extract::State;
use changes::{Admin, AuditEntry, By};

use crate::extract::{Names, Params};
use crate::response::Answer;
use crate::routes::Routes;

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::tasks(), list)
        .on(op::task(), show)
        .on(op::cancel_task(), cancel)
}

async fn list(State(admin): State<Admin>) -> Answer<Vec<Task>> {
    Ok(Json(admin.tasks().list()))
}

async fn show(
    State(admin): State<Admin>,
    Names(id): Names<u64>,
    Params(query): Params<TaskQuery>,
) -> Answer<Task> {
    Ok(Json(admin.tasks().wait(id, query.after).await?))
}

async fn cancel(State(admin): State<Admin>, Names(id): Names<u64>, by: By) -> Answer<Task> {
    let task = admin.tasks().cancel(id)?;
    if task.state != TaskState::Running {
        // Nothing was cancelled: it is over.
        return Ok(Json(task));
    }
    let deed = AuditEntry {
        code: "task-cancelled",
        subject: format!("task {id}"),
        what: format!("canceled the task: {}", task.what),
    };
    admin.audit(&by, &deed, None);
    Ok(Json(task))
}
