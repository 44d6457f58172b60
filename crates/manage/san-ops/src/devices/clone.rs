//! Creates a device from a snapshot.

use api::Result;
use api::health::DeviceTask;
use api::snapshot::NewClone;
use api::task::TaskKind;
use changes::{Admin, By, Names};
use iscsi_target::snapshot::{self, Cloned};
use san_config::limits::BLOCK_SIZE_DEFAULT;
use san_config::{Backing, Device};
use secrecy::SecretString;
use tasks::NewTask;

use super::foresee;
use super::registration::register;
use crate::goal::Goal;
use crate::snapshots;

/// Creates a writable or read-only device from a snapshot.
#[boxed::future]
pub async fn add(admin: Admin, names: Names, by: By, new: NewClone) -> Result<DeviceTask> {
    let (source, name) = names;
    admin.expected(&by)?;
    let size = snapshots::find(&admin, &source, &name)?.size;
    // Checks the name and the number of devices before any data is copied.
    let backing = Backing::Ram {
        size: 1 << 20,
        block_size: BLOCK_SIZE_DEFAULT,
    };
    let placeholder = Device::new(new.name.clone(), backing);
    admin
        .look(move |admin| foresee(admin, &placeholder, None))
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
    let objects = snapshots::objects(&[new.name.clone(), source.clone()], &name);
    let task = NewTask {
        total: size,
        ..by.task(TaskKind::Clone, objects, what.clone())
    };
    let task = admin.clone().tasks().spawn(task, |running| async move {
        let mut planned = super::find(&mut admin.current()?.document.clone(), &source)?.clone();
        if let Backing::Rbd { image, .. } = &mut planned.backing {
            image.clone_from(&new.name);
            running.set_goal(&Goal::Copying(planned.backing)).await;
        }
        let progress = snapshots::progress(&running);
        let new = snapshot::NewClone {
            observer: crate::goal::new_image(&running, &new.name),
            name: new.name,
            path: None,
            read_only: new.read_only,
        };
        let cloned = snapshots::call(&admin, |service| async move {
            service.clone_snapshot(&source, &name, new, progress).await
        });
        let Cloned { device, file } = cloned.await?;
        // Deleting or erasing a device destroys its key, so the clone needs its own copy.
        let key_name = device.encryption.as_deref();
        let key = key_name
            .and_then(|name| admin.secret_of(name))
            .map(SecretString::from);
        // The precondition was checked before the copy, which can take hours.
        let by = by.unconditional();
        register(&admin, by, what, (device, file, key), None, &running).await
    })?;
    Ok(DeviceTask { task, warning })
}
