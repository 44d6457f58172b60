//! Checks of a cluster, and the rules that keep one fault from causing several checks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use api::cluster::{ClusterView, VoterView};
use api::health::HealthStatus::{Critical, Warning};
use api::health::{CheckScope, Health, HealthCheck, cluster_checks, role_failed};
use cluster::State;
use cluster::events::Code;
use cluster::model::{Kind, Life, Millis, Reached, Wish};

use super::host::path_lost;
use crate::limits;
use crate::peers::Peer;
use crate::tracker::{Findings, Group};

/// The facts about a cluster.
#[derive(Debug)]
pub(crate) struct Cluster<'a> {
    pub(crate) view: ClusterView,
    pub(crate) state: &'a State,
    /// The other hosts. Empty on a witness.
    pub(crate) peers: &'a [(String, Peer)],
    /// The portals that this host cannot reach. `None` on a witness.
    pub(crate) lost_portals: Option<&'a BTreeSet<SocketAddr>>,
    pub(crate) previous: &'a Health,
    pub(crate) now: Millis,
}

impl Cluster<'_> {
    pub(crate) fn check(mut self, findings: &mut Findings) {
        findings.lease = Some(cluster::Timing::of(self.view.sensitivity).lease);
        self.use_replicated_votes();
        let mut checks = self.recent_failures();
        checks.extend(self.storage(&mut findings.unknown));
        checks.extend(self.unreachable_hosts(&mut findings.unknown));
        checks.extend(self.clock_skew());
        checks.extend(self.small_state_disks());
        checks.extend(self.unmanaged_services());
        checks
            .iter_mut()
            .for_each(|check| check.scope = CheckScope::Cluster);
        checks.extend(cluster_checks(&self.view));
        checks.extend(self.witness_disk());
        self.name_lost_roles(&mut checks);
        // Without quorum, the checks of the replicated storage are unknown.
        if self.state.storage.is_some()
            && let Some(check) = checks.iter_mut().find(|check| check.name == "quorum-lost")
        {
            check.remedy = "start the missing hosts or restore the network, and check `sanctum storage status`; \
                only after a permanent loss, run `sanctum storage recover`".to_owned();
        }
        self.explain(&mut findings.unknown);
        findings.unknown.extend(self.unmounted());
        findings.checks.append(&mut checks);
        self.members(findings);
    }

    /// Only the leader knows which voters answer. The replicated state is the same on every host.
    fn use_replicated_votes(&mut self) {
        if !self.view.quorum {
            return;
        }
        self.view.voters = Vec::from_iter(self.state.any_witness().map(|(name, _)| {
            VoterView {
                name: name.to_owned(),
                witness: true,
                silent: self
                    .state
                    .witness_lost
                    .then(|| "no response to the leader".to_owned()),
            }
        }));
    }

    /// Only this node knows whether it could take the disk witness over.
    fn witness_disk(&self) -> Option<HealthCheck> {
        let error = self.view.disk_witness.as_ref()?.error.as_ref()?;
        let node = &self.view.told_by;
        let message = format!("node {node} cannot run the disk witness");
        let check = HealthCheck::new(Warning, "witness-disk", node, message).cause(error);
        Some(check.remedy(format!(
            "check the array, its access rules and the storage network of {node}; one more failure can stop the cluster"
        )))
    }

    /// Adds the VMs and other roles that were interrupted to the check of a node that is down.
    fn name_lost_roles(&self, checks: &mut [HealthCheck]) {
        let codes = [Code::NodeLost, Code::NodeRebooted, Code::NodeOff].map(Code::number);
        for check in checks.iter_mut().filter(|check| check.name == "node-down") {
            let mut events = self.state.events.iter();
            if let Some(event) =
                events.rfind(|event| event.about == check.subject && codes.contains(&event.number))
            {
                check.message = format!("{}; {}", check.message, event.detail);
                check
                    .cause
                    .push_str("; the node's VMs and other roles restart on the remaining nodes");
            }
        }
    }

    fn was_failing(&self, name: &str, subject: &str) -> bool {
        self.previous
            .checks
            .iter()
            .any(|check| check.name == name && check.subject == subject)
    }

    /// The other nodes that the cluster considers up.
    fn other_nodes(&self) -> impl Iterator<Item = &(String, Peer)> {
        self.peers
            .iter()
            .filter(|(name, _)| self.life(name).is_some_and(|life| life != Life::Down))
    }

    fn life(&self, name: &str) -> Option<Life> {
        Some(self.state.nodes.get(&self.state.node_named(name)?)?.life)
    }

    /// Marks the checks whose facts are unknown or follow from another fault.
    fn explain(&self, unknown: &mut BTreeSet<Group>) {
        let view = &self.view;
        if view.stopped {
            // The hosts of a stopped cluster are expected to lose power.
            let names = [
                "quorum-lost",
                "no-leader",
                "role-failed",
                "node-down",
                "witness-lost",
                "witness-disk",
                "host-unreachable",
                "network-down",
                "link-down",
                "path-lost",
                "storage-unreachable",
            ];
            unknown.extend(names.map(Group::name));
        }
        // A host without quorum, or one that has yet to rejoin, has outdated facts.
        let is_rejoining =
            self.lost_portals.is_some() && self.life(&view.told_by) == Some(Life::Down);
        if (!view.quorum || is_rejoining) && !view.stopped {
            unknown.insert(Group::Scope(CheckScope::Cluster));
        }
        let is_about_to_fail = |(name, peer): &(String, Peer)| {
            peer.error.is_some() && !self.was_failing("host-unreachable", name)
        };
        let any_down = view.nodes.iter().any(|node| node.state == "down");
        if self.other_nodes().any(is_about_to_fail)
            || any_down && self.other_nodes().next().is_none()
        {
            unknown.insert(Group::name("network-down"));
        }
        if any_down {
            unknown.insert(Group::name("failover-capacity"));
        }
        for link in view.nodes.iter().flat_map(|node| &node.links_down) {
            unknown.insert(Group::subject("network-down", link));
        }
        let failed = self
            .previous
            .checks
            .iter()
            .filter(|check| check.name == "role-failed");
        let failed: BTreeSet<_> = failed.map(|check| &check.subject).collect();
        for role in &view.roles {
            let standing = self.state.roles.get(&role.name);
            let is_undecided = match role.state.as_str() {
                "starting" | "stopping" => failed.contains(&role.name),
                _ if role.why.is_none() => false,
                "offline"
                    if standing
                        .is_some_and(|one| self.state.awaited(&one.role, self.now).is_some()) =>
                {
                    true
                }
                _ => role.maintenance && role.node.is_some(),
            };
            unknown.extend(is_undecided.then(|| Group::subject("role-failed", &role.name)));
        }
    }

    /// A role that fails on a full file system unmounts it, which frees no space.
    fn unmounted(&self) -> impl Iterator<Item = Group> {
        let wanted = self
            .state
            .roles
            .values()
            .filter(|standing| standing.role.wish == Wish::Online);
        wanted.flat_map(|standing| {
            standing
                .role
                .resources
                .iter()
                .filter_map(move |(name, resource)| {
                    let Kind::FileSystem { mount, .. } = &resource.kind else {
                        return None;
                    };
                    let reached = standing.at.as_ref().and_then(|at| at.reached.get(name));
                    (reached != Some(&Reached::Running))
                        .then(|| Group::subject("file-system-space", &mount.to_string_lossy()))
                })
        })
    }

    /// A restart can repair a resource between two evaluations, so the events are read too.
    fn recent_failures(&self) -> Vec<HealthCheck> {
        let events = self.state.events.iter().rev();
        let recent = events
            .take_while(|event| event.at.saturating_add(limits::FAILURE_MEMORY_MS) > self.now);
        let failures = recent.filter(|event| {
            event.is_failure()
                && event.number != Code::NameFailed.number()
                && event.at.abs_diff(self.now) < limits::FAILURE_MEMORY_MS
        });
        let checks = failures.filter_map(|event| {
            let role = &event.about;
            let is_monitored =
                self.state.roles.contains_key(role) && !self.state.in_maintenance(role);
            is_monitored.then(|| role_failed(role, "had a failure").cause(&event.detail))
        });
        checks.collect()
    }

    /// One check for each lost portal, or for each SAN that no node reaches, however many disks it serves.
    fn storage(&self, unknown: &mut BTreeSet<Group>) -> Vec<HealthCheck> {
        let others = self.other_nodes().filter(|(_, peer)| peer.report.clock > 0);
        let mut nodes: BTreeMap<_, _> = others
            .map(|(name, peer)| (name.as_str(), &peer.report.lost_portals))
            .collect();
        nodes.extend(
            self.lost_portals
                .map(|lost| (self.view.told_by.as_str(), lost)),
        );
        let (mut sans, mut explained) = (BTreeSet::new(), BTreeSet::new());
        for disk in &self.view.disks {
            let Some(first) = disk.portals.first() else {
                continue;
            };
            let is_cut_off = !nodes.is_empty()
                && nodes
                    .values()
                    .all(|lost| disk.portals.iter().all(|portal| lost.contains(portal)));
            // The owner also notices a SAN that accepts connections but hangs.
            let note = self
                .state
                .lost_paths
                .get(&disk.name)
                .filter(|_| disk.owner.is_some());
            if is_cut_off || note.is_some_and(|note| note.number == Code::DiskWaits.number()) {
                sans.insert(disk.san.clone().unwrap_or_else(|| first.to_string()));
                explained.extend(disk.portals.iter().copied());
                let gateways = disk.gateways.iter();
                unknown.extend(gateways.map(|name| Group::subject("host-unreachable", name)));
                unknown.extend(
                    disk.role
                        .iter()
                        .map(|role| Group::subject("role-failed", role)),
                );
            }
        }
        let mut checks = Vec::new();
        for portal in nodes.values().copied().flatten().collect::<BTreeSet<_>>() {
            if explained.contains(portal) || self.is_on_failed_network(*portal) {
                unknown.insert(Group::subject("path-lost", &portal.to_string()));
            }
            let from = nodes.iter().filter(|(_, lost)| lost.contains(portal));
            let from: Vec<&str> = from.map(|(name, _)| *name).collect();
            checks.push(
                path_lost(*portal)
                    .cause(format!("{} cannot connect to the portal", from.join(", "))),
            );
        }
        for san in sans {
            unknown.insert(Group::subject("host-unreachable", &san));
            let message =
                format!("all paths to SAN {san} are down; I/O on its cluster disks waits");
            let check = HealthCheck::new(Critical, "storage-unreachable", &san, message);
            checks.push(
                check
                    .cause("no node can log in to the SAN")
                    .remedy("check the SAN's power, service and networks"),
            );
        }
        checks
    }

    fn is_on_failed_network(&self, portal: SocketAddr) -> bool {
        let mut networks = self.state.networks.iter().zip(&self.view.networks);
        networks
            .any(|(network, view)| network.subnet.contains(&portal.ip()) && !view.silent.is_empty())
    }

    fn unreachable_hosts(&self, unknown: &mut BTreeSet<Group>) -> Vec<HealthCheck> {
        let lost_witness = self.state.witness().filter(|_| self.state.witness_lost);
        let checks = self.peers.iter().filter_map(|(name, peer)| {
            let error = peer.error.as_ref()?;
            if self.life(name) == Some(Life::Down)
                || lost_witness.is_some_and(|(lost, _)| lost == name)
            {
                unknown.insert(Group::subject("host-unreachable", name));
            }
            let message = format!("the health of {name} is unknown");
            let check = HealthCheck::new(Warning, "host-unreachable", name, message).cause(error);
            Some(check.remedy(format!("check the service and the firewall of {name}")))
        });
        checks.collect()
    }

    fn unmanaged_services(&self) -> impl Iterator<Item = HealthCheck> {
        self.peers.iter().filter_map(|(name, peer)| {
            let host = &self.state.service(name)?.host;
            let check = HealthCheck::new(Warning, "host-unmanaged", name, format!("the site cannot manage {name}"))
                .cause("the service has left the site, or it does not know the nodes of a restored cluster")
                .remedy(match self.state.is_pool_server(name) {
                    true => "repeat `sanctum site add-pool` with the pool's LUN and address".to_owned(),
                    false => format!("run `sanctum site prepare` on {host}, then `sanctum site add` with the new token"),
                });
            (peer.error.is_none() && peer.report.clock > 0 && !peer.report.managed).then_some(check)
        })
    }

    /// A save succeeds while most of the memory is unused, so a trial would not find this. Only pool disks have a known size.
    fn small_state_disks(&self) -> impl Iterator<Item = HealthCheck> {
        self.state.roles.iter().filter_map(|(vm, standing)| {
            let disk = standing.role.memory_disk()?;
            let size = self.state.disks.get(disk)?.volume.as_ref()?.size >> 20;
            let needed = (u64::from(standing.role.machine()?.memory) * 11).div_ceil(10);
            (size < needed).then(|| {
                let message = format!("VM {vm} may lose its memory when it is saved");
                HealthCheck::new(Warning, "state-disk-small", vm, message)
                    .cause(format!(
                        "state disk {disk} has {size} MiB, and needs {needed} MiB"
                    ))
                    .remedy(format!(
                        "run `sanctum cluster disk resize {disk} --size {needed}M`"
                    ))
            })
        })
    }

    /// One check for the whole cluster, because no host knows which clock is right.
    fn clock_skew(&self) -> Option<HealthCheck> {
        let clocks = self.peers.iter().map(|(name, peer)| (peer.offset, name));
        let clocks = clocks.chain([(0, &self.view.told_by)]);
        let ((behind, slow), (ahead, fast)) = (clocks.clone().min()?, clocks.max()?);
        let skew = ahead.abs_diff(behind);
        let threshold = match self.was_failing("clock-skew", &self.view.name) {
            true => limits::SKEW_MS / 2,
            false => limits::SKEW_MS,
        };
        (skew > threshold).then(|| {
            let message = format!(
                "the clock of {fast} is {:.1} s ahead of {slow}",
                skew as f64 / 1000.0
            );
            HealthCheck::new(Warning, "clock-skew", &self.view.name, message)
                .cause("the hosts do not synchronize their clocks with the same source")
                .remedy("enable NTP on all hosts, for example with `timedatectl set-ntp true`")
        })
    }

    /// The checks that the other hosts report about themselves.
    fn members(&self, findings: &mut Findings) {
        for (name, peer) in self.peers {
            if peer.error.is_some() || !peer.report.complete {
                findings.unknown.insert(Group::Member(name.clone()));
            }
            let is_voting =
                self.view.quorum && self.life(name).is_some_and(|life| life != Life::Down);
            let checks = peer
                .report
                .checks
                .iter()
                .filter(|check| match check.name.as_str() {
                    // Otherwise `node-down`, `witness-lost` or this host's `quorum-lost` reports the fault.
                    "quorum-lost" | "node-inactive" => is_voting,
                    _ => true,
                });
            findings.checks.extend(checks.map(|check| HealthCheck {
                host: Some(name.clone()),
                scope: CheckScope::Member,
                ..check.clone()
            }));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::tracker::covers;

    fn view() -> ClusterView {
        let node = |name| json!({"name": name, "state": "up", "version": "", "addresses": [], "roles": []});
        let view = json!({
            "name": "site", "id": "", "addresses": [], "sensitivity": "normal", "feature_level": 5, "told_by": "a",
            "leader": "a", "quorum": true, "voters": [], "nodes": [node("a"), node("b")], "networks": [], "disks": [],
            "roles": [], "events": [],
        });
        serde_json::from_value(view).unwrap()
    }

    /// The checks that can start, if the clock of host `b` is `offset` milliseconds ahead.
    fn found(view: ClusterView, offset: i64, checks: Vec<HealthCheck>) -> Vec<HealthCheck> {
        let mut findings = Findings::default();
        let cluster = Cluster {
            view,
            state: &State::default(),
            peers: &[(
                "b".to_owned(),
                Peer {
                    offset,
                    ..Peer::default()
                },
            )],
            lost_portals: None,
            previous: &Health {
                checks,
                ..Health::default()
            },
            now: 0,
        };
        cluster.check(&mut findings);
        findings
            .checks
            .retain(|check| !covers(&findings.unknown, check));
        findings.checks
    }

    #[test]
    fn a_role_that_lost_its_node_in_maintenance_mode_has_failed() {
        let role = json!({"name": "db", "state": "offline", "why": "b is down", "maintenance": true, "resources": [], "role": {}});
        let mut view = view();
        view.roles.push(serde_json::from_value(role).unwrap());
        let first = found(view, 0, Vec::new()).remove(0);
        assert_eq!((&*first.name, &*first.cause), ("role-failed", "b is down"));
    }

    #[test]
    fn clock_skew_clears_at_half_of_its_threshold() {
        assert_eq!(found(view(), 1900, Vec::new()), []);
        let skew = found(view(), -2500, Vec::new());
        assert_eq!(skew[0].message, "the clock of a is 2.5 s ahead of b");
        assert_eq!(found(view(), 1900, skew.clone()).len(), 1);
        assert_eq!(found(view(), 900, skew), []);
    }

    #[test]
    fn the_hosts_of_a_stopped_cluster_may_go_down() {
        let names = |view: &ClusterView| {
            Vec::from_iter(
                found(view.clone(), 0, Vec::new())
                    .into_iter()
                    .map(|check| check.name),
            )
        };
        let mut view = view();
        view.nodes[1].state = "down".to_owned();
        assert_eq!(names(&view), ["node-down"]);
        view.quorum = false;
        assert_eq!(names(&view), ["quorum-lost"]);
        view.stopped = true;
        assert_eq!(names(&view), ["cluster-stopped"]);
    }
}
