//! Requests about backup repositories and their jobs.

use api::backup::{
    BackupInfo, NewBackup, NewRepository, PruneBackups, RepairBackups, RepositoryAdded,
    RepositoryView, VerifyBackups,
};
use api::task::{ObjectType, TaskKind};
use api::view::{Applied, Task};
use api::{Code, Problem, Result, problem};
use changes::{By, NewSecrets, errors, fresh, named};
use jiff::Timestamp;
use san_config::Backing;
use san_config::snapshot::SnapshotState;
use settings::Document;

use crate::goal::Goal;
use crate::{SanOps, backups, snapshots};

/// Lists backup repositories with the last results of their jobs.
#[boxed::future]
pub async fn repositories(ops: SanOps) -> Result<Vec<RepositoryView>> {
    Ok(ops.backups.views(&ops))
}

/// Creates a backup repository, or connects to an existing one.
#[boxed::future]
pub async fn add(ops: SanOps, by: By, new: NewRepository) -> Result<RepositoryAdded> {
    ops.expected(&by)?;
    snapshots::service(&ops)?;
    // Nothing is written to the destination for settings that would be refused.
    let proposed = new.clone();
    let checked = ops.look(move |admin| {
        let mut document = admin.current()?.document.clone();
        let secrets = insert(&mut document, &proposed)?;
        let checked = document
            .check()
            .and_then(|()| admin.check_with(&document, &secrets));
        checked.map_err(|error| match error.path.split_once("].") {
            Some((section, key)) if section.starts_with("repository[") => {
                let (name, reason) = (&proposed.settings.name, &error.reason);
                let what = format!("invalid {key} for repository {name:?}: {reason}");
                Problem::new(Code::InvalidSettings, what)
            }
            _ => errors::settings_refused(&[error.to_string()]),
        })
    });
    checked.await?;
    let name = new.settings.name.clone();
    if new.replace
        && ops.backups.is_busy(&name)
        && backup_jobs::repository(&ops, &name)?.location != new.settings.location
    {
        let what = format!("cannot change the location of repository {name}: a job is using it");
        return Err(Problem::new(Code::InUse, what).next("wait for the job, or cancel it"));
    }
    let verb = if new.replace { "replace" } else { "add" };
    let what = format!("{verb} backup repository {name}");
    let created = ops.backups.create(&ops, &new).await;
    let created = created.map_err(|problem| problem.context(&format!("cannot {what}")))?;
    let changed =
        ops.edit_with_secrets(by, what, move |document| Ok(((), insert(document, &new)?)));
    let generation = changed.await?.generation;
    if created {
        ops.backups.forget(&ops, &name).await;
    }
    // A listing records the ID and the backups. If this one fails, the first job does that.
    _ = ops.backups.list(&ops, &name).await;
    Ok(RepositoryAdded {
        generation,
        created,
    })
}

/// Puts the repository into the document and returns its secrets.
fn insert(document: &mut Document, new: &NewRepository) -> Result<NewSecrets> {
    let repository = &new.settings;
    let invalid = |what: String| Problem::new(Code::InvalidRequest, what);
    let mut all = document.repositories.iter_mut();
    match all.find(|other| other.name == repository.name) {
        None => document.repositories.push(repository.clone()),
        Some(existing) => {
            let what = format!("backup repository {}", repository.name);
            let next = "choose another name, or change it with --replace";
            fresh(!new.replace, &what, next)?;
            existing.clone_from(repository);
        }
    }
    if repository.user.is_some() != new.user_secret.is_some() {
        let what = "give both the user or access key and its secret, or neither";
        return Err(invalid(what.to_owned()));
    }
    let password = new.password.expose();
    if password.trim() != password {
        let what = "the password must not start or end with white space, which restic removes from a password file";
        return Err(invalid(what.to_owned()));
    }
    let user_secret = new.user_secret.iter().map(|it| ("secret", it.expose()));
    let values = std::iter::once(("password", password)).chain(user_secret);
    let mut secrets = NewSecrets::new();
    for (name, (kind, value)) in repository.secrets().zip(values) {
        settings::check_alert_secret(value)
            .map_err(|fault| invalid(format!("invalid {kind}: {fault}")))?;
        secrets.push((name, value.into()));
    }
    Ok(secrets)
}

/// Removes a backup repository and its password from this host.
#[boxed::future]
pub async fn remove(ops: SanOps, name: String, by: By) -> Result<Applied> {
    let mut repository = backup_jobs::repository(&ops, &name)?;
    // Includes the credentials of a user that earlier settings had.
    repository.user.get_or_insert_default();
    let secrets = Vec::from_iter(repository.secrets());
    let what = format!("delete backup repository {name}");
    let in_use = |why: &str| problem!(InUse, "cannot {what}: {why}");
    if ops.backups.is_busy(&name) {
        return Err(in_use("a job is using it").next("wait for the job, or cancel it"));
    }
    let current = ops.current()?;
    let schedules = &current.document.schedules;
    if let Some(schedule) = schedules
        .iter()
        .find(|schedule| schedule.repository.as_ref() == Some(&name))
    {
        let next = format!(
            "delete the schedule with `sanctum schedule delete {}`",
            schedule.name
        );
        return Err(in_use(&format!("schedule {} uses it", schedule.name)).next(next));
    }
    let edit = move |document: &mut Document| {
        document
            .repositories
            .retain(|other| other.name != repository.name);
        Ok(())
    };
    let changed = ops.alone(move |admin| async move {
        let changed = Box::pin(admin.edit_alone(&by, &what, edit)).await?;
        for secret in secrets {
            admin.drop_secret(secret).await?;
        }
        changed.settled()
    });
    let applied = changed.await?.applied();
    ops.backups.forget(&ops, &name).await;
    if let Some(service) = ops.san().running().cloned() {
        ops.ask(async move { service.release_checkpoints(&name).await })
            .await;
    }
    Ok(applied)
}

/// Lists the backups in a repository, oldest first.
#[boxed::future]
pub async fn list(ops: SanOps, name: String) -> Result<Vec<BackupInfo>> {
    ops.backups.list(&ops, &name).await
}

/// Reads the file of a configuration backup.
#[boxed::future]
pub async fn configuration(ops: SanOps, names: changes::Names, by: By) -> Result<String> {
    let (name, backup) = names;
    let text = ops.backups.read_configuration(&ops, &name, &backup).await?;
    let what = format!("read the configuration backup {backup}");
    ops.record(&by, "configuration-read", &name, what);
    Ok(text)
}

/// Backs up a device or a consistency group.
#[boxed::future]
pub async fn run(ops: SanOps, name: String, by: By, request: NewBackup) -> Result<Task> {
    let service = snapshots::service(&ops)?.clone();
    let cut = check_devices(&ops, &request)?.map(Timestamp::as_millisecond);
    let what = format!(
        "back up {} to repository {name}",
        request.devices.join(", ")
    );
    let objects = Vec::from_iter(ObjectType::Device.each(&request.devices));
    let (repository, devices) = (name.clone(), request.devices.clone());
    let task = by.task(TaskKind::BackUp, objects, what);
    backups::start(ops, by, name, task, move |job, running| async move {
        let now = Timestamp::now().as_millisecond();
        let created = cut.map_or(now..=i64::MAX, |at| at..=at);
        // A snapshot's earlier backups have the same time as the new one.
        let earlier = match cut {
            Some(_) => job.list().await,
            None => Ok(Vec::new()),
        };
        if let Ok(mut earlier) = earlier {
            earlier.retain(|it| Some(it.created.as_millisecond()) == cut);
            let ids = earlier.into_iter().map(|it| it.id).collect();
            let goal = Goal::Backup(repository, devices, created, ids);
            running.set_goal(&goal).await;
        }
        job.back_up(&service, &request, None).await
    })
}

/// Refuses a mistaken request before it counts as a failed backup. Returns the time of its snapshot.
fn check_devices(ops: &SanOps, request: &NewBackup) -> Result<Option<Timestamp>> {
    let (current, devices) = (ops.current()?, &request.devices);
    if devices.is_empty() {
        let what = "a backup needs at least one device";
        return Err(Problem::new(Code::InvalidRequest, what));
    }
    let mut first_cut = None;
    for (index, name) in devices.iter().enumerate() {
        let device = current.document.iscsi.device(name);
        let device = named(device, "device", &format!("device {name}"))?;
        let snapshot = request
            .snapshot
            .as_ref()
            .map(|snapshot| snapshots::find(ops, name, snapshot));
        let why = match snapshot.transpose()? {
            _ if devices[..index].contains(name) => "it is listed twice",
            _ if !matches!(
                device.backing,
                Backing::Image { .. } | Backing::Block { .. } | Backing::Rbd { .. }
            ) =>
            {
                "it is neither an image file nor a block device"
            }
            Some(snapshot) if snapshot.state != SnapshotState::Complete => {
                "the snapshot is not complete"
            }
            Some(snapshot) if *first_cut.get_or_insert(snapshot.created) != snapshot.created => {
                "the snapshots are not one consistency group; back up each device separately"
            }
            _ => continue,
        };
        return Err(problem!(
            InvalidRequest,
            "cannot back up device {name}: {why}"
        ));
    }
    Ok(first_cut)
}

/// Verifies a repository.
#[boxed::future]
pub async fn verify(ops: SanOps, name: String, by: By, request: VerifyBackups) -> Result<Task> {
    let what = format!("verify repository {name}");
    let task = by.task(TaskKind::Verify, [], what);
    backups::start(ops, by, name, task, move |job, _| async move {
        job.verify(request).await
    })
}

/// Deletes backups and frees unused space.
#[boxed::future]
pub async fn prune(ops: SanOps, name: String, by: By, request: PruneBackups) -> Result<Task> {
    let what = format!("prune repository {name}");
    let task = by.task(TaskKind::Prune, [], what);
    backups::start(ops, by, name.clone(), task, |job, running| async move {
        let selected = backup_jobs::catalog::to_prune(job.list().await?, &request);
        let ids = selected.into_iter().flatten().filter(|_| !request.free_now);
        let goal = Goal::NoBackups(name, ids.map(|it| it.id).collect());
        running.set_goal(&goal).await;
        job.prune_as(&request).await
    })
}

/// Lists the backups that pruning would delete.
#[boxed::future]
pub async fn preview(ops: SanOps, name: String, request: PruneBackups) -> Result<Vec<BackupInfo>> {
    ops.backups.preview_prune(&ops, &name, &request).await
}

/// Repairs a repository.
#[boxed::future]
pub async fn repair(ops: SanOps, name: String, by: By, request: RepairBackups) -> Result<Task> {
    let what = format!("repair repository {name}");
    let task = by.task(TaskKind::Repair, [], what);
    let goal =
        (backups::has_fault(&ops, &name) == Some(true)).then(|| Goal::Repaired(name.clone()));
    backups::start(ops, by, name, task, move |job, running| async move {
        running.set_goal(&goal).await;
        job.repair(request).await
    })
}
