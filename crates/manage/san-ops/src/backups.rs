//! Runs backup jobs as tasks, for requests and for schedules.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use api::Problem;
use api::backup::{
    BackupInfo, Location, NewBackup, Repository, RepositorySpace, RepositoryView, VerifyBackups,
};
use api::schedule::Expiring;
use api::view::Task;
use backup_jobs::{Job, catalog};
use changes::By;
use futures_util::future::BoxFuture;
use san_config::schedule::{Schedule, ScheduleJob};
use tasks::Running;

use crate::app::App;
use crate::{limits, shared_schedules, snapshots};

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
    let result = job
        .back_up(snapshots::service(app)?, &request, Some(&schedule.name))
        .await;
    let mut made = Vec::new();
    running.report(|report| made.extend(report.backups.iter().map(|backup| backup.id.clone())));
    shared_schedules::record_made(app, schedule, made);
    if result
        .as_ref()
        .is_err_and(|problem| problem.code == api::Code::NoSpace)
        && !schedule.keep.keeps_all()
    {
        // This deletes no backup. Data whose grace period has ended may make room for the retry.
        let _ = job.prune(&[]).await;
    }
    result?;
    // The policy can have changed during a long backup. A clock jump has its own health check, and fails no run.
    if schedule.paused
        || snapshots::is_expiry_suspended(app).await
        || schedule.keep.keeps_all()
        || !app.current()?.document.schedules.contains(schedule)
    {
        return Ok(());
    }
    let pruned = job.expire(&schedule.keep, &made_by(app, schedule)).await;
    pruned.map_err(|mut problem| {
        problem.what = format!("the backup succeeded, but pruning failed: {}", problem.what);
        problem
    })
}

/// Whether repeating a failed run can help. It cannot if only the expiry failed, or if a verification found a fault.
pub(crate) fn is_worth_retrying(app: &App, schedule: &Schedule) -> bool {
    let view = views(app)
        .into_iter()
        .find(|view| schedule.repository.as_ref() == Some(&view.settings.name));
    view.is_some_and(|view| match schedule.job {
        ScheduleJob::Verify => view.damage.is_none() && view.mismatch.is_none(),
        _ => view.devices.iter().any(|status| {
            status.last_failure.is_some() && schedule.devices.contains(&status.device)
        }),
    })
}

/// Measures the file systems of the directory repositories until the future is dropped.
pub(crate) async fn follow_space(app: &App) {
    let (mut ticks, mut changes) = (
        tasks::ticks(limits::REPOSITORY_SPACE_TICK),
        app.watch_changes(),
    );
    loop {
        for RepositoryView { settings, .. } in views(app) {
            let Some(space) = measure(app, &settings).await else {
                continue;
            };
            if backup_jobs::repository(app, &settings.name)
                .is_ok_and(|now| now.location == settings.location)
            {
                app.backups().record_space(&settings, space);
            }
        }
        tokio::select! {
            _ = ticks.tick() => {}
            _ = changes.changed() => {}
        }
    }
}

/// The space of a directory repository, or why it is unavailable.
async fn measure(app: &App, repository: &Repository) -> Option<Result<RepositorySpace, String>> {
    let Location::Directory(path) = repository.destination() else {
        return None;
    };
    let (shared, config) = (app.clone(), path.join("config"));
    let space = tasks::blocking(move || shared.paths().look(&config, space_of)).await;
    Some(space.flatten().unwrap_or_else(|problem| Err(problem.what)))
}

/// The named repositories that this host can use. A shared directory may be mounted only on another gateway.
#[boxed::future]
pub(crate) async fn usable(app: &App, names: &[String]) -> Result<Vec<String>, Problem> {
    let (mut usable, mut failure) = (Vec::new(), None);
    for name in names {
        let Ok(repository) = backup_jobs::repository(app, name) else {
            failure.get_or_insert_with(|| not_connected(name));
            continue;
        };
        if shared_schedules::is_member(app)
            && let Some(Err(cause)) = measure(app, &repository).await
        {
            let what = format!("repository {name} is not accessible: {cause}");
            failure = Some(
                Problem::new(api::Code::Refused, what).next("mount its disk on a running gateway"),
            );
        } else {
            usable.push(repository.name);
        }
    }
    failure
        .filter(|_| usable.is_empty())
        .map_or(Ok(usable), Err)
}

fn not_connected(name: &str) -> Problem {
    Problem::new(api::Code::NotFound, format!("repository {name} is granted to a pool, but is not connected to the SAN"))
.next(format!("on the SAN, run `sanctum backup repository connect {name}`, or change the grant with `sanctum pool set`"))
}

/// The repositories that a pool grants and this host lacks.
pub(crate) fn unconnected(app: &App) -> BTreeSet<String> {
    let Ok(current) = app.current() else {
        return BTreeSet::new();
    };
    let pools = current.document.iscsi.pools.iter();
    pools
        .flat_map(|pool| &pool.repositories)
        .filter(|name| backup_jobs::repository(app, name).is_err())
        .cloned()
        .collect()
}

fn space_of(config: &Path) -> Result<RepositorySpace, String> {
    let system = match rustix::fs::statvfs(config) {
        // On NFS, root can be denied what the worker, as the directory's owner, may read.
        Err(rustix::io::Errno::ACCESS) => rustix::fs::statvfs(config.with_file_name("")),
        other => other,
    };
    let system = system.map_err(|error| format!("cannot access {}: {error}", config.display()))?;
    let [free, used] = [
        system.f_bavail,
        system.f_blocks.saturating_sub(system.f_bfree),
    ]
    .map(|blocks| blocks.saturating_mul(system.f_frsize));
    Ok(RepositorySpace {
        free,
        total: free.saturating_add(used),
    })
}

/// The backups that the retention policy of a schedule would delete now.
pub(crate) async fn expiring(app: &App, schedule: &Schedule) -> Result<Vec<Expiring>, Problem> {
    let repository = schedule.repository.as_deref().unwrap_or_default();
    let mut backups = app.backups().list(app, repository).await?;
    backups.retain(made_by(app, schedule));
    let expiring = |backup: BackupInfo| Expiring {
        name: backup.short_id().to_owned(),
        device: backup.device,
        created: backup.created,
    };
    Ok(catalog::expired(&backups, &schedule.keep)
        .into_iter()
        .map(expiring)
        .collect())
}

/// Matches devices by NAA, because another host can use the same repository with the same names.
fn made_by(app: &App, schedule: &Schedule) -> impl Fn(&BackupInfo) -> bool {
    let mut devices = app.san().devices();
    devices.retain(|device| schedule.devices.contains(&device.name));
    let is_own = shared_schedules::ownership(app, schedule);
    move |backup| {
        backup.schedule.as_ref() == Some(&schedule.name)
            && is_own(&backup.id, backup.created)
            && devices.iter().any(|device| device.naa == backup.naa)
    }
}
