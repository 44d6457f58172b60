//! Lists: nothing is judged, and nothing was changed for them.

use std::collections::{BTreeMap, BTreeSet};

use doctor::check::{Judged, Seen};
use doctor::facts::{Fact, Known};

use super::{bytes, count, table};
use crate::evidence::Evidence;
use crate::facts::HostFacts;

/// The value of a fact as text, or a dash.
fn text<T>(fact: &Fact<T>, told: impl Fn(&T) -> String) -> String {
    fact.get().map_or_else(|| "–".to_owned(), told)
}

pub(crate) fn hosts(evidence: &Evidence) -> Judged {
    let rows = evidence.hosts.iter().map(|host| {
        let (seen, machine) = (&host.seen, &host.machine);
        [
            host.name().to_owned(),
            machine.model.clone(),
            machine.firmware.clone(),
            text(&seen.cpu, |cpu| format!("{} × {}", cpu.count, cpu.model)),
            text(&seen.memory, |memory| bytes(memory.total)),
            machine.system.clone(),
            text(&seen.kernel.release, Clone::clone),
            host.about.version.clone(),
        ]
    });
    let head = [
        "Host", "Hardware", "Firmware", "CPUs", "Memory", "System", "Kernel", "Sanctum",
    ];
    let told = count(evidence.hosts.len(), "host");
    Ok(vec![Seen::ok(told).show(table(head, rows))])
}

/// A list with a row for each thing that hosts have.
fn listed<T, const N: usize>(
    evidence: &Evidence,
    thing: &str,
    head: [&str; N],
    of: impl Fn(&HostFacts) -> Result<Vec<T>, String>,
    row: impl Fn(&HostFacts, &T) -> [String; N],
) -> Vec<Seen> {
    let mut rows = Vec::new();
    let mut seen = Vec::new();
    for host in &evidence.hosts {
        match of(host) {
            Ok(things) => rows.extend(things.iter().map(|thing| row(host, thing))),
            Err(why) => seen.push(Seen::not_run(why).about(host.name())),
        }
    }
    if !rows.is_empty() || seen.is_empty() {
        seen.push(Seen::ok(count(rows.len(), thing)).show(table(head, rows)));
    }
    seen
}

/// The value of a fact, or why there is none.
fn known<T: Clone>(fact: &Fact<T>) -> Result<T, String> {
    match &fact.known {
        Known::Value(value) => Ok(value.clone()),
        Known::Unknown(why) => Err(format!("{}: {why}", fact.how)),
    }
}

pub(crate) fn interfaces(evidence: &Evidence) -> Judged {
    let head = [
        "Host",
        "Name",
        "Type",
        "State",
        "MTU",
        "Speed",
        "MAC",
        "Addresses",
    ];
    let of = |host: &HostFacts| {
        let all = known(&host.seen.interfaces)?;
        Ok(all
            .into_iter()
            .filter(|one| one.kind != "loopback")
            .collect())
    };
    Ok(listed(evidence, "interface", head, of, |host, one| {
        let nets: Vec<String> = one.addresses.iter().map(ToString::to_string).collect();
        let speed = one
            .speed_mbit
            .map_or_else(String::new, |mbit| format!("{mbit} Mbit/s"));
        [
            host.name().to_owned(),
            one.name.clone(),
            one.kind.clone(),
            if one.up { "up" } else { "down" }.to_owned(),
            format!("{} bytes", one.mtu),
            speed,
            one.mac.clone(),
            nets.join(" "),
        ]
    }))
}

pub(crate) fn disks(evidence: &Evidence) -> Judged {
    let head = ["Host", "Name", "Size", "Model", "Identifier", "Used for"];
    Ok(listed(
        evidence,
        "disk",
        head,
        |host| known(&host.disks),
        |host, disk| {
            [
                host.name().to_owned(),
                disk.name.clone(),
                bytes(disk.size),
                disk.model.clone(),
                disk.identity.clone(),
                disk.used.join(", "),
            ]
        },
    ))
}

pub(crate) fn initiators(evidence: &Evidence) -> Judged {
    let of = |host: &HostFacts| Ok(host.initiators.clone());
    Ok(listed(
        evidence,
        "initiator",
        ["Host", "Type", "Name"],
        of,
        |host, (kind, name)| [host.name().to_owned(), kind.clone(), name.clone()],
    ))
}

pub(crate) fn services(evidence: &Evidence) -> Judged {
    let of = |host: &HostFacts| {
        let running = known(&host.services)?.into_iter().filter(|one| !one.failed);
        let names: Vec<String> = running.map(|one| one.name).collect();
        Ok(vec![names.join(", ")])
    };
    Ok(listed(
        evidence,
        "host",
        ["Host", "Running services"],
        of,
        |host, names| [host.name().to_owned(), names.clone()],
    ))
}

/// One row for each package, with the hosts that have each version.
pub(crate) fn packages(evidence: &Evidence) -> Judged {
    let mut versions: BTreeMap<String, BTreeMap<String, BTreeSet<String>>> = BTreeMap::new();
    let mut seen = Vec::new();
    for host in &evidence.hosts {
        match known(&host.packages) {
            Ok(packages) => {
                for (name, version) in packages {
                    let hosts = versions
                        .entry(name)
                        .or_default()
                        .entry(version)
                        .or_default();
                    hosts.insert(host.name().to_owned());
                }
            }
            Err(why) => seen.push(Seen::not_run(why).about(host.name())),
        }
    }
    let rows = versions.iter().flat_map(|(name, versions)| {
        versions.iter().map(move |(version, hosts)| {
            let hosts: Vec<&str> = hosts.iter().map(String::as_str).collect();
            [name.clone(), version.clone(), hosts.join(", ")]
        })
    });
    let shown = table(["Package", "Version", "Hosts"], rows);
    seen.push(Seen::ok(count(versions.len(), "package")).show(shown));
    Ok(seen)
}
