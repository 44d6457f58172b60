//! The database: what the cluster agrees on, and how commands change it.

mod admin;
mod definitions;
mod devices;
mod endings;
mod inventory;
mod maintenance;
mod moves;
mod nodes;
mod pools;
mod records;
mod restore;
mod roles;
mod shutdown;
mod site;
mod storage;
mod witness;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use consensus_types::{StateMachine, VoterId};
use serde::{Deserialize, Serialize};

pub use self::records::Record;
use crate::command::{Answer, Command, Envelope, Founding, Refusal, VERSION, Voters};
use crate::events::{Code, Event, Note, entry};
use crate::guest::{Ending, Journey};
use crate::inventory::Labels;
use crate::model::{
    Disk, DiskWitness, Epoch, Helper, Kind, Life, Millis, Moving, Network, Node, NodeId, NodeWish,
    Order, Placement, Reached, Resource, Role, Settings, Threshold,
};
use crate::pool::{Intent, Pool};
use crate::uplinks::LinkFaults;
use crate::{check, limits};

/// The role that carries the cluster's own addresses. It is there as long as the cluster has some.
pub const CORE: &str = "cluster";

/// The version of the images that [`State`] makes of itself.
const IMAGE: u32 = 1;

type Outcome = Result<Answer, Refusal>;

/// Everything that the cluster agrees on.
///
/// It is changed by commands alone, in one order on all members, and reads no clock: times in it are
/// those that commands brought.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct State {
    /// What the cluster is as a whole; its name is empty before it is founded.
    pub settings: Settings,
    /// Its nodes.
    pub nodes: BTreeMap<NodeId, Node>,
    /// The last number that a node was given.
    pub last_node: NodeId,
    /// Witness and SANs, by name.
    pub helpers: BTreeMap<String, Helper>,
    /// The witness, if it is a LUN instead of a helper.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_witness: Option<DiskWitness>,
    /// Present if the cluster is a site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<crate::site::Site>,
    /// The site's replicated storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<crate::storage::Storage>,
    /// Certificates of voters that were put out, oldest first.
    #[serde(default)]
    pub barred: VecDeque<String>,
    /// Networks that nodes share.
    pub networks: Vec<Network>,
    /// Cluster disks, by name.
    pub disks: BTreeMap<String, Disk>,
    /// Pools, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pools: BTreeMap<String, Pool>,
    /// Unfinished operations on pool disks, by ID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub intents: BTreeMap<String, Intent>,
    /// Secrets, sealed to the nodes, by name.
    pub secrets: BTreeMap<String, String>,
    /// Records that the nodes' management services share, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub records: BTreeMap<String, Record>,
    /// Roles, by name.
    pub roles: BTreeMap<String, Standing>,
    /// The whole cluster is in maintenance mode; see [`Self::in_maintenance`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub maintenance: bool,
    /// An administrator has stopped the cluster; see [`Self::is_stopped`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stopped: bool,
    /// The last epoch that was given.
    pub epoch: Epoch,
    /// The epoch at which the cluster was last restored from a backup. It is part of the nodes' initiator names, so
    /// that a SAN can tell a node from a surviving old node of the same name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_at: Option<Epoch>,
    /// How often people have changed what stands above, or what roles are.
    #[serde(default)]
    pub changes: u64,
    /// People were told that the witness does not answer, and not yet that it does again.
    #[serde(default)]
    pub witness_lost: bool,
    /// What people were told last of disks whose paths do not all answer.
    #[serde(default)]
    pub lost_paths: BTreeMap<String, Note>,
    /// People were told that the loss of one node would leave virtual machines without a place, and not yet that it is so no
    /// more.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub short_of_room: bool,
    /// The nodes with uplinks that do not work.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub link_faults: BTreeMap<NodeId, LinkFaults>,
    /// For each node, the roles that it cannot take because their disks are still in use on it, and by what.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub leftovers: BTreeMap<NodeId, BTreeMap<String, String>>,
    /// What happened, oldest first.
    pub events: VecDeque<Event>,
    /// Moves of virtual machines, oldest first.
    #[serde(default, skip_serializing_if = "VecDeque::is_empty")]
    pub journeys: VecDeque<Journey>,
}

/// A role, and how it stands.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Standing {
    /// What it is.
    pub role: Role,
    /// What it is made of from its machine's next start on, where that has been changed while it runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<BTreeMap<String, Resource>>,
    /// The current or last device change of its running VM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device_change: Option<Box<crate::devices::DeviceChange>>,
    /// Where it is.
    pub at: Option<Placement>,
    /// Nodes that were lost with it, and may still have some of it.
    #[serde(default)]
    pub left: BTreeSet<NodeId>,
    /// Where somebody wants it.
    #[serde(default)]
    pub target: Option<NodeId>,
    /// On its way there its guest may change over before all its memory has.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub post_copy: bool,
    /// Where it failed last.
    #[serde(default)]
    pub avoid: Option<NodeId>,
    /// When it failed on a node.
    #[serde(default)]
    pub failures: VecDeque<Millis>,
    /// How often in a row it did not get its disks, and when last.
    #[serde(default)]
    pub misses: (u32, Millis),
    /// Nobody can have it, or take it from a node that is drained; people were told.
    #[serde(default)]
    pub homeless: bool,
    /// Why it is not placed any more.
    #[serde(default)]
    pub given_up: Option<String>,
    /// It is a virtual machine that moves while it runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moving: Option<Moving>,
    /// When it could not, last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stayed: Option<Millis>,
    /// How often in a row.
    #[serde(default, skip_serializing_if = "is_none")]
    pub stays: u32,
    /// The change since which its machine keeps its memory on the disk that it names. What is there from before is worth nothing:
    /// the machine may have run since.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub memory_since: u64,
    /// The node from which memory still follows its machine, whose guest has changed over before all of that had (post-copy):
    /// until the node says that nothing is left there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follows_from: Option<NodeId>,
    /// How its machine is ended where it is, as somebody has said.
    #[serde(default, skip_serializing_if = "Ending::is_usual")]
    pub ending: Ending,
    /// The node on which its machine's memory was kept, from which it has not gone on yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept: Option<NodeId>,
    /// When all of it first ran, since it was placed last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ran: Option<Millis>,
    /// The placement in which somebody has paused its machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<Epoch>,
    /// The role's own maintenance mode; see [`State::in_maintenance`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub maintenance: bool,
    /// The role went down in maintenance mode. It gets no owner until the mode ends or an administrator starts it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub suspended: bool,
    /// Resources that an administrator has stopped; see [`Self::stopped_resources`].
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub stopped: BTreeSet<String>,
    /// The notes and tags of its VM.
    #[serde(default, skip_serializing_if = "Labels::is_empty")]
    pub labels: Labels,
    /// The VM only tests a backup. The leader deletes it with its disks once the intent with this ID is no longer open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub temporary: Option<String>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde wants it so")]
const fn is_none(count: &u32) -> bool {
    *count == 0
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde wants it so")]
const fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Standing {
    /// Whether it is too early to try once more whether it gets its disks: each node may try at once, then there
    /// are pauses that grow.
    #[must_use]
    pub fn waits_for_disks(&self, now: Millis) -> bool {
        let (misses, last) = self.misses;
        let Some(more) = misses.checked_sub(limits::DISK_TRIES) else {
            return false;
        };
        let pause = limits::DISK_PAUSE_MAX.min(1000 << more.min(10));
        // A clock that was set back makes nobody wait.
        now.checked_sub(last).is_some_and(|since| since < pause)
    }

    /// Whether it is a virtual machine with its disks and nothing else: such a role moves while it runs.
    #[must_use]
    pub fn is_machine(&self) -> bool {
        let kinds = || self.role.resources.values().map(|resource| &resource.kind);
        kinds().any(|kind| matches!(kind, Kind::Machine { .. }))
            && kinds().all(|kind| matches!(kind, Kind::Machine { .. } | Kind::Disk { .. }))
    }

    /// Whether it is a machine that has been given to its node, and has not been seen to run there.
    #[must_use]
    pub fn arrives(&self) -> bool {
        let Some(at) = self.at.as_ref().filter(|at| at.from.is_some()) else {
            return false;
        };
        let mut machines = self.role.resources.iter();
        let machine = machines.find(|(_, one)| matches!(one.kind, Kind::Machine { .. }));
        machine.is_some_and(|(name, _)| at.reached.get(name) != Some(&Reached::Running))
    }

    /// Whether all resources run, except those that an administrator has stopped.
    #[must_use]
    pub fn runs(&self) -> bool {
        let Some(at) = &self.at else { return false };
        let mut names = self.role.resources.keys();
        let stopped = self.stopped_resources();
        names.all(|name| stopped.contains(name) || at.reached.get(name) == Some(&Reached::Running))
    }

    /// Whether it is a virtual machine that somebody has paused, as far as people were told.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        let at = self.at.as_ref().map(|at| at.epoch);
        at.is_some() && at == self.paused
    }

    /// Where somebody has asked it to move to, as long as it has not begun to. It may be on its way to another node.
    #[must_use]
    pub fn asked_to(&self) -> Option<NodeId> {
        let at = self.at.as_ref().filter(|at| at.order == Order::Run)?;
        let goes = self.moving.as_ref().map(|moving| moving.to);
        let target = self.target.filter(|target| *target != at.node);
        target.filter(|target| goes != Some(*target))
    }

    /// The node that has its machine, or a part of it, beside the one that it runs on or comes to.
    pub(crate) fn comes_from(&self) -> Option<NodeId> {
        let from = self.at.as_ref().and_then(|at| at.from);
        from.map(|from| from.node).or(self.follows_from)
    }

    /// Nothing of it is left on a node that it has left or was lost with.
    pub(crate) fn comes_clean(&mut self, node: NodeId) {
        self.left.remove(&node);
        self.follows_from.take_if(|from| *from == node);
    }

    /// Nobody wants it elsewhere any more.
    pub(crate) fn forget_target(&mut self) {
        self.target = None;
        self.post_copy = false;
    }

    /// For how many milliseconds a machine still stays that could not move, before that is tried again: it may be too busy to
    /// be copied for a long time.
    #[must_use]
    pub fn rests(&self, now: Millis) -> Option<Millis> {
        // A clock that was set back makes nobody wait.
        let since = now.checked_sub(self.stayed?)?;
        let pause = limits::STAY_PAUSE << self.stays.saturating_sub(1).min(limits::STAY_DOUBLES);
        pause.checked_sub(since).filter(|left| *left > 0)
    }

    /// How often it failed within a period.
    #[must_use]
    pub fn failures_within(&self, now: Millis, threshold: Threshold) -> usize {
        let since = now.saturating_sub(u64::from(threshold.seconds) * 1000);
        self.failures.iter().filter(|at| **at >= since).count()
    }
}

impl State {
    /// Carries a command out, or refuses it and changes nothing.
    ///
    /// # Errors
    /// [`Refusal`]
    pub fn apply(&mut self, at: Millis, command: &Command) -> Outcome {
        if !command.grows() {
            return self.change_by(at, command);
        }
        let before = self.clone();
        let answer = self.change_by(at, command)?;
        if self.snapshot().len() > limits::STATE_BYTES_MAX {
            let name = self.settings.name.clone();
            *self = before;
            return Err(check::senseless(
                &name,
                "the cluster database is full: delete unused roles, disks or keys",
            ));
        }
        Ok(answer)
    }

    fn change_by(&mut self, at: Millis, command: &Command) -> Outcome {
        let answer = self.carry_out(at, command)?;
        if command.defines() {
            self.changes += 1;
        }
        Ok(answer)
    }

    fn carry_out(&mut self, at: Millis, command: &Command) -> Outcome {
        if let Command::Found { founding } = command {
            return self.found(at, founding);
        }
        if self.settings.name.is_empty() {
            return Err(Refusal::Unknown {
                what: "cluster".to_owned(),
                name: "database".to_owned(),
            });
        }
        // Whoever could not read it would have another state from here on.
        if command.level() > self.settings.feature_level {
            let why = "this feature requires a higher feature level: upgrade all members to this release, then run `sanctum \
             cluster upgrade`";
            return Err(check::senseless(&self.settings.name, why));
        }
        self.check_maintenance(command)?;
        self.check_unlocked(command)?;
        self.check_not_temporary(command)?;
        self.check_no_device_change(command)?;
        self.dispatch(at, command)
    }

    fn dispatch(&mut self, at: Millis, command: &Command) -> Outcome {
        match command {
            Command::Each { commands } => self.each(at, commands),
            Command::Given { changes, .. } if *changes != self.changes => Err(Refusal::Changed),
            Command::Given { command, .. } => self.apply(at, command),
            Command::Found { .. } => Ok(Answer::Done),
            Command::Hello { .. }
            | Command::Links { .. }
            | Command::Leftovers { .. }
            | Command::Join { .. }
            | Command::Lose { .. }
            | Command::Release { .. }
            | Command::Clean { .. }
            | Command::AddNode { .. }
            | Command::Reform { .. }
            | Command::RemoveNode { .. }
            | Command::WishNode { .. } => self.change_nodes(at, command),
            Command::AddRole { .. }
            | Command::SetRole { .. }
            | Command::RemoveRole { .. }
            | Command::WishRole { .. }
            | Command::Move { .. }
            | Command::Absolve { .. }
            | Command::Test { .. }
            | Command::Device { .. }
            | Command::Vm { .. }
            | Command::Report { .. }
            | Command::End { .. }
            | Command::Off { .. }
            | Command::Ended { .. }
            | Command::Place { .. }
            | Command::Stop { .. }
            | Command::Homeless { .. }
            | Command::GiveUp { .. }
            | Command::Pause { .. } => self.change_roles(at, command),
            Command::Depart { .. }
            | Command::Land { .. }
            | Command::HandOver { .. }
            | Command::Stay { .. }
            | Command::Recall { .. }
            | Command::Gone { .. }
            | Command::TakeBack { .. }
            | Command::Arrived { .. } => self.change_moves(at, command),
            Command::Change { .. }
            | Command::SetDiskTimeout { .. }
            | Command::SetMoves { .. }
            | Command::SetDnsName { .. }
            | Command::Upgrade
            | Command::SetHelper { .. }
            | Command::RemoveHelper { .. }
            | Command::SetDiskWitness { .. }
            | Command::RemoveDiskWitness { .. }
            | Command::SetNetwork { .. }
            | Command::SetRecord { .. }
            | Command::SetSecret { .. }
            | Command::RemoveSecret { .. }
            | Command::AddDisk { .. }
            | Command::DeleteDisk { .. }
            | Command::Pool { .. }
            | Command::Site { .. }
            | Command::Storage { .. }
            | Command::RemoveDisk { .. } => self.change_rest(at, command),
            Command::SetMaintenance { .. }
            | Command::WishResource { .. }
            | Command::WishCluster { .. } => self.change_maintenance(at, command),
            Command::Note { note } => {
                self.tell(at, note.clone());
                Ok(Answer::Done)
            }
        }
    }

    fn each(&mut self, at: Millis, commands: &[Command]) -> Outcome {
        if commands.len() > limits::EACH_MAX {
            return Err(Refusal::TooMany {
                what: "commands in one request".to_owned(),
                max: limits::EACH_MAX,
            });
        }
        let mut next = self.clone();
        let mut last = Answer::Done;
        for command in commands {
            if matches!(command, Command::Each { .. }) {
                return Err(Refusal::Form);
            }
            last = next.apply(at, command)?;
        }
        *self = next;
        Ok(last)
    }

    fn found(&mut self, at: Millis, founding: &Founding) -> Outcome {
        if !self.settings.name.is_empty() {
            return Err(Refusal::Exists {
                what: "cluster".to_owned(),
                name: self.settings.name.clone(),
            });
        }
        check::name(&founding.settings.name)?;
        let mut next = Self {
            settings: founding.settings.clone(),
            networks: founding.networks.clone(),
            ..Self::default()
        };
        next.networks.truncate(limits::NETWORKS_MAX);
        next.settings.feature_level = founding.node.feature_level;
        next.add_node(at, &founding.node)?;
        let addresses = next.settings.addresses.clone();
        next.carry(&addresses)?;
        next.note(at, Code::Founded, &founding.settings.name, "");
        *self = next;
        Ok(Answer::Done)
    }

    /// Keeps an event; the oldest one makes room.
    fn note(&mut self, at: Millis, code: Code, about: &str, detail: &str) {
        self.tell(at, Note::new(code, about, detail));
    }

    fn tell(&mut self, at: Millis, mut note: Note) {
        cut(&mut note.about);
        cut(&mut note.detail);
        match entry(note.number).map(|entry| entry.code) {
            Some(Code::WitnessLost) => self.witness_lost = true,
            Some(Code::WitnessBack) => self.witness_lost = false,
            Some(Code::RoomShort) => self.short_of_room = true,
            Some(Code::RoomBack) => self.short_of_room = false,
            Some(Code::MemoryNotKept) => self.lose_memory(&note.about),
            Some(Code::PathLost | Code::DiskWaits) if self.disks.contains_key(&note.about) => {
                self.lost_paths.insert(note.about.clone(), note.clone());
            }
            Some(Code::PathsBack) => drop(self.lost_paths.remove(&note.about)),
            _ => {}
        }
        let id = self.events.back().map_or(1, |last| last.id + 1);
        if self.events.len() >= limits::EVENTS_MAX {
            self.events.pop_front();
        }
        self.events.push_back(Event {
            id,
            at,
            number: note.number,
            about: note.about,
            detail: note.detail,
        });
    }

    /// The name of a node, for people.
    #[must_use]
    pub fn node_name(&self, node: NodeId) -> String {
        let known = self.nodes.get(&node);
        known.map_or_else(|| format!("node {node}"), |node| node.name.clone())
    }

    /// The node with a name.
    #[must_use]
    pub fn node_named(&self, name: &str) -> Option<NodeId> {
        let mut nodes = self.nodes.iter();
        nodes.find(|(_, node)| node.name == name).map(|(id, _)| *id)
    }

    /// Whose voters there are: nodes, and the witness.
    #[must_use]
    pub fn voters(&self) -> Voters {
        let nodes = self.nodes.iter().map(|(id, node)| (node.voter, Some(*id)));
        let witness = self.any_witness().map(|(_, voter)| (voter, None));
        nodes.chain(witness).collect()
    }

    /// The helper that votes.
    #[must_use]
    pub fn witness(&self) -> Option<(&String, &Helper)> {
        self.helpers
            .iter()
            .find(|(_, helper)| helper.voter.is_some())
    }

    /// Whether a node may be given roles. One in quarantine gets those that no other node can have.
    #[must_use]
    pub fn takes_roles(&self, node: NodeId) -> bool {
        let node = self.nodes.get(&node);
        node.is_some_and(|node| node.life != Life::Down && node.wish == NodeWish::Active)
    }

    /// Whether a node may be given a role that somebody has asked it to have: also where it is paused.
    pub(crate) fn takes_if_asked(&self, node: NodeId) -> bool {
        let node = self.nodes.get(&node);
        node.is_some_and(|node| node.life != Life::Down && node.wish != NodeWish::Drained)
    }

    /// Whether a node was lost too often of late.
    #[must_use]
    pub fn is_quarantined(&self, node: NodeId) -> bool {
        let node = self.nodes.get(&node);
        node.is_some_and(|node| matches!(node.life, Life::Quarantined { .. }))
    }

    /// What failed last of a role, as far as it is remembered.
    #[must_use]
    pub fn last_failure(&self, role: &str) -> Option<&str> {
        let mut events = self.events.iter().rev();
        let last = events.find(|event| event.about == role && event.is_failure());
        last.map(|event| event.detail.as_str())
    }

    /// Whether the host with this identity is a node.
    #[must_use]
    pub fn is_node(&self, host: &str) -> bool {
        self.nodes.values().any(|node| node.host == host)
    }

    /// Whether the host with this identity may have a voter: a SAN that only serves disks has none, and
    /// no say in what the nodes do.
    #[must_use]
    pub fn may_vote(&self, host: &str) -> bool {
        let mut helpers = self.helpers.values();
        self.is_node(host) || helpers.any(|helper| helper.host == host && helper.voter.is_some())
    }

    /// Whether a host that has shown the certificate of a voter may speak as `voter`. One that is not known here
    /// may have come after what this member has heard of.
    #[must_use]
    pub fn hears(&self, host: &str, voter: Option<VoterId>) -> bool {
        if matches!(&self.disk_witness, Some(witness) if Some(witness.voter) == voter) {
            return self.is_node(host);
        }
        let nodes = self
            .nodes
            .values()
            .map(|node| (Some(node.voter), &node.host));
        let helpers = self.helpers.values().map(|one| (one.voter, &one.host));
        let mut known = nodes
            .chain(helpers)
            .filter(|(id, _)| id.is_some() && *id == voter);
        let of_another = known.any(|(_, owner)| owner != host);
        !of_another
    }

    /// Whether a certificate is that of a voter which was put out.
    #[must_use]
    pub fn is_barred(&self, certificate: &str) -> bool {
        self.barred.iter().any(|one| one == certificate)
    }

    /// Whether a host that comes as `name` is not the one which the cluster knows and needs by that name.
    #[must_use]
    pub fn is_taken(&self, name: &str, host: &str) -> bool {
        let mut nodes = self.nodes.values();
        let helper = self.helpers.get(name).filter(|helper| helper.host != host);

        nodes.any(|node| node.name == name && node.host != host && !node.is_vacant())
            || helper.is_some_and(|one| one.voter.is_some() || self.uses_san(name))
    }

    /// Who shows one of these certificates has no vote any more.
    fn bar(&mut self, certificates: &[String]) {
        for one in certificates.iter().filter(|one| !one.is_empty()) {
            if self.barred.len() >= limits::BARRED_MAX {
                self.barred.pop_front();
            }
            self.barred.push_back(one.clone());
        }
    }

    /// The member with a voter.
    #[must_use]
    pub fn voter_name(&self, voter: VoterId) -> Option<&str> {
        let node = self.nodes.values().find(|node| node.voter == voter);
        let witness = self.any_witness().filter(|(_, own)| *own == voter);
        node.map(|node| node.name.as_str())
            .or_else(|| witness.map(|(name, _)| name))
    }
}

/// Cuts what is told of a failure to its bound.
pub(crate) fn cut(text: &mut String) {
    let end = text.floor_char_boundary(limits::WHY_BYTES_MAX);
    text.truncate(end);
}

pub(crate) fn unknown(what: &str, name: &(impl ToString + ?Sized)) -> Refusal {
    Refusal::Unknown {
        what: what.to_owned(),
        name: name.to_string(),
    }
}

impl StateMachine for State {
    fn apply(&mut self, _index: u64, command: &[u8]) -> Vec<u8> {
        let envelope: Result<Envelope, _> = serde_json::from_slice(command);
        let outcome = match envelope {
            Ok(envelope) if envelope.version == VERSION => {
                Self::apply(self, envelope.at, &envelope.command)
            }
            _ => Err(Refusal::Form),
        };
        let answer = outcome.unwrap_or_else(|refusal| Answer::Refused { refusal });
        // Answers have a JSON form always, as commands do.
        serde_json::to_vec(&answer).unwrap_or_default()
    }

    fn version(&self) -> u32 {
        IMAGE
    }

    fn snapshot(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    fn restore(&mut self, version: u32, image: &[u8]) -> Result<(), String> {
        if version != IMAGE {
            return Err(format!(
                "the cluster database has version {version}, but this release supports version {IMAGE}"
            ));
        }
        *self = serde_json::from_slice(image).map_err(|error| error.to_string())?;
        Ok(())
    }
}
