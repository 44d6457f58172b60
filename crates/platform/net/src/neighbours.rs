//! Who has an address: asking the network, and telling it.
//!
//! IPv4 has ARP for both (RFC 5227), IPv6 neighbour discovery (RFC 4861). Frames are made and read by
//! `etherparse`.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddrV6};
use std::os::fd::AsRawFd;
use std::time::Duration;

use etherparse::icmpv6::NeighborAdvertisementHeader;
use etherparse::{
    ArpEthIpv4Packet, ArpOperation, ArpPacket, EtherType, Icmpv6Header, Icmpv6Type, NetSlice,
    PacketBuilder, SlicedPacket,
};
use nix::ifaddrs::getifaddrs;
use nix::sys::socket::{LinkAddr, bind};
use socket2::{Domain, Protocol, SockAddr, Socket, Type};
use tokio::net::UdpSocket;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::debug;

use crate::addresses::{around, home};
use crate::{Interface, Mac, Net, NetError, limits};

/// All hosts of a network.
const EVERYBODY: [u8; 6] = [0xff; 6];
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);

/// Options of neighbour discovery (RFC 4861, 4.6.1): who asks, and who is told of.
const SOURCE: u8 = 1;
const TARGET: u8 = 2;

impl Net {
    /// Asks on an address's network whether another host has it; who answered first.
    ///
    /// With the answer it is there at once; to know that there is none takes all of `patience`, and
    /// up to [`limits::DETECTION_TIME`] more where the interface has just come up.
    ///
    /// # Errors
    /// [`NetError::NoNetwork`], [`NetError::NoCarrier`], [`NetError::NoEthernet`],
    /// [`NetError::Packet`], or the kernel's.
    #[boxed::future]
    pub async fn probe(
        &self,
        address: IpAddr,
        patience: Duration,
    ) -> Result<Option<Mac>, NetError> {
        let interfaces = self.interfaces().await?;
        // By default Linux answers for all its addresses on each of its interfaces.
        let own: Vec<Mac> = interfaces.iter().filter_map(|one| one.mac).collect();
        let wire = Wire::open(address, around(address, &interfaces)?.0).await?;
        let start = Instant::now();
        for number in 1..=limits::PROBES {
            wire.ask().await.map_err(|source| wire.failed(source))?;
            let until = start + patience * number / limits::PROBES;
            if let Ok(answer) = timeout_at(until, wire.answer(&own)).await {
                return answer.map(Some).map_err(|source| wire.failed(source));
            }
        }
        Ok(None)
    }

    /// Tells the network that an address which is held here is here now. The first announcement is
    /// out when this returns; others follow for a second, as long as the address stays.
    ///
    /// # Errors
    /// [`NetError::NotHeld`], [`NetError::NoEthernet`], [`NetError::Packet`], or the kernel's.
    #[boxed::future]
    pub async fn announce(&self, address: IpAddr) -> Result<(), NetError> {
        let interfaces = self.interfaces().await?;
        let (interface, _) = home(address, &interfaces).ok_or(NetError::NotHeld(address))?;
        let wire = Wire::open(address, interface).await?;
        wire.tell().await.map_err(|source| wire.failed(source))?;
        let net = self.clone();
        boxed::spawn(async move {
            for _ in 1..limits::ANNOUNCEMENTS {
                sleep(limits::ANNOUNCEMENT_GAP).await;
                // Whoever has it next must not be talked over.
                let again = match net.check(address).await {
                    Ok(()) => wire.tell().await.map_err(|source| wire.failed(source)),
                    Err(error) => Err(error),
                };
                if let Err(error) = again {
                    debug!(%address, %error, "cannot repeat an address announcement");
                    return;
                }
            }
        });
        Ok(())
    }
}

/// A socket for packets about one address. Its type is tokio's for datagrams; they are none of UDP.
#[derive(Debug)]
struct Wire {
    socket: UdpSocket,
    interface: String,
    index: u32,
    mac: Mac,
    address: IpAddr,
}

impl Wire {
    async fn open(address: IpAddr, interface: &Interface) -> Result<Self, NetError> {
        let name = interface.name.clone();
        let Some(mac) = interface.mac else {
            return Err(NetError::NoEthernet {
                interface: name,
                address,
            });
        };
        let socket = match address {
            IpAddr::V4(_) => arp_socket(&name),
            IpAddr::V6(_) => icmp_socket(interface).await,
        };
        match socket.and_then(|socket| UdpSocket::from_std(socket.into())) {
            Ok(socket) => Ok(Self {
                socket,
                interface: name,
                index: interface.index,
                mac,
                address,
            }),
            Err(source) => Err(NetError::Packet {
                interface: name,
                source,
            }),
        }
    }

    fn failed(&self, source: io::Error) -> NetError {
        NetError::Packet {
            interface: self.interface.clone(),
            source,
        }
    }

    /// Asks everybody who has the address.
    async fn ask(&self) -> io::Result<()> {
        match self.address {
            IpAddr::V4(address) => {
                // Nobody learns an address from this question: its sender has none (RFC 5227, 2.1.1).
                let nobody = Ipv4Addr::UNSPECIFIED;
                self.send_arp(ArpOperation::REQUEST, nobody, [0; 6], address)
                    .await
            }
            IpAddr::V6(address) => {
                let option = [SOURCE, 1];
                self.send_icmp(
                    Icmpv6Type::NeighborSolicitation,
                    address,
                    option,
                    group(address),
                )
                .await
            }
        }
    }

    /// Tells everybody that the address is here.
    async fn tell(&self) -> io::Result<()> {
        match self.address {
            IpAddr::V4(address) => {
                // Some devices learn from requests alone, others from replies alone. Of replies Linux
                // believes only one that names its sender twice, where it has just learned otherwise.
                self.send_arp(ArpOperation::REQUEST, address, [0; 6], address)
                    .await?;
                self.send_arp(ArpOperation::REPLY, address, self.mac.0, address)
                    .await
            }
            IpAddr::V6(address) => {
                let kind = Icmpv6Type::NeighborAdvertisement(NeighborAdvertisementHeader {
                    router: false,
                    solicited: false,
                    r#override: true,
                });
                self.send_icmp(kind, address, [TARGET, 1], ALL_NODES).await
            }
        }
    }

    async fn send_arp(
        &self,
        operation: ArpOperation,
        sender: Ipv4Addr,
        target_mac: [u8; 6],
        target: Ipv4Addr,
    ) -> io::Result<()> {
        let packet = ArpPacket::from(ArpEthIpv4Packet {
            operation,
            sender_mac: self.mac.0,
            sender_ipv4: sender.octets(),
            target_mac,
            target_ipv4: target.octets(),
        });
        let mut frame = Vec::new();
        let built = PacketBuilder::ethernet2(self.mac.0, EVERYBODY).arp(packet);
        built.write(&mut frame).map_err(io::Error::other)?;
        self.socket.send(&frame).await.map(|_| ())
    }

    /// The kernel puts the IPv6 header before it, and the checksum in.
    async fn send_icmp(
        &self,
        kind: Icmpv6Type,
        target: Ipv6Addr,
        option: [u8; 2],
        to: Ipv6Addr,
    ) -> io::Result<()> {
        let mut message = Icmpv6Header::new(kind).to_bytes().to_vec();
        message.extend(target.octets());
        message.extend(option);
        message.extend(self.mac.0);
        let to = SocketAddrV6::new(to, 0, 0, self.index);
        self.socket.send_to(&message, to).await.map(|_| ())
    }

    /// Who, other than this host, has the address.
    async fn answer(&self, own: &[Mac]) -> io::Result<Mac> {
        let mut buffer = [0; limits::PACKET_BYTES];
        loop {
            let read = self.socket.recv(&mut buffer).await?;
            let packet = buffer.get(..read).unwrap_or_default();
            let from = match self.address {
                IpAddr::V4(address) => arp_answer(packet, address),
                IpAddr::V6(address) => icmp_answer(packet, address),
            };
            if let Some(mac) = from.filter(|mac| !own.contains(mac)) {
                return Ok(mac);
            }
        }
    }
}

/// A socket for ARP on one interface.
fn arp_socket(interface: &str) -> io::Result<Socket> {
    let protocol = Protocol::from(i32::from(EtherType::ARP.0.to_be()));
    let socket = Socket::new(Domain::PACKET, Type::RAW.nonblocking(), Some(protocol))?;
    let link = |one: nix::ifaddrs::InterfaceAddress| -> Option<LinkAddr> {
        one.address?
            .as_link_addr()
            .copied()
            .filter(|_| one.interface_name == interface)
    };
    let link = getifaddrs()?.find_map(link);
    let link = link
        .ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "the interface no longer exists"))?;
    bind(socket.as_raw_fd(), &link)?;
    Ok(socket)
}

/// A socket for neighbour discovery on one interface. It has the interface's link-local address, so
/// that no answer comes from beyond a router.
async fn icmp_socket(interface: &Interface) -> io::Result<Socket> {
    /// Other hops are not believed (RFC 4861, 7.1).
    const HOPS: u32 = 255;
    let own = interface.addresses.iter().find_map(|net| match net.addr() {
        IpAddr::V6(address) => Some(address).filter(Ipv6Addr::is_unicast_link_local),
        IpAddr::V4(_) => None,
    });
    let none = || {
        io::Error::new(
            io::ErrorKind::NotFound,
            "the interface has no link-local IPv6 address",
        )
    };
    let own = SockAddr::from(SocketAddrV6::new(
        own.ok_or_else(none)?,
        0,
        0,
        interface.index,
    ));
    let socket = Socket::new(
        Domain::IPV6,
        Type::RAW.nonblocking(),
        Some(Protocol::ICMPV6),
    )?;
    socket.set_multicast_hops_v6(HOPS)?;
    let end = Instant::now() + limits::DETECTION_TIME;
    // The kernel lets nobody use an address of which it is not sure yet, and tells of no end.
    while let Err(error) = socket.bind(&own) {
        if error.kind() != io::ErrorKind::AddrNotAvailable || Instant::now() >= end {
            return Err(error);
        }
        sleep(limits::DETECTION_TIME / 60).await;
    }
    Ok(socket)
}

/// The group that whoever has an address listens to (RFC 4291, 2.7.1).
fn group(address: Ipv6Addr) -> Ipv6Addr {
    let [.., a, b, c] = address.octets();
    let low = u16::from_be_bytes([b, c]);
    Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00 | u16::from(a), low)
}

/// Who has `address`, by a frame.
fn arp_answer(frame: &[u8], address: Ipv4Addr) -> Option<Mac> {
    let Some(NetSlice::Arp(arp)) = SlicedPacket::from_ethernet(frame).ok()?.net else {
        return None;
    };
    let arp = arp.to_packet().try_eth_ipv4().ok()?;
    (arp.sender_ipv4_addr() == address).then_some(Mac(arp.sender_mac))
}

/// Who has `address`, by a neighbour advertisement.
fn icmp_answer(message: &[u8], address: Ipv6Addr) -> Option<Mac> {
    let (header, payload) = Icmpv6Header::from_slice(message).ok()?;
    if !matches!(header.icmp_type, Icmpv6Type::NeighborAdvertisement(_)) {
        return None;
    }
    let (target, options) = payload.split_first_chunk::<16>()?;
    // The link's address is the only option that such a message has.
    match options {
        [TARGET, 1, mac @ ..] if Ipv6Addr::from(*target) == address => {
            mac.first_chunk().copied().map(Mac)
        }
        _ => None,
    }
}
