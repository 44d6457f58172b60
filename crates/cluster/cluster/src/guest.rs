//! Virtual machines while they run: what people ask of one, how it is, how it moves, and how its moves went.

use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::model::Millis;

/// Something that is asked of a virtual machine where it runs. None of it changes what the cluster wants of its role.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", tag = "ask", deny_unknown_fields)]
#[schemars(rename = "GuestAsk")]
pub enum Ask {
    /// How it is.
    Look,
    /// It stands still until it is resumed.
    Pause,
    /// It goes on.
    Resume,
    /// It starts anew, as if its reset button was pressed.
    Reset,
    /// Its power button is pressed: what that does is its guest's affair.
    PowerButton,
    /// Its optical drive with this number opens. Its guest is asked to let go of the disk first, and has two seconds for that.
    Eject {
        /// As in the machine's definition.
        number: u8,
    },
    /// The drive closes with its disk in it.
    Insert {
        /// As in the machine's definition.
        number: u8,
    },
}

/// How a virtual machine is ended.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "GuestEnding")]
pub enum Ending {
    /// Its memory is kept on the disk that it has for that, and it goes on from there. Without one its guest is shut down.
    #[default]
    Save,
    /// Its guest is shut down; one that does not heed that is switched off in the end.
    ShutDown,
    /// It is switched off at once: what its guest has not written to its disks is lost.
    SwitchOff,
}

impl Ending {
    /// What it is where nobody has said anything.
    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde wants it so")]
    pub(crate) const fn is_usual(&self) -> bool {
        matches!(self, Self::Save)
    }
}

/// Whether a virtual machine runs.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "GuestState")]
pub enum GuestState {
    /// It does.
    Running,
    /// Somebody has paused it.
    Paused,
    /// It stands still for a moment: it moves, a disk of it does not answer, or its guest has just shut it down.
    Waits,
    /// It cannot go on: its guest has given up, or QEMU has.
    Failed,
}

/// A virtual machine as it is now.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "GuestView")]
pub struct Guest {
    /// Whether it runs.
    pub state: GuestState,
    /// The processor itself runs it (KVM); else QEMU does, some ten times slower.
    pub accelerated: bool,
    /// The release of QEMU.
    pub qemu: String,
    /// Somebody is at its serial line, which one at a time can have.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub attended: bool,
    /// What its guest says of itself, where an agent runs in it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inside: Option<Inside>,
    /// How its move goes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<Progress>,
}

/// What a guest says of itself.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", default)]
#[schemars(rename = "GuestInside")]
pub struct Inside {
    /// The name that it gives itself.
    pub name: String,
    /// Its system.
    pub system: String,
    /// Its addresses, but for those that every host has.
    pub addresses: Vec<IpAddr>,
}

/// What a move is about now.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "GuestMovePhase")]
pub enum Phase {
    /// The other node gets ready.
    Preparing,
    /// Memory is copied.
    Copying,
    /// The guest changes over.
    Switching,
}

/// How a move goes.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "GuestMove")]
pub struct Progress {
    /// The node that it goes to.
    pub to: String,
    /// What it is about.
    pub phase: Phase,
    /// For how many milliseconds it has been under way.
    pub since: u64,
    /// Bytes of memory that there are to copy in all.
    pub total: u64,
    /// Bytes that are still to go.
    pub left: u64,
    /// Bytes that have gone; more than there are where the guest changes them meanwhile.
    pub copied: u64,
    /// Bytes a second that go.
    pub rate: u64,
    /// Bytes a second that the guest changes, as far as is known.
    pub changes: u64,
    /// By how many percent the guest is slowed down so that it can be copied.
    pub slowed: u8,
    /// In how many milliseconds it may be over; nothing where the guest changes more than can go.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ends_in: Option<u64>,
}

/// How a virtual machine goes to another node while it runs. Both ends are told the same.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", default, deny_unknown_fields)]
#[schemars(rename = "MoveWay")]
pub struct Way {
    /// Bytes a second that it takes at most; 0: as fast as it goes.
    pub rate: u64,
    /// Connections that its memory goes over (QEMU's multifd), where it does not go after the guest.
    pub connections: u8,
    /// With TLS, under a key for this move alone.
    pub encrypted: bool,
    /// Of memory that changes while it is copied only the differences go (XBZRLE).
    pub differences: bool,
    /// The guest may be slowed down where its memory changes faster than it can be copied (auto-converge).
    pub slows_down: bool,
    /// The guest changes over before all its memory has (post-copy): only where that is asked for.
    pub post_copy: bool,
}

impl Default for Way {
    fn default() -> Self {
        Self {
            rate: 0,
            connections: 1,
            encrypted: true,
            differences: false,
            slows_down: true,
            post_copy: false,
        }
    }
}

impl Way {
    /// Members of an earlier release do not know it.
    pub(crate) fn is_usual(&self) -> bool {
        *self == Self::default()
    }

    /// The same for one move whose guest may change over before all its memory has.
    #[must_use]
    pub const fn with_post_copy(self) -> Self {
        Self {
            post_copy: true,
            ..self
        }
    }
}

/// The cluster's rules for moves of virtual machines.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", default, deny_unknown_fields)]
#[schemars(rename = "MoveRules")]
pub struct Moves {
    /// Moves that a node has a part in at a time: machines that it gives, and machines that it gets.
    pub at_once: u8,
    /// Moves in the whole cluster at a time.
    pub in_all: u8,
    /// How each goes. Post-copy is asked for with a single move, and never stands here.
    pub way: Way,
}

impl Default for Moves {
    fn default() -> Self {
        Self {
            at_once: 2,
            in_all: 8,
            way: Way::default(),
        }
    }
}

impl Moves {
    /// Members of the first release do not know them, and nobody can have changed them there.
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// A move that has not begun.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "GuestWaits")]
pub struct Waits {
    /// The node that somebody has asked for; absent: any other one, because its own is drained.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// What it waits for.
    pub why: String,
}

/// A move that is over.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Journey {
    /// The role.
    pub role: String,
    /// The node that it left.
    pub from: String,
    /// The node that it went to.
    pub to: String,
    /// When it was over.
    pub ended: Millis,
    /// How many milliseconds it took in all.
    pub took: u64,
    /// Bytes that were copied.
    pub copied: u64,
    /// The network that its memory went over, by its subnet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<String>,
    /// For how many milliseconds its guest stood still between the two QEMUs, as the first of them counts. One that cannot copy
    /// a guest while it runs has it stand still from the beginning. A guest that was paused has none of these numbers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stood: Option<u64>,
    /// The same as the node saw it that the machine has left: until it had heard that the guest runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent: Option<u64>,
    /// The longest time in the whole move in which its guest did not run: also where it was slowed down.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stalled: Option<u64>,
    /// By how many milliseconds its guest's clock may be behind since, where no agent runs in it that could set it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub behind: Option<u64>,
    /// Why it stayed, or did not arrive whole.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed: Option<String>,
}
