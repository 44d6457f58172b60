//! Interfaces, and the networks that they are in.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use futures_util::TryStreamExt;
use ipnet::IpNet;
use rtnetlink::packet_route::address::{AddressAttribute, AddressMessage};
use rtnetlink::packet_route::link::{InfoKind, LinkAttribute, LinkFlags, LinkInfo, LinkMessage};
use serde::{Deserialize, Serialize};

use crate::addresses::is_held;
use crate::{Net, NetError};

/// A network interface.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Interface {
    /// The kernel's number.
    pub index: u32,
    /// Its name.
    pub name: String,
    /// What it is.
    pub kind: InterfaceKind,
    /// Whether it is a bridge, so that others can be plugged into it.
    pub bridge: bool,
    /// The number of the bridge or bond that it is plugged into.
    pub master: Option<u32>,
    /// Whether it is switched on.
    pub up: bool,
    /// Whether there is a cable, and somebody at its other end.
    pub carrier: bool,
    /// Bytes that a packet may have.
    pub mtu: u32,
    /// Its hardware address, where it is like Ethernet.
    pub mac: Option<Mac>,
    /// The host's own addresses.
    pub addresses: Vec<IpNet>,
    /// Addresses that [`Net::hold`] has put there: they come and go.
    pub held: Vec<IpNet>,
}

/// What an interface is, as far as it matters for finding networks.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum InterfaceKind {
    /// The host itself.
    Loopback,
    /// A bridge that joins no interfaces, such as that of a container engine without containers.
    EmptyBridge,
    /// Any other.
    Network,
}

/// A hardware address.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(into = "String", try_from = "String")]
pub struct Mac(pub [u8; 6]);

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e, g] = self.0;
        write!(f, "{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{g:02x}")
    }
}

/// A text that is no hardware address.
#[derive(Debug, thiserror::Error)]
#[error("invalid MAC address `{0}`: expected six bytes, such as 52:54:00:12:34:56")]
pub struct MacError(String);

impl FromStr for Mac {
    type Err = MacError;

    fn from_str(text: &str) -> Result<Self, MacError> {
        let digits =
            |part: &str| part.len() == 2 && part.bytes().all(|one| one.is_ascii_hexdigit());
        let byte = |part: &str| digits(part).then(|| u8::from_str_radix(part, 16).ok());
        let bytes: Option<Vec<u8>> = text.split(':').map(|part| byte(part).flatten()).collect();
        let bytes = bytes.and_then(|bytes| bytes.try_into().ok());
        bytes.map(Self).ok_or_else(|| MacError(text.to_owned()))
    }
}

impl TryFrom<String> for Mac {
    type Error = MacError;

    fn try_from(text: String) -> Result<Self, MacError> {
        text.parse()
    }
}

impl From<Mac> for String {
    fn from(mac: Mac) -> Self {
        mac.to_string()
    }
}

/// The networks that a host shares with others: those of its interfaces that are up, without the
/// host's own, without link-local ones, and without bridges that join nothing.
#[must_use]
pub fn subnets(interfaces: &[Interface]) -> Vec<IpNet> {
    let shared = interfaces
        .iter()
        .filter(|one| one.up && one.kind == InterfaceKind::Network);
    nets_of(shared).into_iter().collect()
}

/// The networks that a bridge is in, as far as the host has an address there: of the bridge, or of what is plugged into it.
#[must_use]
pub fn subnets_of(bridge: &Interface, interfaces: &[Interface]) -> BTreeSet<IpNet> {
    let plugged = interfaces
        .iter()
        .filter(|one| one.master == Some(bridge.index));
    nets_of(plugged.chain([bridge]))
}

fn nets_of<'a>(interfaces: impl Iterator<Item = &'a Interface>) -> BTreeSet<IpNet> {
    let nets = interfaces.flat_map(|one| &one.addresses);
    let nets =
        nets.filter(|net| !is_link_local(net.addr()) && net.prefix_len() < net.max_prefix_len());
    nets.map(IpNet::trunc).collect()
}

/// Whether an address is valid on its own link only.
#[must_use]
pub const fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

impl Net {
    /// The interfaces of this host, in the kernel's order.
    ///
    /// # Errors
    /// The kernel does not tell.
    #[boxed::future]
    pub async fn interfaces(&self) -> Result<Vec<Interface>, NetError> {
        let listing = self.turns.list.lock().await;
        let links = self.handle.link().dump().execute().try_collect();
        let links: Vec<LinkMessage> = self.asked("list network interfaces", links).await?;
        drop(listing);
        let joined: BTreeSet<u32> = links.iter().filter_map(master).collect();
        let mut found: BTreeMap<u32, Interface> = BTreeMap::new();
        for link in &links {
            let index = link.header.index;
            found.insert(index, interface(link, joined.contains(&index)));
        }
        for message in &self.listed().await? {
            let Some(interface) = found.get_mut(&message.header.index) else {
                continue;
            };
            let list = if is_held(message) {
                &mut interface.held
            } else {
                &mut interface.addresses
            };
            list.extend(address(message));
        }
        Ok(found.into_values().collect())
    }

    /// All addresses, as the kernel tells them.
    pub(crate) async fn listed(&self) -> Result<Vec<AddressMessage>, NetError> {
        let _listing = self.turns.list.lock().await;
        let addresses = self.handle.address().dump().execute().try_collect();
        self.asked("list addresses", addresses).await
    }
}

impl Interface {
    /// Fails where nobody can be reached over it.
    pub(crate) fn connected(&self) -> Result<(), NetError> {
        let there = self.up && self.carrier;
        there
            .then_some(())
            .ok_or_else(|| NetError::NoCarrier(self.name.clone()))
    }
}

fn master(link: &LinkMessage) -> Option<u32> {
    link.attributes
        .iter()
        .find_map(|attribute| match attribute {
            LinkAttribute::Controller(index) => Some(*index),
            _ => None,
        })
}

fn interface(link: &LinkMessage, joins: bool) -> Interface {
    let flags = link.header.flags;
    let mut interface = Interface {
        index: link.header.index,
        name: String::new(),
        kind: InterfaceKind::Network,
        bridge: false,
        master: master(link),
        up: flags.contains(LinkFlags::Up),
        carrier: flags.contains(LinkFlags::LowerUp),
        mtu: 0,
        mac: None,
        addresses: Vec::new(),
        held: Vec::new(),
    };
    for attribute in &link.attributes {
        match attribute {
            LinkAttribute::IfName(name) => interface.name.clone_from(name),
            LinkAttribute::Mtu(mtu) => interface.mtu = *mtu,
            LinkAttribute::Address(bytes) => {
                interface.mac = bytes.as_slice().try_into().ok().map(Mac);
            }
            LinkAttribute::LinkInfo(infos) => {
                interface.bridge = infos.contains(&LinkInfo::Kind(InfoKind::Bridge));
                if interface.bridge && !joins {
                    interface.kind = InterfaceKind::EmptyBridge;
                }
            }
            _ => {}
        }
    }
    if flags.contains(LinkFlags::Loopback) {
        interface.kind = InterfaceKind::Loopback;
        interface.mac = None;
    }
    interface
}

/// The address itself: of a connection between two hosts the kernel tells the other one, too.
pub(crate) fn address(message: &AddressMessage) -> Option<IpNet> {
    let mut found = None;
    for attribute in &message.attributes {
        match attribute {
            AddressAttribute::Local(address) => found = Some(*address),
            AddressAttribute::Address(address) => found = found.or(Some(*address)),
            _ => {}
        }
    }
    IpNet::new(found?, message.header.prefix_len).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(kind: InterfaceKind, addresses: &[&str]) -> Interface {
        Interface {
            index: 1,
            name: "eth0".to_owned(),
            kind,
            bridge: false,
            master: None,
            up: true,
            carrier: true,
            mtu: 1500,
            mac: None,
            addresses: addresses.iter().map(|net| net.parse().unwrap()).collect(),
            held: vec!["10.9.9.9/24".parse().unwrap()],
        }
    }

    #[test]
    fn networks_that_are_shared() {
        let mut off = with(InterfaceKind::Network, &["10.7.0.1/24"]);
        off.up = false;
        let all = [
            with(InterfaceKind::Loopback, &["127.0.0.1/8", "::1/128"]),
            with(
                InterfaceKind::Network,
                &[
                    "10.0.0.7/24",
                    "fe80::1/64",
                    "fd00::7/64",
                    "10.0.0.8/24",
                    "10.1.1.1/32",
                ],
            ),
            with(InterfaceKind::EmptyBridge, &["172.17.0.1/16"]),
            with(InterfaceKind::Network, &["169.254.3.3/16"]),
            off,
        ];
        let found: Vec<String> = subnets(&all).iter().map(ToString::to_string).collect();
        assert_eq!(found, ["10.0.0.0/24", "fd00::/64"]);
    }

    #[test]
    fn networks_that_a_bridge_is_in() {
        let bridge = Interface {
            index: 3,
            ..with(InterfaceKind::EmptyBridge, &["10.0.5.1/24", "fe80::1/64"])
        };
        let plugged = Interface {
            index: 4,
            master: Some(3),
            ..with(InterfaceKind::Network, &["10.0.6.1/24"])
        };
        let other = with(InterfaceKind::Network, &["10.0.7.1/24"]);
        let all = [bridge, plugged, other];
        let found = subnets_of(&all[0], &all);
        let found: Vec<String> = found.iter().map(ToString::to_string).collect();
        assert_eq!(found, ["10.0.5.0/24", "10.0.6.0/24"]);
    }

    #[test]
    fn hardware_addresses_are_read() {
        let mac: Mac = "52:54:00:ab:CD:01".parse().unwrap();
        assert_eq!(mac.to_string(), "52:54:00:ab:cd:01");
        for wrong in [
            "",
            "52:54:00:ab:cd",
            "52:54:00:ab:cd:1",
            "52:54:00:ab:cd:01:02",
            "+1:00:00:00:00:00",
        ] {
            assert!(wrong.parse::<Mac>().is_err(), "{wrong}");
        }
    }
}
