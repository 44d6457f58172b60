//! Virtual machines that move while they run.
//!
//! `Depart` → the other node gets ready → `Land` → memory is copied → the guest stands still → `HandOver`, the point from
//! which the other node has it → its last state follows. Until `HandOver` the machine is where it was, and `Stay`, or
//! whatever else ends the move, needs nothing to be undone here: both nodes see that there is none any more. After it
//! `TakeBack` undoes it, as long as nobody has seen the guest run over there.

use std::net::IpAddr;

use super::{Outcome, State, cut, unknown};
use crate::command::{Answer, Cause, Command, Refusal};
use crate::events::Code;
use crate::guest::{Ending, Journey};
use crate::limits;
use crate::model::{
    Again, Epoch, Landing, Life, Millis, Moving, NodeId, Order, Origin, Placement, Wait,
};

impl State {
    pub(super) fn change_moves(&mut self, at: Millis, command: &Command) -> Outcome {
        match command {
            Command::Depart { name, epoch, to } => self.depart(at, name, *epoch, *to)?,
            Command::Land {
                name,
                epoch,
                landing,
            } => self.land(at, name, *epoch, landing)?,
            Command::HandOver {
                name,
                epoch,
                paused,
            } => self.hand_over(name, *epoch, *paused)?,
            Command::Stay { name, epoch, why } => self.stay(at, name, *epoch, why)?,
            Command::Recall { name, to, why } => self.recall(at, name, *to, why)?,
            Command::Gone { name, epoch } => self.placed(name, *epoch)?.whole = true,
            Command::TakeBack { name, epoch, why } => self.take_back(at, name, *epoch, why)?,
            Command::Arrived { journey } => {
                self.note(at, Code::MachineMoved, &journey.role, &told(journey));
                self.remember(at, journey.clone());
            }
            _ => return Err(Refusal::Form),
        }
        Ok(Answer::Done)
    }

    fn remember(&mut self, at: Millis, mut journey: Journey) {
        journey.ended = at;
        journey.failed.as_mut().into_iter().for_each(cut);
        // One that is tried again and again for the same reason takes no others' place.
        let again = self.journeys.back_mut().filter(|last| {
            journey.failed.is_some()
                && (&last.role, &last.to, &last.failed)
                    == (&journey.role, &journey.to, &journey.failed)
        });
        if let Some(last) = again {
            *last = journey;
            return;
        }
        if self.journeys.len() >= limits::JOURNEYS_MAX {
            self.journeys.pop_front();
        }
        self.journeys.push_back(journey);
    }

    /// A move that is still under way.
    fn moving(&mut self, name: &str, epoch: Epoch) -> Result<&mut Moving, Refusal> {
        let moving = self.standing(name)?.moving.as_mut();
        let moving = moving.filter(|moving| moving.epoch == epoch);
        moving.ok_or_else(|| stale(name))
    }

    fn depart(&mut self, at: Millis, name: &str, epoch: Epoch, to: NodeId) -> Result<(), Refusal> {
        let there = self.nodes.get(&to).ok_or_else(|| unknown("node", &to))?;
        let is_down = there.life == Life::Down;
        let next = self.next_epoch(name)?;
        let way = self.settings.moves.way;
        let placement = self.placed(name, epoch)?;
        if is_down || placement.order == Order::Stop || placement.node == to {
            return Err(stale(name));
        }
        let standing = self.standing(name)?;
        if standing.moving.is_some() || standing.arrives() || !standing.is_machine() {
            return Err(stale(name));
        }
        standing.moving = Some(Moving {
            to,
            epoch: next,
            since: at,
            way: match standing.post_copy {
                true => way.with_post_copy(),
                false => way,
            },
            landing: None,
        });
        if standing.target != Some(to) {
            // It cannot go where somebody wants it, and goes there instead. Whoever asks from now on has it move on.
            standing.forget_target();
        }
        self.epoch = next;
        Ok(())
    }

    /// A node waits for a machine, whose memory is copied from now on.
    fn land(
        &mut self,
        at: Millis,
        name: &str,
        epoch: Epoch,
        landing: &Landing,
    ) -> Result<(), Refusal> {
        let moving = self.moving(name, epoch)?;
        let is_known = moving.landing.replace(landing.clone()).is_some();
        let (to, way) = (moving.to, moving.way);
        let standing = self.standing(name)?;
        let here = standing.at.as_ref().map(|here| here.node);
        // One that is tried again and again is told once.
        if is_known || standing.stays > 0 {
            return Ok(());
        }
        let [from, to] = [here.unwrap_or_default(), to].map(|node| self.node_name(node));
        let network = self.subnet_of(landing.address.ip());
        let over = network.map(|network| format!(" over {network}"));
        let encrypted = match way.encrypted {
            true => "encrypted",
            false => "not encrypted",
        };
        let post_copy = match way.post_copy {
            true => ", with post-copy",
            false => "",
        };
        let over = over.unwrap_or_default();
        let detail = format!("from {from} to {to}{over}, {encrypted}{post_copy}");
        self.note(at, Code::MachineLeaves, name, &detail);
        Ok(())
    }

    /// The network that an address is in, by its subnet.
    pub(crate) fn subnet_of(&self, address: IpAddr) -> Option<String> {
        let mut networks = self.networks.iter();
        let network = networks.find(|network| network.subnet.contains(&address));
        network.map(|network| network.subnet.to_string())
    }

    fn next_epoch(&self, name: &str) -> Result<Epoch, Refusal> {
        let next = self.epoch.0.checked_add(1).map(Epoch);
        next.ok_or_else(|| stale(name))
    }

    fn hand_over(&mut self, name: &str, epoch: Epoch, paused: bool) -> Result<(), Refusal> {
        let moving = self.moving(name, epoch)?;
        let (to, is_ready) = (moving.to, moving.landing.is_some());
        let is_split = moving.way.post_copy;
        let there = self.nodes.get(&to);
        if !is_ready || there.is_none_or(|node| node.life == Life::Down) {
            return Err(stale(name));
        }
        let standing = self.standing(name)?;
        let here = standing.at.as_ref().ok_or_else(|| stale(name))?;
        let from = Origin {
            node: here.node,
            epoch: here.epoch,
            gate: here.device_epoch.unwrap_or_else(|| here.gate()),
        };
        // It is fenced from the disks, and its guest stands still.
        standing.at = Some(Placement {
            from: Some(from),
            paused,
            ..Placement::new(to, epoch, Wait::NONE)
        });
        standing.paused = paused.then_some(epoch);
        standing.moving = None;
        if standing.target == Some(to) {
            standing.forget_target();
        }
        standing.stayed = None;
        standing.stays = 0;
        standing.follows_from = is_split.then_some(from.node);
        standing.homeless = false;
        Ok(())
    }

    fn stay(&mut self, at: Millis, name: &str, epoch: Epoch, why: &str) -> Result<(), Refusal> {
        let moving = self.moving(name, epoch)?;
        let (to, since) = (moving.to, moving.since);
        let here = self.standing(name)?.at.as_ref().map(|here| here.node);
        self.stays(at, name, (here.unwrap_or_default(), to), since, why)
    }

    /// A machine that was to move runs on where it is.
    fn stays(
        &mut self,
        at: Millis,
        name: &str,
        (here, to): (NodeId, NodeId),
        since: Millis,
        why: &str,
    ) -> Result<(), Refusal> {
        let standing = self.standing(name)?;
        standing.moving = None;
        if [here, to].map(Some).contains(&standing.target) {
            standing.forget_target();
        }
        // Who has asked for another node since does not wait until this one would be tried again.
        standing.stayed = standing.target.is_none().then_some(at);
        standing.stays = standing.stays.saturating_add(1);
        // Where there is another node, that one is tried next.
        standing.avoid = Some(to);
        self.tell_of_stay(at, name, (here, to), since, why);
        Ok(())
    }

    /// Somebody who has asked for a move wants it no more.
    fn recall(&mut self, at: Millis, name: &str, to: NodeId, why: &str) -> Result<(), Refusal> {
        let standing = self.standing(name)?;
        let here = standing.at.as_ref().map(|at| at.node);
        let here = here.filter(|_| standing.asked_to() == Some(to));
        let here = here.ok_or_else(|| stale(name))?;
        standing.forget_target();
        if standing.moving.is_none() {
            // Whoever waits for the move hears why there is none.
            standing.stayed = Some(at);
        }
        self.tell_of_stay(at, name, (here, to), at, why);
        Ok(())
    }

    fn tell_of_stay(
        &mut self,
        at: Millis,
        name: &str,
        (here, to): (NodeId, NodeId),
        since: Millis,
        why: &str,
    ) {
        let [from, to] = [here, to].map(|node| self.node_name(node));
        let mut detail = format!("to {to}: {why}");
        cut(&mut detail);
        self.note(at, Code::MachineStays, name, &detail);
        let journey = Journey {
            role: name.to_owned(),
            from,
            to,
            ended: at,
            took: at.saturating_sub(since),
            copied: 0,
            network: None,
            stood: None,
            silent: None,
            stalled: None,
            behind: None,
            failed: Some(why.to_owned()),
        };
        self.remember(at, journey);
    }

    /// Whether a placement's machine may run: all of it is there, or it has come from nowhere.
    #[must_use]
    pub fn is_whole(&self, place: &crate::Place) -> bool {
        let standing = self.roles.get(&place.role);
        let at = standing.and_then(|standing| standing.at.as_ref());
        let at = at.filter(|at| at.epoch == place.epoch && at.order == Order::Run);
        at.is_some_and(|at| at.from.is_none() || at.whole)
    }

    /// Whether a placement's machine was paused before it came there, and is not to run before somebody resumes it.
    #[must_use]
    pub fn comes_paused(&self, place: &crate::Place) -> bool {
        let standing = self.roles.get(&place.role);
        let at = standing.and_then(|standing| standing.at.as_ref());
        at.is_some_and(|at| at.epoch == place.epoch && at.paused)
    }

    /// A machine that was seen to run where it is does not go back from there.
    pub(super) fn has_arrived(&mut self, name: &str) {
        if let Some(standing) = self.roles.get_mut(name)
            && !standing.arrives()
            && let Some(at) = &mut standing.at
        {
            at.from = None;
        }
    }

    /// The node that a machine came from goes on with it. Whether it may is for the SAN to say: see [`Again`]. Where it has no
    /// disks nobody can: it ends where it is, and is started anew.
    fn take_back(
        &mut self,
        at: Millis,
        name: &str,
        epoch: Epoch,
        why: &str,
    ) -> Result<(), Refusal> {
        let (next, knows_endings) = (self.next_epoch(name)?, self.knows_endings());
        let placement = self.placed(name, epoch)?;
        let (to, order, paused) = (placement.node, placement.order, placement.paused);
        let from = placement.from.ok_or_else(|| stale(name))?;
        let there = self.nodes.get(&from.node);
        let is_up = there.is_some_and(|node| node.life != Life::Down);
        let standing = self.standing(name)?;
        if !is_up || order == Order::Stop || !standing.arrives() {
            return Err(stale(name));
        }
        if knows_endings && self.roles[name].role.fenced(&self.disks).is_empty() {
            let what = why.to_owned();
            return self.stop(at, name, epoch, &Cause::Failed { what });
        }
        let again = Again {
            epoch: next,
            after: from.gate,
        };
        let standing = self.standing(name)?;
        standing.at = Some(Placement {
            again: Some(again),
            ..Placement::new(from.node, from.epoch, Wait::NONE)
        });
        standing.paused = paused.then_some(from.epoch);
        standing.follows_from = None;
        // What waits for it there has yet to be ended before it is started anew anywhere.
        standing.left.insert(to);
        self.epoch = next;
        self.stays(at, name, (from.node, to), at, why)
    }

    /// A node is lost: machines that were on their way to it go on where they were, and those that came from it cannot go
    /// back.
    pub(super) fn lose_travellers(&mut self, at: Millis, node: NodeId) {
        let knows_endings = self.knows_endings();
        let mut backs = Vec::new();
        let mut waits = Vec::new();
        for (name, standing) in &mut self.roles {
            if standing.is_machine() && standing.asked_to() == Some(node) {
                waits.push(name.clone());
            }
            let Some(placement) = &mut standing.at else {
                continue;
            };
            if placement.from.is_some_and(|from| from.node == node) {
                if placement.whole {
                    placement.from = None;
                } else {
                    // Nobody can say any more that all of it has gone: it is started anew.
                    placement.order = Order::Stop;
                    if knows_endings {
                        standing.ending = Ending::ShutDown;
                    }
                }
            } else if placement.node == node && placement.from.is_some() {
                backs.push((name.clone(), placement.epoch));
            }
        }
        for name in waits {
            // Somebody has asked for this node, and not for any other one.
            let _ = self.recall(at, &name, node, "the destination node went down");
        }
        for (name, epoch) in backs {
            // One that is refused has run there, and is lost with the node.
            let _ = self.take_back(at, &name, epoch, "the destination node went down");
        }
    }
}

/// What people are told of a machine that has moved.
fn told(journey: &Journey) -> String {
    let mut text = format!("from {} to {}", journey.from, journey.to);
    if let Some(stood) = journey.stood.or(journey.silent) {
        text.push_str(&format!("; downtime {stood} ms"));
    }
    if let Some(behind) = journey.behind {
        text.push_str(&format!(
            "; the guest's clock may be {behind} ms behind because no guest agent is running"
        ));
    }
    text
}

fn stale(name: &str) -> Refusal {
    Refusal::Stale {
        name: name.to_owned(),
    }
}
