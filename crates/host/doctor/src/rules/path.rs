//! Peers: whether their port answers, and what the path carries.

use crate::check::{Judged, Seen, Verdict, known};
use crate::facts::{Facts, Known, PathMtu, Peer, PortState, Route};
use crate::fix::Fix;
use crate::rules::figure;
use crate::wishes::Wishes;

fn about(peer: &Peer) -> String {
    let name = crate::wishes::Peer {
        host: peer.host.clone(),
        port: peer.port,
    };
    name.to_string()
}

/// Each peer's port.
pub(super) fn port(host: &Facts, _wishes: &Wishes) -> Judged {
    Ok(host
        .peers
        .iter()
        .map(|peer| one_port(host, peer).about(about(peer)))
        .collect())
}

fn one_port(host: &Facts, peer: &Peer) -> Seen {
    let address = match &peer.address.known {
        Known::Value(address) => address,
        Known::Unknown(why) => {
            return Seen::failure(why.clone())
                .why("This host cannot connect to a peer whose name does not resolve.")
                .mend("add the peer to DNS or /etc/hosts, or specify its IP address");
        }
    };
    let interfaces = host.interfaces.get().into_iter().flatten();
    let mut own = interfaces.flat_map(|interface| &interface.addresses);
    if own.any(|net| net.addr() == *address) {
        return Seen::warning(format!("{address} is this host's own address"))
            .why("A connection to the local host does not test the network.")
            .mend("specify the address of another host");
    }
    let state = match known(&peer.port_state) {
        Ok(state) => *state,
        Err(_) => return Seen::not_run("the connection test failed with an inconclusive error"),
    };
    judge_port(state, peer)
}

fn judge_port(state: PortState, peer: &Peer) -> Seen {
    let port = peer.port;
    match state {
        PortState::Open => Seen::ok(format!("port {port} accepts connections")),
        PortState::Closed => Seen::failure(format!(
            "port {port} is closed: the peer refused the connection"
        ))
        .why("No service listens on this port of the peer, or its firewall rejects the connection.")
        .mend("on the peer, start the service and check its address and port"),
        PortState::Filtered if peer.round_trip_us.get().is_some() => Seen::failure(format!(
            "port {port} is filtered: the peer is up, but the port does not respond"
        ))
        .why("A firewall on the peer or on the path drops the packets.")
        .mend("run `sanctum doctor --fix` on the peer, or open the port on the firewall between the hosts"),
        PortState::Filtered => Seen::failure(format!(
            "the peer does not respond to ping or on port {port}"
        ))
        .why("The peer is down, the network path is broken, or a firewall drops all packets.")
        .mend("check that the peer is up and connected to this network"),
        PortState::Rejected => {
            Seen::failure(format!("port {port} is blocked: a firewall rejected the connection"))
                .why("A firewall on the peer or a router on the path rejects the packets.")
                .mend("run `sanctum doctor --fix` on the peer, or open the port on the firewall between the hosts")
        }
        PortState::Unreachable => Seen::failure("the peer is unreachable")
            .why("There is no route to the peer, or no host has that address.")
            .mend("check the address, the routes (`ip route`) and the cable"),
    }
}

/// Each peer's path.
pub(super) fn mtu(host: &Facts, wishes: &Wishes) -> Judged {
    let one = |peer: &Peer| one_path(host, wishes, peer).about(peer.host.clone());
    Ok(host.peers.iter().map(one).collect())
}

fn one_path(host: &Facts, wishes: &Wishes, peer: &Peer) -> Seen {
    let (path, route) = match (&peer.path.known, &peer.route.known) {
        (Known::Value(path), Known::Value(route)) => (path, route),
        (Known::Unknown(why), _) | (_, Known::Unknown(why)) => return Seen::not_run(why.clone()),
    };
    let mut seen = if path.carried >= path.tried {
        Seen::ok(format!(
            "the path carries {}-byte packets, the full MTU of {}",
            path.carried, route.interface
        ))
    } else if let Some(gateway) = route.gateway {
        let told = path
            .believed
            .is_some_and(|believed| believed <= path.carried);
        behind_router(host, path, &gateway.to_string(), told)
    } else {
        on_segment(host, path, route)
    };
    if wishes.mtu.is_some_and(|wished| path.carried < wished) && seen.verdict != Verdict::Ok {
        // Smaller packets would make it work, and are not what was wished for.
        seen.verdict = Verdict::Failure;
        seen.fix = seen
            .fix
            .filter(|fix| !matches!(fix, Fix::InterfaceMtu { .. }));
    }
    let seen = seen.measure("carried", figure(path.carried.into()), "bytes");
    seen.measure("interface", figure(path.tried.into()), "bytes")
}

fn behind_router(host: &Facts, path: &PathMtu, gateway: &str, told: bool) -> Seen {
    let saw = format!(
        "the path MTU through router {gateway} is {}, but the interface MTU is {}",
        path.carried, path.tried
    );
    if told {
        return Seen::warning(format!("{saw}; path MTU discovery works"))
            .why("Connections use smaller packets and depend on ICMP messages from the router.")
            .mend(format!(
                "raise the MTU of the links behind {gateway} to {}",
                path.tried
            ));
    }
    let key = "net.ipv4.tcp_mtu_probing";
    let probing = host.settings.get(key).and_then(|fact| fact.get());
    let saw = format!("{saw}; path MTU discovery fails");
    let mend = format!(
        "allow ICMP \"fragmentation needed\" messages, or raise the MTU behind {gateway} to {}",
        path.tried
    );
    match probing.map(String::as_str) {
        Some("1" | "2") => Seen::warning(format!("{saw}, but TCP MTU probing is enabled"))
            .why("Each connection stalls for several seconds before it falls back to smaller packets.")
            .mend(mend),
        _ => Seen::failure(saw)
            .why("Full-size packets are silently dropped: logins succeed, but large transfers hang.")
            .mend(format!("{mend}; workaround: `sysctl -w {key}=1`"))
            .fix(Fix::Sysctl {
                key: key.to_owned(),
                value: "1".to_owned(),
            }),
    }
}

/// Switches do not fragment and do not tell: the interface must not say more than they carry.
fn on_segment(host: &Facts, path: &PathMtu, route: &Route) -> Seen {
    let name = &route.interface;
    let seen = Seen::failure(format!(
        "{name} has MTU {}, but the network segment carries only {}-byte packets",
        path.tried, path.carried
    ))
    .why("Full-size packets are silently dropped: logins succeed, but large transfers hang.");
    let by_hand = format!(
        "raise the MTU of the switches and peers to {}, or run `ip link set dev {name} mtu {}`",
        path.tried, path.carried
    );
    let seen = seen.mend(by_hand);
    match segment_mtu(host, name) {
        Some(mtu) => seen.fix(Fix::InterfaceMtu {
            interface: name.clone(),
            mtu,
            was: path.tried,
        }),
        None => seen,
    }
}

/// What all of a segment's peers agree on, where the interface may be set by itself.
///
/// Not below the least of IPv6, nor for a member or the carrier of another interface; and not where
/// one peer takes more: then it is that peer's neighbour who is wrong.
fn segment_mtu(host: &Facts, name: &str) -> Option<u32> {
    let interfaces = host.interfaces.get()?;
    let own = interfaces.iter().find(|interface| interface.name == name)?;
    let is_below = |other: &crate::facts::Interface| {
        other.master.as_deref() == Some(name) || other.lower.as_deref() == Some(name)
    };
    if own.master.is_some() || own.lower.is_some() || interfaces.iter().any(is_below) {
        return None;
    }
    let here = host.peers.iter().filter_map(|peer| {
        let route = peer.route.get().filter(|route| route.interface == name)?;
        let path = peer.path.get()?;
        route.gateway.is_none().then_some(path.carried)
    });
    let carried: Vec<u32> = here.collect();
    let first = *carried.first()?;
    let agreed = carried.iter().all(|one| *one == first);
    (agreed && first >= crate::limits::INTERFACE_MTU_MIN).then_some(first)
}
