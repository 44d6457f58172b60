//! Reads the `.vmx` file of ESXi, VMware Workstation and Fusion.

use std::collections::BTreeMap;
use std::str::FromStr;

use super::{Described, Disk, Hardware, Nic, mac};
use crate::error::Result;
use crate::input::{Input, settings};
use crate::limits;

/// The buses of disks, in the order of import.
const BUSES: [&str; 4] = ["scsi", "sata", "nvme", "ide"];
/// Devices that are imported, or that the new VM has in another form.
const REPLACED: [&str; 6] = ["ethernet", "vtpm", "pcibridge", "svga", "vmci", "hpet"];

struct Vmx<'a> {
    input: &'a Input,
    settings: BTreeMap<String, String>,
}

pub(super) fn read(input: &Input) -> Result<Described<'_>> {
    let mut settings = settings(&input.text()?);
    for value in settings.values_mut() {
        // VMware writes a special character as `|` and two hexadecimal digits.
        let escaped = value.replace('%', "%25").replace('|', "%");
        *value = percent_encoding::percent_decode_str(&escaped)
            .decode_utf8_lossy()
            .into_owned();
    }
    let vmx = Vmx { input, settings };
    let name = vmx
        .settings
        .get("displayname")
        .unwrap_or(&input.name)
        .clone();
    Ok(Described {
        input,
        name,
        content: vmx.content(),
    })
}

impl Vmx<'_> {
    fn get(&self, key: &str) -> &str {
        self.settings.get(key).map_or("", |value| value.trim())
    }

    fn of(&self, device: &str, key: &str) -> &str {
        self.get(&format!("{device}.{key}"))
    }

    fn flag(&self, device: &str, key: &str) -> Result<Option<bool>> {
        match self.of(device, key).to_lowercase().as_str() {
            "" => Ok(None),
            "true" | "yes" | "1" => Ok(Some(true)),
            "false" | "no" | "0" => Ok(Some(false)),
            other => Err(self.input.damaged(format!(
                "{device}.{key} is {other:?} instead of TRUE or FALSE"
            ))),
        }
    }

    fn number<T: FromStr>(&self, key: &str) -> Result<Option<T>> {
        let text = Some(self.get(key)).filter(|text| !text.is_empty());
        text.map(|text| {
            text.parse()
                .map_err(|_| self.input.damaged(format!("invalid {key} {text:?}")))
        })
        .transpose()
    }

    /// The devices that are present, such as `scsi0:1`, by kind and then by number.
    fn devices(&self) -> Result<Vec<&str>> {
        let mut devices = Vec::new();
        for device in self
            .settings
            .keys()
            .filter_map(|key| key.strip_suffix(".present"))
        {
            let controller = device.split(':').next().unwrap_or(device);
            if self.flag(device, "present")? == Some(true)
                && self.flag(controller, "present")? != Some(false)
            {
                devices.push(device);
            }
        }
        if devices.len() > limits::FILES_MAX {
            return Err(self.input.damaged("it lists too many devices"));
        }
        let boot = self.get("bios.hddorder").to_lowercase();
        devices.sort_by_cached_key(|device| {
            let numbers = device
                .split(|c: char| !c.is_ascii_digit())
                .flat_map(str::parse::<u32>);
            (
                boot.split(',').next() != Some(device),
                BUSES.iter().position(|bus| device.starts_with(bus)),
                Vec::from_iter(numbers),
            )
        });
        Ok(devices)
    }

    fn content(&self) -> Result<(Hardware, Vec<Disk>)> {
        let memory = self.number("memsize")?;
        if memory.is_none() && !self.get("encryption.data").is_empty() {
            return Err(self
                .input
                .refuse("is encrypted", "decrypt the VM on the source host"));
        }
        let uefi = self.get("firmware").eq_ignore_ascii_case("efi");
        let mut hardware = Hardware {
            cpus: Some(self.number("numvcpus")?.unwrap_or(1)),
            memory,
            uefi: Some(uefi),
            secure_boot: uefi && self.flag("uefi.secureboot", "enabled")? == Some(true),
            tpm: self.flag("vtpm", "present")? == Some(true),
            os: self.get("guestos").to_lowercase(),
            is_ordered: !uefi && !self.get("bios.hddorder").is_empty(),
            ..Hardware::default()
        };
        hardware.set_uuid(self.get("uuid.bios"), self.number("virtualhw.version")?);
        let (mut disks, devices) = (Vec::new(), self.devices()?);
        for &device in &devices {
            let bus = BUSES.into_iter().find(|bus| device.starts_with(bus));
            let (file, kind) = (
                self.of(device, "filename"),
                self.of(device, "devicetype").to_lowercase(),
            );
            match bus {
                Some(_) if !device.contains(':') => {}
                Some(_) if kind == "cdrom-image" && !file.is_empty() => {
                    hardware.omit(format!("the disc {file:?} in drive {device}"))
                }
                Some(_) if kind.contains("cdrom") => {}
                Some(_) if kind.contains("passthru") || file.is_empty() => {
                    hardware.omit(format!("device {device}"))
                }
                Some(_) => {
                    hardware.buses.extend(bus);
                    disks.push(Disk::File {
                        href: file.to_owned(),
                        len: None,
                    });
                    if self.of(device, "mode").contains("nonpersistent")
                        || self.of(device, "sharing") == "multi-writer"
                    {
                        hardware.omit(format!("the nonpersistent or shared mode of disk {device}"));
                    }
                }
                None if device.starts_with("ethernet") => hardware.nics.push(self.nic(device)?),
                None if device.contains(':')
                    || REPLACED.iter().any(|kind| device.starts_with(kind)) => {}
                None => hardware.omit(format!("device {device}")),
            }
        }
        self.list_settings(&devices, &mut hardware);
        Ok((hardware, disks))
    }

    /// Lists the settings that are not imported.
    fn list_settings(&self, devices: &[&str], hardware: &mut Hardware) {
        let nics = devices
            .iter()
            .filter(|device| device.starts_with("ethernet"));
        let slots = nics.flat_map(|device| self.of(device, "pcislotnumber").parse::<u32>());
        // The bits above the tenth are the function of the slot's bridge.
        if !slots.map(|slot| (slot % 1024, slot / 1024)).is_sorted() {
            hardware.dropped.push("the PCI slots of the NICs are not imported: the guest may number its NICs differently, so check them by their MAC addresses".to_owned());
        }
        for (key, value) in self.settings.iter().filter(|(_, value)| !value.is_empty()) {
            let is_absent = key
                .strip_suffix(".filename")
                .is_some_and(|device| !devices.contains(&device));
            if is_absent && value.to_lowercase().ends_with(".vmdk") {
                hardware.omit(format!("the detached disk {value:?}"));
            } else if key == "annotation" {
                hardware.notes = value.trim().replace("\r\n", "\n");
            } else if [
                "bios.bootorder",
                "checkpoint.vmstate",
                "cpuid.corespersocket",
                "vhv.enable",
            ]
            .contains(&key.as_str())
            {
                hardware.omit(format!("the setting {key}"));
            }
        }
    }

    fn nic(&self, device: &str) -> Result<Nic> {
        let first = |keys: &[&str]| {
            keys.iter()
                .map(|key| self.of(device, key))
                .find(|value| !value.is_empty())
        };
        let address = match self.of(device, "addresstype").to_lowercase().as_str() {
            "generated" | "vpx" => first(&["generatedaddress", "address"]),
            _ => first(&["address", "generatedaddress"]),
        };
        Ok(Nic {
            network: first(&[
                "networkname",
                "dvs.portgroupid",
                "pvnid",
                "vnet",
                "connectiontype",
            ])
            .unwrap_or("bridged")
            .to_owned(),
            address: mac(self.input, address.unwrap_or_default())?,
            model: Some(first(&["virtualdev"]).unwrap_or("vlance").to_lowercase()),
            vlan: None,
            disconnected: self.flag(device, "startconnected")? == Some(false),
        })
    }
}
