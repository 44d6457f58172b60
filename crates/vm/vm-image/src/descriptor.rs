//! The hardware of a VM, from the file in which its hypervisor describes it.

mod hyperv;
mod ovf;
mod vmx;

use crate::error::{Error, Result};
use crate::files::Files;
use crate::input::Input;

/// The hardware that a descriptor specifies.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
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
    /// The hypervisor's names for the guest's operating system, in lowercase.
    pub os: String,
    /// The administrator's notes.
    pub notes: String,
    /// The BIOS UUID.
    pub uuid: Option<String>,
    /// The bus of each disk, if known: `ide`, `sata`, `scsi`, `nvme` or `virtio`.
    pub buses: Vec<&'static str>,
    /// The first disk is known to be the boot disk.
    pub is_ordered: bool,
    /// NICs, in the guest's order.
    pub nics: Vec<Nic>,
    /// A sentence for each thing that is not imported.
    pub dropped: Vec<String>,
}

/// A NIC of a descriptor.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Nic {
    /// The name of its network.
    pub network: String,
    /// MAC address.
    pub address: Option<[u8; 6]>,
    /// The hypervisor's name for the device, in lowercase.
    pub model: Option<String>,
    /// VLAN tag.
    pub vlan: Option<u16>,
    /// Its cable is unplugged.
    pub disconnected: bool,
}

impl Hardware {
    fn omit(&mut self, what: impl std::fmt::Display) {
        self.dropped.push(format!("{what} is not imported"));
    }
}

pub(crate) enum Disk {
    File { href: String, len: Option<u64> },
    Blank(u64),
}

/// One VM of a descriptor.
pub(crate) struct Described<'a> {
    pub(crate) input: &'a Input,
    pub(crate) name: String,
    /// An error matters only if the VM is selected.
    pub(crate) content: Result<(Hardware, Vec<Disk>)>,
}

pub(crate) fn is_descriptor(file: &Input) -> bool {
    file.ends_with(&[".ovf", ".vmx", ".vmtx"]) || hyperv::is_descriptor(file)
}

fn read(file: &Input) -> Result<Vec<Described<'_>>> {
    if file.ends_with(&[".ovf"]) {
        ovf::read(file)
    } else if file.ends_with(&[".json", ".txt"]) {
        hyperv::read(file)
    } else {
        vmx::read(file).map(|vm| vec![vm])
    }
}

/// The disk files that a file names, if it is a valid descriptor.
pub(crate) fn references(file: &Input) -> Vec<String> {
    let vms = if is_descriptor(file) {
        read(file).unwrap_or_default()
    } else {
        Vec::new()
    };
    let disks = vms
        .into_iter()
        .flat_map(|vm| vm.content)
        .flat_map(|(_, disks)| disks);
    let files = disks.filter_map(|disk| match disk {
        Disk::File { href, .. } => Some(href),
        Disk::Blank(_) => None,
    });
    files.collect()
}

/// The VM with this name or number, or the only one. `None` if there is no descriptor.
pub(crate) fn select<'a>(files: &'a Files, wanted: Option<&str>) -> Result<Option<Described<'a>>> {
    let (mut vms, descriptors) = (
        Vec::new(),
        Vec::from_iter(files.all.iter().filter(|file| is_descriptor(file))),
    );
    let has_named = descriptors.iter().any(|file| !file.optional);
    for file in descriptors
        .into_iter()
        .filter(|file| !has_named || !file.optional)
    {
        vms.extend(read(file)?);
    }
    let wanted = wanted.map(|name| user_text::trim(name).to_lowercase());
    let matches = |index: &usize| {
        wanted.as_ref().is_none_or(|wanted| {
            *wanted == vms[*index].name.to_lowercase() || *wanted == (index + 1).to_string()
        })
    };
    match Vec::from_iter((0..vms.len()).filter(matches))[..] {
        [] if wanted.is_none() => Ok(None),
        [index] => {
            let mut vm = vms.remove(index);
            if let Ok((hardware, _)) = &mut vm.content {
                vms.iter()
                    .for_each(|other| hardware.omit(format!("the other VM {:?}", other.name)));
            }
            Ok(Some(vm))
        }
        _ => {
            let names = vms
                .iter()
                .zip(1..)
                .map(|(vm, number)| format!("; {number}: {:?} in {}", vm.name, vm.input.name));
            Err(Error::new(
                format!(
                    "cannot choose a VM: the source describes {} VMs{}",
                    vms.len(),
                    String::from_iter(names)
                ),
                "import one at a time, and give its name or number with `--source-vm`",
            ))
        }
    }
}

/// A MAC address with any separators. `None` if it is not assigned yet.
fn mac(input: &Input, address: &str) -> Result<Option<[u8; 6]>> {
    let digits = address.replace([':', '-'], "");
    match (
        digits.len(),
        u64::from_str_radix(&digits, 16).map(u64::to_be_bytes),
    ) {
        (0, _) | (_, Ok([0, 0, 0, 0, 0, 0, 0, 0])) => Ok(None),
        (12, Ok([_, _, bytes @ ..])) => Ok(Some(bytes)),
        _ => Err(input.damaged(format!("invalid MAC address {address:?}"))),
    }
}

impl Hardware {
    /// Takes a UUID with any separators or braces. From VMware's hardware version 13 on, the guest reads the first
    /// three fields in the other byte order than the descriptor has.
    fn set_uuid(&mut self, text: &str, vmware_version: Option<u32>) {
        let mut digits = text.replace([' ', '-', '{', '}'], "").to_lowercase();
        if digits.len() == 32 && digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            if vmware_version >= Some(13) {
                digits = [3, 2, 1, 0, 5, 4, 7, 6]
                    .map(|byte: usize| &digits[2 * byte..][..2])
                    .concat()
                    + &digits[16..];
            }
            for index in [20, 16, 12, 8] {
                digits.insert(index, '-');
            }
            self.uuid = Some(digits);
        } else if !digits.is_empty() {
            self.omit(format!("the invalid BIOS UUID {text:?}"));
        }
    }
}
