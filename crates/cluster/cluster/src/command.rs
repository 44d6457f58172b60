//! What may be asked of the database.
//!
//! Every command says what it expects (a node's count of turns, a placement's epoch) and is refused
//! where that does not hold any more. So a command that arrives late, or twice, does no harm, and
//! whoever had no answer looks at the state and asks again.

mod refusal;

use std::collections::BTreeMap;

use consensus_types::VoterId;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

pub use self::refusal::Refusal;
use crate::devices::Step;
use crate::events::Note;
use crate::guest::{Ending, Journey, Moves};
use crate::model::{
    Boot, Disk, DiskWitness, Epoch, Helper, Landing, Millis, Network, Node, NodeId, NodeWish,
    Reached, Role, Sensitivity, Settings, Wait, Wish,
};
use crate::pool::PoolCommand;
use crate::room::Capacity;
use crate::uplinks::LinkFaults;

/// The version of [`Envelope`]. Members of one feature level send and take the same commands.
pub const VERSION: u32 = 1;

/// A command on its way.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Envelope {
    /// [`VERSION`].
    pub version: u32,
    /// When it was asked for.
    pub at: Millis,
    /// What is asked for.
    pub command: Command,
}

impl Envelope {
    /// As bytes for the log.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        // Its maps have text or numbers as keys, so it always has a JSON form.
        serde_json::to_vec(self).unwrap_or_default()
    }
}

/// What a cluster begins with.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Founding {
    /// What it is as a whole.
    pub settings: Settings,
    /// The first node.
    pub node: Node,
    /// Its networks.
    pub networks: Vec<Network>,
}

/// What a node says of itself.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Hello {
    /// Where its machine listener answers.
    pub addresses: Vec<std::net::SocketAddr>,
    /// The name that SANs know it by.
    pub initiator: String,
    /// Its release.
    pub version: String,
    /// What its release can do.
    pub feature_level: u32,
    /// The sensitivity by which it gives its addresses their lifetimes.
    pub pace: Sensitivity,
    /// Networks that it is in.
    pub networks: Vec<IpNet>,
    /// What it can give to virtual machines, once it knows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capacity: Option<Capacity>,
}

/// How one resource of a placement stands.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Report {
    /// The role.
    pub role: String,
    /// The placement.
    pub epoch: Epoch,
    /// The resource.
    pub resource: String,
    /// How it stands.
    pub reached: Reached,
}

/// Why a role is to end where it is.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", tag = "why", deny_unknown_fields)]
pub enum Cause {
    /// It is not to run.
    Offline,
    /// It goes to another node.
    Moves,
    /// A resource failed for good.
    Failed {
        /// What happened.
        what: String,
    },
}

/// What comes after the end of a virtual machine.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", tag = "then", deny_unknown_fields)]
pub enum Next {
    /// It stays off.
    Off,
    /// It starts again, where it was if it can.
    Again,
    /// It starts, or goes on, elsewhere.
    Elsewhere {
        /// On this node, or on the best other one.
        to: Option<NodeId>,
    },
}

/// Something to be changed.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", tag = "do", deny_unknown_fields)]
pub enum Command {
    /// Several, all or none of them.
    Each {
        /// In this order.
        commands: Vec<Self>,
    },
    /// Another one, where people have changed nothing of what the cluster is since somebody has looked.
    Given {
        /// [`State::changes`](crate::State::changes) as it was then.
        changes: u64,
        /// What is to be done.
        command: Box<Self>,
    },
    /// Makes the cluster; the first command.
    Found {
        /// What it begins with.
        founding: Box<Founding>,
    },

    /// Changes what the cluster is as a whole.
    Change {
        /// New name.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        name: Option<String>,
        /// New addresses.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        addresses: Option<Vec<IpNet>>,
        /// New sensitivity.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        sensitivity: Option<Sensitivity>,
    },
    /// Sets how long I/O waits for a SAN that no node reaches. It applies to disks that are started from now on.
    SetDiskTimeout {
        /// The timeout.
        seconds: u32,
    },
    /// Changes the rules for moves of virtual machines. Those that are under way go on as they began.
    SetMoves {
        /// All of them.
        moves: Moves,
    },
    /// Sets or removes the DNS name of the cluster.
    SetDnsName {
        /// The registration.
        dns: Option<crate::model::DnsName>,
    },
    /// Uses what all members can do.
    Upgrade,
    /// A quorum was forced, and a node goes on alone with a new voter. SANs may know later epochs than this side
    /// has heard of: those that follow are past them.
    Reform {
        /// The node's host identity.
        host: String,
        /// Its voter.
        voter: VoterId,
    },
    /// Takes a host in; one that is a node already gets its new voter. Answered with its number.
    AddNode {
        /// It.
        node: Box<Node>,
    },
    /// Puts a node out. Its roles must have ended, unless it is lost.
    RemoveNode {
        /// Which.
        node: NodeId,
    },
    /// Says whether a node takes roles.
    WishNode {
        /// Which.
        node: NodeId,
        /// Whether it does.
        wish: NodeWish,
    },
    /// Adds or changes a witness or SAN.
    SetHelper {
        /// It.
        helper: Helper,
    },
    /// Removes one that no disk needs.
    RemoveHelper {
        /// Its name.
        name: String,
    },
    /// Makes a prepared LUN the witness of a cluster that has none.
    SetDiskWitness {
        /// The witness.
        witness: DiskWitness,
    },
    /// Removes the disk witness and its secret.
    RemoveDiskWitness {
        /// Its voter.
        voter: VoterId,
    },
    /// Says what a network is for.
    SetNetwork {
        /// It.
        network: Network,
    },
    /// Keeps a secret that is sealed to the nodes.
    SetSecret {
        /// Its name.
        name: String,
        /// Sealed.
        sealed: String,
    },
    /// Forgets a secret that nothing needs.
    RemoveSecret {
        /// Its name.
        name: String,
    },
    /// Creates or replaces a shared record. Refused as stale unless the record has the expected revision.
    SetRecord {
        /// Name of the record.
        name: String,
        /// The current revision; 0 if the record does not exist.
        expect: u64,
        /// The new content, encrypted with the nodes' key.
        sealed: String,
    },
    /// Adds a cluster disk.
    AddDisk {
        /// Its name.
        name: String,
        /// It.
        disk: Disk,
    },
    /// Removes a disk that no role uses.
    RemoveDisk {
        /// Its name.
        name: String,
    },
    /// Removes a pool disk that no role uses, and marks its volume for deletion.
    DeleteDisk {
        /// Name of the disk.
        name: String,
    },
    /// A step of a change to a VM's devices.
    Device {
        /// The role.
        name: String,
        /// ID of the change.
        id: String,
        /// The step.
        step: Step,
    },
    /// Renames or labels a VM.
    Vm {
        /// The role.
        name: String,
        /// The change.
        change: crate::inventory::VmCommand,
    },
    /// Changes pools or intents.
    Pool {
        /// The change.
        change: PoolCommand,
    },
    /// Changes the site.
    Site {
        /// The change.
        change: crate::site::SiteCommand,
    },
    /// Changes the replicated storage.
    Storage {
        /// The change.
        change: crate::storage::StorageCommand,
    },
    /// Adds a role.
    AddRole {
        /// Its name.
        name: String,
        /// It.
        role: Box<Role>,
    },
    /// Changes a role. Resources that are others now are started anew; a virtual machine stays as it is until it is started next.
    SetRole {
        /// Its name.
        name: String,
        /// It.
        role: Box<Role>,
    },
    /// Removes a role that is on no node.
    RemoveRole {
        /// Its name.
        name: String,
    },
    /// Says whether a role is to run. What was held against it is forgotten.
    WishRole {
        /// Its name.
        name: String,
        /// Whether it is.
        wish: Wish,
    },
    /// Turns maintenance mode on or off.
    SetMaintenance {
        /// The role, or `None` for the whole cluster.
        role: Option<String>,
        /// The new mode.
        enabled: bool,
    },
    /// Stops or starts one resource with its dependents.
    WishResource {
        /// The role.
        name: String,
        /// The resource.
        resource: String,
        /// Whether the resource should run.
        wish: Wish,
    },
    /// Stops or starts all roles in dependency order. Each role keeps its own [`Wish`].
    WishCluster {
        /// Whether roles should run.
        wish: Wish,
    },
    /// Moves a role.
    Move {
        /// Its name.
        name: String,
        /// To this node, or to the best other one.
        to: Option<NodeId>,
        /// It is a virtual machine whose guest may change over before all its memory has, in this move alone.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        post_copy: bool,
    },
    /// Ends a virtual machine in a way that somebody has chosen.
    End {
        /// The role.
        name: String,
        /// The placement.
        epoch: Epoch,
        /// The way.
        ending: Ending,
        /// What comes then.
        next: Next,
    },
    /// Somebody vouches that nothing of a role runs on any node that may still have some of it.
    Absolve {
        /// Its name.
        name: String,
    },
    /// Makes a resource fail, to see what happens.
    Test {
        /// The role.
        name: String,
        /// Its placement.
        epoch: Epoch,
        /// The resource.
        resource: String,
    },

    /// A node says what it is.
    Hello {
        /// Which.
        node: NodeId,
        /// What it is.
        hello: Hello,
    },
    /// A node reports which of its uplinks do not work.
    Links {
        /// The node.
        node: NodeId,
        /// All its faults; none when every uplink works.
        faults: LinkFaults,
    },
    /// A node reports the roles whose disks are still in use on it, although they have left.
    Leftovers {
        /// The node.
        node: NodeId,
        /// All such roles, each with what uses its disk.
        roles: BTreeMap<String, String>,
    },
    /// A node says how its resources stand.
    Report {
        /// Which.
        node: NodeId,
        /// Those that changed. Some of placements that have ended are passed over.
        reports: Vec<Report>,
    },
    /// A virtual machine was shut down by its guest: it stays off.
    Off {
        /// The role.
        name: String,
        /// The placement.
        epoch: Epoch,
    },
    /// Nothing of a placement that was to stop is left on its node.
    Ended {
        /// The role.
        name: String,
        /// The placement.
        epoch: Epoch,
    },
    /// A node that was lost has ended what it still had of these roles; or all memory has followed their machines from there.
    Clean {
        /// Which.
        node: NodeId,
        /// Its count of turns: it has not been lost again since.
        turn: u64,
        /// The roles.
        roles: Vec<String>,
    },

    /// The leader hears a node that was down.
    Join {
        /// Which.
        node: NodeId,
        /// Its count of turns.
        turn: u64,
        /// Its boot.
        boot: Boot,
    },
    /// The leader does not hear a node any more, or another boot of it.
    Lose {
        /// Which.
        node: NodeId,
        /// Its count of turns.
        turn: u64,
        /// The boot that is heard now, where there is one.
        boot: Option<Boot>,
    },
    /// The end of a node's quarantine.
    Release {
        /// Which.
        node: NodeId,
        /// Its count of turns.
        turn: u64,
    },
    /// Gives a role that is nowhere to a node, under the next epoch.
    Place {
        /// The role.
        name: String,
        /// Who gets it.
        node: NodeId,
        /// What lost nodes may still hold.
        wait: Wait,
    },
    /// Ends a placement.
    Stop {
        /// The role.
        name: String,
        /// The placement.
        epoch: Epoch,
        /// Why.
        cause: Cause,
    },
    /// Nobody can have a role, or take it from a node that is drained. Told once, until that changes.
    Homeless {
        /// Its name.
        name: String,
    },
    /// A role that failed too often is not placed any more until somebody starts it.
    GiveUp {
        /// The role.
        name: String,
        /// Why.
        why: String,
    },
    /// Has a virtual machine move to another node while it runs, under the next epoch.
    Depart {
        /// The role.
        name: String,
        /// The placement that it has.
        epoch: Epoch,
        /// Who gets ready for it.
        to: NodeId,
    },
    /// A node is ready for a virtual machine.
    Land {
        /// The role.
        name: String,
        /// The placement that it will have there.
        epoch: Epoch,
        /// Where it is waited for.
        landing: Landing,
    },
    /// A virtual machine stands still, and all but its last state is on the other node: that one has it from now on.
    HandOver {
        /// The role.
        name: String,
        /// The placement that it gets.
        epoch: Epoch,
        /// Somebody has paused it: it stands still there, too, until it is resumed.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        paused: bool,
    },
    /// A virtual machine does not move: it runs on where it is.
    Stay {
        /// The role.
        name: String,
        /// The placement that it would have got.
        epoch: Epoch,
        /// Why.
        why: String,
    },
    /// Nobody wants a virtual machine elsewhere any more: it has not begun to move.
    Recall {
        /// The role.
        name: String,
        /// Where somebody wanted it.
        to: NodeId,
        /// Why it stays.
        why: String,
    },
    /// All of a virtual machine has gone to the node that has it now: its guest may run there.
    Gone {
        /// The role.
        name: String,
        /// The placement that it has.
        epoch: Epoch,
    },
    /// A virtual machine has not arrived: it goes on where it came from, unless it has run since.
    TakeBack {
        /// The role.
        name: String,
        /// The placement that it has.
        epoch: Epoch,
        /// Why.
        why: String,
    },
    /// A virtual machine has moved.
    Arrived {
        /// How it went.
        journey: Journey,
    },
    /// Somebody has paused a virtual machine where it runs, or has it go on.
    Pause {
        /// The role.
        name: String,
        /// The placement that it has.
        epoch: Epoch,
        /// Whether it stands still now.
        paused: bool,
    },
    /// Tells people something.
    Note {
        /// What.
        note: Note,
    },
}

impl Command {
    /// Applies all of `commands` or none.
    pub fn each(commands: impl IntoIterator<Item = Self>) -> Self {
        let commands = commands.into_iter().collect();
        Self::Each { commands }
    }

    fn needs_sites_level(&self) -> bool {
        use crate::devices::{Edit, Step};
        match self {
            Self::AddRole { role, .. } | Self::SetRole { role, .. } => {
                role.pool_address().is_some()
                    || role
                        .machine()
                        .is_some_and(crate::machine::Machine::needs_sites_level)
            }
            Self::Device {
                step: Step::Begin(edit),
                ..
            } => match edit {
                Edit::AddDisk(number, bus, _) => bus.needs_sites_level(*number),
                Edit::SetDisc(number, _) => crate::machine::Bus::Optical.needs_sites_level(*number),
                Edit::AddNic(card) | Edit::SetNic(card) => card.needs_sites_level(),
                Edit::LimitDisk(..) | Edit::AddStateDisk(_) => true,
                _ => false,
            },
            _ => matches!(
                self,
                Self::Site { .. }
                    | Self::Storage { .. }
                    | Self::Vm { .. }
                    | Self::SetDiskWitness { .. }
                    | Self::RemoveDiskWitness { .. }
            ),
        }
    }

    /// The feature level that it needs: members of an earlier one cannot read it.
    pub(crate) fn level(&self) -> u32 {
        let is_later = match self {
            _ if self.needs_sites_level() => return crate::SITES,
            Self::AddRole { role, .. } | Self::SetRole { role, .. }
                if role
                    .machine()
                    .is_some_and(crate::machine::Machine::needs_pools_level) =>
            {
                return crate::POOLS;
            }
            Self::AddDisk { disk, .. } if disk.volume.is_some() => return crate::POOLS,

            Self::DeleteDisk { .. } | Self::Pool { .. } | Self::Device { .. } => {
                return crate::POOLS;
            }
            Self::AddRole { role, .. } | Self::SetRole { role, .. }
                if role
                    .machine()
                    .is_some_and(|machine| machine.hardware.is_some()) =>
            {
                return crate::OUTAGES;
            }
            Self::AddRole { role, .. } | Self::SetRole { role, .. }
                if role.machine().is_some_and(|machine| machine.local_time) =>
            {
                return crate::MOVES;
            }
            Self::AddRole { role, .. } | Self::SetRole { role, .. } => {
                role.machine().is_some() || !role.after.is_empty() || role.delay.is_some()
            }
            Self::AddNode { node } => node.capacity.is_some(),
            Self::AddDisk { disk, .. } if !disk.gateways.is_empty() => return crate::GATEWAYS,
            Self::AddDisk { disk, .. } => disk.guests.is_some(),
            Self::Hello { hello, .. } => hello.capacity.is_some(),
            Self::Move { post_copy, .. } if *post_copy => return crate::MOVES,
            Self::HandOver { paused, .. } if *paused => return crate::MOVES,
            Self::SetRecord { .. }
            | Self::SetDnsName { .. }
            | Self::SetMaintenance { .. }
            | Self::WishResource { .. }
            | Self::WishCluster { .. } => return crate::UNATTENDED,
            Self::SetDiskTimeout { .. } | Self::Links { .. } | Self::Leftovers { .. } => {
                return crate::OUTAGES;
            }
            Self::SetMoves { .. }
            | Self::Recall { .. }
            | Self::Off { .. }
            | Self::End { .. }
            | Self::Pause { .. } => return crate::MOVES,
            Self::Depart { .. }
            | Self::Land { .. }
            | Self::HandOver { .. }
            | Self::Stay { .. }
            | Self::Gone { .. }
            | Self::TakeBack { .. }
            | Self::Arrived { .. } => true,
            _ => false,
        };
        if is_later { crate::MACHINES } else { 1 }
    }

    /// Whether it adds definitions, which are nearly all of the database.
    pub(crate) const fn grows(&self) -> bool {
        matches!(
            self,
            Self::AddRole { .. }
                | Self::SetRole { .. }
                | Self::AddDisk { .. }
                | Self::SetSecret { .. }
                | Self::AddNode { .. }
                | Self::Storage {
                    change: crate::storage::StorageCommand::Set(..)
                }
                | Self::Site { .. }
                | Self::SetHelper { .. }
                | Self::SetDiskWitness { .. }
                | Self::Vm { .. }
                | Self::Device {
                    step: Step::Begin(_),
                    ..
                }
        )
    }

    /// Whether it changes what people have said that the cluster is, and not only how that stands.
    pub(crate) const fn defines(&self) -> bool {
        self.grows()
            || matches!(
                self,
                Self::Change { .. }
                    | Self::SetDiskTimeout { .. }
                    | Self::SetMoves { .. }
                    | Self::SetDnsName { .. }
                    | Self::Upgrade
                    | Self::RemoveNode { .. }
                    | Self::WishNode { .. }
                    | Self::RemoveHelper { .. }
                    | Self::RemoveDiskWitness { .. }
                    | Self::SetNetwork { .. }
                    | Self::RemoveSecret { .. }
                    | Self::RemoveDisk { .. }
                    | Self::Device {
                        step: Step::Commit | Step::Abort(_),
                        ..
                    }
                    | Self::DeleteDisk { .. }
                    | Self::Pool {
                        change: PoolCommand::Add(..)
                            | PoolCommand::Remove(_)
                            | PoolCommand::Grown(..)
                            | PoolCommand::MarkRollback { .. }
                    }
                    | Self::RemoveRole { .. }
                    | Self::WishRole { .. }
                    | Self::SetMaintenance { .. }
                    | Self::WishResource { .. }
                    | Self::WishCluster { .. }
            )
    }
}

/// What came of a command.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", tag = "answer")]
pub enum Answer {
    /// It is done.
    Done,
    /// The number of a node that was added.
    Node {
        /// It.
        node: NodeId,
    },
    /// Nothing was changed.
    Refused {
        /// Why.
        refusal: Refusal,
    },
}

/// Voters by node and the witness, as the database has them.
pub type Voters = BTreeMap<VoterId, Option<NodeId>>;
