//! Lists what an import keeps, changes and drops.

use api::machine::{Firmware, Mac, NewCard, NewVm, Os};
use api::vm_images::ImportReport;
use cluster::limits::NOTES_BYTES_MAX;
use user_text::size::show;
use vm_image::Nic;

use super::Guest;

struct Report(ImportReport);

/// The name of a bus, NIC model or preset.
fn word(value: impl std::fmt::Debug) -> String {
    format!("{value:?}").to_lowercase()
}

/// Compares a VM, whose preset is applied, with its source.
pub(super) fn compare(guest: &Guest, vm: &NewVm) -> ImportReport {
    let (source, machine, mut report) = (
        &guest.package.hardware,
        &vm.machine,
        Report(ImportReport::default()),
    );
    let (is_uefi, memory) = (machine.firmware == Firmware::Uefi, |size: u32| {
        show(u64::from(size) << 20)
    });
    let firmware = |uefi, secure| match (uefi, secure) {
        (false, _) => "BIOS",
        (true, false) => "UEFI",
        (true, true) => "UEFI with Secure Boot",
    };
    report.add(
        "vCPUs",
        source.cpus.map(|count| count.to_string()).as_deref(),
        &machine.processors.to_string(),
    );
    report.add(
        "memory",
        source.memory.map(memory).as_deref(),
        &memory(machine.memory),
    );
    report.add(
        "firmware",
        source.uefi.map(|uefi| firmware(uefi, source.secure_boot)),
        firmware(is_uefi, vm.secure_boot),
    );
    report.add(
        "BIOS UUID",
        source.uuid.as_deref(),
        machine.bios_uuid.as_deref().unwrap_or("a new one"),
    );
    report.add(
        "disk bus",
        source.buses.first().copied(),
        &word(machine.bus),
    );
    report.disks(guest);
    report.doubts(guest, is_uefi);
    for (number, card) in machine.cards.iter().enumerate() {
        report.nic(number, source.nics.get(number), card);
    }
    report.add("preset", None, &word(vm.os.unwrap_or(Os::Linux)));
    if !machine.boot.is_empty() {
        report.add("boot order", None, &machine.boot.join(", "));
    }
    let Report(mut report) = report;
    for (number, nic) in source.nics.iter().enumerate().skip(machine.cards.len()) {
        report.dropped.push(format!(
            "NIC {number} on network {:?} is not imported",
            nic.network
        ));
    }
    if let Some(loader) = guest.boot_entry(vm) {
        report.chosen.push(format!("UEFI boot entry: {loader}"));
    } else if is_uefi && guest.loader.is_none() {
        report.dropped.push(
            "UEFI boot entries are not imported, and no boot loader was found on disk 0".to_owned(),
        );
    }
    if source.tpm {
        report.dropped.push("the contents of the TPM cannot be imported; a guest with BitLocker will ask for its recovery key".to_owned());
    }
    report.dropped.extend_from_slice(&source.dropped);
    report
}

impl Report {
    /// Lists the notes, and what the files cannot show.
    fn doubts(&mut self, guest: &Guest, is_uefi: bool) {
        let (Self(report), source) = (self, &guest.package.hardware);
        match source.notes.len() {
            0 => {}
            1..=NOTES_BYTES_MAX => report.kept.push("notes".to_owned()),
            _ => report
                .changed
                .push(format!("notes: cut to {NOTES_BYTES_MAX} bytes")),
        }
        if !is_uefi && !guest.partitions.has_bios_code {
            report.changed.push(
                "disk 0 has no boot loader for a BIOS, so the VM may not boot from it".to_owned(),
            );
        }
        // A base disk does not name its checkpoints. A descriptor names the current file.
        let mut images = guest.package.disks.iter().flat_map(|(_, image)| image);
        if source.cpus.is_none() && images.any(|image| image.format_name().starts_with("vhd")) {
            report.dropped.push("checkpoints in other folders cannot be found: if Hyper-V lists any for this VM, the imported data is old".to_owned());
        }
    }

    fn disks(&mut self, guest: &Guest) {
        let mut names = Vec::new();
        for (number, (size, image)) in guest.package.disks.iter().enumerate() {
            let name = image.as_ref().map_or("blank", |image| &image.input.name);
            self.0
                .kept
                .push(format!("disk {number}: {name}, {}", show(*size)));
            if let Some(parents) = image
                .as_ref()
                .map(vm_image::Image::parents)
                .filter(|all| !all.is_empty())
            {
                self.0.changed.push(format!(
                    "disk {number}: {name} is merged with {}; earlier states are not imported",
                    parents.join(", ")
                ));
            }
            names.push(name);
        }
        if guest.has_chosen_order {
            self.0.changed.push(format!(
                "the disks are attached in this order: {}",
                names.join(", ")
            ));
        }
    }

    fn add(&mut self, what: &str, source: Option<&str>, new: &str) {
        match source {
            None => self.0.chosen.push(format!("{what}: {new}")),
            Some(old) if old == new => self.0.kept.push(format!("{what}: {new}")),
            Some(old) => self
                .0
                .changed
                .push(format!("{what}: {new} instead of {old}")),
        }
    }

    fn nic(&mut self, number: usize, source: Option<&Nic>, card: &NewCard) {
        let (model, bridge) = (word(card.model.unwrap_or_default()), &card.bridge);
        let Some(nic) = source else {
            return self.add(
                &format!("NIC {number}"),
                None,
                &format!("{model} on bridge {bridge}"),
            );
        };
        let mut add = |what, source: Option<&str>, new: &str| {
            self.add(&format!("NIC {number} {what}"), source, new)
        };
        let link = |disconnected| {
            if disconnected {
                "disconnected"
            } else {
                "connected"
            }
        };
        let address = |address: Option<Mac>, otherwise: &str| {
            address.map_or_else(|| otherwise.to_owned(), |address| address.to_string())
        };
        let vlan = |tag: Option<u16>| tag.map(|tag| tag.to_string());
        add(
            "bridge",
            None,
            &format!(
                "{} for network {:?}",
                if bridge.is_empty() {
                    "none yet"
                } else {
                    bridge
                },
                nic.network
            ),
        );
        add(
            "MAC address",
            Some(&address(nic.address.map(Mac), "an unknown one")),
            &address(card.address, "a new one"),
        );
        add("model", nic.model.as_deref(), &model);
        add(
            "link",
            Some(link(nic.disconnected)),
            link(card.disconnected),
        );
        if nic.vlan.or(card.vlan).is_some() {
            add(
                "VLAN",
                vlan(nic.vlan).as_deref(),
                vlan(card.vlan).as_deref().unwrap_or("none"),
            );
        }
    }
}
