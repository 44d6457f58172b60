//! Where a role runs, and the state of its resources there.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Epoch, Millis, NodeId};
use crate::guest::Way;

/// One resource of one placement: what is started and ended on a node.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Place {
    /// The role.
    pub role: String,
    /// The resource.
    pub resource: String,
    /// The number of the placement.
    pub epoch: Epoch,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{} (epoch {})", self.role, self.resource, self.epoch)
    }
}

/// Where a role is.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Placement {
    /// The node that has it.
    pub node: NodeId,
    /// The number of this placement.
    pub epoch: Epoch,
    /// What the node is to do.
    pub order: Order,
    /// What the last owner may still hold, counted from when the new one hears of its placement.
    #[serde(default)]
    pub wait: Wait,
    /// What the node last said of each resource.
    #[serde(default)]
    pub reached: BTreeMap<String, Reached>,
    /// How often somebody has asked for a failure of a resource, to see what happens.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tests: BTreeMap<String, u32>,
    /// How often an administrator has asked to start each resource. The owner acts when a count changes.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub starts: BTreeMap<String, u32>,
    /// Where its machine has come from while it ran.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<Origin>,
    /// Somebody had paused its machine before it came there: it is not let run before it is resumed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
    /// All of the machine has gone there: the node that it came from has said so.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub whole: bool,
    /// Its machine came back from a node on which it has not been seen to run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub again: Option<Again>,
    /// The epoch for its disks since one was hot-plugged. That disk may have had a later owner than this placement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device_epoch: Option<Epoch>,
    /// The last committed device change, which changed the VM's definition without a restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_device_change: Option<Epoch>,
}

impl Placement {
    /// One that begins, to be carried out.
    #[must_use]
    pub const fn new(node: NodeId, epoch: Epoch, wait: Wait) -> Self {
        Self {
            node,
            epoch,
            order: Order::Run,
            wait,
            reached: BTreeMap::new(),
            tests: BTreeMap::new(),
            starts: BTreeMap::new(),
            from: None,
            paused: false,
            whole: false,
            again: None,
            device_epoch: None,
            last_device_change: None,
        }
    }

    /// The epoch that its disks have at their SAN.
    #[must_use]
    pub fn gate(&self) -> Epoch {
        self.again.as_ref().map_or(self.epoch, |again| again.epoch)
    }
}

/// A placement that a virtual machine has left while it ran. It goes back there if it does not arrive.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Origin {
    /// The node.
    pub node: NodeId,
    /// The number of the placement.
    pub epoch: Epoch,
    /// See [`Placement::gate`].
    pub gate: Epoch,
}

/// How the disks of a machine are taken again that has come back.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Again {
    /// The epoch that they get at their SAN.
    pub epoch: Epoch,
    /// The highest one that they may still have there: else the machine may have run elsewhere.
    pub after: Epoch,
}

/// A virtual machine on its way to another node while it runs.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Moving {
    /// That node.
    pub to: NodeId,
    /// The number that its placement there will have.
    pub epoch: Epoch,
    /// Since when.
    #[serde(default)]
    pub since: Millis,
    /// How it goes there, as the rules were when it began.
    #[serde(default, skip_serializing_if = "Way::is_usual")]
    pub way: Way,
    /// Where it is waited for, as soon as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub landing: Option<Landing>,
}

/// Where a virtual machine is waited for.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Landing {
    /// Its memory goes there.
    pub address: SocketAddr,
    /// The key of this move, sealed to the nodes; empty where it is not encrypted ([`Way`]).
    pub key: String,
}

/// What a node is to do with a role.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Order {
    /// Start it, and start again what ends.
    Run,
    /// Stop it, and say when nothing of it is left.
    Stop,
}

/// How long a new owner leaves to one that was lost, in milliseconds.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Wait {
    /// Until its addresses have ended by themselves.
    pub addresses: u32,
    /// Until it has ended what no disk fences.
    pub others: u32,
}

/// State of a resource on its owner node.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", tag = "state")]
pub enum Reached {
    /// The resource is starting.
    Starting,
    /// The resource is running.
    Running,
    /// The resource is stopping.
    Stopping,
    /// The resource is stopped.
    Stopped,
    /// The resource failed and will not be restarted on this node.
    Failed {
        /// Number of the event that reports the failure.
        #[serde(default)]
        event: u16,
        /// Cause of the failure, and what to do.
        why: String,
    },
    /// The resource could not be stopped, even by force, and may still be running.
    Stuck {
        /// Why the stop failed.
        why: String,
    },
}

impl Wait {
    /// Nothing to wait for.
    pub const NONE: Self = Self {
        addresses: 0,
        others: 0,
    };

    /// The longer one of each.
    #[must_use]
    pub fn max(self, other: Self) -> Self {
        Self {
            addresses: self.addresses.max(other.addresses),
            others: self.others.max(other.others),
        }
    }
}
