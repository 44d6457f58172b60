//! A node's part in moves of virtual machines while they run: a pure machine from the state, the clock and the ends of
//! its work to the next work and words.
//!
//! ```text
//! leader      Depart: the move gets its epoch
//! new node    Expect: its disks can be read, QEMU waits; Land: where, and a key of this move
//! old node    Send: memory is copied; the guest stands still, all but its last state has gone
//!             HandOver: from this commit on the new node has the role, and knows whether the guest was paused
//! old node    Release: the last state goes; Gone: all of it; the guest is kept, standing still, until it runs over there
//! new node    (as for any role) takes the disks meanwhile, and lets the guest run once it has heard that all has gone
//! ```
//!
//! # What can fail between two steps
//!
//! - *Anything before the hand-over*: the guest runs on where it is. It stands still for as long as its node does not know
//!   whether the hand-over was decided, which a quorum tells.
//! - *The way of the last state, or the new node, before the guest runs there*: `TakeBack` gives the role back under one
//!   more epoch. The old node asks the SAN for its disks on condition that nobody else has had them since: then the guest
//!   has never run over there, and goes on as if nothing had happened. Otherwise it is started anew, from its disks. So is a
//!   machine that has none: nobody could say whether it has run.
//! - *The old node, after the hand-over*: all has arrived, or the machine is started anew from its disks.
//! - *Either node, or the way between them, while memory still follows its guest* (post-copy; `Gone` is said before that): the
//!   machine is started anew from its disks. The old node ends what it has of it when all has followed; that never runs again.
//! - *The service of either node*: QEMU goes on. What this machine has not done yet follows from the state.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::command::Command;
use crate::guest::{Journey, Phase, Way};
use crate::limits;
use crate::model::{Epoch, Kind, Landing, NodeId, Order, Place, Reached, Role};
use crate::state::{Standing, State, cut};

/// One end of a move.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum End {
    /// The machine leaves this node.
    Leaves,
    /// It comes here.
    Comes,
}

/// A move that this node has a part in.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Move {
    /// The role.
    pub role: String,
    /// The machine where it is.
    pub here: Place,
    /// The epoch that its disks have at their SAN there. Once this move was undone they have another one.
    pub gate: Epoch,
    /// The machine where it will be.
    pub there: Place,
    /// Its disks, where it will be.
    pub disks: Vec<Place>,
    /// The node that it leaves.
    pub from: NodeId,
    /// Destination node.
    pub to: NodeId,
    /// How it goes there. A service that was started anew after the hand-over knows no more, and has the default.
    pub way: Way,
    /// Where it is waited for, as soon as it is.
    pub landing: Option<Landing>,
}

/// Something that takes its time.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Work {
    /// Gets ready for a machine. Its end brings the [`Landing`].
    Expect,
    /// Copies a machine. Its guest stands still when this ends; it runs on where this fails.
    Send,
    /// Lets a guest run on that stands still for a move.
    Keep,
    /// Lets the last state go.
    Release,
    /// Ends what has waited for a machine.
    Dismiss,
}

/// What work has come to.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Figures {
    /// Where a machine is waited for.
    pub landing: Option<Landing>,
    /// Bytes that have gone.
    pub copied: u64,
    /// For how many milliseconds the guest had stood still when it had been copied: its QEMU may not be able to copy it while it
    /// runs.
    pub still: u64,
    /// For how many milliseconds after that it stood still between the two QEMUs.
    pub stood: Option<u64>,
    /// The longest time, in milliseconds, in which it was kept from running so that it could be copied.
    pub slowed: u64,
    /// An administrator paused the VM.
    pub paused: bool,
    /// An agent in it can set its clock.
    pub has_agent: bool,
}

/// What work and words are for: an end of the move that has this epoch.
pub type Key = (End, Epoch);

/// What is to be done now.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Deed {
    /// Work. It replaces what runs for the same end, which is broken off.
    Do(Key, Box<Move>, Work),
    /// A command to be proposed; [`Mover::answered`] is told when there is an answer, or none in time.
    Say(Key, Box<Command>),
}

#[derive(Clone, Debug, Eq, PartialEq)]
enum Stage {
    /// Work is under way, or to be begun.
    Works(Work),
    /// It is to be said where the machine is waited for.
    Ready(Landing),
    /// All of it has gone.
    Gone,
    /// The guest stands still: it is the other node's turn as soon as the cluster says so.
    Stands,
    /// It cannot be done.
    Fails(String),
    /// It is the others' turn.
    Waits,
    /// Nothing is left to do.
    Done,
}

#[derive(Debug)]
struct Part {
    each: Move,
    stage: Stage,
    job: Option<Work>,
    /// Something was said, and has no answer yet.
    asks: bool,
    /// Not before then.
    due: Instant,
    began: Instant,
    /// Since when the guest stands still.
    stood: Option<Instant>,
    /// The other node has the machine.
    given: bool,
    /// Until then it has to be copied, and after that its guest to run there.
    until: Option<Instant>,
    figures: Figures,
}

/// How a move stands, by the state.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Fate {
    /// Not decided.
    Open,
    /// The other node has the machine, which has not been seen to run there.
    HandedOver,
    /// It runs there.
    Done,
    /// It is not moved, or not any more there.
    Over,
}

/// A node's part in all moves.
#[derive(Debug)]
pub struct Mover {
    node: NodeId,
    parts: BTreeMap<Key, Part>,
    /// What an earlier run of the service has left.
    found: Vec<Place>,
}

impl Mover {
    /// Of a node whose host may have `found` something from before a restart of the service.
    #[must_use]
    pub const fn new(node: NodeId, found: Vec<Place>) -> Self {
        Self {
            node,
            parts: BTreeMap::new(),
            found,
        }
    }

    /// What is to be done now.
    pub fn next(&mut self, now: Instant, state: &State) -> Vec<Deed> {
        self.meet(now, state);
        let mut deeds = Vec::new();
        self.parts.retain(|key, part| {
            let stays = part.follow(now, *key, state, &mut deeds);
            if stays {
                part.act(now, *key, &mut deeds);
            }
            stays
        });
        deeds
    }

    /// When [`next`](Self::next) is to be asked at the latest, even if nothing happens.
    #[must_use]
    pub fn wake_at(&self, now: Instant) -> Instant {
        let parts = self.parts.values();
        let waits = parts.flat_map(|part| [Some(part.due), part.until]);
        let waits = waits.flatten();
        let next = waits.filter(|due| *due > now).min();
        next.unwrap_or(now + limits::SAY_AGAIN)
    }

    /// Work has ended. What was replaced has nothing to say.
    pub fn ended(&mut self, now: Instant, key: Key, work: Work, result: Result<Figures, String>) {
        let Some(part) = self.parts.get_mut(&key) else {
            return;
        };
        if part.job != Some(work) {
            return;
        }
        part.job = None;
        part.due = now;
        match (work, result) {
            (Work::Expect, Ok(figures)) => {
                part.stage = match figures.landing {
                    Some(landing) => Stage::Ready(landing),
                    None => {
                        Stage::Fails("the destination did not open a migration port".to_owned())
                    }
                }
            }
            (Work::Send, Ok(figures)) => {
                let still = Duration::from_millis(figures.still);
                part.stood = Some(now.checked_sub(still).unwrap_or(now));
                part.figures = figures;
                part.stage = Stage::Stands;
                part.until = None;
            }
            (Work::Release, Ok(figures)) => {
                part.figures.copied = part.figures.copied.max(figures.copied);
                // Whoever began the move may be gone, and with him what was before.
                let stood = figures.stood.filter(|_| part.stood.is_some());
                part.figures.stood = stood.map(|stood| stood.saturating_add(part.figures.still));
                part.stage = Stage::Gone;
                part.until = Some(now + limits::ARRIVAL_MAX);
            }
            (Work::Expect | Work::Send | Work::Release, Err(mut why)) => {
                // It may be QEMU's, of any length: a command has a bound.
                cut(&mut why);
                part.stage = Stage::Fails(why);
            }
            (Work::Keep | Work::Dismiss, Ok(_)) => part.stage = Stage::Done,
            // Nobody else can do it.
            (Work::Keep | Work::Dismiss, Err(_)) => part.due = now + limits::TRY_AGAIN,
        }
    }

    /// Something that was said has an answer: whether it was taken. None in time is none.
    pub fn answered(&mut self, now: Instant, key: Key, taken: bool) {
        if let Some(part) = self.parts.get_mut(&key) {
            part.asks = false;
            part.due = now + limits::ASK_AGAIN;
            if taken && part.stage == Stage::Stands {
                // The state shows it a moment later; the guest stands still.
                part.given = true;
                part.stage = Stage::Works(Work::Release);
                part.due = now;
            }
        }
    }

    /// Whether an end of a move is still this node's: work for it is broken off where it is not.
    #[must_use]
    pub fn has(&self, key: &Key) -> bool {
        self.parts.contains_key(key)
    }

    /// Machines that leave this node: their roles, where they go, what that is about, and since when.
    pub fn leaving(&self) -> impl Iterator<Item = (&str, NodeId, Phase, Instant)> {
        let leave = self.parts.iter();
        let leave =
            leave.filter(|((end, _), part)| *end == End::Leaves && part.each.to != part.each.from);
        leave.map(|(_, part)| {
            let phase = match (&part.stage, part.stood) {
                (Stage::Works(Work::Send), None) => Phase::Copying,
                (_, Some(_)) => Phase::Switching,
                _ => Phase::Preparing,
            };
            (part.each.role.as_str(), part.each.to, phase, part.began)
        })
    }

    /// Takes note of moves that it has not heard of.
    fn meet(&mut self, now: Instant, state: &State) {
        for (role, standing) in &state.roles {
            let Some(each) = Move::of(role, standing) else {
                continue;
            };
            let epoch = each.there.epoch;
            let end = match self.node {
                node if node == each.to => End::Comes,
                node if node == each.from => End::Leaves,
                _ => continue,
            };
            let left = |place: &Place| (&place.role, place.epoch) == (role, epoch);
            let stage = match (end, standing.moving.is_some()) {
                // Its disks have gone with the service that had begun it.
                (End::Comes, true) if self.found.iter().any(left) => {
                    Stage::Fails("the service on the destination node restarted".to_owned())
                }
                (End::Comes, true) => Stage::Works(Work::Expect),
                (End::Comes, false) | (End::Leaves, true) => Stage::Waits,
                (End::Leaves, false) => Stage::Works(Work::Release),
            };
            let part = || Part::new(each, stage, now);
            self.parts.entry((end, epoch)).or_insert_with(part);
        }
        for place in std::mem::take(&mut self.found) {
            if let Some(each) = Move::over(&place, state, self.node) {
                let part = Part::new(each, Stage::Waits, now);
                self.parts.insert((End::Leaves, place.epoch), part);
            }
        }
    }
}

impl Move {
    /// A move that is under way, or has just been decided.
    fn of(role: &str, standing: &Standing) -> Option<Self> {
        let at = standing.at.as_ref()?;
        let ((from, here, gate), (to, there)) = match (&standing.moving, &at.from) {
            (Some(moving), _) => ((at.node, at.epoch, at.gate()), (moving.to, moving.epoch)),
            (None, Some(from)) if standing.arrives() => {
                ((from.node, from.epoch, from.gate), (at.node, at.epoch))
            }
            _ => return None,
        };
        let place = |resource: &String, epoch| Place {
            role: role.to_owned(),
            resource: resource.clone(),
            epoch,
        };
        let resources = || standing.role.resources.iter();
        let (machine, _) = resources().find(|(_, one)| matches!(one.kind, Kind::Machine { .. }))?;
        let disks = resources().filter(|(_, one)| matches!(one.kind, Kind::Disk { .. }));
        Some(Self {
            role: role.to_owned(),
            here: place(machine, here),
            gate,
            there: place(machine, there),
            disks: disks.map(|(name, _)| place(name, there)).collect(),
            from,
            to,
            way: standing
                .moving
                .as_ref()
                .map(|moving| moving.way)
                .unwrap_or_default(),
            // See `follow`.
            landing: None,
        })
    }

    /// None, of a machine that is here: it may stand still for one that ended while no service was here to see that.
    fn over(here: &Place, state: &State, own: NodeId) -> Option<Self> {
        let standing = state.roles.get(&here.role)?;
        let at = standing.at.as_ref()?;
        let kind = &standing.role.resources.get(&here.resource)?.kind;
        // One that has just come back is started as any other resource.
        let runs = at.reached.get(&here.resource) == Some(&Reached::Running);
        let returns = at.again.is_some() && !runs;
        let stays = standing.moving.is_none() && !standing.arrives() && !returns;
        let is_here = (at.node, at.epoch) == (own, here.epoch);
        (stays && is_here && matches!(kind, Kind::Machine { .. })).then(|| Self {
            role: here.role.clone(),
            here: here.clone(),
            gate: at.gate(),
            there: Place {
                epoch: Epoch::default(),
                ..here.clone()
            },
            disks: Vec::new(),
            from: own,
            to: own,
            way: Way::default(),
            landing: None,
        })
    }

    /// Whether it is under way, or has come about: the machine is the other node's, or is to be.
    #[must_use]
    pub fn holds(&self, state: &State) -> bool {
        self.fate(state) != Fate::Over
    }

    fn fate(&self, state: &State) -> Fate {
        let standing = state.roles.get(&self.role);
        let epoch = Some(self.there.epoch);
        let at = standing.and_then(|standing| standing.at.as_ref());
        let moving = standing.and_then(|standing| standing.moving.as_ref());
        let runs =
            at.is_some_and(|at| at.reached.get(&self.there.resource) == Some(&Reached::Running));
        match (at.map(|at| at.epoch), moving.map(|moving| moving.epoch)) {
            (at, _) if at == epoch && runs => Fate::Done,
            (at, _) if at == epoch => Fate::HandedOver,
            (_, moving) if moving == epoch => Fate::Open,
            _ => Fate::Over,
        }
    }

    /// Whether the machine is still the node's that it was to leave, and was so all the time: one that was taken back from this
    /// move is started as any other resource.
    fn is_here(&self, state: &State) -> bool {
        let standing = state.roles.get(&self.role);
        let at = standing.and_then(|standing| standing.at.as_ref());
        let own = (self.from, self.here.epoch, self.gate);
        at.is_some_and(|at| (at.node, at.epoch, at.gate()) == own && at.order == Order::Run)
    }
}

/// How long a machine may be copied. What its QEMU says of that may not be true.
fn copy_time(role: &Role) -> Duration {
    let memory = role.machine().map_or(0, |machine| machine.memory);
    limits::COPY_MAX + limits::COPY_MAX_PER_MEBIBYTE * memory
}

impl Part {
    fn new(each: Move, stage: Stage, now: Instant) -> Self {
        Self {
            each,
            stage,
            job: None,
            asks: false,
            due: now,
            began: now,
            stood: None,
            given: false,
            until: None,
            figures: Figures::default(),
        }
    }

    /// Takes note of what the state says of its move; whether there is still something to do.
    fn follow(&mut self, now: Instant, key: Key, state: &State, deeds: &mut Vec<Deed>) -> bool {
        let fate = self.each.fate(state);
        match (key.0, fate) {
            (End::Comes, Fate::Done) => return false,
            (End::Comes, Fate::Over) => return self.finish(Work::Dismiss),
            (End::Comes, Fate::HandedOver) => {}
            (_, Fate::Open) => {
                let standing = &state.roles[&self.each.role];
                let moving = standing.moving.as_ref();
                let landing = moving.and_then(|moving| moving.landing.clone());
                let fails = matches!(self.stage, Stage::Fails(_));
                if self.each.landing.is_none() && landing.is_some() && !fails {
                    self.each.landing = landing;
                    self.stage = match key.0 {
                        End::Leaves => Stage::Works(Work::Send),
                        End::Comes => Stage::Waits,
                    };
                    self.until = (key.0 == End::Leaves).then(|| now + copy_time(&standing.role));
                }
                if self.until.is_some_and(|until| until <= now) {
                    self.until = None;
                    let why = "copying the memory timed out";
                    self.stage = Stage::Fails(why.to_owned());
                }
            }
            (End::Leaves, Fate::HandedOver) => {
                self.given = true;
                let at = state.roles[&self.each.role].at.as_ref();
                if self.stage == Stage::Stands {
                    self.stage = Stage::Works(Work::Release);
                } else if self.stage == Stage::Gone && at.is_some_and(|at| at.whole) {
                    self.stage = Stage::Waits;
                }
                if self.until.is_some_and(|until| until <= now) {
                    self.until = None;
                    self.stage = Stage::Fails(
                        "the guest did not resume on the destination node in time".to_owned(),
                    );
                }
                let ends = at.is_some_and(|at| at.order == Order::Stop);
                if ends && matches!(self.stage, Stage::Fails(_)) {
                    // It is started anew.
                    self.stage = Stage::Waits;
                }
            }
            // Its figures are on their way.
            (End::Leaves, Fate::Done) if self.job == Some(Work::Release) => {}
            (End::Leaves, Fate::Done) => {
                let journey = self.journey(now, state);
                let arrived = Command::Arrived { journey };
                deeds.push(Deed::Say(key, Box::new(arrived)));
                return false;
            }
            // It frees its QEMU, which may wait for a connection on which nobody answers.
            (End::Leaves, Fate::Over) if self.job == Some(Work::Release) => {}
            (End::Leaves, Fate::Over) if self.each.is_here(state) => {
                return self.finish(Work::Keep);
            }
            (End::Leaves, Fate::Over) => return false,
        }
        true
    }

    /// The move is over: one last thing is to be done; whether it still is.
    fn finish(&mut self, work: Work) -> bool {
        if self.stage == Stage::Done {
            return false;
        }
        self.stage = Stage::Works(work);
        true
    }

    fn journey(&self, now: Instant, state: &State) -> Journey {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        // Of a guest that was paused it is not the move that keeps it from running.
        let runs = !self.figures.paused;
        let silent = self.stood.filter(|_| runs);
        let silent = silent.map(|stood| millis(now - stood));
        let landing = self.each.landing.as_ref();
        // Older members cannot read more of it.
        let is_full = state.settings.feature_level >= crate::MOVES;
        Journey {
            role: self.each.role.clone(),
            from: state.node_name(self.each.from),
            to: state.node_name(self.each.to),
            ended: 0,
            took: millis(now - self.began),
            copied: self.figures.copied,
            network: landing
                .filter(|_| is_full)
                .and_then(|landing| state.subnet_of(landing.address.ip())),
            stood: self.figures.stood.filter(|_| runs),
            silent,
            stalled: silent.map(|silent| silent.max(self.figures.slowed)),
            behind: silent.filter(|_| is_full && !self.figures.has_agent),
            failed: None,
        }
    }

    fn act(&mut self, now: Instant, key: Key, deeds: &mut Vec<Deed>) {
        if let Stage::Works(work) = self.stage {
            if self.job != Some(work) && now >= self.due {
                self.job = Some(work);
                deeds.push(Deed::Do(key, Box::new(self.each.clone()), work));
            }
            return;
        }
        if self.asks || now < self.due {
            return;
        }
        let (name, epoch) = (self.each.role.clone(), key.1);
        let command = match &self.stage {
            Stage::Ready(landing) => Command::Land {
                name,
                epoch,
                landing: landing.clone(),
            },
            Stage::Stands => Command::HandOver {
                name,
                epoch,
                paused: self.figures.paused,
            },
            Stage::Gone => Command::Gone { name, epoch },
            Stage::Fails(why) if self.given => Command::TakeBack {
                name,
                epoch,
                why: why.clone(),
            },
            Stage::Fails(why) => Command::Stay {
                name,
                epoch,
                why: why.clone(),
            },
            _ => return,
        };
        self.asks = true;
        deeds.push(Deed::Say(key, Box::new(command)));
    }
}
