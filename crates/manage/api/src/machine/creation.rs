//! Requests that create VMs with disks from a pool.

use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Bus, Firmware, MEMORY, NewMachine, PROCESSORS};
use crate::Secret;
use crate::cluster::RoleText;

/// A VM to create together with its disks. A UEFI VM also gets an EFI disk.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewVm {
    /// Name, hardware, existing disks and placement.
    pub machine: NewMachine,
    /// Pool for the new disks. Default: the only pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
    /// Sizes in bytes of empty disks to create. They follow the existing disks.
    #[serde(default)]
    pub new_disks: Vec<u64>,
    /// Hardware preset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub os: Option<Os>,
    /// The Windows guest has virtio drivers, so the preset does not select SATA and `e1000e`.
    #[serde(default)]
    pub virtio_drivers: bool,
    /// Use UEFI with Secure Boot.
    #[serde(default)]
    pub secure_boot: bool,
    /// Use UEFI, and add a TPM 2.0.
    #[serde(default)]
    pub tpm: bool,
    /// Configuration for the guest's cloud-init.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cloud_init: Option<CloudInit>,
}

impl NewVm {
    /// A VM with default hardware and no disks.
    #[must_use]
    pub fn named(name: String) -> Self {
        let machine = NewMachine {
            name,
            processors: PROCESSORS,
            memory: MEMORY,
            disks: Vec::new(),
            boot: Vec::new(),
            bios_uuid: None,
            bus: Bus::Virtio,
            optical: Vec::new(),
            cards: Vec::new(),
            firmware: Firmware::Bios,
            variables: None,
            memory_on: None,
            screen: true,
            local_time: false,
            model: None,
            kind: None,
            role: RoleText::default(),
            offline: false,
        };
        Self {
            machine,
            pool: None,
            new_disks: Vec::new(),
            os: None,
            virtio_drivers: false,
            secure_boot: false,
            tpm: false,
            cloud_init: None,
        }
    }
}

/// Hardware preset for a guest operating system.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Os {
    /// The default hardware.
    Linux,
    /// SATA, `e1000e`, a local-time clock, Hyper-V enlightenments and a VM generation ID.
    Windows,
    /// `windows` with UEFI, Secure Boot and a TPM 2.0.
    Windows11,
}

/// The largest `user_data` or `network_config`, in bytes.
pub const CLOUD_INIT_BYTES_MAX: usize = 64 << 10;

/// Configuration for cloud-init, which the guest reads from a NoCloud disk.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct CloudInit {
    /// Host name. Default: the VM's name.
    pub hostname: Option<String>,
    /// SSH public keys for the image's default user.
    pub ssh_keys: Vec<String>,
    /// Static address of the first NIC, such as `10.0.1.50/24`. Default: DHCP.
    pub address: Option<String>,
    /// Default gateway for `address`.
    pub gateway: Option<IpAddr>,
    /// DNS servers for `address`.
    pub dns: Vec<IpAddr>,
    /// User data, such as a `#cloud-config` document.
    pub user_data: Option<Secret>,
    /// Network configuration, instead of `address`.
    pub network_config: Option<String>,
}

/// A clone to create from a template or a VM.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewVmClone {
    /// Name of the clone.
    pub name: String,
    /// Number of vCPUs. Default: as the source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub processors: Option<u16>,
    /// Memory in MiB. Default: as the source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<u32>,
    /// Size of the first disk in bytes; at least that of the source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_size: Option<u64>,
    /// Leave the cables of all NICs unplugged.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disconnected: bool,
    /// Start the clone.
    #[serde(default)]
    pub start: bool,
    /// Configuration for cloud-init. Default: only a host name, if the source has a cloud-init disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cloud_init: Option<CloudInit>,
}

/// Whether a VM is a template.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct VmTemplate {
    /// A template can be cloned, but not started.
    pub template: bool,
}
