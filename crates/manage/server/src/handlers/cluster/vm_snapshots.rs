//! `/cluster/machines/{role}/snapshots`

use api::machine::NewVmSnapshot;
use api::operations::table::vm_snapshots as op;
use api::snapshot::SnapshotEstimate;
use api::view::Task;
use axum::Json;
use axum::extract::State;
use changes::By;

use super::tell;
use crate::app::App;
use crate::extract::{Body, Names};
use crate::response::Answer;
use crate::routes::Routes;
use crate::snapshots::{finish, record_failure};
use crate::vm_snapshot::Group;

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::vm_snapshot_estimate(), estimate)
        .on(op::add_vm_snapshot(), add)
}

async fn estimate(
    State(app): State<App>,
    Names(vm): Names<String>,
) -> Answer<Vec<SnapshotEstimate>> {
    let node = app.node()?;
    let group = Group::of(&node, &vm, "").await?;
    Ok(Json(group.estimate(&node).await?))
}

async fn add(
    State(app): State<App>,
    Names(vm): Names<String>,
    by: By,
    Body(NewVmSnapshot { name }): Body<NewVmSnapshot>,
) -> Answer<Task> {
    app.expected(&by)?;
    let node = app.node()?;
    let group = Group::of(&node, &vm, &name).await?;
    group.check(&node).await?;
    let object = format!("snapshot {name} of VM {vm}");
    let (running, task) = app.tasks().begin(format!("create {object}"), 0)?;
    boxed::spawn(async move {
        let result = group.create(&node, &running).await;
        match &result {
            Ok(how) => {
                let done = format!("created {object} {how}");
                running.step(&done);
                tell(&app, &by, &vm, &done, "").await;
            }
            Err(problem) => record_failure(
                &app,
                "snapshot-failed",
                &vm,
                &format!("Cannot create {object}"),
                problem,
            ),
        }
        finish(&app, &running, result.map(drop));
    });
    Ok(Json(task))
}
