//! The networks that this host asks and answers in, as its interfaces come and go.

use std::collections::{HashMap, HashSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use boxed::JoinSet;
use ipnet::IpNet;
use net::{Interface, InterfaceKind, Net};
use peerdist::discovery;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::UdpSocket;
use tokio::time::sleep;

use super::Inner;
use crate::limits;

/// A network that this host asks and answers in.
#[derive(Debug)]
pub(super) struct Way {
    pub(super) index: u32,
    pub(super) network: IpNet,
    pub(super) socket: UdpSocket,
}

/// The sockets of the groups.
#[derive(Clone, Debug)]
pub(super) struct Ears {
    pub(super) v4: Arc<UdpSocket>,
    pub(super) v6: Option<Arc<UdpSocket>>,
}

/// The socket of a group.
pub(super) fn ear(domain: Domain) -> io::Result<UdpSocket> {
    let socket = Socket::new(domain, Type::DGRAM, Some(Protocol::UDP))?;
    // Other programs of this host speak WS-Discovery, too.
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    let address: IpAddr = match domain {
        Domain::IPV6 => {
            socket.set_only_v6(true)?;
            Ipv6Addr::UNSPECIFIED.into()
        }
        _ => Ipv4Addr::UNSPECIFIED.into(),
    };
    socket.bind(&SocketAddr::new(address, discovery::PORT).into())?;
    UdpSocket::from_std(socket.into())
}

/// Follows the interfaces of this host.
pub(super) async fn tend(inner: Arc<Inner>, ears: Ears) {
    let mut hearing = Hearing::new();
    loop {
        let interfaces = match Net::open() {
            Ok(net) => net.interfaces().await,
            Err(error) => Err(error),
        };
        let interfaces = match interfaces {
            Ok(interfaces) => interfaces,
            Err(error) => {
                // What is known still holds.
                tracing::warn!(%error, "cannot list the network interfaces");
                sleep(limits::INTERFACES_EVERY).await;
                continue;
            }
        };
        let wanted = wanted(&interfaces, &inner.parts.interfaces);
        follow(&inner, &mut hearing, wanted, &ears);
        inner.heard.lock().tidy();
        sleep(limits::INTERFACES_EVERY).await;
    }
}

/// Those who hear answers, by the interface's number and the network: an interface that is made anew has another number.
type Hearing = HashMap<(u32, IpNet), JoinSet<()>>;

/// Asks and hears in the networks that are wanted, and in no others.
fn follow(inner: &Arc<Inner>, hearing: &mut Hearing, wanted: Vec<(u32, IpNet)>, ears: &Ears) {
    hearing.retain(|place, _| wanted.contains(place));
    inner
        .ways
        .write()
        .retain(|way| hearing.contains_key(&(way.index, way.network)));
    for (index, network) in wanted {
        if hearing.contains_key(&(index, network)) {
            continue;
        }
        match way(index, network, inner.parts.port, ears) {
            Ok(way) => {
                let way = Arc::new(way);
                let mut task = JoinSet::new();
                let (listener, at) = (Arc::clone(inner), Arc::clone(&way));
                task.spawn(async move { listener.hear(&at).await });
                hearing.insert((index, network), task);
                inner.ways.write().push(way);
            }
            Err(error) => {
                tracing::debug!(%error, %network, "cannot start peer discovery on this network")
            }
        }
    }
}

/// The networks to ask in: this host's address there, one where it has several, with the interface's number.
fn wanted(interfaces: &[Interface], named: &[String]) -> Vec<(u32, IpNet)> {
    let usable = interfaces.iter().filter(|one| match named {
        [] => one.up && one.kind == InterfaceKind::Network,
        named => one.up && named.contains(&one.name),
    });
    let networks = usable.flat_map(|one| one.addresses.iter().map(|network| (one.index, *network)));
    // Answers cannot say through which interface an address of one link is reached.
    let usable = |network: &IpNet| match network {
        IpNet::V4(network) => network.prefix_len() < 32,
        IpNet::V6(network) => network.prefix_len() < 128 && !network.addr().is_unicast_link_local(),
    };
    let mut seen = HashSet::new();
    networks
        .filter(|(_, network)| usable(network))
        .filter(|(index, network)| seen.insert((*index, network.trunc())))
        .collect()
}

/// Opens the socket that sends probes in one network, and joins the multicast group there.
///
/// Answers come back to the probe's source port, from an address that connection tracking does not relate to the multicast
/// probe. The socket therefore uses the fixed `port`, which a firewall rule can name.
fn way(index: u32, network: IpNet, port: u16, ears: &Ears) -> io::Result<Way> {
    let socket = Socket::new(
        Domain::for_address(SocketAddr::new(network.addr(), 0)),
        Type::DGRAM,
        Some(Protocol::UDP),
    )?;
    let (group, group_v6) = discovery::GROUPS;
    let joined = match network {
        IpNet::V4(network) => {
            socket.set_multicast_if_v4(&network.addr())?;
            // Questions stay in their network.
            socket.set_multicast_ttl_v4(1)?;
            ears.v4.join_multicast_v4(group, network.addr())
        }
        IpNet::V6(_) => {
            socket.set_multicast_if_v6(index)?;
            socket.set_multicast_hops_v6(1)?;
            let v6 = ears.v6.as_ref().ok_or(io::ErrorKind::Unsupported)?;
            v6.join_multicast_v6(&group_v6, index)
        }
    };
    match joined {
        // Another address of the same interface has joined already.
        Err(error) if error.kind() != io::ErrorKind::AddrInUse => return Err(error),
        _ => {}
    }
    socket.set_nonblocking(true)?;
    // After a change of settings, the previous socket may still be closing.
    socket.set_reuse_address(true)?;
    if let Err(error) = socket.bind(&SocketAddr::new(network.addr(), port).into()) {
        tracing::warn!(%error, port, "cannot use this UDP port for discovery; a firewall may drop responses from peers");
        socket.bind(&SocketAddr::new(network.addr(), 0).into())?;
    }
    Ok(Way {
        index,
        network,
        socket: UdpSocket::from_std(socket.into())?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_interface_that_was_made_anew_is_asked_at_again() {
        let (inner, _directory) = super::super::tests::inner();
        let v4 = Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap());
        let ears = Ears { v4, v6: None };
        let mut hearing = Hearing::new();
        for index in [1, 2] {
            let wanted = vec![(index, "127.0.0.1/8".parse().unwrap())];
            follow(&inner, &mut hearing, wanted, &ears);
            let ways: Vec<_> = inner.ways.read().iter().map(|way| way.index).collect();
            assert_eq!(ways, [index]);
        }
    }
}
