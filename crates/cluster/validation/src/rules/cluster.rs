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

/// The description, key fingerprint and addresses of each SAN or witness that the cluster cannot do without.
fn dependencies(evidence: &Evidence) -> Vec<(String, &str, BTreeSet<IpAddr>)> {
    let mut helpers = Vec::<(_, _, BTreeSet<_>)>::new();
    let disks = || {
        evidence
            .cluster
            .iter()
            .flat_map(|cluster| cluster.disks.values())
    };
    // One of several gateways may run on a node, because the others take over.
    let is_redundant =
        |target: &str| disks().any(|disk| disk.target == target && !disk.gateways.is_empty());
    let is_only_san = |name: &str| disks().any(|disk| disk.sans() == [name]);
    // A site also manages services that the cluster does not depend on.
    let is_unused = |name: &str| {
        evidence.cluster.as_ref().is_some_and(|cluster| {
            cluster.service(name).is_some()
                && cluster.pool_on(name).is_none()
                && !disks().any(|disk| disk.is_on(name))
        })
    };
    for (_, target) in seen_targets(evidence).filter(|(_, target)| !is_redundant(&target.name)) {
        let portals = target.portals.iter().map(|portal| portal.address.ip());
        helpers.push((format!("the SAN of {}", target.name), "", portals.collect()));
    }
    for (name, helper) in evidence.cluster.iter().flat_map(|cluster| &cluster.helpers) {
        let kind = if helper.voter.is_some() {
            "the witness"
        } else if is_unused(name) || !is_only_san(name) && disks().any(|disk| disk.is_on(name)) {
            continue;
        } else {
            "the SAN"
        };
        let addresses = helper.addresses.iter().map(std::net::SocketAddr::ip);
        helpers.push((
            format!("{kind} {name}"),
            helper.host.as_str(),
            addresses.collect(),
        ));
    }
    for witness in evidence
        .cluster
        .iter()
        .filter_map(|it| it.disk_witness.as_ref())
    {
        let portals = witness.disk.portals.iter().map(std::net::SocketAddr::ip);
        helpers.push((
            "the array of the disk witness".to_owned(),
            "",
            portals.collect(),
        ));
    }
    // A pool on an array runs on a node, but fails over.
    for standing in evidence.cluster.iter().flat_map(|it| it.roles.values()) {
        if let Some(address) = standing.role.pool_address() {
            helpers.retain(|(.., addresses)| !addresses.contains(&address));
        }
    }
    helpers
}

pub(crate) fn independence(evidence: &Evidence) -> Judged {
    let helpers = dependencies(evidence);
    let mut disks = evidence.cluster.iter().flat_map(|it| it.disks.values());
    if helpers.is_empty() && disks.all(|disk| disk.gateways.is_empty()) {
        return Err(Missing::new("no SAN or witness is configured"));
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
        let text = format!("{what} runs on node {}", home.name());
        let judged = if evidence.accept_single_failure {
            Seen::warning(format!("{text} (accepted with --accept-single-failure)"))
        } else {
            Seen::failure(text)
        };
        seen.push(
            judged
                .why("This host is a single point of failure: without it, the other nodes cannot take over its roles.")
                .mend("use a host that is not a node, or accept the risk with `--accept-single-failure`"),
        );
    }
    if seen.is_empty() {
        seen.push(Seen::ok("no SAN or witness runs on a node"));
    }
    Ok(seen)
}

pub(crate) fn quorum(evidence: &Evidence) -> Judged {
    let Some(cluster) = &evidence.cluster else {
        return Ok(Vec::new());
    };
    let (nodes, witness) = (cluster.nodes.len(), cluster.any_witness().is_some());
    let text = format!(
        "{}{}",
        count(nodes, "node"),
        if witness {
            " and a witness"
        } else {
            ", no witness"
        }
    );
    let mend = "run `sanctum cluster witness set TOKEN` with a token from a host that is not a node, such as the SAN, or use a LUN with `--disk`";
    Ok(vec![match (nodes, witness) {
        _ if witness && cluster.witness_lost => Seen::failure("the witness is unreachable")
            .why("One more failure may cost the cluster its quorum.")
            .mend("check the witness and its network, or replace the witness with `sanctum cluster witness set`"),
        (0 | 1, _) => Seen::warning(text)
            .why("Roles cannot fail over without a second node.")
            .mend("add a node with `sanctum cluster node add TOKEN`"),
        (2, false) => Seen::warning(text)
            .why("Only one node has a vote. If that node fails, the other node also stops its roles.")
            .mend(mend),
        (_, false) if nodes % 2 == 0 => Seen::warning(text)
            .why("If the network splits the cluster in half, neither half has quorum and both stop their roles.")
            .mend(mend),
        _ => Seen::ok(format!("{text}: the cluster tolerates the failure of any one voter")),
    }])
}

pub(crate) fn nodes(evidence: &Evidence) -> Judged {
    let Some(cluster) = &evidence.cluster else {
        return Ok(Vec::new());
    };
    let mut seen = Vec::new();
    for node in cluster.nodes.values() {
        let judged = match (node.life, node.wish) {
            (Life::Down, _) => Seen::failure("the node is down")
                .why("One node fewer is available for failover.")
                .mend(format!(
                    "start the node, or evict it with `sanctum cluster node evict {}`",
                    node.name
                )),
            (Life::Quarantined { .. }, _) => Seen::warning(
                "the node is quarantined because it went down too often",
            )
            .why("Until the quarantine ends, the node takes only roles that no other node can run.")
            .mend("find the cause with `sanctum cluster events`"),
            (Life::Up, NodeWish::Active) => continue,
            (Life::Up, _) => Seen::note("the node is paused or drained")
                .why("The node takes no new roles.")
                .mend(format!("run `sanctum cluster node resume {}`", node.name)),
        };
        seen.push(judged.about(&node.name));
    }
    if seen.is_empty() {
        seen.push(Seen::ok(format!(
            "{} up, none down or paused",
            count(cluster.nodes.len(), "node")
        )));
    }
    Ok(seen)
}

/// What is wrong with a role.
fn trouble(cluster: &State, name: &str, standing: &Standing) -> Option<Seen> {
    if standing.role.wish == Wish::Offline || cluster.is_stopped(name) {
        return None;
    }
    if cluster.in_maintenance(name) {
        return Some(Seen::note("the role is in maintenance mode"));
    }
    let retry = format!("fix the cause, then run `sanctum cluster role start {name}`");
    if let Some(why) = &standing.given_up {
        let lost = Seen::failure(format!("the role exceeded its failover limit: {why}"));
        return Some(lost.why("The role is not running.").mend(retry));
    }
    let Some(at) = &standing.at else {
        let nowhere = Seen::failure("the role has no owner").why("The role is not running.");
        return Some(nowhere.mend("find the reason with `sanctum cluster role show`"));
    };
    for (resource, reached) in &at.reached {
        if let Reached::Failed { why, .. } | Reached::Stuck { why } = reached {
            let failed = Seen::failure(format!("resource {resource} failed: {why}"));
            return Some(failed.why("The role is not fully running.").mend(retry));
        }
    }
    if at.order == Order::Stop || !standing.runs() {
        return Some(Seen::note("the role is starting, stopping or moving"));
    }
    let possible = &standing.role.possible;
    let homes = cluster
        .nodes
        .keys()
        .filter(|id| possible.is_empty() || possible.contains(id));
    (homes.count() < 2).then(|| {
        Seen::warning("the role has only one possible owner")
            .why("The role cannot fail over.")
            .mend("add nodes to `possible-owners` with `sanctum cluster role edit`")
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
            "{} checked, no problems found",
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
            let missing = Seen::warning(format!("no address in this network on {}", list(away)))
                .why("These nodes cannot use the network for heartbeats or roles.")
                .mend("check the interface and its cable");
            seen.push(missing.about(network.subnet.to_string()));
        }
    }
    if seen.is_empty() {
        let text = format!(
            "every node is connected to the cluster's {}",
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
            seen.push(Seen::not_run("none of the disk's portals was tested").about(name));
            continue;
        }
        let blind = evidence
            .hosts
            .iter()
            .filter(|host| !sees(evidence, host, disk));
        let blind: Vec<&str> = blind.map(HostFacts::name).collect();
        if !blind.is_empty() {
            let lost = Seen::failure(format!("not visible to {}", list(blind)))
                .why("Roles that use this disk cannot run on these nodes.")
                .mend("check the SAN's access rules and the storage network");
            seen.push(lost.about(name));
        }
    }
    if seen.is_empty() {
        let text = format!(
            "every node can access the cluster's {}",
            count(cluster.disks.len(), "disk")
        );
        seen.push(Seen::ok(text));
    }
    seen.extend(
        evidence
            .fencing
            .iter()
            .map(|(name, result)| super::disks::fencing(result).about(name)),
    );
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
            "the cluster's feature level {level} is not supported by {}",
            list(old)
        ))
        .why("These nodes cannot apply changes to the cluster database.")
        .mend("upgrade them to the release that the other nodes run")
    } else if least.is_some_and(|least| least > level) {
        Seen::note(format!(
            "the cluster uses feature level {level}, but all nodes support a higher level"
        ))
        .why("The features of the new release are not enabled yet.")
        .mend("run `sanctum cluster upgrade` when you no longer need to downgrade any node")
    } else {
        Seen::ok(format!("feature level {level}"))
    }])
}

/// Names of the settings that times derive from.
const SENSITIVITIES: [(Sensitivity, &str); 3] = [
    (Sensitivity::Fast, "fast"),
    (Sensitivity::Normal, "normal"),
    (Sensitivity::Wide, "relaxed"),
];

/// Whether a cluster with this setting has time for what was measured: several round trips and synced
/// writes within the silence that ends a node, and one of each within the timeout of a vote.
fn fits(sensitivity: Sensitivity, round_trip: Duration, sync: Duration) -> bool {
    let Timing { silence, vote, .. } = Timing::of(sensitivity);
    round_trip * 10 <= silence && sync * 5 <= silence && round_trip + sync <= vote
}

pub(crate) fn timing(evidence: &Evidence) -> Judged {
    let ways = evidence.ways.iter().filter_map(|one| one.way.as_ref().ok());
    let slowest = ways
        .filter_map(|way| Some(spread(round_trips(way))?.1))
        .max();
    let round_trip = slowest.ok_or_else(|| Missing::new("no round-trip time was measured"))?;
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
            Cell::judged("sufficient", Verdict::Ok)
        } else {
            Cell::judged("too short", Verdict::Warning)
        };
        [
            (*name).into(),
            format!("{} s", silence.as_secs_f32()).into(),
            cell,
        ]
    });
    let shown = judged_table(
        ["Heartbeat timeout", "Node is declared down after", ""],
        rows,
    );
    let wanted = evidence
        .cluster
        .as_ref()
        .map(|cluster| cluster.settings.sensitivity);
    let wanted = wanted.unwrap_or_default();
    let text = format!(
        "round trips take up to {} ms, synchronous writes up to {} ms",
        millis(round_trip),
        millis(sync)
    );
    let good = SENSITIVITIES
        .iter()
        .find(|(one, _)| *one >= wanted && fits(*one, way, disk));
    let seen = match good {
        Some((one, _)) if *one == wanted => Seen::ok(text),
        Some((_, name)) => Seen::warning(text)
            .why("With this heartbeat timeout, slow nodes may be declared down.")
            .mend(format!(
                "set the heartbeat timeout to {name} with `sanctum cluster set --heartbeat-timeout {name}`, or use \
                 this option when you create the cluster"
            )),
        None => Seen::failure(text)
            .why("Even the longest heartbeat timeout is too short: nodes would repeatedly be declared down.")
            .mend("reduce the network latency, or move the data directories to faster disks"),
    };
    Ok(vec![seen.show(shown)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_trip_and_a_sync_must_fit_into_a_vote() {
        let normal = |way, sync| {
            let (way, sync) = (Duration::from_millis(way), Duration::from_millis(sync));
            fits(Sensitivity::Normal, way, sync)
        };
        assert!(normal(300, 500) && normal(200, 600) && !normal(300, 600));
    }
}
