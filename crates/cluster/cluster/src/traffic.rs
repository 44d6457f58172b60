//! Which virtual machines move now, and which have to wait for that.

use std::collections::BTreeMap;

use crate::guest::{Moves, Waits};
use crate::model::{Millis, NodeId, NodeWish, Order};
use crate::room::Taken;
use crate::state::{Standing, State};

/// Moves that are under way.
#[derive(Clone, Debug, Default)]
pub(crate) struct Traffic {
    /// Those that each node has a part in.
    nodes: BTreeMap<NodeId, usize>,
    all: usize,
}

impl Traffic {
    pub(crate) fn of(state: &State) -> Self {
        let mut traffic = Self::default();
        for standing in state.roles.values() {
            if let Some(ends) = ends(standing) {
                traffic.add(ends);
            }
        }
        traffic
    }

    /// Counts a move between two nodes.
    pub(crate) fn add(&mut self, ends: [NodeId; 2]) {
        for node in ends {
            *self.nodes.entry(node).or_default() += 1;
        }
        self.all += 1;
    }

    /// Whether one more may begin between two nodes.
    pub(crate) fn has_room(&self, rules: &Moves, ends: [NodeId; 2]) -> bool {
        let moves = |node: &NodeId| self.nodes.get(node).copied().unwrap_or_default();
        let most = usize::from(rules.at_once);
        self.all < usize::from(rules.in_all) && ends.iter().all(|node| moves(node) < most)
    }
}

/// The nodes between which a machine moves.
fn ends(standing: &Standing) -> Option<[NodeId; 2]> {
    let at = standing.at.as_ref()?;
    if let Some(moving) = &standing.moving {
        return Some([at.node, moving.to]);
    }
    // It is being saved, to go on there.
    let to = standing.goes_to().filter(|to| *to != at.node);
    if let Some(to) = to.filter(|_| standing.keeps_memory()) {
        return Some([at.node, to]);
    }
    // Its last state is still on its way.
    let from = at.from.filter(|_| standing.arrives())?;
    Some([from.node, at.node])
}

impl State {
    /// What a virtual machine waits for that is to move while it runs, and has not begun to: somebody has asked for that, or
    /// its node is drained.
    #[must_use]
    pub fn waits_to_move(&self, name: &str, now: Millis) -> Option<Waits> {
        let standing = self.roles.get(name)?;
        let at = standing.at.as_ref().filter(|at| at.order == Order::Run)?;
        let to = standing.asked_to();
        let is_drained = self.nodes.get(&at.node)?.wish == NodeWish::Drained;
        let is_still = standing.moving.is_none() && standing.is_machine();
        if !is_still || to.is_none() && !is_drained {
            return None;
        }
        let why = match standing.rests(now) {
            _ if !standing.runs() => "waiting for the VM to start on its current node".to_owned(),
            _ if standing.changing().is_some() => {
                "waiting for a device change or disk move".to_owned()
            }
            Some(left) => format!("next attempt in {} s", left.div_ceil(1000)),
            None => self.lacks(standing, (at.node, to)),
        };
        let to = to.map(|to| self.node_name(to));
        Some(Waits { to, why })
    }

    /// What a machine lacks that could move now.
    fn lacks(&self, standing: &Standing, (here, to): (NodeId, Option<NodeId>)) -> String {
        let taken = Taken::of(self);
        let is_free = |to: &NodeId| {
            self.takes_if_asked(*to) && self.obstacle(&taken, standing, *to).is_none()
        };
        let to = to.filter(is_free);
        match to.or_else(|| self.other_node(&taken, standing)) {
            Some(to) if Traffic::of(self).has_room(&self.settings.moves, [here, to]) => {
                "about to start".to_owned()
            }
            Some(_) => "queued behind other migrations".to_owned(),
            None => {
                let why = self.obstacles_by(&taken, standing);
                format!("no other node can run the role now: {why}")
            }
        }
    }
}
