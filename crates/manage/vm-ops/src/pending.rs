//! Compares the hardware of a running or saved VM with the hardware from its next start.

use api::machine::PendingVmChange;
use cluster::Standing;
use cluster::model::Role;

fn word(value: impl std::fmt::Debug) -> String {
    format!("{value:?}").to_lowercase()
}

/// The name and value of each setting and device.
fn settings(role: &Role) -> Vec<(String, String)> {
    let Some(vm) = role.machine() else {
        return Vec::new();
    };
    let switch = |on| if on { "on" } else { "off" }.to_owned();
    let disk = |on: Option<&String>| {
        on.and_then(|on| role.cluster_disk(on))
            .unwrap_or_default()
            .to_owned()
    };
    let features = vm
        .features
        .iter()
        .map(|(name, on)| format!("{name}={}", switch(*on)));
    let fixed = [
        ("vCPUs", vm.processors.to_string()),
        ("memory", user_text::size::show(u64::from(vm.memory) << 20)),
        ("CPU model", vm.model.clone()),
        ("CPU features", Vec::from_iter(features).join(", ")),
        ("machine type", vm.kind.clone()),
        ("hardware revision", vm.hardware.unwrap_or(0).to_string()),
        ("firmware", word(vm.firmware).to_uppercase()),
        ("Secure Boot", switch(vm.secure_boot)),
        ("EFI disk", disk(vm.variables.as_ref())),
        ("TPM disk", disk(vm.tpm.as_ref())),
        ("state disk", disk(vm.memory_on.as_ref())),
        ("boot order", vm.boot.join(", ")),
        ("graphics", switch(vm.screen)),
        ("local time", switch(vm.local_time)),
        ("Hyper-V enlightenments", switch(vm.hyperv)),
        ("private memory", switch(vm.private_memory)),
        ("UUID", vm.identity.clone()),
        ("BIOS UUID", vm.bios_uuid.clone().unwrap_or_default()),
        (
            "generation ID",
            vm.generation_id.clone().unwrap_or_default(),
        ),
    ];
    let mut all = Vec::from(fixed.map(|(name, value)| (name.to_owned(), value)));
    for drive in &vm.drives {
        let mut parts = vec![disk(Some(&drive.on)), word(drive.bus)];
        parts.extend(drive.reservations.then(|| "guest reservations".to_owned()));
        parts.extend((!drive.limits.is_unlimited()).then(|| drive.limits.to_string()));
        all.push((format!("drive {}", drive.number), parts.join(", ")));
    }
    for number in vm.cdroms().filter(|number| vm.drive(*number).is_none()) {
        all.push((format!("drive {number}"), "empty CD-ROM drive".to_owned()));
    }
    for card in &vm.cards {
        let mut parts = vec![
            card.bridge.clone(),
            card.address.to_string(),
            word(card.model),
        ];
        parts.extend(card.vlan.map(|tag| format!("VLAN {tag}")));
        parts.extend(card.disconnected.then(|| "disconnected".to_owned()));
        all.push((format!("NIC {}", card.number), parts.join(", ")));
    }
    all
}

/// What changes at a VM's next start.
#[must_use]
pub fn pending_changes(standing: &Standing) -> Vec<PendingVmChange> {
    let both = [settings(&standing.role), settings(&standing.wanted())];
    let mut changes = Vec::new();
    for (setting, _) in both.iter().flatten() {
        let [now, next] = both.each_ref().map(|all| {
            let found = all
                .iter()
                .find(|(name, value)| name == setting && !value.is_empty());
            found.map_or("none", |(_, value)| value).to_owned()
        });
        let change = PendingVmChange {
            setting: setting.clone(),
            now,
            next,
        };
        if change.now != change.next && !changes.contains(&change) {
            changes.push(change);
        }
    }
    changes
}
