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
    "One broken cable or switch cuts the hosts from each other and from their disks.";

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
        "Cable",
        "Used by the cluster",
    ];
    let shown = table(head, rows);
    let mut seen = Vec::new();
    if !nets.iter().any(|network| is_everywhere(network, evidence)) {
        let none = Seen::failure("there is no network that all hosts are in")
            .why("Hosts that cannot reach each other cannot decide who has what.")
            .mend("give each host an address in one network, or correct their prefixes");
        seen.push(none);
    }
    for network in nets.iter().filter(|network| network.members.len() > 1) {
        let hosts = evidence.hosts.iter().enumerate();
        let away = hosts.filter(|(index, _)| !network.members.contains_key(index));
        let away: Vec<&str> = away.map(|(_, host)| host.name()).collect();
        if !away.is_empty() {
            let missing = Seen::warning(format!("{} is not in it", list(away)))
                .why("Roles whose address is in this network cannot run there.")
                .mend("connect the host, or leave it out of the possible owners of such roles");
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
    let second = "connect a second network, on other cables and another switch";
    if shared.len() < 2 {
        let text = format!(
            "all hosts share {}: {names}",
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
            let one = Seen::warning(format!("{names} all go by {cable}"));
            seen.push(one.about(host.name()).why(ONE_BREAK).mend(second));
        }
    }
    if seen.is_empty() {
        seen.push(Seen::ok(format!(
            "all hosts share {names}, on cables of their own"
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
            let text = format!("{one} takes it for {net}, {two} for {other}");
            let differs = Seen::failure(text)
                .why("Some packets go to a router, or nowhere: one host reaches the other, and not back.")
                .mend("set the same prefix on all hosts");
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
            let differs = Seen::warning(format!("largest packets: {}", sizes.join("; ")))
                .why("What is larger than the smallest of them vanishes on its way there.")
                .mend("set the same MTU on all hosts and switches of the network");
            seen.push(differs.about(network.net.to_string()));
        }
    }
    if seen.is_empty() {
        seen.push(Seen::ok(
            "prefixes and packet sizes are the same on all hosts",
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
            let dhcp = Seen::warning(format!("{} can change: it is given by DHCP", list(leased)))
                .why("The other hosts look for this one where it was when it joined.")
                .mend("set the address by hand, or reserve it for ever at the DHCP server");
            seen.push(dhcp.about(host.name()));
        }
    }
    if seen.is_empty() {
        seen.push(Seen::ok(
            "those by which hosts find each other are set by hand",
        ));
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
                "{} answers, but not at UDP port {port}",
                seen.at.ip()
            ))
            .why("Heartbeats go there. Without them the host counts as lost.")
            .mend(format!(
                "let UDP port {port} in at {} and on firewalls between",
                seen.to
            ))
        } else {
            Seen::failure(format!("nothing comes back from {}", seen.at.ip()))
                .why("The hosts cannot reach each other over this network.")
                .mend("check addresses, cables, switches (VLANs) and firewalls between them")
        });
    };
    let percent = lost * 100 / times.len();
    let text = format!("{lost} of {} packets were lost", times.len());
    let mend = "look for errors at interfaces (ip -s link), cables and switch ports";
    if percent > LOST_MAX.1 {
        let why = "Hosts count as lost when their heartbeats do not arrive.";
        return Some(Seen::failure(text).why(why).mend(mend));
    }
    if percent > LOST_MAX.0 {
        let why = "Each lost packet is a pause, and many of them end a connection.";
        return Some(Seen::warning(text).why(why).mend(mend));
    }
    (middle > ROUND_TRIP_MAX).then(|| {
        Seen::failure(format!("a round trip takes {} ms", millis(middle)))
            .why("Every decision of the cluster waits for several of them.")
            .mend("build the cluster of hosts that are nearer to each other")
    })
}

pub(crate) fn communication(evidence: &Evidence) -> Judged {
    if evidence.ways.is_empty() {
        return Err(Missing::new("there are no two hosts in one network"));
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
        "Way",
        "Lost",
        "Round trip (median)",
        "99 of 100 within",
    ];
    let mut told = match seen.len() {
        0 => Seen::ok(format!("all {} are fine", count(rows.len(), "way"))),
        bad => Seen::ok(format!(
            "{} of {} are fine",
            rows.len().saturating_sub(bad),
            count(rows.len(), "way")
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
        title: format!("Round trips in {net}, one after the other"),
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
                    "packets of {} bytes arrive, those of {} that the interface sends do not",
                    path.carried, path.tried
                );
                let narrow = Seen::failure(text)
                    .why("Small messages pass, and the first large transfer hangs.")
                    .mend(format!(
                        "raise the MTU of switches between them to {}, or lower that of all hosts to {}",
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
        seen.push(Seen::ok(format!("packets of {sizes} bytes arrive whole")));
    }
    if seen.is_empty() {
        return Err(Missing::new("no way between two hosts could be tried"));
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
            Some(PortState::Closed) => format!("nothing listens at {}", one.at),
            Some(PortState::Filtered) => format!("nothing comes back from {}", one.at),
            Some(PortState::Rejected) => format!("a firewall forbids {}", one.at),
            Some(PortState::Unreachable) => format!("there is no way to {}", one.at),
            None => continue,
        };
        let mut others = evidence.ways.iter();
        let another = others.any(|other| {
            (&other.from, &other.to) == (&one.from, &one.to)
                && state(other) == Some(PortState::Open)
        });
        let judged = if another {
            Seen::warning(text).why("The hosts cannot use this network when the others fail.")
        } else {
            Seen::failure(text).why("The hosts cannot speak with each other.")
        };
        let mend = match state(one) {
            Some(PortState::Closed) => format!("on {}: sanctum host listen {}", one.to, one.at),
            _ => format!(
                "let TCP port {} in at {} and on firewalls between",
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
            "{} accept connections",
            count(open, "way")
        )));
    }
    if seen.is_empty() {
        return Err(Missing::new("no way between two hosts could be tried"));
    }
    Ok(seen)
}
