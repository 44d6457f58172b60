//! Binds the addresses of the HTTPS listeners, and checks that they can be used.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};

use api::{Code, Problem};
use parking_lot::Mutex;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::TcpListener;

use crate::limits;

/// The addresses that have a listener. Locked while binding, so that [`check`] cannot collide with a new listener.
pub(crate) type Bound = Mutex<BTreeSet<SocketAddr>>;

/// Listens on an address, even if the host does not have it yet.
pub(crate) fn bind(address: SocketAddr) -> std::io::Result<TcpListener> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    socket.set_reuse_address(true)?;
    match address {
        SocketAddr::V4(_) => socket.set_freebind_v4(true)?,
        SocketAddr::V6(_) => {
            socket.set_only_v6(true)?;
            socket.set_freebind_v6(true)?;
        }
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(limits::BACKLOG)?;
    TcpListener::from_std(socket.into())
}

/// Whether no interface of this host has the address.
pub(crate) fn is_unassigned(mut address: SocketAddr) -> bool {
    address.set_port(0);
    UdpSocket::bind(address).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}

/// Refuses addresses that cannot be bound.
pub(crate) fn check(bound: &Bound, addresses: &[SocketAddr]) -> Result<(), Problem> {
    let bound = bound.lock();
    // The settings refuse wildcards and longer lists.
    for &address in addresses.iter().take(settings::limits::LISTEN_MAX) {
        if bound.contains(&address) || address.ip().is_unspecified() {
            continue;
        }
        bind(address).map_err(|error| {
            let next = match error.kind() {
                ErrorKind::AddrInUse => "choose another port, or stop the program that uses this one (`ss -ltnp` names it)",
                ErrorKind::PermissionDenied => "choose a port above 1023",
                _ => "choose an address of this host (`ip address` lists them)",
            };
            Problem::new(Code::Refused, format!("cannot listen on {address}: {error}")).next(next)
        })?;
    }
    Ok(())
}
