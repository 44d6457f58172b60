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
            Seen::ok(format!("{text}: idle, and no way to other hosts"))
        } else {
            Seen::warning(format!("{text}: it is down or has no carrier"))
                .why("Addresses of an interface that is down answer nobody.")
                .mend(format!("check the cable; ip link set dev {} up", one.name))
        };
        seen.push(judged.about(&one.name));
    }
    if !all.iter().any(is_reached) {
        let none = Seen::failure("no interface that is up has an address")
            .why("Nobody can reach this host.")
            .mend("configure an address in the way this system does it");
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
            return Seen::ok(format!("{names} traffic alone")).about(unit);
        } else if self.bond && self.is_split() {
            Seen::warning(format!("{names} are VLANs of one bond, {unit}")).why(
                "They survive a broken port. But a burst of one kind of traffic delays the \
                 others: heartbeats are missed under storage load.",
            )
        } else {
            Seen::failure(format!("one network for everything: {names} share {unit}")).why(
                "A burst of one kind of traffic delays the others: heartbeats are missed \
                 under storage load, and one broken port takes all of them away.",
            )
        };
        seen.mend("give each purpose an interface and a network of its own")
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
                "is on no interface"
            } else {
                "is down"
            };
            let gone = Seen::failure(format!("the {name} network {} {where_}", network.on))
                .why("What is to go over it goes over another network, or not at all.")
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
            "several interfaces carry addresses: {}",
            names.join(", ")
        ));
    }
    let Some(name) = hardware.first() else {
        return Seen::not_run("no interface that has a cable carries an address");
    };
    let seen = Seen::warning(format!(
        "one network for everything: only {name} carries addresses"
    ));
    let storage = if role == Role::San {
        "initiators"
    } else {
        "portals"
    };
    seen.why(format!(
        "Storage, cluster and client traffic delay each other, and one broken port takes all of \
         them away; {storage} are best reached over a network of their own, by two paths."
    ))
    .mend("add an interface for storage; tell doctor with --network storage=INTERFACE")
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
                "the portal is reached over {name}, which is public"
            ))
            .why("Storage traffic takes the clients' network although there is one for it.")
            .mend("give the portal's address in the storage network, or correct the route");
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
            Seen::warning(format!("{} are all in {net}", names.join(" and ")))
                .why(
                    "The kernel answers for either on both and sends by one of them only: two \
                     cables that fail as one.",
                )
                .mend("give each interface a network of its own, or bond them")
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
        return Err(Missing::new("no host told its addresses"));
    }
    for (address, names) in owners.iter().filter(|(_, names)| names.len() > 1) {
        let names: Vec<&str> = names.iter().copied().collect();
        seen.push(twice(*address, &names.join(" and ")));
    }
    if seen.is_empty() {
        let text = format!("none of {} was found twice", count(owners.len(), "address"));
        seen.push(Seen::ok(text.replace("addresss", "addresses")));
    }
    Ok(seen)
}

fn twice(address: IpAddr, who: &str) -> Seen {
    Seen::failure(format!("{address} is used by {who}"))
        .why("Packets go now to one, now to the other: connections break at random.")
        .mend("give one of them another address")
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
        let text = format!("{} sends packets of {} bytes", one.name, one.mtu);
        let seen = if one.mtu >= wished {
            Seen::ok(text)
        } else {
            Seen::failure(format!("{text} at most, wished {wished}"))
                .why("Each packet costs CPU at both ends: small ones make fast links slow.")
                .mend(format!(
                    "once its switch ports and peers take {wished}: ip link set dev {} mtu {wished}",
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
                .why("Both ends wait for each other; a switch port is set to something else.")
                .mend("let both ends negotiate, or set both alike");
            seen.push(half.about(&one.name));
        }
        let Some(mbit) = one.speed_mbit else {
            continue;
        };
        let text = format!("{mbit} Mbit/s");
        let judged = match wishes.link_mbit {
            Some(wished) if mbit < wished && is_asked(one, mbit) => {
                Seen::failure(format!("{text}, wished {wished}"))
                    .why("The link is slower than it is to be: a cable, a port, a negotiation.")
                    .mend("check cable, switch port and module")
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
            "no interface that is up tells its speed (virtual ones do not)",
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
            seen.push(Seen::not_run("its members could not be read").about(&one.name));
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
                .why("The bond works on what is left; the next fault takes the network away.")
                .mend("check the cables and switch ports of the members that are down")
                .about(&one.name)
        } else if bond.members.len() < 2 {
            Seen::warning(format!("{text}: nothing is left when it fails"))
                .why("A bond of one protects against nothing.")
                .mend("add a second interface to the bond")
                .about(&one.name)
        } else {
            Seen::ok(text).about(&one.name)
        });
    }
    Ok(seen)
}

/// The host's own name leads to an address that others can use.
pub(super) fn names(host: &Facts, wishes: &Wishes) -> Judged {
    let addresses = match &host.names.own.known {
        Known::Value(addresses) => addresses,
        Known::Unknown(why) if why.contains("not installed") || why.contains("did not end") => {
            return Err(Missing::new(why.clone()));
        }
        Known::Unknown(why) => {
            return Ok(vec![
                Seen::warning(why.clone())
                    .why("Programs that ask for the host's own address wait or fail.")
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
        let text = format!("{} is {listed}: the loopback alone", host.host);
        let seen = if wishes.role == Role::Node {
            Seen::warning(text)
        } else {
            Seen::note(text)
        };
        seen.why("What a service tells others as its address is then one that they cannot use.")
            .mend(format!(
                "in /etc/hosts: the host's address before `{}`",
                host.host
            ))
    } else if let Some(stranger) = stranger {
        Seen::warning(format!(
            "{} is {listed}; {stranger} is on no interface here",
            host.host
        ))
        .why("Others are led to a host that is not this one, or not there.")
        .mend("correct DNS or /etc/hosts")
    } else {
        Seen::ok(format!("{} is {listed}", host.host))
    }])
}

/// Whether anybody answers questions about names.
pub(super) fn name_servers(host: &Facts, _wishes: &Wishes) -> Judged {
    let servers = known(&host.names.servers)?;
    if servers.is_empty() {
        return Ok(vec![
            Seen::note("there is none: only names of /etc/hosts are found")
                .why("Peers, time servers and packages are then reached by address alone.")
                .mend("name the servers where this system configures its network"),
        ]);
    }
    let one = |(address, answer): (&IpAddr, &Fact<u64>)| {
        let seen = match &answer.known {
            Known::Value(time) => Seen::ok(format!("it answers in {time} µs")),
            Known::Unknown(why) => Seen::warning(format!("no answer to a question: {why}"))
                .why(
                    "Each look-up of a name may wait for it for seconds: logins, mounts and \
                     commands seem to hang.",
                )
                .mend("correct its address (/etc/resolv.conf), or start it"),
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
        Seen::ok("own addresses have names")
    } else {
        Seen::note(format!("no name is known for {}", nameless.join(", ")))
            .why("Logs and access rules by name are harder to read; nothing stops working.")
            .mend("add reverse entries to DNS or /etc/hosts")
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
        (Some(program), Some(pid)) => format!("{program} (process {pid})"),
        _ => "a process that may not be looked into".to_owned(),
    };
    let text = format!("port {port} is taken by {who} at {}", listener.address);
    let why = "Our service cannot listen at this port.";
    match &listener.program {
        Some(program) if OURS.contains(&program.as_str()) => Seen::ok(text),
        Some(program) => Seen::failure(text).why(why).mend(format!(
            "stop {program}, or choose another port for the portal"
        )),
        None => Seen::warning(text)
            .why(why)
            .mend("run as root to see who it is"),
    }
}
