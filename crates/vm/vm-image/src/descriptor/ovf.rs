//! Reads an OVF descriptor (DMTF DSP0243) with the extensions of VMware and VirtualBox.
//!
//! Namespaces differ between OVF versions and producers, so only local names count, in any letter case.

use roxmltree::{Document, Node};

use super::{Described, Disk, Hardware, Nic, mac};
use crate::error::Result;
use crate::input::Input;
use crate::limits;

const CPU: &str = "3";
const MEMORY: &str = "4";
const ETHERNET: &str = "10";
const DISK_DRIVE: &str = "17";
const LOGICAL_DISK: &str = "31";

const IDE: &str = "5";
const OTHER_CONTROLLER: &str = "20";
const OPTICAL: [&str; 2] = ["15", "16"];
/// Kinds that are imported or replaced. 6 is a SCSI controller, and 24 a graphics adapter.
const REPLACED: [&str; 9] = [
    CPU,
    MEMORY,
    ETHERNET,
    DISK_DRIVE,
    LOGICAL_DISK,
    IDE,
    OTHER_CONTROLLER,
    "6",
    "24",
];

fn is_false(text: &str) -> bool {
    text.eq_ignore_ascii_case("false") || text == "0"
}

fn elements<'a>(parent: Node<'a, 'a>, name: &'static str) -> impl Iterator<Item = Node<'a, 'a>> {
    parent
        .descendants()
        .filter(move |node| node.tag_name().name().eq_ignore_ascii_case(name))
}

/// An attribute, or "" without it.
fn attribute<'a>(node: Node<'a, 'a>, name: &str) -> &'a str {
    node.attributes()
        .find(|found| found.name().eq_ignore_ascii_case(name))
        .map_or("", |found| found.value().trim())
}

/// The text of a child element, or "" without it.
fn text<'a>(node: Node<'a, 'a>, name: &str) -> &'a str {
    let child = node
        .children()
        .find(|child| child.tag_name().name().eq_ignore_ascii_case(name));
    child.and_then(|child| child.text()).map_or("", str::trim)
}

/// The name of a device in messages.
fn label<'a>(item: Node<'a, 'a>) -> &'a str {
    let names = [
        "ElementName",
        "Caption",
        "Description",
        "ResourceSubType",
        "ResourceType",
    ]
    .map(|name| text(item, name));
    names
        .into_iter()
        .find(|name| !name.is_empty())
        .unwrap_or_default()
}

fn position(item: Node<'_, '_>) -> Option<u32> {
    text(item, "AddressOnParent").parse().ok()
}

/// The bytes of a quantity in units such as `byte * 2^20` or `MegaBytes`.
fn bytes(quantity: &str, units: &str, default_unit: u64) -> Option<u64> {
    let unit = match units.to_lowercase().replace(' ', "").trim_end_matches('s') {
        "" => default_unit,
        "byte" => 1,
        "kilobyte" | "kb" => 1 << 10,
        "megabyte" | "mb" => 1 << 20,
        "gigabyte" | "gb" => 1 << 30,
        other => {
            let factor = other.strip_prefix("byte*")?;
            let (base, exponent) = factor.split_once('^').unwrap_or((factor, "1"));
            base.parse::<u64>()
                .ok()?
                .checked_pow(exponent.parse().ok()?)?
        }
    };
    quantity.parse::<u64>().ok()?.checked_mul(unit)
}

/// Whether elements nest too deeply for the parser, which recurses.
fn is_too_deep(xml: &str) -> bool {
    let (mut depth, mut rest) = (0_usize, xml);
    while let Some((_, tag)) = rest.split_once('<') {
        rest = tag;
        let skipped = [("!--", "-->"), ("![CDATA[", "]]>"), ("?", "?>")];
        if let Some((body, end)) = skipped
            .iter()
            .find_map(|(start, end)| Some((tag.strip_prefix(start)?, end)))
        {
            rest = body.split_once(end).map_or("", |(_, after)| after);
        } else if tag.starts_with('/') {
            depth = depth.saturating_sub(1);
        } else {
            let mut quote = None;
            let end = tag.find(|c| {
                match (quote, c) {
                    (None, '"' | '\'') => quote = Some(c),
                    (Some(open), _) if open == c => quote = None,
                    _ => {}
                }
                c == '<' || (quote.is_none() && c == '>')
            });
            depth += usize::from(!end.is_some_and(|end| tag[..end].ends_with('/')));
        }
        if depth > limits::XML_DEPTH_MAX {
            return true;
        }
    }
    false
}

struct Descriptor<'a> {
    input: &'a Input,
    root: Node<'a, 'a>,
    system: Node<'a, 'a>,
    /// The devices of the default configuration.
    items: Vec<Node<'a, 'a>>,
}

/// Returns the VMs, each with its disks in boot order.
pub(super) fn read(input: &Input) -> Result<Vec<Described<'_>>> {
    let xml = input.text()?;
    if is_too_deep(&xml) {
        return Err(input.damaged("its XML elements are nested too deeply"));
    }
    let document = Document::parse(xml.trim());
    let document = document.map_err(|error| input.damaged(format!("invalid XML: {error}")))?;
    let root = document.root_element();
    let systems = Vec::from_iter(elements(root, "VirtualSystem"));
    if !(1..=limits::FILES_MAX).contains(&systems.len()) {
        return Err(input.refuse(
            format!("describes {} VMs", systems.len()),
            "export the VM in OVF 1.0 or later, or import only the disk files",
        ));
    }
    let configuration = elements(root, "Configuration")
        .min_by_key(|one| !matches!(attribute(*one, "default"), "true" | "1"));
    let configuration = configuration.map(|one| attribute(one, "id"));
    let applies = |item: &Node<'_, '_>| {
        let only = attribute(*item, "configuration");
        (only.is_empty() || only.split_whitespace().any(|id| Some(id) == configuration))
            && !matches!(attribute(*item, "bound"), "min" | "max")
    };
    let vms = systems.into_iter().map(|system| {
        let section = elements(system, "VirtualHardwareSection").take(1);
        let items = section
            .flat_map(|section| section.children())
            .filter(applies)
            .collect();
        let name = Some(text(system, "Name")).filter(|name| !name.is_empty());
        Described {
            input,
            name: name.unwrap_or_else(|| attribute(system, "id")).to_owned(),
            content: Descriptor {
                input,
                root,
                system,
                items,
            }
            .content(),
        }
    });
    Ok(vms.collect())
}

impl<'a> Descriptor<'a> {
    fn content(&self) -> Result<(Hardware, Vec<Disk>)> {
        let mut hardware = self.hardware()?;
        let disks = self.disks(&mut hardware)?;
        self.list_dropped(&mut hardware);
        let notes = elements(self.system, "Annotation")
            .filter_map(|node| node.text())
            .map(str::trim);
        hardware.notes = Vec::from_iter(notes).join("\n");
        Ok((hardware, disks))
    }

    fn list_dropped(&self, hardware: &mut Hardware) {
        let devices = self
            .items
            .iter()
            .copied()
            .filter(|item| !text(*item, "ResourceType").is_empty());
        for item in devices.take(limits::FILES_MAX) {
            let kind = text(item, "ResourceType");
            if OPTICAL.contains(&kind) {
                if !text(item, "HostResource").is_empty() {
                    hardware.omit(format!("the disc in {:?}", label(item)));
                }
            } else if !REPLACED.contains(&kind)
                && !["vmware.vtpm", "vmware.vmci"].contains(&text(item, "ResourceSubType"))
            {
                hardware.omit(format!("device {:?}", label(item)));
            }
        }
        let attached = Vec::from_iter(
            elements(self.root, "HostResource")
                .filter_map(|node| node.text()?.trim().rsplit('/').next()),
        );
        for disk in elements(self.root, "Disk").take(limits::FILES_MAX) {
            if !["diskId", "fileRef"]
                .iter()
                .any(|key| attached.contains(&attribute(disk, key)))
            {
                hardware.omit(format!("the detached disk {:?}", attribute(disk, "diskId")));
            }
        }
        for (element, what) in [
            (
                "Property",
                "the list of OVF properties, with which an appliance configures itself,",
            ),
            ("Configuration", "the choice of other deployment sizes"),
        ] {
            if elements(self.root, element).next().is_some() {
                hardware.omit(what);
            }
        }
    }

    fn items(&self, kind: &'static str) -> impl Iterator<Item = Node<'a, 'a>> {
        let all = self.items.iter().copied();
        all.filter(move |item| text(*item, "ResourceType") == kind)
            .take(limits::FILES_MAX)
    }

    /// The quantity of the last item of a kind, which overrides earlier ones.
    fn quantity<T>(
        &self,
        kind: &'static str,
        what: &str,
        parse: fn(&str, &str) -> Option<T>,
    ) -> Result<Option<T>> {
        let read = |item| {
            let (quantity, units) = (text(item, "VirtualQuantity"), text(item, "AllocationUnits"));
            parse(quantity, units).ok_or_else(|| {
                self.input
                    .damaged(format!("invalid {what} {quantity:?} ({units})"))
            })
        };
        self.items(kind).last().map(read).transpose()
    }

    fn hardware(&self) -> Result<Hardware> {
        let vmware = |key: &str| {
            let setting = self
                .system
                .descendants()
                .find(|node| attribute(*node, "key").eq_ignore_ascii_case(key));
            setting.map(|setting| attribute(setting, "value").to_lowercase())
        };
        let virtualbox = |name| {
            elements(self.system, name)
                .next()
                .map(|node| attribute(node, "type").to_lowercase())
        };
        let firmware = vmware("firmware").or_else(|| virtualbox("Firmware"));
        let uefi = firmware.map(|firmware| firmware.contains("efi"));
        let secure_boot = vmware("bootOptions.efiSecureBootEnabled")
            .or_else(|| vmware("uefi.secureBoot.enabled"));
        let os = elements(self.system, "OperatingSystemSection")
            .flat_map(|os| {
                [
                    attribute(os, "osType"),
                    text(os, "OSType"),
                    text(os, "Description"),
                ]
            })
            .filter(|name| !name.is_empty());
        let mut hardware = Hardware {
            cpus: self.quantity(CPU, "number of CPUs", |count, _| count.parse().ok())?,
            memory: self.quantity(MEMORY, "memory size", |size, units| {
                bytes(size, units, 1 << 20)?
                    .div_ceil(1 << 20)
                    .try_into()
                    .ok()
            })?,
            uefi,
            secure_boot: uefi == Some(true) && secure_boot.is_some_and(|value| value == "true"),
            tpm: self
                .items
                .iter()
                .any(|item| text(*item, "ResourceSubType") == "vmware.vtpm")
                || virtualbox("TrustedPlatformModule").is_some_and(|kind| kind != "none"),
            os: Vec::from_iter(os).join(" ").to_lowercase(),
            nics: self.nics()?,
            is_ordered: true,
            ..Hardware::default()
        };
        let machine = elements(self.system, "Hardware").chain(elements(self.system, "Machine"));
        let machine = machine
            .map(|node| attribute(node, "uuid").to_owned())
            .find(|uuid| !uuid.is_empty());
        let version = elements(self.system, "VirtualSystemType").find_map(|node| {
            node.text()?
                .trim()
                .strip_prefix("vmx-")?
                .get(..2)?
                .parse()
                .ok()
        });
        let uuid = vmware("uuid.bios").or_else(|| vmware("uuid")).or(machine);
        hardware.set_uuid(&uuid.unwrap_or_default(), version);
        Ok(hardware)
    }

    fn nics(&self) -> Result<Vec<Nic>> {
        // VirtualBox has the addresses only in its own section.
        let mut adapters = elements(self.system, "Adapter")
            .filter(|adapter| attribute(*adapter, "enabled") == "true");
        let nic = |item| {
            let adapter = adapters.next();
            let address = match (text(item, "Address"), adapter) {
                ("", Some(adapter)) => attribute(adapter, "MACAddress"),
                (address, _) => address,
            };
            // For VirtualBox, the connection is only a mode such as "Bridged".
            let named = adapter.and_then(|adapter| {
                adapter
                    .children()
                    .map(|mode| attribute(mode, "name"))
                    .find(|name| !name.is_empty())
            });
            Ok(Nic {
                network: named.unwrap_or_else(|| text(item, "Connection")).to_owned(),
                address: mac(self.input, address)?,
                model: Some(text(item, "ResourceSubType").to_lowercase())
                    .filter(|model| !model.is_empty()),
                vlan: None,
                disconnected: is_false(text(item, "AutomaticAllocation"))
                    || adapter.is_some_and(|adapter| is_false(attribute(adapter, "cable"))),
            })
        };
        let mut items = Vec::from_iter(self.items(ETHERNET));
        if items.iter().all(|item| position(*item).is_some()) {
            items.sort_by_key(|item| position(*item));
        }
        items.into_iter().map(nic).collect()
    }

    /// The bus and the bus number of a drive's controller.
    fn controller(&self, drive: Node<'a, 'a>) -> Option<(&'static str, Option<u32>)> {
        let parent = Some(text(drive, "Parent")).filter(|id| !id.is_empty())?;
        let item = *self
            .items
            .iter()
            .find(|item| text(**item, "InstanceID") == parent)?;
        let model = text(item, "ResourceSubType").to_lowercase();
        let bus = ["virtio", "nvme"]
            .into_iter()
            .find(|bus| model.contains(bus));
        let bus = bus.unwrap_or_else(|| match text(item, "ResourceType") {
            IDE => "ide",
            OTHER_CONTROLLER if !model.contains("sas") => "sata",
            _ => "scsi",
        });
        Some((bus, text(item, "Address").parse().ok()))
    }

    fn disks(&self, hardware: &mut Hardware) -> Result<Vec<Disk>> {
        let mut drives = Vec::from_iter(self.items(DISK_DRIVE).chain(self.items(LOGICAL_DISK)));
        let controllers = Vec::from_iter(drives.iter().map(|item| text(*item, "Parent")));
        let buses = Vec::from_iter(drives.iter().map(|item| self.controller(*item).unzip().0));
        let boot = elements(self.system, "BootOrderSection")
            .find(|order| attribute(*order, "type") == "disk");
        drives.sort_by_cached_key(|item| {
            let (bus, number) = self.controller(*item).unzip();
            (
                boot.is_none_or(|order| {
                    attribute(order, "instanceId") != text(*item, "InstanceID")
                }),
                buses.iter().position(|known| *known == bus),
                number,
                controllers
                    .iter()
                    .position(|parent| *parent == text(*item, "Parent")),
                position(*item),
            )
        });
        hardware.buses = drives
            .iter()
            .map_while(|item| Some(self.controller(*item)?.0))
            .collect();
        let mut disks = Vec::new();
        for item in drives {
            // vCloud Director gives the size of a blank disk in an attribute.
            let capacity = elements(item, "HostResource")
                .find_map(|node| bytes(attribute(node, "capacity"), "", 1 << 20));
            let size = capacity.or_else(|| {
                bytes(
                    text(item, "VirtualQuantity"),
                    text(item, "AllocationUnits"),
                    1,
                )
            });
            match (
                text(item, "HostResource"),
                size.filter(|size| *size >= 1 << 20),
            ) {
                ("", Some(size)) => disks.push(Disk::Blank(size)),
                ("", None) => hardware.omit(format!(
                    "drive {:?}, which has neither a file nor a size,",
                    label(item)
                )),
                (reference, _) => disks.push(self.disk(reference)?),
            }
        }
        Ok(disks)
    }

    /// Resolves a reference such as `ovf:/disk/vmdisk1`.
    fn disk(&self, reference: &'a str) -> Result<Disk> {
        let find = |element, key, id: &str| {
            let found = elements(self.root, element).find(|node| attribute(*node, key) == id);
            found.ok_or_else(|| self.input.damaged(format!("it does not define {id:?}")))
        };
        let mut id = reference.rsplit('/').next().unwrap_or_default();
        if !reference.contains("/file/") {
            let disk = find("Disk", "diskId", id)?;
            if !attribute(disk, "parentRef").is_empty() {
                return Err(self.input.refuse(
                    "has a differencing disk",
                    "export the VM without delta disks",
                ));
            }
            id = attribute(disk, "fileRef");
            if id.is_empty() {
                let mut capacity = attribute(disk, "capacity");
                if let Some(key) = capacity.strip_prefix("${") {
                    capacity =
                        attribute(find("Property", "key", key.trim_end_matches('}'))?, "value");
                }
                let size = bytes(capacity, attribute(disk, "capacityAllocationUnits"), 1);
                return size.map(Disk::Blank).ok_or_else(|| {
                    self.input
                        .damaged(format!("invalid disk capacity {capacity:?}"))
                });
            }
        }
        let file = find("File", "id", id)?;
        let href = attribute(file, "href").to_owned();

        Ok(Disk::File {
            href,
            len: attribute(file, "size").parse().ok(),
        })
    }
}
