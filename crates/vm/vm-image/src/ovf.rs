//! Reads an OVF descriptor (DMTF DSP0243) with the extensions of VMware and VirtualBox.
//!
//! Namespaces differ between OVF versions and producers, so only local names count.

use roxmltree::{Document, Node};

use crate::error::Result;
use crate::input::Input;
use crate::limits;

const CPU: &str = "3";
const MEMORY: &str = "4";
const ETHERNET: &str = "10";
const DISK_DRIVE: &str = "17";
const LOGICAL_DISK: &str = "31";

/// The hardware that a descriptor specifies.
#[derive(Clone, Debug, Default)]
pub struct Hardware {
    /// Number of vCPUs.
    pub cpus: Option<u16>,
    /// Memory in MiB.
    pub memory: Option<u32>,
    /// Whether the firmware is UEFI.
    pub uefi: Option<bool>,
    /// Secure Boot is on.
    pub secure_boot: bool,
    /// The VM has a TPM.
    pub tpm: bool,
    /// The guest is Windows.
    pub windows: bool,
    /// NICs.
    pub nics: Vec<Nic>,
}

/// A NIC of a descriptor.
#[derive(Clone, Debug, Default)]
pub struct Nic {
    /// The name of its network.
    pub network: String,
    /// MAC address.
    pub address: Option<[u8; 6]>,
}

pub(crate) enum Disk {
    File { href: String, len: Option<u64> },
    Blank(u64),
}

fn elements<'a>(parent: Node<'a, 'a>, name: &'static str) -> impl Iterator<Item = Node<'a, 'a>> {
    parent
        .descendants()
        .filter(move |node| node.tag_name().name() == name)
}

/// An attribute, or "" without it.
fn attribute<'a>(node: Node<'a, 'a>, name: &str) -> &'a str {
    node.attributes()
        .find(|found| found.name() == name)
        .map_or("", |found| found.value().trim())
}

/// The text of a child element, or "" without it.
fn text<'a>(node: Node<'a, 'a>, name: &str) -> &'a str {
    let child = node
        .children()
        .find(|child| child.tag_name().name() == name);
    child.and_then(|child| child.text()).map_or("", str::trim)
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

/// Returns the hardware, and the disks in boot order.
pub(crate) fn read(input: &Input) -> Result<(Hardware, Vec<Disk>)> {
    let xml = input.text()?;
    if is_too_deep(&xml) {
        return Err(input.damaged("its XML elements are nested too deeply"));
    }
    let document = Document::parse(xml.trim().trim_end_matches('\0'));
    let document = document.map_err(|error| input.damaged(format!("invalid XML: {error}")))?;
    let root = document.root_element();
    let systems = Vec::from_iter(elements(root, "VirtualSystem"));
    let [system] = systems[..] else {
        let next_step = "export one VM at a time, or import only the disk files";
        return Err(input.refuse(format!("describes {} VMs", systems.len()), next_step));
    };
    let configuration = elements(root, "Configuration")
        .min_by_key(|one| !matches!(attribute(*one, "default"), "true" | "1"));
    let configuration = configuration.map(|one| attribute(one, "id"));
    let applies = |item: &Node<'_, '_>| {
        let only = attribute(*item, "configuration");
        (only.is_empty() || only.split_whitespace().any(|id| Some(id) == configuration))
            && !matches!(attribute(*item, "bound"), "min" | "max")
    };
    let section = elements(system, "VirtualHardwareSection").take(1);
    let items = section
        .flat_map(|section| section.children())
        .filter(applies)
        .collect();
    let descriptor = Descriptor {
        input,
        root,
        system,
        items,
    };
    Ok((descriptor.hardware()?, descriptor.disks()?))
}

impl<'a> Descriptor<'a> {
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
        let mut os = elements(self.system, "OperatingSystemSection")
            .flat_map(|os| {
                [
                    attribute(os, "osType"),
                    text(os, "OSType"),
                    text(os, "Description"),
                ]
            })
            .map(str::to_lowercase);
        Ok(Hardware {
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
            windows: os.any(|name| name.starts_with("win") || name.contains("windows")),
            nics: self.nics()?,
        })
    }

    fn nics(&self) -> Result<Vec<Nic>> {
        // VirtualBox has the addresses only in its own section.
        let mut adapters = elements(self.system, "Adapter")
            .filter(|adapter| attribute(*adapter, "enabled") == "true");
        let nic = |item| {
            let address = match (text(item, "Address"), adapters.next()) {
                ("", Some(adapter)) => attribute(adapter, "MACAddress"),
                (address, _) => address,
            };
            let digits = address.replace([':', '-'], "");
            let address = match (
                digits.len(),
                u64::from_str_radix(&digits, 16).map(u64::to_be_bytes),
            ) {
                (0, _) | (_, Ok([0, 0, 0, 0, 0, 0, 0, 0])) => None,
                (12, Ok([_, _, bytes @ ..])) => Some(bytes),
                _ => {
                    return Err(self
                        .input
                        .damaged(format!("invalid MAC address {address:?}")));
                }
            };
            Ok(Nic {
                network: text(item, "Connection").to_owned(),
                address,
            })
        };
        self.items(ETHERNET).map(nic).collect()
    }

    fn disks(&self) -> Result<Vec<Disk>> {
        let drives = self.items(DISK_DRIVE).chain(self.items(LOGICAL_DISK));
        let mut drives =
            Vec::from_iter(drives.filter(|item| !text(*item, "HostResource").is_empty()));
        let controllers = Vec::from_iter(drives.iter().map(|item| text(*item, "Parent")));
        let boot = elements(self.system, "BootOrderSection")
            .find(|order| attribute(*order, "type") == "disk");
        drives.sort_by_key(|item| {
            (
                boot.is_none_or(|order| {
                    attribute(order, "instanceId") != text(*item, "InstanceID")
                }),
                controllers
                    .iter()
                    .position(|parent| *parent == text(*item, "Parent")),
                text(*item, "AddressOnParent").parse::<u32>().ok(),
            )
        });
        drives
            .into_iter()
            .map(|item| self.disk(text(item, "HostResource")))
            .collect()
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
        if !matches!(attribute(file, "compression"), "" | "identity")
            || !attribute(file, "chunkSize").is_empty()
        {
            let next_step = "export the VM without `--compress` and `--chunkSize`, or unpack the disk files and import them";
            return Err(self
                .input
                .refuse(format!("stores {href} compressed or in chunks"), next_step));
        }
        Ok(Disk::File {
            href,
            len: attribute(file, "size").parse().ok(),
        })
    }
}
