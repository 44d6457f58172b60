//! Runs backup jobs as tasks, for requests and for schedules.

use std::collections::BTreeSet;
use std::path::Path;

use api::backup::{
    BackupInfo, Location, NewBackup, Repository, RepositorySpace, RepositoryView, VerifyBackups,
};
use api::schedule::Expiring;
use api::task::{ObjectType, TaskKind};
use api::view::Task;
use api::{Problem, Result, problem};
use backup_jobs::{Job, catalog};
use changes::By;
use san_config::schedule::{Schedule, ScheduleJob};
use tasks::{NewTask, Running};

use crate::{SanOps, limits, shared_schedules, snapshots};

/// Starts a task that runs `work` when the repository is free. A failure is recorded as an event.
pub(crate) fn start<F>(
    ops: SanOps,
    by: By,
    repository: String,
    mut task: NewTask,
    work: impl FnOnce(Job, Running) -> F + Send + 'static,
) -> Result<Task>
where
    F: Future<Output = Result<()>> + Send,
{
    ops.expected(&by)?;
    backup_jobs::repository(&ops, &repository)?;
    task.objects.push(ObjectType::Repository.named(&repository));
    let cannot = format!("cannot {}", task.what);
    task.alert = Some((failure_event(task.kind), repository.clone()));
    ops.clone().tasks().spawn(task, |running| async move {
        let job = ops.backups.begin(&ops, &by, &repository, &running).await;
        let result = async { work(job?, running).await }.await;
        result.map_err(|problem| problem.context(&cannot))
    })
}

/// The event for the failure of a task on a snapshot or repository.
pub(crate) const fn failure_event(kind: TaskKind) -> &'static str {
    match kind {
        TaskKind::Snapshot => "snapshot-failed",
        TaskKind::RollBack => "rollback-failed",
        TaskKind::BackUp => "backup-failed",
        TaskKind::Restore => "restore-failed",
        TaskKind::Verify => "repository-verify-failed",
        TaskKind::Repair => "repository-repair-failed",
        _ => "repository-prune-failed",
    }
}

/// Runs a backup or verify schedule. Old backups expire only after a successful backup.
pub(crate) async fn run_scheduled(
    ops: &SanOps,
    by: &By,
    schedule: &Schedule,
    running: &Running,
) -> Result<()> {
    let repository = schedule.repository.as_deref().unwrap_or_default();
    let job = ops.backups.begin(ops, by, repository, running).await?;
    if schedule.job == ScheduleJob::Verify {
        let request = VerifyBackups {
            quick: false,
            test_restore: true,
        };
        return job.verify(request).await;
    }
    let request = NewBackup {
        devices: schedule.devices.clone(),
        ..NewBackup::default()
    };
    let result = job
        .back_up(snapshots::service(ops)?, &request, Some(&schedule.name))
        .await;
    let mut made = Vec::new();
    running.report(|report| made.extend(report.backups.iter().map(|backup| backup.id.clone())));
    shared_schedules::record_made(ops, schedule, made);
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
        || snapshots::is_expiry_suspended(ops).await
        || schedule.keep.keeps_all()
        || !ops.current()?.document.schedules.contains(schedule)
    {
        return Ok(());
    }
    let pruned = job.expire(&schedule.keep, &made_by(ops, schedule)).await;
    pruned.map_err(|problem| problem.context("the backup succeeded, but pruning failed"))
}

/// Whether repeating a failed run can help. It cannot if only the expiry failed, or if a verification found a fault.
pub(crate) fn is_worth_retrying(ops: &SanOps, schedule: &Schedule) -> bool {
    let mut views = ops.backups.views(ops).into_iter();
    let view = views.find(|view| schedule.repository.as_ref() == Some(&view.settings.name));
    view.is_some_and(|view| match schedule.job {
        ScheduleJob::Verify => view.damage.is_none() && view.mismatch.is_none(),
        _ => view.devices.iter().any(|status| {
            status.last_failure.is_some() && schedule.devices.contains(&status.device)
        }),
    })
}

/// Whether a repository has known damage or lacks backups.
pub(crate) fn has_fault(ops: &SanOps, name: &str) -> Option<bool> {
    let mut views = ops.backups.views(ops).into_iter();
    let view = views.find(|view| view.settings.name == name)?;
    Some(view.damage.is_some() || view.mismatch.is_some())
}

/// Measures the file systems of the directory repositories until the future is dropped.
pub(crate) async fn follow_space(ops: &SanOps) {
    let mut ticks = tasks::ticks(limits::REPOSITORY_SPACE_TICK);
    let mut changes = ops.watch_changes();
    loop {
        for RepositoryView { settings, .. } in ops.backups.views(ops) {
            let Some(space) = measure(ops, &settings).await else {
                continue;
            };
            if backup_jobs::repository(ops, &settings.name)
                .is_ok_and(|now| now.location == settings.location)
            {
                ops.backups.record_space(&settings, space);
            }
        }
        tokio::select! {
            _ = ticks.tick() => {}
            _ = changes.changed() => {}
        }
    }
}

/// The space of a directory repository, or why it is unavailable.
async fn measure(ops: &SanOps, repository: &Repository) -> Option<Result<RepositorySpace, String>> {
    let Location::Directory(path) = repository.destination() else {
        return None;
    };
    let (shared, config) = (ops.clone(), path.join("config"));
    let space = tasks::blocking(move || shared.paths().look(&config, space_of)).await;
    Some(space.flatten().unwrap_or_else(|problem| Err(problem.what)))
}

/// The named repositories that this host can use. A shared directory may be mounted only on another gateway.
#[boxed::future]
pub(crate) async fn usable(ops: &SanOps, names: &[String]) -> Result<Vec<String>> {
    let (mut usable, mut failure) = (Vec::new(), None);
    for name in names {
        let Ok(repository) = backup_jobs::repository(ops, name) else {
            failure.get_or_insert_with(|| not_connected(name));
            continue;
        };
        if shared_schedules::is_member(ops)
            && let Some(Err(cause)) = measure(ops, &repository).await
        {
            let absent = problem!(Refused, "repository {name} is not accessible: {cause}");
            failure = Some(absent.next("mount its disk on a running gateway"));
        } else {
            usable.push(repository.name);
        }
    }
    failure
        .filter(|_| usable.is_empty())
        .map_or(Ok(usable), Err)
}

fn not_connected(name: &str) -> Problem {
    problem!(NotFound, "repository {name} is granted to a pool, but is not connected to the SAN")
.next(format!("on the SAN, run `sanctum backup repository connect {name}`, or change the grant with `sanctum pool set`"))
}

/// The repositories that a pool grants and this host lacks.
pub(crate) fn unconnected(ops: &SanOps) -> BTreeSet<String> {
    let Ok(current) = ops.current() else {
        return BTreeSet::new();
    };
    let pools = current.document.iscsi.pools.iter();
    let granted = pools.flat_map(|pool| &pool.repositories);
    granted
        .filter(|name| backup_jobs::repository(ops, name).is_err())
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
pub(crate) async fn expiring(ops: &SanOps, schedule: &Schedule) -> Result<Vec<Expiring>> {
    let repository = schedule.repository.as_deref().unwrap_or_default();
    let mut backups = ops.backups.list(ops, repository).await?;
    backups.retain(made_by(ops, schedule));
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
fn made_by(ops: &SanOps, schedule: &Schedule) -> impl Fn(&BackupInfo) -> bool {
    let mut devices = ops.san().devices();
    devices.retain(|device| schedule.devices.contains(&device.name));
    let is_own = shared_schedules::ownership(ops, schedule);
    move |backup| {
        backup.schedule.as_ref() == Some(&schedule.name)
            && is_own(&backup.id, backup.created)
            && devices.iter().any(|device| device.naa == backup.naa)
    }
}
