//! From a captured frame to a TCP segment.

use std::net::{IpAddr, SocketAddr};

use etherparse::{EtherType, LaxNetSlice, LaxSlicedPacket, TcpSlice, TransportSlice};

use crate::capture::Packet;
use crate::wire;

/// What the bytes of a packet begin with.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Link {
    /// An Ethernet header, perhaps with VLAN tags behind it.
    Ethernet,
    /// Linux's cooked header.
    Cooked,
    /// Linux's cooked header, second version.
    Cooked2,
    /// Four bytes with the address family (BSD's loopback).
    Loopback,
    /// The IP header.
    Ip,
    /// Something else.
    Other(i32),
}

impl Link {
    /// From the number that capture files have (the registry of tcpdump.org).
    #[must_use]
    pub const fn from_number(number: i32) -> Self {
        match number {
            1 => Self::Ethernet,
            113 => Self::Cooked,
            276 => Self::Cooked2,
            0 | 108 => Self::Loopback,
            12 | 14 | 101 | 228 | 229 => Self::Ip,
            other => Self::Other(other),
        }
    }

    /// The number that capture files have.
    #[must_use]
    pub const fn to_number(self) -> i32 {
        match self {
            Self::Ethernet => 1,
            Self::Cooked => 113,
            Self::Cooked2 => 276,
            Self::Loopback => 0,
            Self::Ip => 101,
            Self::Other(other) => other,
        }
    }
}

/// A TCP segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Segment<'a> {
    pub(crate) source: SocketAddr,
    pub(crate) destination: SocketAddr,
    pub(crate) seq: u32,
    pub(crate) ack: Option<u32>,
    pub(crate) syn: bool,
    pub(crate) fin: bool,
    pub(crate) rst: bool,
    pub(crate) payload: &'a [u8],
    /// Bytes of the payload that were not captured.
    pub(crate) missing: usize,
}

/// What a packet is.
#[derive(Debug)]
pub(crate) enum Found<'a> {
    Tcp(Segment<'a>),
    /// A piece of an IP packet.
    Fragment,
    /// Something else, or damaged.
    Other,
    /// A link type that is not known.
    UnknownLink,
}

/// Finds the TCP segment in a packet.
pub(crate) fn find(packet: &Packet) -> Found<'_> {
    let bytes = packet.bytes.as_slice();
    let typed = |skip: usize, at: usize| {
        let rest = bytes.get(skip..).unwrap_or_default();
        LaxSlicedPacket::from_ether_type(EtherType(wire::be16(bytes, at)), rest)
    };
    let sliced = match packet.link {
        Link::Ethernet => LaxSlicedPacket::from_ethernet(bytes).ok(),
        Link::Cooked => Some(typed(16, 14)),
        Link::Cooked2 => Some(typed(20, 0)),
        Link::Loopback => LaxSlicedPacket::from_ip(bytes.get(4..).unwrap_or_default()).ok(),
        Link::Ip => LaxSlicedPacket::from_ip(bytes).ok(),
        Link::Other(_) => return Found::UnknownLink,
    };
    let Some(sliced) = sliced else {
        return Found::Other;
    };
    let (source, destination, fragment) = match &sliced.net {
        Some(LaxNetSlice::Ipv4(ip)) => (
            IpAddr::V4(ip.header().source_addr()),
            IpAddr::V4(ip.header().destination_addr()),
            ip.is_payload_fragmented(),
        ),
        Some(LaxNetSlice::Ipv6(ip)) => (
            IpAddr::V6(ip.header().source_addr()),
            IpAddr::V6(ip.header().destination_addr()),
            ip.is_payload_fragmented(),
        ),
        _ => return Found::Other,
    };
    if fragment {
        return Found::Fragment;
    }
    let Some(TransportSlice::Tcp(tcp)) = &sliced.transport else {
        return Found::Other;
    };
    Found::Tcp(Segment {
        source: SocketAddr::new(source, tcp.source_port()),
        destination: SocketAddr::new(destination, tcp.destination_port()),
        seq: tcp.sequence_number(),
        ack: tcp.ack().then(|| tcp.acknowledgment_number()),
        syn: tcp.syn(),
        fin: tcp.fin(),
        rst: tcp.rst(),
        payload: payload(tcp),
        missing: packet.length.saturating_sub(bytes.len()),
    })
}

/// The payload, borrowed for as long as the packet and not only as its slice.
fn payload<'a>(tcp: &TcpSlice<'a>) -> &'a [u8] {
    let header = usize::from(tcp.data_offset()).saturating_mul(4);
    tcp.slice().get(header..).unwrap_or_default()
}
