//! The group on Ceph: its table, fencing, images, and the state of each LUN.
//!
//! The table is the OMAP of `sanctum.group.ID`. A LUN's state is the OMAP of `sanctum.lun.IMAGE_ID` in the image's
//! pool, with the JSON values `generation`, `state` (as in a sidecar file), `live` ([`Live`]) and `holder`.
//! A restore adds [`RETIRED`](crate::RETIRED).

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use aws_lc_rs::hmac;
use disk::{Disk, RbdDisk};
use lun::Live;
use lun::shared::Loaded;
use lun::store::{Generation, LocalState, SharedState, StateStore, StoreError};
use parking_lot::Mutex;
use san_config::{Backing, Ceph, Device};
use serde::de::DeserializeOwned;

use crate::error::Error;
use crate::image_checks;
use crate::limits::BLOCKLIST;
use crate::table::{Records, Table, Transaction, decode, encode};

/// Reads the table of a group. Blocks.
///
/// # Errors
/// [`Error::Ceph`], [`Error::Record`].
pub fn read_table(pool: &ceph::Pool, group: &str) -> Result<Table, Error> {
    Table::decode(pool.read_map(&table_object(group))?)
}

/// Stores the state of a new image that no gateway has opened yet. Blocks.
///
/// # Errors
/// [`Error::Ceph`], or [`Error::Refused`] if the image has a state already.
pub fn init_state(pool: &ceph::Pool, image_id: &str, state: &disk::Beside) -> Result<(), Error> {
    let Transaction { expect, set, .. } = Transaction::swap("state".to_owned(), Vec::new(), state);
    let is_new = pool.update_map(&ceph::lun_object(image_id), &expect, &set, &[])?;
    is_new
        .then_some(())
        .ok_or_else(|| Error::Refused("the new image is already in use".to_owned()))
}

/// Identifies a group secret without revealing it. After a rotation, it is the key `check` of `sanctum.settings.ID`.
#[must_use]
pub fn secret_check(secret: &[u8]) -> Vec<u8> {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
    hmac::sign(&key, b"group secret check").as_ref().to_vec()
}

fn table_object(group: &str) -> String {
    format!("sanctum.group.{group}")
}

/// The connection of one instance to Ceph. Its methods block; see [`Instance::run`].
#[derive(Debug)]
pub(crate) struct Instance {
    /// The address of `data`.
    pub(crate) name: String,
    /// Does all I/O on images and LUN states, and is fenced.
    pub(crate) data: ceph::Client,
    /// Accesses the table, so that heartbeats do not queue behind I/O.
    control: ceph::Client,
    pool: ceph::Pool,
    group: String,
}

/// An image that this instance has locked.
#[derive(Clone, Debug)]
pub(crate) struct Opened {
    pub(crate) image: ceph::Image,
    pub(crate) store: Arc<Store>,
}

impl Instance {
    pub(crate) fn connect(settings: &Ceph, key: Option<&[u8]>) -> Result<Self, Error> {
        let connect = || ceph::Client::connect(&settings.conf, &settings.user, key);
        let control = connect()?;
        let pool = control.pool(&settings.pool)?;
        let data = connect()?;
        Ok(Self {
            name: data.address(),
            data,
            control,
            pool,
            group: settings.group.clone(),
        })
    }

    /// Runs blocking work. It ends at the latest when the instance is abandoned.
    pub(crate) async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let instance = Arc::clone(self);
        boxed::spawn_blocking(move || work(&instance)).await?
    }

    /// Fails all running and later operations. Their writes can land until the instance is fenced. Does not block.
    pub(crate) fn abandon(&self) {
        self.control.abandon();
        self.data.abandon();
    }

    pub(crate) fn read(&self) -> Result<Table, Error> {
        read_table(&self.pool, &self.group)
    }

    /// Whether `secret` is the group's current secret.
    pub(crate) fn is_current(&self, secret: &[u8]) -> Result<bool, Error> {
        let settings = self
            .pool
            .read_map(&format!("sanctum.settings.{}", self.group))?;
        Ok(settings
            .get("check")
            .is_none_or(|check| *check == secret_check(secret)))
    }

    /// Returns `false` if an expectation does not hold.
    pub(crate) fn update(&self, change: &Transaction) -> Result<bool, Error> {
        let Transaction {
            expect,
            set,
            remove,
        } = change;
        Ok(self
            .pool
            .update_map(&table_object(&self.group), expect, set, remove)?)
    }

    pub(crate) fn fence(&self, instance: &str) -> Result<(), Error> {
        Ok(self.control.blocklist(instance, BLOCKLIST)?)
    }

    pub(crate) fn sync(&self) -> Result<(), Error> {
        Ok(self.data.wait_for_latest_map()?)
    }

    /// Locks an image and loads its LUN. The caller owns the LUN, and all its earlier owners are closed or fenced.
    pub(crate) fn open(
        &self,
        device: &Device,
        key: lun::DeviceKey,
    ) -> Result<(Opened, Loaded), Error> {
        let (pool, name, block_size) = image_of(device)?;
        let image = self.data.pool(pool)?.open_image(name, false)?;
        let found = image.id()?;
        if matches!(&device.backing, Backing::Rbd { id: Some(id), .. } if *id != found) {
            return Err(Error::Refused(format!(
                "RBD image {pool}/{name} was replaced by another image with the same name; to serve the new image, delete the device and create it again"
            )));
        }
        let store = self.store(device, ceph::lun_object(&found))?;
        if let Some(holder) = image.lock_owner()? {
            let recorded = field(&store.read()?, "holder")?;
            let is_running = holder != self.name && self.read()?.members.contains_key(&holder);
            if is_running || recorded != Some((self.group.clone(), holder.clone())) {
                return Err(Error::Locked {
                    image: format!("{pool}/{name}"),
                    holder,
                });
            }
            image.break_lock(&holder)?;
        }
        // Recorded first, so that the next owner can tell this lock from that of a foreign client.
        let holder = [("holder".to_owned(), store.holder.clone())];
        store.pool.update_map(&store.object, &[], &holder, &[])?;
        image.lock()?;
        let load = || {
            // Read under the lock: a restore retires the image, and then waits until the lock is free.
            image_checks::check(&image, device, &store.read()?)?;
            let disk = RbdDisk::new(image.clone(), block_size, device.backing.read_only())?;
            let disk: Arc<dyn Disk> = Arc::new(disk);
            let loaded = store.loaded(device, Some((disk, key)))?;
            if let Err(error) = image_checks::mark_served(&image) {
                tracing::warn!(%image, error = lun::chain(&error), "cannot mark the RBD image as served");
            }
            Ok::<_, Error>(loaded)
        };
        let loaded = load().inspect_err(|_| self.unlock(&image))?;
        Ok((Opened { image, store }, loaded))
    }

    /// Unlocks an image. If that fails, the instance ends and is fenced instead.
    pub(crate) fn unlock(&self, image: &ceph::Image) {
        if image.unlock().is_err() {
            self.abandon();
        }
    }

    /// Loads the state of a LUN that another gateway owns.
    pub(crate) fn follow(&self, device: &Device, object: String) -> Result<Loaded, Error> {
        self.store(device, object)?.loaded(device, None)
    }

    fn store(&self, device: &Device, object: String) -> Result<Arc<Store>, Error> {
        let (pool, ..) = image_of(device)?;
        Ok(Arc::new(Store {
            pool: self.data.pool(pool)?,
            location: format!("rados:{pool}/{object}").into(),
            object,
            generation: AtomicU64::new(0),
            staged: Mutex::default(),
            live: Mutex::default(),
            holder: encode(&(&self.group, &self.name)),
        }))
    }
}

fn image_of(device: &Device) -> Result<(&str, &str, u32), Error> {
    match &device.backing {
        Backing::Rbd {
            pool,
            image,
            block_size,
            ..
        } => Ok((pool, image, *block_size)),
        _ => Err(Error::Refused(format!(
            "device {} is not an rbd device",
            device.name
        ))),
    }
}

fn field<T: DeserializeOwned>(records: &Records, key: &str) -> Result<Option<T>, Error> {
    records.get(key).map(|value| decode(key, value)).transpose()
}

/// The state of one LUN.
#[derive(Debug)]
pub(crate) struct Store {
    pool: ceph::Pool,
    pub(crate) object: String,
    location: PathBuf,
    /// The generation that was saved last.
    pub(crate) generation: AtomicU64,
    staged: Mutex<Option<Vec<u8>>>,
    /// The stored `live` and `holder`. Each save repeats them, so that it can restore a deleted object.
    live: Mutex<Option<Vec<u8>>>,
    holder: Vec<u8>,
}

impl Store {
    fn read(&self) -> Result<Records, Error> {
        Ok(self.pool.read_map(&self.object)?)
    }

    fn loaded(
        self: &Arc<Self>,
        device: &Device,
        disk: Option<(Arc<dyn Disk>, lun::DeviceKey)>,
    ) -> Result<Loaded, Error> {
        Loaded::load(device, Arc::clone(self) as _, disk).map_err(Error::Lun)
    }
}

impl From<Error> for StoreError {
    fn from(error: Error) -> Self {
        match error {
            Error::Ceph(ceph::Error::Fenced) => Self::Conflict,
            error => Self::Storage(Box::new(error)),
        }
    }
}

impl StateStore for Store {
    fn location(&self) -> &Path {
        &self.location
    }

    fn load(&self) -> Result<(Generation, Option<(SharedState, LocalState)>), StoreError> {
        let records = self.read()?;
        let generation = field(&records, "generation")?.unwrap_or(0);
        Ok((
            Generation(generation),
            field(&records, "state")?.map(lun::store::split),
        ))
    }

    fn load_live(&self) -> Result<Option<Live>, StoreError> {
        let records = self.read()?;
        *self.live.lock() = records.get("live").cloned();
        Ok(field(&records, "live")?)
    }

    fn stage_live(&self, live: &Live) {
        *self.staged.lock() = Some(encode(live));
    }

    fn compare_and_save(
        &self,
        Generation(old): Generation,
        shared: SharedState,
        _: LocalState,
    ) -> Result<Generation, StoreError> {
        let expected = if old == 0 { Vec::new() } else { encode(&old) };
        let Transaction {
            expect, mut set, ..
        } = Transaction::swap("generation".to_owned(), expected, &(old + 1));
        let state = lun::store::join(shared, LocalState::default());
        set.push(("state".to_owned(), encode(&state)));
        let live = self
            .staged
            .lock()
            .take()
            .or_else(|| self.live.lock().clone());
        set.extend(live.clone().map(|live| ("live".to_owned(), live)));
        set.push(("holder".to_owned(), self.holder.clone()));
        let save = |expect: &[(String, Vec<u8>)]| {
            self.pool
                .update_map(&self.object, expect, &set, &[])
                .map_err(Error::from)
        };
        if !save(&expect)? {
            // Another owner only raises the generation.
            let mut found = self.read()?;
            if field(&found, "generation")?.unwrap_or(0) >= old
                || !save(&[(
                    "generation".to_owned(),
                    found.remove("generation").unwrap_or_default(),
                )])?
            {
                return Err(StoreError::Conflict);
            }
            tracing::warn!(
                object = self.object,
                "restored a LUN state that another Ceph client had deleted or replaced"
            );
        }
        *self.live.lock() = live;
        self.generation.store(old + 1, Ordering::Release);
        Ok(Generation(old + 1))
    }

    /// A gateway has no cache, so there is no local state to keep.
    fn save_local(&self, _: LocalState) -> Result<(), StoreError> {
        Ok(())
    }
}
