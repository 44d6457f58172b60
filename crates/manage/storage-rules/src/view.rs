//! The status of the storage, as users see it.

use std::collections::BTreeSet;

use api::storage::{StorageDisk, StorageHost, StorageView};
use cluster::storage::{Disk, Host, Stage, Storage};

use crate::arbiter::exclusions;
use crate::layout::usable;
use crate::limits;
use crate::report::{Data, Reports, facts};

/// The hosts whose copies do not count. Probes notice a failure before Ceph does.
fn offline(storage: &Storage, reports: &Reports) -> BTreeSet<u32> {
    let silent = storage
        .layout
        .servers()
        .filter(|host| !reports.values().any(|it| it.hears(host, 0)));
    silent
        .map(|host| host.id)
        .chain(exclusions(storage))
        .collect()
}

/// Whether Ceph lists an OSD as up although it serves no I/O.
#[must_use]
pub fn is_stuck(reports: &Reports, disk: &Disk) -> bool {
    facts(reports).is_some_and(|it| it.up.contains(&disk.number))
        && reports
            .values()
            .any(|it| it.inactive.contains(&disk.number))
}

/// The placement of the data. The statistics count the copies on stuck OSDs, so each of those costs its server one copy.
fn working_data(storage: &Storage, reports: &Reports) -> Option<Data> {
    let mut data = facts(reports)?.data.clone()?;
    for (host, _) in storage
        .layout
        .disks()
        .filter(|(_, disk)| is_stuck(reports, disk))
    {
        let reduce = |mut hosts: Vec<u32>| {
            if let Some(index) = hosts.iter().position(|id| *id == host.id) {
                hosts.remove(index);
            }
            hosts
        };
        data.holders = data.holders.into_iter().map(reduce).collect();
    }
    Some(data)
}

/// The IDs of `host` and of the drained servers that may stop at any moment.
#[must_use]
pub fn stopping(storage: &Storage, host: &Host) -> BTreeSet<u32> {
    let hosts = storage.layout.members();
    hosts
        .filter(|it| it.id == host.id || storage.of(&it.name).released)
        .map(|it| it.id)
        .collect()
}

/// The roles, with their nodes, that have no path through any of these gateways. A role gets its paths when it starts.
#[must_use]
pub fn stranded<'a>(reports: &'a Reports, gateways: &[&Host]) -> Vec<(&'a String, &'a String)> {
    let lacks = |role, host: &Host| {
        reports
            .get(&host.id)
            .is_some_and(|it| it.unconnected.contains_key(role))
    };
    let candidates = gateways
        .first()
        .and_then(|host| reports.get(&host.id))
        .into_iter()
        .flat_map(|it| &it.unconnected);
    candidates
        .filter(|(role, _)| gateways.iter().all(|host| lacks(*role, host)))
        .collect()
}

/// Why a host must keep running. `None` if it may reboot.
#[must_use]
pub fn needed_because(storage: &Storage, reports: &Reports, host: &Host) -> Option<String> {
    let Some((facts, data)) = facts(reports).zip(working_data(storage, reports)) else {
        return Some("the state of the copies is unknown".to_owned());
    };
    let (stopping, offline) = (stopping(storage, host), offline(storage, reports));
    let others = || storage.layout.members().filter(|other| other.id != host.id);
    let drained = others()
        .find(|other| stopping.contains(&other.id))
        .map(|other| format!("{} is drained", other.name));
    if !host.disks.is_empty()
        && data.copies(&|id| !stopping.contains(&id) && !offline.contains(&id)) < data.min_copies
    {
        let behind = others()
            .find(|other| offline.contains(&other.id) || storage.of(&other.name).behind.is_some());
        return behind
            .map(|other| format!("{} is behind", other.name))
            .or(drained)
            .or_else(|| Some("too few copies would remain".to_owned()));
    }
    let serves = |other: &Host| {
        !stopping.contains(&other.id) && reports.get(&other.id).is_some_and(|it| it.gateway)
    };
    if host.gateway && !others().any(serves) {
        return Some("no other gateway works".to_owned());
    }
    // The host's own roles move away before it stops.
    let remaining = Vec::from_iter(others().filter(|other| serves(other)));
    if host.gateway
        && let Some((role, _)) = stranded(reports, &remaining)
            .iter()
            .find(|(_, node)| **node != host.name)
    {
        return Some(format!(
            "{role} has no other path until it migrates or restarts"
        ));
    }
    let votes = |other: &&Host| {
        facts.quorum.contains(&other.id)
            && !stopping.contains(&other.id)
            && reports.values().any(|it| it.hears_monitor(other))
    };
    let monitors = storage
        .layout
        .hosts
        .iter()
        .filter(|it| it.monitor.is_some())
        .count();
    (host.monitor.is_some() && others().filter(votes).count() * 2 <= monitors)
        .then(|| drained.unwrap_or_else(|| "Ceph's monitors would lose their quorum".to_owned()))
}

/// Whether the other hosts have a copy of all data. `None` if that is unknown.
#[must_use]
pub fn is_dispensable(storage: &Storage, reports: &Reports, host: &Host) -> Option<bool> {
    let offline = offline(storage, reports);
    Some(working_data(storage, reports)?.copies(&|id| id != host.id && !offline.contains(&id)) > 0)
}

fn disk_view(reports: &Reports, host: &Host, disk: &Disk) -> StorageDisk {
    let (facts, device) = (
        facts(reports),
        reports.get(&host.id).map(|it| it.devices.get(&disk.number)),
    );
    let state = match (
        disk.stage,
        facts.map(|it| it.up.contains(&disk.number)),
        device,
    ) {
        (Stage::New, ..) => "adding",
        (Stage::Leaving | Stage::Removed, ..) => "removing",
        (_, _, Some(None)) => "missing",
        // Only the report of its own host shows whether an OSD works.
        (_, None, _) | (_, Some(true), None) => "unknown",
        (_, Some(true), _) if !is_stuck(reports, disk) => "up",
        (_, Some(_), _) => "down",
    };
    StorageDisk {
        id: format!("osd.{}", disk.number),
        serial: disk.serial.clone(),
        device: device.flatten().cloned(),
        size: disk.size,
        used: facts.and_then(|it| it.used.get(&disk.number).copied()),
        state: state.to_owned(),
    }
}

fn host_view(storage: &Storage, reports: &Reports, host: &Host) -> StorageHost {
    let (facts, status) = (facts(reports), storage.of(&host.name));
    let is_complete = facts
        .and_then(|it| it.is_complete(&storage.layout, host))
        .filter(|_| !offline(storage, reports).contains(&host.id));
    let state = match is_complete {
        _ if host.lost => "lost",
        _ if host.disks.is_empty() => "witness",
        _ if status.excluded => "excluded",
        _ if !host.stays() => "leaving",
        _ if host.data_disks().next().is_none() => "joining",
        _ if status.behind.is_some() && status.catching_up => "catching-up",
        Some(true) if status.behind.is_none() => "current",
        None if status.behind.is_none() => "unknown",
        _ => "behind",
    };
    let is_up = |it: &crate::report::Facts| {
        it.quorum.contains(&host.id) && reports.values().any(|it| it.hears_monitor(host))
    };
    let monitor = facts.map_or("unknown", |it| if is_up(it) { "up" } else { "down" });
    let needed_because = needed_because(storage, reports, host).filter(|_| !host.lost);
    StorageHost {
        name: host.name.clone(),
        state: state.to_owned(),
        behind_since: status
            .behind
            .filter(|_| !host.lost)
            .and_then(|at| jiff::Timestamp::from_millisecond(at.cast_signed()).ok()),
        monitor: host.monitor.map(|_| monitor.to_owned()),
        may_reboot: needed_because.is_none(),
        needed_because,
        memory: storage.layout.memory(host) << 20,
        disks: host
            .disks
            .iter()
            .map(|disk| disk_view(reports, host, disk))
            .collect(),
    }
}

/// Why I/O waits, if it does. An outage permits `storage recover`, so it does not rest on the estimate of [`working_data`].
fn outage(storage: &Storage, reports: &Reports) -> Option<String> {
    let (layout, offline) = (&storage.layout, offline(storage, reports));
    let names = |select: &dyn Fn(&&Host) -> bool| {
        Vec::from_iter(
            layout
                .members()
                .filter(select)
                .map(|host| host.name.as_str()),
        )
    };
    let Some(facts) = facts(reports) else {
        let silent = names(&|host| {
            host.monitor.is_some() && !reports.values().any(|it| it.hears_monitor(host))
        });
        let has_no_quorum =
            !reports.is_empty() && silent.len() * 2 >= names(&|host| host.monitor.is_some()).len();
        return has_no_quorum.then(|| {
            format!(
                "Ceph has no quorum: the monitors of {} do not respond",
                silent.join(" and ")
            )
        });
    };
    let awaited =
        names(&|host| offline.contains(&host.id) && storage.of(&host.name).behind.is_none());
    match (&facts.data, &awaited[..]) {
        (Some(data), _) if !data.unavailable && data.copies(&|id| !offline.contains(&id)) > 0 => {
            None
        }
        (None, _) => None,
        (_, []) => Some("I/O waits: too few copies of some data are online".to_owned()),
        _ => Some(format!(
            "I/O waits for {}, where the newest data is",
            awaited.join(" and ")
        )),
    }
}

/// The first server, disk or monitor that is not ready.
fn flaw(hosts: &[StorageHost]) -> Option<String> {
    let mut disks = hosts
        .iter()
        .flat_map(|host| host.disks.iter().map(move |disk| (host, disk)));
    let monitors = |state| {
        hosts
            .iter()
            .filter(move |host| host.monitor.as_deref() == Some(state))
    };
    if let Some(host) = hosts.iter().find(|host| {
        ["excluded", "behind", "catching-up", "unknown"].contains(&host.state.as_str())
    }) {
        return Some(format!("{} is not current", host.name));
    }
    if let Some((host, disk)) =
        disks.find(|(_, disk)| ["down", "missing", "unknown"].contains(&disk.state.as_str()))
    {
        return Some(match disk.state.as_str() {
            "unknown" => format!("{} does not report the state of its disks", host.name),
            state => format!("{} is {state}", disk.id),
        });
    }
    (monitors("up").count() < limits::MONITORS).then(|| match monitors("down").next() {
        Some(host) => format!("the monitor of {} is down", host.name),
        None => "the third monitor is missing".to_owned(),
    })
}

/// The status.
#[must_use]
pub fn view(storage: &Storage, reports: &Reports) -> StorageView {
    let (layout, offline) = (&storage.layout, offline(storage, reports));
    let (data, wanted) = (
        facts(reports).and_then(|it| it.data.as_ref()),
        layout.scheme.copies(),
    );
    let copies = working_data(storage, reports)
        .map(|it| it.redundancy(layout.scheme.share(), &offline).min(wanted));
    let hosts = Vec::from_iter(
        layout
            .hosts
            .iter()
            .map(|host| host_view(storage, reports, host)),
    );
    let disks = || hosts.iter().flat_map(|host| &host.disks);
    let error = facts(reports).and_then(|it| it.problems.iter().find(|(_, is_error, _)| *is_error));
    let (state, summary) = match (layout.stage, outage(storage, reports), copies) {
        (Stage::New, ..) => ("creating", "the storage is being created".to_owned()),
        (Stage::Leaving | Stage::Removed, ..) => {
            ("destroying", "the storage is being destroyed".to_owned())
        }
        (_, Some(why), _) => ("unavailable", why),
        (.., None) => ("unknown", "Ceph has no current statistics".to_owned()),
        (.., Some(copies)) if copies < wanted => (
            "degraded",
            format!("some data has only {copies} of {wanted} copies"),
        ),
        _ => match error {
            Some((.., message)) => ("degraded", format!("Ceph reports: {message}")),
            None if flaw(&hosts).is_none() => ("healthy", format!("all data has {wanted} copies")),
            None => (
                "degraded",
                format!(
                    "all data has {wanted} copies, but {}",
                    flaw(&hosts).unwrap_or_default()
                ),
            ),
        },
    };
    // Ceph stops writes when any disk is 95 % full.
    let fullest = disks()
        .filter(|disk| ["up", "unknown"].contains(&disk.state.as_str()))
        .filter_map(|disk| disk.used?.checked_div(disk.size / 1000))
        .max();
    StorageView {
        pool: Some(layout.pool.clone()),
        state: state.to_owned(),
        summary,
        network: layout.network.to_string(),
        copies,
        wanted_copies: wanted,
        usable: usable(layout),
        used: data.map(|it| it.stored),
        free: fullest.map(|permille| usable(layout) / 1000 * 950_u64.saturating_sub(permille)),
        to_copy: data.map(|it| it.to_copy),
        step: storage.progress.step.clone(),
        error: storage.progress.error.clone(),
        hosts,
    }
}
