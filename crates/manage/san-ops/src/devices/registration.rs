//! Adds a new device to the settings, or deletes its new image.

use api::{Problem, Result};
use changes::{Admin, By, NewSecrets};
use iscsi_target::provision::FileId;
use san_config::Device;
use secrecy::SecretString;
use settings::Document;
use tasks::Running;

use super::deletion::remove_unused;
use super::exposure::Exposure;
use super::insert;
use super::rbd::{ImageName, wait_until_ready};
use crate::goal::Goal;

/// Stores that the task is complete once the settings have `device`.
pub(super) async fn set_goal(running: &Running, device: &Device) {
    let goal = Goal::Device(device.name.clone(), device.backing.clone());
    running.set_goal(&goal).await;
}

/// Puts a device, its key and its LUN into a document.
pub(super) fn add_to(
    admin: &Admin,
    document: &mut Document,
    mut device: Device,
    key: Option<SecretString>,
    lun: Option<&Exposure>,
) -> Result<NewSecrets> {
    let mut secrets = lun
        .map(|lun| lun.apply(admin, document))
        .transpose()?
        .unwrap_or_default();
    if let Some(key) = key {
        let name = key_name(admin, document, &device.name);
        secrets.push((device.encryption.insert(name).clone(), key));
    }
    insert(document, device).map(|()| secrets)
}

/// Adds a device, given with its new image file and its key. An RBD image must be new. The device is the task's goal.
#[boxed::future]
pub(super) async fn register(
    admin: &Admin,
    by: By,
    what: String,
    new: (Device, Option<FileId>, Option<SecretString>),
    lun: Option<Exposure>,
    running: &Running,
) -> Result<()> {
    let (mut device, file, key) = new;
    // A new file is the goal already.
    if file.is_none() {
        set_goal(running, &device).await;
    }
    let name = device.name.clone();
    let image = device.backing.path().map(ToOwned::to_owned).zip(file);
    let mut rbd = None;
    if let Some(mut image) = ImageName::of(&device) {
        let left = crate::goal::rbd_note(&device.backing).unwrap_or_default();
        let remains = |problem: Problem| problem.detail(left.clone());
        let client = admin.ceph_client().await.map_err(remains)?;
        image
            .identify(admin, &client, &mut device)
            .await
            .map_err(remains)?;
        rbd = Some((name.clone(), image, client));
    }
    let added = admin.alone_at_last(move |admin| async move {
        let own = admin.clone();
        let edit = move |document: &mut Document| {
            Ok(((), add_to(&own, document, device, key, lun.as_ref())?))
        };
        let changed = admin.edit_all_alone(&by, &what, edit).await;
        Ok(match (changed, image) {
            (Err(problem), Some((path, file))) => {
                (Err(problem), remove_unused(&admin, name, path, file).await)
            }
            (changed, _) => (changed.and_then(changes::Changed::settled), None),
        })
    });
    match (added.await?, rbd) {
        ((Err(problem), Some(deleting)), _) => Err(deleting.after(problem).await),
        ((Err(problem), None), Some((_, image, client))) => {
            Err(match image.delete_unless_shared(admin, &client).await {
                Ok(()) => problem,
                Err(left) => problem.detail(format!("the new RBD image remains: {}", left.what)),
            })
        }
        ((Ok(_), _), Some((name, ..))) => wait_until_ready(admin, &name).await,
        ((changed, _), _) => changed.map(drop),
    }
}

/// An unused name for the secret with a device's key.
pub(super) fn key_name(admin: &Admin, document: &Document, device: &str) -> String {
    let name = format!("disk-key.{device}");
    changes::unused_secret_name(document, &name, |name| admin.has_secret(name))
}
