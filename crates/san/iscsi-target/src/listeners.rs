//! Listening sockets of the portals.

use std::collections::HashMap;
use std::io;
use std::net::{Shutdown, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::Arc;

use socket2::{Domain, Protocol, SockRef, Socket, Type};

use crate::config::Portal;
use crate::limits;

/// Address and interface: what a socket is bound to.
pub(crate) type Place = (SocketAddr, Option<String>);

/// Sockets in use, by place: a portal that changes only its name or group keeps its socket.
#[derive(Debug, Default)]
pub(crate) struct Listeners {
    pub(crate) sockets: HashMap<Place, ring::Fd>,
}

impl Listeners {
    /// Closes the other sockets. Their ports are free at once, although a canceled accept may still hold a socket.
    pub(crate) fn close_except(&mut self, used: &[Place]) {
        for (_, socket) in self.sockets.extract_if(|place, _| !used.contains(place)) {
            let _ = SockRef::from(&*socket).shutdown(Shutdown::Both);
        }
    }
}

/// Where a portal listens.
pub(crate) fn place(portal: &Portal) -> Place {
    (portal.socket_address(), portal.interface.clone())
}

/// Binds and listens.
///
/// # Errors
/// The system's answer: the address is not there, the port is taken, the interface is unknown.
pub(crate) fn bind(portal: &Portal) -> io::Result<ring::Fd> {
    let address = portal.socket_address();
    let socket = Socket::new(
        Domain::for_address(address),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        // An IPv4 portal on the same port stands beside it.
        socket.set_only_v6(true)?;
    }
    if let Some(interface) = &portal.interface {
        socket.bind_device(Some(interface.as_bytes()))?;
    }
    socket.bind(&address.into())?;
    socket.listen(limits::LISTEN_BACKLOG)?;
    Ok(Arc::new(OwnedFd::from(socket)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_port_is_free_while_an_accept_holds_its_socket() {
        // No other test uses this address.
        let accepting = bind(&Portal::new("a", "127.0.32.60:0".parse().unwrap())).unwrap();
        let address = SockRef::from(&*accepting).local_addr().unwrap();
        let portal = Portal::new("a", address.as_socket().unwrap());
        let mut held = Listeners::default();
        held.sockets.insert(place(&portal), Arc::clone(&accepting));
        held.close_except(&[place(&portal)]);
        assert_eq!(bind(&portal).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        held.close_except(&[]);
        bind(&portal).unwrap();
    }
}
