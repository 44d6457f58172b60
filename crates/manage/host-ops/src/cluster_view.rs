//! Converts the cluster state into the views of the API.

use std::collections::BTreeMap;
use std::time::Duration;

use api::cluster::{
    ClusterDiskView, ClusterEvent, ClusterView, DiskWitnessView, NetworkView, NodeRoom, NodeView,
    Reached, ResourceView, RoleText, RoleView, VoterView,
};
use cluster::events::{Event, Severity};
use cluster::model::{Kind, Life, Node as Known, NodeId, NodeWish, Order, Role, Wish};
use cluster::{Standing, State};
use node::beat::PathSeen;
use node::member::Member;
use node::node::Node;

use crate::HostOps;

/// The start of the names of disk secrets. All other secrets are DNS keys.
pub const OF_DISK: &str = "chap.";
/// The reason shown for a role that went down in maintenance mode.
const SUSPENDED: &str = "not restarted in maintenance mode";
/// Events on one screen.
const EVENTS_SHOWN: usize = 10;

/// The cluster as a node sees it.
pub fn of_node(ops: &HostOps, node: &Node) -> ClusterView {
    ClusterView {
        freeze_timeout: node.has_records().then(|| node.freeze_timeout()),
        ..of_member(ops, node.member(), Some(node), true)
    }
}

/// The cluster as a witness sees it: without networks, because it has no heartbeats.
pub fn of_witness(ops: &HostOps, member: &Member) -> ClusterView {
    of_member(ops, member, None, true)
}

/// The view for the health checks. It omits the roles that a user has stopped, which no check reports.
pub fn for_health(ops: &HostOps, member: &Member) -> ClusterView {
    of_member(ops, member, ops.cluster().node().as_ref(), false)
}

fn of_member(
    ops: &HostOps,
    member: &Member,
    node: Option<&Node>,
    with_stopped_roles: bool,
) -> ClusterView {
    let own = node.and_then(Node::id);
    let paths = |id| match node {
        Some(node) if Some(id) != own => node.paths(id),
        _ => Vec::new(),
    };
    let seen = member.voter().watch().borrow().clone();
    let members = member.voter().members();
    let disk_witness = node.and_then(disk_witness);
    member.voter().look(|state| {
        let leader = seen.leader.and_then(|leader| state.voter_name(leader));
        let (free, obstacles) = (state.free_memory(), state.obstacle_finder());
        let is_stopped = |name: &str, role: &Standing| {
            role.at.is_none()
                && !state.in_maintenance(name)
                && nowhere(state, name, role, &|_| String::new()).1.is_none()
        };
        let events = state.events.iter();
        let shown = state.events.len().saturating_sub(EVENTS_SHOWN);
        ClusterView {
            name: state.settings.name.clone(),
            id: member.cluster().to_owned(),
            dns: state.settings.dns.clone(),
            addresses: state
                .settings
                .addresses
                .iter()
                .map(ToString::to_string)
                .collect(),
            sensitivity: state.settings.sensitivity,
            disk_timeout: Some(state.settings.disk_timeout()),
            freeze_timeout: None,
            version: state.changes,
            feature_level: state.settings.feature_level,
            told_by: ops.cluster().options().name,
            leader: leader.map(ToOwned::to_owned),
            quorum: seen.quorum,
            maintenance: state.maintenance,
            stopped: state.stopped,
            voters: voters(state, &seen, &members),
            disk_witness,
            nodes: state
                .nodes
                .iter()
                .map(|(id, node)| node_view(state, *id, node, free.get(id)))
                .collect(),
            networks: networks(state, &paths),
            disks: disks(state),
            roles: state
                .roles
                .iter()
                .filter(|(name, role)| with_stopped_roles || !is_stopped(name, role))
                .map(|(name, role)| role_view(state, name, role, &obstacles))
                .collect(),
            moves: state.settings.moves,
            shortage: state.short_of_room.then(|| state.shortage()).flatten(),
            keys: state
                .secrets
                .keys()
                .filter(|name| !name.starts_with(OF_DISK))
                .cloned()
                .collect(),
            events: events.skip(shown).map(event).collect(),
        }
    })
}

fn voters(
    state: &State,
    seen: &node::consensus::State,
    members: &node::consensus::Members,
) -> Vec<VoterView> {
    // Only the leader sends requests to the witness.
    let is_lost = state.witness_lost && !seen.leads();
    Vec::from_iter(members.voters.iter().map(|(id, voter)| VoterView {
        name: voter.name.clone(),
        witness: voter.witness,
        silent:
            seen.silent.get(id).cloned().or_else(|| {
                (voter.witness && is_lost).then(|| "no response to the leader".to_owned())
            }),
    }))
}

fn disk_witness(node: &Node) -> Option<DiskWitnessView> {
    let voter = node.member().voter();
    let witness = voter.look(|state| state.disk_witness.clone())?;
    let (holder, error) = match node.disk_witness_status(witness.voter) {
        Some(status) => (status.holder, status.error),
        None => (
            None,
            Some("this node has not yet logged in to the LUN".to_owned()),
        ),
    };
    Some(DiskWitnessView {
        target: witness.disk.target,
        lun: witness.disk.lun,
        portals: witness.disk.portals,
        holder: holder.map(|holder| voter.look(|state| state.node_name(holder))),
        error,
    })
}

fn node_view(state: &State, id: NodeId, node: &Known, free: Option<&u64>) -> NodeView {
    let here = |standing: &Standing| standing.at.as_ref().is_some_and(|at| at.node == id);
    let roles = state.roles.iter().filter(|(_, standing)| here(standing));
    // The rest of a machine's memory may still be on it.
    let feeds = |standing: &Standing| standing.at.is_some() && standing.follows_from == Some(id);
    let needs = |standing: &Standing| here(standing) || feeds(standing);
    let word = match (node.life, node.wish) {
        (Life::Down, _) if node.turn == 0 => "joining",
        (Life::Down, _) => "down",
        (Life::Quarantined { .. }, _) => "quarantined",
        (Life::Up, NodeWish::Active) => "up",
        (Life::Up, NodeWish::Paused) => "paused",
        (Life::Up, NodeWish::Drained) if state.roles.values().any(needs) => "draining",
        (Life::Up, NodeWish::Drained)
            if state
                .storage_servers()
                .any(|(server, _, status)| server == id && !status.released) =>
        {
            "draining"
        }
        (Life::Up, NodeWish::Drained) => "drained",
    };
    NodeView {
        name: node.name.clone(),
        state: word.to_owned(),
        version: node.version.clone(),
        addresses: node.addresses.clone(),
        initiator: Some(node.initiator.clone()),
        roles: roles.map(|(name, _)| name.clone()).collect(),
        links_down: state.down_uplinks(id).map(ToString::to_string).collect(),
        leftovers: state.leftovers.get(&id).cloned().unwrap_or_default(),
        machines: node.capacity.as_ref().map(|capacity| NodeRoom {
            memory: capacity.memory,
            free: free.copied().unwrap_or_default(),
            processors: capacity.processors,
            bridges: capacity.bridges.iter().cloned().collect(),
            qemu: capacity.qemu.as_ref().map(|qemu| qemu.release.clone()),
            accelerated: capacity.qemu.as_ref().is_some_and(|qemu| qemu.accelerated),
        }),
    }
}

fn networks(state: &State, paths: &dyn Fn(NodeId) -> Vec<PathSeen>) -> Vec<NetworkView> {
    let bound = cluster::Timing::of(state.settings.sensitivity).silence;
    let is_silent = |silent: Option<Duration>| silent.is_none_or(|silent| silent > bound);
    let up = state
        .nodes
        .iter()
        .filter(|(_, node)| node.life != Life::Down);
    let ways: Vec<(&str, PathSeen)> = up
        .flat_map(|(id, node)| {
            paths(*id)
                .into_iter()
                .map(|path| (node.name.as_str(), path))
        })
        .collect();
    let view = |network: &cluster::model::Network| {
        let there = ways
            .iter()
            .filter(|(_, path)| network.subnet.contains(&path.ends.0.ip()));
        let silent = there.clone().filter(|(_, path)| is_silent(path.silent));
        let silent: Vec<String> = silent.map(|(name, _)| (*name).to_owned()).collect();
        let word = match (silent.len(), there.count()) {
            (0, _) => "up",
            (silent, all) if silent == all => "down",
            _ => "partly",
        };
        NetworkView {
            subnet: network.subnet.to_string(),
            role: network.role,
            state: word.to_owned(),
            silent,
        }
    };
    state.networks.iter().map(view).collect()
}

fn disks(state: &State) -> Vec<ClusterDiskView> {
    let mut roles = BTreeMap::new();
    for (name, standing) in &state.roles {
        let next = standing.next.iter().flatten();
        for (_, resource) in standing.role.resources.iter().chain(next) {
            if let Kind::Disk { disk } = &resource.kind {
                roles.entry(disk).or_insert(name.as_str());
            }
        }
    }
    let view = |(name, disk): (&String, &cluster::model::Disk)| {
        let role = roles.get(name).copied();
        let at = role.and_then(|role| state.roles.get(role)?.at.as_ref());
        ClusterDiskView {
            name: name.clone(),
            unit: format!("{} LUN {}", disk.target, disk.lun),
            identity: disk.identity.clone(),
            role: role.map(ToOwned::to_owned),
            owner: at
                .filter(|_| !disk.is_iso())
                .map(|at| state.node_name(at.node)),
            san: disk.gate.clone(),
            gateways: disk.gateways.clone(),
            pool: disk.volume.as_ref().map(|volume| volume.pool.clone()),
            size: disk.volume.as_ref().map(|volume| volume.size),
            iso: disk.is_iso(),
            portals: disk.portals.clone(),
        }
    };
    state.disks.iter().map(view).collect()
}

fn role_view(
    state: &State,
    name: &str,
    standing: &Standing,
    obstacles: &dyn Fn(&Standing) -> String,
) -> RoleView {
    let at = standing.at.as_ref();
    let reached = |resource: &String| at.and_then(|at| at.reached.get(resource)).cloned();
    let resources = standing
        .role
        .resources
        .iter()
        .map(|(name, resource)| ResourceView {
            name: name.clone(),
            what: what(&resource.kind),
            reached: reached(name),
        });
    let (word, why) = match at {
        Some(_) => stands(state, name, standing),
        None => nowhere(state, name, standing, obstacles),
    };
    RoleView {
        name: name.to_owned(),
        state: word.to_owned(),
        why,
        node: at.map(|at| state.node_name(at.node)),
        epoch: at.map(|at| at.epoch.0),
        stayed: stayed(state, name, standing),
        resources: resources.collect(),
        role: text(state, &standing.wanted()),
        post_copy: standing.at.is_some() && state.is_in_post_copy(standing),
        pending: standing.next.is_some(),
        maintenance: state.in_maintenance(name),
        stopped: standing.stopped_resources().into_iter().collect(),
    }
}

/// Why a machine has not moved, until somebody has it move again.
fn stayed(state: &State, name: &str, standing: &Standing) -> Option<String> {
    let ended = standing.stayed?;
    let mut journeys = state.journeys.iter().rev();
    let last = journeys.find(|journey| journey.role == name && journey.ended == ended)?;
    last.failed.clone()
}

/// The state of a role, and why it is not online.
pub fn stands(state: &State, name: &str, standing: &Standing) -> (&'static str, Option<String>) {
    let Some(at) = &standing.at else {
        return nowhere(state, name, standing, &state.obstacle_finder());
    };
    let trouble = at.reached.iter().find_map(|(name, reached)| match reached {
        Reached::Failed { why, .. } | Reached::Stuck { why } => Some(format!("{name}: {why}")),
        _ => None,
    });
    let is_suspended = || {
        let stopped = standing.stopped_resources();
        let names = standing.role.resources.keys();
        let mut wanted = names.filter(|one| !stopped.contains(*one));
        state.in_maintenance(name)
            && wanted.any(|one| at.reached.get(one) == Some(&Reached::Stopped))
    };
    match at.order {
        Order::Stop => ("stopping", trouble),
        Order::Run if standing.runs() && standing.is_paused() => ("paused", None),
        Order::Run if standing.runs() => ("online", None),
        Order::Run if trouble.is_some() => ("partly", trouble),
        Order::Run if is_suspended() => ("partly", Some(SUSPENDED.to_owned())),
        Order::Run => ("starting", None),
    }
}

fn nowhere(
    state: &State,
    name: &str,
    standing: &Standing,
    obstacles: &dyn Fn(&Standing) -> String,
) -> (&'static str, Option<String>) {
    if let Err(refusal) = state.check_rollback(name, "start") {
        return ("offline", Some(refusal.to_string()));
    }
    if standing.role.wish == Wish::Offline || state.is_stopped(name) {
        return ("offline", None);
    }
    if standing.suspended {
        return ("offline", Some(SUSPENDED.to_owned()));
    }
    if let Some(why) = &standing.given_up {
        return ("failed", Some(why.clone()));
    }
    if let Some(host) = state.awaited_san_host(name) {
        let why = format!(
            "waiting for {}, which serves its disks and was shut down: start that host",
            host.name
        );
        return ("offline", Some(why));
    }
    if let Some(first) = state.awaited(&standing.role, node::clock()) {
        return (
            "offline",
            Some(format!("waiting for role {first} to start")),
        );
    }
    let nobody = || match obstacles(standing).as_str() {
        "" => "not yet assigned to a node".to_owned(),
        why => format!("no node can run the role: {why}"),
    };
    let back = |node: &&NodeId| {
        state
            .nodes
            .get(node)
            .is_some_and(|node| node.life != Life::Down)
    };
    let why = match standing.left.iter().find(back) {
        Some(node) => format!(
            "waiting for node {} to stop its previous instance of the role",
            state.node_name(*node)
        ),
        None if standing.misses.0 > 0 => {
            state.last_failure(name).map_or_else(nobody, str::to_owned)
        }
        None => nobody(),
    };
    ("offline", Some(why))
}

/// A role with node names in place of their IDs.
pub fn text(state: &State, role: &Role) -> RoleText {
    let names =
        |ids: &mut dyn Iterator<Item = &NodeId>| ids.map(|id| state.node_name(*id)).collect();
    RoleText {
        resources: role.resources.clone(),
        possible: names(&mut role.possible.iter()),
        preferred: names(&mut role.preferred.iter()),
        priority: role.priority,
        apart: role.apart.iter().cloned().collect(),
        moves: role.moves,
        failback: role.failback,
        after: role.after.iter().cloned().collect(),
        delay: role.delay,
    }
}

/// The cluster settings and one role as text for a diff, without secrets.
pub fn defined(state: &State, role: &str) -> String {
    let mut settings = state.settings.clone();
    // The release has it from its members.
    settings.feature_level = 0;
    let nodes = state.nodes.values();
    let standing = state.roles.get(role);
    let role = standing.map(|standing| {
        let mut text = text(state, &standing.wanted());
        without_parameters(&mut text);
        (standing.role.wish, text)
    });
    let keys = state.secrets.keys();
    let all = serde_json::json!({
        "settings": settings,
        "nodes": nodes.map(|node| (&node.name, node.wish)).collect::<BTreeMap<_, _>>(),
        "networks": state.networks,
        "keys": keys.filter(|name| !name.starts_with(OF_DISK)).collect::<Vec<_>>(),
        "role": role,
    });
    serde_json::to_string_pretty(&all).unwrap_or_default()
}

/// A resource in a few words.
fn what(kind: &Kind) -> String {
    match kind {
        Kind::Address { address, prefix } => format!("address {address}/{prefix}"),
        Kind::Disk { disk } => format!("disk {disk}"),
        Kind::FileSystem { on, mount, .. } => format!("file system of {on} at {}", mount.display()),
        Kind::Unit { unit } => format!("unit {unit}"),
        Kind::Agent {
            provider, agent, ..
        } => format!("agent {provider}:{agent}"),
        Kind::Program { program, .. } => format!("program {}", program.display()),
        Kind::PoolServer { address, .. } => format!("iSCSI service of the pool at {address}"),
        Kind::Share { name, path, .. } => format!("share {name} of {}", path.display()),
        Kind::Name { name, .. } => format!("DNS name {name}"),
        Kind::Machine { machine } => format!(
            "virtual machine with {} MiB and {} vCPUs",
            machine.memory, machine.processors
        ),
    }
}

/// A cluster event as the API shows it.
pub fn event(event: &Event) -> ClusterEvent {
    let entry = event.entry();
    let text = entry.map_or(
        "Unknown event type, probably from a newer release",
        |entry| entry.text,
    );
    let message = match event.detail.is_empty() {
        true => text.to_owned(),
        false => format!("{}: {}", text.trim_end_matches('.'), event.detail),
    };
    let severity = match entry.map_or(Severity::Info, |entry| entry.severity) {
        Severity::Info => "info",
        Severity::Warning => "warning",
        Severity::Error => "error",
        Severity::Critical => "critical",
    };
    ClusterEvent {
        id: event.id,
        at: event.at,
        number: event.number.into(),
        severity: severity.to_owned(),
        subject: event.about.clone(),
        message,
        cause: entry.map_or("", |entry| entry.cause).to_owned(),
        next_step: entry.map_or("", |entry| entry.next_step).to_owned(),
    }
}

/// Hides the parameters of agents, which often hold passwords.
pub fn without_parameters(role: &mut RoleText) {
    for resource in role.resources.values_mut() {
        if let Kind::Agent { parameters, .. } = &mut resource.kind {
            parameters
                .values_mut()
                .for_each(|value| "…".clone_into(value));
        }
    }
}
