//! `/host/network`, `/host/mounts` and `/host/doctor`: what the host agent does as root.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Secret;

/// The network configuration of a host.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct HostNetwork {
    /// The system that configures the interfaces.
    pub manager: NetworkManager,
    /// The interfaces, without loopback and those of VMs.
    pub links: Vec<Link>,
    /// The change that is undone unless it is confirmed.
    pub pending: Option<PendingChange>,
    /// Why the last change was undone.
    pub undone: Option<String>,
}

/// A system that configures network interfaces. Sanctum changes the first two, and gives the commands for the others.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub enum NetworkManager {
    /// `/etc/network/interfaces`.
    #[serde(rename = "ifupdown")]
    Ifupdown,
    /// `/etc/systemd/network`.
    #[serde(rename = "systemd-networkd")]
    Networkd,
    /// `/etc/netplan`.
    #[serde(rename = "netplan")]
    Netplan,
    /// `nmcli`.
    #[serde(rename = "NetworkManager")]
    Nmcli,
    /// Any other.
    #[serde(rename = "unknown")]
    Unknown,
}

/// A network interface.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Link {
    /// Interface name.
    pub name: String,
    /// `ethernet`, `bridge`, `bond`, `vlan`, or another type of the kernel.
    pub kind: String,
    /// Whether it is enabled and has a carrier.
    pub up: bool,
    /// MTU in bytes.
    pub mtu: u32,
    /// Hardware address.
    pub mac: String,
    /// The bridge or bond that it belongs to.
    pub master: Option<String>,
    /// The interface that carries this VLAN.
    pub parent: Option<String>,
    /// Its addresses with their prefix length, without those of cluster roles and IPv6 autoconfiguration.
    pub addresses: Vec<String>,
    /// Whether it has an IPv6 address from autoconfiguration or DHCPv6.
    pub autoconfigured: bool,
    /// Whether Sanctum created it, and can therefore remove it.
    pub removable: bool,
}

/// A network change that awaits its confirmation.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct PendingChange {
    /// Identifies the change in its confirmation.
    pub id: u64,
    /// The change, such as "create bridge br0 on eno1".
    pub what: String,
    /// Seconds until it is undone.
    pub seconds: u64,
}

/// A change of a host's interfaces.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(tag = "action", rename_all = "kebab-case", deny_unknown_fields)]
pub enum LinkChange {
    /// Creates a bridge, which takes over the addresses of its port.
    Bridge {
        /// Name of the bridge.
        name: String,
        /// The NIC, bond or VLAN that connects it.
        port: String,
    },
    /// Creates a bond, which takes over the addresses of a member.
    Bond {
        /// Name of the bond.
        name: String,
        /// The NICs. Without LACP, the first is active at the start.
        members: Vec<String>,
        /// Use LACP (802.3ad), which the switch must match, instead of active-backup.
        #[serde(default)]
        lacp: bool,
    },
    /// Creates a VLAN interface.
    Vlan {
        /// Name of the new interface.
        name: String,
        /// The interface that carries it.
        parent: String,
        /// VLAN ID, from 1 to 4094.
        id: u16,
    },
    /// Sets the MTU of an interface and of its ports or members.
    Mtu {
        /// Interface name.
        name: String,
        /// MTU in bytes, from 1280 to 9216.
        mtu: u32,
    },
    /// Gives a static address to an interface that has none.
    Address {
        /// Interface name.
        name: String,
        /// Address with its prefix length, such as `10.0.2.11/24`.
        address: String,
    },
    /// Removes a bridge, bond or VLAN that Sanctum created. The first port of a bridge or bond gets its addresses.
    Remove {
        /// Interface name.
        name: String,
    },
}

impl std::fmt::Display for LinkChange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Bridge { name, port } => write!(f, "create bridge {name} on {port}"),
            Self::Bond { name, members, .. } => {
                write!(f, "create bond {name} of {}", members.join(" and "))
            }
            Self::Vlan { name, parent, id } => write!(f, "create {name} for VLAN {id} on {parent}"),
            Self::Mtu { name, mtu } => write!(f, "set the MTU of {name} to {mtu}"),
            Self::Address { name, address } => write!(f, "give {name} the address {address}"),
            Self::Remove { name } => write!(f, "remove {name}"),
        }
    }
}

/// The disks and shares that Sanctum mounts for the SAN, and the disks that it could format.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct HostMounts {
    /// Sanctum's entries in `/etc/fstab`.
    pub mounts: Vec<HostMount>,
    /// Local disks that are not in use.
    pub disks: Vec<SpareDisk>,
}

/// A disk or share that is mounted for the SAN.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct HostMount {
    /// Its name.
    pub name: String,
    /// The mount point.
    pub path: PathBuf,
    /// The share, or the UUID of the file system.
    pub source: String,
    /// File system type.
    pub file_system: String,
    /// Whether it is mounted now.
    pub mounted: bool,
}

/// A local disk that is not in use.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct SpareDisk {
    /// Kernel name, such as `sdb`.
    pub name: String,
    /// Size in bytes.
    pub size: u64,
    /// Vendor and model.
    pub model: String,
    /// Its serial number, or its name if it has none.
    pub serial: String,
    /// The partitions or signatures on it. Null if there are none.
    pub contents: Option<String>,
    /// Whether Sanctum has formatted it. It is then mounted with its data, unless `destroy_data` is given.
    pub reusable: bool,
}

/// A disk to format, or a share, to mount for the SAN at `/srv/sanctum/NAME`.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewMount {
    /// Name of the mount point: letters, digits, `-` and `_`.
    pub name: String,
    /// What to mount.
    pub source: MountSource,
}

/// The directory of the mount points.
pub const MOUNTS: &str = "/srv/sanctum";

/// A disk or a share.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum MountSource {
    /// A local disk. It is formatted, unless Sanctum has done that before.
    Disk(LocalDisk),
    /// An SMB or NFS share.
    Share(NetworkShare),
}

/// A local disk to mount.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct LocalDisk {
    /// Its name, path or serial number.
    pub disk: String,
    /// Its serial number. Required if the disk has data, which is then destroyed.
    #[serde(default)]
    pub destroy_data: Option<String>,
}

/// An SMB or NFS share.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NetworkShare {
    /// `//HOST/SHARE` for SMB, or `HOST:/PATH` for NFS.
    pub address: String,
    /// SMB user, as `NAME` or `DOMAIN\NAME`. Default: guest.
    #[serde(default)]
    pub user: Option<String>,
    /// Password of the SMB user.
    #[serde(default)]
    pub password: Option<Secret>,
}

/// A run of `sanctum doctor` for the role of the service.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct RunDoctor {
    /// Apply the automatic fixes, instead of only listing them.
    pub fix: bool,
}
