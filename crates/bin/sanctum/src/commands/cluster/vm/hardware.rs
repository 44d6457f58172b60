//! The hardware options of `vm create` and `vm import`.

use api::machine::{Bus, Firmware, NewCard, NewVm, NicModel, Os};
use clap::{Args, ValueEnum};

use crate::size;

/// Default memory of a Windows guest, in MiB: the minimum of Windows 11.
const WINDOWS_MEMORY: u32 = 4096;

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
enum Preset {
    /// The default hardware
    Linux,
    /// Windows 10 and Windows Server: SATA, e1000e, a local-time clock, Hyper-V enlightenments and a VM generation ID
    Windows,
    /// The same, with UEFI, Secure Boot and a TPM
    Windows11,
}

#[derive(Args, Debug)]
#[command(next_help_heading = "Hardware")]
pub(super) struct Hardware {
    /// Pool for new disks (default: the only pool)
    #[arg(long)]
    pool: Option<String>,
    /// Hardware preset for the guest operating system
    #[arg(long, value_enum, ignore_case = true)]
    os: Option<Preset>,
    /// Boot with UEFI and Secure Boot
    #[arg(long)]
    secure_boot: bool,
    /// Boot with UEFI, and add a TPM 2.0; every node needs the swtpm package
    #[arg(long)]
    tpm: bool,
    /// Disk bus (default: virtio; sata for Windows)
    #[arg(long, value_enum)]
    bus: Option<Reach>,
    /// Devices to boot from first, such as cdrom,nic or disk1 (default: disks, then CD-ROM drives)
    #[arg(long, value_name = "DEVICES", value_parser = boot_order)]
    boot: Option<BootOrder>,
    /// Memory size, such as 4G (default: 2G; 4G for Windows)
    #[arg(long, value_name = "SIZE", value_parser = size::mebibytes)]
    memory: Option<u32>,
    /// Number of vCPUs (default: 2)
    #[arg(long = "cpus", alias = "processors", value_name = "COUNT")]
    processors: Option<u16>,
    /// Add a NIC on this bridge, optionally as BRIDGE=MAC,vlan=TAG,model=e1000e; the bridge must exist on every node; repeatable
    #[arg(long = "nic", alias = "bridge", value_name = "BRIDGE[=MAC]", value_parser = card)]
    cards: Vec<NewCard>,
    /// Boot with UEFI instead of BIOS; every node needs the ovmf package
    #[arg(long)]
    uefi: bool,
    /// Set the hardware clock to local time instead of UTC, as Windows expects
    #[arg(long)]
    local_time: bool,
    /// Omit the graphical console; the serial console is always available
    #[arg(long = "no-graphics", alias = "no-screen")]
    no_screen: bool,
    /// CPU model, such as EPYC-v4 (default: the best model that all nodes support)
    #[arg(long = "cpu-model", alias = "model")]
    model: Option<String>,
    /// Versioned QEMU machine type, such as pc-q35-7.2 (default: the newest type that all nodes support)
    #[arg(long = "machine-type", alias = "kind", value_name = "TYPE")]
    kind: Option<String>,
}

/// How a guest reaches its disks.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum Reach {
    /// Fastest; Windows needs the virtio drivers
    Virtio,
    /// Needs no extra drivers
    Sata,
    /// For old guests; at most 4 drives, including CD-ROM drives
    Ide,
}

impl From<Reach> for Bus {
    fn from(reach: Reach) -> Self {
        match reach {
            Reach::Virtio => Self::Virtio,
            Reach::Sata => Self::Sata,
            Reach::Ide => Self::Ide,
        }
    }
}

impl Hardware {
    /// Applies the options that were given.
    pub(super) fn apply(&self, new: &mut NewVm) {
        new.pool = self.pool.clone().or_else(|| new.pool.take());
        new.os = self
            .os
            .map(|os| match os {
                Preset::Linux => Os::Linux,
                Preset::Windows => Os::Windows,
                Preset::Windows11 => Os::Windows11,
            })
            .or(new.os);
        new.virtio_drivers |= self.bus == Some(Reach::Virtio);
        new.secure_boot |= self.secure_boot;
        new.tpm |= self.tpm;

        let machine = &mut new.machine;
        if self.os.is_some_and(|os| os != Preset::Linux) {
            machine.memory = machine.memory.max(WINDOWS_MEMORY);
        }
        machine.memory = self.memory.unwrap_or(machine.memory);
        machine.processors = self.processors.unwrap_or(machine.processors);
        machine.bus = self.bus.map_or(machine.bus, Bus::from);
        if let Some(BootOrder(order)) = &self.boot {
            machine.boot.clone_from(order);
        }
        if !self.cards.is_empty() {
            machine.cards.clone_from(&self.cards);
        }
        if self.uefi {
            machine.firmware = Firmware::Uefi;
        }
        machine.screen &= !self.no_screen;
        machine.local_time |= self.local_time;
        machine.model = self.model.clone().or_else(|| machine.model.take());
        machine.kind = self.kind.clone().or_else(|| machine.kind.take());
    }
}

#[derive(Clone, Debug)]
pub(super) struct BootOrder(pub(super) Vec<String>);

/// Parses a list such as `CD-ROM, net`. The service checks the devices.
pub(super) fn boot_order(text: &str) -> Result<BootOrder, String> {
    let text = text
        .to_lowercase()
        .replace(['-', ' '], "")
        .replace("network", "nic")
        .replace("net", "nic");
    match text.as_str() {
        "" => Err("list devices such as cdrom,disk, or use `default`".to_owned()),
        "default" => Ok(BootOrder(Vec::new())),
        _ => Ok(BootOrder(
            text.split([',', ';']).map(str::to_owned).collect(),
        )),
    }
}

/// Parses `BRIDGE[=MAC][,vlan=TAG][,model=MODEL][,disconnected]`.
pub(super) fn card(text: &str) -> Result<NewCard, String> {
    let mut parts = text.split(',').map(user_text::trim);
    let first = parts.next().unwrap_or_default();
    let (bridge, address) = match first.split_once('=') {
        Some((bridge, address)) => (bridge, Some(mac(address)?)),
        None => (first, None),
    };
    let mut card = NewCard {
        bridge: bridge.to_owned(),
        address,
        model: None,
        vlan: None,
        disconnected: false,
    };
    for part in parts {
        match part.to_lowercase().split_once('=') {
            Some(("vlan", tag)) => {
                card.vlan = Some(
                    tag.parse()
                        .map_err(|_| format!("invalid VLAN tag {tag:?}: use 1 to 4094"))?,
                )
            }
            Some(("model", "virtio")) => card.model = Some(NicModel::Virtio),
            Some(("model", "e1000e")) => card.model = Some(NicModel::E1000e),
            Some(("model", "e1000")) => card.model = Some(NicModel::E1000),
            Some(("model", "vmxnet3")) => card.model = Some(NicModel::Vmxnet3),
            None if part.eq_ignore_ascii_case("disconnected") => card.disconnected = true,
            _ => {
                return Err(format!(
                    "unknown NIC option {part:?}: use vlan=TAG, disconnected, or model= with virtio, e1000e, e1000 or vmxnet3"
                ));
            }
        }
    }
    Ok(card)
}

/// Parses a MAC address, also with hyphens or without separators, as Windows prints it.
fn mac(text: &str) -> Result<api::machine::Mac, String> {
    let digits = Vec::from_iter(text.chars().filter(|c| !":-".contains(*c)));
    let pairs = Vec::from_iter(digits.chunks(2).map(String::from_iter));
    pairs.join(":").parse().or_else(|_| text.parse())
}
