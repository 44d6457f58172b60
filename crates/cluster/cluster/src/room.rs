//! Room for virtual machines: what nodes can give to them, which node can have one, and why others cannot.
//!
//! A machine counts with its memory and [`MACHINE_OVERHEAD`]. Nodes promise their memory once: it does not matter how much of it
//! machines use at the moment, so none of them has to go when they use all.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::check;
use crate::command::Refusal;
use crate::events::{Code, Note};
use crate::limits::MACHINE_OVERHEAD;
use crate::machine::{Firmware, HARDWARE, Machine, latest_hardware};
use crate::model::{
    Kind, Life, Millis, NetworkRole, Node, NodeId, Order, Placement, Reached, Role,
};
use crate::state::{Standing, State};
use crate::uplinks::Uplink;

mod extras;
mod places;

pub use extras::Extra;
pub use places::meet;

/// What a node can give to virtual machines. Nothing in it changes because they run.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Capacity {
    /// Memory that is for them, in MiB: the node keeps some for itself.
    pub memory: u32,
    /// Processors.
    pub processors: u16,
    /// Who made these, as they say themselves.
    pub maker: String,
    /// Bridges that their cards can be plugged into.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub bridges: BTreeSet<String>,
    /// Networks that these bridges are in, as far as the node has an address there.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub subnets: BTreeMap<String, BTreeSet<IpNet>>,
    /// Machines cannot start with UEFI there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub without_uefi: bool,
    /// Optional hardware that VMs can have there.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub extras: BTreeSet<Extra>,
    /// What runs machines, where it is installed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub qemu: Option<Qemu>,
}

impl Capacity {
    /// What members of a feature level can read of it.
    #[must_use]
    pub fn for_level(mut self, level: u32) -> Self {
        if level < crate::POOLS {
            self.extras.clear();
        }
        if level < crate::MOVES {
            self.subnets.clear();
            self.without_uefi = false;
            if let Some(qemu) = &mut self.qemu {
                qemu.lacks.clear();
                qemu.without_logins = false;
            }
        }
        self
    }
}

/// QEMU on a node.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Qemu {
    /// Its release.
    pub release: String,
    /// The processor itself runs guests (KVM); else QEMU does, some ten times slower.
    pub accelerated: bool,
    /// The kinds of machines that it knows, with their versions.
    pub kinds: BTreeSet<String>,
    /// Models of processors that a guest can have whole on this node, and go on with on others that have them. With each, its
    /// rank as a default.
    pub models: BTreeMap<String, u16>,
    /// Features of processors that no guest can have on this node, and `MODEL:FEATURES` for each model that lacks only a few.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub lacks: BTreeSet<String>,
    /// It cannot log in to SANs itself, as it does for disks on which guests keep reservations.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub without_logins: bool,
}

/// CPU features that a guest needs against speculative execution attacks. QEMU's named models lack most of them.
pub const MITIGATIONS: [&str; 7] = [
    "md-clear",
    "spec-ctrl",
    "ssbd",
    "stibp",
    "ibpb",
    "amd-ssbd",
    "virt-ssbd",
];

/// Whether machines may be plugged into a bridge of this name. Those of container engines, which come and go, are theirs.
#[must_use]
pub fn is_for_machines(bridge: &str) -> bool {
    let number = bridge.strip_prefix("br-");
    !number.is_some_and(|number| {
        number.len() == 12 && number.bytes().all(|digit| digit.is_ascii_hexdigit())
    })
}

/// Why a node cannot have a role.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Obstacle {
    /// It is down.
    #[error("the node is down")]
    Down,
    /// It is paused or drained.
    #[error("the node is paused or drained (run `sanctum cluster node resume`)")]
    Paused,
    /// People have said so.
    #[error("the node is not a possible owner of the role")]
    Impossible,
    /// It has just come.
    #[error("the node has not reported its VM capacity yet")]
    Unknown,
    /// Nothing there runs machines.
    #[error("QEMU is not installed (run `apt-get install qemu-system-x86`)")]
    Qemu,
    /// Its QEMU is too old, or much too new.
    #[error("QEMU {release} does not support machine type {kind}")]
    Kind {
        /// Its release.
        release: String,
        /// The machine's kind.
        kind: String,
    },
    /// Its processor lacks something.
    #[error("the CPU does not support CPU model {0}")]
    Model(String),
    /// The CPU lacks a few features of a model, as after a kernel or microcode update.
    #[error(
        "the CPU does not support CPU model {0}: it lacks {1} (choose a model such as {2} with `sanctum vm edit`)"
    )]
    ModelFeatures(String, String, String),
    /// Its processor lacks something that the machine is to have besides.
    #[error("the CPU lacks features that the VM requires: {0}")]
    Features(String),
    /// Nothing is there to start it with.
    #[error("UEFI firmware is not installed (run `apt-get install ovmf`)")]
    Firmware,
    /// The node cannot provide optional hardware of the VM.
    #[error("{}", .0.missing())]
    Extra(Extra),
    /// Its disks with reservations would be out of reach.
    #[error(
        "QEMU lacks the iSCSI driver that guest reservations require (run `apt-get install qemu-block-extra`)"
    )]
    Initiator,
    /// It would be cut off.
    #[error("bridge {0} does not exist")]
    Bridge(String),
    /// The role was there before, and something still holds its disk.
    #[error("the role's disk is still in use on the node: {0}")]
    Leftover(String),
    /// Clients would not reach it.
    #[error("no link on {0}")]
    Link(Uplink),
    /// The same: nobody would reach it under its addresses.
    #[error("bridge {bridge} is in network {there} instead of {here}")]
    Subnet {
        /// The bridge.
        bridge: String,
        /// What it is in there.
        there: String,
        /// What it is in where the machine runs, or did.
        here: String,
    },
    /// Others have it.
    #[error("not enough memory: {} free, {} required", amount(*free), amount(*needed))]
    Memory {
        /// What is left for machines, in MiB.
        free: u64,
        /// What this one takes.
        needed: u64,
    },
    /// A guest that runs would not go on there.
    #[error(
        "live migration from CPU vendor {here} to {there} is not possible (use `sanctum vm migrate --shutdown`)"
    )]
    Maker {
        /// Who made its own.
        there: String,
        /// Who made that on which the machine runs.
        here: String,
    },
    /// The same.
    #[error(
        "live migration is not possible because only one of the two nodes has KVM (use `sanctum vm migrate --shutdown`)"
    )]
    Acceleration,
    /// What was kept of its memory is of no use there.
    #[error(
        "the VM's saved state requires the same CPU vendor and KVM support (use `sanctum vm migrate --shutdown`, \
         or remove `state-disk` to discard the state)"
    )]
    Misfit,
    /// People have said over which network machines move.
    #[error("the node shares no migration network with the VM's owner")]
    Network,
}

/// Mebibytes as people say them.
fn amount(mebibytes: u64) -> String {
    match (mebibytes / 1024, mebibytes % 1024 * 10 / 1024) {
        (0, _) => format!("{mebibytes} MiB"),
        (whole, 0) => format!("{whole} GiB"),
        (whole, tenths) => format!("{whole}.{tenths} GiB"),
    }
}

/// What a machine takes of its node's memory, in MiB.
fn need(machine: &Machine) -> u64 {
    u64::from(machine.memory) + u64::from(MACHINE_OVERHEAD)
}

impl Role {
    /// Its virtual machine.
    #[must_use]
    pub fn machine(&self) -> Option<&Machine> {
        let mut kinds = self.resources.values().map(|resource| &resource.kind);
        kinds.find_map(|kind| match kind {
            Kind::Machine { machine } => Some(&**machine),
            _ => None,
        })
    }

    /// The VM of this role, to change it.
    pub fn machine_mut(&mut self) -> Option<&mut Machine> {
        let mut resources = self.resources.values_mut();
        resources.find_map(|resource| match &mut resource.kind {
            Kind::Machine { machine } => Some(&mut **machine),
            _ => None,
        })
    }

    /// Whether a node may have it, as far as people have said.
    pub(crate) fn is_possible(&self, node: NodeId) -> bool {
        self.possible.is_empty() || self.possible.contains(&node)
    }
}

/// The node whose networks a machine knows: the one that has it, from whose memory it goes on, or that was lost with it.
fn home(standing: &Standing) -> Option<NodeId> {
    let here = standing.at.as_ref().map(|at| at.node);
    let before = || standing.kept.or_else(|| standing.left.first().copied());
    here.or_else(before)
}

/// Memory that machines and Ceph take, by node, in MiB: those included that are on their way there.
#[derive(Clone, Debug, Default)]
pub(crate) struct Taken(BTreeMap<NodeId, u64>);

impl Taken {
    pub(crate) fn of(state: &State) -> Self {
        let mut taken = Self::default();
        if let Some(layout) = state.storage.as_ref().map(|it| &it.layout) {
            taken.0.extend(
                layout
                    .members()
                    .filter_map(|host| Some((state.node_named(&host.name)?, layout.memory(host)))),
            );
        }
        for standing in state.roles.values() {
            let here = standing.at.as_ref().map(|at| at.node);
            let there = standing.moving.as_ref().map(|moving| moving.to);
            // It may still go back there, or get memory from there.
            let from = standing.comes_from();
            for node in here.into_iter().chain(there).chain(from) {
                taken.add(node, &standing.role);
            }
            if let Some(next) = standing.goes_to().filter(|next| Some(*next) != here) {
                taken.add(next, &standing.afterwards());
            }
        }
        taken
    }

    /// The same with the machines that wait to move to a node, `but` one. Who asks for its move hears at once where no room is
    /// left for it, and not when its turn comes.
    pub(crate) fn with_wishes(state: &State, but: &str) -> Self {
        let mut taken = Self::of(state);
        for (name, standing) in &state.roles {
            if let Some(target) = standing.asked_to()
                && name != but
            {
                taken.add(target, &standing.role);
            }
        }
        taken
    }

    pub(crate) fn add(&mut self, node: NodeId, role: &Role) {
        if let Some(machine) = role.machine() {
            *self.0.entry(node).or_default() += need(machine);
        }
    }

    /// What a node has left.
    fn free(&self, id: NodeId, node: &Node) -> u64 {
        let memory = node.capacity.as_ref().map_or(0, |capacity| capacity.memory);
        let taken = self.0.get(&id).copied().unwrap_or_default();
        u64::from(memory).saturating_sub(taken)
    }
}

/// Why a node cannot run a machine that has so much memory to choose from.
fn unfit(machine: &Machine, node: &Node, free: u64) -> Option<Obstacle> {
    let Some(capacity) = &node.capacity else {
        return Some(Obstacle::Unknown);
    };
    let Some(qemu) = &capacity.qemu else {
        return Some(Obstacle::Qemu);
    };
    if !qemu.kinds.contains(&machine.kind) {
        let (release, kind) = (qemu.release.clone(), machine.kind.clone());
        return Some(Obstacle::Kind { release, kind });
    }
    if !qemu.models.contains_key(&machine.model) {
        let model = machine.model.clone();
        let missing = qemu
            .lacks
            .iter()
            .find_map(|entry| entry.strip_prefix(&model)?.strip_prefix(':'));
        return Some(match missing.zip(best_model([qemu])) {
            Some((missing, other)) => Obstacle::ModelFeatures(model, missing.to_owned(), other),
            None => Obstacle::Model(model),
        });
    }
    if let Some(obstacle) = lacking(machine, capacity, qemu) {
        return Some(obstacle);
    }
    let mut bridges = machine.cards.iter().map(|card| &card.bridge);
    if let Some(missing) = bridges.find(|bridge| !capacity.bridges.contains(*bridge)) {
        return Some(Obstacle::Bridge(missing.clone()));
    }
    let needed = need(machine);
    (free < needed).then_some(Obstacle::Memory { free, needed })
}

/// What a machine asks for that not every node has.
fn lacking(machine: &Machine, capacity: &Capacity, qemu: &Qemu) -> Option<Obstacle> {
    // QEMU takes several spellings: `sse4.1`, `sse4-1` and `sse4_1`.
    let spelled = |feature: &str| feature.replace(['.', '_'], "-");
    let lacks = |feature: &&str| {
        let feature = spelled(feature);
        qemu.lacks.iter().any(|lacks| spelled(lacks) == feature)
    };
    let asked = machine.features.iter().filter(|(_, on)| **on);
    let missing: Vec<&str> = asked.map(|(name, _)| name.as_str()).filter(lacks).collect();
    if !missing.is_empty() {
        return Some(Obstacle::Features(missing.join(", ")));
    }
    if machine.firmware == Firmware::Uefi && capacity.without_uefi {
        return Some(Obstacle::Firmware);
    }
    if let Some(extra) = Extra::of(machine).find(|extra| !capacity.extras.contains(extra)) {
        return Some(Obstacle::Extra(extra));
    }
    let logs_in = machine.drives.iter().any(|drive| drive.reservations);
    (logs_in && qemu.without_logins).then_some(Obstacle::Initiator)
}

/// A model and a kind that a definition leaves to the cluster: the best ones that all nodes know which may have the machine.
pub const BASELINE: &str = "baseline";

/// The best processor model that all of these have.
#[must_use]
pub fn best_model<'a>(all: impl IntoIterator<Item = &'a Qemu>) -> Option<String> {
    let mut all = all.into_iter();
    let mut common = all.next()?.models.clone();
    for qemu in all {
        common.retain(|model, features| {
            // Releases count differently.
            let there = qemu.models.get(model).copied();
            *features = there.unwrap_or_default().min(*features);
            there.is_some()
        });
    }
    // Of a name and the same with its version, the latter.
    let best = common
        .into_iter()
        .max_by_key(|(model, features)| (*features, model.clone()));
    best.map(|(model, _)| model)
}

/// The newest kind of machine that all of these know.
#[must_use]
pub fn newest_kind<'a>(all: impl IntoIterator<Item = &'a Qemu>) -> Option<String> {
    let mut all = all.into_iter();
    let first = all.next()?;
    let others: Vec<&Qemu> = all.collect();
    let version = |kind: &String| -> Option<Vec<u32>> {
        let version = kind.strip_prefix("pc-q35-")?.split('.');
        version.map(|part| part.parse().ok()).collect()
    };
    let common = first
        .kinds
        .iter()
        .filter(|kind| others.iter().all(|qemu| qemu.kinds.contains(*kind)));
    let newest = common.filter_map(|kind| Some((version(kind)?, kind))).max();
    newest.map(|(_, kind)| kind.clone())
}

impl State {
    /// Why a node cannot have a role's virtual machine; nothing where it can, or the role has none.
    pub(crate) fn obstacle(
        &self,
        taken: &Taken,
        standing: &Standing,
        id: NodeId,
    ) -> Option<Obstacle> {
        // A role has no name of its own, so it is recognized by its disks, which no other role has.
        let disks = |role: &Role| {
            let disks = role
                .resources
                .values()
                .filter(|one| matches!(one.kind, Kind::Disk { .. }));
            disks.map(|one| one.kind.clone()).collect::<Vec<_>>()
        };
        for (name, user) in self.leftovers.get(&id).into_iter().flatten() {
            let left = self.roles.get(name).map(|left| disks(&left.role));
            if left.is_some_and(|left| !left.is_empty() && left == disks(&standing.role)) {
                return Some(Obstacle::Leftover(user.clone()));
            }
        }
        let is_ended = |at: &Placement| at.order == Order::Stop;
        let role = match standing.at.as_ref().is_some_and(is_ended) {
            true => standing.afterwards(),
            false => Cow::Borrowed(&standing.role),
        };
        let machine = role.machine()?;
        let node = self.nodes.get(&id)?;
        let here = standing.at.as_ref().map(|at| at.node);
        let comes = standing
            .moving
            .as_ref()
            .is_some_and(|moving| moving.to == id);
        let mut free = taken.free(id, node);
        if here == Some(id) || comes {
            free += standing.role.machine().map_or(0, need);
        } else if standing.goes_to() == Some(id) {
            free += need(machine);
        }
        let unfit = unfit(machine, node, free);
        if let Some(obstacle) = unfit.or_else(|| self.stray(machine, home(standing), id)) {
            return Some(obstacle);
        }
        match &standing.at {
            // Such a role moves while it runs.
            Some(at) if at.order == Order::Run && standing.is_machine() => here
                .filter(|here| *here != id)
                .and_then(|here| self.gap(here, id)),
            Some(at) if at.order == Order::Stop && standing.keeps_memory() => {
                self.misfit(at.node, id)
            }
            Some(_) => None,
            None => self.misfit(standing.kept?, id),
        }
    }

    /// Why no machine can go on on a node from memory that was kept on another one.
    pub(crate) fn misfit(&self, here: NodeId, there: NodeId) -> Option<Obstacle> {
        let capacity = |node| self.nodes.get(&node)?.capacity.as_ref();
        let (here, there) = (capacity(here)?, capacity(there)?);
        // Where QEMU itself carries out a guest's instructions, it does not matter who has made the processor.
        let maker = |of: &Capacity| {
            let is_accelerated = of.qemu.as_ref().is_some_and(|qemu| qemu.accelerated);
            is_accelerated.then(|| of.maker.clone())
        };
        (maker(here) != maker(there)).then_some(Obstacle::Misfit)
    }

    /// Memory that a node has left for a role's machine, in MiB; the same everywhere for a role without one.
    pub(crate) fn room(&self, taken: &Taken, role: &Role, id: NodeId) -> u64 {
        let node = self.nodes.get(&id).filter(|_| role.machine().is_some());
        node.map_or(0, |node| taken.free(id, node))
    }

    /// Memory that each node has left for machines, in MiB.
    #[must_use]
    pub fn free_memory(&self) -> BTreeMap<NodeId, u64> {
        let taken = Taken::of(self);
        let nodes = self.nodes.iter();
        nodes
            .map(|(id, node)| (*id, taken.free(*id, node)))
            .collect()
    }

    /// Why no machine can move between two nodes while it runs.
    fn gap(&self, here: NodeId, there: NodeId) -> Option<Obstacle> {
        if self.are_apart(here, there) {
            return Some(Obstacle::Network);
        }
        let capacity = |node| self.nodes.get(&node)?.capacity.as_ref();
        let (here, there) = (capacity(here)?, capacity(there)?);
        let accelerated = |capacity: &Capacity| capacity.qemu.as_ref().map(|qemu| qemu.accelerated);
        if accelerated(here) != accelerated(there) {
            return Some(Obstacle::Acceleration);
        }
        let differs = accelerated(here) == Some(true) && here.maker != there.maker;
        differs.then(|| Obstacle::Maker {
            there: there.maker.clone(),
            here: here.maker.clone(),
        })
    }

    /// Subnets over which machines are to move.
    #[must_use]
    pub fn migration_networks(&self) -> Vec<String> {
        let networks = self.networks.iter();
        let networks = networks.filter(|network| network.role == NetworkRole::Migration);
        networks.map(|network| network.subnet.to_string()).collect()
    }

    /// Whether there are networks for migration, and none that both nodes are in. No other one is used then.
    #[must_use]
    pub fn are_apart(&self, one: NodeId, other: NodeId) -> bool {
        let networks = self.networks.iter();
        let mut networks = networks
            .filter(|network| network.role == NetworkRole::Migration)
            .peekable();
        let is_in = |node, subnet: &ipnet::IpNet| {
            let node = self.nodes.get(&node);
            node.is_some_and(|node| {
                node.addresses
                    .iter()
                    .any(|address| subnet.contains(&address.ip()))
            })
        };
        networks.peek().is_some()
            && !networks.any(|network| is_in(one, &network.subnet) && is_in(other, &network.subnet))
    }

    /// Why no other node can have a role now, each node with its reason.
    #[must_use]
    pub fn obstacles(&self, name: &str) -> String {
        let standing = self.roles.get(name);
        standing.map_or_else(String::new, |standing| {
            self.obstacles_by(&Taken::of(self), standing)
        })
    }

    /// [`Self::obstacles`] for many roles. The load of the nodes is computed at most once.
    pub fn obstacle_finder(&self) -> impl Fn(&Standing) -> String {
        let taken = std::cell::LazyCell::new(move || Taken::of(self));
        move |standing: &Standing| self.obstacles_by(&taken, standing)
    }

    pub(crate) fn obstacles_by(&self, taken: &Taken, standing: &Standing) -> String {
        let here = standing.at.as_ref().map(|at| at.node);
        let mut reasons: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for (id, node) in self.nodes.iter().filter(|(id, _)| Some(**id) != here) {
            let takes = self.takes_roles(*id);
            if let Some(obstacle) = self.against(taken, standing, (*id, node), takes) {
                reasons
                    .entry(obstacle.to_string())
                    .or_default()
                    .push(&node.name);
            }
        }
        let told = reasons
            .iter()
            .map(|(why, nodes)| format!("{}: {why}", nodes.join(", ")));
        told.collect::<Vec<_>>().join("; ")
    }

    /// Why a node cannot have a role now. `takes`: it would take one.
    fn against(
        &self,
        taken: &Taken,
        standing: &Standing,
        (id, node): (NodeId, &Node),
        takes: bool,
    ) -> Option<Obstacle> {
        match () {
            () if !standing.role.is_possible(id) => Some(Obstacle::Impossible),
            () if node.life == Life::Down => Some(Obstacle::Down),
            () if !takes => Some(Obstacle::Paused),
            () => self.obstacle(taken, standing, id),
        }
    }

    /// The node with the most room that could have a role, but the one that has it.
    pub(crate) fn other_node(&self, taken: &Taken, standing: &Standing) -> Option<NodeId> {
        let here = standing.at.as_ref().map(|at| at.node);
        let others = self.nodes.keys().copied().filter(|node| {
            Some(*node) != here && standing.role.is_possible(*node) && self.takes_roles(*node)
        });
        let usable = others.filter(|node| self.obstacle(taken, standing, *node).is_none());
        usable.min_by_key(|node| {
            let room = self.room(taken, &standing.role, *node);
            let lacks_link = self.unstable_uplink(&standing.role, *node).is_some();
            (lacks_link, self.is_quarantined(*node), Reverse(room))
        })
    }

    /// Whether a node that could have a role's machine has yet to tell what it can give.
    pub(crate) fn is_unsure(&self, standing: &Standing) -> bool {
        let unknown = |(id, node): (&NodeId, &Node)| {
            node.capacity.is_none() && self.takes_roles(*id) && standing.role.is_possible(*id)
        };
        standing.role.machine().is_some() && self.nodes.iter().any(unknown)
    }

    /// A role that another one waits for: it comes first, and is not there yet or has not been for long enough. What nobody
    /// wants or can have, and what failed, is not waited for.
    #[must_use]
    pub fn awaited<'a>(&'a self, role: &'a Role, now: Millis) -> Option<&'a str> {
        let pause = u64::from(role.delay.unwrap_or_default()) * 1000;
        let is_awaited = |first: &Standing, pause: u64| match (&first.at, first.ran) {
            // A clock that was set back makes nobody wait.
            (Some(_), Some(since)) => now.checked_sub(since).is_some_and(|ago| ago < pause),
            (Some(at), None) => !at.reached.values().any(Reached::is_failed),
            (None, _) => first.wants_owner() && !first.homeless,
        };
        let pools = self.pool_servers_of(role).into_iter().map(|name| (name, 0));
        let mut first = role.after.iter().map(|name| (name, pause)).chain(pools);
        first
            .find(|(name, pause)| {
                self.roles
                    .get(*name)
                    .is_some_and(|it| is_awaited(it, *pause))
            })
            .map(|(name, _)| name.as_str())
    }

    /// What the loss of one node would leave without a place, by trial: each node's machines are given to the others, as the
    /// planner would do it. Says nothing where one node is all there is.
    #[must_use]
    pub fn shortage(&self) -> Option<String> {
        let taken = Taken::of(self);
        let there: Vec<NodeId> = self.present().collect();
        let lost = there.iter().filter(|_| there.len() > 1).filter_map(|lost| {
            let stranded = self.stranded(*lost, taken.clone());
            let names = stranded.join(", ");
            (!stranded.is_empty()).then(|| {
                format!(
                    "if {} fails, no node can run {names}",
                    self.node_name(*lost)
                )
            })
        });
        let lost: Vec<String> = lost.collect();
        (!lost.is_empty()).then(|| lost.join("; "))
    }

    /// Nodes that take part.
    pub(crate) fn present(&self) -> impl Iterator<Item = NodeId> {
        let nodes = self
            .nodes
            .iter()
            .filter(|(_, node)| node.life != Life::Down);
        nodes.map(|(id, _)| *id)
    }

    fn stranded(&self, lost: NodeId, mut taken: Taken) -> Vec<&str> {
        let here = |standing: &Standing| standing.at.as_ref().is_some_and(|at| at.node == lost);
        let machines = self.roles.iter().filter(|(_, standing)| here(standing));
        // They would be started anew, with what has been changed of them since.
        let mut machines: Vec<_> = machines
            .map(|(name, standing)| (name, standing.wanted()))
            .collect();
        // In the order in which they would be placed.
        machines.sort_by_key(|(_, role)| Reverse(role.priority));
        let mut stranded = Vec::new();
        for (name, role) in machines {
            let Some(machine) = role.machine() else {
                continue;
            };
            let is_other = |id: &NodeId| *id != lost && role.is_possible(*id);
            let others = self
                .nodes
                .iter()
                .filter(|(id, _)| is_other(id) && self.takes_roles(**id));
            let fit = others.filter(|(id, node)| {
                let unfit = unfit(machine, node, taken.free(**id, node));
                unfit.is_none() && self.stray(machine, Some(lost), **id).is_none()
            });
            let best =
                fit.max_by_key(|(id, node)| (taken.free(**id, node), std::cmp::Reverse(**id)));
            match best.map(|(id, _)| *id) {
                Some(id) => taken.add(id, &role),
                // One that people have tied to its node has no other place in any case.
                None if self.nodes.keys().any(is_other) => stranded.push(name.as_str()),
                None => {}
            }
        }
        stranded
    }

    /// What people are to be told of the room for machines, and have not been yet.
    #[must_use]
    pub fn news_of_room(&self) -> Option<Note> {
        // As long as one node is all that is left, everybody knows that there is no other.
        self.present().nth(1)?;
        let (code, detail) = match (self.shortage(), self.short_of_room) {
            (Some(detail), false) => (Code::RoomShort, detail),
            (None, true) => (Code::RoomBack, String::new()),
            _ => return None,
        };
        Some(Note::new(code, &self.settings.name, &detail))
    }

    /// Puts in what a definition leaves to the cluster ([`BASELINE`]): from then on it stands there like any other, and does not
    /// change under a guest. A machine that is there already keeps what it has.
    ///
    /// # Errors
    /// The nodes that may have it have nothing in common.
    pub fn settle(&self, name: &str, role: &mut Role) -> Result<(), Refusal> {
        let mut possible = Vec::from_iter(self.nodes.keys().copied());
        possible.retain(|id| role.is_possible(*id));
        let Some(machine) = role.machine_mut() else {
            return Ok(());
        };
        let before = self.roles.get(name).map(Standing::wanted);
        let before = before.as_deref().and_then(Role::machine);
        let before = before.filter(|before| before.identity == machine.identity);
        let boot = machine.settle_boot(before, self.settings.feature_level);
        boot.map_err(|why| check::senseless(name, why))?;
        let latest = latest_hardware(self.settings.feature_level);
        machine.hardware = machine
            .hardware
            .or_else(|| before.map_or(latest, |before| before.hardware));
        if machine.hardware > Some(HARDWARE) {
            return Err(check::senseless(
                name,
                format!("unknown `hardware` revision: the latest is {HARDWARE}"),
            ));
        }
        let qemus = || {
            let nodes = possible.iter().filter_map(|id| self.nodes.get(id));
            nodes.filter_map(|node| node.capacity.as_ref()?.qemu.as_ref())
        };
        let nothing = |what: &str| {
            let mut nodes = possible.iter().filter_map(|id| self.nodes.get(id));
            let why = match qemus().next() {
                None if nodes.any(|node| node.capacity.is_none() && node.life != Life::Down) => {
                    "the nodes have not reported their VM capacity yet: try again in a few seconds".to_owned()
                }
                None => {
                    "QEMU is not installed on any possible owner: run `apt-get install qemu-system-x86` on each node".to_owned()
                }
                Some(_) => format!(
                    "the possible owners have no {what} in common: limit `possible-owners` to compatible nodes"
                ),
            };
            check::senseless(name, why)
        };
        if machine.kind == BASELINE {
            let kind = before
                .map(|before| before.kind.clone())
                .or_else(|| newest_kind(qemus()));
            machine.kind = kind.ok_or_else(|| nothing("machine type"))?;
        }
        machine.fit_chipset(before);
        if machine.model == BASELINE {
            let model = before
                .map(|before| before.model.clone())
                .or_else(|| best_model(qemus()));
            machine.model = model.ok_or_else(|| nothing("CPU model"))?;
            for name in MITIGATIONS {
                // Nodes below this feature level do not report that they lack these.
                let common = latest.is_some()
                    && qemus().all(|qemu| qemu.accelerated && !qemu.lacks.contains(name));
                let wanted = match before {
                    Some(before) => before.features.get(name).copied(),
                    None => common.then_some(true),
                };
                if let Some(on) = wanted {
                    machine.features.entry(name.to_owned()).or_insert(on);
                }
            }
        }
        Ok(())
    }
}
