//! `/repositories`

use api::backup::{
    BackupInfo, NewBackup, NewRepository, PruneBackups, RepairBackups, RepositoryAdded,
    RepositoryView, VerifyBackups,
};
use api::operations::table::backups as op;
use api::view::{Applied, Task};
use api::{Code, Problem};
use axum::Json;
use axum::extract::State;
use axum::middleware::from_fn;
use changes::{By, NewSecrets, errors};
use san_config::Backing;
use san_config::snapshot::SnapshotState;
use settings::Document;

use super::{fresh, named};
use crate::app::App;
use crate::extract::{Body, Names};
use crate::middleware::run_to_completion;
use crate::response::Answer;
use crate::routes::Routes;
use crate::{backups, snapshots};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::add_repository(), add)
        .on(op::remove_repository(), remove)
        .wrap(|router| router.layer(from_fn(run_to_completion)))
        .on(op::repositories(), repositories)
        .on(op::backups(), list)
        .on(op::run_backup(), run)
        .on(op::verify_backups(), verify)
        .on(op::repair_backups(), repair)
        .on(op::restore_backup(), super::devices::restore::add)
        .on(op::prune_backups(), prune)
        .on(op::preview_prune(), preview)
}

async fn repositories(State(app): State<App>) -> Answer<Vec<RepositoryView>> {
    Ok(Json(backups::views(&app)))
}

async fn add(
    State(app): State<App>,
    by: By,
    Body(new): Body<NewRepository>,
) -> Answer<RepositoryAdded> {
    app.expected(&by)?;
    snapshots::service(&app)?;
    // Nothing is written to the destination for settings that would be refused.
    let proposed = new.clone();
    let checked = app.look(move |admin| {
        let mut document = admin.current()?.document.clone();
        let secrets = insert(&mut document, &proposed)?;
        let checked = document
            .check()
            .and_then(|()| admin.check_with(&document, &secrets));
        checked.map_err(|error| match error.path.split_once("].") {
            Some((section, key)) if section.starts_with("repository[") => {
                let (name, reason) = (&proposed.settings.name, &error.reason);
                Problem::new(
                    Code::InvalidSettings,
                    format!("invalid {key} for repository {name:?}: {reason}"),
                )
            }
            _ => errors::settings_refused(&[error.to_string()]),
        })
    });
    checked.await?;
    if new.replace
        && app.backups().is_busy(&new.settings.name)
        && backup_jobs::repository(&app, &new.settings.name)?.location != new.settings.location
    {
        let what = format!(
            "cannot change the location of repository {}: a job is using it",
            new.settings.name
        );
        return Err(Problem::new(Code::InUse, what)
            .next("wait for the job, or cancel it")
            .into());
    }
    let name = new.settings.name.clone();
    let what = format!(
        "{} backup repository {name}",
        if new.replace { "replace" } else { "add" }
    );
    let created = app
        .backups()
        .create(&app, &new)
        .await
        .map_err(|mut problem| {
            problem.what = format!("cannot {what}: {}", problem.what);
            problem
        })?;
    let changed =
        app.edit_with_secrets(by, what, move |document| Ok(((), insert(document, &new)?)));
    let generation = changed.await?.generation;
    if created {
        app.backups().forget(&app, &name).await;
    }
    // A listing records the ID and the backups. If this one fails, the first job does that.
    _ = app.backups().list(&app, &name).await;
    Ok(Json(RepositoryAdded {
        generation,
        created,
    }))
}

/// Puts the repository into the document and returns its secrets.
fn insert(document: &mut Document, new: &NewRepository) -> Result<NewSecrets, Problem> {
    let (repository, invalid) = (&new.settings, |what: String| {
        Problem::new(Code::InvalidRequest, what)
    });
    match document
        .repositories
        .iter_mut()
        .find(|other| other.name == repository.name)
    {
        None => document.repositories.push(repository.clone()),
        Some(existing) => {
            let what = format!("backup repository {}", repository.name);
            fresh(
                !new.replace,
                &what,
                "choose another name, or change it with --replace",
            )?;
            existing.clone_from(repository);
        }
    }
    if repository.user.is_some() != new.user_secret.is_some() {
        return Err(invalid(
            "give both the user or access key and its secret, or neither".to_owned(),
        ));
    }
    let password = new.password.expose();
    if password.trim() != password {
        let what = "the password must not start or end with white space, which restic removes from a password file";
        return Err(invalid(what.to_owned()));
    }
    let user_secret = new
        .user_secret
        .iter()
        .map(|secret| ("secret", secret.expose()));
    let values = std::iter::once(("password", password)).chain(user_secret);
    let mut secrets = NewSecrets::new();
    for (name, (kind, value)) in repository.secrets().zip(values) {
        settings::check_alert_secret(value)
            .map_err(|fault| invalid(format!("invalid {kind}: {fault}")))?;
        secrets.push((name, value.into()));
    }
    Ok(secrets)
}

async fn remove(State(app): State<App>, Names(name): Names<String>, by: By) -> Answer<Applied> {
    let mut repository = backup_jobs::repository(&app, &name)?;
    // Includes the credentials of a user that earlier settings had.
    repository.user.get_or_insert_default();
    let secrets = Vec::from_iter(repository.secrets());
    let what = format!("delete backup repository {name}");
    let in_use = |why: &str| Problem::new(Code::InUse, format!("cannot {what}: {why}"));
    if app.backups().is_busy(&name) {
        return Err(in_use("a job is using it")
            .next("wait for the job, or cancel it")
            .into());
    }
    let current = app.current()?;
    let schedules = &current.document.schedules;
    if let Some(schedule) = schedules
        .iter()
        .find(|schedule| schedule.repository.as_ref() == Some(&name))
    {
        let next = format!(
            "delete the schedule with `sanctum schedule delete {}`",
            schedule.name
        );
        return Err(in_use(&format!("schedule {} uses it", schedule.name))
            .next(next)
            .into());
    }
    let edit = move |document: &mut Document| {
        document
            .repositories
            .retain(|other| other.name != repository.name);
        Ok(())
    };
    let changed = app.alone(move |admin| async move {
        let changed = Box::pin(admin.edit_alone(&by, &what, edit)).await?;
        for secret in secrets {
            admin.drop_secret(secret).await?;
        }
        changed.settled()
    });
    let applied = changed.await?.applied();
    app.backups().forget(&app, &name).await;
    if let Some(service) = app.san().running().cloned() {
        app.ask(async move { service.release_checkpoints(&name).await })
            .await;
    }
    Ok(Json(applied))
}

async fn list(State(app): State<App>, Names(name): Names<String>) -> Answer<Vec<BackupInfo>> {
    Ok(Json(app.backups().list(&app, &name).await?))
}

async fn run(
    State(app): State<App>,
    Names(name): Names<String>,
    by: By,
    Body(request): Body<NewBackup>,
) -> Answer<Task> {
    let service = snapshots::service(&app)?.clone();
    check_devices(&app, &request)?;
    let what = format!(
        "back up {} to repository {name}",
        request.devices.join(", ")
    );
    let task = backups::start(app, by, name, (what, "backup-failed"), move |job| {
        Box::pin(async move { job.back_up(&service, &request, None).await })
    });
    Ok(Json(task?))
}

/// Refuses a mistaken request before it counts as a failed backup.
fn check_devices(app: &App, request: &NewBackup) -> Result<(), Problem> {
    let (current, devices) = (app.current()?, &request.devices);
    if devices.is_empty() {
        return Err(Problem::new(
            Code::InvalidRequest,
            "a backup needs at least one device",
        ));
    }
    let mut first_cut = None;
    for (index, name) in devices.iter().enumerate() {
        let device = named(
            current.document.iscsi.device(name),
            "device",
            &format!("device {name}"),
        )?;
        let snapshot = request
            .snapshot
            .as_ref()
            .map(|snapshot| snapshots::find(app, name, snapshot));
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
        return Err(Problem::new(
            Code::InvalidRequest,
            format!("cannot back up device {name}: {why}"),
        ));
    }
    Ok(())
}

async fn verify(
    State(app): State<App>,
    Names(name): Names<String>,
    by: By,
    Body(request): Body<VerifyBackups>,
) -> Answer<Task> {
    let what = format!("verify repository {name}");
    let task = backups::start(
        app,
        by,
        name,
        (what, "repository-verify-failed"),
        move |job| Box::pin(async move { job.verify(request).await }),
    );
    Ok(Json(task?))
}

async fn prune(
    State(app): State<App>,
    Names(name): Names<String>,
    by: By,
    Body(request): Body<PruneBackups>,
) -> Answer<Task> {
    let what = format!("prune repository {name}");
    let task = backups::start(
        app,
        by,
        name,
        (what, "repository-prune-failed"),
        move |job| Box::pin(async move { job.prune_as(&request).await }),
    );
    Ok(Json(task?))
}

async fn preview(
    State(app): State<App>,
    Names(name): Names<String>,
    Body(request): Body<PruneBackups>,
) -> Answer<Vec<BackupInfo>> {
    Ok(Json(
        app.backups().preview_prune(&app, &name, &request).await?,
    ))
}

async fn repair(
    State(app): State<App>,
    Names(name): Names<String>,
    by: By,
    Body(request): Body<RepairBackups>,
) -> Answer<Task> {
    let what = format!("repair repository {name}");
    let task = backups::start(
        app,
        by,
        name,
        (what, "repository-repair-failed"),
        move |job| Box::pin(async move { job.repair(request).await }),
    );
    Ok(Json(task?))
}
