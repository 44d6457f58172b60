//! What virtual machines need: to run, to move while they run, and to find a place when their host is lost. Hosts without QEMU
//! are not to have any; where none has it, all but one of these tests say nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use cluster::State;
use cluster::room::{Capacity, Qemu, best_model, is_for_machines, meet, newest_kind};
use doctor::check::{Judged, Missing, Seen};
use doctor::facts::{Known, PortState};
use ipnet::IpNet;
use vm::limits::MOVE_PORTS;

use super::{bytes, count, list, network, table};
use crate::evidence::{Evidence, WaySeen, is_shared};
use crate::facts::HostFacts;
use crate::limits;

/// Hosts that can run machines, by name.
fn able(evidence: &Evidence) -> Vec<(&str, &Capacity, &Qemu)> {
    let hosts = evidence.hosts.iter().filter_map(|host| {
        let capacity = host.capacity.get()?;
        Some((host.name(), capacity, capacity.qemu.as_ref()?))
    });
    hosts.collect()
}

pub(crate) fn qemu(evidence: &Evidence) -> Judged {
    let able = able(evidence);
    let mut seen = Vec::new();
    let mut without = Vec::new();
    for host in &evidence.hosts {
        match &host.capacity.known {
            Known::Value(capacity) if capacity.qemu.is_none() => without.push(host.name()),
            Known::Value(_) => {}
            Known::Unknown(why) => seen.push(Seen::not_run(why).about(host.name())),
        }
    }
    let install = "apt-get install qemu-system-x86";
    if able.is_empty() {
        let none = Seen::not_run("no host has QEMU, which virtual machines need")
            .mend(format!("where there are to be some: {install}"));
        seen.push(none);
        return Ok(seen);
    }
    if !without.is_empty() {
        let missing = Seen::warning(format!("there is none on {}", list(without)))
            .why("No virtual machine can run there, nor move there.")
            .mend(install);
        seen.push(missing);
    }
    let mut releases: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, _, qemu) in &able {
        releases.entry(&qemu.release).or_default().push(name);
    }
    let told = releases
        .iter()
        .map(|(release, hosts)| format!("{release} on {}", list(hosts)));
    let told = told.collect::<Vec<_>>().join("; ");
    let rows = able.iter().map(|(name, capacity, qemu)| {
        [
            (*name).to_owned(),
            qemu.release.clone(),
            newest_kind([*qemu]).unwrap_or_default(),
            bytes(u64::from(capacity.memory) << 20),
            capacity.processors.to_string(),
        ]
    });
    let head = [
        "Host",
        "QEMU",
        "Newest kind of machine",
        "Memory for machines",
        "Processors",
    ];
    let shown = table(head, rows);
    let judged = match newest_kind(able.iter().map(|(_, _, qemu)| *qemu)) {
        None => Seen::failure(format!("they know no kind of machine in common: {told}"))
            .why("A virtual machine could run on some hosts only, and would not come back on the others.")
            .mend("bring QEMU on all hosts to the same release"),
        Some(kind) if releases.len() > 1 => Seen::note(format!("{told}; all know {kind}"))
            .why("A machine of a newer kind cannot run on all hosts.")
            .mend(format!("until all are upgraded, give machines the kind {kind}, or `baseline`, which is the same")),
        Some(kind) => Seen::ok(format!("{told}; the newest kind of machine is {kind}")),
    };
    seen.push(judged.show(shown));
    Ok(seen)
}

pub(crate) fn virtualization(evidence: &Evidence) -> Judged {
    let able = able(evidence);
    if able.is_empty() {
        return Ok(Vec::new());
    }
    let (with, without): (Vec<_>, Vec<_>) = able.iter().partition(|(_, _, qemu)| qemu.accelerated);
    let names = |hosts: &[&(&str, &Capacity, &Qemu)]| list(hosts.iter().map(|(name, ..)| *name));
    let slow = "Virtual machines run emulated there: ten times slower or worse.";
    let mend = "allow virtualization in the firmware, or at the host below; sanctum doctor --role node says what is missing";
    Ok(vec![match (with.is_empty(), without.is_empty()) {
        (_, true) => Seen::ok("guests use the processor itself (KVM) on all hosts"),
        (true, _) => Seen::warning("guests can use the processor itself (KVM) on no host")
            .why(slow)
            .mend(mend),
        _ => Seen::warning(format!(
            "guests cannot use the processor itself (KVM) on {}",
            names(&without)
        ))
        .why(format!(
            "{slow} And none that runs can move between these hosts and the others."
        ))
        .mend(mend),
    }])
}

pub(crate) fn processors(evidence: &Evidence) -> Judged {
    let able = able(evidence);
    if able.is_empty() {
        return Ok(Vec::new());
    }
    let cpus = evidence
        .hosts
        .iter()
        .filter_map(|host| Some((host, host.seen.cpu.get()?)));
    let cpus: Vec<_> = cpus.collect();
    let vendors: BTreeSet<&str> = cpus.iter().map(|(_, cpu)| cpu.vendor.as_str()).collect();
    let best = |name: &str| {
        let host = able.iter().find(|(host, ..)| *host == name);
        host.and_then(|(_, _, qemu)| best_model([*qemu]))
    };
    let rows = cpus.iter().map(|(host, cpu)| {
        [
            host.name().to_owned(),
            cpu.vendor.clone(),
            cpu.model.clone(),
            cpu.flags.join(" "),
            best(host.name()).unwrap_or_default(),
        ]
    });
    let shown = table(
        ["Host", "Vendor", "Model", "Features", "Guests can have"],
        rows,
    );
    let all: BTreeSet<&String> = cpus.iter().flat_map(|(_, cpu)| &cpu.flags).collect();
    let some = |flag: &&&String| cpus.iter().any(|(_, cpu)| !cpu.flags.contains(flag));
    let missing: Vec<&String> = all
        .iter()
        .filter(some)
        .copied()
        .take(limits::FEATURES_APART_MAX)
        .collect();
    let Some(model) = best_model(able.iter().map(|(_, _, qemu)| *qemu)) else {
        let none = Seen::failure("there is no processor model that guests can have on all of them")
            .why("No virtual machine can run on every host.")
            .mend("name the hosts that have one in common as possible nodes of each machine");
        return Ok(vec![none.show(shown)]);
    };
    let seen = if vendors.len() > 1 {
        Seen::warning(format!("processors of {}", list(vendors)))
            .why("A running virtual machine cannot move between vendors. Other roles can.")
            .mend("keep virtual machines on hosts with processors of one vendor")
    } else if !missing.is_empty() {
        Seen::warning(format!("not all processors have {}", list(missing)))
            .why("A virtual machine that uses them can move only to hosts that have them, too.")
            .mend(format!("give virtual machines the processor model {model}, or `baseline`, which is the best that all can be"))
    } else {
        let vendors = list(vendors);
        Seen::ok(format!(
            "all of {vendors}, with the same features; guests can have {model} on all"
        ))
    };
    Ok(vec![seen.show(shown)])
}

pub(crate) fn migration_network(evidence: &Evidence) -> Judged {
    let cluster = evidence.cluster.as_deref();
    let Some(cluster) = cluster.filter(|_| !able(evidence).is_empty()) else {
        return Ok(Vec::new());
    };
    let networks = cluster.migration_networks();
    if networks.is_empty() {
        return Ok(vec![
            Seen::note("no network is for migration")
                .why("Virtual machines move over another one, if there is one without clients, and keep others waiting there.")
                .mend("sanctum cluster network set SUBNET migration"),
        ]);
    }
    let mut seen = Vec::new();
    for (id, node) in &cluster.nodes {
        let others = cluster.nodes.iter().filter(|(other, _)| *other != id);
        let apart = others.filter(|(other, _)| cluster.are_apart(*id, **other));
        let apart: Vec<&str> = apart.map(|(_, other)| other.name.as_str()).collect();
        if !apart.is_empty() {
            let text = format!("it is in no network for migration with {}", list(apart));
            let lost = Seen::failure(text)
                .why("No virtual machine moves between them while it runs: none goes over another network unnoticed.")
                .mend("connect it; or give the network another purpose: sanctum cluster network set SUBNET cluster");
            seen.push(lost.about(&node.name));
        }
    }
    if seen.is_empty() {
        seen.push(Seen::ok(format!("every node is in {}", list(networks))));
    }
    Ok(seen)
}

pub(crate) fn move_ports(evidence: &Evidence) -> Judged {
    let able = able(evidence);
    let is_able = |host: &String| able.iter().any(|(name, ..)| name == host);
    let cluster = evidence.cluster.as_deref();
    let networks = cluster.map_or_else(Vec::new, State::migration_networks);
    let is_taken = |net: IpNet| networks.is_empty() || networks.contains(&net.to_string());
    let ways = evidence.ways.iter();
    let ways = ways.filter(|one| is_able(&one.from) && is_able(&one.to) && is_taken(one.net));
    let ways: Vec<&WaySeen> = ways.collect();
    if ways.is_empty() {
        return Ok(Vec::new());
    }
    let state = |one: &WaySeen| {
        let way = one.way.as_ref().ok()?;
        way.seen.door_state.as_ref()?.get().copied()
    };
    let (mut seen, mut open) = (Vec::new(), 0);
    for one in &ways {
        let at = SocketAddr::new(one.at.ip(), limits::DOOR);
        let text = match state(one) {
            None => continue,
            Some(PortState::Open) => {
                open += 1;
                continue;
            }
            Some(PortState::Filtered) => format!("nothing comes back from {at}"),
            // The host itself takes them there.
            Some(PortState::Closed | PortState::Rejected) => format!("a firewall forbids {at}"),
            Some(PortState::Unreachable) => format!("there is no way to {at}"),
        };
        let another = ways.iter().any(|other| {
            (&other.from, &other.to) == (&one.from, &one.to)
                && state(other) == Some(PortState::Open)
        });
        let judged = if another {
            Seen::warning(text)
                .why("Virtual machines that move over this network stay where they are.")
        } else {
            Seen::failure(text).why("No virtual machine moves there while it runs.")
        };
        let (first, last) = (*MOVE_PORTS.start(), *MOVE_PORTS.end());
        let mend = format!(
            "let TCP ports {first} to {last} in at {} and on firewalls between",
            one.to
        );
        let about = format!("{} in {}", network::name(one), one.net);
        seen.push(judged.mend(mend).about(about));
    }
    if open > 0 {
        seen.push(Seen::ok(format!(
            "{} let machines through",
            count(open, "way")
        )));
    }
    if seen.is_empty() {
        let why = "no host takes connections for a try: its release is an earlier one, or somebody has the port";
        return Err(Missing::new(why));
    }
    Ok(seen)
}

/// Bridges of a host, with their networks as far as it has an address there.
fn bridges_of(host: &HostFacts) -> BTreeMap<&str, BTreeSet<IpNet>> {
    let all = host.seen.interfaces.get().map_or(&[][..], Vec::as_slice);
    let bridges = all
        .iter()
        .filter(|one| one.kind == "bridge" && is_for_machines(&one.name));
    let found = bridges.map(|bridge| {
        let name = bridge.name.as_str();
        let parts = all
            .iter()
            .filter(|one| one.name == name || one.master.as_deref() == Some(name));
        let nets = parts.flat_map(|one| &one.addresses);
        let nets = nets.filter(|net| is_shared(net)).map(IpNet::trunc);
        (name, nets.collect())
    });
    found.collect()
}

pub(crate) fn bridges(evidence: &Evidence) -> Judged {
    let able = able(evidence);
    if able.is_empty() {
        return Ok(Vec::new());
    }
    let mut all: BTreeMap<&str, Vec<(&str, BTreeSet<IpNet>)>> = BTreeMap::new();
    for host in &evidence.hosts {
        if able.iter().any(|(name, ..)| *name == host.name()) {
            for (bridge, nets) in bridges_of(host) {
                all.entry(bridge).or_default().push((host.name(), nets));
            }
        }
    }
    if all.is_empty() {
        let none = Seen::note("no host has a bridge")
            .why("Network cards of virtual machines are plugged into one.")
            .mend("where they are to have some, make a bridge of the same name on each host");
        return Ok(vec![none]);
    }
    let told = |nets: &BTreeSet<IpNet>| match nets.is_empty() {
        true => "not known".to_owned(),
        false => list(nets.iter().map(ToString::to_string)),
    };
    let mut seen = Vec::new();
    for (bridge, hosts) in &all {
        let known: Vec<_> = hosts.iter().filter(|(_, nets)| !nets.is_empty()).collect();
        let is_apart = |one: &BTreeSet<IpNet>| known.iter().any(|(_, other)| !meet(one, other));
        if known.iter().any(|(_, nets)| is_apart(nets)) {
            let places = known
                .iter()
                .map(|(host, nets)| format!("{} on {host}", told(nets)));
            let places: Vec<String> = places.collect();
            let text = format!("it is in different networks: {}", places.join("; "));
            let differs = Seen::warning(text)
                .why("Nobody reaches a virtual machine that has moved there, or was started there after a loss.")
                .mend("give the bridges of one network the same name on all hosts, and those of others another one");
            seen.push(differs.about(*bridge));
        }
    }
    let rows = all.iter().flat_map(|(bridge, hosts)| {
        let row = |(host, nets): &(&str, BTreeSet<IpNet>)| {
            [(*bridge).to_owned(), (*host).to_owned(), told(nets)]
        };
        hosts.iter().map(row).collect::<Vec<_>>()
    });
    let shown = table(["Bridge", "Host", "Networks"], rows);
    seen.push(Seen::ok(count(all.len(), "bridge")).show(shown));
    Ok(seen)
}

/// What only some virtual machines need: its name, what has it, and whether a host does.
type Part = (&'static str, &'static str, fn(&Capacity, &Qemu) -> bool);

const PARTS: [Part; 2] = [
    ("UEFI for virtual machines", "ovmf", |capacity, _| {
        !capacity.without_uefi
    }),
    (
        "QEMU's own way to SANs, which disks with reservations need,",
        "qemu-block-extra",
        |_, qemu| !qemu.without_logins,
    ),
];

pub(crate) fn parts(evidence: &Evidence) -> Judged {
    let able = able(evidence);
    if able.is_empty() {
        return Ok(Vec::new());
    }
    let mut seen = Vec::new();
    for (part, package, has) in PARTS {
        let without = able
            .iter()
            .filter(|(_, capacity, qemu)| !has(capacity, qemu));
        let without: Vec<&str> = without.map(|(name, ..)| *name).collect();
        // Where no host has it, nobody has wanted it yet.
        if !without.is_empty() && without.len() < able.len() {
            let text = format!("{part} is missing on {}", list(without));
            let missing = Seen::warning(text)
                .why("A virtual machine that needs it cannot run there, nor move there.")
                .mend(format!("apt-get install {package}"));
            seen.push(missing);
        }
    }
    let mut unable: BTreeMap<(&str, String), Vec<&str>> = BTreeMap::new();
    if let Some(cluster) = evidence.cluster.as_deref() {
        for name in cluster.roles.keys() {
            for (node, why) in cluster.unable(name) {
                let machines = unable.entry((node, why.to_string())).or_default();
                machines.push(name);
            }
        }
    }
    for ((node, why), machines) in unable {
        let cannot = Seen::warning(format!("{} cannot run there: {why}", list(machines)))
            .why("When the node is lost that has it, this one does not take its place.")
            .mend("mend that, or name the nodes that can have it: sanctum cluster role edit ROLE (`possible`)");
        seen.push(cannot.about(node));
    }
    if seen.is_empty() {
        seen.push(Seen::ok(
            "no host lacks anything that others have, or that a machine asks for",
        ));
    }
    Ok(seen)
}

pub(crate) fn memory(evidence: &Evidence) -> Judged {
    let has_machines = |cluster: &&State| {
        let mut roles = cluster.roles.values();
        roles.any(|standing| standing.role.machine().is_some())
    };
    let Some(cluster) = evidence.cluster.as_deref().filter(has_machines) else {
        return Ok(Vec::new());
    };
    Ok(vec![match cluster.shortage() {
        Some(lost) => Seen::warning(lost)
            .why("When that node is lost, these machines do not run until it is back.")
            .mend("add memory or a node, or stop what is not needed"),
        None => Seen::ok("the others have room for the machines of any one node"),
    }])
}
