//! The QEMU devices of a VM's disks and NICs.

use cluster::limits::SATA_PORTS;
use cluster::machine::{Bus, Card, HOT_PLUG, Machine, NicModel};
use serde_json::{Value, json};

use super::{IO_THREAD, Served, Setup, Words, at, drive_id, nbd, node_name, places};
use crate::disk_path::Speedup;
use crate::nic;

/// The PCI bridge for virtio disks and NICs, and its slot. The root bus of q35 has no hot-plug.
const BRIDGE: &str = "hotplug";
const BRIDGE_SLOT: u8 = 0x1d;
/// The bridge's memory and I/O windows, for 16 disks and 8 NICs. The last devices may get no I/O ports,
/// which only legacy drivers need.
const BRIDGE_MEMORY: u64 = 8 << 20;
const BRIDGE_PORTS: u64 = 4 << 10;
/// The fixed size of a NIC's boot ROM, twice that of iPXE.
const ROM_BYTES: u64 = 512 << 10;

impl Setup<'_> {
    pub(super) fn add_disks(&self, all: &mut Words) {
        let machine = self.machine;
        let io_thread = self.speedup >= Speedup::IoThread;
        if io_thread {
            // A polling thread takes the core that the attach process needs for its request.
            all.add("-object", format!("iothread,id={IO_THREAD},poll-max-ns=0"));
        }
        if machine.hardware >= Some(HOT_PLUG) {
            // Hot-plug uses ACPI, but OVMF reserves windows only for a bridge with a hot-plug controller (SHPC).
            all.device(&json!({"driver": "pci-bridge", "id": BRIDGE, "addr": at(BRIDGE_SLOT, 0), "chassis_nr": 1,
                               "shpc": true, "msi": "off", "io-reserve": BRIDGE_PORTS,
                               "mem-reserve": BRIDGE_MEMORY, "pref64-reserve": BRIDGE_MEMORY}));
        }
        let sata = machine.drives.iter().filter(|drive| drive.bus == Bus::Sata);
        let last = sata.map(|drive| drive.number).chain(machine.cdroms()).max();
        for function in 0..last.unwrap_or(0) / SATA_PORTS {
            let (id, addr) = (
                format!("sata{}", function + 1),
                format!("{}.{function}", at(places::SATA, 0)),
            );
            all.device(
                &json!({"driver": "ich9-ahci", "id": id, "addr": addr, "multifunction": true}),
            );
        }
        for drive in &machine.drives {
            if let Some(served) = self.disks.get(&drive.number) {
                all.block(&disk_node(&node_name(drive.number), drive.bus, served));
                all.device(&drive_device(
                    machine,
                    drive.number,
                    drive.bus,
                    true,
                    io_thread,
                ));
            }
        }
        for number in machine
            .cdroms()
            .filter(|number| machine.drive(*number).is_none())
        {
            all.device(&drive_device(
                machine,
                number,
                Bus::Optical,
                false,
                io_thread,
            ));
        }
    }

    pub(super) fn add_cards(&self, all: &mut Words) {
        for card in &self.machine.cards {
            if let Some(tap) = self.taps.get(&card.number) {
                all.add(
                    "-netdev",
                    nic::netdev(self.machine, card, tap, self.vhost_net).to_string(),
                );
                all.device(&nic_device(self.machine, card));
            }
        }
    }
}

pub(crate) fn disk_node(name: &str, bus: Bus, served: &Served) -> Value {
    raw_node(name, bus, &nbd(served))
}

/// The node of a disk. `child` is the definition or the name of the node below it.
pub(crate) fn raw_node(name: &str, bus: Bus, child: &Value) -> Value {
    json!({"driver": "raw", "node-name": name, "file": child, "read-only": bus == Bus::Optical,
           "discard": "unmap", "cache": {"direct": true, "no-flush": false}})
}

pub(crate) fn drive_device(
    machine: &Machine,
    number: u8,
    bus: Bus,
    has_medium: bool,
    io_thread: bool,
) -> Value {
    let (node, optical) = (node_name(number), bus == Bus::Optical);
    let turn = machine.boot_index(number, bus);
    // A disk error pauses the guest: the VM may have migrated, and the guest must not see the fence.
    let mut device = json!({"id": drive_id(number), "serial": node, "werror": "stop", "rerror": "stop", "bootindex": turn});
    if has_medium {
        device["drive"] = node.into();
    }
    if bus == Bus::Virtio {
        device["driver"] = "virtio-blk-pci".into();
        if io_thread {
            device["iothread"] = IO_THREAD.into();
        }
        return in_slot(machine, device, at(places::DRIVES, number));
    }
    device["driver"] = if optical { "ide-cd" } else { "ide-hd" }.into();
    // Without IDE disks, drives 0 and 1 of an i440fx machine are on different channels.
    let port = if machine.uses(Bus::Ide) {
        device["unit"] = (number % 2).into();
        format!("ide.{}", number / 2)
    } else if number >= SATA_PORTS {
        format!("sata{}.{}", number / SATA_PORTS, number % SATA_PORTS)
    } else if machine.is_i440fx() {
        format!("ide.{}", number % 2)
    } else {
        format!("ide.{number}")
    };
    device["bus"] = port.into();
    device
}

pub(crate) fn nic_id(number: u8) -> String {
    format!("card{number}")
}

pub(crate) fn netdev_id(number: u8) -> String {
    format!("plug{number}")
}

pub(crate) fn nic_device(machine: &Machine, card: &Card) -> Value {
    let (driver, rom) = match card.model {
        NicModel::Virtio => ("virtio-net-pci", "efi-virtio.rom"),
        NicModel::E1000e => ("e1000e", "efi-e1000e.rom"),
        NicModel::E1000 => ("e1000", "efi-e1000.rom"),
        NicModel::Vmxnet3 => ("vmxnet3", "efi-vmxnet3.rom"),
    };
    // The size of a ROM is part of the machine, and differs between releases of QEMU. Only network boot needs one.
    let mut device = json!({"driver": driver, "id": nic_id(card.number), "netdev": netdev_id(card.number), "romfile": "",
                            "mac": card.address.to_string()});
    if let Some(index) = machine.nic_boot_index(card.number) {
        (device["romfile"], device["romsize"]) = (rom.into(), ROM_BYTES.into());
        device["bootindex"] = index.into();
    }
    // A guest that uses UDP segmentation offload cannot migrate to a host before Linux 6.2.
    if card.model.is_virtio() && machine.hardware >= Some(1) && is_at_least(&machine.kind, [8, 2]) {
        for feature in ["host_uso", "guest_uso4", "guest_uso6"] {
            device[feature] = false.into();
        }
    }
    // The same holds for UDP tunnel offloads and Linux 6.17.
    if card.model.is_virtio() && machine.hardware >= Some(3) && is_at_least(&machine.kind, [10, 2])
    {
        for feature in [
            "host_tunnel",
            "host_tunnel_csum",
            "guest_tunnel",
            "guest_tunnel_csum",
        ] {
            device[feature] = false.into();
        }
    }
    if nic::can_use_vhost_net(machine, card) {
        // The vhost-net of older kernels lacks this feature.
        device["queue_reset"] = false.into();
    }
    if let queues @ 2.. = nic::queues(machine, card) {
        (device["mq"], device["vectors"]) = (true.into(), (2 * queues + 2).into());
    }
    in_slot(machine, device, at(places::CARDS, card.number))
}

fn in_slot(machine: &Machine, mut device: Value, slot: String) -> Value {
    device["addr"] = slot.into();
    if machine.hardware >= Some(HOT_PLUG) {
        device["bus"] = BRIDGE.into();
    }
    device
}

/// Whether a machine type, such as `pc-q35-8.2`, is of this QEMU release or a later one. It decides a NIC's default features.
pub(super) fn is_at_least(kind: &str, release: [u32; 2]) -> bool {
    let version = kind.rsplit('-').next().unwrap_or_default().split('.');
    version
        .map(|number| number.parse::<u32>().unwrap_or(0))
        .ge(release)
}
