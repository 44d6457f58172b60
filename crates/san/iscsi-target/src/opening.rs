//! Devices are opened: each within a bound, none under the identity of another one.
//!
//! Opening waits for a disk, and a disk may not answer. At the start devices are opened beside each
//! other; what is overdue is served NOT READY under its own identity, where that can be read, and
//! loaded as soon as the disk answers. A thread that waits for a disk waits as long as that takes, so
//! there is one for each path at most ([`Opens`]).

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use boxed::{JoinSet, spawn_blocking};
use disk::beside::{Copies, Pin};
use disk::{BesideStore, DeviceError, Disk, Kind};
use lun::{DeviceKey, Exposure, Exposures, LogicalUnit};
use parking_lot::Mutex;
use san_config::info::hex;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::apply::{Ready, blocking, device_error, device_refused};
use crate::config::{Config, Device};
use crate::devices;
use crate::limits;
use crate::load::Waiting;
use crate::notice::Notice;
use crate::provision::{self, Fault};
use crate::secrets::Secrets;
use crate::service::{Inner, Opener, Service, ServiceError, not_switched};

type Opened = Result<LogicalUnit, String>;

/// Whose turn it is to open what lies at a path: one at a time, for what does not answer keeps its
/// thread.
#[derive(Debug, Default)]
pub(crate) struct Opens(Mutex<HashMap<PathBuf, Arc<Semaphore>>>);

impl Opens {
    fn turn(&self, device: &Device) -> Arc<Semaphore> {
        let place = device.backing.path();
        let place = place.map_or_else(|| PathBuf::from(&device.name), Path::to_path_buf);
        let mut turns = self.0.lock();
        turns.retain(|_, turn| Arc::strong_count(turn) > 1);
        let turn = turns.entry(place);
        Arc::clone(turn.or_insert_with(|| Arc::new(Semaphore::new(1))))
    }

    /// Whether somebody is opening it, maybe for as long as its disk does not answer.
    pub(crate) fn is_taken(&self, device: &Device) -> bool {
        self.turn(device).available_permits() == 0
    }
}

/// Why a device is not open.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotOpened {
    #[error("{}", unanswered(*.0))]
    Unanswered(Duration),
    #[error(
        "an earlier attempt to open the device has not finished; check the underlying disk or file system"
    )]
    Earlier,
    #[error("{}", lun::chain(.0))]
    Refused(DeviceError),
    #[error("opening the device was interrupted: {0}")]
    Broken(#[from] tokio::task::JoinError),
}

impl NotOpened {
    /// Whether it may open by itself later.
    pub(crate) fn may_pass(&self) -> bool {
        match self {
            Self::Unanswered(_) | Self::Earlier => true,
            Self::Refused(error) => devices::fault(error) == Fault::InUse,
            Self::Broken(_) => false,
        }
    }

    pub(crate) fn of(&self, device: &Device) -> ServiceError {
        ServiceError::Device {
            device: device.name.clone(),
            reason: self.to_string(),
            fault: match self {
                Self::Refused(error) => devices::fault(error),
                Self::Unanswered(_) | Self::Earlier | Self::Broken(_) => Fault::Other,
            },
        }
    }
}

/// How long to wait for what is in use.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Patience {
    Some,
    None,
}

impl Patience {
    fn open(
        self,
        opener: &Opener,
        device: &Device,
        data_dir: &Path,
    ) -> Result<Arc<dyn Disk>, DeviceError> {
        let (backing, mode) = (&device.backing, device.cache);
        let disk = match self {
            Self::Some => opener.open(backing, mode),
            Self::None => opener.open_now(backing, mode),
        }?;
        lun::settings::tune(disk.as_ref(), device);
        // Before any command: an atomic write that was cut off is taken back.
        let beside = BesideStore::for_device(backing, &device.name, data_dir)?;
        if let Some(file) = disk.maintenance() {
            crate::snapshot::make_room_for(beside.path());
            file.use_journal(&beside.journal())?;
        }
        Ok(disk)
    }
}

/// What came of opening within the bound.
struct Outcome {
    opened: Opened,
    /// It is tried again: it is in use, perhaps by I/O of an earlier run, or its storage may come later.
    retry: bool,
}

impl Service {
    /// Opens what is found at the start, as far as it can be opened.
    pub(crate) async fn open_all(&self, config: &Config, secrets: &Secrets) -> Ready {
        let documents = self.documents(config).await;
        let exposures = Exposures::of(config);
        let mut opening = JoinSet::new();
        for (place, device) in config.devices.iter().enumerate() {
            let twin = documents[..place]
                .iter()
                .position(|other| other.is_some() && *other == documents[place]);
            let twin = twin.map(|other| config.devices[other].name.clone());
            let (service, exposure) = (self.clone(), exposures.get(&device.name));
            let (device, key) = (device.clone(), devices::key_of(device, secrets));
            opening.spawn(async move {
                let opened = match twin {
                    Some(other) => (Err(same_disk(&other)), false),
                    None => service.open_first(&device, key, exposure).await,
                };
                (place, opened)
            });
        }
        let mut all = opening.join_all().await;
        // The first of two that are the same stays.
        all.sort_by_key(|(place, _)| *place);
        let mut ready = Ready::default();
        for (device, (_, (opened, pending))) in config.devices.iter().zip(all) {
            if pending {
                ready.pending.push(device.name.clone());
            }
            let opened = match opened {
                Ok(unit) => self.admit(config, device, unit, ready.units.values()).await,
                Err(reason) => Err(reason),
            };
            let trouble = match &opened {
                Ok(unit) => unit.trouble(),
                Err(reason) => Some(reason.clone()),
            };
            if let Some(reason) = trouble {
                self.tell_failed(&device.name, &reason);
            }
            match opened {
                Ok(unit) => {
                    ready.units.insert(device.name.clone(), unit);
                }
                Err(reason) => {
                    ready.failed.insert(device.name.clone(), reason);
                }
            }
        }
        ready
    }

    /// Where the documents of physical disks lie, in the order of the configuration: two that are
    /// the same disk must not even be opened beside each other. Images are kept apart by a lock.
    async fn documents(&self, config: &Config) -> Vec<Option<PathBuf>> {
        let mut asking = JoinSet::new();
        for (place, device) in config.devices.iter().enumerate() {
            if !Kind::of(&device.backing).external {
                continue;
            }
            let (service, device) = (self.clone(), device.clone());
            asking.spawn(async move {
                let data_dir = service.inner.options.data_dir.clone();
                let store = move || lun::store::for_device(&device, &data_dir).ok();
                let store = service.opening(store).await.ok().flatten();
                (place, store.map(|store| store.location().to_path_buf()))
            });
        }
        let mut documents = vec![None; config.devices.len()];
        for (place, document) in asking.join_all().await {
            documents[place] = document;
        }
        documents
    }

    /// `true`: it is late, missing or in use, and loaded by itself later.
    async fn open_first(
        &self,
        device: &Device,
        key: DeviceKey,
        exposure: Arc<Exposure>,
    ) -> (Opened, bool) {
        let bound = self.inner.options.open_time;
        let (backed, data_dir) = (device.clone(), self.inner.options.data_dir.clone());
        let shown = Arc::clone(&exposure);
        let unopened = |reason: String| {
            move || lun::assemble(&backed, Err(reason), Ok(None), &shown, &data_dir)
        };
        // Nobody is served before all are opened or given up, so there is one bound for both: what
        // is late is looked at while it is still being opened.
        let mut opening = Box::pin(self.open_within(device, key, &exposure, Patience::Some));
        let (outcome, known) = match timeout(bound / 2, &mut opening).await {
            Ok(Ok(Outcome { opened, retry })) => return (opened, retry),
            Ok(Err(reason)) => {
                let unopened = unopened(reason.to_string());
                (Err(reason), within(bound / 2, unopened).await)
            }
            Err(_) => {
                let unopened = unopened(unanswered(bound));
                tokio::join!(opening, within(bound / 2, unopened))
            }
        };
        let reason = match outcome {
            Ok(Outcome { opened, retry }) => return (opened, retry),
            Err(reason) => reason,
        };
        let opened = known.map_err(|_| reason.to_string()).and_then(|unit| unit);
        (opened, reason.may_pass())
    }

    /// What was late or in use at the start is loaded once it answers or is free, unless nobody
    /// wants it any more: after a kill the kernel still holds a disk that has not answered, and no
    /// host may have to wait for a person because of that. Ends with the service.
    pub(crate) async fn load_by_itself(inner: Weak<Inner>, device: String) {
        let mut was_missing = false;
        loop {
            let Some(inner) = inner.upgrade() else { return };
            let service = Self { inner };
            match service.load_if_waiting(&device, &mut was_missing).await {
                Ok(Waiting::Over) => return,
                Ok(Waiting::Still) => {}
                Err(error) => return service.tell_failed(&device, &error.to_string()),
            }
            drop(service);
            tokio::time::sleep(limits::OPEN_RETRY).await;
        }
    }

    /// Opens a device beside others that are open.
    pub(crate) async fn open_device(
        &self,
        config: &Config,
        device: &Device,
        key: DeviceKey,
        others: impl Iterator<Item = &Arc<LogicalUnit>>,
        patience: Patience,
    ) -> Result<Arc<LogicalUnit>, ServiceError> {
        let exposure = Exposure::of(config, &device.name);
        let outcome = self.open_within(device, key, &exposure, patience).await;
        let opened = outcome.map_err(|reason| reason.of(device))?.opened;
        let unit = opened.map_err(|reason| device_error(device, reason))?;
        let admitted = self.admit(config, device, unit, others).await;
        admitted.map_err(|reason| device_refused(device, reason))
    }

    /// The same with what [`Service::open_disk`] has opened.
    pub(crate) async fn adopt_device(
        &self,
        config: &Config,
        device: &Device,
        (disk, key): (Arc<dyn Disk>, DeviceKey),
        others: impl Iterator<Item = &Arc<LogicalUnit>>,
    ) -> Result<Arc<LogicalUnit>, ServiceError> {
        let (backed, exposure) = (device.clone(), Exposure::of(config, &device.name));
        let data_dir = self.inner.options.data_dir.clone();
        let assemble = move || lun::assemble(&backed, Ok(disk), key, &exposure, &data_dir);
        let unit = self.opening(assemble).await;
        let unit = unit.map_err(|_| not_switched(&device.name))?;
        let unit = unit.map_err(|reason| device_error(device, reason))?;
        self.admit(config, device, unit, others)
            .await
            .map_err(|reason| device_refused(device, reason))
    }

    /// Accepts an opened unit unless it has the identity of one of `others`, or one that `config` gives to another device.
    async fn admit<'a>(
        &self,
        config: &Config,
        device: &Device,
        unit: LogicalUnit,
        others: impl Iterator<Item = &'a Arc<LogicalUnit>>,
    ) -> Result<Arc<LogicalUnit>, String> {
        if unit.shared.is_none()
            && let Err(reason) =
                check_unassigned(config, device, &unit).and_then(|()| alone(device, &unit, others))
        {
            self.forget_duplicate(device, &unit).await;
            return Err(reason);
        }
        if let Ok(durable) = unit.durable.try_lock() {
            self.report_restored(&unit, &durable);
        }
        self.tell_doubt(&unit);
        Ok(Arc::new(unit))
    }

    /// Removes the records of a unit that is not served under its identity, so that it can get another one.
    pub(crate) async fn forget_duplicate(&self, device: &Device, unit: &LogicalUnit) {
        let (device, data_dir) = (device.clone(), self.inner.options.data_dir.clone());
        let sidecar = unit.disk().and_then(|_| document(unit));
        let forget = move || {
            std::fs::remove_file(Pin::file(&device.name, &data_dir)).ok();
            if let Some((path, sidecar)) = device.backing.path().zip(sidecar) {
                Copies::of(path, &sidecar, &data_dir).remove().ok();
            }
        };
        self.opening(forget).await.ok();
    }

    pub(crate) fn report_restored(&self, unit: &LogicalUnit, durable: &lun::store::Durable) {
        if durable
            .store
            .as_ref()
            .is_some_and(|store| store.was_restored())
        {
            let device = unit.name.clone();
            self.shared().tell(Notice::SidecarRestored { device });
        }
    }

    /// Refuses a new unit that has the identity of one of the `offline` devices.
    pub(crate) async fn check_offline_owners(
        &self,
        unit: &LogicalUnit,
        offline: Vec<Device>,
    ) -> Result<(), String> {
        if offline.is_empty() {
            return Ok(());
        }
        let identity = unit.published().identity.clone();
        let own = [identity.serial.clone(), hex(&identity.naa)];
        let data_dir = self.inner.options.data_dir.clone();
        let owns = move |other: &Device| {
            let last = provision::last_identifiers(other, &data_dir);
            last.iter().any(|identifier| own.contains(identifier))
        };
        let owner = self.opening(move || offline.into_iter().find(owns)).await?;
        owner.map_or(Ok(()), |owner| Err(provision::owned_offline(&owner.name)))
    }

    pub(crate) fn tell_doubt(&self, unit: &LogicalUnit) {
        let writers = unit.doubtful();
        if writers > 0 {
            self.shared().tell(Notice::WritesInDoubt {
                device: unit.name.clone(),
                writers,
            });
        }
    }

    async fn open_within(
        &self,
        device: &Device,
        key: DeviceKey,
        exposure: &Arc<Exposure>,
        patience: Patience,
    ) -> Result<Outcome, NotOpened> {
        if let Some(opened) = self.shared_unit(device) {
            return Ok(Outcome {
                opened,
                retry: false,
            });
        }
        let (backed, exposure) = (device.clone(), Arc::clone(exposure));
        let options = self.inner.options.clone();
        self.open_alone(device, move |given_up| {
            let opened = patience.open(&options.opener, &backed, &options.data_dir);
            let fault = opened.as_ref().err().map(devices::fault);
            let opened = if given_up.load(Ordering::Acquire) {
                Err("opening the device timed out".to_owned())
            } else {
                let opened = opened.map_err(|error| lun::chain(&error));
                lun::assemble(&backed, opened, key, &exposure, &options.data_dir)
            };
            // An image that is missing next to its sidecar file was deleted. It is not loaded
            // automatically, because a restore may be half done when the file appears.
            let kind = Kind::of(&backed.backing);
            let is_late = opened.is_err() || kind.optical || kind.external;
            let retry = fault == Some(Fault::InUse) || (fault == Some(Fault::Missing) && is_late);
            Outcome { opened, retry }
        })
        .await
    }

    /// Opens what a device is made of, and looks at nothing beside it.
    pub(crate) async fn open_disk(
        &self,
        device: &Device,
        patience: Patience,
    ) -> Result<Arc<dyn Disk>, NotOpened> {
        let (backed, options) = (device.clone(), self.inner.options.clone());
        let open = move |_: &AtomicBool| patience.open(&options.opener, &backed, &options.data_dir);
        let opened = self.open_alone(device, open).await?;
        opened.map_err(NotOpened::Refused)
    }

    /// Runs what waits for a device that is opened, within the bound, when nothing else waits for it.
    /// Past the bound it goes on, and keeps the turn: what comes of it is dropped.
    pub(crate) async fn open_alone<T: Send + 'static>(
        &self,
        device: &Device,
        open: impl FnOnce(&AtomicBool) -> T + Send + 'static,
    ) -> Result<T, NotOpened> {
        let bound = self.inner.options.open_time;
        let turn = self.inner.opens.turn(device).acquire_owned();
        // Turns are never closed.
        let Ok(Ok(turn)) = timeout(bound, turn).await else {
            return Err(NotOpened::Earlier);
        };
        let given_up = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&given_up);
        let opening = spawn_blocking(move || {
            let _turn = turn;
            open(&seen)
        });
        match timeout(bound, opening).await {
            Ok(opened) => Ok(opened?),
            Err(_) => {
                given_up.store(true, Ordering::Release);
                Err(NotOpened::Unanswered(bound))
            }
        }
    }

    /// Runs what looks for a device, within the bound.
    pub(crate) async fn opening<T: Send + 'static>(
        &self,
        open: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, String> {
        within(self.inner.options.open_time, open).await
    }

    pub(crate) fn tell_failed(&self, device: &str, reason: &str) {
        self.shared().tell(Notice::DeviceFailed {
            device: device.to_owned(),
            reason: reason.to_owned(),
        });
    }
}

/// Runs what waits for a disk, within a bound. Past it nobody waits any more; it goes on.
pub(crate) async fn within<T: Send + 'static>(
    bound: Duration,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, String> {
    timeout(bound, blocking(work))
        .await
        .unwrap_or_else(|_| Err(unanswered(bound)))
}

pub(crate) fn unanswered(bound: Duration) -> String {
    let seconds = bound.as_secs_f32();
    format!("no response for {seconds} seconds; check the underlying disk or file system")
}

/// An identity in the settings outranks one in a sidecar file: it was assigned later, such as by a restore.
fn check_unassigned(config: &Config, device: &Device, unit: &LogicalUnit) -> Result<(), String> {
    let identity = &unit.published().identity;
    let owns = |other: &&Device| {
        other.name != device.name
            && (other.serial.as_ref() == Some(&identity.serial)
                || other.naa.is_some_and(|naa| naa.0 == identity.naa))
    };
    config.devices.iter().find(owns).map_or(Ok(()), |owner| {
        Err(format!(
            "its identity is the same as that of device {}, to which the settings assign it. To read this older disk \
             or copy, add it as a new device with another --serial and --naa. Keep its sidecar file",
            owner.name
        ))
    })
}

/// Refuses a device that has the identity of another one: it is the same disk under another path,
/// whose writes the one's gate would not know of the other's, or a copy, document and all, which
/// initiators would take for a second path to the first.
fn alone<'a>(
    device: &Device,
    unit: &LogicalUnit,
    mut others: impl Iterator<Item = &'a Arc<LogicalUnit>>,
) -> Result<(), String> {
    let own = document(unit);
    let is_same = |other: &&Arc<LogicalUnit>| {
        let (a, b) = (unit.published(), other.published());
        let (a, b) = (&a.identity, &b.identity);
        a.naa == b.naa || a.serial == b.serial || own.as_ref().is_some_and(|own| is_at(other, own))
    };
    let Some(other) = others.find(is_same) else {
        return Ok(());
    };
    let other = &other.name;
    if Kind::of(&device.backing).external {
        return Err(same_disk(other));
    }
    if device.encryption.is_some() || !unit.snapshots.list().is_empty() {
        return Err(format!(
            "the serial number is the same as that of device {other}. Add the image with a new --serial and --naa. \
             Keep its sidecar file, which records its encryption and snapshots"
        ));
    }
    let copy = own.map_or_else(String::new, |path| format!(" {}", path.display()));
    Err(format!(
        "the serial number is the same as that of device {other}, probably because an image was copied with its \
         sidecar file. To give the copy its own identity, delete its sidecar file{copy}"
    ))
}

fn same_disk(other: &str) -> String {
    format!("device {other} already uses the same disk; delete one of the two devices")
}

/// Where the document beside a device lies; unknown while it is being written.
fn document(unit: &LogicalUnit) -> Option<PathBuf> {
    let durable = unit.durable.try_lock().ok()?;
    Some(durable.path.clone())
}

fn is_at(unit: &LogicalUnit, path: &Path) -> bool {
    let durable = unit.durable.try_lock();
    durable.is_ok_and(|durable| durable.path == *path)
}
