//! Peers: their address, the way there, whether their port answers, and what the path carries.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::thread;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::collect::command::Output;
use crate::collect::path::{Prober, path_mtu};
use crate::collect::{names, run};
use crate::facts::{Fact, Interface, PathMtu, Peer, PortState, Route};
use crate::limits;
use crate::wishes::{self, Wishes};

pub(super) fn look(interfaces: &Fact<Vec<Interface>>, wishes: &Wishes) -> Vec<Peer> {
    let peers = wishes.peers.iter().take(limits::PEERS_MAX).enumerate();
    thread::scope(|scope| {
        let running: Vec<_> = peers
            .map(|(number, peer)| scope.spawn(move || one(number, peer, interfaces)))
            .collect();
        let ended = running.into_iter().filter_map(|thread| thread.join().ok());
        ended.collect()
    })
}

fn one(number: usize, peer: &wishes::Peer, interfaces: &Fact<Vec<Interface>>) -> Peer {
    let address = address(&peer.host);
    let unknown = |how: &str| Fact::unknown(how, "cannot resolve the peer's address");
    let Ok(there) = address else {
        return Peer {
            host: peer.host.clone(),
            port: peer.port,
            address: Fact::from(format!("getent ahosts {}", peer.host), address),
            route: unknown_as("ip route get"),
            port_state: unknown_as("connecting"),
            round_trip_us: unknown("ICMP echo"),
            path: unknown_as("path MTU probe"),
        };
    };
    let route = route(there, interfaces);
    let prober = Prober::open(None, there, number);
    let (round_trip, prober) = match prober {
        Ok(mut prober) => match prober.first_answer() {
            Ok(time) => (Ok(time), Ok(prober)),
            Err(why) => (Err(why.clone()), Err(why)),
        },
        Err(why) => (Err(why.clone()), Err(why)),
    };
    let state = connect(SocketAddr::new(there, peer.port), round_trip.is_ok());
    let path = carried(&route, prober);
    Peer {
        host: peer.host.clone(),
        port: peer.port,
        address: Fact::from(format!("getent ahosts {}", peer.host), address),
        route: Fact::from(format!("ip route get {there}"), route),
        port_state: Fact::from(format!("connecting to {there} port {}", peer.port), state),
        round_trip_us: Fact::from(
            "ICMP echo, or UDP to a closed port",
            round_trip.map(|time| u64::try_from(time.as_micros()).unwrap_or(u64::MAX)),
        ),
        path: Fact::from("path MTU probe", path),
    }
}

/// How packets go from one of our addresses to another host.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Way {
    /// Round trips in microseconds; `None` for each packet that was lost.
    pub round_trips_us: Fact<Vec<Option<u64>>>,
    /// Largest packets that arrive.
    pub path: Fact<PathMtu>,
    /// What became of a connection.
    pub port_state: Fact<PortState>,
    /// The same at another port, where that was tried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub door_state: Option<Fact<PortState>>,
}

/// Looks at the way from an own address to another host: `count` round trips, packets of up to `mtu`
/// bytes that must not be fragmented, a connection, and one to its port `door`. Blocks, bounded as every collector.
pub fn way(from: IpAddr, to: SocketAddr, door: Option<u16>, count: u32, mtu: u32) -> Way {
    let number = address_number(from) ^ address_number(to.ip());
    let prober = Prober::open(Some(from), to.ip(), number).and_then(|mut prober| {
        prober.first_answer()?;
        Ok(prober)
    });
    let tried = |to: SocketAddr| {
        let state = connect(to, prober.is_ok());
        Fact::from(format!("connecting to {to}"), state)
    };
    let port_state = tried(to);
    let door_state = door.map(|door| tried(SocketAddr::new(to.ip(), door)));
    let (times, path) = match prober {
        Ok(mut prober) => (prober.series(count), path_mtu(&mut prober, mtu)),
        Err(why) => (Err(why.clone()), Err(why)),
    };
    let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    let times = times.map(|times| times.into_iter().map(|time| time.map(micros)).collect());
    Way {
        round_trips_us: Fact::from("round-trip probe", times),
        path: Fact::from("path MTU probe", path),
        port_state,
        door_state,
    }
}

/// Tells probes of ways apart that are looked at side by side.
fn address_number(address: IpAddr) -> usize {
    let bytes = match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    };
    let mix = |sum: usize, byte: &u8| sum.wrapping_mul(31).wrapping_add(usize::from(*byte));
    bytes.iter().fold(0, mix)
}

fn unknown_as<T>(how: &str) -> Fact<T> {
    Fact::unknown(how, "cannot resolve the peer's address")
}

fn carried(
    route: &Result<Route, String>,
    prober: Result<Prober, String>,
) -> Result<PathMtu, String> {
    let route = route.clone()?;
    path_mtu(&mut prober?, route.mtu)
}

fn address(host: &str) -> Result<IpAddr, String> {
    if let Ok(address) = host.parse() {
        return Ok(address);
    }
    let found = names::forward(host)?;
    found
        .first()
        .copied()
        .ok_or_else(|| format!("cannot resolve {host}"))
}

#[derive(Deserialize)]
struct Got {
    dev: Option<String>,
    gateway: Option<IpAddr>,
    prefsrc: Option<IpAddr>,
    /// Set for what a router told, which is forgotten after some minutes.
    expires: Option<u64>,
    #[serde(default)]
    metrics: Vec<Metrics>,
}

#[derive(Deserialize)]
struct Metrics {
    mtu: Option<u32>,
}

fn route(there: IpAddr, interfaces: &Fact<Vec<Interface>>) -> Result<Route, String> {
    let text = run(&["ip", "-j", "route", "get", &there.to_string()]).and_then(Output::wanted)?;
    parse(&text, interfaces.get().map_or(&[], Vec::as_slice))
}

fn parse(text: &str, interfaces: &[Interface]) -> Result<Route, String> {
    let got: Vec<Got> =
        serde_json::from_str(text).map_err(|error| format!("cannot parse the output: {error}"))?;
    let got = got.into_iter().next().ok_or("no route to the peer")?;
    let name = got.dev.ok_or("the route has no interface")?;
    let interface = interfaces.iter().find(|interface| interface.name == name);
    let mtu = interface.map(|interface| interface.mtu);
    let mtu = mtu.ok_or_else(|| format!("no information about interface {name}"))?;
    let set = got.metrics.iter().filter(|_| got.expires.is_none());
    let set = set.filter_map(|metrics| metrics.mtu).min();
    Ok(Route {
        mtu: set.map_or(mtu, |set| set.min(mtu)),
        interface: name,
        gateway: got.gateway,
        source: got.prefsrc,
    })
}

fn connect(there: SocketAddr, answers: bool) -> Result<PortState, String> {
    let Err(error) = TcpStream::connect_timeout(&there, limits::CONNECT_TIME) else {
        return Ok(PortState::Open);
    };
    match error.kind() {
        ErrorKind::ConnectionRefused => Ok(PortState::Closed),
        ErrorKind::TimedOut | ErrorKind::WouldBlock => Ok(PortState::Filtered),
        // A peer that answers other packets is there: somebody on the way said no.
        ErrorKind::HostUnreachable | ErrorKind::PermissionDenied if answers => {
            Ok(PortState::Rejected)
        }
        ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable => Ok(PortState::Unreachable),
        _ => Err(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_are_read() {
        let eth0 = Interface {
            name: "eth0".to_owned(),
            mtu: 9000,
            ..Interface::default()
        };
        let text =
            r#"[{"dst":"10.0.1.2","gateway":"10.0.0.254","dev":"eth0","prefsrc":"10.0.0.1"}]"#;
        let route = parse(text, std::slice::from_ref(&eth0)).unwrap();
        assert_eq!((route.mtu, route.gateway.is_some()), (9000, true));
        assert!(parse(text, &[]).is_err());
        // One that was set is what is sent; one that a router told is what is looked for.
        let set = text.replace("}]", r#","metrics":[{"mtu":1400}]}]"#);
        assert_eq!(parse(&set, std::slice::from_ref(&eth0)).unwrap().mtu, 1400);
        let told = set.replace(r#""metrics""#, r#""expires":599,"metrics""#);
        assert_eq!(parse(&told, std::slice::from_ref(&eth0)).unwrap().mtu, 9000);
        assert!(parse("[]", &[eth0]).is_err());
    }

    #[test]
    fn ports_of_this_host_are_told_apart() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let there = listener.local_addr().unwrap();
        assert_eq!(connect(there, true), Ok(PortState::Open));
        drop(listener);
        assert_eq!(connect(there, true), Ok(PortState::Closed));
    }
}
