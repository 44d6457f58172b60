//! Which nodes a virtual machine can go to, and whether its bridges are in the same networks there.
//!
//! Machines know their bridges by name alone. That two of one name are in different networks is certain only where both nodes have
//! addresses there, none in common, and one of the nodes is in the other's network by something else. Two subnets on one wire are no
//! reason to keep a machine from a node.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

use super::{Obstacle, Taken, home, unfit};
use crate::machine::Machine;
use crate::model::{Node, NodeId, NodeWish};
use crate::state::State;

type Subnets = BTreeSet<IpNet>;

/// The networks that a bridge of a node is in, as far as they are known.
fn subnets<'a>(node: &'a Node, bridge: &str) -> Option<&'a Subnets> {
    let subnets = node.capacity.as_ref()?.subnets.get(bridge);
    subnets.filter(|subnets| !subnets.is_empty())
}

/// Whether some of these networks are the same. A node may have another prefix for it.
#[must_use]
pub fn meet(some: &BTreeSet<IpNet>, others: &BTreeSet<IpNet>) -> bool {
    let same = |one: &IpNet, other: &IpNet| one.contains(other) || other.contains(one);
    some.iter()
        .any(|one| others.iter().any(|other| same(one, other)))
}

/// Whether a node is in one of these networks by another of its interfaces, whose bridge is in none of them.
fn has_elsewhere(node: &Node, bridge: &str, wanted: &Subnets) -> bool {
    let bridges = node.capacity.iter().flat_map(|capacity| &capacity.subnets);
    let mut others = bridges.filter(|(name, _)| *name != bridge);
    let is_in = |address: IpAddr| wanted.iter().any(|subnet| subnet.contains(&address));
    others.any(|(_, subnets)| meet(subnets, wanted))
        || node.addresses.iter().any(|at| is_in(at.ip()))
}

fn told(subnets: &Subnets) -> String {
    let subnets: Vec<String> = subnets.iter().map(ToString::to_string).collect();
    subnets.join(" and ")
}

impl State {
    /// A bridge of a machine that certainly is in another network on a node than at the machine's `home`.
    pub(super) fn stray(
        &self,
        machine: &Machine,
        home: Option<NodeId>,
        id: NodeId,
    ) -> Option<Obstacle> {
        let (home, node) = (self.nodes.get(&home?)?, self.nodes.get(&id)?);
        machine.cards.iter().find_map(|card| {
            let bridge = card.bridge.as_str();
            let (here, there) = (subnets(home, bridge)?, subnets(node, bridge)?);
            let is_other = !meet(here, there)
                && (has_elsewhere(node, bridge, here) || has_elsewhere(home, bridge, there));
            is_other.then(|| Obstacle::Subnet {
                bridge: bridge.to_owned(),
                there: told(there),
                here: told(here),
            })
        })
    }

    /// The other nodes, and why a role could not move there now; nothing where it could. The same holds for whoever has it move.
    #[must_use]
    pub fn places(&self, name: &str) -> Vec<(&str, Option<Obstacle>)> {
        let Some(standing) = self.roles.get(name) else {
            return Vec::new();
        };
        let here = standing.at.as_ref().map(|at| at.node);
        let taken = Taken::with_wishes(self, name);
        let others = self.nodes.iter().filter(|(id, _)| Some(**id) != here);
        let places = others.map(|(id, node)| {
            // Who asks for a node by name gets it even where it is paused.
            let takes = node.wish != NodeWish::Drained;
            let obstacle = self.against(&taken, standing, (*id, node), takes);
            (node.name.as_str(), obstacle)
        });
        places.collect()
    }

    /// Nodes that may have a role's machine and cannot run it as they are, however much memory is free: each with what it lacks.
    /// What has been changed of it while it runs counts as well: so it starts there when its node is lost.
    #[must_use]
    pub fn unable(&self, name: &str) -> Vec<(&str, Obstacle)> {
        let Some(standing) = self.roles.get(name) else {
            return Vec::new();
        };
        let role = standing.wanted();
        let Some(machine) = role.machine() else {
            return Vec::new();
        };
        let lacks = |id: NodeId, node: &Node| {
            let unfit = unfit(machine, node, u64::MAX);
            let obstacle = unfit.or_else(|| self.stray(machine, home(standing), id));
            // One that has yet to tell is asked later.
            obstacle.filter(|obstacle| *obstacle != Obstacle::Unknown)
        };
        let possible = self.nodes.iter();
        possible
            .filter(|(id, _)| standing.role.is_possible(**id))
            .filter_map(|(id, node)| Some((node.name.as_str(), lacks(*id, node)?)))
            .collect()
    }
}
