//! `/cluster/machines`: virtual machines. Each is a role of the cluster, and is started, stopped, moved and removed like
//! every other one; what is here is how it is while it runs, and a short way to make one.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use cluster::guest::{Ask, Ending, Guest, GuestState, Inside, Journey, Phase, Progress, Waits};
pub use cluster::machine::{Bus, Card, Drive, Firmware, Mac, Machine};

use crate::cluster::RoleText;

/// The subprotocol of a WebSocket to a machine: each message is a piece of what goes to its screen by VNC (RFC 6143), or over its
/// serial line, and back.
pub const PIECES: &str = "binary";

/// A virtual machine.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct MachineView {
    /// The role that it is.
    pub role: String,
    /// How that stands: `online`, `paused`, `offline`, `starting`, `stopping`, `partly` or `failed`.
    pub state: String,
    /// Why it is not online; absent also where it is offline because somebody stopped it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// The node that has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The number of its placement: another one after each start and each move.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u32>,
    /// The node that it moves to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moves_to: Option<String>,
    /// The node from which the rest of its memory still follows it (post-copy): the machine needs that node as long.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follows_from: Option<String>,
    /// What it waits for that is to move and has not begun to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits: Option<Waits>,
    /// What it has.
    pub machine: Machine,
    /// What it has from its next start on, where its definition was changed since the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<Machine>,
    /// The cluster disks that are its disks, in the order of these.
    pub disks: Vec<String>,
    /// The other nodes, and whether it can go there now. Only where one machine is asked for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub places: Vec<MachinePlace>,
    /// How it is where it runs. Only where one machine is asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guest: Option<Guest>,
    /// Why that is not known, though it runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub untold: Option<String>,
}

/// A node that a virtual machine could go to, or could not.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct MachinePlace {
    /// The node.
    pub node: String,
    /// Why it cannot have the machine now; absent: it can.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

/// A virtual machine to end in a way of one's own.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct EndMachine {
    /// The way.
    pub ending: Ending,
    /// What comes then.
    pub next: Then,
    /// The node that it goes to where it is to be `elsewhere`; the best other one where this is absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
}

/// What comes after the end of a virtual machine.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "GuestThen")]
pub enum Then {
    /// It stays off until somebody starts it.
    #[default]
    Off,
    /// It starts again, on the same node if that can have it.
    Again,
    /// It starts on another node, or goes on there where its memory is kept.
    Elsewhere,
}

/// A virtual machine to make. It gets an identity, and its network cards get addresses.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewMachine {
    /// Its name, and that of its role.
    pub name: String,
    /// Its processors.
    #[serde(default = "processors")]
    pub processors: u16,
    /// Its memory, in MiB.
    #[serde(default = "memory")]
    pub memory: u32,
    /// Cluster disks that no role has yet; it starts from the first one that can be started from.
    #[serde(default)]
    pub disks: Vec<String>,
    /// How its guest reaches these.
    #[serde(default)]
    pub bus: Bus,
    /// Cluster disks that are in optical drives: images that systems are installed from.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub optical: Vec<String>,
    /// Its network cards.
    #[serde(default)]
    pub cards: Vec<NewCard>,
    /// What it starts with.
    #[serde(default)]
    pub firmware: Firmware,
    /// The cluster disk on which UEFI keeps what it notes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variables: Option<String>,
    /// The cluster disk on which its memory is kept while it is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_on: Option<String>,
    /// It has a screen, a keyboard and a pointer.
    #[serde(default = "yes")]
    pub screen: bool,
    /// Its clock begins with the time of its node's zone, as Windows wants it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub local_time: bool,
    /// The model of its processors; one that all nodes have unless said.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub model: Option<String>,
    /// The kind of machine with its version; one that all nodes have unless said.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// What else is said of its role, such as where it may run and what starts before it.
    #[serde(default)]
    pub role: RoleText,
    /// It is not started yet.
    #[serde(default)]
    pub offline: bool,
}

/// A network card to make.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewCard {
    /// The bridge that it is plugged into, which all nodes have under the same name.
    pub bridge: String,
    /// Its hardware address; one that no other machine has unless said.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub address: Option<Mac>,
}

/// Processors of a machine of which nothing is said.
pub const PROCESSORS: u16 = 2;
/// Memory of one, in MiB.
pub const MEMORY: u32 = 2048;

const fn processors() -> u16 {
    PROCESSORS
}

const fn memory() -> u32 {
    MEMORY
}

const fn yes() -> bool {
    true
}
