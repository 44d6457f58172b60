//! The health checks that follow from a cluster's status. The service and `sanctum cluster status` share them.

use super::HealthStatus::{Critical, Warning};
use super::{CheckScope, HealthCheck};
use crate::cluster::{ClusterView, NetworkView, NodeView, Reached, ResourceView, RoleView};

/// The failing checks, most severe first. The consequences of a node that is down are left out.
pub fn cluster_checks(view: &ClusterView) -> Vec<HealthCheck> {
    let mut checks = Vec::from_iter(quorum(view));
    let monitored = view
        .roles
        .iter()
        .filter(|role| !role.maintenance || role.node.is_none());
    checks.extend(monitored.filter_map(role));
    checks.extend(view.nodes.iter().filter_map(|each| node(view, each)));
    let up = view.nodes.iter().filter(|node| node.state != "down");
    checks.extend(up.flat_map(obstacles));
    checks.extend(witness(view));
    checks.extend(view.shortage.as_ref().map(|lost| {
        let message = format!("not enough failover capacity: {lost}");
        HealthCheck::new(Warning, "failover-capacity", &view.name, message)
            .cause("the other nodes lack the memory or features that the VMs need")
            .remedy("add memory or a node, or stop VMs that are not needed")
    }));
    checks.extend(view.networks.iter().filter_map(|each| network(view, each)));
    checks.extend(maintenance(view));
    // Quorum is one host's view: the other hosts may still have it.
    for check in checks
        .iter_mut()
        .filter(|check| check.name != "quorum-lost")
    {
        check.scope = CheckScope::Cluster;
    }
    checks.sort_by_key(|check| std::cmp::Reverse(check.severity));
    checks
}

fn quorum(view: &ClusterView) -> Option<HealthCheck> {
    // A single node that has just started has yet to elect itself.
    if !view.quorum && view.voters.len().max(view.nodes.len()) > 1 {
        let silent = view.voters.iter().filter(|voter| voter.silent.is_some());
        let silent: Vec<&str> = silent.map(|voter| voter.name.as_str()).collect();
        let silent = match silent.as_slice() {
            [] => "the other members".to_owned(),
            names => names.join(", "),
        };
        let message = format!(
            "{} has no quorum: its roles are stopped and the configuration is read-only",
            view.told_by
        );
        let remedy = format!(
            "restore {silent} or the network; only after a permanent loss, run `sanctum cluster force-quorum`"
        );
        let check = HealthCheck::new(Critical, "quorum-lost", &view.name, message);
        return Some(
            check
                .cause("a majority of the voters is unreachable")
                .remedy(remedy),
        );
    }
    view.leader.is_none().then(|| {
        let message = "the cluster has no leader: an election is in progress".to_owned();
        HealthCheck::new(Warning, "no-leader", &view.name, message)
            .cause("the leader has stopped or is unreachable")
            .remedy("check again in a few seconds")
    })
}

/// The check of a role that does not work. `state` completes the sentence "role NAME …".
pub fn role_failed(name: &str, state: &str) -> HealthCheck {
    let remedy = format!(
        "find the cause with `sanctum cluster role show {name}`, fix it, then run `sanctum cluster role start {name}`"
    );
    HealthCheck::new(
        Critical,
        "role-failed",
        name,
        format!("role {name} {state}"),
    )
    .remedy(remedy)
}

fn role(role: &RoleView) -> Option<HealthCheck> {
    let name = &role.name;
    let stuck = role
        .resources
        .iter()
        .find_map(|resource| match &resource.reached {
            Some(Reached::Stuck { why }) => Some((&resource.name, why)),
            _ => None,
        });
    if let Some((resource, why)) = stuck {
        let node = role.node.as_deref().unwrap_or("its node");
        let message = format!("cannot stop resource {resource} of role {name} on {node}");
        let remedy = format!(
            "reboot {node}, or make sure that the role is stopped there and run `sanctum cluster role \
             confirm-fenced {name}`"
        );
        let check = HealthCheck::new(Critical, "role-failed", name, message);
        return Some(check.cause(why).remedy(remedy));
    }
    let is_vital_failure = |resource: &ResourceView| {
        let defined = role.role.resources.get(&resource.name);
        matches!(resource.reached, Some(Reached::Failed { .. }))
            && defined.is_none_or(|defined| defined.kind.is_vital())
    };
    let (severity, state) = match role.state.as_str() {
        "failed" => (Critical, "has failed"),
        "partly" if role.resources.iter().any(is_vital_failure) => (Critical, "is degraded"),
        "partly" => (Warning, "is degraded"),
        // A role that a user stopped has no reason.
        "offline" if role.why.is_some() => (Critical, "is not running on any node"),
        _ => return None,
    };
    let why = role.why.as_deref().unwrap_or("a resource failed");
    let check = role_failed(name, state).cause(why);
    Some(HealthCheck { severity, ..check })
}

fn node(view: &ClusterView, node: &NodeView) -> Option<HealthCheck> {
    let name = &node.name;
    let voter = view.voters.iter().find(|voter| &voter.name == name);
    let silent = voter.and_then(|voter| voter.silent.as_ref());
    Some(match (node.state.as_str(), silent) {
        ("down", why) => {
            let why = why.map(|why| format!(": {why}")).unwrap_or_default();
            let remedy =
                "check the node's power, console and cables, then run `sanctum cluster validate`";
            HealthCheck::new(
                Critical,
                "node-down",
                name,
                format!("node {name} is down{why}"),
            )
            .cause("no heartbeat on any network")
            .remedy(remedy)
        }
        ("quarantined", _) => {
            let message =
                format!("node {name} is quarantined after repeated failures and accepts no roles");
            HealthCheck::new(Warning, "node-quarantined", name, message)
                .cause("the node went down several times in a short period")
                .remedy(format!(
                    "fix the cause, then run `sanctum cluster node resume {name}`"
                ))
        }
        (_, Some(why)) => {
            let message = format!("node {name} is up but is not voting: {why}");
            HealthCheck::new(Warning, "node-not-voting", name, message)
                .cause("the node does not answer the leader")
                .remedy(format!(
                    "check `sanctum cluster log` and the local disk of {name}"
                ))
        }
        _ => return None,
    })
}

/// Problems that keep roles away from a node that is up.
fn obstacles(node: &NodeView) -> impl Iterator<Item = HealthCheck> {
    let name = &node.name;
    let links = node.links_down.iter().map(move |link| {
        let message = format!("node {name} has no link on {link}");
        HealthCheck::new(Critical, "link-down", &format!("{name} {link}"), message)
            .cause("a network interface that roles use has no carrier")
            .remedy("check the cable and the switch port")
    });
    links.chain(node.leftovers.iter().map(move |(role, user)| {
        let message = format!(
            "node {name} cannot run role {role}: the role's disk is still in use there ({user})"
        );
        HealthCheck::new(Warning, "role-blocked", &format!("{name} {role}"), message)
            .cause("a mount or process outside the role holds the disk")
            .remedy(format!(
                "on {name}, unmount the disk or stop the process that uses it"
            ))
    }))
}

fn witness(view: &ClusterView) -> Option<HealthCheck> {
    let witness = view.voters.iter().find(|voter| voter.witness)?;
    let message = format!(
        "witness {} is unreachable: {}",
        witness.name,
        witness.silent.as_ref()?
    );
    let check = HealthCheck::new(Warning, "witness-lost", &witness.name, message);
    Some(match view.disk_witness {
        Some(_) => check
            .cause("the array or its network is down, or the LUN was changed; see `sanctum cluster events`")
            .remedy("check the array, or set the witness again with `sanctum cluster witness set --disk`; one more failure can stop the cluster"),
        None => check
            .cause("the witness host, its service or its network is down")
            .remedy("check the witness host and its network; one more failure can stop the cluster"),
    })
}

fn network(view: &ClusterView, network: &NetworkView) -> Option<HealthCheck> {
    let subnet = &network.subnet;
    let is_down = |name: &&str| {
        view.nodes
            .iter()
            .any(|node| node.name == *name && node.state == "down")
    };
    let silent = network.silent.iter().map(String::as_str);
    let silent: Vec<&str> = silent.filter(|name| !is_down(name)).collect();
    let message = match (network.state.as_str(), silent.as_slice()) {
        ("up", _) | (_, []) => return None,
        ("down", _) => format!("network {subnet} is down: no heartbeat from any node"),
        (_, names) => format!("no heartbeat from {} on network {subnet}", names.join(", ")),
    };
    let remedy =
        "check the cables and the switch, then run `sanctum cluster validate --only network`";
    let check = HealthCheck::new(Warning, "network-down", subnet, message);
    Some(
        check
            .cause("a cable, switch or firewall drops the heartbeats")
            .remedy(remedy),
    )
}

/// Deliberate states that are easy to forget.
fn maintenance(view: &ClusterView) -> Vec<HealthCheck> {
    let mode = |kind: &str, name: &str, argument: &str| {
        let message = format!("{kind} {name} is in maintenance mode and does not fail over");
        HealthCheck::new(Warning, "maintenance-mode", name, message)
            .cause("a user turned maintenance mode on")
            .remedy(format!(
                "when the work is done, run `sanctum cluster maintenance off{argument}`"
            ))
    };
    let roles = view.roles.iter().filter(|role| role.maintenance);
    let mut checks = match view.maintenance {
        true => vec![mode("cluster", &view.name, "")],
        false => roles
            .map(|role| mode("role", &role.name, &format!(" {}", role.name)))
            .collect(),
    };
    for role in view
        .roles
        .iter()
        .filter(|role| role.node.is_some() && !role.stopped.is_empty())
    {
        let name = &role.name;
        let message = format!("role {name} runs without {}", role.stopped.join(", "));
        let check = HealthCheck::new(Warning, "resource-stopped", name, message)
            .cause("a user stopped a resource")
            .remedy(format!(
                "run `sanctum cluster resource start {name} RESOURCE`"
            ));
        checks.push(check);
    }
    checks.extend(view.stopped.then(|| {
        let message = format!("cluster {} is stopped and runs no roles", view.name);
        HealthCheck::new(Warning, "cluster-stopped", &view.name, message)
            .cause("a user or script ran `sanctum cluster stop`")
            .remedy("run `sanctum cluster start`")
    }));
    checks
}
