//! What a virtual machine has, for people.

use api::cluster::{Kind, RoleText};
use api::machine::{Bus, Card, Drive, Firmware, Machine};

use super::super::word;
use super::memory;

/// The virtual machine of a role.
pub(in super::super) fn machine_of(role: &RoleText) -> Option<&Machine> {
    let mut resources = role.resources.values();
    resources.find_map(|resource| match &resource.kind {
        Kind::Machine { machine } => Some(&**machine),
        _ => None,
    })
}

/// The cluster disk that a resource of a role is.
pub(in super::super) fn disk_of<'a>(role: &'a RoleText, on: &'a str) -> &'a str {
    match role.resources.get(on).map(|resource| &resource.kind) {
        Some(Kind::Disk { disk }) => disk,
        _ => on,
    }
}

/// What the virtual machine of a role has; nothing where there is none.
pub(in super::super) fn told_machine(role: &RoleText) -> Vec<(&'static str, String)> {
    let Some(machine) = machine_of(role) else {
        return Vec::new();
    };
    let disk = |on: &str| disk_of(role, on).to_owned();
    let drives = machine.drives.iter().map(|drive| told_drive(role, drive));
    let empty = machine.empty_cdroms.iter();
    let empty = empty.filter(|number| machine.drives.iter().all(|drive| drive.number != **number));
    let empty = empty.map(|number| format!("{number}: empty (CD-ROM)"));
    let drives: Vec<String> = drives.chain(empty).collect();
    let cards: Vec<String> = machine.cards.iter().map(describe_nic).collect();
    let firmware = match (machine.firmware, &machine.variables) {
        (Firmware::Bios, _) => "BIOS".to_owned(),
        (Firmware::Uefi, None) => "UEFI".to_owned(),
        (Firmware::Uefi, Some(on)) => format!("UEFI (EFI disk {})", disk(on)),
    };
    let screen = match machine.screen {
        true => "on",
        false => "off",
    };
    let mut fields = vec![
        (
            "vCPUs",
            format!("{} ({})", machine.processors, machine.model),
        ),
        ("memory", memory(machine)),
        ("disks", below_each_other(&drives)),
        ("NICs", below_each_other(&cards)),
        ("firmware", firmware),
        ("graphics", screen.to_owned()),
        ("machine type", machine.kind.clone()),
    ];
    let boot = Some(machine.boot.join(", ")).filter(|order| !order.is_empty());
    fields.extend(boot.map(|order| ("boot order", order)));
    fields.extend(machine.bios_uuid.clone().map(|id| ("BIOS UUID", id)));
    let revision = machine.hardware;
    fields.extend(revision.map(|number| ("hardware", format!("revision {number}"))));
    let kept = machine.memory_on.as_ref();
    fields.extend(kept.map(|on| ("state disk", disk(on))));
    fields.extend(
        machine
            .private_memory
            .then(|| ("private memory", "on".to_owned())),
    );
    if machine.local_time {
        fields.push(("clock", "local time".to_owned()));
    }
    fields.extend(
        machine
            .secure_boot
            .then(|| ("Secure Boot", "on".to_owned())),
    );
    fields.extend(
        machine
            .tpm
            .as_ref()
            .map(|on| ("TPM", format!("2.0 (TPM disk {})", disk(on)))),
    );
    fields.extend(
        machine
            .hyperv
            .then(|| ("Hyper-V", "enlightenments on (under KVM)".to_owned())),
    );
    fields.extend(
        machine
            .generation_id
            .clone()
            .map(|id| ("generation ID", id)),
    );
    fields.extend(machine.template.then(|| ("template", "yes".to_owned())));
    fields
}

fn describe_nic(card: &Card) -> String {
    let mut details = vec![card.address.to_string()];
    details.extend((!card.model.is_virtio()).then(|| word(card.model)));
    details.extend(card.vlan.map(|tag| format!("VLAN {tag}")));
    details.extend(card.disconnected.then(|| "disconnected".to_owned()));
    format!("{}: {} ({})", card.number, card.bridge, details.join(", "))
}

/// Its number, which commands about a drive want, its disk, and how the guest reaches it.
fn told_drive(role: &RoleText, drive: &Drive) -> String {
    let kept = match drive.reservations {
        true => ", guest reservations".to_owned(),
        false if drive.limits.is_unlimited() => String::new(),
        false => format!(", {}", drive.limits),
    };
    let bus = match drive.bus {
        Bus::Optical => "CD-ROM".to_owned(),
        bus => word(bus),
    };
    let number = drive.number;
    format!("{number}: {} ({bus}{kept})", disk_of(role, &drive.on))
}

fn below_each_other(all: &[String]) -> String {
    match all {
        [] => "none".to_owned(),
        all => all.join("\n"),
    }
}
