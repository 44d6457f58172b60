//! Disks that could be a cluster's: who sees them, who they are, and whether they keep hosts apart.

use std::collections::{BTreeMap, BTreeSet};

use doctor::check::{Judged, Missing, Seen, Verdict};
use doctor::show::{Cell, Plot, Series, Show};

use super::network::spread;
use super::{bytes, count, judged_table, list, millis, table};
use crate::evidence::{
    Candidate, DiskSeen, Evidence, Fencing, StorageSeen, Trial, candidates, seen_targets,
};
use crate::facts::HostFacts;
use crate::request::Outcome;

/// Reads slower than this make every program on the disk slow, in microseconds.
const READ_MAX: u64 = 50_000;
/// Hosts that are drawn for one disk.
const DRAWN_MAX: usize = 6;

/// Disks were looked for, and something was found.
fn looked(evidence: &Evidence) -> Result<Vec<Candidate>, Missing> {
    if evidence.storage.is_empty() {
        return Err(Missing::new(
            "no portal was specified: use `--disk PORTAL` to test disks",
        ));
    }
    Ok(candidates(evidence))
}

/// Why a host found no LUN behind a portal that it was asked to test.
fn unusable(seen: &StorageSeen) -> Option<String> {
    let targets = match &seen.targets {
        Ok(targets) => targets,
        Err(why) => return Some(why.clone()),
    };
    let mut portals = targets.iter().flat_map(|target| &target.portals);
    if portals
        .clone()
        .any(|portal| portal.units.as_ref().is_ok_and(|units| !units.is_empty()))
    {
        return None;
    }
    let refusal = portals.find_map(|portal| portal.units.clone().err());
    Some(refusal.unwrap_or_else(|| "the portal presents no LUN to this host".to_owned()))
}

/// The finding for a cluster disk on a third-party array.
pub(super) fn fencing(result: &Fencing) -> Seen {
    match result {
        Fencing::Works => Seen::ok("the array fences the disk with persistent reservations"),
        Fencing::Reserved => {
            Seen::ok("a role has reserved the disk; stop the role to test a takeover too")
        }
        Fencing::Untested(why) => Seen::not_run(format!("fencing was not tested: {why}")),
        Fencing::Fails(why) => Seen::failure(format!("the disk cannot be fenced: {why}"))
            .why(FENCE)
            .mend(SAN),
    }
}

pub(crate) fn potential(evidence: &Evidence) -> Judged {
    let found = looked(evidence)?;
    let mut seen = Vec::new();
    for one in &evidence.storage {
        if let Some(why) = unusable(one) {
            let failed = Seen::failure(why)
                .why("This host cannot use any disk behind that portal.")
                .mend("check the SAN's access rules and CHAP accounts, and the storage network");
            seen.push(failed.about(format!("{} at {}", one.host, one.portal)));
        }
    }
    let rows = found.iter().map(|one| {
        let state = match &one.against {
            Some(why) => Cell::judged(why.clone(), Verdict::Note),
            None => Cell::judged("eligible", Verdict::Ok),
        };
        [
            one.name().into(),
            one.unit.identity.clone().into(),
            bytes(one.unit.size).into(),
            one.unit.model.clone().into(),
            state,
        ]
    });
    let shown = judged_table(
        [
            "Disk",
            "Identifier",
            "Size",
            "Model",
            "Cluster disk eligibility",
        ],
        rows,
    );
    for one in &found {
        let hidden = evidence
            .hosts
            .iter()
            .any(|host| !one.hosts.contains(host.name()));
        if let Some(why) = one
            .against
            .as_ref()
            .filter(|_| hidden && one.unit.device_type == 0)
        {
            let some = Seen::warning(why.clone())
                .why("Roles that use this disk could not fail over to every host.")
                .mend("on the SAN, allow each host's initiator name to access this LUN")
                .about(one.name());
            seen.push(some);
        }
    }
    let good = found.iter().filter(|one| one.against.is_none()).count();
    let text = format!(
        "{} of {} eligible for use as a cluster disk",
        good,
        count(found.len(), "LUN")
    );
    seen.push(
        if good == 0 && evidence.cluster.is_none() {
            Seen::warning(text)
        } else {
            Seen::ok(text)
        }
        .show(shown),
    );
    Ok(seen)
}

pub(crate) fn identity(evidence: &Evidence) -> Judged {
    let found = looked(evidence)?;
    let disks: Vec<_> = found
        .iter()
        .filter(|one| one.unit.device_type == 0)
        .collect();
    let mut owners: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for one in &disks {
        owners
            .entry(&one.unit.identity)
            .or_default()
            .push(one.name());
    }
    let mut seen = Vec::new();
    for (identity, names) in owners.iter().filter(|(_, names)| names.len() > 1) {
        let same = Seen::failure(format!(
            "{} report the same identifier {identity}",
            list(names)
        ))
        .why("Hosts would treat different disks as paths to one disk and corrupt their data.")
        .mend("on the SAN, give each LUN a unique serial number and NAA identifier");
        seen.push(same);
    }
    for one in &disks {
        let identity = one.unit.identity.as_str();
        let lasting = ["naa.", "eui.", "iqn."]
            .iter()
            .any(|kind| identity.starts_with(kind));
        if !lasting {
            let text = if identity.starts_with("t10.") {
                format!("the disk has only the T10 vendor ID {identity}")
            } else {
                "the disk reports no persistent identifier".to_owned()
            };
            let weak = Seen::failure(text)
                .why("Every host must be able to identify a cluster disk permanently.")
                .mend("on the SAN, give the LUN an NAA or EUI-64 identifier (VPD page 83h)");
            seen.push(weak.about(one.name()));
        }
    }
    if seen.is_empty() {
        let text = format!(
            "{} checked; all identifiers are unique and persistent",
            count(disks.len(), "disk")
        );
        seen.push(Seen::ok(text));
    }
    Ok(seen)
}

pub(crate) fn paths(evidence: &Evidence) -> Judged {
    looked(evidence)?;
    let mut seen = Vec::new();
    let mut portals: BTreeMap<&str, BTreeSet<std::net::SocketAddr>> = BTreeMap::new();
    for (at, target) in seen_targets(evidence) {
        let units = target
            .portals
            .iter()
            .filter_map(|portal| portal.units.as_ref().ok());
        let units: Vec<_> = units.collect();
        for portal in &target.portals {
            let about = || format!("{} to {} at {}", at.host, target.name, portal.address);
            match &portal.units {
                Err(why) => {
                    let broken = Seen::warning(why.clone())
                        .why("The SAN advertises this portal, but the host cannot use it and has one path fewer.")
                        .mend("connect the host to that network, or remove the portal from the target");
                    seen.push(broken.about(about()));
                }
                Ok(here) if units.iter().any(|there| *there != here) => {
                    let other = Seen::failure(
                        "this portal presents different LUNs than the target's other portals",
                    )
                    .why("Writes could reach the wrong disk.")
                    .mend("configure all portals of the target to present the same LUNs");
                    seen.push(other.about(about()));
                }
                Ok(_) => {
                    portals
                        .entry(&target.name)
                        .or_default()
                        .insert(portal.address);
                }
            }
        }
    }
    for (target, portals) in &portals {
        let nets: Vec<String> = portals.iter().map(ToString::to_string).collect();
        seen.push(if portals.len() == 1 {
            Seen::warning(format!("the target has only one path: {}", list(nets)))
                .why("If this network fails, every host loses access to the target's disks.")
                .mend("add a portal in a second network to the target")
                .about(*target)
        } else {
            let text = format!("{} present the same LUNs", list(nets));
            Seen::ok(text).about(*target)
        });
    }
    seen.extend(cluster_disk_paths(evidence, &portals));
    Ok(seen)
}

/// Compares the paths of each cluster disk on a Sanctum SAN with the `working` portals of its target.
fn cluster_disk_paths(
    evidence: &Evidence,
    working: &BTreeMap<&str, BTreeSet<std::net::SocketAddr>>,
) -> Vec<Seen> {
    let mut seen = Vec::new();
    for (name, disk) in evidence.cluster.iter().flat_map(|cluster| &cluster.disks) {
        let Some(working) = working
            .get(disk.target.as_str())
            .filter(|_| disk.gate.is_some())
        else {
            continue;
        };
        let used = BTreeSet::from_iter(disk.portals.iter().copied());
        for portal in working.difference(&used) {
            let unused = Seen::warning(format!("the cluster disk does not use portal {portal}"))
                .why("The cluster uses only SAN hosts that accept its fencing requests.")
                .mend("run `sanctum host set --listen ADDRESS` on that host, and `sanctum cluster upgrade` on a node");
            seen.push(unused.about(name));
        }
        if disk.gateways.is_empty() {
            continue;
        }
        let failed = Vec::from_iter(used.difference(working).map(ToString::to_string));
        let judged = if failed.is_empty() {
            Seen::ok(format!(
                "the disk has paths to the gateways {}",
                list(&disk.gateways)
            ))
        } else {
            Seen::warning(format!("no node can use the disk through {}", list(failed)))
                .why("The loss of another gateway may make the disk unavailable.")
                .mend("run `sanctum gateway status` on a gateway, and check the storage network")
        };
        seen.push(judged.about(name));
    }
    seen
}

/// Disks that were looked into.
fn looked_into(evidence: &Evidence) -> Result<&[DiskSeen], Missing> {
    looked(evidence)?;
    match evidence.disks.as_slice() {
        [] => Err(Missing::new("no unused disk is visible to all hosts")),
        disks => Ok(disks),
    }
}

pub(crate) fn latency(evidence: &Evidence) -> Judged {
    let mut seen = Vec::new();
    for disk in looked_into(evidence)? {
        let mut series = Vec::new();
        let mut slowest = 0;
        for (host, times) in &disk.times {
            let times = match times {
                Ok(times) => times.iter().copied().map(Some).collect::<Vec<_>>(),
                Err(why) => {
                    seen.push(Seen::not_run(why.clone()).about(format!("{} on {host}", disk.name)));
                    continue;
                }
            };
            slowest = slowest.max(spread(&times).map_or(0, |(middle, _)| middle));
            series.push(Series {
                name: host.clone(),
                figures: times.into_iter().map(|time| time.map(millis)).collect(),
            });
        }
        if series.is_empty() {
            continue;
        }
        series.truncate(DRAWN_MAX);
        let text = format!("read latency is {} ms", millis(slowest));
        let judged = if slowest > READ_MAX {
            Seen::warning(text)
                .why("High disk latency slows down applications and failover.")
                .mend("check the SAN's load, its disks and the storage network")
        } else {
            Seen::ok(text)
        };
        let plot = Plot {
            title: "Latency of successive reads across the disk".to_owned(),
            unit: "ms".to_owned(),
            series,
        };
        seen.push(judged.about(&disk.name).show(Show::Plot(plot)));
    }
    Ok(seen)
}

/// What a trial came to, with all its steps.
fn judged(evidence: &Evidence, trial: &Trial, why: &str, mend: &str) -> Seen {
    if let Some(reason) = &trial.not_run {
        return Seen::not_run(reason.clone());
    }
    let rows = trial.lines.iter().map(|line| {
        let (text, verdict) = match (&line.came, &line.wanted) {
            (Ok(came), None) => (told(evidence, came), Verdict::Ok),
            (Ok(came), Some(wanted)) => (
                format!("{}; {wanted}", told(evidence, came)),
                Verdict::Failure,
            ),
            (Err(error), _) => (error.clone(), Verdict::Failure),
        };
        [
            line.host.clone().into(),
            line.step.to_string().into(),
            Cell::judged(text, verdict),
            format!("{} ms", millis(line.micros)).into(),
        ]
    });
    let shown = judged_table(["Host", "Step", "Result", "Time"], rows);
    let wrong = trial
        .lines
        .iter()
        .find(|line| line.came.is_err() || line.wanted.is_some());
    let Some(wrong) = wrong else {
        let text = format!("{} passed", count(trial.lines.len(), "step"));
        return Seen::ok(text).show(shown);
    };
    let came = match &wrong.came {
        Ok(came) => told(evidence, came),
        Err(error) => error.clone(),
    };
    let should = wrong
        .wanted
        .as_ref()
        .map_or_else(String::new, |wanted| format!("; {wanted}"));
    let text = format!("{} {}: {came}{should}", wrong.host, wrong.step);
    Seen::failure(text).why(why).mend(mend).show(shown)
}

/// What came of a step, as people say it.
fn told(evidence: &Evidence, outcome: &Outcome) -> String {
    match outcome {
        Outcome::Done => "done".to_owned(),
        Outcome::Conflict => "reservation conflict".to_owned(),
        Outcome::Table(table) => match (table.holder, table.registered.len()) {
            (Some(holder), _) => {
                let holder = evidence.hosts.get(usize::from(holder));
                format!(
                    "reserved by {}",
                    holder.map_or("another host", HostFacts::name)
                )
            }
            (None, 0) => "no registrations".to_owned(),
            (None, number) => format!("{} registered, no reservation", count(number, "host")),
        },
        Outcome::Times(times) => count(times.len(), "read"),
        Outcome::Mark(Some(number)) => format!("last written by owner {number}"),
        Outcome::Mark(None) => "no test data found".to_owned(),
        Outcome::NoRoom => "no empty blocks near the end of the disk".to_owned(),
    }
}

/// One test on every disk.
fn each(evidence: &Evidence, test: &str, why: &str, mend: &str) -> Judged {
    let disks = looked_into(evidence)?;
    if !evidence.consent {
        let names = list(disks.iter().map(|disk| &disk.name));
        return Err(Missing::new(format!(
            "the test reserves and writes to disks, which was not confirmed ({names})"
        )));
    }
    let judged = disks.iter().map(|disk| {
        let seen = match (&disk.untouched, disk.trials.get(test)) {
            (Some(reason), _) => Seen::not_run(reason.clone()),
            (None, Some(trial)) => judged(evidence, trial, why, mend),
            (None, None) => Seen::not_run("the test requires two hosts"),
        };
        seen.about(&disk.name)
    });
    Ok(judged.collect())
}

const FENCE: &str = "Persistent reservations fence a failed node from the disk. Without them, two nodes can write at once and corrupt \
 data.";
const SAN: &str = "use a SAN that supports SCSI-3 persistent reservations, update its firmware, or contact its vendor";

pub(crate) fn reservations(evidence: &Evidence) -> Judged {
    let mut seen = each(evidence, "persistent-reservations", FENCE, SAN)?;
    for disk in looked_into(evidence)?
        .iter()
        .filter(|disk| disk.untouched.is_none())
    {
        if disk
            .table
            .as_ref()
            .is_ok_and(|table| table.lasting != Some(true))
        {
            let short = Seen::warning(
                "registrations do not persist through a power loss of the SAN (APTPL)",
            )
            .why("After the SAN restarts, a failed node is briefly not fenced from the disk.")
            .mend("start the nodes after the SAN, or use a SAN that supports APTPL");
            seen.push(short.about(&disk.name));
        }
    }
    Ok(seen)
}

pub(crate) fn arbitration(evidence: &Evidence) -> Judged {
    each(evidence, "disk-arbitration", FENCE, SAN)
}

pub(crate) fn race(evidence: &Evidence) -> Judged {
    each(evidence, "multiple-arbitration", FENCE, SAN)
}

pub(crate) fn failover(evidence: &Evidence) -> Judged {
    let why = "After a failover, the new owner must see the previous owner's data and be the only writer.";
    each(evidence, "disk-failover", why, SAN)
}

pub(crate) fn at_once(evidence: &Evidence) -> Judged {
    let disks = looked_into(evidence)?;
    if !evidence.consent {
        return Err(Missing::new(
            "the test reserves disks, which was not confirmed",
        ));
    }
    let Some(trial) = &evidence.at_once else {
        return Err(Missing::new(
            "the test requires two hosts and two unused disks",
        ));
    };
    let names = table(["Disks"], disks.iter().map(|disk| [disk.name.clone()]));
    let why = "When a node fails, all of its disks fail over at the same time.";
    Ok(vec![judged(evidence, trial, why, SAN).show(names)])
}
