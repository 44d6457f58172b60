//! Chooses and binds the addresses of the HTTPS listeners, and checks that they can be used.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::{Ipv6Addr, SocketAddr, UdpSocket};

use api::{Result, problem};
use host_ops::{HostOps, accounts};
use parking_lot::Mutex;
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use tokio::net::{TcpListener, TcpStream};

use crate::limits;

/// The addresses that have a listener. Locked while binding, so that [`check`] cannot collide with a new listener.
pub(crate) type Bound = Mutex<BTreeSet<SocketAddr>>;

/// Who is let in at an address.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Open {
    pub(crate) machines: bool,
    pub(crate) people: bool,
    /// A cluster address, which only one node has at a time.
    pub(crate) floating: bool,
}

/// The addresses to listen on. Those of the web console also get `challenge_ports`.
pub(crate) fn wanted(app: &HostOps, challenge_ports: &[u16]) -> BTreeMap<SocketAddr, Open> {
    let clustered = app.cluster();
    let listen = clustered.options().listen;
    let port = listen.first().map_or(node::limits::PORT, SocketAddr::port);
    let mut open: BTreeMap<SocketAddr, Open> = BTreeMap::new();
    for address in listen {
        open.entry(address).or_default().machines = true;
    }
    if let Ok(current) = app.current() {
        for address in &current.document.service.console {
            open.entry(*address).or_default().people = true;
        }
    }
    if let Some(node) = clustered.node() {
        let own = node
            .member()
            .voter()
            .look(|state| state.settings.addresses.clone());
        let here = Open {
            machines: true,
            people: accounts::console_access::is_open(app),
            floating: true,
        };
        open.extend(
            own.iter()
                .map(|net| (SocketAddr::new(net.addr(), port), here)),
        );
    }
    for (address, console) in open.clone().into_iter().filter(|(_, open)| open.people) {
        for port in challenge_ports {
            let challenges = Open {
                floating: console.floating,
                ..Open::default()
            };
            open.entry(SocketAddr::new(address.ip(), *port))
                .or_insert(challenges);
        }
    }
    open
}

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
///
/// Asks the routing table whether the address can be a source, which sends no packet. Binding alone succeeds with
/// `ip_nonlocal_bind`, and listing the interfaces can block the thread that sends heartbeats.
pub(crate) fn is_unassigned(address: SocketAddr) -> bool {
    // IPv4 verifies the given source. IPv6 does not, but selects the destination as the source if it is local.
    let source = match address {
        SocketAddr::V4(_) => address.ip(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    match UdpSocket::bind((source, 0)) {
        Ok(socket) => {
            let selected = socket.connect(address).and_then(|()| socket.local_addr());
            !selected.is_ok_and(|selected| selected.ip() == address.ip())
        }
        Err(error) => error.kind() == ErrorKind::AddrNotAvailable,
    }
}

/// Refuses addresses that cannot be bound.
pub(crate) fn check(bound: &Bound, addresses: &[SocketAddr]) -> Result<()> {
    let bound = bound.lock();
    // Skip wildcards and excess addresses: settings validation reports them.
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
            problem!(Refused, "cannot listen on {address}: {error}").next(next)
        })?;
    }
    Ok(())
}

/// Ends a connection soon whose other end has lost its power: it may have something that only one can have.
pub(crate) fn notice_loss(stream: &TcpStream) {
    let socket = SockRef::from(stream);
    let probes = TcpKeepalive::new()
        .with_time(limits::PROBE_AFTER)
        .with_interval(limits::PROBE_AFTER);
    // Without it the connection ends later.
    let _ = socket.set_tcp_keepalive(&probes);
    let _ = socket.set_tcp_user_timeout(Some(limits::LOST_AFTER));
}
