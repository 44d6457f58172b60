//! Interfaces, their separation and speed, names, own ports.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::check::{Judged, Missing, Seen, known};
use crate::facts::{Fact, Facts, Interface, Known, Listener};
use crate::rules::cables::{self, Cable};
use crate::rules::packages::install;
use crate::rules::{count, figure, is_link_local};
use crate::wishes::{Network, Purpose, Role, Selector, Wishes};

/// Interfaces that carry addresses of their own to other hosts, and are up.
pub(super) fn carrying(interfaces: &[Interface]) -> Vec<&Interface> {
    let usable = |one: &&Interface| is_reached(one) && !cables::below(one, interfaces).is_empty();
    interfaces.iter().filter(usable).collect()
}

fn is_reached(one: &Interface) -> bool {
    let routable = one.addresses.iter().any(|net| !is_link_local(net.addr()));
    one.kind != "loopback" && one.up && routable
}

/// What there is, and what is wrong with it alone.
pub(super) fn interfaces(host: &Facts, _wishes: &Wishes) -> Judged {
    let all = known(&host.interfaces)?;
    let mut seen = Vec::new();
    for one in all.iter().filter(|one| one.kind != "loopback") {
        let addresses: Vec<String> = one.addresses.iter().map(ToString::to_string).collect();
        let text = format!("{}, MTU {}, {}", one.kind, one.mtu, addresses.join(" "));
        let text = text.trim_end_matches([',', ' ']).to_owned();
        let judged = if one.up {
            Seen::ok(text)
        } else if one.addresses.is_empty() {
            continue;
        } else if cables::below(one, all).is_empty() {
            Seen::ok(format!("{text}: idle host-internal interface"))
        } else {
            Seen::warning(format!("{text}: the interface is down or has no carrier"))
                .why("The addresses of this interface are unreachable.")
                .mend(format!(
                    "check the cable, then run `ip link set dev {} up`",
                    one.name
                ))
        };
        seen.push(judged.about(&one.name));
    }
    if !all.iter().any(is_reached) {
        let none = Seen::failure("no active interface has an IP address")
            .why("Other hosts cannot reach this host.")
            .mend("configure an IP address on a network interface");
        seen.push(none);
    }
    Ok(seen)
}

/// Interfaces that a network is found on.
pub(super) fn found_on<'a>(network: &Network, interfaces: &'a [Interface]) -> Vec<&'a Interface> {
    let is_on = |one: &&Interface| match &network.on {
        Selector::Interface(name) => one.name == *name,
        Selector::Net(net) => one.addresses.iter().any(|own| net.contains(&own.addr())),
    };
    interfaces.iter().filter(is_on).collect()
}

/// What shares a cable: the VLANs there that each purpose has.
#[derive(Default)]
struct Shared<'a> {
    bond: bool,
    vlans: BTreeMap<Purpose, BTreeSet<Option<&'a str>>>,
}

impl Shared<'_> {
    /// No two purposes are in one VLAN.
    fn is_split(&self) -> bool {
        let all: BTreeSet<_> = self.vlans.values().flatten().collect();
        all.len() == self.vlans.values().map(BTreeSet::len).sum::<usize>()
    }

    fn judged(&self, unit: &str) -> Seen {
        let names: Vec<&str> = self.vlans.keys().map(|purpose| purpose.name()).collect();
        let names = names.join(", ");
        let seen = if self.vlans.len() < 2 {
            return Seen::ok(format!("dedicated to {names} traffic")).about(unit);
        } else if self.bond && self.is_split() {
            Seen::warning(format!("the {names} networks are VLANs on one bond, {unit}")).why(
                "The bond survives a port failure, but the networks share its bandwidth: storage load can delay heartbeats.",
            )
        } else {
            Seen::failure(format!("the {names} networks share one interface, {unit}")).why(
                "Storage load can delay heartbeats, and one port failure takes down all of these networks.",
            )
        };
        seen.mend("use a separate interface and subnet for each type of traffic")
            .about(unit)
    }
}

/// Public, private and storage traffic on networks of their own.
pub(super) fn separation(host: &Facts, wishes: &Wishes) -> Judged {
    let all = known(&host.interfaces)?;
    if wishes.networks.is_empty() {
        return Ok(vec![untold(all, wishes.role)]);
    }
    let mut seen = Vec::new();
    let mut used: BTreeMap<&str, Shared<'_>> = BTreeMap::new();
    for network in &wishes.networks {
        let found = found_on(network, all);
        let name = network.purpose.name();
        let up: Vec<&&Interface> = found.iter().filter(|one| one.up).collect();
        if up.is_empty() {
            let where_ = if found.is_empty() {
                "matches no interface"
            } else {
                "is down"
            };
            let gone = Seen::failure(format!("the {name} network {} {where_}", network.on))
                .why("Its traffic uses another network or fails.")
                .mend("connect and configure the interface, or correct --network");
            seen.push(gone.about(name));
        }
        for one in up {
            let mut cables = cables::below(one, all);
            if cables.is_empty() {
                // A tunnel, or a network inside the host: it is what it was said to be.
                cables.push(Cable {
                    unit: one,
                    vlan: None,
                });
            }
            for cable in cables {
                let shared = used.entry(&cable.unit.name).or_default();
                shared.bond = matches!(cable.unit.kind.as_str(), "bond" | "team");
                let vlans = shared.vlans.entry(network.purpose).or_default();
                vlans.insert(cable.vlan);
            }
        }
    }
    seen.extend(used.iter().map(|(unit, shared)| shared.judged(unit)));
    seen.extend(portals(host, wishes, all));
    Ok(seen)
}

/// Without a word about purposes: one network alone is seen all the same.
fn untold(all: &[Interface], role: Role) -> Seen {
    let cables = carrying(all)
        .into_iter()
        .flat_map(|one| cables::below(one, all));
    let hardware: BTreeSet<&str> = cables.map(|cable| cable.unit.name.as_str()).collect();
    if hardware.len() > 1 {
        let names: Vec<&str> = hardware.into_iter().collect();
        return Seen::ok(format!(
            "multiple interfaces have IP addresses: {}",
            names.join(", ")
        ));
    }
    let Some(name) = hardware.first() else {
        return Seen::not_run("no physical interface has an IP address");
    };
    let seen = Seen::warning(format!(
        "all traffic shares one interface: only {name} has IP addresses"
    ));
    let storage = if role == Role::San {
        "initiators"
    } else {
        "portals"
    };
    seen.why(format!(
        "Storage, cluster and client traffic compete for bandwidth, and one port failure stops all of it. Connect \
         {storage} over a dedicated network with two paths."
    ))
    .mend("add an interface for storage, then run the check with --network storage=INTERFACE")
}

/// Portals are to be reached over the storage network, where there is one.
fn portals(host: &Facts, wishes: &Wishes, all: &[Interface]) -> Vec<Seen> {
    let of = |purpose| {
        let networks = wishes
            .networks
            .iter()
            .filter(move |one| one.purpose == purpose);
        networks
            .flat_map(|network| found_on(network, all))
            .map(|one| one.name.clone())
    };
    let storage: BTreeSet<String> = of(Purpose::Storage).collect();
    let public: BTreeSet<String> = of(Purpose::Public).collect();
    if wishes.role != Role::Node || storage.is_empty() {
        return Vec::new();
    }
    let mut seen = Vec::new();
    for peer in host
        .peers
        .iter()
        .filter(|peer| peer.port == crate::wishes::ISCSI_PORT)
    {
        let Some(route) = peer.route.get() else {
            continue;
        };
        let name = &route.interface;
        if public.contains(name) && !storage.contains(name) {
            let wrong = Seen::warning(format!(
                "the route to the portal uses {name}, which is on the public network"
            ))
            .why("Storage traffic uses the public network instead of the storage network.")
            .mend("use the portal's address on the storage network, or correct the route");
            seen.push(wrong.about(&peer.host));
        }
    }
    seen
}

/// Two interfaces in one network answer for each other.
pub(super) fn same_segment(host: &Facts, _wishes: &Wishes) -> Judged {
    let all = known(&host.interfaces)?;
    let mut nets: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for one in carrying(all) {
        let routable = one
            .addresses
            .iter()
            .filter(|net| !is_link_local(net.addr()));
        for net in routable.filter(|net| net.prefix_len() < net.max_prefix_len()) {
            nets.entry(net.trunc().to_string())
                .or_default()
                .insert(&one.name);
        }
    }
    let shared = nets.iter().filter(|(_, names)| names.len() > 1);
    let mut seen: Vec<Seen> = shared
        .map(|(net, names)| {
            let names: Vec<&str> = names.iter().copied().collect();
            Seen::warning(format!("{} are in the same subnet, {net}", names.join(" and ")))
                .why(
                    "The kernel answers ARP requests on each interface but sends through only one, so the links are not redundant.",
                )
                .mend("put each interface in its own subnet, or bond the interfaces")
                .about(net)
        })
        .collect();
    if seen.is_empty() {
        seen.push(Seen::ok(format!(
            "{}, each on one interface",
            count(nets.len(), "network")
        )));
    }
    Ok(seen)
}

/// Each address once: as the kernel found, and among the hosts that were looked at.
pub(super) fn duplicates(hosts: &[Facts], _wishes: &Wishes) -> Judged {
    let mut owners: BTreeMap<IpAddr, BTreeSet<&str>> = BTreeMap::new();
    let mut seen = Vec::new();
    let mut asked = 0;
    for host in hosts {
        let Some(all) = host.interfaces.get() else {
            continue;
        };
        asked += 1;
        if let Known::Unknown(why) = &host.doubled.known {
            let unasked = Seen::not_run(format!("{}: {why}", host.host)).about("ARP");
            seen.push(if why.contains("not installed") {
                unasked.mend(install(host, "arping"))
            } else {
                unasked
            });
        }
        let answered = host.doubled.get().map_or(&[][..], Vec::as_slice);
        for one in all {
            let is_here =
                |address: &&IpAddr| one.addresses.iter().any(|net| net.addr() == **address);
            let others = answered.iter().filter(is_here);
            for address in one.duplicates.iter().chain(others) {
                seen.push(twice(*address, &format!("{} and another host", host.host)));
            }
            // Networks inside a host have the same addresses on each: 172.17.0.1, 192.168.122.1.
            if cables::below(one, all).is_empty() {
                continue;
            }
            let addresses = one.addresses.iter().map(ipnet::IpNet::addr);
            for address in addresses.filter(|address| !is_link_local(*address)) {
                owners.entry(address).or_default().insert(&host.host);
            }
        }
    }
    if asked == 0 {
        return Err(Missing::new("no host reported its addresses"));
    }
    for (address, names) in owners.iter().filter(|(_, names)| names.len() > 1) {
        let names: Vec<&str> = names.iter().copied().collect();
        seen.push(twice(*address, &names.join(" and ")));
    }
    if seen.is_empty() {
        let text = format!("no duplicates among {}", count(owners.len(), "address"));
        seen.push(Seen::ok(text.replace("addresss", "addresses")));
    }
    Ok(seen)
}

fn twice(address: IpAddr, who: &str) -> Seen {
    Seen::failure(format!("{address} is used by {who}"))
        .why("Packets reach either host, so connections fail at random.")
        .mend("change the address on one of the hosts")
        .about(address.to_string())
}

/// Interfaces that wishes about speed and packets are for: those of the storage network, else those
/// by which the peers are reached. `None`: neither was told.
fn wished_for<'a>(
    host: &Facts,
    wishes: &Wishes,
    all: &'a [Interface],
) -> Option<Vec<&'a Interface>> {
    let storage = wishes.networks.iter();
    let storage = storage.filter(|network| network.purpose == Purpose::Storage);
    let found: Vec<&Interface> = storage.flat_map(|one| found_on(one, all)).collect();
    if !found.is_empty() {
        return Some(found);
    }
    let routes = host.peers.iter().filter_map(|peer| peer.route.get());
    let names: BTreeSet<&str> = routes.map(|route| route.interface.as_str()).collect();
    let found: Vec<&Interface> = all
        .iter()
        .filter(|one| names.contains(one.name.as_str()))
        .collect();
    (!found.is_empty()).then_some(found)
}

/// Packets as large as wished.
pub(super) fn packet_size(host: &Facts, wishes: &Wishes) -> Judged {
    let Some(wished) = wishes.mtu else {
        return Ok(Vec::new());
    };
    let all = known(&host.interfaces)?;
    let asked = wished_for(host, wishes, all).unwrap_or_else(|| {
        // One of them is enough: that of an office network need not be.
        let largest = carrying(all).into_iter().max_by_key(|one| one.mtu);
        largest.into_iter().collect()
    });
    let one = |one: &&Interface| {
        let text = format!("{} has MTU {}", one.name, one.mtu);
        let seen = if one.mtu >= wished {
            Seen::ok(text)
        } else {
            Seen::failure(format!("{text}, expected {wished}"))
                .why("Smaller packets cost more CPU time at both ends, which limits throughput on fast links.")
                .mend(format!(
                    "set MTU {wished} on the switch ports and peers, then run `ip link set dev {} mtu {wished}`",
                    one.name
                ))
        };
        seen.about(&one.name)
    };
    Ok(asked.iter().map(one).collect())
}

/// Links as fast as wished, and full duplex.
pub(super) fn speed(host: &Facts, wishes: &Wishes) -> Judged {
    let all = known(&host.interfaces)?;
    let asked = wished_for(host, wishes, all).map(|found| {
        let cables = found.into_iter().flat_map(|one| cables::below(one, all));
        let names = cables.map(|cable| cable.unit.name.as_str());
        names.collect::<BTreeSet<&str>>()
    });
    // Where nothing was told, one link that is as fast is enough.
    let fastest = all
        .iter()
        .filter(|one| one.up)
        .filter_map(|one| one.speed_mbit);
    let fastest = fastest.max().unwrap_or(0);
    let is_asked = |one: &Interface, mbit: u64| match &asked {
        Some(names) => names.contains(one.name.as_str()),
        None => mbit == fastest,
    };
    let mut seen = Vec::new();
    for one in all.iter().filter(|one| one.up && one.master.is_none()) {
        if one.duplex.as_deref() == Some("half") {
            let half = Seen::failure("the link is half duplex")
                .why("Half duplex causes collisions and low throughput. The usual cause is a duplex mismatch with the switch port.")
                .mend("enable autonegotiation at both ends, or set both to full duplex");
            seen.push(half.about(&one.name));
        }
        let Some(mbit) = one.speed_mbit else {
            continue;
        };
        let text = format!("{mbit} Mbit/s");
        let judged = match wishes.link_mbit {
            Some(wished) if mbit < wished && is_asked(one, mbit) => {
                Seen::failure(format!("{text}, expected {wished} Mbit/s"))
                    .why("A faulty cable, a slower switch port or failed autonegotiation limits the link speed.")
                    .mend("check the cable, the switch port and the transceiver")
            }
            _ => Seen::ok(text),
        };
        seen.push(
            judged
                .measure("speed", figure(mbit), "Mbit/s")
                .about(&one.name),
        );
    }
    if seen.is_empty() {
        return Err(Missing::new(
            "no active interface reports a link speed (virtual interfaces do not)",
        ));
    }
    Ok(seen)
}

/// Bonds with all their members.
pub(super) fn bonds(host: &Facts, _wishes: &Wishes) -> Judged {
    let all = known(&host.interfaces)?;
    let mut seen = Vec::new();
    for one in all.iter().filter(|one| one.kind == "bond") {
        let Some(bond) = &one.bond else {
            seen.push(Seen::not_run("cannot read the bond's members").about(&one.name));
            continue;
        };
        let down: Vec<&str> = bond
            .members
            .iter()
            .filter(|(_, up)| !**up)
            .map(|(name, _)| name.as_str())
            .collect();
        let members = count(bond.members.len(), "member");
        let text = format!("{members}, {}", bond.mode);
        seen.push(if !down.is_empty() {
            Seen::warning(format!("{text}; down: {}", down.join(", ")))
                .why("The bond is degraded. Another link failure can take the network down.")
                .mend("check the cables and switch ports of the members that are down")
                .about(&one.name)
        } else if bond.members.len() < 2 {
            Seen::warning(format!("{text}: no redundancy"))
                .why("A bond with one member does not survive a link failure.")
                .mend("add a second interface to the bond")
                .about(&one.name)
        } else {
            Seen::ok(text).about(&one.name)
        });
    }
    Ok(seen)
}

/// Errors that mean that the lookup itself did not run. Hosts of the first release report a timeout as "did not end".
const LOOKUP_NOT_RUN: [&str; 3] = ["not installed", "timed out", "did not end"];

/// The host's own name leads to an address that others can use.
pub(super) fn names(host: &Facts, wishes: &Wishes) -> Judged {
    let addresses = match &host.names.own.known {
        Known::Value(addresses) => addresses,
        Known::Unknown(why) if LOOKUP_NOT_RUN.iter().any(|text| why.contains(text)) => {
            return Err(Missing::new(why.clone()));
        }
        Known::Unknown(why) => {
            return Ok(vec![
                Seen::warning(why.clone())
                    .why("Programs that resolve the host name stall or fail.")
                    .mend(format!(
                        "add `ADDRESS {}` to /etc/hosts, or to DNS",
                        host.host
                    )),
            ]);
        }
    };
    let listed: Vec<String> = addresses.iter().map(ToString::to_string).collect();
    let listed = listed.join(", ");
    let own = known(&host.interfaces)?;
    let is_own = |address: &IpAddr| {
        own.iter()
            .any(|one| one.addresses.iter().any(|net| net.addr() == *address))
    };
    let loopback = addresses.iter().all(IpAddr::is_loopback);
    let stranger = addresses
        .iter()
        .find(|one| !one.is_loopback() && !is_own(one));
    Ok(vec![if loopback {
        let text = format!("{} resolves only to loopback ({listed})", host.host);
        let seen = if wishes.role == Role::Node {
            Seen::warning(text)
        } else {
            Seen::note(text)
        };
        seen.why("Services that advertise this address are unreachable from other hosts.")
            .mend(format!(
                "map `{}` to the host's network address in /etc/hosts",
                host.host
            ))
    } else if let Some(stranger) = stranger {
        Seen::warning(format!(
            "{} resolves to {listed}, but {stranger} is not an address of this host",
            host.host
        ))
        .why("Clients that use the name connect to the wrong host or fail.")
        .mend("correct DNS or /etc/hosts")
    } else {
        Seen::ok(format!("{} resolves to {listed}", host.host))
    }])
}

/// Whether anybody answers questions about names.
pub(super) fn name_servers(host: &Facts, _wishes: &Wishes) -> Judged {
    let servers = known(&host.names.servers)?;
    if servers.is_empty() {
        return Ok(vec![
            Seen::note("no DNS server is configured; only names in /etc/hosts resolve")
                .why("Peers, time servers and package repositories are reachable only by IP address.")
                .mend("add DNS servers to the network configuration"),
        ]);
    }
    let one = |(address, answer): (&IpAddr, &Fact<u64>)| {
        let seen = match &answer.known {
            Known::Value(time) => Seen::ok(format!("responds in {time} µs")),
            Known::Unknown(why) => Seen::warning(format!("the DNS query failed: {why}"))
                .why(
                    "Each name lookup can stall for seconds, so logins, mounts and commands appear to hang.",
                )
                .mend("correct the server's address in /etc/resolv.conf, or start the DNS server"),
        };
        seen.about(address.to_string())
    };
    Ok(servers.iter().map(one).collect())
}

/// Own addresses lead back to a name.
pub(super) fn reverse(host: &Facts, _wishes: &Wishes) -> Judged {
    let nameless: Vec<String> = host
        .names
        .reverse
        .iter()
        .filter(|(_, name)| name.get().is_none())
        .map(|(address, _)| address.to_string())
        .collect();
    Ok(vec![if nameless.is_empty() {
        Seen::ok("all addresses of this host have reverse DNS entries")
    } else {
        Seen::note(format!("no reverse DNS entry for {}", nameless.join(", ")))
            .why("Logs show addresses instead of names. Nothing stops working.")
            .mend("add PTR records to DNS, or add entries to /etc/hosts")
    }])
}

/// Programs of ours, as the kernel shows their names.
const OURS: [&str; 2] = ["sanctumd", "sanctum"];

/// Own ports are free, or ours already.
pub(super) fn own_ports(host: &Facts, _wishes: &Wishes) -> Judged {
    let one = |port: &crate::facts::Port| {
        let number = port.port;
        let seen = match &port.listener.known {
            Known::Unknown(why) => Seen::not_run(why.clone()),
            Known::Value(None) => Seen::ok(format!("port {number} is free")),
            Known::Value(Some(listener)) => taken(number, listener),
        };
        seen.about(number.to_string())
    };
    Ok(host.ports.iter().map(one).collect())
}

fn taken(port: u16, listener: &Listener) -> Seen {
    let who = match (&listener.program, listener.pid) {
        (Some(program), Some(pid)) => format!("{program} (PID {pid})"),
        _ => "an unknown process".to_owned(),
    };
    let text = format!("port {port} is in use by {who} on {}", listener.address);
    let why = "Sanctum cannot listen on this port.";
    match &listener.program {
        Some(program) if OURS.contains(&program.as_str()) => Seen::ok(text),
        Some(program) => Seen::failure(text).why(why).mend(format!(
            "stop {program}, or configure Sanctum to use another port"
        )),
        None => Seen::warning(text)
            .why(why)
            .mend("run the check as root to identify the process"),
    }
}
