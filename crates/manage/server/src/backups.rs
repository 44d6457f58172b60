//! Runs backup jobs as tasks, for requests and for schedules.

use std::sync::Arc;

use api::backup::{BackupInfo, NewBackup, RepositoryView, VerifyBackups};
use api::schedule::Expiring;
use api::view::Task;
use api::{Code, Problem};
use backup_jobs::{Job, catalog};
use changes::By;
use futures_util::future::BoxFuture;
use san_config::schedule::{Schedule, ScheduleJob};
use tasks::Running;

use crate::app::App;
use crate::snapshots;

/// The repositories and their last results, from memory.
pub(crate) fn views(app: &App) -> Vec<RepositoryView> {
    app.backups().views(app)
}

/// Starts a task that runs `work` when the repository is free. A failure is recorded as the event `failed`.
pub(crate) fn start(
    app: App,
    by: By,
    repository: String,
    (what, failed): (String, &'static str),
    work: impl FnOnce(Job) -> BoxFuture<'static, Result<(), Problem>> + Send + 'static,
) -> Result<Task, Problem> {
    app.expected(&by)?;
    backup_jobs::repository(&app, &repository)?;
    let (running, task) = app.tasks().begin(what.clone(), 0)?;
    boxed::spawn(async move {
        let running = Arc::new(running);
        let mut result = match app.backups().begin(&app, &by, &repository, &running).await {
            Ok(job) => work(job).await,
            Err(problem) => Err(problem),
        };
        if let Err(problem) = &mut result {
            snapshots::record_failure(
                &app,
                failed,
                &repository,
                &format!("Cannot {what}"),
                problem,
            );
            problem.what = format!("cannot {what}: {}", problem.what);
        }
        snapshots::finish(&app, &running, result);
    });
    Ok(task)
}

/// Runs a backup or verify schedule. Old backups expire only after a successful backup.
pub(crate) async fn run_scheduled(
    app: &App,
    by: &By,
    schedule: &Schedule,
    running: &Arc<Running>,
) -> Result<(), Problem> {
    let repository = schedule.repository.as_deref().unwrap_or_default();
    let job = app.backups().begin(app, by, repository, running).await?;
    if schedule.job == ScheduleJob::Verify {
        return job
            .verify(VerifyBackups {
                quick: false,
                test_restore: true,
            })
            .await;
    }
    let request = NewBackup {
        devices: schedule.devices.clone(),
        ..NewBackup::default()
    };
    job.back_up(snapshots::service(app)?, &request, Some(&schedule.name))
        .await?;
    // The policy and the clock can have changed during a long backup.
    if schedule.paused
        || snapshots::is_expiry_suspended(app).await
        || schedule.keep.keeps_all()
        || !app.current()?.document.schedules.contains(schedule)
    {
        return Ok(());
    }
    check_verified(app, repository)?;
    let pruned = match job
        .list()
        .await
        .map(|backups| expired(app, schedule, backups))
    {
        Ok(expired) if !expired.is_empty() => job.prune(&expired).await,
        other => other.map(drop),
    };
    pruned.map_err(|mut problem| {
        problem.what = format!("the backup succeeded, but pruning failed: {}", problem.what);
        problem
    })
}

/// Refuses expiry in a damaged repository. New backups can share the damaged data, so an old backup may be the only good one.
pub(crate) fn check_verified(app: &App, repository: &str) -> Result<(), Problem> {
    let view = views(app)
        .into_iter()
        .find(|view| view.settings.name == repository);
    if view.and_then(|view| view.verification?.error).is_some() {
        let what = "the backup was stored, but old backups are kept because the repository failed verification";
        let next = format!("repair it, then run `sanctum backup verify --repository {repository}`");
        return Err(Problem::new(Code::Refused, what).next(next));
    }
    Ok(())
}

/// The backups that the retention policy of a schedule would delete now.
pub(crate) async fn expiring(app: &App, schedule: &Schedule) -> Result<Vec<Expiring>, Problem> {
    let repository = schedule.repository.as_deref().unwrap_or_default();
    let backups = app.backups().list(app, repository).await?;
    let expiring = |backup: BackupInfo| Expiring {
        name: backup.short_id().to_owned(),
        device: backup.device,
        created: backup.created,
    };
    Ok(expired(app, schedule, backups)
        .into_iter()
        .map(expiring)
        .collect())
}

/// Matches devices by NAA, because another host can use the same repository with the same names.
fn expired(app: &App, schedule: &Schedule, mut backups: Vec<BackupInfo>) -> Vec<BackupInfo> {
    let mut devices = app.san().devices();
    devices.retain(|device| schedule.devices.contains(&device.name));
    backups.retain(|backup| {
        backup.schedule.as_ref() == Some(&schedule.name)
            && devices.iter().any(|device| device.naa == backup.naa)
    });
    catalog::expired(&backups, &schedule.keep)
}
