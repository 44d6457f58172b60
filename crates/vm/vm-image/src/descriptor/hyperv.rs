//! Reads the JSON that the PowerShell line in `docs/vm-import.md` writes. Hyper-V's own format is not documented.

use serde_json::Value;

use super::{Described, Disk, Hardware, Nic, mac};
use crate::error::Result;
use crate::input::Input;
use crate::limits;

const REWRITE: &str = "write it with the PowerShell line in the manual, or delete it";

pub(super) fn is_descriptor(file: &Input) -> bool {
    file.ends_with(&["hyper-v.json", "hyper-v.json.txt"])
        || (file.ends_with(&[".json"])
            && file
                .text()
                .is_ok_and(|text| text.to_lowercase().contains("\"processorcount\"")))
}

fn field<'a>(object: &'a Value, key: &str) -> &'a Value {
    let mut fields = object.as_object().into_iter().flatten();
    fields
        .find(|(name, _)| name.eq_ignore_ascii_case(key))
        .map_or(&Value::Null, |(_, value)| value)
}

fn text(object: &Value, key: &str) -> String {
    match field(object, key) {
        Value::Null => String::new(),
        Value::String(text) => text.trim().to_owned(),
        other => other.to_string(),
    }
}

fn flag(object: &Value, key: &str) -> bool {
    ["true", "on"].contains(&text(object, key).to_lowercase().as_str())
}

/// PowerShell writes a list of one item as that item, and version 5 sometimes wraps a list in `value`.
fn list(value: &Value) -> &[Value] {
    match (value, field(value, "value")) {
        (Value::Array(all), _) | (_, Value::Array(all)) => all,
        (Value::Null, _) => &[],
        _ => std::slice::from_ref(value),
    }
}

pub(super) fn read(input: &Input) -> Result<Vec<Described<'_>>> {
    let document: Value = serde_json::from_str(&input.text()?)
        .map_err(|error| input.refuse(format!("is not valid JSON: {error}"), REWRITE))?;
    let vms = list(&document).iter().take(limits::FILES_MAX);
    Ok(vms
        .map(|vm| Described {
            input,
            name: text(vm, "Name"),
            content: content(input, vm),
        })
        .collect())
}

fn content(input: &Input, vm: &Value) -> Result<(Hardware, Vec<Disk>)> {
    let invalid = |key: &str| input.refuse(format!("has no valid {key}"), REWRITE);
    let number = |key| text(vm, key).parse::<u64>().map_err(|_| invalid(key));
    let devices = |key| {
        let all = list(field(vm, key));
        (all.len() <= limits::FILES_MAX && all.iter().all(Value::is_object))
            .then_some(all)
            .ok_or_else(|| invalid(key))
    };
    let uefi = number("Generation")? == 2;
    let mut hardware = Hardware {
        cpus: Some(
            number("ProcessorCount")?
                .try_into()
                .map_err(|_| invalid("ProcessorCount"))?,
        ),
        memory: Some(
            number("MemoryStartup")?
                .div_ceil(1 << 20)
                .try_into()
                .map_err(|_| invalid("MemoryStartup"))?,
        ),
        uefi: Some(uefi),
        secure_boot: uefi && flag(vm, "SecureBoot"),
        tpm: flag(vm, "TpmEnabled"),
        notes: text(vm, "Notes").replace("\r\n", "\n"),
        ..Hardware::default()
    };
    hardware.set_uuid(&text(vm, "BiosGuid"), None);
    for (number, nic) in devices("NetworkAdapters")?.iter().enumerate() {
        let (network, mode) = (
            text(nic, "SwitchName"),
            text(nic, "VlanMode").to_lowercase(),
        );
        let vlan = Some(text(nic, "VlanId")).filter(|tag| !["", "0"].contains(&tag.as_str()));
        if ["trunk", "private"].contains(&mode.as_str()) {
            hardware.omit(format!("the {mode} VLAN mode of NIC {number}"));
        }
        hardware.nics.push(Nic {
            disconnected: network.is_empty(),
            network,
            address: mac(input, &text(nic, "MacAddress"))?,
            model: flag(nic, "IsLegacy").then(|| "legacy".to_owned()),
            vlan: vlan
                .map(|tag| tag.parse().map_err(|_| invalid("VlanId")))
                .transpose()?,
        });
    }
    let mut disks = Vec::new();
    for drive in devices("HardDrives")? {
        let href = text(drive, "Path");
        match href.is_empty() || !field(drive, "DiskNumber").is_null() {
            true => hardware.omit(format!("the physical disk {href:?}")),
            false => disks.push(Disk::File { href, len: None }),
        }
    }
    for disc in devices("DVDDrives")?
        .iter()
        .map(|drive| text(drive, "Path"))
        .filter(|path| !path.is_empty())
    {
        hardware.omit(format!("the disc {disc}"));
    }
    list_dropped(vm, &mut hardware);
    Ok((hardware, disks))
}

fn list_dropped(vm: &Value, hardware: &mut Hardware) {
    if flag(vm, "DynamicMemoryEnabled") {
        hardware.dropped.push("dynamic memory is not imported: the VM gets a fixed size, by default its startup memory".to_owned());
    }
}
