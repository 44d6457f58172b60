//! Creates a device from a snapshot.

use std::sync::Arc;

use api::Problem;
use api::health::DeviceTask;
use api::snapshot::NewClone;
use axum::Json;
use axum::extract::State;
use changes::{Admin, By};
use iscsi_target::snapshot::{self, Cloned};
use san_config::limits::BLOCK_SIZE_DEFAULT;
use san_config::{Backing, Device};
use secrecy::SecretString;
use settings::Document;

use super::deletion::remove_unused;
use super::rbd::ImageName;
use super::{foresee, free_name, insert};
use crate::extract::{Body, Names};
use crate::response::Answer;
use crate::snapshots;

pub(in crate::handlers) async fn add(
    State(admin): State<Admin>,
    Names((source, name)): Names<(String, String)>,
    by: By,
    Body(new): Body<NewClone>,
) -> Answer<DeviceTask> {
    admin.expected(&by)?;
    let size = snapshots::find(&admin, &source, &name)?.size;
    // Checks the name and the number of devices before any data is copied.
    let backing = Backing::Ram {
        size: 1 << 20,
        block_size: BLOCK_SIZE_DEFAULT,
    };
    let placeholder = Device::new(new.name.clone(), backing);
    admin
        .look(move |admin| foresee(admin, &placeholder))
        .await?;
    let warning = Some(format!(
        "{} has the same disk signature and file system UUIDs as {source}. A host that sees both can take one \
         offline or mount the wrong one; connect it to another host",
        new.name
    ));
    let what = format!(
        "create device {} from snapshot {name} of {source}",
        new.name
    );
    let (running, task) = admin.tasks().begin(what.clone(), size)?;
    boxed::spawn(async move {
        let running = Arc::new(running);
        let progress = snapshots::progress(&running);
        let new = snapshot::NewClone {
            name: new.name,
            path: None,
            read_only: new.read_only,
        };
        let cloned = snapshots::call(&admin, |service| async move {
            service.clone_snapshot(&source, &name, new, progress).await
        });
        running.finish(match cloned.await {
            Ok(cloned) => {
                // Deleting or erasing a device destroys its key, so the clone needs its own copy.
                let key = cloned
                    .device
                    .encryption
                    .as_deref()
                    .and_then(|name| admin.secret_of(name));
                register(&admin, by, what, cloned, key.map(SecretString::from)).await
            }
            Err(problem) => Err(problem),
        });
    });
    Ok(Json(DeviceTask { task, warning }))
}

/// Adds a new image and its key to the settings, and returns their revision. Deletes the image if that fails.
pub(super) async fn register(
    admin: &Admin,
    by: By,
    what: String,
    cloned: Cloned,
    key: Option<SecretString>,
) -> Result<u64, Problem> {
    let Cloned { mut device, file } = cloned;
    // The precondition was checked before the copy, which can take hours.
    let by = By { expect: None, ..by };
    let name = device.name.clone();
    let path = device
        .backing
        .path()
        .map(ToOwned::to_owned)
        .unwrap_or_default();
    let rbd = match ImageName::of(&device) {
        Some(mut image) => {
            let remains = |problem: Problem| {
                problem.detail("the new RBD image remains; delete it with `rbd rm`".to_owned())
            };
            let client = admin.ceph_client().await.map_err(remains)?;
            image
                .identify(admin, &client, &mut device)
                .await
                .map_err(remains)?;
            Some((name.clone(), image, client))
        }
        None => None,
    };
    let secrets = admin.clone();
    let edit = move |document: &mut Document| {
        let mut keys = Vec::new();
        if let Some(key) = key {
            let secret = format!("disk-key.{}", device.name);
            let secret = free_name(document, &secret, |name| secrets.has_secret(name));
            keys.push((secret.clone(), key));
            device.encryption = Some(secret);
        }
        Ok((insert(document, device)?, keys))
    };
    let added = admin.alone_at_last(move |admin| async move {
        Ok(
            match Box::pin(admin.edit_all_alone(&by, &what, edit)).await {
                Ok(changed) => (changed.settled(), None),
                Err(problem) => match file {
                    Some(file) => (Err(problem), remove_unused(&admin, name, path, file).await),
                    None => (Err(problem), None),
                },
            },
        )
    });
    match (added.await?, rbd) {
        ((Err(problem), Some(deleting)), _) => Err(deleting.after(problem).await),
        ((Err(problem), None), Some((_, image, client))) => {
            Err(match image.delete_unless_shared(admin, &client).await {
                Ok(()) => problem,
                Err(left) => problem.detail(format!("the new RBD image remains: {}", left.what)),
            })
        }
        ((Ok(changed), _), Some((name, ..))) => {
            super::rbd::wait_until_ready(admin, &name).await?;
            Ok(changed.generation)
        }
        ((changed, _), _) => Ok(changed?.generation),
    }
}
