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
            .why("All tests were skipped for this host.")
            .mend("check that sanctumd is running on the host and that its cluster port (7260 by default) is reachable")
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
            .why("Administrators and programs cannot distinguish the hosts.")
            .mend("give each host a unique name with `hostnamectl set-hostname NAME`, then restart sanctumd");
        seen.push(same.about("name"));
    }
    for (_, hosts) in doubled(evidence, |host| Some(&host.about.host)) {
        let same = Seen::failure(format!("{} have the same host key", list(hosts)))
            .why("One host's data directory is a copy of the other's, so each host can impersonate the other.")
            .mend("on the cloned host, stop sanctumd, move its data directory away, and run `sanctum setup` again");
        seen.push(same.about("key"));
    }
    for (name, hosts) in doubled(evidence, |host| Some(&host.about.initiator)) {
        let same = Seen::failure(format!("{} have the same initiator name {name}", list(hosts)))
            .why("The hosts would terminate each other's iSCSI sessions, and reservations could not distinguish them.")
            .mend("give each host a unique initiator name with `sanctum initiator rename`");
        seen.push(same.about("initiator"));
    }
    for (_, hosts) in doubled(evidence, |host| host.machine.id.as_deref()) {
        let same = Seen::warning(format!("{} have the same /etc/machine-id", list(hosts)))
            .why("One host is a clone of the other. DHCP may assign both the same address.")
            .mend("on the cloned host, run `rm /etc/machine-id && systemd-machine-id-setup`, then reboot");
        seen.push(same.about("machine-id"));
    }
    if seen.is_empty() {
        seen.push(Seen::ok(
            "host names, host keys and initiator names are unique",
        ));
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
                .why("The cluster can use only the features of the oldest release.")
                .mend("upgrade all hosts to the newest release, one at a time"),
            _ => Seen::note(text)
                .why("Roles may behave differently after a failover. This is normal during a rolling upgrade."),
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
    let shown = judged_table(["Host", "Offset from first host", "Uncertainty"], rows);
    let known = evidence
        .clocks
        .iter()
        .filter_map(|clock| clock.ahead_us.as_ref().ok());
    let (least, most) = known.fold((0, 0), |(least, most), ahead| {
        (*ahead.min(&least), *ahead.max(&most))
    });
    let apart: i64 = most - least;
    let text = format!("the clocks differ by {}", seconds(apart));
    let seen = if apart > APART_US_MAX {
        Seen::warning(text)
            .why(
                "Logs from different hosts cannot be correlated, one-time tokens expire early, and applications \
                 see time jump after a failover.",
            )
            .mend("enable chrony or systemd-timesyncd on each host, and check the result with `sanctum doctor`")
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
                let wrong = Seen::warning(format!(
                    "{name} resolves to {strange}, which is not an address of {name}"
                ))
                .why("Connections by name reach the wrong host or fail.")
                .mend(format!("correct the entry in DNS or in /etc/hosts on {on}"));
                seen.push(wrong.about(on));
            } else if addresses.is_empty() {
                let none = Seen::note(format!("cannot resolve {name}"))
                    .why("The cluster uses IP addresses, but administrators and services may rely on names.")
                    .mend(format!("add {name} to DNS, or to /etc/hosts on each host"));
                seen.push(none.about(on));
            }
        }
    }
    if seen.is_empty() {
        seen.push(Seen::ok("every host resolves the names of the other hosts"));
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
            let none = Seen::failure(format!("required programs are missing: {}", list(missing)))
                .why("This host cannot format or mount cluster disks.")
                .mend(
                    "run `apt-get install iproute2 util-linux fdisk e2fsprogs`, or install your distribution's equivalents",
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
                let failed = Seen::warning(format!("service {name} has failed"))
                    .why("Roles that depend on this service cannot fail over to this host.")
                    .mend(format!("check `systemctl status {name}`"));
                seen.push(failed.about(host.name()));
            } else if RIVALS.contains(&name.as_str()) {
                let rival = Seen::warning(format!("cluster manager {name} is running"))
                    .why("Two cluster managers that control the same disks or addresses conflict with each other.")
                    .mend(format!("make sure that they manage different resources, or run `systemctl disable --now {name}`"));
                seen.push(rival.about(host.name()));
            }
        }
    }
    if seen.is_empty() {
        seen.push(Seen::ok(
            "no service has failed, and no other cluster manager is running",
        ));
    }
    Ok(seen)
}
