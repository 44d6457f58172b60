//! Client networks without a link on a node, and what that means for the placement of roles.
//!
//! When a switch restarts, its ports go down and come up a moment apart. So a fault has two stages: a node attracts no
//! role from the first moment until its link has been stable again, and it loses roles only while the link stays down.

use std::collections::BTreeSet;
use std::fmt;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::model::{Kind, NodeId, Role};
use crate::state::State;

/// A node's connection to a network.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Uplink {
    /// The interfaces with an address in this subnet.
    Subnet(IpNet),
    /// The ports of this bridge that belong to no virtual machine.
    Bridge(String),
}

impl fmt::Display for Uplink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Subnet(subnet) => write!(f, "network {subnet}"),
            Self::Bridge(bridge) => write!(f, "bridge {bridge}"),
        }
    }
}

impl Uplink {
    /// Whether clients reach the role over it.
    pub(crate) fn serves(&self, role: &Role) -> bool {
        role.resources
            .values()
            .any(|resource| match (self, &resource.kind) {
                (Self::Subnet(subnet), Kind::Address { address, .. }) => subnet.contains(address),
                (Self::Bridge(bridge), Kind::Machine { machine }) => machine
                    .cards
                    .iter()
                    .any(|card| card.bridge == *bridge && !card.disconnected),
                _ => false,
            })
    }
}

/// The uplinks of one node that do not work.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct LinkFaults {
    /// Without a link now, or a short while ago.
    pub unstable: BTreeSet<Uplink>,
    /// Those of them that have been without a link for some seconds, and still are.
    pub down: BTreeSet<Uplink>,
}

impl State {
    /// An uplink that the role needs and that is down on the node: a reason to leave.
    #[must_use]
    pub fn down_uplink(&self, role: &Role, node: NodeId) -> Option<&Uplink> {
        let faults = self.link_faults.get(&node)?;
        faults.down.iter().find(|uplink| uplink.serves(role))
    }

    /// The uplinks that are down on the node and that any role needs.
    pub fn down_uplinks(&self, node: NodeId) -> impl Iterator<Item = &Uplink> {
        let down = self
            .link_faults
            .get(&node)
            .into_iter()
            .flat_map(|faults| &faults.down);
        down.filter(|uplink| {
            self.roles
                .values()
                .any(|standing| uplink.serves(&standing.role))
        })
    }

    /// An uplink that the role needs and that is unstable on the node: a reason not to go there.
    pub(crate) fn unstable_uplink(&self, role: &Role, node: NodeId) -> Option<&Uplink> {
        let faults = self.link_faults.get(&node)?;
        faults.unstable.iter().find(|uplink| uplink.serves(role))
    }
}
