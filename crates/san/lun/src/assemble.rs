//! From a device in the configuration to a logical unit that is served.

use std::collections::HashMap;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use disk::beside::ProcessIdentity;
use disk::{Beside, BesideStore, DeviceError, Disk, DiskError, Geometry, Key};
use scsi::erasing::Erasing;
use scsi::{Identity, Kind, Medium, Unit, alua};

use crate::config::{AccessState, Backing, Config, Device, Portal, ReservationsBy, Target};
use crate::info::{
    ClusterInfo, DeviceCounters, DeviceInfo, DeviceState, ErasingInfo, ReservationInfo, hex,
};
use crate::provision::Fault;
use crate::secrets::Secrets;
use crate::unit::{Durable, LogicalUnit};

/// How a device is reached: target and portal groups.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Exposure {
    pub(crate) target: String,
    pub(crate) ports: Vec<u16>,
    /// What is told of portal groups that are not simply the way to go.
    groups: Vec<alua::Group>,
    explicit: bool,
    management: Vec<String>,
}

impl Exposure {
    /// That of one device. For many, [`Exposures`] are quicker.
    pub(crate) fn of(config: &Config, device: &str) -> Arc<Self> {
        let backs = |target: &&Target| target.luns.iter().any(|lun| lun.device == device);
        let target = config.targets.iter().find(backs);
        let exposure = target.map(|target| Self::of_target(config, target));
        Arc::new(exposure.unwrap_or_default())
    }

    fn of_target(config: &Config, target: &Target) -> Self {
        let answering = |portal: &&Portal| target.answers_on(&portal.name);
        let portals = config.portals.iter().filter(answering);
        let mut ports: Vec<u16> = portals.map(|portal| portal.group).collect();
        ports.sort_unstable();
        ports.dedup();
        let told = target.groups.iter().map(|group| alua::Group {
            tag: group.tag,
            state: alua_state(group.state),
            preferred: group.preferred,
        });
        let differs = |group: &alua::Group| {
            let usual = group.state == alua::State::default() && !group.preferred;
            ports.contains(&group.tag) && !usual
        };
        Self {
            target: target.name.clone(),
            groups: told.filter(differs).collect(),
            explicit: target.explicit_alua,
            management: config.management.clone(),
            ports,
        }
    }

    /// The ways to a unit: what the settings say of them, and what initiators have chosen.
    pub(crate) fn paths(&self, chosen: &[alua::Chosen]) -> Option<Arc<alua::Paths>> {
        alua::Paths::new(self.explicit, &self.groups, chosen)
    }
}

const fn alua_state(state: AccessState) -> alua::State {
    match state {
        AccessState::ActiveOptimized => alua::State::ActiveOptimized,
        AccessState::ActiveNonOptimized => alua::State::ActiveNonOptimized,
        AccessState::Standby => alua::State::Standby,
        AccessState::Unavailable => alua::State::Unavailable,
        AccessState::Offline => alua::State::Offline,
        AccessState::Transitioning => alua::State::Transitioning,
    }
}

/// How all devices of a configuration are reached. Worked out at once: there may be thousands.
#[derive(Debug, Default)]
pub(crate) struct Exposures(HashMap<String, Arc<Exposure>>);

impl Exposures {
    pub(crate) fn of(config: &Config) -> Self {
        let mut all = HashMap::new();
        for target in &config.targets {
            let exposure = Arc::new(Exposure::of_target(config, target));
            let devices = target.luns.iter().map(|lun| lun.device.clone());
            all.extend(devices.map(|device| (device, Arc::clone(&exposure))));
        }
        Self(all)
    }

    /// That of a device; of one that has no LUN, nothing.
    pub(crate) fn get(&self, device: &str) -> Arc<Exposure> {
        self.0.get(device).cloned().unwrap_or_default()
    }
}

/// The key that the settings name for a device, or why there is none.
pub(crate) type DeviceKey = Result<Option<Key>, String>;

/// Looks up a device's key.
pub(crate) fn key_of(device: &Device, secrets: &Secrets) -> DeviceKey {
    let Some(name) = &device.encryption else {
        return Ok(None);
    };
    // What stands there may be the key itself by mistake: it is never repeated.
    let secret = secrets.get(name).ok_or(
        "its key, the secret that its settings name, is not in the secrets store; put it back there",
    )?;
    let key = Key::from_text(secret);
    key.map(Some).map_err(|error| {
        format!("its key, the secret that its settings name, cannot be used ({error}); put the right one back")
    })
}

/// A device that was opened, or not, with what lies beside it. Blocks.
///
/// A device that cannot be opened still gives a unit, NOT READY, as long as its identity can be
/// read: its initiators see that their disk is in trouble, not that it is gone.
///
/// # Errors
/// The reason in words when there is not even an identity.
pub(crate) fn assemble(
    device: &Device,
    opened: Result<Arc<dyn Disk>, String>,
    key: DeviceKey,
    exposure: &Exposure,
    data_dir: &Path,
) -> Result<LogicalUnit, String> {
    let store =
        BesideStore::for_device(&device.backing, &device.name, data_dir).map_err(|error| {
            opened
                .as_ref()
                .err()
                .cloned()
                .unwrap_or_else(|| chain(&error))
        })?;
    let known = store.load().map_err(|error| chain(&error))?;
    let is_known = known.is_some();
    let mut beside = match (known, &opened) {
        (Some(beside), _) => beside,
        (None, Ok(_)) => Beside::generate().map_err(|error| chain(&error))?,
        (None, Err(reason)) => return Err(reason.clone()),
    };
    // Without the right key it is as if it were not open.
    let opened = opened.and_then(|disk| unlocked(disk, key, &mut beside));
    let (opened, is_new) = match opened {
        Ok((disk, is_new)) => (Ok(disk), is_new || !is_known),
        Err(reason) if !is_known => return Err(reason),
        Err(reason) => (Err(reason), false),
    };
    // While the device is not open, whoever has it may write its document: it is only looked at, and
    // read anew when the device is opened.
    if opened.is_ok() && take_over(device, &mut beside)? || is_new {
        store.save(&beside).map_err(|error| chain(&error))?;
    }
    let mut unit = describe(device, opened.as_deref().ok(), &beside, exposure);
    if is_empty(device, &beside)? {
        unit.medium = Medium::Absent;
    }
    if let Ok(disk) = &opened {
        write_out_for_initiators(disk.as_ref(), &beside);
    }
    let depth = depth(device);
    let durable = Durable {
        path: store.path().to_path_buf(),
        store: opened.is_ok().then_some(store),
        beside,
    };
    let unit = LogicalUnit::new(
        device.name.clone(),
        opened.as_ref().ok().cloned(),
        unit,
        depth,
        durable,
    );
    unit.set_trouble(opened.err());
    Ok(unit)
}

/// Puts the device's key before it; `true`: its document is to be saved. Blocks.
pub(crate) fn unlocked(
    disk: Arc<dyn Disk>,
    key: DeviceKey,
    beside: &mut Beside,
) -> Result<(Arc<dyn Disk>, bool), String> {
    disk::unlock(disk, key?.as_ref(), beside).map_err(|error| chain(&error))
}

/// What opening a device makes of its document; `true`: to be saved.
pub(crate) fn take_over(device: &Device, beside: &mut Beside) -> Result<bool, String> {
    let mut news = crate::doubt::settle(beside).map_err(|error| chain(&error))?;
    if matches!(device.backing, Backing::Ram { .. }) && beside.contents.is_none() {
        beside.loaded(process()?);
        news = true;
    }
    Ok(news)
}

/// Whether it is a RAM disk whose contents ended with another process.
pub(crate) fn is_empty(device: &Device, beside: &Beside) -> Result<bool, String> {
    Ok(matches!(device.backing, Backing::Ram { .. }) && beside.contents_lost(process()?))
}

/// This process, as RAM disks remember it.
pub(crate) fn process() -> Result<&'static ProcessIdentity, String> {
    static PROCESS: OnceLock<Result<ProcessIdentity, String>> = OnceLock::new();
    let process = PROCESS.get_or_init(|| ProcessIdentity::current().map_err(|error| chain(&error)));
    process.as_ref().map_err(Clone::clone)
}

/// Commands that run at once.
pub(crate) fn depth(device: &Device) -> usize {
    if device.asynchronous {
        usize::from(device.queue_depth)
    } else {
        1
    }
}

/// An error with its causes, in one line.
pub(crate) fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}

/// What is wrong, for programs.
pub(crate) fn fault(error: &DeviceError) -> Fault {
    use std::io::ErrorKind::{QuotaExceeded, StorageFull};
    match error {
        DeviceError::NoSpace { .. } => Fault::NoSpace,
        DeviceError::Missing { .. } => Fault::Missing,
        DeviceError::Locked { .. } => Fault::InUse,
        DeviceError::Beside(disk::BesideError::Save { source, .. })
            if matches!(source.kind(), StorageFull | QuotaExceeded) =>
        {
            Fault::NoSpace
        }
        _ => Fault::Other,
    }
}

/// The unit as it is published first.
fn describe(
    device: &Device,
    disk: Option<&dyn Disk>,
    beside: &Beside,
    exposure: &Exposure,
) -> Unit {
    let kind = match device.backing {
        Backing::Iso { .. } => Kind::Optical,
        Backing::Image { .. } | Backing::Block { .. } | Backing::Ram { .. } => Kind::Disk,
    };
    let identity = identity(device, kind, (&beside.serial, beside.naa), exposure);
    let (block_size, blocks) = disk.map_or_else(
        || (declared_block_size(&device.backing, kind), 0),
        |disk| (disk.geometry().block_size, blocks(disk.geometry(), device)),
    );
    let mut unit = Unit::new(kind, Arc::new(identity), block_size, blocks);
    unit.by_initiator = by_initiator(device);
    unit.paths = exposure.paths(&[]);
    restore(&mut unit, beside);
    unit.space_threshold = device.space_threshold;
    unit.medium = if disk.is_some() {
        Medium::Present
    } else {
        Medium::Stuck
    };
    unit.removable |= device.removable;
    unit.read_only |= device.backing.read_only();
    if let Some(disk) = disk {
        adopt_features(&mut unit, disk, device);
    }
    unit
}

/// What of a unit is kept beside its device.
pub(crate) fn restore(unit: &mut Unit, beside: &Beside) {
    unit.mode = scsi::mode::State::restore(beside.mode.unwrap_or_default());
    let saved = beside.reservations.clone();
    let reservations = saved.map(scsi::reservation::State::restore);
    unit.reservations = Arc::new(reservations.unwrap_or_default());
    unit.know_by_initiator(unit.by_initiator);
    unit.gate = beside.gate.clone().map(Arc::new);
    unit.erasing = beside.erasing.clone().map(Erasing::restore);
    let paths = unit.paths.as_ref();
    unit.paths = paths.and_then(|paths| paths.with_chosen(&beside.paths));
}

/// Initiators for whom the cache is written through flush nothing: what an earlier process has left in it
/// becomes stable before they are served. Where it does not, the disk fails every later flush, and tells. Blocks.
pub(crate) fn write_out_for_initiators(disk: &dyn Disk, beside: &Beside) {
    if beside.mode.is_some_and(|mode| mode.write_through)
        && let Err(error) = disk.flush_blocking()
    {
        tracing::error!(error = %chain(&error), "what was in a device's cache cannot be made stable");
    }
}

/// Reservations are to know initiators by name alone.
pub(crate) fn by_initiator(device: &Device) -> bool {
    device.reservations_by == ReservationsBy::Initiator
}

/// What the device can do, as told to initiators.
pub(crate) fn adopt_features(unit: &mut Unit, disk: &dyn Disk, device: &Device) {
    let features = disk.features();
    let geometry = disk.geometry();
    unit.physical_block_size = physical(geometry, device);
    unit.thin = features.thin;
    unit.unmap_granularity = features.unmap_granularity;
    unit.rotational = features.rotational;
    unit.volatile_cache = features.volatile_cache;
    unit.encrypted = device.encryption.is_some();
    unit.read_only |= features.read_only;
    unit.limits.max_atomic_write = features.atomic / unit.block_size.max(1);
}

/// Size as told to initiators, in blocks: never more than the settings say, so that a file that is
/// longer (a change was refused half-way) shows nothing that a later start would take away again.
pub(crate) fn blocks(geometry: Geometry, device: &Device) -> u64 {
    match &device.backing {
        Backing::Image { size, .. } | Backing::Ram { size, .. } => geometry
            .blocks
            .min(size / u64::from(geometry.block_size.max(1))),
        Backing::Block { .. } | Backing::Iso { .. } => geometry.blocks,
    }
}

/// Physical block size as told to initiators.
pub(crate) const fn physical(geometry: Geometry, device: &Device) -> u32 {
    if device.physical_blocks {
        geometry.physical_block_size
    } else {
        geometry.block_size
    }
}

fn declared_block_size(backing: &Backing, kind: Kind) -> u32 {
    match backing {
        Backing::Image { block_size, .. } | Backing::Ram { block_size, .. } => *block_size,
        Backing::Block { block_size, .. } => block_size.unwrap_or(512),
        Backing::Iso { .. } => {
            debug_assert_eq!(kind, Kind::Optical);
            2048
        }
    }
}

/// What never changes (serial number and NAA identifier), and how it is reached.
pub(crate) fn identity(
    device: &Device,
    kind: Kind,
    (serial, naa): (&str, [u8; 16]),
    exposure: &Exposure,
) -> Identity {
    let mut identity = Identity::new(kind, serial, naa, exposure.target.clone());
    if !exposure.ports.is_empty() {
        identity.ports = exposure.ports.clone();
    }
    identity.spc3 = device.spc3;
    identity.management = exposure.management.clone();
    identity
}

/// A line of the listing.
pub(crate) fn info(device: &Device, unit: &LogicalUnit) -> DeviceInfo {
    let published = unit.published();
    let disk = unit.disk();
    let cached = disk.as_ref().map(|disk| disk.cached()).unwrap_or_default();
    let erasing = published.erasing.as_ref().map(erasing);
    let state = match (published.medium, unit.trouble()) {
        (Medium::Present, _) => match &erasing {
            None => DeviceState::Ready,
            Some(erasing) => DeviceState::NotReady {
                reason: being_erased(erasing),
            },
        },
        (Medium::Ejected, _) => DeviceState::Ejected,
        (Medium::Absent, None) => DeviceState::Empty,
        (_, reason) => DeviceState::NotReady {
            reason: reason.unwrap_or_else(|| "it is being loaded".to_owned()),
        },
    };
    DeviceInfo {
        name: device.name.clone(),
        kind: device.backing.kind().to_owned(),
        path: device.backing.path().map(Path::to_path_buf),
        size: published.blocks * u64::from(published.block_size),
        block_size: published.block_size,
        state,
        cache: disk.as_ref().map_or(device.cache, |disk| disk.cache_mode()),
        dirty: cached.dirty,
        dirty_limit: cached.limit,
        notes: disk
            .map_or_else(Vec::new, |disk| notes(disk.as_ref()))
            .into_iter()
            .chain(not_yet(&published))
            .collect(),
        serial: published.identity.serial.clone(),
        naa: hex(&published.identity.naa),
        reservations: reservations(&published),
        cluster: published.gate.as_deref().map(cluster),
        erasing,
        running: unit.gate.running(),
        counters: DeviceCounters {
            cache_hits: cached.hits,
            cache_misses: cached.misses,
            ..unit.counters.snapshot()
        },
    }
}

fn erasing(erasing: &Erasing) -> ErasingInfo {
    ErasingInfo {
        how: crate::erasing::words(&erasing.saved.method).to_owned(),
        percent: crate::erasing::percent(erasing.progress()),
        failed: erasing.saved.failed,
    }
}

fn being_erased(erasing: &ErasingInfo) -> String {
    let ErasingInfo { how, percent, .. } = erasing;
    match erasing.failed {
        false => format!("an initiator has all data erased ({how}): {percent} % done"),
        true => format!(
            "its data could not all be erased ({how}); an initiator has to have it done again"
        ),
    }
}

/// What an operator should know of a device that is open. One that is broken goes on as far as it
/// can, and its LUN is ready: only here is it told that it has to be loaded.
fn notes(disk: &dyn Disk) -> Vec<String> {
    let broken = disk.broken().and_then(|error| {
        let what = match error {
            DiskError::Gone => error.to_string(),
            // Its notes say where, and what to do.
            DiskError::Medium { .. } => return None,
            _ => format!("a flush failed: {error}"),
        };
        Some(format!(
            "{what}; nothing is made stable until it is loaded anew"
        ))
    });
    broken.into_iter().chain(disk.notes()).collect()
}

/// Reservations that were there before the settings said whom they belong to.
fn not_yet(unit: &Unit) -> Option<String> {
    (unit.knows_by_initiator() != unit.by_initiator).then(|| {
        "its reservations still belong to whom they did before the change; that ends when nobody is registered".to_owned()
    })
}

/// A device without a unit.
pub(crate) fn failed_info(device: &Device, reason: &str) -> DeviceInfo {
    DeviceInfo {
        name: device.name.clone(),
        kind: device.backing.kind().to_owned(),
        path: device.backing.path().map(Path::to_path_buf),
        size: 0,
        block_size: 0,
        state: DeviceState::NotReady {
            reason: reason.to_owned(),
        },
        cache: device.cache,
        dirty: 0,
        dirty_limit: 0,
        notes: Vec::new(),
        serial: String::new(),
        naa: String::new(),
        reservations: ReservationInfo::default(),
        cluster: None,
        erasing: None,
        running: 0,
        counters: DeviceCounters::default(),
    }
}

fn reservations(unit: &Unit) -> ReservationInfo {
    let state = &unit.reservations;
    let reservation = state.reservation();
    // The two kinds exclude each other.
    let legacy = unit.legacy.as_ref().map(|_| "RESERVE(6) or RESERVE(10)");
    let kind = reservation.map(|it| words(it.kind)).or(legacy);
    ReservationInfo {
        generation: state.generation(),
        persistent: state.aptpl(),
        kind: kind.map(str::to_owned),
        holder: reservation
            .and_then(|reservation| reservation.holder.as_ref())
            .or(unit.legacy.as_ref())
            .map(|nexus| nexus.initiator.to_string()),
        registrations: state
            .registrations()
            .map(|(nexus, _)| {
                let isid = match nexus.is_without_isid() {
                    true => "any".to_owned(),
                    false => hex(&nexus.isid),
                };
                (nexus.initiator.to_string(), isid, nexus.port)
            })
            .collect(),
    }
}

fn cluster(gate: &scsi::epoch::Gate) -> ClusterInfo {
    ClusterInfo {
        id: gate.enrolment.cluster.to_string(),
        epoch: gate.highest(),
        writers: gate.admitted().map(str::to_owned).collect(),
    }
}

/// SPC's names of the reservation types.
const fn words(kind: scsi::reservation::Type) -> &'static str {
    use scsi::reservation::Type;
    match kind {
        Type::WriteExclusive => "Write Exclusive",
        Type::ExclusiveAccess => "Exclusive Access",
        Type::WriteExclusiveRegistrantsOnly => "Write Exclusive - Registrants Only",
        Type::ExclusiveAccessRegistrantsOnly => "Exclusive Access - Registrants Only",
        Type::WriteExclusiveAllRegistrants => "Write Exclusive - All Registrants",
        Type::ExclusiveAccessAllRegistrants => "Exclusive Access - All Registrants",
    }
}

/// Initiators with registrations, for a person to read.
pub(crate) fn holders(unit: &Unit) -> Option<String> {
    let state = &unit.reservations;
    if state.is_empty() {
        return None;
    }
    let mut names: Vec<String> = state
        .registrations()
        .map(|(nexus, _)| nexus.initiator.to_string())
        .collect();
    names.sort();
    names.dedup();
    Some(names.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_in_the_place_of_its_name_is_not_repeated() {
        let (size, block_size) = (1 << 20, 512);
        let mut device = Device::new("a", Backing::Ram { size, block_size });
        let key = Key::generate().unwrap().to_text();
        device.encryption = Some(key.to_string());
        let reason = key_of(&device, &Secrets::new()).unwrap_err();
        assert!(reason.contains("not in the secrets store"), "no reason");
        assert!(!reason.contains(key.as_str()), "the key is told");
    }
}
