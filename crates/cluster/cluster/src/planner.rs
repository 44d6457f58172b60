//! Who gets what: a pure function from the state and what the leader sees to the next commands.
//!
//! It works on a copy of the state and carries its own commands out there, so that each decision knows
//! the ones before it. The commands are committed together; where the state has changed meanwhile they are
//! refused together, and the next round decides anew. It is asked after every change and at times, and has
//! no memory: whatever it has not done yet follows from the state.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use crate::command::{Cause, Command, Next};
use crate::guest::Ending;
use crate::limits;
use crate::model::{
    Boot, Epoch, Failback, Life, Millis, NodeId, NodeWish, Order, Reached, Wait, Wish,
};
use crate::room::Taken;
use crate::state::{Standing, State};
use crate::traffic::Traffic;

/// What a leader sees of the nodes.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Seen {
    /// Its clock; for windows of hours.
    pub now: Millis,
    /// Each node.
    pub nodes: BTreeMap<NodeId, Contact>,
}

/// What a leader sees of one node.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Contact {
    /// Whether it is heard; `None`: it is too early to say.
    pub alive: Option<bool>,
    /// The boot that it told.
    pub boot: Boot,
    /// What it may hold on to if it is lost now. It must get no further permission until this plan is
    /// committed or given up.
    pub holds: Wait,
}

/// The next commands, fewer than [`limits::EACH_MAX`]; none where all is as it should be.
#[must_use]
pub fn plan(state: &State, seen: &Seen) -> Vec<Command> {
    let mut draft = Draft {
        state: Cow::Borrowed(state),
        seen,
        commands: Vec::new(),
        bytes: 0,
        load: BTreeMap::new(),
        taken: Taken::default(),
        traffic: Traffic::default(),
        stop_later: BTreeSet::new(),
    };
    draft.nodes();
    if let Some(command) = draft.state.forget_san_shutdowns() {
        draft.decide(command);
    }
    draft.stop_later = draft.state.stop_later();
    draft.taken = Taken::of(&draft.state);
    draft.traffic = Traffic::of(&draft.state);
    for standing in draft.state.roles.values() {
        if let Some(placement) = &standing.at {
            *draft.load.entry(placement.node).or_default() += 1;
        }
    }
    for name in by_priority(&draft.state) {
        if draft.commands.len() + 3 >= limits::EACH_MAX || draft.bytes > limits::PLAN_BYTES_MAX {
            break;
        }
        draft.finish_device_change(&name);
        draft.role(&name);
    }
    draft.commands
}

fn by_priority(state: &State) -> Vec<String> {
    let mut names: Vec<&String> = state.roles.keys().collect();
    names.sort_by_key(|name| std::cmp::Reverse(state.roles[*name].role.priority));
    names.into_iter().cloned().collect()
}

struct Draft<'a> {
    /// Copied at the first decision. Most plans have none.
    state: Cow<'a, State>,
    seen: &'a Seen,
    commands: Vec<Command>,
    /// What they take as JSON.
    bytes: usize,
    load: BTreeMap<NodeId, usize>,
    /// Memory that virtual machines take.
    taken: Taken,
    /// Those that move.
    traffic: Traffic,
    /// Roles whose turn to stop has not come yet.
    stop_later: BTreeSet<String>,
}

impl Draft<'_> {
    /// Decides something; whether it makes sense.
    fn decide(&mut self, command: Command) -> bool {
        let fits = self.state.to_mut().apply(self.seen.now, &command).is_ok();
        if fits {
            if let Command::Place { name, node, .. } | Command::Depart { name, to: node, .. } =
                &command
            {
                self.taken.add(*node, &self.state.roles[name].role);
            }
            if let Command::End { name, .. } = &command
                && let Some(to) = self.state.roles[name].goes_to()
            {
                self.taken.add(to, &self.state.roles[name].role);
            }
            self.bytes += serde_json::to_vec(&command).map_or(0, |text| text.len());
            self.commands.push(command);
        }
        fits
    }

    fn nodes(&mut self) {
        let nodes: Vec<NodeId> = self.state.nodes.keys().copied().collect();
        for node in nodes {
            self.node(node);
        }
    }

    fn node(&mut self, node: NodeId) {
        let Some(contact) = self.seen.nodes.get(&node) else {
            return;
        };
        let known = &self.state.nodes[&node];
        let (turn, boot) = (known.turn, contact.boot.clone());
        match (known.life, contact.alive) {
            (Life::Down, Some(true)) => {
                self.decide(Command::Join { node, turn, boot });
            }
            (Life::Up | Life::Quarantined { .. }, Some(false)) => {
                let boot = None;
                self.decide(Command::Lose { node, turn, boot });
            }
            (Life::Up | Life::Quarantined { .. }, Some(true)) if known.boot != boot => {
                let again = boot.clone();
                let lost = Some(boot);
                if self.decide(Command::Lose {
                    node,
                    turn,
                    boot: lost,
                }) {
                    let turn = turn + 1;
                    let boot = again;
                    self.decide(Command::Join { node, turn, boot });
                }
            }
            (Life::Quarantined { until }, Some(true)) if until <= self.seen.now => {
                self.decide(Command::Release { node, turn });
            }
            _ => {}
        }
    }

    /// Ends a device change whose owner has lost the VM.
    fn finish_device_change(&mut self, name: &str) {
        if let Some(change) = self.state.roles[name].abandoned_change() {
            self.decide(Command::Device {
                name: name.to_owned(),
                id: change.id.clone(),
                step: crate::devices::Step::Finish,
            });
        }
    }

    fn role(&mut self, name: &str) {
        let standing = &self.state.roles[name];
        let Some(placement) = &standing.at else {
            self.place(name);
            return;
        };
        if placement.order == Order::Stop {
            return;
        }
        if let Some(moving) = &standing.moving {
            let there = self.state.nodes.get(&moving.to);
            if there.is_none_or(|node| node.life == Life::Down) {
                let (name, epoch) = (name.to_owned(), moving.epoch);
                let why = "the destination node went down".to_owned();
                self.decide(Command::Stay { name, epoch, why });
                return;
            }
        }
        let (here, epoch) = (placement.node, placement.epoch);
        if standing.arrives() {
            let Some(why) = failure(standing) else {
                // Whatever is wanted of it waits until its guest runs.
                return;
            };
            let name = name.to_owned();
            if self.decide(Command::TakeBack { name, epoch, why }) {
                return;
            }
        }
        let standing = &self.state.roles[name];
        let stops = standing.role.wish == Wish::Offline || self.state.must_stop(name);
        if stops && self.state.pool_must_wait(name) && failure(standing).is_none() {
            return;
        }
        // A VM can be saved only when all its memory has arrived.
        if stops
            && standing.keeps_memory()
            && self.state.is_in_post_copy(standing)
            && failure(standing).is_none()
        {
            return;
        }
        if self.state.must_stop(name) || self.state.in_maintenance(name) {
            self.keep_or_stop(name, here, epoch);
            return;
        }
        let standing = &self.state.roles[name];
        if let Some(cause) = self.reason_to_leave(name, standing) {
            if cause == Cause::Moves && standing.is_machine() {
                self.depart(name);
                return;
            }
            let name = name.to_owned();
            self.decide(Command::Stop { name, epoch, cause });
        } else if self.is_drained(here) && !self.save(name) && !self.state.roles[name].homeless {
            // It stays for want of another node.
            let name = name.to_owned();
            self.decide(Command::Homeless { name });
        }
    }

    /// Plans for a role that must not move: it is in maintenance mode, or it must stop.
    fn keep_or_stop(&mut self, name: &str, here: NodeId, epoch: Epoch) {
        let standing = &self.state.roles[name];
        let must_stop = self.state.must_stop(name);
        let blocks_drain = self.is_drained(here) && standing.moving.is_none();
        let is_due = (self.state.stopped || self.state.plans_san_shutdowns())
            && !self.stop_later.contains(name);
        let name = name.to_owned();
        if standing.role.wish == Wish::Offline || must_stop && is_due {
            let cause = Cause::Offline;
            self.decide(Command::Stop { name, epoch, cause });
        } else if blocks_drain && !must_stop && !standing.homeless {
            self.decide(Command::Homeless { name });
        }
    }

    /// Has a machine move while it runs, when it is its turn: there are so many moves at a time for a node, and for the
    /// cluster. The next ones are those of the highest priority, for they are asked first.
    fn depart(&mut self, name: &str) {
        let standing = &self.state.roles[name];
        let Some(placement) = &standing.at else {
            return;
        };
        let (here, epoch) = (placement.node, placement.epoch);
        let rests = standing.rests(self.seen.now).is_some();
        if standing.moving.is_some() || !standing.runs() {
            return;
        }
        let is_in_vain = standing.stays >= limits::STAYS_MAX;
        if is_in_vain && self.save(name) || rests {
            return;
        }
        let standing = &self.state.roles[name];
        let Some(to) = self.choose(name, standing, Some(here)) else {
            return;
        };
        let ends = [here, to];
        if !self.traffic.has_room(&self.state.settings.moves, ends) {
            return;
        }
        let name = name.to_owned();
        if self.decide(Command::Depart { name, epoch, to }) {
            self.traffic.add(ends);
        }
    }

    /// Has a machine that cannot leave a node while it runs, though that is drained, go on elsewhere from its memory, if it has a
    /// disk for that; whether it does, or will when others have.
    fn save(&mut self, name: &str) -> bool {
        let standing = &self.state.roles[name];
        let at = standing.at.as_ref().filter(|at| self.is_drained(at.node));
        let is_still =
            standing.runs() && standing.moving.is_none() && standing.changing().is_none();
        let at = at.filter(|_| is_still && standing.keeps_memory());
        let Some((here, epoch)) = at.map(|at| (at.node, at.epoch)) else {
            return false;
        };
        if !self.traffic.has_room(&self.state.settings.moves, [here; 2]) {
            return true;
        }
        let end = Command::End {
            name: name.to_owned(),
            epoch,
            ending: Ending::Save,
            next: Next::Elsewhere { to: None },
        };
        let goes = self.decide(end);
        if let Some(to) = self.state.roles[name].goes_to() {
            self.traffic.add([here, to]);
        }
        goes
    }

    fn is_drained(&self, node: NodeId) -> bool {
        let node = self.state.nodes.get(&node);
        node.is_some_and(|node| node.wish == NodeWish::Drained)
    }

    fn reason_to_leave(&self, name: &str, standing: &Standing) -> Option<Cause> {
        let placement = standing.at.as_ref()?;
        if standing.role.wish == Wish::Offline {
            return Some(Cause::Offline);
        }
        if let Some(what) = failure(standing) {
            return Some(Cause::Failed { what });
        }
        let here = placement.node;
        let asked = standing.target.is_some_and(|target| target != here);
        let drained = self.is_drained(here);
        let not_there =
            !standing.role.possible.is_empty() && !standing.role.possible.contains(&here);
        let has_other = || self.choose(name, standing, Some(here)).is_some();
        if (asked || drained || not_there) && has_other() {
            return Some(Cause::Moves);
        }
        let has_link = |node| self.state.unstable_uplink(&standing.role, node).is_none();
        if self.state.down_uplink(&standing.role, here).is_some() {
            let other = self.choose(name, standing, Some(here));
            return other.is_some_and(has_link).then_some(Cause::Moves);
        }
        self.goes_back(name, standing, here).then_some(Cause::Moves)
    }

    /// Whether a better node is there, and it is the time to go back to it.
    fn goes_back(&self, name: &str, standing: &Standing, here: NodeId) -> bool {
        let hour = u8::try_from(self.seen.now / 3_600_000 % 24).unwrap_or_default();
        let now = match standing.role.failback {
            Failback::Never => false,
            Failback::AtOnce => true,
            Failback::Between { from, to } if from <= to => (from..to).contains(&hour),
            Failback::Between { from, to } => hour >= from || hour < to,
        };
        let preferred = &standing.role.preferred;
        let rank = |node| {
            preferred
                .iter()
                .position(|one| *one == node)
                .unwrap_or(preferred.len())
        };
        let settled = standing.at.as_ref().is_some_and(|placement| {
            let mut reached = placement.reached.values();
            !placement.reached.is_empty() && reached.all(|one| *one == Reached::Running)
        });
        // It was sent away from the node that it would go back to, or clients would not reach it there.
        let avoided = |node| {
            standing.avoid == Some(node)
                || self.state.unstable_uplink(&standing.role, node).is_some()
        };
        // Among all nodes, as when it is placed: else it would leave, and come back here for ever.
        now && settled
            && self
                .choose(name, standing, None)
                .is_some_and(|best| rank(best) < rank(here) && !avoided(best))
    }

    fn place(&mut self, name: &str) {
        let standing = &self.state.roles[name];
        if !standing.wants_owner()
            || self.state.must_stop(name)
            || standing
                .role
                .after
                .iter()
                .chain(self.state.pool_servers_of(&standing.role))
                .any(|first| self.finds_home(first))
            || standing.waits_for_disks(self.seen.now)
            || self.state.awaited(&standing.role, self.seen.now).is_some()
        {
            return;
        }
        let moves = standing.role.moves;
        let failures = standing.failures_within(self.seen.now, moves);
        if failures > moves.count as usize {
            let last = self.state.last_failure(name);
            let node = standing.avoid.map(|node| self.state.node_name(node));
            let on = node.map(|node| format!(" on {node}")).unwrap_or_default();
            let last = last.map(|detail| format!("; last failure{on}: {detail}"));
            let why = format!(
                "failed {failures} times within {}{}",
                period(moves.seconds),
                last.unwrap_or_default()
            );
            let name = name.to_owned();
            self.decide(Command::GiveUp { name, why });
            return;
        }
        let Some(wait) = self.wait(standing) else {
            return;
        };
        // A node that has just come may have room.
        let told = standing.homeless || self.state.is_unsure(standing);
        let node = self.choose(name, standing, None);
        let name = name.to_owned();
        let Some(node) = node else {
            if !told {
                self.decide(Command::Homeless { name });
            }
            return;
        };
        if self.decide(Command::Place { name, node, wait }) {
            *self.load.entry(node).or_default() += 1;
        }
    }

    /// Whether a role that no node could run is about to get an owner, as when the first node returns after a shutdown.
    fn finds_home(&self, name: &str) -> bool {
        self.state.roles.get(name).is_some_and(|standing| {
            let waits = standing.at.is_none() && standing.homeless && standing.wants_owner();
            waits && !self.state.must_stop(name) && self.choose(name, standing, None).is_some()
        })
    }

    /// What nodes that were lost with the role may hold on to. `None`: one of them is back and has yet to
    /// say that it has ended the role.
    fn wait(&self, standing: &Standing) -> Option<Wait> {
        let mut wait = Wait::NONE;
        for node in &standing.left {
            let Some(known) = self.state.nodes.get(node) else {
                continue;
            };
            if known.life != Life::Down {
                return None;
            }
            let contact = self.seen.nodes.get(node);
            wait = wait.max(contact.map_or(Wait::NONE, |contact| contact.holds));
        }
        Some(wait)
    }

    /// The best node for a role but `here`.
    fn choose(&self, name: &str, standing: &Standing, here: Option<NodeId>) -> Option<NodeId> {
        let role = &standing.role;
        let usable = |node: &NodeId| {
            // Who asks for a node by name gets it even where it is paused.
            let wanted = standing.target == Some(*node) && self.state.takes_if_asked(*node);
            role.is_possible(*node)
                && Some(*node) != here
                && (wanted || self.state.takes_roles(*node))
                && self.state.obstacle(&self.taken, standing, *node).is_none()
        };
        let crowded = match role.apart.is_empty() {
            true => BTreeSet::new(),
            false => self.crowded(name, &role.apart),
        };
        let rank = |node: NodeId| role.preferred.iter().position(|one| *one == node);
        self.state
            .nodes
            .keys()
            .copied()
            .filter(usable)
            .min_by_key(|node| {
                (
                    standing.target != Some(*node),
                    self.state.unstable_uplink(role, *node).is_some(),
                    standing.avoid == Some(*node),
                    self.state.is_quarantined(*node),
                    crowded.contains(node),
                    rank(*node).unwrap_or(usize::MAX),
                    std::cmp::Reverse(self.state.room(&self.taken, role, *node)),
                    self.load.get(node).copied().unwrap_or_default(),
                    *node,
                )
            })
    }

    /// Nodes that have a role which is to be kept apart from this one.
    fn crowded(&self, own: &str, apart: &BTreeSet<String>) -> BTreeSet<NodeId> {
        let others = self.state.roles.iter().filter(|(name, _)| *name != own);
        let close = others.filter(|(_, other)| !other.role.apart.is_disjoint(apart));
        close
            .filter_map(|(_, other)| Some(other.at.as_ref()?.node))
            .collect()
    }
}

/// What has failed of a role where it is, so that it cannot stay there.
fn failure(standing: &Standing) -> Option<String> {
    let mut all = standing.at.as_ref()?.reached.iter();
    all.find_map(|(resource, reached)| match reached {
        Reached::Failed { why, .. } if standing.role.resources.get(resource)?.kind.is_vital() => {
            let is_wanted = !standing.stopped_resources().contains(resource);
            is_wanted.then(|| format!("{resource}: {why}"))
        }
        _ => None,
    })
}

/// Seconds as people say them.
fn period(seconds: u32) -> String {
    match seconds {
        3600.. if seconds.is_multiple_of(3600) => format!("{} h", seconds / 3600),
        60.. if seconds.is_multiple_of(60) => format!("{} min", seconds / 60),
        _ => format!("{seconds} s"),
    }
}
