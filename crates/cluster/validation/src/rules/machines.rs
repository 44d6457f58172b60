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
    let install = "run `apt-get install qemu-system-x86`";
    if able.is_empty() {
        let none = Seen::not_run("QEMU is not installed on any host")
            .mend(format!("if you plan to use VMs, {install} on each host"));
        seen.push(none);
        return Ok(seen);
    }
    if !without.is_empty() {
        let missing = Seen::warning(format!("QEMU is not installed on {}", list(without)))
            .why("VMs cannot run on or migrate to these hosts.")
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
        "Newest machine type",
        "Memory for VMs",
        "CPUs",
    ];
    let shown = table(head, rows);
    let judged = match newest_kind(able.iter().map(|(_, _, qemu)| *qemu)) {
        None => Seen::failure(format!(
            "the QEMU versions have no machine type in common: {told}"
        ))
        .why("A VM could run on only some hosts and could not fail over to the others.")
        .mend("install the same QEMU version on all hosts"),
        Some(kind) if releases.len() > 1 => Seen::note(format!(
            "{told}; all support machine type {kind}"
        ))
        .why("A VM with a newer machine type cannot run on all hosts.")
        .mend(format!(
            "until all hosts are upgraded, use machine type {kind} or `baseline`, which selects it"
        )),
        Some(kind) => Seen::ok(format!("{told}; the newest machine type is {kind}")),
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
    let slow = "Without KVM, VMs are emulated and run at least ten times slower.";
    let mend = "enable virtualization in the firmware, or nested virtualization on the hypervisor; `sanctum doctor --role \
     node` shows what is missing";
    Ok(vec![match (with.is_empty(), without.is_empty()) {
        (_, true) => Seen::ok("KVM is available on all hosts"),
        (true, _) => Seen::warning("KVM is not available on any host")
            .why(slow)
            .mend(mend),
        _ => Seen::warning(format!("KVM is not available on {}", names(&without)))
            .why(format!(
                "{slow} Live migration between hosts with and without KVM is not possible."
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
        ["Host", "Vendor", "Model", "Features", "Best CPU model"],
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
        let none = Seen::failure("the hosts have no CPU model in common")
            .why("No VM can run on every host.")
            .mend("limit each VM's `possible-owners` to hosts that have a CPU model in common");
        return Ok(vec![none.show(shown)]);
    };
    let seen = if vendors.len() > 1 {
        Seen::warning(format!(
            "the hosts have CPUs from different vendors: {}",
            list(vendors)
        ))
        .why("Live migration between CPU vendors is not possible. Other roles are not affected.")
        .mend("limit each VM's `possible-owners` to hosts with the same CPU vendor")
    } else if !missing.is_empty() {
        Seen::warning(format!("some CPUs lack {}", list(missing)))
            .why("A VM that uses these features can migrate only to hosts that have them.")
            .mend(format!("use CPU model {model} or `baseline`, which selects the best model that all hosts support"))
    } else {
        let vendors = list(vendors);
        Seen::ok(format!(
            "all CPUs are from {vendors}, have the same features and support CPU model {model}"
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
            Seen::note("no migration network is configured")
                .why("Live migrations use another network, preferably one without clients, and compete with its traffic.")
                .mend("run `sanctum cluster network set SUBNET migration`"),
        ]);
    }
    let mut seen = Vec::new();
    for (id, node) in &cluster.nodes {
        let others = cluster.nodes.iter().filter(|(other, _)| *other != id);
        let apart = others.filter(|(other, _)| cluster.are_apart(*id, **other));
        let apart: Vec<&str> = apart.map(|(_, other)| other.name.as_str()).collect();
        if !apart.is_empty() {
            let text = format!("the node shares no migration network with {}", list(apart));
            let lost = Seen::failure(text)
                .why("Live migration between these nodes is not possible: it does not fall back to other networks.")
                .mend("connect the node to the migration network, or change the network's purpose with `sanctum cluster \
                 network set SUBNET cluster`");
            seen.push(lost.about(&node.name));
        }
    }
    if seen.is_empty() {
        seen.push(Seen::ok(format!(
            "every node is connected to {}",
            list(networks)
        )));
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
            Some(PortState::Filtered) => format!("no response from {at}"),
            // The host itself takes them there.
            Some(PortState::Closed | PortState::Rejected) => {
                format!("a firewall rejects connections to {at}")
            }
            Some(PortState::Unreachable) => format!("no route to {at}"),
        };
        let another = ways.iter().any(|other| {
            (&other.from, &other.to) == (&one.from, &one.to)
                && state(other) == Some(PortState::Open)
        });
        let judged = if another {
            Seen::warning(text).why("Live migrations over this network will fail.")
        } else {
            Seen::failure(text).why("Live migration to this host is not possible.")
        };
        let (first, last) = (*MOVE_PORTS.start(), *MOVE_PORTS.end());
        let mend = format!(
            "open TCP ports {first} to {last} on {} and on any firewall in between",
            one.to
        );
        let about = format!("{} in {}", network::name(one), one.net);
        seen.push(judged.mend(mend).about(about));
    }
    if open > 0 {
        seen.push(Seen::ok(format!(
            "the migration ports are open on {}",
            count(open, "path")
        )));
    }
    if seen.is_empty() {
        let why = "no host could listen on a migration port for the test: the hosts run an older release, or the port is in use";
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
            .why("The NICs of VMs require a bridge.")
            .mend("if VMs need network access, create a bridge with the same name on each host");
        return Ok(vec![none]);
    }
    let told = |nets: &BTreeSet<IpNet>| match nets.is_empty() {
        true => "unknown".to_owned(),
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
            let text = format!("the bridge is in different networks: {}", places.join("; "));
            let differs = Seen::warning(text)
                .why("A VM would be unreachable after a migration or failover between these hosts.")
                .mend("use the same bridge name for the same network on all hosts, and different names for different networks");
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
    ("UEFI firmware for VMs", "ovmf", |capacity, _| {
        !capacity.without_uefi
    }),
    (
        "QEMU's iSCSI driver, which guest reservations require,",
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
            let text = format!("{part} is not installed on {}", list(without));
            let missing = Seen::warning(text)
                .why("VMs that require it cannot run on or migrate to these hosts.")
                .mend(format!("run `apt-get install {package}`"));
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
        let cannot = Seen::warning(format!("{} cannot run on this node: {why}", list(machines)))
            .why("These VMs cannot fail over to this node.")
            .mend("fix the problem, or remove the node from `possible-owners` with `sanctum vm edit VM`");
        seen.push(cannot.about(node));
    }
    if seen.is_empty() {
        seen.push(Seen::ok(
            "all hosts have the same optional packages and meet the requirements of all VMs",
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
            .why("These VMs would stay down until the node is back.")
            .mend("add memory or a node, or stop VMs that are not needed"),
        None => Seen::ok("the cluster has the capacity to fail over the VMs of any one node"),
    }])
}
