//! Packets of an interface, as they pass, through a packet socket (root, or CAP_NET_RAW).
//!
//! The kernel drops what is not taken in time; how much is told ([`Live::dropped`]). A filter in the
//! kernel keeps away what has none of the ports, where the interface has Ethernet headers.

use std::io::{self, IoSliceMut};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::time::Duration;

use nix::errno::Errno;
use nix::ifaddrs::getifaddrs;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{
    AddressFamily, ControlMessageOwned, LinkAddr, MsgFlags, SockFlag, SockProtocol, SockType, bind,
    recvmsg, setsockopt, socket, sockopt,
};
use socket2::{SockFilter, SockRef};
use thiserror::Error;

use crate::capture::Packet;
use crate::limits;
use crate::packet::Link;

/// Interfaces with an Ethernet header: Ethernet itself and loopback.
const WITH_ETHERNET: [u16; 2] = [1, 772];
/// Interfaces whose packets begin with the IP header (tunnels, no header at all).
const WITH_IP: [u16; 4] = [65_534, 768, 776, 778];
/// Loopback.
const LOOPBACK: u16 = 772;
/// Packet type of what this host sends.
const OUTGOING: u8 = 4;

/// What keeps an interface from being listened to.
#[derive(Debug, Error)]
pub enum LiveError {
    /// There is none of this name.
    #[error("interface {name} does not exist (available: {known})")]
    NoInterface {
        /// The name.
        name: String,
        /// Those there are.
        known: String,
    },
    /// Its packets begin with something unknown.
    #[error("cannot capture on {name}: unsupported link type {kind}")]
    Kind {
        /// The interface.
        name: String,
        /// The kernel's number of its kind.
        kind: u16,
    },
    /// The kernel does not let us.
    #[error("cannot open a packet socket on {name}")]
    Open {
        /// The interface.
        name: String,
        /// Why not.
        #[source]
        source: io::Error,
    },
    /// The interface went away, or something else happened.
    #[error("cannot read from the packet socket")]
    Read(#[source] io::Error),
}

/// A socket on an interface.
#[derive(Debug)]
pub struct Live {
    socket: OwnedFd,
    interface: usize,
    loopback: bool,
    link: Link,
    buffer: Vec<u8>,
    control: Vec<u8>,
    /// The kernel's count, and what was told of it.
    dropped: (u32, u64),
}

impl Live {
    /// Listens to an interface.
    ///
    /// # Errors
    /// [`LiveError`]
    pub fn open(name: &str, ports: &[u16]) -> Result<Self, LiveError> {
        let failed = |errno: Errno| LiveError::Open {
            name: name.to_owned(),
            source: errno.into(),
        };
        let address = interface(name, failed)?;
        let kind = address.hatype();
        let link = if WITH_ETHERNET.contains(&kind) {
            Link::Ethernet
        } else if WITH_IP.contains(&kind) {
            Link::Ip
        } else {
            let name = name.to_owned();
            return Err(LiveError::Kind { name, kind });
        };
        let socket = socket(
            AddressFamily::Packet,
            SockType::Raw,
            SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK,
            SockProtocol::EthAll,
        )
        .map_err(failed)?;
        bind(socket.as_raw_fd(), &address).map_err(failed)?;
        setsockopt(&socket, sockopt::RxqOvfl, &1).map_err(failed)?;
        setsockopt(&socket, sockopt::ReceiveTimestampns, &true).map_err(failed)?;
        // Root may have more than the system's bound; without it, the bound is what there is.
        let size = limits::RECEIVE_BUFFER_BYTES;
        if setsockopt(&socket, sockopt::RcvBufForce, &size).is_err() {
            setsockopt(&socket, sockopt::RcvBuf, &size).map_err(failed)?;
        }
        if link == Link::Ethernet && !ports.is_empty() {
            // Without the filter everything comes, and is looked at here.
            let _ = SockRef::from(&socket).attach_filter(&filter(ports));
        }
        Ok(Self {
            socket,
            interface: address.ifindex(),
            loopback: kind == LOOPBACK,
            link,
            buffer: vec![0; limits::PACKET_BYTES_MAX],
            control: nix::cmsg_space!(nix::sys::time::TimeSpec, u32),
            dropped: (0, 0),
        })
    }

    /// What its packets begin with.
    #[must_use]
    pub const fn link(&self) -> Link {
        self.link
    }

    /// Packets that the kernel dropped since the last call, as far as it has told.
    pub const fn dropped(&mut self) -> u64 {
        std::mem::replace(&mut self.dropped.1, 0)
    }

    /// Waits for packets and hands them over until there are none, or `sink` wants no more; whether
    /// it does.
    ///
    /// # Errors
    /// [`LiveError::Read`]
    pub fn turn(
        &mut self,
        wait: Duration,
        sink: &mut dyn FnMut(&Packet) -> bool,
    ) -> Result<bool, LiveError> {
        let millis = u16::try_from(wait.as_millis()).unwrap_or(u16::MAX);
        let mut polled = [PollFd::new(self.socket.as_fd(), PollFlags::POLLIN)];
        match poll(&mut polled, PollTimeout::from(millis)) {
            Ok(0) | Err(Errno::EINTR) => return Ok(true),
            Ok(_) => {}
            Err(errno) => return Err(LiveError::Read(errno.into())),
        }
        for _ in 0..limits::PACKETS_AT_ONCE {
            match self.receive()? {
                None => return Ok(true),
                Some(None) => {}
                Some(Some(packet)) => {
                    if !sink(&packet) {
                        return Ok(false);
                    }
                }
            }
        }
        Ok(true)
    }

    /// Stops capturing. Returns whether captured packets are still unread.
    #[must_use]
    pub fn finish(&self) -> bool {
        let nothing = [SockFilter::new(op::RETURN, 0, 0, 0)];
        let mut polled = [PollFd::new(self.socket.as_fd(), PollFlags::POLLIN)];
        SockRef::from(&self.socket).attach_filter(&nothing).is_ok()
            && poll(&mut polled, PollTimeout::ZERO) == Ok(1)
    }

    /// One packet; `Some(None)` for one that is not to be looked at.
    fn receive(&mut self) -> Result<Option<Option<Packet>>, LiveError> {
        let mut parts = [IoSliceMut::new(&mut self.buffer)];
        let received = recvmsg::<LinkAddr>(
            self.socket.as_raw_fd(),
            &mut parts,
            Some(&mut self.control),
            MsgFlags::MSG_TRUNC,
        );
        let received = match received {
            Ok(received) => received,
            Err(Errno::EAGAIN) => return Ok(None),
            Err(Errno::EINTR) => return Ok(Some(None)),
            Err(errno) => return Err(LiveError::Read(errno.into())),
        };
        let mut time_ns: u64 = 0;
        let mut kernel = self.dropped.0;
        for message in received.cmsgs().into_iter().flatten() {
            match message {
                ControlMessageOwned::ScmTimestampns(time) => {
                    let seconds = u64::try_from(time.tv_sec()).unwrap_or(0);
                    let nanos = u64::try_from(time.tv_nsec()).unwrap_or(0);
                    time_ns = seconds.saturating_mul(1_000_000_000).saturating_add(nanos);
                }
                ControlMessageOwned::RxqOvfl(count) => kernel = count,
                _ => {}
            }
        }
        let (length, address) = (received.bytes, received.address);
        let new = kernel.wrapping_sub(self.dropped.0);
        self.dropped = (kernel, self.dropped.1.saturating_add(new.into()));
        let Some(address) = address else {
            return Ok(Some(None));
        };
        // What came before the socket was bound is of any interface; on loopback everything passes
        // twice, going out and coming in.
        let is_twice = self.loopback && address.pkttype() == OUTGOING;
        if address.ifindex() != self.interface || is_twice {
            return Ok(Some(None));
        }
        let kept = length.min(self.buffer.len());
        Ok(Some(Some(Packet {
            time_ns,
            link: self.link,
            bytes: self.buffer.get(..kept).unwrap_or_default().to_vec(),
            length,
        })))
    }
}

/// The link address of an interface.
fn interface(name: &str, failed: impl Fn(Errno) -> LiveError) -> Result<LinkAddr, LiveError> {
    let mut known = Vec::new();
    for one in getifaddrs().map_err(failed)? {
        let link = one.address.and_then(|it| it.as_link_addr().copied());
        let Some(link) = link else { continue };
        if one.interface_name == name {
            return Ok(link);
        }
        known.push(one.interface_name);
    }
    Err(LiveError::NoInterface {
        name: name.to_owned(),
        known: known.join(", "),
    })
}

/// Instructions of the classic packet filter.
mod op {
    pub(super) const LOAD_16: u16 = 0x28;
    pub(super) const LOAD_8: u16 = 0x30;
    pub(super) const LOAD_16_AT_X: u16 = 0x48;
    pub(super) const IP_HEADER_TO_X: u16 = 0xb1;
    pub(super) const JUMP_IF: u16 = 0x15;
    pub(super) const JUMP_IF_BITS: u16 = 0x45;
    pub(super) const RETURN: u16 = 0x06;
}

/// TCP over IPv4 or IPv6 with one of the ports at either end; and everything with a VLAN tag that
/// the kernel has left in place, or with IPv6 extension headers, which are looked at here.
fn filter(ports: &[u16]) -> Vec<SockFilter> {
    let ports = ports.get(..ports.len().min(16)).unwrap_or_default();
    // For each end: one load and as many comparisons.
    let comparisons = ports.len();
    let jump = |distance: usize| u8::try_from(distance).unwrap_or(u8::MAX);
    let end = |load: u16, source: u32, to_take: usize| {
        let mut code = Vec::new();
        let lines = comparisons.saturating_add(1).saturating_mul(2);
        for (number, at) in [source, source.saturating_add(2)].into_iter().enumerate() {
            code.push(SockFilter::new(load, 0, 0, at));
            for (index, port) in ports.iter().enumerate() {
                let done = number
                    .saturating_mul(comparisons.saturating_add(1))
                    .saturating_add(index)
                    .saturating_add(2);
                let distance = lines.saturating_sub(done).saturating_add(to_take);
                code.push(SockFilter::new(
                    op::JUMP_IF,
                    jump(distance),
                    0,
                    u32::from(*port),
                ));
            }
        }
        code
    };
    let lines = comparisons.saturating_add(1).saturating_mul(2);
    let drop_line = || SockFilter::new(op::RETURN, 0, 0, 0);
    let take_line = || SockFilter::new(op::RETURN, 0, 0, u32::MAX);
    // IPv4: five lines, the ports, drop, take.
    let mut ipv4 = vec![
        SockFilter::new(op::LOAD_8, 0, 0, 23),
        SockFilter::new(op::JUMP_IF, 0, jump(lines.saturating_add(3)), 6),
        SockFilter::new(op::LOAD_16, 0, 0, 20),
        SockFilter::new(op::JUMP_IF_BITS, jump(lines.saturating_add(1)), 0, 0x1fff),
        SockFilter::new(op::IP_HEADER_TO_X, 0, 0, 14),
    ];
    ipv4.extend(end(op::LOAD_16_AT_X, 14, 1));
    ipv4.extend([drop_line(), take_line()]);
    let mut ipv6 = vec![
        SockFilter::new(op::LOAD_8, 0, 0, 20),
        // Extension headers are looked at here; UDP and ICMP are not.
        SockFilter::new(op::JUMP_IF, jump(lines.saturating_add(2)), 0, 17),
        SockFilter::new(op::JUMP_IF, jump(lines.saturating_add(1)), 0, 58),
        SockFilter::new(op::JUMP_IF, 0, jump(lines.saturating_add(1)), 6),
    ];
    ipv6.extend(end(op::LOAD_16, 54, 1));
    ipv6.extend([drop_line(), take_line()]);
    let mut code = vec![
        SockFilter::new(op::LOAD_16, 0, 0, 12),
        SockFilter::new(op::JUMP_IF, 4, 0, 0x0800),
        SockFilter::new(op::JUMP_IF, jump(ipv4.len().saturating_add(3)), 0, 0x86dd),
        SockFilter::new(op::JUMP_IF, 1, 0, 0x8100),
        drop_line(),
        take_line(),
    ];
    code.extend(ipv4);
    code.extend(ipv6);
    code
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interface_that_is_not_there_is_told_with_those_that_are() {
        let error = Live::open("no-such-0", &[3260]).unwrap_err();
        assert!(error.to_string().contains("lo"), "{error}");
    }
}
