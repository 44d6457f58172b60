//! What the host is to be: its role, its peers, its networks. Rules judge facts by these.

use std::fmt;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::str::FromStr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::limits;

/// What a host does.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// Serves LUNs.
    San,
    /// Uses LUNs and runs roles of a cluster.
    Node,
    /// Caches content for a branch office.
    Branch,
}

impl Role {
    /// All roles.
    pub const ALL: [Self; 3] = [Self::San, Self::Node, Self::Branch];

    /// Its name on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::San => "san",
            Self::Node => "node",
            Self::Branch => "branch",
        }
    }

    /// Ports that a host of this role listens at, where nothing else is said.
    pub fn ports(self) -> Vec<u16> {
        match self {
            Self::San => vec![ISCSI_PORT],
            Self::Node | Self::Branch => Vec::new(),
        }
    }
}

impl FromStr for Role {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::ALL
            .into_iter()
            .find(|role| role.name() == text.to_ascii_lowercase())
            .ok_or_else(|| "expected san, node or branch".to_owned())
    }
}

/// How a port is spoken to.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Protocol {
    /// By connections.
    #[default]
    Tcp,
    /// By datagrams.
    Udp,
}

impl Protocol {
    /// Its name in rules.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        }
    }

    /// It is the usual one.
    #[expect(clippy::trivially_copy_pass_by_ref, reason = "as serde asks")]
    pub(crate) const fn is_tcp(&self) -> bool {
        matches!(self, Self::Tcp)
    }
}

/// A port of this host.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Port {
    /// Its number.
    pub number: u16,
    /// How it is spoken to.
    pub protocol: Protocol,
}

impl Port {
    /// One for connections.
    pub const fn tcp(number: u16) -> Self {
        Self {
            number,
            protocol: Protocol::Tcp,
        }
    }

    /// One for datagrams.
    pub const fn udp(number: u16) -> Self {
        Self {
            number,
            protocol: Protocol::Udp,
        }
    }
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.protocol {
            Protocol::Tcp => write!(f, "port {}", self.number),
            Protocol::Udp => write!(f, "UDP port {}", self.number),
        }
    }
}

/// iSCSI's registered port.
pub const ISCSI_PORT: u16 = 3260;

/// Ports by which virtual machines come from the other nodes while they run.
pub const MOVE_PORTS: RangeInclusive<u16> = 7300..=7331;

/// What a network is for.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Purpose {
    /// Clients reach services here.
    Public,
    /// Cluster members speak with each other here.
    Private,
    /// Initiators and targets speak with each other here.
    Storage,
}

impl Purpose {
    /// Its name on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Public => "public",
            Self::Private => "private",
            Self::Storage => "storage",
        }
    }
}

/// How a network is recognised on a host.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Selector {
    /// By the interface's name.
    Interface(String),
    /// By an address that lies in it.
    Net(IpNet),
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Interface(name) => f.write_str(name),
            Self::Net(net) => write!(f, "{net}"),
        }
    }
}

/// A network that is wished for: `storage=10.0.2.0/24` or `storage=eth2`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Network {
    /// What it is for.
    pub purpose: Purpose,
    /// How it is recognised.
    pub on: Selector,
}

impl FromStr for Network {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || {
            "expected PURPOSE=INTERFACE or PURPOSE=NETWORK, such as storage=10.0.2.0/24".to_owned()
        };
        let (purpose, on) = text.split_once('=').ok_or_else(wrong)?;
        let purpose = [Purpose::Public, Purpose::Private, Purpose::Storage]
            .into_iter()
            .find(|known| known.name() == purpose)
            .ok_or_else(|| {
                format!("unknown purpose `{purpose}`: expected public, private or storage")
            })?;
        let on = match user_text::address::with_prefix(on) {
            Ok(net) => Selector::Net(net.trunc()),
            Err(_) if on.contains('/') || !is_interface(on) => return Err(wrong()),
            Err(_) => Selector::Interface(on.to_owned()),
        };
        Ok(Self { purpose, on })
    }
}

/// Names the kernel takes for an interface, and no more: they become arguments of commands.
pub(crate) fn is_interface(name: &str) -> bool {
    let fine = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | '@' | ':');
    (1..16).contains(&name.len()) && !name.starts_with('-') && name.chars().all(fine)
}

/// A host to test against: another node, or a portal.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Peer {
    /// Name or address.
    pub host: String,
    /// Port that should accept connections.
    pub port: u16,
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl FromStr for Peer {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || "expected HOST, HOST:PORT or [IPv6]:PORT".to_owned();
        let (host, port) = if let Some(rest) = text.strip_prefix('[') {
            let (host, rest) = rest.split_once(']').ok_or_else(wrong)?;
            (host, rest.strip_prefix(':'))
        } else if text.matches(':').count() == 1 {
            let (host, port) = text.split_once(':').ok_or_else(wrong)?;
            (host, Some(port))
        } else {
            (text, None)
        };
        let fine = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | ':' | '%');
        if host.is_empty() || host.len() > 253 || host.starts_with('-') || !host.chars().all(fine) {
            return Err(wrong());
        }
        let port = match port {
            Some(port) => port
                .parse()
                .ok()
                .filter(|port| *port > 0)
                .ok_or_else(wrong)?,
            None => ISCSI_PORT,
        };
        Ok(Self {
            host: host.to_owned(),
            port,
        })
    }
}

/// Everything that is wished of a host.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Wishes {
    /// What the host does.
    pub role: Role,
    /// Whom it is to reach.
    pub peers: Vec<Peer>,
    /// Speed that its links are to have, in Mbit/s.
    pub link_mbit: Option<u64>,
    /// Packets that its storage network is to carry, IP header included, in bytes.
    #[serde(default)]
    pub mtu: Option<u32>,
    /// Its networks by purpose; empty: not told.
    pub networks: Vec<Network>,
    /// Ports it is to listen at.
    pub ports: Vec<u16>,
    /// Ports at which it is to hear datagrams.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub udp_ports: Vec<u16>,
    /// Where the service keeps its data.
    pub data_dir: PathBuf,
    /// Directories of the existing images. Empty: the default directory in `data_dir`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub image_dirs: Vec<PathBuf>,
    /// Bytes that may be written there to measure its disk; 0: do not measure.
    pub disk_probe_bytes: u64,
}

impl Wishes {
    /// What a host of this role needs, where nothing else is said.
    pub fn of(role: Role) -> Self {
        Self {
            role,
            peers: Vec::new(),
            link_mbit: None,
            mtu: None,
            networks: Vec::new(),
            ports: role.ports(),
            udp_ports: Vec::new(),
            data_dir: PathBuf::from("/var/lib/sanctum"),
            image_dirs: Vec::new(),
            disk_probe_bytes: limits::DISK_PROBE_BYTES,
        }
    }

    /// All ports that others are to reach.
    pub fn doors(&self) -> Vec<Port> {
        let connections = self.ports.iter().copied().map(Port::tcp);
        let datagrams = self.udp_ports.iter().copied().map(Port::udp);
        connections.chain(datagrams).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peers_as_people_write_them() {
        for (text, host, port) in [
            ("10.0.0.2", "10.0.0.2", 3260),
            ("10.0.0.2:860", "10.0.0.2", 860),
            ("san.example", "san.example", 3260),
            ("[fd00::2]:3261", "fd00::2", 3261),
            ("fd00::2", "fd00::2", 3260),
        ] {
            let peer: Peer = text.parse().unwrap();
            assert_eq!((peer.host.as_str(), peer.port), (host, port), "{text}");
        }
        for text in ["", ":1", "a:0", "a:b", "[::1", "-f", "a b", "a;b"] {
            assert!(text.parse::<Peer>().is_err(), "{text}");
        }
    }

    #[test]
    fn networks_as_people_write_them() {
        let network: Network = "storage=10.0.2.9/24".parse().unwrap();
        assert_eq!(network.on.to_string(), "10.0.2.0/24");
        let network: Network = "public=eth0".parse().unwrap();
        assert_eq!(network.on, Selector::Interface("eth0".to_owned()));
        for text in [
            "eth0",
            "fast=eth0",
            "storage=10.0.0.0/33",
            "storage=-x",
            "storage=",
        ] {
            assert!(text.parse::<Network>().is_err(), "{text}");
        }
    }
}
