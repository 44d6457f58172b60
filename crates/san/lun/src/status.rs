//! The status of a logical unit, as the API reports it.

use std::path::Path;
use std::sync::atomic::Ordering;

use disk::{Disk, DiskError};
use san_config::Device;
use san_config::info::{
    ClusterInfo, DeviceCounters, DeviceInfo, DeviceState, ErasingInfo, ReservationInfo, hex,
};
use scsi::erasing::{Erasing, Method};
use scsi::{Medium, Unit};

use crate::unit::LogicalUnit;

/// A line of the listing.
pub fn info(device: &Device, unit: &LogicalUnit) -> DeviceInfo {
    let published = unit.published();
    let disk = unit.disk();
    let cached = disk.as_ref().and_then(|disk| disk.maintenance());
    let cached = cached
        .map(disk::FileMaintenance::cached)
        .unwrap_or_default();
    let erasing = published.erasing.as_ref().map(erasing);
    let problem = unit.shared.as_ref().and_then(crate::route::Shared::problem);
    let medium = if problem.is_some() {
        Medium::Stuck
    } else {
        published.medium
    };
    let state = match (medium, problem.or_else(|| unit.trouble())) {
        (Medium::Present, _) => match &erasing {
            None => DeviceState::Ready,
            Some(erasing) => DeviceState::NotReady {
                reason: being_erased(erasing),
            },
        },
        (Medium::Ejected, _) => DeviceState::Ejected,
        (Medium::Absent, None) => DeviceState::Empty,
        (_, reason) => DeviceState::NotReady {
            reason: reason.unwrap_or_else(|| "the device is being loaded".to_owned()),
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
            .chain(
                unit.copy_is_behind
                    .load(Ordering::Relaxed)
                    .then(|| crate::store::COPY_BEHIND.to_owned()),
            )
            .chain(unit.image_fault().map(|fault| fault.cause().to_owned()))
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
        how: erase_method(&erasing.saved.method).to_owned(),
        percent: percent(erasing.progress()),
        failed: erasing.saved.failed,
    }
}

fn being_erased(erasing: &ErasingInfo) -> String {
    let ErasingInfo { how, percent, .. } = erasing;
    match erasing.failed {
        false => format!("an initiator is erasing all data ({how}): {percent}% done"),
        true => format!("the erase failed ({how}); repeat the erase command from an initiator"),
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
            "{what}; flushes fail until you load the device with `sanctum device load`"
        ))
    });
    broken.into_iter().chain(disk.notes()).collect()
}

/// Reservations that were there before the settings said whom they belong to.
fn not_yet(unit: &Unit) -> Option<String> {
    (unit.knows_by_initiator() != unit.by_initiator).then(|| {
        "the change of `reservations_by` takes effect when no reservation keys are registered"
            .to_owned()
    })
}

/// A device without a unit.
pub fn failed_info(device: &Device, reason: &str) -> DeviceInfo {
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
pub fn holders(unit: &Unit) -> Option<String> {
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

/// The SCSI name of an erase method.
pub const fn erase_method(method: &Method) -> &'static str {
    match method {
        Method::Overwrite(_) => "SANITIZE, overwrite",
        Method::Block => "SANITIZE, block erase",
        Method::Cryptographic => "SANITIZE, cryptographic erase",
        Method::Format => "FORMAT UNIT",
    }
}

/// How far an operation is, in whole percent.
fn percent(progress: u16) -> u8 {
    u8::try_from((u32::from(progress) * 100) >> 16).unwrap_or(100)
}
