//! Restores a backup as a new device or into an existing device.

use api::backup::RestoreBackup;
use api::task::{ObjectType, TaskKind};
use api::view::Task;
use api::{Code, Problem, Result, problem};
use backup_jobs::Job;
use changes::{Admin, By, Changed, errors};
use iscsi_target::Service;
use iscsi_target::provision::{FileId, ImageObserver};
use san_config::Device;
use secrecy::SecretString;
use tasks::Running;

use super::deletion::remove_unused;
use super::rbd::{ImageName, wait_until_ready};
use super::registration::{key_name, register};
use super::{foresee, insert};
use crate::goal::Goal;
use crate::{SanOps, backups, ceph_access, goal, snapshots};

const SAME_IDENTITY: &str = "the device was restored, but its previous image may have the same identity; do not serve that image";

/// Restores a backup as a new device, or into an existing device.
#[boxed::future]
pub async fn add(ops: SanOps, repository: String, by: By, request: RestoreBackup) -> Result<Task> {
    if request.path.is_some() {
        let next = "omit the path, or ask an administrator";
        by.needs_admin("choose a file on this host", next)?;
    }
    if request.in_place {
        let next = "restore the backup as a new device, or ask an administrator";
        by.needs_admin("replace the data of a device", next)?;
    }
    let mut what = format!("restore backup {}", request.backup);
    what.extend(request.name.iter().map(|name| format!(" as {name}")));
    what += &format!(" from repository {repository}");
    let admin = Admin::clone(&ops);
    let device = ObjectType::Device.each(&request.name);
    let objects = Vec::from_iter(device.chain([ObjectType::Backup.named(&request.backup)]));
    let task = by.task(TaskKind::Restore, objects, what);
    backups::start(ops, by.clone(), repository, task, |job, running| {
        Box::pin(run(admin, by, job, request, running))
    })
}

async fn run(
    admin: Admin,
    by: By,
    job: Job,
    request: RestoreBackup,
    running: Running,
) -> Result<()> {
    // The precondition was checked before the copy, which can take hours.
    let by = by.unconditional();
    let restore = job.plan_restore(request).await?;
    let (device, id) = (restore.device.clone(), restore.backup.short_id());
    let (name, key) = (&restore.device.name, restore.key.clone());
    let copy = |observer| job.restore(&restore, observer);
    let copying = Goal::Copying(device.backing.clone());
    running.set_goal(&copying).await;
    if let Some(old) = restore.replaces.clone() {
        let what = format!("restore device {name} from backup {id}");
        let replaced = replace(&admin, (by, what), [old, device], key, &running, copy);
        Box::pin(replaced).await?;
        return job.report_restore(restore);
    }
    let device = admin.look(move |admin| foresee(admin, &device, None).map(|()| device));
    let (device, file) = (device.await?, copy(goal::new_image(&running, name)).await?);
    let what = format!("create device {name} from backup {id}");
    register(&admin, by, what, (device, file, key), None, &running).await?;
    job.report_restore(restore)
}

/// Gives a device the new image that `copy` writes.
async fn replace<F: Future<Output = Result<Option<FileId>>>>(
    admin: &Admin,
    (by, what): (By, String),
    [old, mut new]: [Device; 2],
    key: Option<SecretString>,
    running: &Running,
    copy: impl FnOnce(ImageObserver) -> F,
) -> Result<()> {
    let (mut keys, name, is_rbd) = (Vec::new(), new.name.clone(), new.backing.is_rbd());
    check(admin, &old, &new, &keys).await?;
    if !is_rbd && new.backing.path() == old.backing.path() {
        // The device would refuse the new file as another disk, or serve it before the restore has ended.
        let problem = problem!(
            Refused,
            "the new image needs another file name than the old one"
        );
        return Err(problem.next("omit --path, or give a new file name"));
    }
    let file = copy(goal::new_image(running, &name)).await?;
    let image = file.zip(new.backing.path().map(ToOwned::to_owned));
    if is_rbd {
        let goal = Goal::Replaced(old.clone().into(), new.backing.clone());
        running.set_goal(&goal).await;
    }
    let device = name.clone();
    let replaced = admin.alone_at_last(move |admin| async move {
        if let Some(key) = key {
            let secret = key_name(&admin, &admin.current()?.document, &name);
            new.encryption = Some(secret.clone());
            keys.push((secret, key));
        }
        if let Some(image) = ImageName::of(&new) {
            let changed = replace_rbd(&admin, &by, &what, [old, new], image, keys);
            return Ok((Box::pin(changed).await, None));
        }
        let changed = admin.replace_device_alone(&by, &what, old, new, keys).await;
        Ok(match (changed, image) {
            (Err(problem), Some((file, path))) => {
                (Err(problem), remove_unused(&admin, name, path, file).await)
            }
            (changed, _) => (changed, None),
        })
    });
    match replaced.await? {
        (Err(problem), Some(deleting)) => Err(deleting.after(problem).await),
        (changed, _) => changed?.settled().map(drop),
    }?;
    if is_rbd {
        wait_until_ready(admin, &device).await?;
    }
    Ok(())
}

type Keys = Vec<(String, SecretString)>;

async fn check(admin: &Admin, old: &Device, new: &Device, keys: &Keys) -> Result<()> {
    admin.check_replacement(old, new, keys).await?;
    if old.backing.is_rbd() {
        admin.check_shared_replacement(new).await?;
        let name = old.name.clone();
        let check = async move |san: Service| san.check_rbd_unused(&name).await;
        snapshots::call(admin, check).await?;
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
) -> Result<Changed<()>> {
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
        let config = &admin.current()?.document.iscsi;
        let active = config.device(&old.name).and_then(ImageName::of);
        let is_replaced = active != ImageName::of(&old);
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
        (Err(left), Ok(_)) => Err(left.detail(SAME_IDENTITY)),
        (Err(left), Err(problem)) => Err(problem.detail(format!("the new RBD image remains, and the device may stay closed until a restore succeeds: {}", left.what))),
    }
}

/// Finishes [`replace_rbd`] if the service stopped after the switch.
pub(crate) async fn finish_replacement(admin: &Admin, old: Device) -> Result<()> {
    let name = old.name.clone();
    let ended = admin.alone_at_last(|admin| async move {
        let (current, image) = (admin.current()?, ImageName::of(&old));
        let mut devices = current.document.iscsi.devices.iter();
        match devices.find(|it| image.as_ref().is_some_and(|image| image.is_used_by(it))) {
            Some(it) => Err(problem!(
                InUse,
                "device {} uses the previous image",
                it.name
            )),
            None => end_retirement(&admin, old, true).await,
        }
    });
    ended.await.map_err(|left| left.detail(SAME_IDENTITY))?;
    wait_until_ready(admin, &name).await
}

async fn end_retirement(admin: &Admin, device: Device, is_replaced: bool) -> Result<()> {
    let san = admin.san().running().cloned().ok_or_else(errors::no_ceph)?;
    let end = move || {
        san.end_retirement(&device, is_replaced)
            .map_err(|error| errors::snapshot(&error))
    };
    ceph_access::call(admin, end).await
}

/// Adds a restored image as a device with its own identity, because the copy may have taken days.
async fn keep_copy(admin: &Admin, by: &By, restored: Device, name: &str, keys: Keys) -> Result<()> {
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
