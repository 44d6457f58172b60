//! What a path carries, found with packets that must not be fragmented.
//!
//! The kernel's own belief about a path is not asked and not used: it is wrong just where it
//! matters, behind a router whose "too big" never comes back. So packets of a given size go out
//! with DF set and past the kernel's cache (`IP_PMTUDISC_PROBE`), and only an answer counts. Probes
//! are ICMP echoes (raw socket as root, ping socket where the host allows it to others), else UDP
//! packets to a port where nobody listens, which the peer's kernel refuses with an ICMP message. No
//! program of ours has to run at the peer.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use rustix::net::sockopt::{
    Ipv4PathMtuDiscovery, Ipv6PathMtuDiscovery, ip_mtu, ipv6_mtu, set_ip_mtu_discover,
    set_ipv6_mtu_discover,
};
use socket2::{Domain, Protocol, Socket, Type};

use crate::collect::now;
use crate::facts::PathMtu;
use crate::limits;

/// Where traceroute sends its packets, too: nobody listens there.
const NOBODYS_PORT: u16 = 33_434;

/// Size of the packet that only asks whether the peer answers.
const SMALL: u32 = 84;

/// Kinds of probes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Kind {
    /// ICMP on a raw socket, which hands over the IPv4 header, too.
    Raw,
    /// ICMP on a ping socket; the kernel sets identifier and checksum.
    Ping,
    /// UDP to a port without listener.
    Udp,
}

/// What became of a probe.
enum Answer {
    Arrived(Duration),
    Lost,
    /// It does not even fit the own interface.
    TooBigHere,
}

/// Sends probes to one peer.
pub(super) struct Prober {
    socket: Socket,
    kind: Kind,
    /// Own address that packets leave from; the kernel's choice where `None`.
    from: Option<IpAddr>,
    peer: IpAddr,
    identifier: u16,
    sequence: u16,
    wait: Duration,
    tries: u32,
}

impl Prober {
    /// The best kind that this process may use.
    pub(super) fn open(from: Option<IpAddr>, peer: IpAddr, number: usize) -> Result<Self, String> {
        let kind = [Kind::Raw, Kind::Ping, Kind::Udp];
        let mut last = String::new();
        for kind in kind {
            match Self::with(kind, from, peer, number) {
                Ok(prober) => return Ok(prober),
                Err(error) => last = error.to_string(),
            }
        }
        Err(format!("cannot send a probe: {last}"))
    }

    fn with(kind: Kind, from: Option<IpAddr>, peer: IpAddr, number: usize) -> io::Result<Self> {
        let domain = if peer.is_ipv4() {
            Domain::IPV4
        } else {
            Domain::IPV6
        };
        let (icmp, port) = if peer.is_ipv4() {
            (Protocol::ICMPV4, 0)
        } else {
            (Protocol::ICMPV6, 0)
        };
        let (socket, port) = match kind {
            Kind::Raw => (Socket::new(domain, Type::RAW, Some(icmp))?, port),
            Kind::Ping => (Socket::new(domain, Type::DGRAM, Some(icmp))?, port),
            Kind::Udp => (Socket::new(domain, Type::DGRAM, None)?, NOBODYS_PORT),
        };
        if peer.is_ipv4() {
            set_ip_mtu_discover(&socket, Ipv4PathMtuDiscovery::PROBE)?;
        } else {
            set_ipv6_mtu_discover(&socket, Ipv6PathMtuDiscovery::PROBE)?;
        }
        if let Some(from) = from {
            socket.bind(&SocketAddr::new(from, 0).into())?;
        }
        socket.connect(&SocketAddr::new(peer, port).into())?;
        // Answers are told apart from those to other runs and other peers of this run.
        let identifier = std::process::id().wrapping_mul(31) as usize;
        let identifier = identifier.wrapping_add(number) & usize::from(u16::MAX);
        Ok(Self {
            socket,
            kind,
            from,
            peer,
            identifier: u16::try_from(identifier).unwrap_or(0),
            sequence: 0,
            wait: limits::ECHO_TIME,
            tries: limits::PROBE_TRIES,
        })
    }

    /// The round trip of a small packet; where echoes are not answered, UDP is tried.
    pub(super) fn first_answer(&mut self) -> Result<Duration, String> {
        loop {
            for _ in 0..limits::PROBE_TRIES {
                if let Answer::Arrived(time) = self.probe(SMALL).map_err(|e| e.to_string())? {
                    let (least, most) = limits::PROBE_TIME;
                    let time = self.shortest(time)?;
                    self.wait = (time * 4).clamp(least, most);
                    if self.kind == Kind::Udp {
                        (self.wait, self.tries) = (limits::UDP_TIME, limits::UDP_TRIES);
                    }
                    return Ok(time);
                }
            }
            if self.kind == Kind::Udp {
                return Err(format!(
                    "{} does not respond to ICMP echo or UDP: the host is down, or a firewall drops both",
                    self.peer
                ));
            }
            *self = Self::with(Kind::Udp, self.from, self.peer, 0)
                .map_err(|error| error.to_string())?;
        }
    }

    /// The first answer waited for an address to be resolved, and any may wait for a busy host: the
    /// shortest of several is the way's own.
    fn shortest(&mut self, first: Duration) -> Result<Duration, String> {
        let mut shortest = first;
        if self.kind != Kind::Udp {
            for _ in 0..limits::ROUND_TRIPS {
                if let Answer::Arrived(time) = self.probe(SMALL).map_err(|e| e.to_string())? {
                    shortest = shortest.min(time);
                }
            }
        }
        Ok(shortest)
    }

    /// Round trips of small packets, one after the other; `None` for each that was lost. Few where a
    /// host answers only about one in a second.
    pub(super) fn series(&mut self, count: u32) -> Result<Vec<Option<Duration>>, String> {
        let count = match self.kind {
            Kind::Raw | Kind::Ping => count.min(limits::SERIES_MAX),
            Kind::Udp => count.min(limits::UDP_TRIES),
        };
        let mut times = Vec::new();
        for _ in 0..count {
            times.push(match self.probe(SMALL).map_err(|e| e.to_string())? {
                Answer::Arrived(time) => Some(time),
                Answer::Lost | Answer::TooBigHere => None,
            });
        }
        Ok(times)
    }

    /// Whether a packet of `size` arrives, tried several times.
    fn carries(&mut self, size: u32) -> Result<bool, String> {
        for _ in 0..self.tries {
            match self.probe(size).map_err(|error| error.to_string())? {
                Answer::Arrived(_) => return Ok(true),
                Answer::TooBigHere => return Ok(false),
                Answer::Lost => {}
            }
        }
        Ok(false)
    }

    fn probe(&mut self, size: u32) -> io::Result<Answer> {
        self.sequence = self.sequence.wrapping_add(1);
        let packet = self.packet(size);
        // An answer to an earlier packet may still lie here as an error.
        drop(self.socket.take_error());
        let begun = now();
        match (&self.socket).write(&packet) {
            Ok(_) => {}
            Err(error) if is_too_big(&error) => return Ok(Answer::TooBigHere),
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => {}
            Err(error) if is_no_way(&error) => return Ok(Answer::Lost),
            Err(error) => return Err(error),
        }
        let deadline = begun + self.wait;
        let mut buffer = vec![0u8; 65_536];
        loop {
            let left = deadline.saturating_duration_since(now());
            if left.is_zero() {
                return Ok(Answer::Lost);
            }
            self.socket.set_read_timeout(Some(left))?;
            match (&self.socket).read(&mut buffer) {
                Ok(length) if self.is_answer(buffer.get(..length).unwrap_or_default()) => {
                    return Ok(Answer::Arrived(now().duration_since(begun)));
                }
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::ConnectionRefused => {
                    return Ok(Answer::Arrived(now().duration_since(begun)));
                }
                Err(error) if is_too_big(&error) || is_no_way(&error) => return Ok(Answer::Lost),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(Answer::Lost),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// A packet that makes `size` bytes on the wire, IP header included.
    fn packet(&self, size: u32) -> Vec<u8> {
        let header = if self.peer.is_ipv4() { 20 } else { 40 };
        let length = (size as usize).saturating_sub(header + 8);
        if self.kind == Kind::Udp {
            return vec![0u8; length];
        }
        let request = if self.peer.is_ipv4() { 8 } else { 128 };
        let mut packet = vec![0u8; length + 8];
        let fields = [
            [request, 0],
            [0, 0],
            self.identifier.to_be_bytes(),
            self.sequence.to_be_bytes(),
        ];
        for (place, bytes) in packet.as_chunks_mut::<2>().0.iter_mut().zip(fields) {
            place.copy_from_slice(&bytes);
        }
        if self.peer.is_ipv4() {
            let sum = checksum(&packet);
            if let Some(place) = packet.get_mut(2..4) {
                place.copy_from_slice(&sum.to_be_bytes());
            }
        }
        packet
    }

    /// Whether this is the echo of the last packet.
    fn is_answer(&self, bytes: &[u8]) -> bool {
        if self.kind == Kind::Udp {
            return true;
        }
        let skip = match (self.kind, bytes.first()) {
            (Kind::Raw, Some(first)) if self.peer.is_ipv4() => usize::from(first & 0xF) * 4,
            _ => 0,
        };
        let reply = if self.peer.is_ipv4() { 0 } else { 129 };
        let Some([kind, _, _, _, i0, i1, s0, s1, ..]) = bytes.get(skip..) else {
            return false;
        };
        // A ping socket has an identifier of the kernel's, and sees only its own.
        let mine = self.kind == Kind::Ping || self.identifier == u16::from_be_bytes([*i0, *i1]);
        *kind == reply && mine && self.sequence == u16::from_be_bytes([*s0, *s1])
    }
}

fn is_too_big(error: &io::Error) -> bool {
    error.raw_os_error() == Some(rustix::io::Errno::MSGSIZE.raw_os_error())
}

fn is_no_way(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable | ErrorKind::PermissionDenied
    )
}

/// The Internet checksum (RFC 1071).
fn checksum(bytes: &[u8]) -> u16 {
    let mut sum = 0u32;
    for pair in bytes.chunks(2) {
        let low = pair.get(1).copied().unwrap_or(0);
        let high = pair.first().copied().unwrap_or(0);
        sum = sum.wrapping_add(u32::from(u16::from_be_bytes([high, low])));
    }
    while sum >> 16 != 0 {
        sum = (sum & 0xFFFF) + (sum >> 16);
    }
    !u16::try_from(sum).unwrap_or(0)
}

/// The largest packet that arrives, up to the interface's own size.
pub(super) fn path_mtu(prober: &mut Prober, interface: u32) -> Result<PathMtu, String> {
    let tried = interface.min(limits::PATH_MTU_MAX);
    let deadline = now() + limits::PATH_TIME;
    let mut carried = SMALL;
    if prober.carries(tried)? {
        carried = tried;
    } else {
        let mut lost = tried;
        while lost - carried > 1 {
            if now() > deadline {
                return Err(format!(
                    "the probe timed out: {carried}-byte packets arrive, {lost}-byte packets do not"
                ));
            }
            let size = next_size(carried, lost, believed(prober.peer).ok());
            if prober.carries(size)? {
                carried = size;
            } else {
                lost = size;
            }
        }
        // A path that loses packets of all sizes must not be taken for a narrow one.
        if !prober.carries(carried)? || prober.carries(tried)? {
            return Err("cannot determine the path MTU: packets of all sizes are lost".to_owned());
        }
    }
    Ok(PathMtu {
        carried,
        tried,
        believed: believed(prober.peer).ok(),
        probe: match prober.kind {
            Kind::Raw | Kind::Ping => "ICMP echo".to_owned(),
            Kind::Udp => "UDP".to_owned(),
        },
    })
}

/// Sizes that links usually have: Ethernet, PPPoE, tunnels of several kinds, the least of IPv6.
const USUAL: [u32; 6] = [1500, 1492, 1480, 1450, 1400, 1280];

/// The next size to try, between one that arrives and one that does not: what the kernel was told,
/// then what links usually have and one more than that, then the middle.
fn next_size(carried: u32, lost: u32, told: Option<u32>) -> u32 {
    let is_between = |size: &u32| carried < *size && *size < lost;
    let named = told.into_iter().chain(USUAL);
    if Some(carried) == told || USUAL.contains(&carried) {
        return carried + 1;
    }
    named
        .into_iter()
        .find(is_between)
        .unwrap_or(carried + (lost - carried) / 2)
}

/// What the kernel believes of the path by now.
fn believed(peer: IpAddr) -> io::Result<u32> {
    let any: IpAddr = if peer.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0))?;
    socket.connect(SocketAddr::new(peer, NOBODYS_PORT))?;
    let found = if peer.is_ipv4() {
        ip_mtu(&socket)
    } else {
        ipv6_mtu(&socket)
    };
    found.map_err(io::Error::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksums() {
        // An echo request as any `ping` sends it, with its sum in place, sums up to nothing.
        let mut packet = [8u8, 0, 0, 0, 0x12, 0x34, 0, 1, 0xFF];
        let sum = checksum(&packet).to_be_bytes();
        packet[2..4].copy_from_slice(&sum);
        assert_eq!(checksum(&packet), 0);
    }

    #[test]
    fn every_size_is_found_in_few_steps() {
        for (most, told) in [
            (1500, None),
            (9000, None),
            (9000, Some(1400)),
            (65_535, None),
        ] {
            for truth in (SMALL + 1..most)
                .step_by(7)
                .chain(USUAL.map(|size| size.min(most - 1)))
            {
                let (mut carried, mut lost, mut steps) = (SMALL, most, 0);
                while lost - carried > 1 {
                    let size = next_size(carried, lost, told);
                    assert!(carried < size && size < lost, "{size} of {carried}..{lost}");
                    if size <= truth {
                        carried = size;
                    } else {
                        lost = size;
                    }
                    steps += 1;
                }
                assert_eq!(carried, truth);
                assert!(steps <= 25, "{steps} steps to {truth}");
            }
        }
        assert_eq!(next_size(SMALL, 9000, Some(1400)), 1400);
        assert_eq!(next_size(1400, 9000, Some(1400)), 1401);
    }

    #[test]
    fn the_loopback_carries_what_it_says() {
        let peer: IpAddr = Ipv4Addr::LOCALHOST.into();
        let mut prober = Prober::open(None, peer, 0).unwrap();
        prober.first_answer().unwrap();
        let found = path_mtu(&mut prober, 9000).unwrap();
        assert_eq!((found.carried, found.tried), (9000, 9000));
        // UDP, which needs no rights, says the same.
        let mut prober = Prober::with(Kind::Udp, Some(peer), peer, 1).unwrap();
        prober.first_answer().unwrap();
        assert_eq!(path_mtu(&mut prober, 1500).unwrap().probe, "UDP");
    }
}
