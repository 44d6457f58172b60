//! Disks that could be a cluster's: who sees them, who they are, and whether they keep hosts apart.

use std::collections::{BTreeMap, BTreeSet};

use doctor::check::{Judged, Missing, Seen, Verdict};
use doctor::show::{Cell, Plot, Series, Show};

use super::network::spread;
use super::{bytes, count, judged_table, list, millis, table};
use crate::evidence::{Candidate, DiskSeen, Evidence, Trial, candidates, seen_targets};
use crate::facts::HostFacts;
use crate::request::Outcome;

/// Reads slower than this make every program on the disk slow, in microseconds.
const READ_MAX: u64 = 50_000;
/// Hosts that are drawn for one disk.
const DRAWN_MAX: usize = 6;

/// Disks were looked for, and something was found.
fn looked(evidence: &Evidence) -> Result<Vec<Candidate>, Missing> {
    if evidence.storage.is_empty() {
        return Err(Missing::new("no portal was named to look for disks at"));
    }
    Ok(candidates(evidence))
}

pub(crate) fn potential(evidence: &Evidence) -> Judged {
    let found = looked(evidence)?;
    let mut seen = Vec::new();
    for one in &evidence.storage {
        if let Err(why) = &one.targets {
            let failed = Seen::failure(why.clone())
                .why("This host can use no disk of that portal.")
                .mend("check access rules and accounts of the SAN, and the network to it");
            seen.push(failed.about(format!("{} at {}", one.host, one.portal)));
        }
    }
    let rows = found.iter().map(|one| {
        let state = match &one.against {
            Some(why) => Cell::judged(why.clone(), Verdict::Note),
            None => Cell::judged("can be one", Verdict::Ok),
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
        ["Disk", "Identity", "Size", "Model", "As a cluster disk"],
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
                .why("What is on this disk could not move there.")
                .mend("allow the host's initiator name at the SAN, for this LUN")
                .about(one.name());
            seen.push(some);
        }
    }
    let good = found.iter().filter(|one| one.against.is_none()).count();
    let text = format!(
        "{} of {} can be cluster disks",
        good,
        count(found.len(), "unit")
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
        let same = Seen::failure(format!("{} all say that they are {identity}", list(names)))
            .why("Hosts take several disks for one with several paths, and mix their blocks.")
            .mend("give each LUN an identity (serial number, NAA) of its own at the SAN");
        seen.push(same);
    }
    for one in &disks {
        let identity = one.unit.identity.as_str();
        let lasting = ["naa.", "eui.", "iqn."]
            .iter()
            .any(|kind| identity.starts_with(kind));
        if !lasting {
            let text = if identity.starts_with("t10.") {
                format!("it is known by {identity} alone")
            } else {
                "it tells no name that lasts".to_owned()
            };
            let weak = Seen::failure(text)
                .why("A cluster disk must be known again by every host, for ever.")
                .mend("let the SAN give it an NAA or EUI-64 identifier (VPD page 83h)");
            seen.push(weak.about(one.name()));
        }
    }
    if seen.is_empty() {
        let text = format!(
            "each of {} has its own, of a kind that lasts",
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
                        .why("The SAN tells hosts of this portal. They have a path less than it seems.")
                        .mend("connect the host to that network, or take the portal from the target");
                    seen.push(broken.about(about()));
                }
                Ok(here) if units.iter().any(|there| *there != here) => {
                    let other = Seen::failure("it leads to other disks than the other portals do")
                        .why("Writes to one disk could land on another one.")
                        .mend("let all portals of a target lead to the same LUNs");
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
            Seen::warning(format!("there is one way to it: {}", list(nets)))
                .why("When this network fails, every host loses its disks.")
                .mend("add a portal in a second network to the target")
                .about(*target)
        } else {
            let text = format!("{} lead to the same disks", list(nets));
            Seen::ok(text).about(*target)
        });
    }
    Ok(seen)
}

/// Disks that were looked into.
fn looked_into(evidence: &Evidence) -> Result<&[DiskSeen], Missing> {
    looked(evidence)?;
    match evidence.disks.as_slice() {
        [] => Err(Missing::new(
            "there is no disk that all hosts see and nobody uses",
        )),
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
        let text = format!("a read takes {} ms", millis(slowest));
        let judged = if slowest > READ_MAX {
            Seen::warning(text)
                .why("Every program waits for its disk, and a takeover for many reads.")
                .mend("look at the load of the SAN, its disks, and the network to it")
        } else {
            Seen::ok(text)
        };
        let plot = Plot {
            title: "Reads all over the disk, one after the other".to_owned(),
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
    let shown = judged_table(["Host", "Step", "What came of it", "Time"], rows);
    let wrong = trial
        .lines
        .iter()
        .find(|line| line.came.is_err() || line.wanted.is_some());
    let Some(wrong) = wrong else {
        let text = format!("{} went as they should", count(trial.lines.len(), "step"));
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
        Outcome::Conflict => "refused: a reservation forbids it".to_owned(),
        Outcome::Table(table) => match (table.holder, table.registered.len()) {
            (Some(holder), _) => {
                let holder = evidence.hosts.get(usize::from(holder));
                format!("{} holds it", holder.map_or("a host", HostFacts::name))
            }
            (None, 0) => "nobody is registered".to_owned(),
            (None, number) => format!("{} registered, nobody holds it", count(number, "host")),
        },
        Outcome::Times(times) => count(times.len(), "read"),
        Outcome::Mark(Some(number)) => format!("owner number {number} wrote last"),
        Outcome::Mark(None) => "nothing is written there".to_owned(),
        Outcome::NoRoom => "no blocks near its end are empty".to_owned(),
    }
}

/// One test on every disk.
fn each(evidence: &Evidence, test: &str, why: &str, mend: &str) -> Judged {
    let disks = looked_into(evidence)?;
    if !evidence.consent {
        let names = list(disks.iter().map(|disk| &disk.name));
        return Err(Missing::new(format!(
            "it reserves disks and writes to them, and nobody has agreed to that ({names})"
        )));
    }
    let judged = disks.iter().map(|disk| {
        let seen = match (&disk.untouched, disk.trials.get(test)) {
            (Some(reason), _) => Seen::not_run(reason.clone()),
            (None, Some(trial)) => judged(evidence, trial, why, mend),
            (None, None) => Seen::not_run("it takes two hosts"),
        };
        seen.about(&disk.name)
    });
    Ok(judged.collect())
}

const FENCE: &str = "Reservations keep a host that was lost from writing. Without them data is destroyed \
                     sooner or later.";
const SAN: &str =
    "use a SAN that does SCSI-3 persistent reservations, bring it up to date, or ask its maker";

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
            let short =
                Seen::warning("registrations do not outlast a power cut of the SAN (APTPL)")
                    .why("For a moment after its restart nothing keeps a lost host from writing.")
                    .mend("start the nodes after the SAN, or use one that keeps registrations");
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
    let why =
        "The next owner of a disk must find what the last one wrote, and be the only one to write.";
    each(evidence, "disk-failover", why, SAN)
}

pub(crate) fn at_once(evidence: &Evidence) -> Judged {
    let disks = looked_into(evidence)?;
    if !evidence.consent {
        return Err(Missing::new(
            "it reserves disks, and nobody has agreed to that",
        ));
    }
    let Some(trial) = &evidence.at_once else {
        return Err(Missing::new(
            "it takes two hosts and two disks that nobody uses",
        ));
    };
    let names = table(["Disks"], disks.iter().map(|disk| [disk.name.clone()]));
    let why = "When a host is lost, all its disks move at once.";
    Ok(vec![judged(evidence, trial, why, SAN).show(names)])
}
