//! The order that tasks ask for (SAM-5, task attributes).
//!
//! | attribute | it begins | those that come after it begin |
//! |---|---|---|
//! | SIMPLE | at once | at once |
//! | ORDERED | when all older ones have ended | when it has ended |
//! | HEAD OF QUEUE | at once | when it has ended |
//!
//! Over all sessions the unit's gate ([`lun::gate`]) sees to that: an ORDERED task has it for itself, whatever it does. But
//! a task comes to the gate only when its data is there and if it goes to the disk. What a session has begun beside
//! the gate is known here, in a [`Line`], and an ORDERED task goes to the gate after it. So nobody waits for data that
//! another initiator has announced and does not send.
//!
//! As long as everything is SIMPLE, as with nearly all initiators, there is no line, and nothing is asked but whether there
//! is one.

use std::sync::Arc;

use iscsi::target::{Command, TaskAttribute};
use lun::LogicalUnit;
use lun::gate::{Claim, Entry};
use scsi::{Change, DiskOp, Response, Status, Task};

use super::Shard;
use super::command::{Phase, Running, described, key_of, parts_of};

/// Tasks of a session on one unit in the order in which they came, while one of them asks for one.
#[derive(Debug)]
pub(super) struct Line {
    unit: Arc<LogicalUnit>,
    members: Members,
}

#[derive(Debug, Default)]
struct Members(Vec<Member>);

#[derive(Debug)]
struct Member {
    key: u64,
    attribute: TaskAttribute,
    /// It has its pass or waits for it there: the gate knows that it is older than those that come now.
    is_at_gate: bool,
}

/// What a task goes on with after a wait.
#[derive(Debug)]
pub(super) enum Held {
    /// It has not begun. Those that bring data have, so that none is lost.
    Command(Box<Command>),
    Disk(DiskOp),
    Change(Box<Change>),
    /// What a copy asks for. It has no pass of its own: what it sends to LUNs has.
    Copy(Box<scsi::copy::Ask>),
    /// It goes to the LUN's owner, whose gate orders it among other sessions.
    Forward,
}

/// Whether a task asks for an order.
pub(super) const fn asks(attribute: TaskAttribute) -> bool {
    matches!(
        attribute,
        TaskAttribute::Ordered | TaskAttribute::HeadOfQueue
    )
}

impl Members {
    /// Those that may go on now, or have.
    fn ready(&self) -> impl Iterator<Item = u64> {
        // What is true of all that stand before a member.
        let (mut are_at_gate, mut are_simple) = (true, true);
        let is_ready = move |member: &&Member| {
            let is_ready = match member.attribute {
                TaskAttribute::HeadOfQueue => true,
                TaskAttribute::Ordered => are_at_gate,
                _ => are_simple,
            };
            are_at_gate &= member.is_at_gate;
            are_simple &= !asks(member.attribute);
            is_ready
        };
        self.0.iter().filter(is_ready).map(|member| member.key)
    }

    fn reach_gate(&mut self, key: u64) {
        let mut members = self.0.iter_mut();
        if let Some(member) = members.find(|member| member.key == key) {
            member.is_at_gate = true;
        }
    }

    fn leave(&mut self, key: u64) {
        self.0.retain(|member| member.key != key);
    }

    /// Whether somebody still asks for an order.
    fn is_needed(&self) -> bool {
        self.0.iter().any(|member| asks(member.attribute))
    }
}

impl Running {
    fn is_at_gate(&self) -> bool {
        self.pass.is_some() || matches!(self.phase, Phase::Queued(_))
    }
}

impl Shard {
    /// Begins a command that asks for an order, or that comes while others of its session do.
    pub(super) fn begin_in_line(&mut self, running: Running, command: &Command) {
        let index = self.enter(running);
        self.line_up(index);
        if command.write_len > 0 {
            self.begin_late(index, command);
        } else {
            self.go_on_in_turn(index, Held::Command(Box::new(command.clone())));
        }
    }

    /// Enters a task into its session's line; one that is formed takes in those that run already.
    pub(super) fn line_up(&mut self, index: usize) {
        let running = &self.running[index];
        let (place, unit) = (running.session, Arc::clone(&running.unit));
        let member = Member {
            key: key_of(index, running.generation),
            attribute: running.attribute,
            is_at_gate: false,
        };
        let Some(session) = self.sessions.get_mut(place) else {
            return;
        };
        let mut lines = session.lines.iter_mut();
        if let Some(line) = lines.find(|line| Arc::ptr_eq(&line.unit, &unit)) {
            line.members.0.push(member);
            self.running[index].is_in_line = true;
            return;
        }
        if !asks(member.attribute) {
            return;
        }
        let mut members = Members::default();
        for older in session.tasks.places() {
            let Some(running) = self.running.get_mut(older) else {
                continue;
            };
            if older != index && Arc::ptr_eq(&running.unit, &unit) {
                running.is_in_line = true;
                members.0.push(Member {
                    key: key_of(older, running.generation),
                    attribute: running.attribute,
                    is_at_gate: running.is_at_gate(),
                });
            }
        }
        members.0.push(member);
        session.lines.push(Line { unit, members });
        self.running[index].is_in_line = true;
    }

    /// A task goes on with something when it is its turn.
    pub(super) fn go_on_in_turn(&mut self, index: usize, held: Held) {
        if self.has_turn(index) {
            self.go_on(index, held);
        } else {
            self.running[index].phase = Phase::InLine(held);
        }
    }

    /// Whether it is a task's turn; only those in line have to ask.
    pub(super) fn has_turn(&self, index: usize) -> bool {
        let running = &self.running[index];
        let session = self.sessions.get(running.session);
        let mut lines = session.map_or(&[][..], |it| it.lines.as_slice()).iter();
        let line = lines.find(|line| Arc::ptr_eq(&line.unit, &running.unit));
        let key = key_of(index, running.generation);
        line.is_none_or(|line| line.members.ready().any(|ready| ready == key))
    }

    /// It is a task's turn in its session. An ORDERED one waits at the gate for all others, whatever it wants.
    fn go_on(&mut self, index: usize, held: Held) {
        let running = &self.running[index];
        let needs_pass = running.attribute == TaskAttribute::Ordered && running.pass.is_none();
        match held {
            Held::Disk(op) => self.admit_late(index, op),
            Held::Copy(ask) => self.copy(index, *ask),
            Held::Forward => self.forward(index),
            held if needs_pass => match self.enter_gate(index, Claim::All) {
                Entry::Granted(pass) => {
                    self.running[index].pass = Some(pass);
                    self.go_on_past_gate(index, held);
                }
                Entry::Queued => self.running[index].phase = Phase::Queued(held),
                Entry::Full => self.finish(index, &Response::status(Status::TaskSetFull)),
            },
            held => self.go_on_past_gate(index, held),
        }
    }

    /// Nothing is left to wait for.
    pub(super) fn go_on_past_gate(&mut self, index: usize, held: Held) {
        match held {
            Held::Command(command) => self.begin_late(index, &command),
            Held::Disk(op) => self.recheck(index, op),
            Held::Change(change) => self.ask_change(index, *change),
            Held::Copy(ask) => self.copy(index, *ask),
            Held::Forward => self.forward(index),
        }
    }

    /// A task of the line has come to the gate: an ORDERED one may come after it.
    pub(super) fn reached_gate(&mut self, index: usize) {
        let running = &self.running[index];
        let key = key_of(index, running.generation);
        let (session, unit) = (running.session, Arc::clone(&running.unit));
        self.change_line(session, &unit, |members| members.reach_gate(key));
    }

    /// A task has ended: others may have their turn.
    pub(super) fn leave_line(&mut self, session: usize, unit: &Arc<LogicalUnit>, key: u64) {
        self.change_line(session, unit, |members| members.leave(key));
    }

    fn change_line(
        &mut self,
        session: usize,
        unit: &Arc<LogicalUnit>,
        change: impl FnOnce(&mut Members),
    ) {
        let Some(session) = self.sessions.get_mut(session) else {
            return;
        };
        let mut lines = session.lines.iter();
        let Some(place) = lines.position(|line| Arc::ptr_eq(&line.unit, unit)) else {
            return;
        };
        let members = &mut session.lines[place].members;
        change(members);
        // Not from in here: each that goes on may end at once, and let others go on.
        let waits = |key: &u64| {
            let running = self.running.get(parts_of(*key).0);
            running.is_some_and(|it| matches!(it.phase, Phase::InLine(_)))
        };
        self.in_turn.extend(members.ready().filter(waits));
        if !members.is_needed() {
            session.lines.swap_remove(place);
        }
    }

    /// Those whose turn has come go on.
    pub(super) fn take_turns(&mut self) {
        while let Some(key) = self.in_turn.pop_front() {
            let (index, generation) = parts_of(key);
            let Some(running) = self.running.get_mut(index) else {
                continue;
            };
            // It may have been named twice, or have ended.
            if running.generation != generation || !matches!(running.phase, Phase::InLine(_)) {
                continue;
            }
            let phase = std::mem::replace(&mut running.phase, Phase::Stepping);
            if let Phase::InLine(held) = phase {
                self.go_on(index, held);
            }
        }
    }

    /// Begins a command that has waited: only now it is looked at, and told what its nexus has to be told.
    fn begin_late(&mut self, index: usize, command: &Command) {
        let running = &self.running[index];
        if running.is_rerouted() {
            return self.hold(index, false);
        }
        let (place, unit) = (running.session, Arc::clone(&running.unit));
        let Some(session) = self.sessions.get_mut(place) else {
            return;
        };
        let mut luns = session.luns.iter_mut();
        let Some(lun) = luns.find(|lun| Arc::ptr_eq(&lun.unit, &unit)) else {
            // It left the map, which ends its commands.
            return self.finish(index, &Response::status(Status::Busy));
        };
        let scsi_command = scsi::Command {
            read_only: lun.read_only,
            ..described(command, &session.shared.nexus, &session.numbers)
        };
        let had_lost_writes = lun.state.has_lost_writes();
        let (task, step) = Task::begin(&scsi_command, &unit.published(), &mut lun.state);
        let telling = had_lost_writes && !lun.state.has_lost_writes();
        let running = &mut self.running[index];
        let (connection, nexus) = (running.connection, running.shared.nexus.clone());
        running.task = task;
        self.step(index, step);
        if telling {
            self.told_with_answer(connection, unit, nexus);
        }
    }

    /// After a wait: does what was allowed then still hold?
    fn admit_late(&mut self, index: usize, op: DiskOp) {
        let running = &self.running[index];
        let checked = running
            .task
            .recheck(&running.unit.published(), &running.shared.nexus);
        match checked {
            Ok(()) => self.admit(index, op),
            Err(response) => self.finish(index, &response),
        }
    }
}

#[cfg(test)]
mod tests {
    use TaskAttribute::{HeadOfQueue, Ordered, Simple};

    use super::*;

    /// Which of some tasks may go on, once some have ended and some are at the gate.
    fn ready(tasks: &[TaskAttribute], ended: &[u64], at_gate: &[u64]) -> Vec<u64> {
        let member = |(key, attribute): (u64, &TaskAttribute)| Member {
            key,
            attribute: *attribute,
            is_at_gate: false,
        };
        let mut members = Members((0..).zip(tasks).map(member).collect());
        at_gate.iter().for_each(|key| members.reach_gate(*key));
        ended.iter().for_each(|key| members.leave(*key));
        members.ready().collect()
    }

    #[test]
    fn who_waits_for_whom() {
        let tasks = [Simple, Simple, Ordered, Simple, Ordered, Simple];
        for (ended, at_gate, expected) in [
            (&[][..], &[][..], &[0, 1][..]),
            (&[1], &[], &[0]),
            (&[0, 1], &[], &[2]),
            // An ORDERED one is the gate's from where all older ones are there.
            (&[], &[0], &[0, 1]),
            (&[1], &[0], &[0, 2]),
            (&[], &[0, 1], &[0, 1, 2]),
            (&[], &[0, 1, 2], &[0, 1, 2]),
            // What comes after it waits for its end.
            (&[0, 1], &[2], &[2]),
            (&[0, 1, 2], &[], &[3]),
            (&[0, 1, 2], &[3], &[3, 4]),
            (&[0, 1, 2, 3, 4], &[], &[5]),
        ] {
            let found = ready(&tasks, ended, at_gate);
            assert_eq!(found, expected, "{ended:?} {at_gate:?}");
        }
        let tasks = [Simple, HeadOfQueue, Simple, Ordered, HeadOfQueue, Simple];
        for (ended, at_gate, expected) in [
            (&[][..], &[][..], &[0, 1, 4][..]),
            (&[0], &[1], &[1, 4]),
            (&[0, 1], &[], &[2, 4]),
            (&[0, 1], &[2], &[2, 3, 4]),
            (&[0, 1, 2, 3], &[4], &[4]),
            (&[0, 1, 2, 3, 4], &[], &[5]),
        ] {
            let found = ready(&tasks, ended, at_gate);
            assert_eq!(found, expected, "{ended:?} {at_gate:?}");
        }
    }
}
