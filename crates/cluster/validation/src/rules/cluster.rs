//! A cluster that is there: its votes, members, roles and times. Without one these tests have nothing to
//! say, but for those of independence and times.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use cluster::model::{Disk, Life, NodeWish, Order, Reached, Sensitivity, Wish};
use cluster::{Standing, State, Timing};
use doctor::check::{Judged, Missing, Seen, Verdict};
use doctor::show::Cell;

use super::network::{round_trips, spread};
use super::{count, judged_table, list, millis};
use crate::evidence::{Evidence, networks as found, seen_targets};
use crate::facts::HostFacts;

pub(crate) fn independence(evidence: &Evidence) -> Judged {
    let mut helpers: Vec<(String, &str, BTreeSet<IpAddr>)> = Vec::new();
    for (_, target) in seen_targets(evidence) {
        let portals = target.portals.iter().map(|portal| portal.address.ip());
        helpers.push((format!("the SAN of {}", target.name), "", portals.collect()));
    }
    for (name, helper) in evidence.cluster.iter().flat_map(|cluster| &cluster.helpers) {
        let kind = if helper.voter.is_some() {
            "the witness"
        } else {
            "the SAN"
        };
        let addresses = helper.addresses.iter().map(std::net::SocketAddr::ip);
        helpers.push((format!("{kind} {name}"), &helper.host, addresses.collect()));
    }
    if helpers.is_empty() {
        return Err(Missing::new("neither a SAN nor a witness is known"));
    }
    let mut told = BTreeSet::new();
    let mut seen = Vec::new();
    for (what, key, addresses) in &helpers {
        let home = evidence.hosts.iter().find(|host| {
            let all = host.seen.interfaces.get().into_iter().flatten();
            let mut own = all.flat_map(|one| one.addresses.iter().map(ipnet::IpNet::addr));
            *key == host.about.host && !key.is_empty()
                || own.any(|own| !own.is_loopback() && addresses.contains(&own))
        });
        let Some(home) = home else { continue };
        if !told.insert((what, home.name())) {
            continue;
        }
        let text = format!("{what} lives on {}, which is to be a node", home.name());
        let judged = if evidence.accept_single_failure {
            Seen::warning(format!("{text}; that was accepted"))
        } else {
            Seen::failure(text)
        };
        seen.push(
            judged
                .why("When this host is lost, the others lose what they need to take over from it.")
                .mend("use a host that is no node; or accept it: --accept-single-failure"),
        );
    }
    if seen.is_empty() {
        seen.push(Seen::ok("none of them lives on a node"));
    }
    Ok(seen)
}

pub(crate) fn quorum(evidence: &Evidence) -> Judged {
    let Some(cluster) = &evidence.cluster else {
        return Ok(Vec::new());
    };
    let (nodes, witness) = (cluster.nodes.len(), cluster.witness().is_some());
    let text = format!(
        "{}{}",
        count(nodes, "node"),
        if witness {
            " and a witness"
        } else {
            ", no witness"
        }
    );
    let mend = "sanctum cluster witness set TOKEN, with a host that is no node, such as the SAN";
    Ok(vec![match (nodes, witness) {
        _ if witness && cluster.witness_lost => Seen::failure("the witness does not answer")
            .why("One more loss may stop the cluster.")
            .mend("look at its host and the network to it, or set another one: sanctum cluster witness set"),
        (0 | 1, _) => Seen::warning(text)
            .why("Nobody can take over.")
            .mend("sanctum cluster node add TOKEN"),
        (2, false) => Seen::warning(text)
            .why("One node decides alone. When it is lost, the other one stops, too.")
            .mend(mend),
        (_, false) if nodes % 2 == 0 => Seen::warning(text)
            .why("When a network fails in the middle, both halves have the same votes, and both stop.")
            .mend(mend),
        _ => Seen::ok(format!("{text}: any one of them may be lost")),
    }])
}

pub(crate) fn nodes(evidence: &Evidence) -> Judged {
    let Some(cluster) = &evidence.cluster else {
        return Ok(Vec::new());
    };
    let mut seen = Vec::new();
    for node in cluster.nodes.values() {
        let judged = match (node.life, node.wish) {
            (Life::Down, _) => Seen::failure("it does not take part")
                .why("The cluster has one node less to take over.")
                .mend(format!(
                    "start it, or: sanctum cluster node evict {}",
                    node.name
                )),
            (Life::Quarantined { .. }, _) => Seen::warning(
                "it is kept out, because it was lost too often",
            )
            .why("It only gets roles that no other node can have, until its quarantine ends.")
            .mend("find out why it was lost: sanctum cluster events"),
            (Life::Up, NodeWish::Active) => continue,
            (Life::Up, _) => Seen::note("it is paused")
                .why("It gets no roles.")
                .mend(format!("sanctum cluster node resume {}", node.name)),
        };
        seen.push(judged.about(&node.name));
    }
    if seen.is_empty() {
        seen.push(Seen::ok(format!(
            "all take part: {}",
            count(cluster.nodes.len(), "node")
        )));
    }
    Ok(seen)
}

/// What is wrong with a role.
fn trouble(cluster: &State, name: &str, standing: &Standing) -> Option<Seen> {
    if standing.role.wish == Wish::Offline {
        return None;
    }
    let retry = format!("mend the cause, then: sanctum cluster role start {name}");
    if let Some(why) = &standing.given_up {
        let lost = Seen::failure(format!("it was given up: {why}"));
        return Some(lost.why("It does not run.").mend(retry));
    }
    let Some(at) = &standing.at else {
        let nowhere = Seen::failure("it is on no node").why("It does not run.");
        return Some(nowhere.mend("look at its possible owners, and at the state of the nodes"));
    };
    for (resource, reached) in &at.reached {
        if let Reached::Failed { why, .. } | Reached::Stuck { why } = reached {
            let failed = Seen::failure(format!("{resource} has failed: {why}"));
            return Some(failed.why("The role is not whole.").mend(retry));
        }
    }
    let running = at
        .reached
        .values()
        .filter(|reached| **reached == Reached::Running)
        .count();
    if at.order == Order::Stop || running < standing.role.resources.len() {
        return Some(Seen::note("it is on its way"));
    }
    let possible = &standing.role.possible;
    let homes = cluster
        .nodes
        .keys()
        .filter(|id| possible.is_empty() || possible.contains(id));
    (homes.count() < 2).then(|| {
        Seen::warning("one node alone may have it")
            .why("It does not fail over.")
            .mend("name more possible owners")
    })
}

pub(crate) fn roles(evidence: &Evidence) -> Judged {
    let Some(cluster) = &evidence.cluster else {
        return Ok(Vec::new());
    };
    let bad = cluster
        .roles
        .iter()
        .filter_map(|(name, standing)| Some(trouble(cluster, name, standing)?.about(name)));
    let mut seen: Vec<Seen> = bad.collect();
    if seen.is_empty() {
        seen.push(Seen::ok(format!(
            "{} as it should be",
            count(cluster.roles.len(), "role")
        )));
    }
    Ok(seen)
}

pub(crate) fn networks(evidence: &Evidence) -> Judged {
    let Some(cluster) = &evidence.cluster else {
        return Ok(Vec::new());
    };
    let there = found(&evidence.hosts);
    let mut seen = Vec::new();
    for network in &cluster.networks {
        let members = there.iter().find(|one| one.net == network.subnet.trunc());
        let hosts = evidence.hosts.iter().enumerate().filter(|(index, _)| {
            members.is_none_or(|members| !members.members.contains_key(index))
        });
        let away: Vec<&str> = hosts.map(|(_, host)| host.name()).collect();
        if !away.is_empty() {
            let missing = Seen::warning(format!("{} is not in it", list(away)))
                .why("Heartbeats and roles of this network do not reach that node.")
                .mend("look at the interface and its cable");
            seen.push(missing.about(network.subnet.to_string()));
        }
    }
    if seen.is_empty() {
        let text = format!(
            "every node is in all of {}",
            count(cluster.networks.len(), "network")
        );
        seen.push(Seen::ok(text));
    }
    Ok(seen)
}

pub(crate) fn disks(evidence: &Evidence) -> Judged {
    let Some(cluster) = &evidence.cluster else {
        return Ok(Vec::new());
    };
    let mut seen = Vec::new();
    for (name, disk) in &cluster.disks {
        let mut asked = evidence.storage.iter();
        if !asked.any(|one| disk.portals.contains(&one.portal)) {
            seen.push(Seen::not_run("none of its portals was asked").about(name));
            continue;
        }
        let blind = evidence
            .hosts
            .iter()
            .filter(|host| !sees(evidence, host, disk));
        let blind: Vec<&str> = blind.map(HostFacts::name).collect();
        if !blind.is_empty() {
            let lost = Seen::failure(format!("{} cannot see it", list(blind)))
                .why("Roles with this disk cannot run there.")
                .mend("look at the SAN's access rules and at the network to it");
            seen.push(lost.about(name));
        }
    }
    if seen.is_empty() {
        let text = format!(
            "every node sees all of {}",
            count(cluster.disks.len(), "disk")
        );
        seen.push(Seen::ok(text));
    }
    Ok(seen)
}

fn sees(evidence: &Evidence, host: &HostFacts, disk: &Disk) -> bool {
    let mut targets = seen_targets(evidence).filter(|(at, _)| at.host == host.name());
    targets.any(|(_, target)| {
        let portals = target.portals.iter();
        let mut units = portals.flat_map(|portal| portal.units.iter().flatten());
        units.any(|unit| unit.identity == disk.identity)
    })
}

pub(crate) fn feature_level(evidence: &Evidence) -> Judged {
    let Some(cluster) = &evidence.cluster else {
        return Ok(Vec::new());
    };
    let level = cluster.settings.feature_level;
    let old = evidence
        .hosts
        .iter()
        .filter(|host| host.about.feature_level < level);
    let old: Vec<&str> = old.map(HostFacts::name).collect();
    let least = evidence
        .hosts
        .iter()
        .map(|host| host.about.feature_level)
        .min();
    Ok(vec![if !old.is_empty() {
        Seen::failure(format!(
            "the cluster uses level {level}, which {} cannot do",
            list(old)
        ))
        .why("That node does not understand what the others decide.")
        .mend("bring it to the release of the others")
    } else if least.is_some_and(|least| least > level) {
        Seen::note(format!(
            "the cluster uses level {level}, and all nodes can do more"
        ))
        .why("What came with the new release is not offered yet.")
        .mend("once no node is to go back to the old release: sanctum cluster upgrade")
    } else {
        Seen::ok(format!("level {level}"))
    }])
}

/// Names of the settings that times derive from.
const SENSITIVITIES: [(Sensitivity, &str); 3] = [
    (Sensitivity::Fast, "fast"),
    (Sensitivity::Normal, "normal"),
    (Sensitivity::Wide, "wide"),
];

/// Whether a cluster with this setting has time for what was measured: several round trips and synced
/// writes within the silence that ends a node.
fn fits(sensitivity: Sensitivity, round_trip: Duration, sync: Duration) -> bool {
    let silence = Timing::of(sensitivity).silence;
    round_trip * 10 <= silence && sync * 5 <= silence
}

pub(crate) fn timing(evidence: &Evidence) -> Judged {
    let ways = evidence.ways.iter().filter_map(|one| one.way.as_ref().ok());
    let slowest = ways
        .filter_map(|way| Some(spread(round_trips(way))?.1))
        .max();
    let round_trip = slowest.ok_or_else(|| Missing::new("no round trip was measured"))?;
    let speeds = evidence
        .hosts
        .iter()
        .filter_map(|host| host.seen.storage.speed.get());
    let sync = speeds.map(|speed| speed.sync_worst_us).max().unwrap_or(0);
    let (way, disk) = (
        Duration::from_micros(round_trip),
        Duration::from_micros(sync),
    );
    let rows = SENSITIVITIES.iter().map(|(sensitivity, name)| {
        let silence = Timing::of(*sensitivity).silence;
        let cell = if fits(*sensitivity, way, disk) {
            Cell::judged("fits", Verdict::Ok)
        } else {
            Cell::judged("too fast", Verdict::Warning)
        };
        [
            (*name).into(),
            format!("{} s", silence.as_secs_f32()).into(),
            cell,
        ]
    });
    let shown = judged_table(["Sensitivity", "A node counts as lost after", ""], rows);
    let wanted = evidence
        .cluster
        .as_ref()
        .map(|cluster| cluster.settings.sensitivity);
    let wanted = wanted.unwrap_or_default();
    let text = format!(
        "packets take up to {} ms, synced writes up to {} ms",
        millis(round_trip),
        millis(sync)
    );
    let good = SENSITIVITIES
        .iter()
        .find(|(one, _)| *one >= wanted && fits(*one, way, disk));
    let seen = match good {
        Some((one, _)) if *one == wanted => Seen::ok(text),
        Some((_, name)) => Seen::warning(text)
            .why("Nodes would count as lost that are only slow.")
            .mend(format!(
                "choose the sensitivity {name}: --sensitivity {name}"
            )),
        None => Seen::failure(text)
            .why("No setting leaves time for that: nodes would be lost again and again.")
            .mend("mend the network, or put data directories on faster disks"),
    };
    Ok(vec![seen.show(shown)])
}
