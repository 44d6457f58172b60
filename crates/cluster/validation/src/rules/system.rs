//! Hosts as systems: names, releases, clocks, processors, programs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use doctor::check::{Judged, Seen, Verdict};
use doctor::facts::Known;
use doctor::show::Cell;

use super::{count, judged_table, list};
use crate::evidence::Evidence;
use crate::facts::HostFacts;

/// Clocks further apart than this make logs hard to read and tokens and certificates fail, in
/// microseconds. Nothing that keeps data safe rests on clocks.
const APART_US_MAX: i64 = 1_000_000;

/// Programs without which cluster disks cannot be made usable.
const PROGRAMS: [&str; 4] = ["ip", "lsblk", "mkfs.ext4", "sfdisk"];

/// Others that would decide over the same disks and addresses.
const RIVALS: [&str; 5] = ["corosync", "keepalived", "pacemaker", "sbd", "pve-ha-lrm"];

pub(crate) fn answers(evidence: &Evidence) -> Judged {
    let silent = evidence.silent.iter().map(|(host, why)| {
        Seen::failure(why.clone())
            .about(host)
            .why("Nothing is known of this host, and nothing was tested with it.")
            .mend("check that sanctumd runs there, and that its port for machines can be reached")
    });
    let mut seen: Vec<Seen> = silent.collect();
    let names = list(evidence.hosts.iter().map(HostFacts::name));
    if seen.is_empty() {
        seen.push(Seen::ok(names));
    }
    Ok(seen)
}

/// Hosts by something that each should have for itself; only what several have.
fn doubled<'a>(
    evidence: &'a Evidence,
    of: impl Fn(&'a HostFacts) -> Option<&'a str>,
) -> BTreeMap<&'a str, Vec<&'a str>> {
    let mut found: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for host in &evidence.hosts {
        if let Some(value) = of(host).filter(|value| !value.is_empty()) {
            found.entry(value).or_default().push(host.name());
        }
    }
    found.retain(|_, hosts| hosts.len() > 1);
    found
}

pub(crate) fn identity(evidence: &Evidence) -> Judged {
    let mut seen = Vec::new();
    for (name, hosts) in doubled(evidence, |host| Some(host.name())) {
        let text = format!("{} have the name {name}", count(hosts.len(), "host"));
        let same = Seen::failure(text)
            .why("People and programs take one for the other.")
            .mend("give each its own name: hostnamectl set-hostname NAME, then restart sanctumd");
        seen.push(same.about("name"));
    }
    for (_, hosts) in doubled(evidence, |host| Some(&host.about.host)) {
        let same = Seen::failure(format!("{} have the same key", list(hosts)))
            .why("The data directory of one is a copy: each could speak for the other.")
            .mend("on the copy: stop sanctumd, move its data directory away, and begin anew");
        seen.push(same.about("key"));
    }
    for (name, hosts) in doubled(evidence, |host| Some(&host.about.initiator)) {
        let same = Seen::failure(format!("{} are both {name} to a SAN", list(hosts)))
            .why("They would end each other's sessions, and no reservation could tell them apart.")
            .mend("give one of them another initiator name");
        seen.push(same.about("initiator"));
    }
    for (_, hosts) in doubled(evidence, |host| host.machine.id.as_deref()) {
        let same = Seen::warning(format!("{} have the same /etc/machine-id", list(hosts)))
            .why("One is a copy of the other. They may get the same address by DHCP.")
            .mend("on the copy: rm /etc/machine-id && systemd-machine-id-setup, then restart it");
        seen.push(same.about("machine-id"));
    }
    if seen.is_empty() {
        seen.push(Seen::ok("names, keys and initiator names are different"));
    }
    Ok(seen)
}

/// Hosts by a version.
fn by_version<'a>(
    evidence: &'a Evidence,
    of: impl Fn(&'a HostFacts) -> &'a str,
) -> BTreeMap<&'a str, Vec<&'a str>> {
    let mut found: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for host in &evidence.hosts {
        found.entry(of(host)).or_default().push(host.name());
    }
    found
}

fn told(versions: &BTreeMap<&str, Vec<&str>>) -> String {
    let one = |(version, hosts): (&&str, &Vec<&str>)| format!("{version} on {}", list(hosts));
    let all: Vec<String> = versions.iter().map(one).collect();
    all.join("; ")
}

fn kernel(host: &HostFacts) -> &str {
    host.seen.kernel.release.get().map_or("", String::as_str)
}

pub(crate) fn releases(evidence: &Evidence) -> Judged {
    let compared = [
        ("Sanctum", by_version(evidence, |host| &host.about.version)),
        ("system", by_version(evidence, |host| &host.machine.system)),
        ("kernel", by_version(evidence, kernel)),
    ];
    let judged = compared.iter().map(|(what, versions)| {
        let text = told(versions);
        let seen = match (versions.len(), *what) {
            (0 | 1, _) => Seen::ok(text),
            (_, "Sanctum") => Seen::warning(text)
                .why("The cluster does only what the oldest release can do.")
                .mend("bring all hosts to the newest release, one after the other"),
            _ => Seen::note(text)
                .why("A role may find another system after a move. That is usual during updates."),
        };
        seen.about(*what)
    });
    Ok(judged.collect())
}

pub(crate) fn time(evidence: &Evidence) -> Judged {
    let rows = evidence.clocks.iter().map(|clock| {
        let ahead = match &clock.ahead_us {
            Ok(ahead) if ahead.abs() > APART_US_MAX => {
                Cell::judged(seconds(*ahead), Verdict::Warning)
            }
            Ok(ahead) => Cell::judged(seconds(*ahead), Verdict::Ok),
            Err(why) => Cell::judged(why.clone(), Verdict::NotRun),
        };
        let within = i64::try_from(clock.within_us).unwrap_or(i64::MAX);
        [clock.host.clone().into(), ahead, seconds(within).into()]
    });
    let shown = judged_table(["Host", "Ahead of the first one", "Give or take"], rows);
    let known = evidence
        .clocks
        .iter()
        .filter_map(|clock| clock.ahead_us.as_ref().ok());
    let (least, most) = known.fold((0, 0), |(least, most), ahead| {
        (*ahead.min(&least), *ahead.max(&most))
    });
    let apart: i64 = most - least;
    let text = format!("the clocks are {} apart", seconds(apart));
    let seen = if apart > APART_US_MAX {
        Seen::warning(text)
            .why(
                "Logs of several hosts cannot be put in order, one-time tokens end too early, and \
                 programs that move see time jump.",
            )
            .mend("let chrony or systemd-timesyncd keep the time on each host (sanctum doctor)")
    } else {
        Seen::ok(text)
    };
    Ok(vec![seen.show(shown)])
}

fn seconds(micros: i64) -> String {
    let tenths = micros / 100;
    match tenths.abs() {
        10_000.. => format!(
            "{}.{:02} s",
            micros / 1_000_000,
            micros.abs() / 10_000 % 100
        ),
        _ => format!("{}.{} ms", tenths / 10, tenths.abs() % 10),
    }
}

pub(crate) fn names(evidence: &Evidence) -> Judged {
    let mut seen = Vec::new();
    for (on, found) in &evidence.names {
        for host in evidence.hosts.iter().filter(|host| host.name() != on) {
            let own = host.seen.interfaces.get().into_iter().flatten();
            let own: BTreeSet<IpAddr> = own
                .flat_map(|one| one.addresses.iter().map(|net| net.addr()))
                .collect();
            let name = host.name();
            let Some(addresses) = found.get(name) else {
                continue;
            };
            let strange = addresses.iter().find(|address| !own.contains(address));
            if let Some(strange) = strange {
                let wrong = Seen::warning(format!("there {name} is {strange}, which is not it"))
                    .why("Who goes by the name reaches another host, or none.")
                    .mend(format!("correct the name in DNS or in /etc/hosts of {on}"));
                seen.push(wrong.about(on));
            } else if addresses.is_empty() {
                let none = Seen::note(format!("{name} is not known there"))
                    .why("The cluster itself works with addresses. People and services use names.")
                    .mend(format!("add {name} to DNS, or to /etc/hosts of each host"));
                seen.push(none.about(on));
            }
        }
    }
    if seen.is_empty() {
        seen.push(Seen::ok("every host finds the others by name"));
    }
    Ok(seen)
}

pub(crate) fn programs(evidence: &Evidence) -> Judged {
    let mut seen = Vec::new();
    for host in &evidence.hosts {
        let missing = PROGRAMS.iter().filter(|name| {
            let tool = host.seen.tools.get(**name);
            tool.is_none_or(|tool| tool.get().is_none())
        });
        let missing: Vec<&str> = missing.copied().collect();
        if !missing.is_empty() {
            let none = Seen::failure(format!("{} cannot be found", list(missing)))
                .why("Cluster disks cannot be made usable on this host.")
                .mend(
                    "apt install iproute2 util-linux fdisk e2fsprogs, or what it is called there",
                );
            seen.push(none.about(host.name()));
        }
    }
    if seen.is_empty() {
        seen.push(Seen::ok(format!("each host has {}", list(PROGRAMS))));
    }
    Ok(seen)
}

pub(crate) fn services(evidence: &Evidence) -> Judged {
    let mut seen = Vec::new();
    for host in &evidence.hosts {
        let services = match &host.services.known {
            Known::Value(services) => services,
            Known::Unknown(why) => {
                let how = &host.services.how;
                seen.push(Seen::not_run(format!("{how}: {why}")).about(host.name()));
                continue;
            }
        };
        let stem = |name: &str| name.trim_end_matches(".service").to_owned();
        for service in services {
            let name = stem(&service.name);
            if service.failed {
                let failed = Seen::warning(format!("{name} has failed"))
                    .why("What does not run here cannot take over from another host.")
                    .mend(format!("systemctl status {name}"));
                seen.push(failed.about(host.name()));
            } else if RIVALS.contains(&name.as_str()) {
                let rival = Seen::warning(format!("{name} runs"))
                    .why("Two managers that decide over the same disks and addresses undo each other's work.")
                    .mend(format!("keep them apart, or: systemctl disable --now {name}"));
                seen.push(rival.about(host.name()));
            }
        }
    }
    if seen.is_empty() {
        seen.push(Seen::ok(
            "none has failed, and no other cluster manager runs",
        ));
    }
    Ok(seen)
}
