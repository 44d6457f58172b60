//! What a node does about its roles: a pure machine from the state, the clock and the ends of its jobs to
//! the next jobs and reports.
//!
//! It is asked after every change and at times, and compares what is to run with what does. Jobs are
//! carried out elsewhere and may take long; for each resource there is one at a time, and a later one
//! replaces an earlier one.
//!
//! # Rules
//!
//! - Nothing starts without a *lease*: a quorum has confirmed, in a question that began less than
//!   [`Timing::lease`] ago, that this node takes part. Without one everything is ended, gently first, and
//!   by force from [`Timing::clear`] on.
//! - Nothing starts before the cluster knows this boot: who sees another one than before takes for granted
//!   that nothing of the host's roles runs.
//! - A resource starts after what it needs, and ends before it. Where something ends that others need,
//!   those are ended by force: what they stand on is gone. Where force does not help, what they stand on is
//!   taken away first: a process that waits for a dead disk ends when the disk does.
//! - A placement's resource starts when nothing of an earlier placement of it is left here, and when what
//!   a lost node may still hold has ended there ([`Placement::wait`]).
//! - A virtual machine that another node is to have is held here, standing still, until it runs over there. If it is to
//!   come back, its resources are started again, and what is here of them is used.
//! - Memory that still follows a machine to another node (post-copy) is not ended by force, not without a quorum either: the guest
//!   would end with it, and what is here of it never runs again.
//! - Ends are final: a start that failed, and a resource that failed, are ended by force before anything
//!   else is done about them.
//! - In maintenance mode a resource that went down starts again only on request. The rules for leases still apply.
//! - During a device change the VM is neither started nor shut down, and the change's extra disk is kept unmonitored.
//! - What the state does not show yet is reported again, so no report needs an answer.

mod unit;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use crate::Timing;
use crate::command::{Command, Report};
use crate::events::{Code, Note};
use crate::limits;
use crate::model::{Boot, Epoch, NodeId, Order, Place, Placement, Reached, Role, Wish};
use crate::state::State;

use self::unit::{After, Control, Unit};

/// Something to be done about a resource on this host.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Job {
    /// Start it.
    Start,
    /// See whether it does its work.
    Look,
    /// End it in order.
    Stop,
    /// End it by force.
    Kill,
}

/// What an agent wants.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Action {
    /// A job. It replaces one that runs for the same place, which is broken off.
    Do(Place, Job),
    /// A command to be proposed. No answer is needed.
    Say(Box<Command>),
}

/// Why a job failed.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Failed {
    /// What happened, and what to do.
    pub why: String,
    /// Another try on this host would end the same way.
    pub lasting: bool,
    /// What events call it, where they have a better word than that a resource of this kind failed.
    pub event: Option<Code>,
}

/// A node's part in its cluster's roles.
#[derive(Debug)]
pub struct Agent {
    node: NodeId,
    boot: Boot,
    timing: Timing,
    units: BTreeMap<Place, Unit>,
    /// When this agent first heard of a placement.
    heard: BTreeMap<(String, Epoch), Instant>,
    /// The start of the last question that a quorum confirmed.
    lease: Instant,
    confirmed: bool,
    said: BTreeMap<Said, Instant>,
}

/// What was said lately, so that it is not said with every breath.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Said {
    Reached(Place, String),
    Off(Place),
    Ended(String, Epoch),
    Clean(u64),
}

impl Agent {
    /// Of a node in this boot, whose host may still run `found` from before a restart of the service. `lease`: the start of
    /// the last question that a quorum confirmed then; now, where nothing was found.
    #[must_use]
    pub fn new(
        node: NodeId,
        boot: Boot,
        timing: Timing,
        now: Instant,
        lease: Instant,
        found: Vec<Place>,
    ) -> Self {
        let units = found.into_iter().map(|place| (place, Unit::found(now)));
        Self {
            node,
            boot,
            timing,
            units: units.collect(),
            heard: BTreeMap::new(),
            lease,
            confirmed: false,
            said: BTreeMap::new(),
        }
    }

    /// A quorum has confirmed a question that began at `asked`, and the state that is given next is not
    /// older than it.
    pub fn confirm(&mut self, asked: Instant) {
        self.lease = self.lease.max(asked);
        self.confirmed = true;
    }

    /// Whether this node may run anything.
    #[must_use]
    pub fn is_sure(&self, now: Instant) -> bool {
        self.confirmed && now < self.lease + self.timing.lease
    }

    /// Addresses that this node may hold, as far as is known now.
    #[must_use]
    pub fn holds(&self) -> BTreeSet<Place> {
        let units = self.units.iter().filter(|(_, unit)| unit.holds_address());
        units.map(|(place, _)| place.clone()).collect()
    }

    /// Places that run or are on their way.
    pub fn places(&self) -> impl Iterator<Item = &Place> {
        self.units.keys()
    }

    /// A job has ended. One that was replaced has nothing to say.
    pub fn ended(&mut self, now: Instant, place: &Place, job: Job, result: Result<(), Failed>) {
        if let Some(unit) = self.units.get_mut(place)
            && unit.ended(now, job, result)
        {
            self.units.remove(place);
        }
    }

    /// A resource seems to have ended by itself: it is looked at, which also tells why.
    pub fn died(&mut self, now: Instant, place: &Place) {
        if let Some(unit) = self.units.get_mut(place) {
            unit.look_now(now);
        }
    }

    /// A resource does not do its work.
    pub fn failed(&mut self, now: Instant, place: &Place, failed: Failed) {
        if let Some(unit) = self.units.get_mut(place) {
            unit.fail(now, failed);
        }
    }

    /// What is to be done now.
    pub fn next(&mut self, now: Instant, state: &State) -> Vec<Action> {
        self.forget(now, state);
        self.learn(state);
        let own = state.nodes.get(&self.node);
        let sure = self.is_sure(now) && own.is_some_and(|own| own.boot == self.boot);
        let mut actions = Vec::new();
        for (name, role, placement) in self.mine(state) {
            let key = (name.to_owned(), placement.epoch);
            let heard = *self.heard.entry(key).or_insert(now);
            if sure {
                self.follow_device_change(now, state, name);
            }
            if sure && placement.order == Order::Run {
                self.want(now, state, (name, role), placement, heard);
            }
        }
        self.unwant(now, state, sure);
        self.drive(now, state, sure, &mut actions);
        if sure {
            self.report(now, state, &mut actions);
            self.tell(&mut actions);
            self.tell_off(now, state, &mut actions);
        }
        actions
    }

    /// Tells of failures that the state does not show: those after which a resource is started again here.
    fn tell(&mut self, actions: &mut Vec<Action>) {
        for (place, unit) in &mut self.units {
            if let Some((event, why)) = unit.again.take() {
                let detail = format!("{}: {why}; restarting it on the same node", place.resource);
                let note = Note::new(event, &place.role, &detail);
                actions.push(Action::Say(Box::new(Command::Note { note })));
            }
        }
    }

    /// Tells of machines whose guests have shut them down, until they are ended for it.
    fn tell_off(&mut self, now: Instant, state: &State, actions: &mut Vec<Action>) {
        let off = self.units.iter().filter(|(_, unit)| unit.is_off());
        let off: Vec<Place> = off.map(|(place, _)| place.clone()).collect();
        for place in off {
            if self.say(now, Said::Off(place.clone())) {
                let (name, epoch) = (place.role, place.epoch);
                let off = match state.knows_endings() {
                    true => Command::Off { name, epoch },
                    false => Command::WishRole {
                        name,
                        wish: Wish::Offline,
                    },
                };
                actions.push(Action::Say(Box::new(off)));
            }
        }
    }

    /// When [`next`](Self::next) is to be asked at the latest, even if nothing happens.
    #[must_use]
    pub fn wake_at(&self, now: Instant) -> Instant {
        let leases = [
            self.lease + self.timing.lease,
            self.lease + self.timing.clear,
        ];
        let units = self.units.values().filter_map(|unit| unit.due);
        let said = self.said.values().map(|at| *at + limits::SAY_AGAIN);
        let times = units.chain(said).chain(leases).filter(|at| *at > now);
        times
            .min()
            .unwrap_or(now + limits::SAY_AGAIN)
            .max(now + Duration::from_millis(1))
    }

    fn mine<'a>(&self, state: &'a State) -> Vec<(&'a str, &'a Role, &'a Placement)> {
        let placed = state.roles.iter().filter_map(|(name, standing)| {
            let placement = standing.at.as_ref()?;
            Some((name.as_str(), &standing.role, placement))
        });
        placed
            .filter(|(_, _, placement)| placement.node == self.node)
            .collect()
    }

    fn forget(&mut self, now: Instant, state: &State) {
        self.said.retain(|_, at| now < *at + limits::SAY_AGAIN);
        self.heard.retain(|(name, epoch), _| {
            let at = state
                .roles
                .get(name)
                .and_then(|standing| standing.at.as_ref());
            at.is_some_and(|placement| placement.epoch == *epoch)
        });
    }

    /// Takes note of what stands on what among what an earlier run of the service has left: whatever is wanted now, that ends in
    /// its order, too.
    fn learn(&mut self, state: &State) {
        let found = self.units.iter().filter(|(_, unit)| unit.is_found());
        let needs = found.filter_map(|(place, _)| {
            let role = &state.roles.get(&place.role)?.role;
            let mut needs = role.needs_of(&place.resource);
            // What the role got since was never here.
            needs.retain(|any| any.iter().any(|name| self.sibling(place, name).is_some()));
            Some((place.clone(), needs))
        });
        for (place, needs) in needs.collect::<Vec<_>>() {
            if let Some(unit) = self.units.get_mut(&place) {
                unit.needs = needs;
            }
        }
    }

    /// Tracks the extra disk of a device change. It later becomes a running resource of the role, or is stopped.
    fn follow_device_change(&mut self, now: Instant, state: &State, role: &str) {
        let standing = &state.roles[role];
        if let Some(at) = standing
            .at
            .as_ref()
            .filter(|at| at.last_device_change.is_some())
        {
            for (name, resource) in &standing.role.resources {
                let place = Place {
                    role: role.to_owned(),
                    resource: name.clone(),
                    epoch: at.epoch,
                };
                // A VM that is already stopping needs its new disk too.
                if let Some(unit) = self.units.get_mut(&place)
                    && unit.accept_device_change(at.last_device_change, &resource.kind)
                {
                    unit.needs = standing.role.needs_of(name);
                }
            }
        }
        let Some(change) = standing.changing() else {
            return;
        };
        let Some(resource) = change.extra_resource() else {
            return;
        };
        let place = Place {
            role: role.to_owned(),
            resource: resource.to_owned(),
            epoch: change.placement,
        };
        if self
            .units
            .get(&place)
            .is_none_or(|unit| unit.runs() && !unit.is_found() || !unit.is_here())
        {
            self.units.insert(place, Unit::found(now));
        }
    }

    /// Takes note of what a placement wants.
    fn want(
        &mut self,
        now: Instant,
        state: &State,
        (name, role): (&str, &Role),
        placement: &Placement,
        heard: Instant,
    ) {
        let fenced = role.fenced(&state.disks);
        let maintenance = state.in_maintenance(name);
        let stopped = state.roles[name].stopped_resources();
        for (resource, definition) in &role.resources {
            let place = Place {
                role: name.to_owned(),
                resource: resource.clone(),
                epoch: placement.epoch,
            };
            let wait = match &definition.kind {
                crate::model::Kind::Address { .. } => placement.wait.addresses,
                // What is left of it there can write nothing.
                crate::model::Kind::Disk { .. } => 0,
                _ if fenced.contains(resource) => 0,
                _ => placement.wait.others,
            };
            let tests = placement.tests.get(resource).copied().unwrap_or_default();
            let reached = placement.reached.get(resource);
            let comes = placement.again.is_some() || placement.from.is_some();
            let again = comes && reached != Some(&Reached::Running);
            let unit = self
                .units
                .entry(place)
                .or_insert_with(|| Unit::waiting(reached, now));
            unit.free_at = heard + Duration::from_millis(wait.into());
            // It may have been given away and taken back between two looks at the state.
            let unseen = unit.is_new_to(placement.gate());
            if again || unseen {
                unit.take_back(unseen);
            }
            let control = Control {
                maintenance,
                stopped: stopped.contains(resource),
                starts: placement.starts.get(resource).copied().unwrap_or_default(),
            };
            unit.control(now, control, reached);
            unit.accept_device_change(placement.last_device_change, &definition.kind);
            unit.wish(now, definition, role.needs_of(resource), tests);
        }
    }

    /// Ends what is here and should not be.
    fn unwant(&mut self, now: Instant, state: &State, sure: bool) {
        let force = now >= self.lease + self.timing.clear;
        // A service that has just started gives the quorum the time of a lease to answer.
        let must_end = now >= self.lease + self.timing.lease;
        for (place, unit) in &mut self.units {
            let standing = state.roles.get(&place.role);
            let placement = standing.and_then(|standing| standing.at.as_ref());
            let wanted = placement.is_some_and(|placement| {
                let has =
                    standing.is_some_and(|one| one.role.resources.contains_key(&place.resource));
                has && placement.epoch == place.epoch
                    && placement.node == self.node
                    && placement.order == Order::Run
            });
            let travels = standing.is_some_and(|standing| standing.arrives())
                && placement.is_some_and(|placement| {
                    let from = placement.from.map(|from| (from.node, from.epoch));
                    from == Some((self.node, place.epoch))
                });
            let follows = placement.is_some()
                && standing.is_some_and(|one| one.follows_from == Some(self.node));
            let wanted = wanted
                || device_change(state, place)
                    .is_some_and(|change| change.extra_resource() == Some(&place.resource));
            let old_news = !sure && !must_end;
            if !(old_news || sure && (wanted || travels && unit.hold())) {
                let at_once = standing.is_some_and(|one| one.switches_off(place));
                unit.end(now, After::Gone, at_once || force && !follows);
            }
        }
        self.units.retain(|_, unit| !unit.is_gone());
    }

    /// Gives each unit its next job, if it is its turn.
    fn drive(&mut self, now: Instant, state: &State, sure: bool, actions: &mut Vec<Action>) {
        let places: Vec<Place> = self.units.keys().cloned().collect();
        for place in places {
            let needs = self.needs_are(&place, Unit::runs);
            let firm = self.needs_are(&place, Unit::is_firm);
            let comes = self.needs_are(&place, Unit::comes);
            let needed = self.is_needed(&place);
            let room = self.has_room(&place);
            let Some(unit) = self.units.get_mut(&place) else {
                continue;
            };
            if !needs {
                unit.lose_ground(now, comes, !firm);
            }
            let is_vm = |role: &Role| {
                role.resources
                    .get(&place.resource)
                    .is_some_and(|one| matches!(one.kind, crate::model::Kind::Machine { .. }))
            };
            if sure
                && device_change(state, &place).is_some()
                && is_vm(&state.roles[&place.role].role)
                && unit.can_wait()
            {
                continue;
            }
            if let Some(job) = unit.next(now, sure && needs && room, needed, firm) {
                actions.push(Action::Do(place, job));
            }
        }
    }

    fn sibling(&self, place: &Place, resource: &str) -> Option<&Unit> {
        let place = Place {
            resource: resource.to_owned(),
            ..place.clone()
        };
        self.units.get(&place)
    }

    /// All that is known here of a role, whatever the placement.
    fn of_role<'a>(&'a self, role: &'a str) -> impl Iterator<Item = (&'a Place, &'a Unit)> {
        let first = Place {
            role: role.to_owned(),
            resource: String::new(),
            epoch: Epoch::default(),
        };
        let units = self.units.range(first..);
        units.take_while(move |(place, _)| place.role == role)
    }

    /// Whether everything that a resource needs is as it should be for it.
    fn needs_are(&self, place: &Place, good: impl Fn(&Unit) -> bool) -> bool {
        let is_good = |name: &String| self.sibling(place, name).is_some_and(&good);
        let unit = self.units.get(place);
        unit.is_some_and(|unit| unit.needs.iter().all(|any| any.iter().any(is_good)))
    }

    /// Whether something is here that stands on a resource.
    fn is_needed(&self, place: &Place) -> bool {
        self.of_role(&place.role).any(|(other, unit)| {
            other.epoch == place.epoch
                && other.resource != place.resource
                && unit.is_here()
                && !unit.resists()
                && unit
                    .needs
                    .iter()
                    .flatten()
                    .any(|name| *name == place.resource)
        })
    }

    /// Whether nothing of another placement of the same role is left here.
    fn has_room(&self, place: &Place) -> bool {
        let mut others = self
            .of_role(&place.role)
            .filter(|(other, _)| other.epoch != place.epoch);
        !others.any(|(_, unit)| unit.is_here())
    }

    fn say(&mut self, now: Instant, said: Said) -> bool {
        let fresh = !self.said.contains_key(&said);
        if fresh {
            self.said.insert(said, now);
        }
        fresh
    }

    fn report(&mut self, now: Instant, state: &State, actions: &mut Vec<Action>) {
        let mut reports = Vec::new();
        for (name, _, placement) in self.mine(state) {
            let mut any = false;
            let mut news: Vec<(Place, Reached)> = Vec::new();
            let own = self
                .of_role(name)
                .filter(|(place, _)| place.epoch == placement.epoch);
            for (place, unit) in own {
                any = true;
                let reached = unit.reached();
                if placement.reached.get(&place.resource) != Some(&reached) {
                    news.push((place.clone(), reached));
                }
            }
            for (place, reached) in news {
                let said = Said::Reached(place.clone(), format!("{reached:?}"));
                if reports.len() < limits::REPORTS_MAX && self.say(now, said) {
                    reports.push(Report {
                        role: place.role,
                        epoch: place.epoch,
                        resource: place.resource,
                        reached,
                    });
                }
            }
            let ended = placement.order == Order::Stop && !any;
            if ended && self.say(now, Said::Ended(name.to_owned(), placement.epoch)) {
                actions.push(Action::Say(Box::new(Command::Ended {
                    name: name.to_owned(),
                    epoch: placement.epoch,
                })));
            }
        }
        if !reports.is_empty() {
            let node = self.node;
            actions.push(Action::Say(Box::new(Command::Report { node, reports })));
        }
        self.come_clean(now, state, actions);
    }

    /// Says of which roles nothing is left that it was lost with, or that have left it with a part of their memory.
    fn come_clean(&mut self, now: Instant, state: &State, actions: &mut Vec<Action>) {
        let Some(own) = state.nodes.get(&self.node) else {
            return;
        };
        let (node, turn) = (self.node, own.turn);
        let here = |name: &String| {
            let at = state.roles[name]
                .at
                .as_ref()
                .map(|placement| placement.epoch);
            let mut units = self.of_role(name);
            // After post-copy, a stuck disk holds no memory and must not delay the VM's stop.
            let was_lost = state.roles[name].left.contains(&node);
            units.any(|(place, unit)| {
                Some(place.epoch) != at && unit.is_here() && (was_lost || !unit.is_stuck_disk())
            })
        };
        let left = state
            .roles
            .iter()
            .filter(|(_, one)| one.left.contains(&node) || one.follows_from == Some(node));
        let roles: Vec<String> = left
            .map(|(name, _)| name)
            .filter(|name| !here(name))
            .cloned()
            .collect();
        if !roles.is_empty() && self.say(now, Said::Clean(turn)) {
            actions.push(Action::Say(Box::new(Command::Clean { node, turn, roles })));
        }
    }
}

/// The device change in progress in a resource's placement.
fn device_change<'a>(state: &'a State, place: &Place) -> Option<&'a crate::devices::DeviceChange> {
    let change = state.roles.get(&place.role)?.changing();
    change.filter(|change| change.placement == place.epoch)
}
