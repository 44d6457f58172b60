//! Creates RBD devices, and deletes their images.

use api::gateway::{CephAccess, NewRbd};
use api::health::DeviceTask;
use api::view::{Applied, DeviceState};
use api::{Code, Problem, Result, problem};
use changes::shared::{Shared, membership};
use changes::{Admin, By, errors, new_key};
use san_config::{Backing, Device};
use settings::Document;
use tasks::Running;

use super::deletion::drop_unused_key;
use super::exposure::Exposure;
use super::registration::{add_to, set_goal};
use super::{find, take};
use crate::ceph_access::{Access, retry};
use crate::{ceph_access, limits, snapshots};

/// The location of an RBD image.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct ImageName {
    pool: String,
    pub(super) image: String,
    id: Option<String>,
}

impl ImageName {
    pub(super) fn of(device: &Device) -> Option<Self> {
        let Backing::Rbd {
            pool, image, id, ..
        } = device.backing.clone()
        else {
            return None;
        };
        Some(Self { pool, image, id })
    }

    /// Records the ID of the image here and in its device.
    pub(super) async fn identify(
        &mut self,
        admin: &Admin,
        client: &ceph::Client,
        device: &mut Device,
    ) -> Result<()> {
        let (client, Self { pool, image, .. }) = (client.clone(), self.clone());
        let read = move || client.pool(&pool)?.open_image(&image, true)?.id();
        self.id = Some(ceph_access::call(admin, move || read().map_err(errors::ceph)).await?);
        if let Backing::Rbd { id, .. } = &mut device.backing {
            id.clone_from(&self.id);
        }
        Ok(())
    }

    /// Whether the device has this image, perhaps under a new name.
    pub(super) fn is_used_by(&self, device: &Device) -> bool {
        self.backs(device)
            || self.id.is_some()
                && Self::of(device).is_some_and(|it| (&it.pool, &it.id) == (&self.pool, &self.id))
    }

    fn backs(&self, device: &Device) -> bool {
        Self::of(device).is_some_and(|other| other.pool == self.pool && other.image == self.image)
    }

    /// Deletes a new image whose device could not be added, unless that change reached Ceph after all.
    pub(super) async fn delete_unless_shared(
        &self,
        admin: &Admin,
        client: &ceph::Client,
    ) -> Result<()> {
        if membership(&admin.current()?.document).is_some() {
            let shared = admin
                .call_shared(|object| Ok(object.read()?.state.settings))
                .await?;
            if shared
                .iter()
                .flat_map(Shared::devices)
                .any(|device| self.backs(device))
            {
                return Err(problem!(InUse, "the shared settings contain the device"));
            }
        }
        self.delete(admin, client).await
    }

    /// Removes the image, but not another image that has taken its name. Blocks.
    fn remove(&self, client: &ceph::Client) -> Result<(), ceph::Error> {
        let pool = client.pool(&self.pool)?;
        let found = pool.open_image(&self.image, true)?.id()?;
        if self.id.as_ref().is_some_and(|id| *id != found) {
            return Ok(());
        }
        pool.remove_image(&self.image)
    }

    /// Deletes the image as soon as all gateways have closed it.
    async fn delete(&self, admin: &Admin, client: &ceph::Client) -> Result<()> {
        let deleted = retry(Code::InUse, limits::RBD_CLOSE_TIME_MAX, || async {
            // A device that was created meanwhile may not have opened the image yet.
            let devices = &admin.current()?.document.iscsi.devices;
            if let Some(user) = devices.iter().find(|device| self.backs(device)) {
                return Err(problem!(Refused, "device {} uses it", user.name));
            }
            let (client, name) = (client.clone(), self.clone());
            let remove = move || match name.remove(&client) {
                Err(ceph::Error::NoImage { .. } | ceph::Error::NoPool { .. }) => Ok(()),
                removed => removed.map_err(errors::ceph),
            };
            admin.step("delete the image").await?;
            admin.call_ceph(limits::RBD_DELETE_TIME_MAX, remove).await
        });
        let Self { pool, image, .. } = self;
        deleted.await.map_err(|problem| {
            Problem::new(
                problem.code,
                format!(
                    "the deletion of RBD image {pool}/{image} has not completed: {}",
                    problem.what
                ),
            )
            .next(format!(
                "if `rbd ls {pool}` keeps listing the image, delete it with `rbd rm {pool}/{image}`"
            ))
        })
    }
}

/// Deletes a device, then its image, and then this host's copy of its encryption key.
pub(super) async fn remove_with_image(
    admin: Admin,
    by: By,
    name: String,
    image: ImageName,
) -> Result<Applied> {
    by.needs_admin(
        "delete an RBD image",
        "delete the device without --delete-file, or ask an administrator",
    )?;
    admin.expected(&by)?;
    let edit = {
        let (admin, name, image) = (admin.clone(), name.clone(), image.clone());
        move |document: &mut Document| {
            let device = find(document, &name)?.clone();
            if ImageName::of(&device) != Some(image) {
                let what = format!("device {name} was replaced by another request");
                return Err(Problem::new(Code::GenerationConflict, what)
                    .next("check the device, then try again"));
            }
            snapshots::check_device_removal(&admin, &name, true)?;
            take(admin.paths(), document, &name, false)?;
            Ok(device.encryption)
        }
    };
    // A request that will be refused must not remove the snapshots that backups are based on.
    let (dry_run, device) = (edit.clone(), name.clone());
    admin
        .look(|admin| dry_run(&mut admin.current()?.document.clone()))
        .await?;
    let client = admin.ceph_client().await?;
    snapshots::prepare_image_removal(&admin, device).await?;
    let changed = admin
        .edit(by, format!("delete device {name} and its RBD image"), edit)
        .await?;
    image
        .delete(&admin, &client)
        .await
        .map_err(|problem| problem.detail(format!("device {name} was deleted")))?;
    drop_unused_key(&admin, name, changed.value.clone()).await?;
    Ok(changed.applied())
}

/// Waits until a gateway serves a new device.
pub(super) async fn wait_until_ready(admin: &Admin, name: &str) -> Result<()> {
    let ready = || async {
        let live = admin.san().device(name);
        let Some(DeviceState::NotReady { reason }) = live.map(|live| live.state) else {
            return Ok(());
        };
        Err(problem!(Busy, "cannot serve device {name}: {reason}")
            .next("check `sanctum gateway status`, then try again"))
    };
    retry(Code::Busy, limits::GATEWAY_READY_TIME_MAX, ready).await
}

/// Waits until the owner has resized the image. Returns a warning if it has not.
pub(super) async fn wait_until_grown(admin: &Admin, device: &Device) -> Option<String> {
    let Backing::Rbd { size, .. } = device.backing else {
        return None;
    };
    let grown = retry(Code::Busy, limits::GATEWAY_READY_TIME_MAX, || async {
        let mut devices = admin.san().devices().into_iter();
        let what = "the RBD image has not been resized yet; check `sanctum gateway status`";
        match devices.any(|live| live.name == device.name && live.size < size) {
            true => Err(Problem::new(Code::Busy, what)),
            false => Ok(()),
        }
    });
    grown.await.err().map(|problem| problem.what)
}

/// A device creation whose request has passed all checks.
struct Creation {
    admin: Admin,
    by: By,
    access: Access,
    client: ceph::Client,
    device: Device,
    name: ImageName,
    /// Size of the image to create; `None` for an existing image.
    size: Option<u64>,
    encrypt: bool,
    lun: Option<Exposure>,
}

/// Checks the request against the settings and Ceph, then adds the device in a task.
pub(super) async fn add(
    admin: Admin,
    by: By,
    device: Device,
    new: &NewRbd,
    encrypt: bool,
    lun: Option<Exposure>,
) -> Result<DeviceTask> {
    let access = Access::resolve(&admin, &new.ceph, &new.pool)?;
    if new.size.is_none() || new.ceph != CephAccess::default() || access.previous.is_none() {
        by.needs_admin(
            "set up Ceph or use an existing RBD image",
            "ask an administrator",
        )?;
    }
    if let (Some(ceph), false) = (&access.previous, access.is_current) {
        let what = format!(
            "the Ceph configuration file, user or key differs from this host's settings ({}, client.{})",
            ceph.conf.display(),
            ceph.user
        );
        return Err(Problem::new(Code::Refused, what).next("a host uses one Ceph cluster: omit --ceph-conf, --ceph-user and --keyring, or change them with `sanctum gateway set`"));
    }
    let (planned, added, exposed) = (access.clone(), device.clone(), lun.clone());
    let checked = admin.look(move |admin| {
        let mut document = admin.current()?.document.clone();
        let mut secrets = planned.store(&mut document)?;
        secrets.extend(add_to(admin, &mut document, added, None, exposed.as_ref())?);
        admin
            .check_with(&document, &secrets)
            .map_err(|error| errors::settings_refused(&[format!("iscsi.{error}")]))
    });
    checked.await?;
    let client = access.connect(&admin).await?;
    let name = ImageName {
        pool: new.pool.clone(),
        id: None,
        image: new.image.clone().unwrap_or_else(|| device.name.clone()),
    };
    let tasks = admin.tasks().clone();
    let task = super::creation_task(&by, &device, lun.as_ref());
    let creation = Creation {
        admin,
        by,
        access,
        client,
        device,
        name,
        size: new.size,
        encrypt,
        lun,
    };
    let task = tasks.spawn(task, |running| Box::pin(creation.run(running)))?;
    Ok(DeviceTask {
        task,
        warning: None,
    })
}

impl Creation {
    /// A failure removes the device and a new image again.
    async fn run(mut self, running: Running) -> Result<()> {
        set_goal(&running, &self.device).await;
        match self.size {
            Some(size) => self.create_image(size).await?,
            // The owner of a device that was just deleted holds the lock for a moment.
            None => {
                self.device = retry(Code::InUse, limits::RBD_UNLOCK_TIME_MAX, || {
                    self.inspect_image()
                })
                .await?
            }
        }
        let (problem, is_added) = match self.add_device().await {
            Ok(()) => match self.serve().await {
                Ok(()) => return Ok(()),
                Err(problem) => (problem, true),
            },
            Err(problem) => (problem, false),
        };
        Err(match self.undo(is_added).await {
            Ok(()) => problem,
            Err(left) => problem.detail(format!("the device or its image may remain; check `sanctum device list` and `rbd ls {}`: {left}", self.name.pool)),
        })
    }

    async fn serve(&self) -> Result<()> {
        let ImageName { pool, id, .. } = self.name.clone();
        if let (None, Some(id)) = (self.size, id) {
            let (client, device) = (self.client.clone(), self.device.name.clone());
            let adopt = move || {
                let pool = client.pool(&pool).map_err(errors::ceph)?;
                iscsi_target::Service::adopt_retired(&pool, &id, &device)
                    .map_err(|error| errors::snapshot(&error))
            };
            ceph_access::call(&self.admin, adopt).await?;
        }
        wait_until_ready(&self.admin, &self.device.name).await
    }

    async fn create_image(&self, size: u64) -> Result<()> {
        let (client, ImageName { pool, image, .. }) = (self.client.clone(), self.name.clone());
        let create = move || {
            client
                .pool(&pool)
                .and_then(|pool| pool.create_image(&image, size))
                .map_err(errors::ceph)
        };
        let created = ceph_access::call(&self.admin, create).await;
        created.map_err(|problem| match problem.code {
            Code::AlreadyExists => problem
                .next("omit --size to use the existing image, or choose another name with --image"),
            Code::TimedOut => problem.detail("Ceph may still create the empty image"),
            _ => problem,
        })
    }

    /// Returns the device with the size and the encryption key of the existing image.
    async fn inspect_image(&self) -> Result<Device> {
        let admin = self.admin.clone();
        let client = self.client.clone();
        let name = self.name.clone();
        let mut device = self.device.clone();
        let inspect = move || {
            let pool = client.pool(&name.pool).map_err(errors::ceph)?;
            let opened = pool.open_image(&name.image, false);
            let image = opened.map_err(|error| match error {
                ceph::Error::NoImage { .. } => errors::ceph(error).next(format!(
                    "give --size to create the image, or check the name with `rbd ls {}`",
                    name.pool
                )),
                _ => errors::ceph(error),
            })?;
            if let Some(owner) = image.lock_owner().map_err(errors::ceph)? {
                let image = format!("{}/{}", name.pool, name.image);
                return Err(errors::ceph(ceph::Error::Locked { image, owner }));
            }
            if let Backing::Rbd { size, .. } = &mut device.backing {
                *size = image.size().map_err(errors::ceph)?;
            }
            device.encryption = admin.rbd_key_of(&pool, &image.id().map_err(errors::ceph)?)?;
            Ok(device)
        };
        let device: Device = ceph_access::call(&self.admin, inspect).await?;
        if self.encrypt && device.encryption.is_none() {
            let what = "cannot encrypt an existing RBD image: its data would become unreadable";
            return Err(Problem::new(Code::Refused, what)
                .next("create a new image with --size and --encrypt, and copy the data to it"));
        }
        Ok(device)
    }

    async fn add_device(&mut self) -> Result<()> {
        self.name
            .identify(&self.admin, &self.client, &mut self.device)
            .await?;
        let admin = self.admin.clone();
        let access = self.access.clone();
        let device = self.device.clone();
        let lun = self.lun.clone();
        let key = (self.encrypt && device.encryption.is_none())
            .then(new_key)
            .transpose()?;
        let what = format!("create device {}", device.name);
        let edit = move |document: &mut Document| {
            let mut secrets = access.store(document)?;
            secrets.extend(add_to(&admin, document, device, key, lun.as_ref())?);
            Ok(((), secrets))
        };
        self.admin
            .edit_with_secrets(self.by.clone(), what, edit)
            .await
            .map(drop)
    }

    async fn undo(&self, is_added: bool) -> Result<()> {
        if is_added {
            let (name, is_first) = (self.device.name.clone(), self.access.previous.is_none());
            let by = self.by.unconditional();
            let lun = self.lun.clone();
            let what = format!("undo the creation of device {name}");
            let removed = self.admin.edit(by, what, move |document| {
                lun.inspect(|lun| lun.undo(document));
                let devices = &mut document.iscsi.devices;
                devices.retain(|device| device.name != name);
                if is_first && !devices.iter().any(|device| device.backing.is_rbd()) {
                    document.iscsi.ceph = None;
                }
                Ok(())
            });
            removed.await?;
        }
        if self.size.is_none() {
            return Ok(());
        }
        self.name
            .delete_unless_shared(&self.admin, &self.client)
            .await
    }
}
