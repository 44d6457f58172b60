//! Reads the keys of a VM file into a machine resource and its disk resources.

use std::collections::BTreeMap;

use api::cluster::{Kind, Resource, RoleText};
use api::machine::{
    BASELINE, Bus, Card, Drive, Firmware, MEMORY, Mac, Machine, PROCESSORS, default_timeout,
};

use super::super::vm::{disk_of, machine_of};
use super::keys::{self, Key};
use super::section::{Invalid, Section, decode};

/// Whether the file is a VM file. A stray `memory` or `timeout` in a role file must not create a VM.
pub(super) fn is_vm(root: &Section<'_>) -> bool {
    root.has(keys::DISKS) || root.has(keys::NICS) || root.has(keys::UUID)
}

/// Adds the VM to `role`. `uuid` is used if neither the file nor `present` has one.
pub(super) fn read(
    root: &mut Section<'_>,
    role: &mut RoleText,
    present: Option<&RoleText>,
    uuid: String,
) -> Result<(), Invalid> {
    let none = RoleText::default();
    let present = present.unwrap_or(&none);
    let new = blank(uuid);
    let before = machine_of(present).unwrap_or(&new);
    let base = Machine {
        kind: before.kind.clone(),
        model: before.model.clone(),
        // The features belong to the CPU model.
        features: match root.has(keys::CPU_MODEL) {
            true => BTreeMap::new(),
            false => before.features.clone(),
        },
        hardware: before.hardware,
        bios_uuid: before.bios_uuid.clone(),
        boot: before.boot.clone(),
        generation_id: before.generation_id.clone(),
        ..blank(before.identity.clone())
    };
    let mut machine = root.apply(keys::MACHINE, base)?;
    let name = before.variables.as_deref().unwrap_or(keys::EFI_RESOURCE);
    machine.variables = special_disk(root, keys::EFI_DISK, name, role)?;
    let name = before.memory_on.as_deref().unwrap_or(keys::STATE_RESOURCE);
    machine.memory_on = special_disk(root, keys::STATE_DISK, name, role)?;
    let name = before.tpm.as_deref().unwrap_or(keys::TPM_RESOURCE);
    machine.tpm = special_disk(root, keys::TPM_DISK, name, role)?;
    machine.drives = drives(root.list(keys::DISKS)?, present, &before.drives, role)?;
    machine.cards = cards(root.list(keys::NICS)?, &before.cards)?;
    let patience = default_timeout(&machine);
    let machine = Box::new(machine);
    let resource = Resource {
        patience,
        ..Resource::new(Kind::Machine { machine })
    };
    let mut resources = present.resources.iter();
    let found = resources.find(|(_, one)| matches!(one.kind, Kind::Machine { .. }));
    let name = found.map_or(keys::VM_RESOURCE, |(name, _)| name.as_str());
    add(root, name, resource, role).map(drop)
}

/// A VM with the defaults of `vm create`.
fn blank(identity: String) -> Machine {
    Machine {
        identity,
        kind: BASELINE.to_owned(),
        processors: PROCESSORS,
        model: BASELINE.to_owned(),
        features: BTreeMap::new(),
        memory: MEMORY,
        drives: Vec::new(),
        firmware: Firmware::Bios,
        variables: None,
        memory_on: None,
        cards: Vec::new(),
        screen: true,
        local_time: false,
        hardware: None,
        bios_uuid: None,
        boot: Vec::new(),
        secure_boot: false,
        tpm: None,
        hyperv: false,
        private_memory: false,
        generation_id: None,
        template: false,
        empty_cdroms: [].into(),
    }
}

/// Adds a resource with the settings in `section`, and returns its name. `name` is the default.
fn add(
    section: &mut Section<'_>,
    name: &str,
    resource: Resource,
    role: &mut RoleText,
) -> Result<String, Invalid> {
    let given = section.get::<String>(keys::NAME)?;
    let name = given.unwrap_or_else(|| name.to_owned());
    let resource = section.apply(keys::RESOURCE, resource)?;
    match role.resources.insert(name.clone(), resource) {
        None => Ok(name),
        Some(_) => Err(section.invalid(format!(
            "two resources are named `{name}`; use a different `number` or `resource`"
        ))),
    }
}

/// Reads the EFI, state or TPM disk.
fn special_disk(
    root: &mut Section<'_>,
    key: Key,
    name: &str,
    role: &mut RoleText,
) -> Result<Option<String>, Invalid> {
    let Some(entry) = root.take(key)? else {
        return Ok(None);
    };
    let mut section = Section::of_short(entry, keys::DISK)?;
    let disk = decode(section.require(keys::DISK)?)?;
    let name = add(&mut section, name, Resource::new(Kind::Disk { disk }), role)?;
    section.finish().map(|()| Some(name))
}

/// Reads `[[disks]]`. A disk that the VM already has keeps its number and resource name by default.
fn drives(
    mut sections: Vec<Section<'_>>,
    present: &RoleText,
    before: &[Drive],
    role: &mut RoleText,
) -> Result<Vec<Drive>, Invalid> {
    let (mut disks, mut numbers) = (Vec::<String>::new(), Vec::new());
    for section in &mut sections {
        disks.push(decode(section.require(keys::DISK)?)?);
        numbers.push(section.get(keys::NUMBER)?);
    }
    let is_same = |index: usize, drive: &Drive| disk_of(present, &drive.on) == disks[index];
    reuse(&mut numbers, before, |drive| drive.number, is_same);
    let mut drives = Vec::new();
    for (index, (mut section, number)) in sections.into_iter().zip(fill(numbers)).enumerate() {
        let bus = match (section.get(keys::BUS)?, section.get(keys::CDROM)?) {
            (None, Some(true)) => Bus::Optical,
            (Some(_), Some(true)) => return Err(section.invalid("a CD-ROM drive takes no `bus`")),
            (bus, _) => bus.unwrap_or_default(),
        };
        let reservations = section.get(keys::RESERVATIONS)?.unwrap_or(false);
        let limits = section.apply(
            &[keys::IOPS, keys::BANDWIDTH],
            api::machine::DiskLimits::default(),
        )?;
        let mut old = before.iter();
        let old = old.find(|old| old.number == number && is_same(index, old));
        let name = old.map_or_else(|| keys::drive_resource(number), |old| old.on.clone());
        let disk = disks[index].clone();
        let resource = Resource::new(Kind::Disk { disk });
        let on = add(&mut section, &name, resource, role)?;
        section.finish()?;
        drives.push(Drive {
            number,
            on,
            bus,
            reservations,
            limits,
        });
    }
    Ok(drives)
}

/// Reads `[[nics]]`. A NIC that the VM already has keeps its number and MAC address by default.
fn cards(sections: Vec<Section<'_>>, before: &[Card]) -> Result<Vec<Card>, Invalid> {
    let (mut nics, mut numbers) = (Vec::<(String, Option<Mac>, _, _, _)>::new(), Vec::new());
    for mut section in sections {
        let bridge = decode(section.require(keys::BRIDGE)?)?;
        let model = section.get(keys::MODEL)?.unwrap_or_default();
        nics.push((
            bridge,
            section.get(keys::MAC)?,
            model,
            section.get(keys::VLAN)?,
            section.get(keys::DISCONNECTED)?.unwrap_or(false),
        ));
        numbers.push(section.get(keys::NUMBER)?);
        section.finish()?;
    }
    // Match by MAC address first, then by bridge, then by order.
    let number = |card: &Card| card.number;
    reuse(&mut numbers, before, number, |index, card| {
        nics[index].1 == Some(card.address)
    });
    reuse(&mut numbers, before, number, |index, card| {
        nics[index].0 == card.bridge
    });
    reuse(&mut numbers, before, number, |index, _| {
        nics[index].1.is_none()
    });
    let cards = nics.into_iter().zip(fill(numbers));
    let cards = cards.map(|((bridge, mac, model, vlan, disconnected), number)| {
        let old = before.iter().find(|old| old.number == number);
        // The cluster replaces the default, all zeros, with a generated address.
        let address = mac.or_else(|| Some(old?.address)).unwrap_or_default();
        Card {
            number,
            bridge,
            address,
            model,
            vlan,
            disconnected,
        }
    });
    Ok(cards.collect())
}

/// Gives each device without a number that of a matching old device, unless that number is taken.
fn reuse<T>(
    numbers: &mut [Option<u8>],
    old: &[T],
    number: impl Fn(&T) -> u8,
    matches: impl Fn(usize, &T) -> bool,
) {
    for index in 0..numbers.len() {
        let mut found = old.iter().filter(|one| matches(index, one)).map(&number);
        let found = found.find(|number| !numbers.contains(&Some(*number)));
        numbers[index] = numbers[index].or(found);
    }
}

/// Gives each device without a number the lowest free one.
fn fill(numbers: Vec<Option<u8>>) -> Vec<u8> {
    let free = (0..u8::MAX).filter(|number| !numbers.contains(&Some(*number)));
    let mut free = Vec::from_iter(free).into_iter();
    let numbers = numbers.into_iter();
    let numbers = numbers.map(|number| number.or_else(|| free.next()).unwrap_or(u8::MAX));
    numbers.collect()
}
