//! Creates, changes and deletes devices.

pub mod clone;
pub(crate) mod deletion;
pub(crate) mod exposure;
mod rbd;
mod registration;
pub mod restore;

use std::collections::HashMap;
use std::path::PathBuf;

use api::config::{Backing, Device, Provisioning};
use api::health::{DeviceChanged, DeviceTask};
use api::request::{DeviceChange, DeviceRemoval, NewBacking, NewDevice, NewImage};
use api::task::{ObjectType, TaskKind};
use api::view::{Applied, DeviceView, LunPlace};
use api::{Code, Problem, Result, problem};
use changes::path_probe::PathProbe;
use changes::{Admin, AuditEntry, By, errors, fields, named, new_key, unused};
use iscsi_target::provision::{self, FileId};
use san_config::info::DeviceInfo;
use san_config::limits::BLOCK_SIZE_DEFAULT;
use secrecy::SecretString;
use services::san::San;
use services::san::config::lun_places;
use settings::Document;
use tasks::{NewTask, Running, blocking};

use self::deletion::{delete, recognised, user_of};
use self::exposure::Exposure;
use self::registration::register;
use crate::{SanOps, goal};

/// All devices with their state.
pub fn list(admin: &Admin) -> Result<Vec<DeviceView>> {
    let document = &admin.current()?.document;
    let live = Live::of(document, admin.san().devices());
    let devices = document.iscsi.devices.iter();
    Ok(devices.map(|device| live.view(device)).collect())
}

/// Shows a device.
#[boxed::future]
pub async fn show(admin: Admin, name: String) -> Result<DeviceView> {
    let mut document = admin.current()?.document.clone();
    let device = find(&mut document, &name)?.clone();
    let live = Live::of(&document, admin.san().devices());
    Ok(live.view(&device))
}

/// Devices as the service runs them, and where they are seen, by their names: there may be thousands.
struct Live<'a> {
    devices: HashMap<String, DeviceInfo>,
    places: HashMap<&'a str, LunPlace>,
}

impl<'a> Live<'a> {
    fn of(document: &'a Document, devices: Vec<DeviceInfo>) -> Self {
        let devices = devices.into_iter();
        Self {
            devices: devices.map(|live| (live.name.clone(), live)).collect(),
            places: lun_places(document),
        }
    }

    fn view(&self, device: &Device) -> DeviceView {
        DeviceView {
            device: device.clone(),
            lun: self.places.get(device.name.as_str()).cloned(),
            live: self.devices.get(&device.name).cloned(),
        }
    }
}

fn find<'a>(document: &'a mut Document, name: &str) -> Result<&'a mut Device> {
    let mut devices = document.iscsi.devices.iter_mut();
    let found = devices.find(|device| device.name == name);
    named(found, "device", &format!("device {name}"))
}

fn insert(document: &mut Document, device: Device) -> Result<()> {
    let taken = document.iscsi.device(&device.name).is_some();
    unused(taken, "device", &device.name)?;
    document.iscsi.devices.push(device);
    Ok(())
}

/// Creates a device and its image file.
#[boxed::future]
pub async fn add(ops: SanOps, by: By, new: NewDevice) -> Result<DeviceTask> {
    create(ops, by, new, None).await
}

/// Checks the request, and then creates the device in a task, together with its LUN if there is one.
#[boxed::future]
pub(crate) async fn create(
    ops: SanOps,
    by: By,
    new: NewDevice,
    lun: Option<Exposure>,
) -> Result<DeviceTask> {
    let admin = Admin::clone(&ops);
    // An image takes a while, and is not made for a change that will be refused.
    admin.expected(&by)?;
    if let NewBacking::Rbd(image) = &new.backing {
        let device = completed(&admin, &new)?;
        return Box::pin(rbd::add(admin, by, device, image, new.encrypt, lun)).await;
    }
    if names_a_path(&new.backing) {
        // The service may read and write what they may not, and they would see it through a LUN.
        let next = "omit the path to create the image in the service's image directory, or ask an administrator";
        by.needs_admin("choose a file or disk on this host", next)?;
    }
    let existing = matches!(&new.backing, NewBacking::Image(image) if image.existing);
    let planned = lun.clone();
    let foreseen = admin.look(move |admin| {
        let encrypt = new.encrypt;
        let mut device = completed(admin, &new)?;
        // A new image takes the key of snapshots that an earlier image left at its path.
        if existing || encrypt || matches!(device.backing, Backing::Block { .. }) {
            device.encryption = admin.key_of(&device, encrypt)?;
        }
        let key = key_to_store(admin, &mut device, encrypt)?;
        foresee(admin, &device, planned.as_ref())?;
        Ok((device, key))
    });
    let (device, key) = foreseen.await?;
    let warning = ops.health().overcommit_warning(&admin, &device).await;
    let mut task = creation_task(&by, &device, lun.as_ref());
    let image = match device.backing.clone() {
        Backing::Image {
            path,
            size,
            provisioning,
            ..
        } if !existing => Some((path, size, provisioning)),
        _ => None,
    };
    task.total = image.as_ref().map_or(0, |(_, size, _)| *size);
    let what = task.what.clone();
    let task = ops.tasks().spawn(task, |running| async move {
        let file = match image {
            Some(image) => Some(create_image(&admin, &device.name, image, &running).await?),
            None => None,
        };
        register(&admin, by, what, (device, file, key), lun, &running).await
    })?;
    Ok(DeviceTask { task, warning })
}

/// The key to store for a new device. The copy of another device's image gets a copy of its key, as a clone does.
fn key_to_store(admin: &Admin, device: &mut Device, encrypt: bool) -> Result<Option<SecretString>> {
    if device.encryption.is_none() {
        return encrypt.then(new_key).transpose();
    }
    let others = &admin.current()?.document.iscsi.devices;
    let is_used = others
        .iter()
        .any(|other| other.encryption == device.encryption);
    let shared = device.encryption.as_deref().filter(|_| is_used);
    let key = shared.and_then(|name| admin.secret_of(name));
    device.encryption.take_if(|_| key.is_some());
    Ok(key.map(SecretString::from))
}

const fn names_a_path(backing: &NewBacking) -> bool {
    match backing {
        NewBacking::Image(image) => image.path.is_some(),
        NewBacking::Block { .. } | NewBacking::Iso { .. } => true,
        NewBacking::Ram { .. } | NewBacking::Rbd(_) => false,
    }
}

fn creation_task(by: &By, device: &Device, lun: Option<&Exposure>) -> NewTask {
    let mut objects = vec![ObjectType::Device.named(&device.name)];
    let mut what = format!("create device {}", device.name);
    if let Some(lun) = lun {
        objects.push(ObjectType::Target.named(&lun.after.name));
        what += &format!(" as a LUN of {}", lun.after.name);
    }
    by.task(TaskKind::Create, objects, what)
}

async fn create_image(
    admin: &Admin,
    device: &str,
    (path, size, provisioning): (PathBuf, u64, Provisioning),
    running: &Running,
) -> Result<FileId> {
    admin.step("create the image").await?;
    let (observer, running) = (goal::new_image(running, device), running.clone());
    let mut progress = move |done, total| running.progress(done, total);
    let create = move || provision::create_image(&path, size, provisioning, &mut progress);
    let created = blocking(|| observer.during(create)).await?;
    created.map_err(|error| errors::provision(&error))
}

/// The device that a request wants. Looks at the disk.
fn completed(admin: &Admin, new: &NewDevice) -> Result<Device> {
    let backing = match new.backing.clone() {
        NewBacking::Image(image) => completed_image(admin, &new.name, image)?,
        NewBacking::Block {
            path,
            block_size,
            read_only,
        } => Backing::Block {
            // The kernel may give its name to another disk at the next start.
            path: admin.paths().look(&path, provision::lasting)?,
            block_size,
            read_only,
        },
        NewBacking::Ram { size, block_size } => Backing::Ram {
            size,
            block_size: block_size.unwrap_or(BLOCK_SIZE_DEFAULT),
        },
        NewBacking::Rbd(rbd) => Backing::Rbd {
            pool: rbd.pool,
            id: None,
            image: rbd.image.unwrap_or_else(|| new.name.clone()),
            // The caller replaces this with the size of an existing image.
            size: rbd.size.unwrap_or(1 << 20),
            block_size: rbd.block_size.unwrap_or(BLOCK_SIZE_DEFAULT),
            read_only: rbd.read_only,
        },
        NewBacking::Iso { path } => Backing::Iso { path },
    };
    let mut device = Device::new(new.name.clone(), backing);
    new.apply_to(&mut device);
    Ok(device)
}

fn completed_image(admin: &Admin, name: &str, image: NewImage) -> Result<Backing> {
    let path = match image.path {
        Some(path) => path,
        None => {
            // The name becomes a file name, so it is looked at before the settings' own check.
            if name.is_empty() || name.contains('/') || name.starts_with('.') {
                return Err(problem!(InvalidRequest, "invalid device name `{name}`")
                    .next("use 1 to 64 bytes, without \"/\" and not starting with \".\""));
            }
            admin.data_dir().images()?.join(format!("{name}.img"))
        }
    };
    let have = match image.existing {
        true => {
            let have = admin.paths().look(&path, provision::image_size)?;
            Some(have.map_err(|error| errors::provision(&error))?)
        }
        false => None,
    };
    let size = image.size.or(have).ok_or_else(|| {
        problem!(InvalidRequest, "image {name} needs a size").next("give the size with --size")
    })?;
    Ok(Backing::Image {
        path,
        size,
        provisioning: image.provisioning,
        block_size: image.block_size.unwrap_or(BLOCK_SIZE_DEFAULT),
        read_only: image.read_only,
    })
}

/// Finds what would make the change fail, before anything is made for it. Looks at the disk.
fn foresee(admin: &Admin, device: &Device, lun: Option<&Exposure>) -> Result<()> {
    let mut document = admin.current()?.document.clone();
    insert(&mut document, device.clone())?;
    let secrets = lun.map(|lun| lun.apply(admin, &mut document)).transpose()?;
    admin
        .check_with(&document, &secrets.unwrap_or_default())
        .map_err(|error| errors::settings_refused(&[format!("iscsi.{error}")]))
}

/// Changes a device.
#[boxed::future]
pub async fn change(ops: SanOps, name: String, by: By, to: DeviceChange) -> Result<DeviceChanged> {
    let what = format!("change device {name}: {}", fields(&to));
    let changed = ops.edit(by, what, move |document| {
        let device = find(document, &name)?;
        merge(device, &to)?;
        Ok(to.size.map(|_| device.clone()))
    });
    let changed = changed.await?;
    let warning = match &changed.value {
        Some(resized) if resized.backing.is_rbd() => rbd::wait_until_grown(&ops, resized).await,
        Some(resized) => ops.health().overcommit_warning(&ops, resized).await,
        None => None,
    };
    let applied = changed.applied();
    Ok(DeviceChanged { applied, warning })
}

fn merge(device: &mut Device, to: &DeviceChange) -> Result<()> {
    if let Some(wanted) = to.size {
        let name = &device.name;
        let size = match &mut device.backing {
            Backing::Image { size, .. } | Backing::Ram { size, .. } | Backing::Rbd { size, .. } => {
                size
            }
            Backing::Block { .. } | Backing::Iso { .. } => {
                let what = format!(
                    "cannot resize device {name}: its size is that of its disk or ISO file"
                );
                return Err(Problem::new(Code::Refused, what).next(format!(
                    "enlarge the disk or volume, then run `sanctum device load {name}`"
                )));
            }
        };
        if wanted < *size {
            let what = format!("cannot shrink device {name} from {size} to {wanted} bytes");
            return Err(Problem::new(Code::Refused, what)
                .next("create a smaller device and copy the data to it"));
        }
        *size = wanted;
    }
    to.apply_to(device);
    Ok(())
}

/// Deletes a device.
#[boxed::future]
pub async fn remove(admin: Admin, name: String, by: By, request: DeviceRemoval) -> Result<Applied> {
    let DeviceRemoval { delete_file } = request;
    let document = &admin.current()?.document;
    crate::pools::check_not_pooled(document, &name, "delete")?;
    let image = document.iscsi.device(&name).and_then(rbd::ImageName::of);
    if !delete_file {
        return remove_device(admin, by, name, false).await;
    }
    // Its LUN may have been removed by force while a role uses it.
    let live = admin.san().device(&name);
    if live.is_some_and(|live| live.cluster.is_some() && live.reservations.kind.is_some()) {
        return Err(problem!(
            InUse,
            "cannot delete the data of device {name}: a node of a failover cluster has reserved it"
        )
        .next(format!(
            "run `sanctum cluster disk remove` on a node, then `sanctum device release {name}` here"
        )));
    }
    if image.is_none() && !is_ours(&admin, &name)? {
        // An administrator has chosen it.
        let next = "delete the device without --delete-file, or ask an administrator";
        by.needs_admin("delete a file outside the image directory", next)?;
    }
    let objects = [ObjectType::Device.named(&name)];
    let what = format!("delete device {name} and its data");
    let task = by.task(TaskKind::Delete, objects, what);
    let tasks = admin.tasks().clone();
    let work = |running: Running| async move {
        let device = find(&mut admin.current()?.document.clone(), &name)?.clone();
        let goal = admin.look(|admin| goal::no_device(admin, device));
        running.set_goal(&goal.await?).await;
        match image {
            Some(image) => Box::pin(rbd::remove_with_image(admin, by, name, image)).await,
            None => remove_device(admin, by, name, true).await,
        }
    };
    // Continues if the client disconnects.
    let removed = boxed::spawn(async move { tasks.run(task, work).await });
    removed.await.map_err(|error| tasks::internal(&error))?
}

#[boxed::future]
async fn remove_device(admin: Admin, by: By, name: String, delete_file: bool) -> Result<Applied> {
    let what = format!(
        "delete device {name}{}",
        if delete_file { " and its file" } else { "" }
    );
    let removed = admin.alone(move |admin| async move {
        let (looking, device) = (admin.clone(), name.clone());
        let edit = move |document: &mut Document| {
            let key = find(document, &device)?.encryption.clone();
            crate::snapshots::check_device_removal(&looking, &device, delete_file)?;
            let path = take(looking.paths(), document, &device, delete_file)?;
            let permit = path
                .as_ref()
                .and_then(|_| looking.san().running()?.permit_discard(&device));
            if permit.is_some() {
                // The key and the sidecar file stay: the image may have been moved to another file system.
                return Ok((None, None, permit));
            }
            let removal = path.map(|path| recognised(&looking, &device, &path));
            Ok((removal.transpose()?, key.filter(|_| delete_file), None))
        };
        let mut changed = Box::pin(admin.edit_alone(&by, &what, edit)).await?;
        // Also where nobody waits for the answer any more. A command that does not end holds the
        // open file, not its name.
        let (removal, key, _) = std::mem::take(&mut changed.value);
        if let Some(key) = key {
            admin.drop_key(&name, key).await;
        }
        let deleting = removal.map(|removal| delete(&admin, by, name, removal));
        Ok((changed, deleting))
    });
    let (changed, deleting) = removed.await?;
    // The next change need not wait for this disk.
    if let Some(deleting) = deleting {
        deleting.ended().await?;
    }
    Ok(changed.settled()?.applied())
}

/// Whether a device's file lies among the service's own images.
fn is_ours(admin: &Admin, name: &str) -> Result<bool> {
    let current = admin.current()?;
    let device = current.document.iscsi.device(name);
    let path = device.and_then(|device| device.backing.path());
    let images = admin.data_dir().images()?;
    Ok(path.is_none_or(|path| path.parent() == Some(&images)))
}

/// Takes a device out of the document; gives the file to delete with it.
fn take(
    paths: &PathProbe,
    document: &mut Document,
    name: &str,
    delete_file: bool,
) -> Result<Option<PathBuf>> {
    let backing = find(document, name)?.backing.clone();
    if let Some(lun) = lun_places(document).get(name) {
        let what = format!(
            "cannot delete device {name}: it is LUN {} of {}",
            lun.number, lun.target
        );
        return Err(Problem::new(Code::InUse, what).next(format!(
            "remove the LUN first with `sanctum lun remove {} {}`",
            lun.target, lun.number
        )));
    }
    document.iscsi.devices.retain(|device| device.name != name);
    match backing {
        Backing::Image { path, .. } if delete_file => match user_of(paths, document, &path)? {
            None => Ok(Some(path)),
            Some(other) => Err(problem!(
                InUse,
                "cannot delete the file of device {name}: device {other} also uses it"
            )
            .next("delete the device without --delete-file")),
        },
        _ if delete_file => Err(problem!(
            InvalidRequest,
            "cannot delete the file of device {name}: only image files can be deleted"
        )
        .next("delete the device without --delete-file")),
        _ => Ok(None),
    }
}

/// Reopens a device or load its medium.
#[boxed::future]
pub async fn load(admin: SanOps, name: String, by: By) -> Result<()> {
    if let Some(pool) = admin.current()?.document.iscsi.pool_of(&name) {
        crate::pools::nfs::check_not_stopped(&admin, pool)?;
    }
    let deed = deed("device-loaded", &name, "loaded device");
    let load = move |service: San| async move { service.load_device(&name).await };
    admin.act(by, deed, load).await
}

/// Ejects the medium of a removable device.
#[boxed::future]
pub async fn eject(admin: Admin, name: String, by: By) -> Result<()> {
    let deed = deed("device-ejected", &name, "ejected device");
    let eject = move |service: San| async move { service.eject_device(&name).await };
    admin.act(by, deed, eject).await
}

/// Clears all persistent reservations of a device.
#[boxed::future]
pub async fn clear_reservations(admin: Admin, name: String, by: By) -> Result<()> {
    let what = "cleared the reservations of device";
    let deed = deed("reservations-cleared", &name, what);
    let clear = move |service: San| async move { service.clear_reservations(&name).await };
    admin.act(by, deed, clear).await
}

fn deed(code: &'static str, device: &str, what: &str) -> AuditEntry {
    AuditEntry::new(code, device, format!("{what} {device}"))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use api::config::CacheMode;
    use changes::testing::{by, serving};

    use super::*;

    fn image() -> Device {
        serde_json::from_str(r#"{"name":"d","kind":"image","path":"/d.img","size":1048576}"#)
            .unwrap()
    }

    #[test]
    fn grows_and_never_shrinks() {
        let mut device = image();
        let size = |size| DeviceChange {
            size: Some(size),
            ..DeviceChange::default()
        };
        merge(&mut device, &size(2 << 20)).unwrap();
        assert!(matches!(device.backing, Backing::Image { size, .. } if size == 2 << 20));
        assert_eq!(
            merge(&mut device, &size(1 << 20)).unwrap_err().code,
            Code::Refused
        );
        device.backing = Backing::Iso { path: "/x".into() };
        assert_eq!(
            merge(&mut device, &size(1)).unwrap_err().code,
            Code::Refused
        );
    }

    #[test]
    fn what_is_not_given_stays() {
        let mut device = image();
        merge(&mut device, &DeviceChange::default()).unwrap();
        assert_eq!(device, image());
        let to = DeviceChange {
            cache: Some(CacheMode::WriteBack),
            cache_limit: Some(1 << 30),
            ..DeviceChange::default()
        };
        merge(&mut device, &to).unwrap();
        let cache = (device.cache, device.cache_limit);
        assert_eq!(cache, (CacheMode::WriteBack, 1 << 30));
        assert_eq!(device.queue_depth, image().queue_depth);
    }

    #[test]
    fn a_file_that_another_device_uses_is_not_deleted_with_its_device() {
        let directory = tempfile::tempdir().unwrap();
        let (file, link) = (directory.path().join("d.img"), directory.path().join("e"));
        std::fs::write(&file, "").unwrap();
        std::os::unix::fs::symlink(&file, &link).unwrap();
        let mut document = Document::default();
        for (name, at) in [("d", &file), ("e", &link)] {
            let mut device = image();
            device.name = name.to_owned();
            let Backing::Image { path, .. } = &mut device.backing else {
                panic!("{device:?}");
            };
            path.clone_from(at);
            insert(&mut document, device).unwrap();
        }
        let paths = PathProbe::default();
        let refused = take(&paths, &mut document.clone(), "d", true).unwrap_err();
        assert_eq!(refused.code, Code::InUse);
        assert!(refused.what.contains("device e"), "{}", refused.what);
        assert_eq!(
            take(&paths, &mut document.clone(), "e", false).unwrap(),
            None
        );
        take(&paths, &mut document, "e", false).unwrap();
        assert_eq!(take(&paths, &mut document, "d", true).unwrap(), Some(file));
        assert!(document.iscsi.devices.is_empty());
    }

    #[test]
    fn names_are_taken_once() {
        let mut document = Document::default();
        insert(&mut document, image()).unwrap();
        assert_eq!(
            insert(&mut document, image()).unwrap_err().code,
            Code::AlreadyExists
        );
    }

    /// The events so far: code, message, next step.
    fn told(admin: &Admin) -> Vec<(String, String, String)> {
        let events = admin.events().query(&events::Filter::default());
        let line = |event: events::Event| {
            let next_step = event.next_step.unwrap_or_default();
            (event.code, event.message, next_step)
        };
        events.into_iter().map(line).collect()
    }

    #[tokio::test]
    async fn what_became_of_a_device_s_file_is_recorded_once_it_has() {
        let directory = tempfile::tempdir().unwrap();
        let admin = serving(&directory.path().join("data")).await;
        let file = directory.path().join("d.img");
        let made = provision::create_image(&file, 1 << 20, Provisioning::Thin, &mut |_, _| true);
        let made = made.unwrap();
        let mut device = image();
        let Backing::Image { path, .. } = &mut device.backing else {
            panic!("{device:?}");
        };
        path.clone_from(&file);
        let add = admin.edit(by(), "add".to_owned(), |document| insert(document, device));
        add.await.unwrap();
        let how = DeviceRemoval { delete_file: true };
        let removed = remove(admin.clone(), "d".to_owned(), by(), how);
        let Applied { .. } = removed.await.unwrap();
        assert!(!file.exists());
        let path = file.display();
        let events = told(&admin);
        let lines: Vec<_> = events
            .iter()
            .map(|(code, text, _)| (&**code, &**text))
            .collect();
        let deleted = format!("test deleted the file of device d: {path}");
        assert_eq!(
            lines[1..],
            [
                (
                    "settings-changed",
                    "test changed the settings: delete device d and its file"
                ),
                ("file-deleted", &deleted),
            ]
        );

        // Where it cannot be deleted, that is what is recorded, and what the answer says.
        std::fs::write(&file, "another").unwrap();
        let removal = admin.removals().begin(file.clone(), made).unwrap();
        let deleting = delete(&admin, by(), "d".to_owned(), removal);
        let problem = deleting.ended().await.unwrap_err();
        assert!(
            problem.what.contains("could not be deleted completely"),
            "{problem}"
        );
        assert!(
            problem.next_step.contains("do not repeat the command"),
            "{problem}"
        );
        let (code, text, next_step) = told(&admin).pop().unwrap();
        assert_eq!(
            (&*code, text, next_step),
            ("file-not-deleted", problem.what, problem.next_step)
        );
        assert!(file.exists());
        admin.stop(changes::StopBounds::default()).await.unwrap();
    }

    #[tokio::test]
    async fn while_a_file_is_being_deleted_changes_go_on_and_no_device_gets_it() {
        let directory = tempfile::tempdir().unwrap();
        let admin = serving(&directory.path().join("data")).await;
        let file = directory.path().join("d.img");
        let link = directory.path().join("link.img");
        std::os::unix::fs::symlink(&file, &link).unwrap();
        let made = provision::create_image(&file, 1 << 20, Provisioning::Thin, &mut |_, _| true);
        let removal = admin.removals().begin(file.clone(), made.unwrap()).unwrap();
        let add = async |path: &Path| {
            let mut device = image();
            let Backing::Image { path: at, .. } = &mut device.backing else {
                panic!("{device:?}");
            };
            at.clone_from(&path.to_owned());
            let added = admin.edit(by(), "add".to_owned(), |document| insert(document, device));
            added.await.map(|changed| changed.generation)
        };
        for path in [&file, &link] {
            let refused = add(path).await.unwrap_err();
            assert_eq!(refused.code, Code::InvalidSettings, "{refused}");
            let details = refused.details.concat();
            assert!(details.contains("is being deleted"), "{details}");
        }
        let spin = |document: &mut Document| {
            document.service.spin_us += 1;
            Ok(())
        };
        admin.edit(by(), "spin".to_owned(), spin).await.unwrap();

        delete(&admin, by(), "d".to_owned(), removal)
            .ended()
            .await
            .unwrap();
        assert!(!file.exists());
        std::fs::write(&file, vec![0; 1 << 20]).unwrap();
        add(&file).await.unwrap();
        admin.stop(changes::StopBounds::default()).await.unwrap();
    }
}
