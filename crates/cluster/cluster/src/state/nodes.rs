//! Commands about nodes: who is one, and who takes part.

use consensus_types::VoterId;

use std::collections::BTreeMap;

use super::{Outcome, State, unknown};
use crate::command::{Answer, Command, Hello, Refusal};
use crate::events::Code;
use crate::model::{Epoch, Life, Millis, Network, NetworkRole, Node, NodeId, NodeWish};
use crate::uplinks::{LinkFaults, Uplink};
use crate::{check, limits};

impl State {
    pub(super) fn change_nodes(&mut self, at: Millis, command: &Command) -> Outcome {
        match command {
            Command::AddNode { node } => {
                let id = self.add_node(at, node)?;
                return Ok(Answer::Node { node: id });
            }
            Command::RemoveNode { node } => self.remove_node(at, *node)?,
            Command::WishNode { node, wish } => self.wish_node(at, *node, *wish)?,
            Command::Hello { node, hello } => self.hello(at, *node, hello)?,
            Command::Links { node, faults } => self.set_link_faults(at, *node, faults)?,
            Command::Leftovers { node, roles } => self.set_leftovers(at, *node, roles)?,
            Command::Join { node, turn, boot } => self.join(at, *node, *turn, boot)?,
            Command::Lose { node, turn, boot } => self.lose(at, *node, *turn, boot.as_deref())?,
            Command::Release { node, turn } => {
                let name = self.node_name(*node);
                self.at_turn(*node, *turn)?.life = Life::Up;
                self.note(at, Code::QuarantineOver, &name, "");
            }
            Command::Reform { host, voter } => self.reform(at, host, *voter)?,
            Command::Clean { node, turn, roles } => {
                self.at_turn(*node, *turn)?;
                for role in roles {
                    if let Some(standing) = self.roles.get_mut(role) {
                        standing.comes_clean(*node);
                    }
                }
            }
            _ => return Err(Refusal::Form),
        }
        Ok(Answer::Done)
    }

    pub(super) fn node_mut(&mut self, node: NodeId) -> Result<&mut Node, Refusal> {
        self.nodes
            .get_mut(&node)
            .ok_or_else(|| unknown("node", &node))
    }

    /// A node that has not come or gone since something was decided about it.
    fn at_turn(&mut self, node: NodeId, turn: u64) -> Result<&mut Node, Refusal> {
        let node = self.node_mut(node)?;
        if node.turn != turn {
            return Err(Refusal::Stale {
                name: node.name.clone(),
            });
        }
        Ok(node)
    }

    fn reform(&mut self, at: Millis, host: &str, voter: VoterId) -> Result<(), Refusal> {
        let mut nodes = self.nodes.values_mut();
        let node = nodes.find(|node| node.host == host);
        let node = node.ok_or_else(|| unknown("node", &host))?;
        node.voter = voter;
        let name = node.name.clone();
        let last = self.epoch.0.saturating_add(limits::EPOCHS_LOST_MAX);
        self.epoch = Epoch(last);
        // The lost side may have committed these operations, so their disks become orphans instead of being deleted.
        self.intents.clear();
        self.keep_disk_copies();
        self.forget_disk_witness();
        // On the lost side machines may have run without noting that their memory from before is worth nothing.
        self.changes = self.changes.saturating_add(limits::EPOCHS_LOST_MAX.into());
        let changes = self.changes;
        let keepers = self.roles.values_mut().filter(|one| one.memory_since > 0);
        keepers.for_each(|standing| standing.memory_since = changes);
        self.note(at, Code::QuorumForced, &name, "");
        Ok(())
    }

    pub(super) fn add_node(&mut self, at: Millis, node: &Node) -> Result<NodeId, Refusal> {
        check::name(&node.name)?;
        check::size(&node.name, node)?;
        if node.feature_level < self.settings.feature_level {
            let why = "the host's release does not support the cluster's feature level: upgrade the host first";
            return Err(check::senseless(&node.name, why));
        }
        let known = self.nodes.iter().find(|(_, known)| known.host == node.host);
        if let Some(id) = known.map(|(id, _)| *id) {
            // Its store was lost, or it asks again. Its number and its keys stay.
            let known = self.node_mut(id)?;
            let is_new = known.voter != node.voter;
            known.voter = node.voter;
            known.addresses.clone_from(&node.addresses);
            let before = std::mem::replace(&mut known.certificate, node.certificate.clone());
            let name = known.name.clone();
            if before != node.certificate {
                self.bar(&[before]);
            }
            if is_new {
                self.note(at, Code::DatabaseReplaced, &name, "");
            }
            return Ok(id);
        }
        let namesake = self.node_named(&node.name);
        if let Some(id) = namesake.filter(|id| self.nodes[id].is_vacant()) {
            // Roles name their preferred and possible owners by this ID.
            self.nodes.insert(id, node.clone());
            return Ok(id);
        }
        if namesake.is_some() || self.helpers.contains_key(&node.name) {
            return Err(Refusal::Exists {
                what: "host".to_owned(),
                name: node.name.clone(),
            });
        }
        if self.nodes.len() >= limits::NODES_MAX {
            return Err(Refusal::TooMany {
                what: "nodes".to_owned(),
                max: limits::NODES_MAX,
            });
        }
        let next = self.last_node.0.checked_add(1).map(NodeId);
        self.last_node = next.ok_or_else(|| Refusal::TooMany {
            what: "nodes added over the cluster's lifetime".to_owned(),
            max: usize::from(u16::MAX),
        })?;
        let node = Node {
            life: Life::Down,
            turn: 0,
            pace: node.pace.max(self.settings.sensitivity),
            ..node.clone()
        };
        self.nodes.insert(self.last_node, node);
        Ok(self.last_node)
    }

    fn remove_node(&mut self, at: Millis, node: NodeId) -> Result<(), Refusal> {
        let name = self.node_mut(node)?.name.clone();
        if self.nodes.len() == 1 {
            let why = "cannot evict the last node: run `sanctum cluster destroy` instead";
            return Err(check::senseless(&name, why));
        }
        let mut roles = self.roles.iter();
        if let Some((role, _)) = roles.find(|(_, standing)| self.is_used(node, standing)) {
            return Err(Refusal::Needed {
                by: format!(
                    "cannot evict {name}: role {role} is still running there or migrating from it. Run `sanctum \
                     cluster node drain {name}` and wait until the node is drained"
                ),
                name,
            });
        }
        let tied = |standing: &super::Standing| {
            let possible = &standing.role.possible;
            possible.len() == 1 && possible.contains(&node)
        };
        if let Some((role, _)) = self.roles.iter().find(|(_, standing)| tied(standing)) {
            return Err(Refusal::Needed {
                by: format!(
                    "cannot evict {name}: it is the only possible owner of role {role}. Add another owner with \
                     `sanctum cluster role edit {role}`"
                ),
                name,
            });
        }
        // Another node has been told how long to wait for what is left, where the role has one.
        let in_doubt =
            |standing: &super::Standing| standing.at.is_none() && standing.left.contains(&node);
        if let Some((role, _)) = self.roles.iter().find(|(_, standing)| in_doubt(standing)) {
            return Err(Refusal::Needed {
                by: format!(
                    "cannot evict {name}: role {role} may still be running there. Wait for the failover, or verify \
                     that the role is stopped there and run `sanctum cluster role confirm-fenced {role}`"
                ),
                name,
            });
        }
        self.check_not_san(node, name.clone())?;
        self.lose_storage_host(at, &name)?;
        for standing in self.roles.values_mut() {
            standing.comes_clean(node);
            standing.role.possible.remove(&node);
            standing.role.preferred.retain(|one| *one != node);
            if standing.target == Some(node) {
                standing.forget_target();
            }
            standing.avoid.take_if(|avoid| *avoid == node);
        }
        self.link_faults.remove(&node);
        self.leftovers.remove(&node);
        if let Some(removed) = self.nodes.remove(&node) {
            self.bar(&[removed.certificate]);
        }
        self.note(at, Code::NodeRemoved, &name, "");
        Ok(())
    }

    fn check_not_san(&self, node: NodeId, name: String) -> Result<(), Refusal> {
        let host = &self.nodes[&node].host;
        let serves = |disk: &crate::model::Disk| {
            let mut sans = disk.sans().iter().filter_map(|san| self.helpers.get(san));
            sans.any(|san| san.host == *host)
        };
        if let Some((disk, _)) = self.disks.iter().find(|(_, disk)| serves(disk)) {
            return Err(Refusal::Needed {
                by: format!(
                    "cannot evict {name}: it is the SAN of cluster disk {disk}. Remove the disk first with \
                     `sanctum cluster disk remove {disk}`"
                ),
                name,
            });
        }
        Ok(())
    }

    /// Whether a role runs on a node, or its machine still comes from there. One that is lost gives nobody anything.
    fn is_used(&self, id: NodeId, standing: &super::Standing) -> bool {
        let node = self.nodes.get(&id);
        let is_up = node.is_some_and(|node| node.life != Life::Down);
        let here = standing.at.as_ref().map(|at| at.node);
        let feeds = is_up && standing.comes_from() == Some(id);
        // Older members do not ask for that, and have to come to the same.
        here == Some(id) || self.knows_endings() && here.is_some() && feeds
    }

    fn wish_node(&mut self, at: Millis, id: NodeId, wish: NodeWish) -> Result<(), Refusal> {
        let node = self.node_mut(id)?;
        let name = node.name.clone();
        node.wish = wish;
        if let Some(status) = self
            .storage
            .as_mut()
            .and_then(|it| it.status.get_mut(&name))
        {
            status.released &= wish == NodeWish::Drained;
        }
        for standing in self.roles.values_mut() {
            let here = standing
                .at
                .as_ref()
                .is_some_and(|placement| placement.node == id);
            standing.homeless &= !here;
        }
        let node = self.node_mut(id)?;
        let mut released = false;
        if wish == NodeWish::Active {
            node.losses.clear();
            if let Life::Quarantined { .. } = node.life {
                node.life = Life::Up;
                released = true;
            }
        }
        if released {
            self.note(at, Code::QuarantineOver, &name, "");
        }
        let told = match wish {
            NodeWish::Active => "node resumed",
            NodeWish::Paused => "node paused; it keeps its roles and takes no new ones",
            NodeWish::Drained => "node drain started; its roles move to other nodes",
        };
        self.note(at, Code::Changed, &name, told);
        Ok(())
    }

    fn set_leftovers(
        &mut self,
        at: Millis,
        id: NodeId,
        roles: &BTreeMap<String, String>,
    ) -> Result<(), Refusal> {
        let name = self.node_mut(id)?.name.clone();
        check::size(&name, roles)?;
        let before = match roles.is_empty() {
            true => self.leftovers.remove(&id),
            false => self.leftovers.insert(id, roles.clone()),
        };
        let before = before.unwrap_or_default();
        for (role, user) in roles.iter().filter(|(role, _)| !before.contains_key(*role)) {
            self.note(at, Code::DiskLeftover, role, &format!("on {name}: {user}"));
        }
        Ok(())
    }

    fn set_link_faults(
        &mut self,
        at: Millis,
        id: NodeId,
        faults: &LinkFaults,
    ) -> Result<(), Refusal> {
        let name = self.node_mut(id)?.name.clone();
        check::size(&name, faults)?;
        let before = match faults.unstable.is_empty() {
            true => self.link_faults.remove(&id),
            false => self.link_faults.insert(id, faults.clone()),
        };
        let before = before.unwrap_or_default().down;
        let is_used = |uplink: &&Uplink| self.roles.values().any(|one| uplink.serves(&one.role));
        let changed: Vec<_> = before
            .symmetric_difference(&faults.down)
            .filter(is_used)
            .collect();
        for uplink in changed {
            let code = match faults.down.contains(uplink) {
                true => Code::UplinkDown,
                false => Code::UplinkUp,
            };
            self.note(at, code, &name, &uplink.to_string());
        }
        Ok(())
    }

    fn hello(&mut self, at: Millis, id: NodeId, hello: &Hello) -> Result<(), Refusal> {
        let slowest = self.settings.sensitivity;
        let mut node = self.node_mut(id)?.clone();
        let name = node.name.clone();
        let other_release = node.version != hello.version && !node.version.is_empty();
        node.addresses.clone_from(&hello.addresses);
        node.initiator.clone_from(&hello.initiator);
        node.version.clone_from(&hello.version);
        node.feature_level = hello.feature_level;
        node.pace = hello.pace.max(slowest);
        if hello.capacity.is_some() {
            node.capacity.clone_from(&hello.capacity);
        }
        check::size(&name, &node)?;
        self.nodes.insert(id, node);
        if other_release {
            self.note(
                at,
                Code::ReleaseMixed,
                &name,
                &format!("now runs {}", hello.version),
            );
        }
        for subnet in &hello.networks {
            let known = self.networks.iter().any(|one| one.subnet == *subnet);
            if !known && self.networks.len() < limits::NETWORKS_MAX {
                self.networks.push(Network {
                    subnet: *subnet,
                    role: NetworkRole::default(),
                });
            }
        }
        Ok(())
    }

    fn join(&mut self, at: Millis, id: NodeId, turn: u64, boot: &str) -> Result<(), Refusal> {
        let after = self.settings.quarantine_after as usize;
        let node = self.at_turn(id, turn)?;
        let since = at.saturating_sub(limits::LOSSES_WITHIN);
        node.losses.retain(|lost| *lost >= since);
        let flaps = after > 0 && node.losses.len() >= after;
        node.turn += 1;
        node.life = match flaps {
            true => Life::Quarantined {
                until: at + limits::QUARANTINE,
            },
            false => Life::Up,
        };
        let (name, rebooted) = (node.name.clone(), node.boot != boot);
        boot.clone_into(&mut node.boot);
        if rebooted {
            // Nothing outlives a boot.
            for standing in self.roles.values_mut() {
                standing.comes_clean(id);
            }
        }
        self.note(at, Code::NodeJoined, &name, "");
        if flaps {
            self.note(
                at,
                Code::NodeQuarantined,
                &name,
                &format!("down {after} times in an hour"),
            );
        }
        Ok(())
    }

    fn lose(
        &mut self,
        at: Millis,
        id: NodeId,
        turn: u64,
        boot: Option<&str>,
    ) -> Result<(), Refusal> {
        let is_planned = self.stopped;
        let node = self.at_turn(id, turn)?;
        if node.life == Life::Down {
            return Err(Refusal::Stale {
                name: node.name.clone(),
            });
        }
        node.turn += 1;
        node.life = Life::Down;
        // Who is drained is about to be switched off.
        if node.wish != NodeWish::Drained && !is_planned {
            node.losses.push(at);
        }
        if node.losses.len() > limits::FAILURES_MAX {
            node.losses.remove(0);
        }
        let rebooted = boot.is_some_and(|boot| boot != node.boot);
        let name = node.name.clone();
        self.lose_travellers(at, id);
        let (changes, mut roles) = (self.changes, Vec::new());
        for (role, standing) in &mut self.roles {
            if standing
                .at
                .take_if(|placement| placement.node == id)
                .is_some()
            {
                standing.left.insert(id);
                standing.homeless = false;
                standing.moving = None;
                if standing.kept.is_none() {
                    standing.renew(changes);
                }
                roles.push(role.clone());
            }
            if rebooted {
                standing.comes_clean(id);
            }
        }
        for role in &mut roles {
            if self.in_maintenance(role) {
                self.standing(role)?.suspended = true;
                role.push_str(" (stays offline in maintenance mode)");
            }
        }
        let detail = match roles.is_empty() {
            true => "it owned no roles".to_owned(),
            false => format!("it owned {}", roles.join(", ")),
        };
        let code = if is_planned {
            Code::NodeOff
        } else if rebooted {
            Code::NodeRebooted
        } else {
            Code::NodeLost
        };
        self.note(at, code, &name, &detail);
        Ok(())
    }
}
