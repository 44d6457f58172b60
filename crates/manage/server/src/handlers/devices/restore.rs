//! Creates a device from a backup.

use api::Problem;
use api::backup::RestoreBackup;
use api::people::UserRole;
use api::view::Task;
use axum::Json;
use axum::extract::State;
use backup_jobs::Job;
use changes::{Admin, By};
use iscsi_target::snapshot::Cloned;

use super::clone::register;
use super::{foresee, needs};
use crate::app::App;
use crate::backups;
use crate::extract::{Body, Names};
use crate::response::Answer;

pub(in crate::handlers) async fn add(
    State(app): State<App>,
    Names(repository): Names<String>,
    by: By,
    Body(request): Body<RestoreBackup>,
) -> Answer<Task> {
    if request.path.is_some() {
        let next = "omit the path, or ask an administrator";
        needs(
            &by,
            UserRole::Administrator,
            "choose a file on this host",
            next,
        )?;
    }
    let what = format!(
        "restore backup {} from repository {repository}",
        request.backup
    );
    let admin = Admin::clone(&app);
    let task = backups::start(
        app,
        by.clone(),
        repository,
        (what, "restore-failed"),
        move |job| Box::pin(run(admin, by, job, request)),
    );
    Ok(Json(task?))
}

async fn run(admin: Admin, by: By, job: Job, request: RestoreBackup) -> Result<(), Problem> {
    let restore = job.plan_restore(request).await?;
    let device = restore.device.clone();
    let device = admin
        .look(move |admin| foresee(admin, &device).map(|()| device))
        .await?;
    let file = job.restore(&restore).await?;
    let what = format!(
        "create device {} from backup {}",
        device.name,
        restore.backup.short_id()
    );
    register(
        &admin,
        by,
        what,
        Cloned { device, file },
        restore.key.clone(),
    )
    .await?;
    job.report_restore(restore);
    Ok(())
}
