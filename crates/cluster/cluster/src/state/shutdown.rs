//! Roles that must stop because the host of their SAN shuts down.
//!
//! The list of such hosts is a shared record, so that this works before `cluster upgrade`. Earlier releases store the record
//! and ignore it. So it may guide the planner, but never how a command is applied.

mod fallback;

use std::collections::{BTreeMap, BTreeSet};

use super::State;
use crate::command::Command;
use crate::model::{Kind, Life, Node, NodeId, NodeWish};

/// Holds [`Shutdowns`] as plain JSON. The suffix keeps it out of backups.
const RECORD: &str = "shutdown-state";

/// For each node whose host was shut down, the nodes that were down or behind at that time and have not returned.
///
/// A gateway that fails later stops no role: a save would fail, while running roles can wait for their disks.
type Shutdowns = BTreeMap<NodeId, BTreeSet<NodeId>>;

impl State {
    /// The node whose shutdown has left a role without one of its disks.
    #[must_use]
    pub fn awaited_san_host(&self, role: &str) -> Option<&Node> {
        self.awaited_among(&self.stopped_san_hosts(), role)
    }

    fn awaited_among(&self, hosts: &Shutdowns, role: &str) -> Option<&Node> {
        hosts.first_key_value()?;
        let serves = |id: &NodeId, san: &str| {
            self.nodes
                .get(id)
                .is_some_and(|node| self.shares_host(node, san))
        };
        let mut resources = self.roles.get(role)?.role.resources.values();
        resources.find_map(|resource| {
            let Kind::Disk { disk } = &resource.kind else {
                return None;
            };
            let sans = self.disks.get(disk).filter(|disk| !disk.is_iso())?.sans();
            let own = hosts
                .iter()
                .filter(|(id, _)| sans.iter().any(|san| serves(id, san)));
            let gone = Vec::from_iter(own.flat_map(|(id, down)| std::iter::once(id).chain(down)));
            // One remaining gateway is enough, but the replicated storage can do without only one server.
            let is_replicated = || sans.len() > 1 && self.storage_gateways().contains(&sans[0]);
            let is_off = |id: &NodeId| {
                hosts.contains_key(id)
                    || self
                        .storage_servers()
                        .all(|(server, node, _)| server != *id || node.life == Life::Down)
            };
            let is_lost = match is_replicated() {
                true => {
                    self.storage_servers()
                        .filter(|(id, ..)| gone.contains(&id))
                        .count()
                        > 1
                }
                false => sans
                    .iter()
                    .all(|san| gone.iter().any(|id| serves(id, san) && is_off(id))),
            };
            self.nodes.get(gone.first()?).filter(|_| is_lost)
        })
    }

    /// Whether a role must not run, because the cluster is stopped or the host of its SAN is shut down.
    #[must_use]
    pub fn must_stop(&self, role: &str) -> bool {
        self.is_stopped(role) || self.awaited_san_host(role).is_some()
    }

    /// The command that announces the shutdown of a node's SAN, if one is needed. The same commit must drain the node.
    #[must_use]
    pub fn announce_san_shutdown(&self, id: NodeId) -> Option<Command> {
        self.add_san_host(id)
            .filter(|_| self.settings.feature_level >= crate::UNATTENDED)
    }

    fn add_san_host(&self, id: NodeId) -> Option<Command> {
        let node = self.nodes.get(&id)?;
        let mut sans = self.disks.values().flat_map(|disk| disk.sans());
        let has_san = sans.any(|san| self.shares_host(node, san));
        let down = self
            .nodes
            .iter()
            .filter(|(other, _)| self.cannot_serve(**other, id));
        self.change_san_hosts(|hosts| {
            if has_san {
                hosts
                    .entry(id)
                    .or_insert_with(|| down.map(|(id, _)| *id).collect());
            }
        })
    }

    /// The command that announces the return of a node's SAN, if one is needed.
    #[must_use]
    pub fn announce_san_start(&self, id: NodeId) -> Option<Command> {
        self.change_san_hosts(|hosts| {
            hosts.remove(&id);
        })
    }

    /// The command that forgets the nodes that were resumed, evicted or have returned, if one is needed.
    pub(crate) fn forget_san_shutdowns(&self) -> Option<Command> {
        let wish = |id: &NodeId| self.nodes.get(id).map(|node| node.wish);
        self.change_san_hosts(|hosts| {
            hosts.retain(|id, down| {
                down.retain(|other| self.cannot_serve(*other, *id));
                wish(id) == Some(NodeWish::Drained)
            })
        })
    }

    /// Whether a node has announced the shutdown of its SAN.
    #[must_use]
    pub fn is_shutting_down(&self, id: NodeId) -> bool {
        self.stopped_san_hosts().contains_key(&id)
    }

    /// Whether a node cannot serve its disks while the node `without` is off.
    fn cannot_serve(&self, id: NodeId, without: NodeId) -> bool {
        let is_needed = self
            .storage_servers()
            .any(|(server, _, status)| server == without && status.needed);
        self.nodes
            .get(&id)
            .is_some_and(|node| node.life == Life::Down)
            || self
                .storage_servers()
                .any(|(server, _, status)| server == id && (is_needed || status.behind.is_some()))
    }

    fn stopped_san_hosts(&self) -> Shutdowns {
        let record = self.records.get(RECORD);
        let hosts = record.and_then(|record| serde_json::from_str(&record.sealed).ok());
        hosts.unwrap_or_default()
    }

    fn change_san_hosts(&self, change: impl FnOnce(&mut Shutdowns)) -> Option<Command> {
        let before = self.stopped_san_hosts();
        let mut hosts = before.clone();
        change(&mut hosts);
        (hosts != before).then(|| Command::SetRecord {
            name: RECORD.to_owned(),
            expect: self.records.get(RECORD).map_or(0, |record| record.revision),
            sealed: serde_json::json!(hosts).to_string(),
        })
    }

    fn shares_host(&self, node: &Node, san: &str) -> bool {
        let Some(helper) = self.helpers.get(san) else {
            return false;
        };
        if let Some(service) = self.service(san) {
            return service.host == node.name;
        }
        let is_shared = |ip| node.addresses.iter().any(|own| own.ip() == ip);
        let ips = || helper.addresses.iter().map(std::net::SocketAddr::ip);
        // Every host has the loopback addresses, so they count only if the SAN has no others.
        let is_local = ips().all(|ip| ip.is_loopback());
        helper.host == node.host || ips().any(|ip| is_shared(ip) && (is_local || !ip.is_loopback()))
    }
}
