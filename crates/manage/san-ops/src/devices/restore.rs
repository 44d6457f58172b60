//! Restores a backup as a new device or into an existing device.

use api::backup::RestoreBackup;
use api::people::UserRole;
use api::view::Task;
use api::{Code, Problem};
use axum::Json;
use axum::extract::State;
use backup_jobs::{Job, Restore};
use changes::{Admin, By, Changed, errors};
use iscsi_target::snapshot::Cloned;
use san_config::Device;
use secrecy::SecretString;

use super::clone::register;
use super::deletion::remove_unused;
use super::rbd::{ImageName, wait_until_ready};
use super::{foresee, free_name, insert, needs};
use crate::app::App;
use crate::extract::{Body, Names};
use crate::response::Answer;
use crate::{backups, limits, snapshots};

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
    if request.in_place {
        let next = "restore the backup as a new device, or ask an administrator";
        needs(
            &by,
            UserRole::Administrator,
            "replace the data of a device",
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
    if let Some(old) = restore.replaces.clone() {
        Box::pin(replace(&admin, by, &job, &restore, old)).await?;
        return job.report_restore(restore);
    }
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
    job.report_restore(restore)
}

async fn replace(
    admin: &Admin,
    by: By,
    job: &Job,
    restore: &Restore,
    old: Device,
) -> Result<(), Problem> {
    let (mut new, key, mut keys) = (restore.device.clone(), restore.key.clone(), Vec::new());
    check(admin, &old, &new, &keys).await?;
    let image = job
        .restore(restore)
        .await?
        .zip(new.backing.path().map(ToOwned::to_owned));
    // The precondition was checked before the copy, which can take hours.
    let (by, name) = (By { expect: None, ..by }, new.name.clone());
    let what = format!(
        "restore device {name} from backup {}",
        restore.backup.short_id()
    );
    let replaced = admin.alone_at_last(move |admin| async move {
        if let Some(key) = key {
            let secret = free_name(
                &admin.current()?.document,
                &format!("disk-key.{name}"),
                |name| admin.has_secret(name),
            );
            new.encryption = Some(secret.clone());
            keys.push((secret, key));
        }
        if let Some(image) = ImageName::of(&new) {
            return Ok((
                Box::pin(replace_rbd(&admin, &by, &what, [old, new], image, keys)).await,
                None,
            ));
        }
        Ok(
            match (
                admin.replace_device_alone(&by, &what, old, new, keys).await,
                image,
            ) {
                (Err(problem), Some((file, path))) => {
                    (Err(problem), remove_unused(&admin, name, path, file).await)
                }
                (changed, _) => (changed, None),
            },
        )
    });
    match replaced.await? {
        (Err(problem), Some(deleting)) => Err(deleting.after(problem).await),
        (changed, _) => changed?.settled().map(drop),
    }?;
    if restore.device.backing.is_rbd() {
        wait_until_ready(admin, &restore.device.name).await?;
    }
    Ok(())
}

type Keys = Vec<(String, SecretString)>;

async fn check(admin: &Admin, old: &Device, new: &Device, keys: &Keys) -> Result<(), Problem> {
    admin.check_replacement(old, new, keys).await?;
    if old.backing.is_rbd() {
        admin.check_shared_replacement(new).await?;
        let name = old.name.clone();
        snapshots::call(
            admin,
            |san| async move { san.check_rbd_unused(&name).await },
        )
        .await?;
    }
    Ok(())
}

/// Closes the old image on all gateways, and then switches to the new `image`. Call this within [`Admin::alone`].
async fn replace_rbd(
    admin: &Admin,
    by: &By,
    what: &str,
    [old, mut new]: [Device; 2],
    mut image: ImageName,
    keys: Keys,
) -> Result<Changed<()>, Problem> {
    let (client, mut is_retired) = (admin.ceph_client().await?, false);
    let replaced = async {
        image.identify(admin, &client, &mut new).await?;
        check(admin, &old, &new, &keys).await?;
        is_retired = true;
        let device = old.clone();
        snapshots::call(admin, |san| async move { san.retire_rbd(&device).await }).await?;
        admin
            .replace_device_alone(by, what, old.clone(), new.clone(), keys.clone())
            .await
    };
    let mut replaced = replaced.await;
    let ended = async {
        if replaced.is_err() {
            // The change may have reached Ceph, or another gateway may have restored the device.
            admin.pull_shared().await?;
        }
        let is_replaced = admin
            .current()?
            .document
            .iscsi
            .device(&old.name)
            .and_then(ImageName::of)
            != ImageName::of(&old);
        if is_retired {
            end_retirement(admin, old, is_replaced).await?;
        }
        match &mut replaced {
            Ok(_) => {}
            Err(problem) if problem.code == Code::InUse || is_retired && !is_replaced => {
                keep_copy(admin, by, new, &image.image, keys).await?;
                problem.details.push(format!(
                    "the restored data is kept as the new device {}",
                    image.image
                ));
            }
            Err(_) => image.delete_unless_shared(admin, &client).await?,
        }
        Ok::<_, Problem>(())
    };
    match (ended.await, replaced) {
        (Ok(()), replaced) => replaced,
        (Err(left), Ok(_)) => Err(left.detail("the device was restored, but its previous image has the same identity; do not serve that image")),
        (Err(left), Err(problem)) => Err(problem.detail(format!("the new RBD image remains, and the device may stay closed until a restore succeeds: {}", left.what))),
    }
}

async fn end_retirement(admin: &Admin, device: Device, is_replaced: bool) -> Result<(), Problem> {
    let san = admin.san().running().cloned().ok_or_else(errors::no_ceph)?;
    let end = move || {
        san.end_retirement(&device, is_replaced)
            .map_err(|error| errors::snapshot(&error))
    };
    admin.call_ceph(limits::CEPH_CALL_TIME_MAX, end).await
}

/// Adds a restored image as a device with its own identity, because the copy may have taken days.
async fn keep_copy(
    admin: &Admin,
    by: &By,
    restored: Device,
    name: &str,
    keys: Keys,
) -> Result<(), Problem> {
    let device = Device {
        name: name.to_owned(),
        serial: None,
        naa: None,
        ..restored
    };
    end_retirement(admin, device.clone(), true).await?;
    let what = format!("create device {name} from a refused restore");
    let add = move |document: &mut settings::Document| Ok((insert(document, device)?, keys));
    admin.edit_all_alone(by, &what, add).await.map(drop)
}
