//! Proposes hardware for which an imported guest has drivers.

use std::collections::BTreeSet;

use api::machine::{Bus, Firmware, MEMORY, Mac, NewCard, NewVm, NicModel, Os, PROCESSORS};
use api::vm_images::cluster_name;
use cluster::State;
use cluster::limits::IDE_PORTS;
use vm_image::{Hardware, Nic};

use super::Guest;

/// Names of systems whose default kernel and initramfs include the virtio drivers.
const WITH_VIRTIO: [&str; 4] = ["debian", "ubuntu", "coreos", "flatcar"];
/// The starts of the names of systems that have no AHCI driver.
const WITHOUT_SATA: [&str; 13] = [
    "winxp",
    "winnet",
    "win2000",
    "winnt",
    "win9",
    "winme",
    "win31",
    "windowsxp",
    "windows2000",
    "windows2003",
    "windowsnt",
    "dos",
    "other24x",
];

pub(super) fn vm(state: &State, guest: &Guest) -> NewVm {
    let hardware = &guest.package.hardware;
    let mut vm = NewVm::named(cluster_name(&guest.package.name));
    let uefi = hardware.uefi.unwrap_or(guest.partitions.needs_uefi);
    let is_windows = guest.partitions.windows || is_named(hardware, &["win"]);
    let is_current = state.settings.feature_level >= cluster::SITES;
    vm.os = is_windows.then_some(Os::Windows);
    (vm.secure_boot, vm.tpm) = (hardware.secure_boot, hardware.tpm && uefi);
    let machine = &mut vm.machine;
    machine.offline = true;
    machine.firmware = if uefi { Firmware::Uefi } else { Firmware::Bios };
    machine.processors = hardware.cpus.unwrap_or(PROCESSORS);
    machine.memory = hardware.memory.unwrap_or(MEMORY);
    machine.cards = cards(state, hardware);
    // Nodes of older releases lack these devices. The report lists the differences.
    if is_current {
        let fits_ide = !uefi && guest.package.disks.len() <= usize::from(IDE_PORTS);
        machine.bus = bus(hardware, is_windows, fits_ide);
        for (card, nic) in machine.cards.iter_mut().zip(&hardware.nics) {
            (card.model, card.disconnected) = (model(hardware, nic, is_windows), nic.disconnected);
        }
        let mut others = state
            .roles
            .values()
            .filter_map(|standing| standing.role.machine());
        machine.bios_uuid = hardware.uuid.clone().filter(|uuid| {
            others.all(|other| {
                !other
                    .bios_uuid
                    .as_ref()
                    .unwrap_or(&other.identity)
                    .eq_ignore_ascii_case(uuid)
            })
        });
    }
    vm
}

fn is_named(hardware: &Hardware, starts: &[&str]) -> bool {
    hardware
        .os
        .split(' ')
        .any(|word| starts.iter().any(|start| word.starts_with(start)))
}

/// The Windows preset replaces virtio with SATA.
fn bus(hardware: &Hardware, is_windows: bool, fits_ide: bool) -> Bus {
    match hardware.buses.first().copied() {
        Some("virtio") => Bus::Virtio,
        _ if is_named(hardware, &WITH_VIRTIO) => Bus::Virtio,
        Some("ide") if fits_ide => Bus::Ide,
        Some("scsi") | None if fits_ide && is_named(hardware, &WITHOUT_SATA) => Bus::Ide,
        Some(_) if !is_windows => Bus::Sata,
        _ => Bus::Virtio,
    }
}

/// `None` stands for the default of the preset.
fn model(hardware: &Hardware, nic: &Nic, is_windows: bool) -> Option<NicModel> {
    match nic.model.as_deref()? {
        model if model.contains("virtio") => Some(NicModel::Virtio),
        _ if is_named(hardware, &WITH_VIRTIO) => None,
        "e1000e" => Some(NicModel::E1000e),
        "vmxnet3" if !is_windows => Some(NicModel::Vmxnet3),
        // Windows loses its vmxnet3 driver with VMware Tools. Before Windows 8, it has none for e1000e.
        "vmxnet3"
            if !is_named(hardware, &WITHOUT_SATA)
                && !is_named(hardware, &["winvista", "winlonghorn", "windows7"]) =>
        {
            None
        }
        _ => Some(NicModel::E1000),
    }
}

/// Connects each NIC to the bridge with its network's name, or the VM's only network to the cluster's only bridge.
/// Bare disk images get one NIC on that bridge.
fn cards(state: &State, hardware: &Hardware) -> Vec<NewCard> {
    let nodes = state
        .nodes
        .values()
        .filter_map(|node| node.capacity.as_ref());
    let bridges = BTreeSet::from_iter(nodes.flat_map(|capacity| &capacity.bridges));
    let can_disconnect = state.settings.feature_level >= cluster::SITES;
    let connected = hardware
        .nics
        .iter()
        .filter(|nic| !(nic.disconnected && can_disconnect));
    let is_obvious =
        bridges.len() == 1 && BTreeSet::from_iter(connected.map(|nic| &nic.network)).len() <= 1;
    let default = [Nic::default()];
    let is_bare = hardware.memory.is_none() && hardware.nics.is_empty();
    let nics = if is_bare && is_obvious {
        &default[..]
    } else {
        &hardware.nics
    };
    let cards = nics.iter().map(|nic| {
        let named = bridges
            .iter()
            .filter(|bridge| is_obvious || bridge.eq_ignore_ascii_case(&nic.network));
        NewCard {
            bridge: named
                .min_by_key(|bridge| ***bridge != nic.network)
                .map(ToString::to_string)
                .unwrap_or_default(),
            address: nic.address.map(Mac),
            model: None,
            vlan: nic.vlan,
            disconnected: false,
        }
    });
    cards.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guest_gets_devices_that_it_has_drivers_for() {
        for (os, source, expected) in [
            ("debian12-64", ("scsi", "vmxnet3"), (Bus::Virtio, None)),
            (
                "rhel9-64",
                ("scsi", "vmxnet3"),
                (Bus::Sata, Some(NicModel::Vmxnet3)),
            ),
            (
                "freebsd",
                ("ide", "vlance"),
                (Bus::Ide, Some(NicModel::E1000)),
            ),
            (
                "winnetstandard",
                ("scsi", "vmxnet3"),
                (Bus::Ide, Some(NicModel::E1000)),
            ),
            (
                "windows2019srv-64",
                ("scsi", "vmxnet3"),
                (Bus::Virtio, None),
            ),
        ] {
            let hardware = Hardware {
                os: os.to_owned(),
                buses: vec![source.0],
                ..Hardware::default()
            };
            let nic = Nic {
                model: Some(source.1.to_owned()),
                ..Nic::default()
            };
            let is_windows = is_named(&hardware, &["win"]);
            assert_eq!(
                (
                    bus(&hardware, is_windows, true),
                    model(&hardware, &nic, is_windows)
                ),
                expected,
                "{os}"
            );
        }
    }
}
