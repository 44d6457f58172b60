//! What was seen on a host: data only, each piece with how it was obtained.
//!
//! What could not be learned is a fact, too: it says why, and the rules that need it answer "not
//! run" instead of guessing.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// A piece of knowledge, or why there is none.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Fact<T> {
    /// Where it comes from: a file, a command, a probe.
    pub how: String,
    /// The value, or why it could not be learned.
    #[serde(flatten)]
    pub known: Known<T>,
}

/// The value, or why it could not be learned.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Known<T> {
    /// It is this.
    Value(T),
    /// It could not be learned: why.
    Unknown(String),
}

impl<T> Fact<T> {
    /// Something that was seen.
    pub fn seen(how: impl Into<String>, value: T) -> Self {
        Self {
            how: how.into(),
            known: Known::Value(value),
        }
    }

    /// Something that could not be learned.
    pub fn unknown(how: impl Into<String>, why: impl Into<String>) -> Self {
        Self {
            how: how.into(),
            known: Known::Unknown(why.into()),
        }
    }

    /// From what a collector's step came to.
    pub fn from(how: impl Into<String>, result: Result<T, String>) -> Self {
        let known = match result {
            Ok(value) => Known::Value(value),
            Err(why) => Known::Unknown(why),
        };
        Self {
            how: how.into(),
            known,
        }
    }

    /// The value, where it is known.
    pub const fn get(&self) -> Option<&T> {
        match &self.known {
            Known::Value(value) => Some(value),
            Known::Unknown(_) => None,
        }
    }
}

/// Everything seen on one host.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Facts {
    /// Its name.
    pub host: String,
    /// The kernel.
    pub kernel: Kernel,
    /// Limits of this process, which a service started from here would inherit.
    pub limits: Limits,
    /// Processor.
    pub cpu: Fact<Cpu>,
    /// Memory.
    pub memory: Fact<Memory>,
    /// The data directory's disk.
    pub storage: Storage,
    /// Interfaces with their addresses.
    pub interfaces: Fact<Vec<Interface>>,
    /// Own addresses that somebody else answers for, too.
    pub doubled: Fact<Vec<IpAddr>>,
    /// Settings below `/proc/sys`, by their name with dots.
    pub settings: BTreeMap<String, Fact<String>>,
    /// The clock.
    pub clock: Fact<Clock>,
    /// Name resolution.
    pub names: Names,
    /// Ports the host is to listen at.
    pub ports: Vec<Port>,
    /// The SMB port. Collected only for the branch role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub smb_port: Option<Port>,
    /// Access to Ceph. The caller adds it on a gateway, because the test needs the host's settings and secrets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ceph: Option<Fact<CephAccess>>,
    /// Firewalls.
    pub firewall: Firewall,
    /// Programs by name.
    pub tools: BTreeMap<String, Fact<Tool>>,
    /// The program that installs others here: `apt`, `dnf` or `zypper`.
    pub installer: Fact<String>,
    /// Services that have a say in disks and run: `iscsid`, `multipathd`.
    pub daemons: Fact<BTreeSet<String>>,
    /// Hosts that were tried.
    pub peers: Vec<Peer>,
}

/// The kernel.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Kernel {
    /// As `uname -r` says.
    pub release: Fact<String>,
    /// Processor architecture.
    pub machine: String,
    /// Whether io_uring works; if not, the likely cause.
    pub io_uring: Fact<Uring>,
    /// Features by name: `fuse`, `loop`, `tun`, `iscsi_tcp`, `ublk_drv`.
    pub features: BTreeMap<String, Fact<Feature>>,
    /// The virtual machine device.
    pub kvm: Fact<Kvm>,
}

/// Whether io_uring works.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Uring {
    /// It runs the operations that are needed.
    pub works: bool,
    /// The likely cause where it does not.
    pub why_not: Option<String>,
}

/// A feature of the kernel.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Feature {
    /// Usable now.
    Present,
    /// A module that can be loaded.
    Loadable,
    /// Not in this kernel.
    Absent,
}

/// Hardware virtualization.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Kvm {
    /// `/dev/kvm` is there.
    pub device: bool,
    /// It can be opened, or why not.
    pub opens: Result<(), String>,
}

/// Limits of processes.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Limits {
    /// Open files: soft and hard; `None`: no limit.
    pub open_files: Fact<(Option<u64>, Option<u64>)>,
    /// Locked memory in bytes: soft and hard; `None`: no limit.
    pub locked_memory: Fact<(Option<u64>, Option<u64>)>,
}

/// The processor.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Cpu {
    /// Vendor, as the processor calls itself.
    pub vendor: String,
    /// Model.
    pub model: String,
    /// Logical processors.
    pub count: u32,
    /// Flags that matter here.
    pub flags: Vec<String>,
    /// The host is itself a virtual machine.
    pub is_guest: bool,
}

/// Memory in bytes.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Memory {
    /// All of it.
    pub total: u64,
    /// What programs can still have.
    pub available: u64,
    /// Swap.
    pub swap: u64,
}

/// The data directory.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Storage {
    /// What was asked for.
    pub directory: PathBuf,
    /// Space of the file system it is on, or will be on.
    pub space: Fact<Space>,
    /// Its disk's speed.
    pub speed: Fact<Speed>,
    /// The file systems that hold a SAN's images.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<Fact<ImageFileSystem>>,
}

/// A file system that holds images.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ImageFileSystem {
    /// One of its image directories.
    pub directory: PathBuf,
    /// Type of the file system.
    pub kind: String,
    /// Whether snapshots can share blocks with their image.
    pub reflinks: bool,
}

/// Space in bytes.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Space {
    /// The nearest directory that exists.
    pub at: PathBuf,
    /// Size of the file system.
    pub total: u64,
    /// What is left.
    pub available: u64,
    /// Kind of file system.
    pub kind: String,
}

/// Speed of a disk, measured.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Speed {
    /// Bytes written.
    pub bytes: u64,
    /// Bytes a second, the sync at the end included.
    pub bytes_per_second: u64,
    /// Median of small synced writes, in microseconds.
    pub sync_median_us: u64,
    /// The slowest of them.
    pub sync_worst_us: u64,
}

/// A network interface.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Interface {
    /// Its name.
    pub name: String,
    /// `loopback`, `physical`, `bond`, `bridge`, `vlan`, `veth`, …
    pub kind: String,
    /// It is up and has a carrier.
    pub up: bool,
    /// Largest packet, in bytes.
    pub mtu: u32,
    /// Hardware address.
    pub mac: String,
    /// Addresses with their networks.
    pub addresses: Vec<IpNet>,
    /// Addresses that another host has too, as the kernel found.
    pub duplicates: Vec<IpAddr>,
    /// The bond or bridge it belongs to.
    pub master: Option<String>,
    /// The interface below a VLAN, macvlan or ipvlan.
    pub lower: Option<String>,
    /// Mbit/s, where the driver of real hardware tells.
    pub speed_mbit: Option<u64>,
    /// `full` or `half`, where the driver tells.
    pub duplex: Option<String>,
    /// Members, where it is a bond.
    pub bond: Option<Bond>,
}

/// A bond.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Bond {
    /// Mode, as the kernel names it.
    pub mode: String,
    /// Members, and whether their link is up.
    pub members: BTreeMap<String, bool>,
}

/// The clock.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Clock {
    /// Something keeps it right.
    pub synchronised: bool,
    /// Who says so.
    pub source: String,
    /// Distance from true time in microseconds, where known.
    pub offset_us: Option<i64>,
}

/// Name resolution.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Names {
    /// Addresses of the host's own name.
    pub own: Fact<Vec<IpAddr>>,
    /// Names of the host's own addresses.
    pub reverse: BTreeMap<IpAddr, Fact<String>>,
    /// Name servers that are asked here, and in how many microseconds they answer.
    pub servers: Fact<BTreeMap<IpAddr, Fact<u64>>>,
}

/// A port that the host is to listen at.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Port {
    /// TCP port.
    pub port: u16,
    /// Who listens there; `None`: nobody.
    pub listener: Fact<Option<Listener>>,
}

/// Who listens at a port.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Listener {
    /// Address.
    pub address: IpAddr,
    /// Program, where it may be seen.
    pub program: Option<String>,
    /// Process, where it may be seen.
    pub pid: Option<u32>,
}

/// Firewalls of the host.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Firewall {
    /// The kernel's rules, as `nft` tells them in JSON.
    pub nftables: Fact<serde_json::Value>,
    /// Rules that `nft` cannot tell, or does not see.
    pub iptables: Vec<Iptables>,
    /// firewalld; `None`: it does not run.
    pub firewalld: Fact<Option<Firewalld>>,
    /// ufw; `None`: it is not active.
    pub ufw: Fact<Option<Ufw>>,
}

/// Rules of `iptables` of one address family.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Iptables {
    /// `ip` or `ip6`.
    pub family: String,
    /// The program that changes them: `iptables`, `ip6tables-legacy`, …
    pub program: String,
    /// As `iptables-save` writes them.
    pub rules: Fact<String>,
}

/// What firewalld lets in.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Firewalld {
    /// Zone of the interfaces that are in no other.
    pub default_zone: String,
    /// Its zones by name.
    pub zones: BTreeMap<String, Zone>,
    /// Ports of the services that its zones name, such as `3260/tcp`.
    pub services: BTreeMap<String, Vec<String>>,
}

/// A zone of firewalld, in its own words.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Zone {
    /// What happens to everything else: `default`, `ACCEPT`, `DROP`, `%%REJECT%%`.
    pub target: String,
    /// Interfaces.
    pub interfaces: Vec<String>,
    /// Senders that belong to it whatever interface they come by.
    pub sources: Vec<String>,
    /// Services that are let in.
    pub services: Vec<String>,
    /// Ports that are let in, such as `3260/tcp` or `3000-3100/tcp`.
    pub ports: Vec<String>,
    /// Protocols that are let in.
    pub protocols: Vec<String>,
    /// Rules with conditions.
    pub rich_rules: Vec<String>,
}

/// What ufw lets in.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Ufw {
    /// What no rule is about is let in.
    pub allows: bool,
    /// Its rules for what comes in, in their order.
    pub rules: Vec<UfwRule>,
}

/// A rule of ufw, in its own words.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct UfwRule {
    /// Address, port and interface, such as `3260/tcp on eth1`.
    pub to: String,
    /// `ALLOW`, `LIMIT`, `DENY` or `REJECT`.
    pub action: String,
    /// Sender, such as `Anywhere` or `10.0.0.0/8`.
    pub from: String,
}

/// A program.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Tool {
    /// Where it is.
    pub path: PathBuf,
    /// Version, where it tells.
    pub version: Option<String>,
}

/// A host that was tried.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Peer {
    /// As it was asked for.
    pub host: String,
    /// Port that was tried.
    pub port: u16,
    /// Its address.
    pub address: Fact<IpAddr>,
    /// The way there.
    pub route: Fact<Route>,
    /// What became of a connection.
    pub port_state: Fact<PortState>,
    /// Round trip in microseconds.
    pub round_trip_us: Fact<u64>,
    /// Largest packets on the way.
    pub path: Fact<PathMtu>,
}

/// The way to a peer.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Route {
    /// Interface it leaves by.
    pub interface: String,
    /// First router; `None`: the peer is on the same segment.
    pub gateway: Option<IpAddr>,
    /// Own address that is used.
    pub source: Option<IpAddr>,
    /// The interface's MTU, or a smaller one set on the route.
    pub mtu: u32,
}

/// What became of a connection.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum PortState {
    /// Accepted.
    Open,
    /// Refused: the host is there, nothing listens.
    Closed,
    /// Nothing came back: something on the way, or at the peer, throws it away.
    Filtered,
    /// A firewall or router said no.
    Rejected,
    /// There is no way there, or nobody answers at that address.
    Unreachable,
}

/// Packets that must not be fragmented, sent along the path.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct PathMtu {
    /// Largest packet that arrived, IP header included.
    pub carried: u32,
    /// Largest that was tried: what the interface says.
    pub tried: u32,
    /// What the kernel believes after that: less than `tried` where a router told it.
    pub believed: Option<u32>,
    /// Probe that was answered.
    pub probe: String,
}

/// The result of connecting to Ceph as the service does.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum CephAccess {
    /// The user can read the pool and blocklist clients.
    Complete {
        /// The Ceph user.
        user: String,
        /// The pool of the gateway group.
        pool: String,
    },
    /// The user can read the pool, but cannot blocklist clients.
    NoBlocklist {
        /// The Ceph user.
        user: String,
    },
    /// Loading the library, connecting or reading failed.
    Failed {
        /// The error message.
        error: String,
    },
}
