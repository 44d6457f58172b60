//! Networks that hosts share, and how packets go there.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use doctor::check::{Judged, Missing, Seen, Verdict};
use doctor::facts::{Known, PortState};
use doctor::show::{Cell, Plot, Series, Show};
use ipnet::IpNet;

use super::{count, judged_table, list, millis, table};
use crate::evidence::{Evidence, Shared, WaySeen, networks as found};
use crate::request::Way;

/// Parts of packets lost past which a way is bad, and past which it cannot be used, in percent.
const LOST_MAX: (usize, usize) = (1, 10);
/// No two hosts of one cluster are further apart than this, in microseconds.
const ROUND_TRIP_MAX: u64 = 500_000;
/// Ways of one network that are drawn: the slowest ones.
const DRAWN_MAX: usize = 6;

const ONE_BREAK: &str =
    "A single cable or switch failure disconnects the hosts from each other and from their disks.";

fn is_everywhere(network: &Shared<'_>, evidence: &Evidence) -> bool {
    network.members.len() == evidence.hosts.len()
}

pub(crate) fn networks(evidence: &Evidence) -> Judged {
    let nets = found(&evidence.hosts);
    let rows = nets.iter().flat_map(|network| {
        network.members.iter().map(|(host, member)| {
            let cables: Vec<&str> = member.cables.iter().copied().collect();
            let listens = member.listens.map_or("no", |_| "yes");
            [
                network.net.to_string(),
                evidence.hosts[*host].name().to_owned(),
                member.address.to_string(),
                member.interface.name.clone(),
                cables.join(", "),
                listens.to_owned(),
            ]
        })
    });
    let head = [
        "Network",
        "Host",
        "Address",
        "Interface",
        "Physical interface",
        "Used by the cluster",
    ];
    let shown = table(head, rows);
    let mut seen = Vec::new();
    if !nets.iter().any(|network| is_everywhere(network, evidence)) {
        let none = Seen::failure("the hosts have no network in common")
            .why("Hosts that cannot reach each other cannot form a quorum.")
            .mend("give each host an address in the same subnet, or correct the prefix lengths");
        seen.push(none);
    }
    for network in nets.iter().filter(|network| network.members.len() > 1) {
        let hosts = evidence.hosts.iter().enumerate();
        let away = hosts.filter(|(index, _)| !network.members.contains_key(index));
        let away: Vec<&str> = away.map(|(_, host)| host.name()).collect();
        if !away.is_empty() {
            let missing = Seen::warning(format!("no address in this network on {}", list(away)))
                .why("Roles with an address in this network cannot run on these hosts.")
                .mend("connect the hosts to the network, or exclude them from the possible owners of such roles");
            seen.push(missing.about(network.net.to_string()));
        }
    }
    let told = Seen::ok(count(nets.len(), "network")).show(shown);
    seen.push(told);
    Ok(seen)
}

pub(crate) fn separation(evidence: &Evidence) -> Judged {
    let nets = found(&evidence.hosts);
    let shared: Vec<_> = nets
        .iter()
        .filter(|network| is_everywhere(network, evidence))
        .collect();
    let names = list(shared.iter().map(|network| network.net.to_string()));
    let second = "connect a second network with separate cables and a separate switch";
    if shared.len() < 2 {
        let text = format!(
            "the hosts share only {}: {names}",
            count(shared.len(), "network")
        );
        return Ok(vec![Seen::warning(text).why(ONE_BREAK).mend(second)]);
    }
    let mut seen = Vec::new();
    for (index, host) in evidence.hosts.iter().enumerate() {
        let members = shared
            .iter()
            .filter_map(|network| network.members.get(&index));
        let cables: BTreeSet<&str> = members
            .flat_map(|member| member.cables.iter().copied())
            .collect();
        if let [cable] = cables.iter().copied().collect::<Vec<_>>()[..] {
            let one = Seen::warning(format!("{names} all use physical interface {cable}"));
            seen.push(one.about(host.name()).why(ONE_BREAK).mend(second));
        }
    }
    if seen.is_empty() {
        seen.push(Seen::ok(format!(
            "all hosts share {names}, on separate physical interfaces"
        )));
    }
    Ok(seen)
}

pub(crate) fn prefixes(evidence: &Evidence) -> Judged {
    let nets = found(&evidence.hosts);
    let mut seen = Vec::new();
    let members = || {
        nets.iter().flat_map(|network| {
            network
                .members
                .iter()
                .map(|(host, member)| (network.net, *host, member.address))
        })
    };
    let mut told: BTreeSet<(IpNet, IpNet)> = BTreeSet::new();
    for (net, host, _) in members() {
        let strange = members().find(|(other, at, address)| {
            *other != net && *at != host && net.contains(address) && !told.contains(&(*other, net))
        });
        if let Some((other, at, _)) = strange {
            told.insert((net, other));
            let (one, two) = (evidence.hosts[host].name(), evidence.hosts[at].name());
            let text = format!("the prefix lengths differ: {one} uses {net}, {two} uses {other}");
            let differs = Seen::failure(text)
                .why("Traffic between the hosts may be routed or dropped in one direction.")
                .mend("set the same prefix length on all hosts");
            seen.push(differs.about(net.to_string()));
        }
    }
    for network in &nets {
        let mut sizes: BTreeMap<u32, Vec<&str>> = BTreeMap::new();
        for (host, member) in &network.members {
            let hosts = sizes.entry(member.interface.mtu).or_default();
            hosts.push(evidence.hosts[*host].name());
        }
        if sizes.len() > 1 {
            let sizes = sizes
                .iter()
                .map(|(mtu, hosts)| format!("{mtu} bytes on {}", list(hosts)));
            let sizes: Vec<String> = sizes.collect();
            let differs = Seen::warning(format!("the MTUs differ: {}", sizes.join("; ")))
                .why("Packets larger than the smallest MTU are dropped.")
                .mend("set the same MTU on all hosts and switches of the network");
            seen.push(differs.about(network.net.to_string()));
        }
    }
    if seen.is_empty() {
        seen.push(Seen::ok(
            "prefix lengths and MTUs are the same on all hosts",
        ));
    }
    Ok(seen)
}

pub(crate) fn sources(evidence: &Evidence) -> Judged {
    let mut seen = Vec::new();
    for host in &evidence.hosts {
        let listeners: BTreeSet<IpAddr> = host.about.listen.iter().map(|at| at.ip()).collect();
        let leased = host
            .leased
            .iter()
            .filter(|address| listeners.contains(address));
        let leased: Vec<String> = leased.map(ToString::to_string).collect();
        if !leased.is_empty() {
            let dhcp = Seen::warning(format!("assigned by DHCP: {}", list(leased)))
                .why("If the address changes, the other hosts may no longer reach this host.")
                .mend("configure a static address, or a permanent reservation on the DHCP server");
            seen.push(dhcp.about(host.name()));
        }
    }
    if seen.is_empty() {
        seen.push(Seen::ok("all listen addresses are static"));
    }
    Ok(seen)
}

/// Round trips as they were measured: by the other host's echo, else by what it answers by itself.
pub(super) fn round_trips(way: &Way) -> &[Option<u64>] {
    match &way.echo {
        Some(echo) => echo,
        None => way.seen.round_trips_us.get().map_or(&[], Vec::as_slice),
    }
}

/// The middle of the times, and the one that 99 of 100 do not pass.
pub(super) fn spread(times: &[Option<u64>]) -> Option<(u64, u64)> {
    let mut times: Vec<u64> = times.iter().flatten().copied().collect();
    times.sort_unstable();
    let high = (times.len() * 99).div_ceil(100).saturating_sub(1);
    Some((*times.get(times.len() / 2)?, *times.get(high)?))
}

/// From where to where it leads.
pub(super) fn name(seen: &WaySeen) -> String {
    format!("{} → {}", seen.from, seen.to)
}

/// What is wrong with a way, where something is.
fn trouble(seen: &WaySeen) -> Option<Seen> {
    let way = match &seen.way {
        Ok(way) => way,
        Err(why) => return Some(Seen::not_run(why.clone())),
    };
    let times = round_trips(way);
    let lost = times.iter().filter(|time| time.is_none()).count();
    let Some((middle, _)) = spread(times) else {
        let answers = way.seen.round_trips_us.get();
        let answers = answers.is_some_and(|times| times.iter().any(Option::is_some));
        return Some(if answers && way.echo.is_some() {
            let port = seen.at.port();
            Seen::failure(format!(
                "{} is reachable, but UDP port {port} does not respond",
                seen.at.ip()
            ))
            .why("Heartbeats use this port. Without heartbeats, the node is declared down.")
            .mend(format!(
                "open UDP port {port} on {} and on any firewall in between",
                seen.to
            ))
        } else {
            Seen::failure(format!("no response from {}", seen.at.ip()))
                .why("The hosts cannot reach each other over this network.")
                .mend("check addresses, cables, switches (VLANs) and firewalls between them")
        });
    };
    let percent = lost * 100 / times.len();
    let text = format!("{lost} of {} packets were lost", times.len());
    let mend = "check the interfaces (`ip -s link`), cables and switch ports for errors";
    if percent > LOST_MAX.1 {
        let why = "A node is declared down when its heartbeats are lost.";
        return Some(Seen::failure(text).why(why).mend(mend));
    }
    if percent > LOST_MAX.0 {
        let why = "Packet loss causes delays and can break connections.";
        return Some(Seen::warning(text).why(why).mend(mend));
    }
    (middle > ROUND_TRIP_MAX).then(|| {
        Seen::failure(format!(
            "the median round-trip time is {} ms",
            millis(middle)
        ))
        .why("Every cluster decision takes several round trips.")
        .mend("use hosts with lower network latency between them")
    })
}

pub(crate) fn communication(evidence: &Evidence) -> Judged {
    if evidence.ways.is_empty() {
        return Err(Missing::new("no two hosts share a network"));
    }
    let mut seen = Vec::new();
    let mut rows = Vec::new();
    for one in &evidence.ways {
        let trouble = trouble(one);
        let verdict = trouble
            .as_ref()
            .map_or(Verdict::Ok, |trouble| trouble.verdict);
        let times = one.way.as_ref().map_or(&[][..], round_trips);
        let (middle, high) = spread(times).unzip();
        let told = |time: Option<u64>| {
            time.map_or_else(|| "–".to_owned(), |time| format!("{} ms", millis(time)))
        };
        let lost = times.iter().filter(|time| time.is_none()).count();
        rows.push([
            one.net.to_string().into(),
            Cell::judged(name(one), verdict),
            format!("{lost} of {}", times.len()).into(),
            told(middle).into(),
            told(high).into(),
        ]);
        seen.extend(trouble.map(|trouble| trouble.about(format!("{} in {}", name(one), one.net))));
    }
    let head = [
        "Network",
        "Path",
        "Lost",
        "Round trip (median)",
        "Round trip (99th percentile)",
    ];
    let mut told = match seen.len() {
        0 => Seen::ok(format!("{} passed", count(rows.len(), "path"))),
        bad => Seen::ok(format!(
            "{} of {} passed",
            rows.len().saturating_sub(bad),
            count(rows.len(), "path")
        )),
    };
    let nets: BTreeSet<IpNet> = evidence.ways.iter().map(|one| one.net).collect();
    for net in nets {
        told = told.show(plot(evidence, net));
    }
    seen.push(told.show(judged_table(head, rows)));
    Ok(seen)
}

/// Round trips of the slowest ways of a network.
fn plot(evidence: &Evidence, net: IpNet) -> Show {
    let ways = evidence.ways.iter().filter(|one| one.net == net);
    let ways = ways.filter_map(|one| Some((one, round_trips(one.way.as_ref().ok()?))));
    let mut ways: Vec<_> = ways.filter(|(_, times)| !times.is_empty()).collect();
    ways.sort_by_key(|(_, times)| std::cmp::Reverse(spread(times)));
    ways.truncate(DRAWN_MAX);
    let series = ways.into_iter().map(|(one, times)| Series {
        name: name(one),
        figures: times.iter().map(|time| time.map(millis)).collect(),
    });
    Show::Plot(Plot {
        title: format!("Successive round-trip times in {net}"),
        unit: "ms".to_owned(),
        series: series.collect(),
    })
}

pub(crate) fn packet_size(evidence: &Evidence) -> Judged {
    let mut seen = Vec::new();
    let mut largest = BTreeSet::new();
    for one in &evidence.ways {
        let Ok(way) = &one.way else { continue };
        let about = format!("{} in {}", name(one), one.net);
        match &way.seen.path.known {
            Known::Unknown(why) => seen.push(Seen::not_run(why.clone()).about(about)),
            Known::Value(path) if path.carried < path.tried => {
                let text = format!(
                    "the path MTU is {} bytes, but the interface MTU is {} bytes",
                    path.carried, path.tried
                );
                let narrow = Seen::failure(text)
                    .why("Small messages get through, but large transfers hang.")
                    .mend(format!(
                        "raise the MTU of the switches between the hosts to {}, or lower the MTU of all hosts to {}",
                        path.tried, path.carried
                    ));
                seen.push(narrow.about(about));
            }
            Known::Value(path) => {
                largest.insert(path.carried);
            }
        }
    }
    if !largest.is_empty() {
        let sizes = list(largest.iter().map(ToString::to_string));
        seen.push(Seen::ok(format!(
            "packets of {sizes} bytes arrive unfragmented"
        )));
    }
    if seen.is_empty() {
        return Err(Missing::new(
            "no network path between the hosts could be tested",
        ));
    }
    Ok(seen)
}

pub(crate) fn machine_port(evidence: &Evidence) -> Judged {
    let state = |one: &WaySeen| Some(*one.way.as_ref().ok()?.seen.port_state.get()?);
    let mut seen = Vec::new();
    let mut open = 0;
    for one in &evidence.ways {
        let text = match state(one) {
            Some(PortState::Open) => {
                open += 1;
                continue;
            }
            Some(PortState::Closed) => format!("no service is listening on {}", one.at),
            Some(PortState::Filtered) => format!("no response from {}", one.at),
            Some(PortState::Rejected) => format!("a firewall rejects connections to {}", one.at),
            Some(PortState::Unreachable) => format!("no route to {}", one.at),
            None => continue,
        };
        let mut others = evidence.ways.iter();
        let another = others.any(|other| {
            (&other.from, &other.to) == (&one.from, &one.to)
                && state(other) == Some(PortState::Open)
        });
        let judged = if another {
            Seen::warning(text)
                .why("The hosts cannot fall back to this network if the others fail.")
        } else {
            Seen::failure(text).why("The hosts cannot communicate with each other.")
        };
        let mend = match state(one) {
            Some(PortState::Closed) => format!(
                "on {}, add the address with `sanctum host set --listen {}` (repeat `--listen` for its other addresses)",
                one.to, one.at
            ),
            _ => format!(
                "open TCP port {} on {} and on any firewall in between",
                one.at.port(),
                one.to
            ),
        };
        seen.push(
            judged
                .mend(mend)
                .about(format!("{} in {}", name(one), one.net)),
        );
    }
    if open > 0 {
        seen.push(Seen::ok(format!(
            "the cluster port is open on {}",
            count(open, "path")
        )));
    }
    if seen.is_empty() {
        return Err(Missing::new(
            "no network path between the hosts could be tested",
        ));
    }
    Ok(seen)
}
