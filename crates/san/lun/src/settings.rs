//! The effect of a device's settings on its logical unit.
//!
//! `describe` applies them when the unit is assembled, and [`reconfigure`] when they change.
//! [`tune`] and [`depth`] cover the settings that initiators do not see.

use std::sync::Arc;

use disk::{Beside, Disk, Geometry};
use san_config::{Device, ReservationsBy};
use scsi::alua::Paths;
use scsi::change::{Applied, Selector};
use scsi::erasing::Erasing;
use scsi::{Attention, Identity, Kind, Medium, Unit};

use crate::exposure::Exposure;
use crate::unit::LogicalUnit;

/// The unit as it is published first.
pub(crate) fn describe(
    device: &Device,
    disk: Option<&dyn Disk>,
    beside: &Beside,
    exposure: &Exposure,
) -> Unit {
    let declared = disk::Kind::of(&device.backing);
    let kind = if declared.optical {
        Kind::Optical
    } else {
        Kind::Disk
    };
    let identity = identity(device, kind, (&beside.serial, beside.naa), exposure);
    let (block_size, blocks) = disk.map_or_else(
        || (declared.block_size, 0),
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

/// The unit with what the configuration says of it; `None` where it is like that already.
pub fn reconfigure(exposure: &Exposure, unit: &LogicalUnit, device: &Device) -> Option<Applied> {
    let now = unit.published();
    let known = &now.identity;
    let lasting = (known.serial.as_str(), known.naa);
    let identity = identity(device, now.kind, lasting, exposure);
    let (blocks, physical) = unit
        .disk()
        .map_or((now.blocks, now.physical_block_size), |disk| {
            (
                blocks(disk.geometry(), device),
                physical(disk.geometry(), device),
            )
        });
    let removable = device.removable || now.kind == scsi::Kind::Optical;
    let chosen = now.paths.as_ref().map_or(&[][..], |paths| paths.chosen());
    // What initiators have chosen, they have chosen of one target.
    let paths = match known.target == identity.target {
        true => exposure.paths(chosen),
        false => exposure.paths(&[]),
    };
    let explicit = |paths: &Option<Arc<Paths>>| paths.as_ref().is_some_and(|it| it.is_explicit());
    let same_size = now.blocks == blocks && now.physical_block_size == physical;
    let same_paths = now.paths == paths;
    let same_inquiry = **known == identity
        && now.removable == removable
        && explicit(&now.paths) == explicit(&paths);
    let same_mode = now.space_threshold == device.space_threshold;
    let by_initiator = by_initiator(device);
    let same_owners = now.by_initiator == by_initiator;
    if same_size && same_inquiry && same_paths && same_mode && same_owners {
        return None;
    }
    let mut applied = if same_size {
        unchanged(&now)
    } else {
        scsi::change::resize(&now, blocks)
    };
    let told = [
        (same_inquiry, Attention::InquiryChanged),
        (same_paths, Attention::AccessChanged),
        (same_mode, Attention::ModeChanged),
    ];
    let told = told.into_iter().filter(|(same, _)| !same);
    let told = told.map(|(_, attention)| (Selector::All, attention));
    applied.attentions.extend(told);
    applied.persist |= paths.as_ref().map_or(&[][..], |paths| paths.chosen()) != chosen;
    applied.unit.physical_block_size = physical;
    applied.unit.identity = Arc::new(identity);
    applied.unit.removable = removable;
    if !same_owners {
        applied.unit.know_by_initiator(by_initiator);
        let reservations = &applied.unit.reservations;
        applied.persist |= reservations.aptpl() && *reservations != now.reservations;
    }
    applied.unit.paths = paths;
    applied.unit.space_threshold = device.space_threshold;
    Some(applied)
}

/// Changes nothing but what the caller puts into the unit.
pub fn unchanged(unit: &Unit) -> Applied {
    let mut applied = scsi::change::resize(unit, unit.blocks);
    applied.attentions.clear();
    applied
}

/// Applies the settings that concern only the open disk.
pub fn tune(disk: &dyn Disk, device: &Device) {
    if let Some(file) = disk.maintenance() {
        file.set_cache_limit(device.cache_limit);
    }
}

/// Commands that run at once.
pub fn depth(device: &Device) -> usize {
    if device.asynchronous {
        usize::from(device.queue_depth)
    } else {
        1
    }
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

/// Reservations are to know initiators by name alone.
fn by_initiator(device: &Device) -> bool {
    device.reservations_by == ReservationsBy::Initiator
}

/// What the device can do, as told to initiators.
pub fn adopt_features(unit: &mut Unit, disk: &dyn Disk, device: &Device) {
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
pub fn blocks(geometry: Geometry, device: &Device) -> u64 {
    let configured = disk::Kind::of(&device.backing).size;
    configured.map_or(geometry.blocks, |size| {
        geometry
            .blocks
            .min(size / u64::from(geometry.block_size.max(1)))
    })
}

/// Physical block size as told to initiators.
const fn physical(geometry: Geometry, device: &Device) -> u32 {
    if device.physical_blocks {
        geometry.physical_block_size
    } else {
        geometry.block_size
    }
}

/// What never changes (serial number and NAA identifier), and how it is reached.
fn identity(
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
