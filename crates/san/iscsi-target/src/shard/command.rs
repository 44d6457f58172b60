//! Commands: from the CDB to the disk and back.
//!
//! `scsi::Task` says what comes next; here it gets its data-out buffer and its answer, and goes on to
//! the disk (`disk.rs`) or to the control plane. Between any two steps a command can be aborted; every
//! step asks what is published about the unit in that very moment.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use iscsi::target::{ScsiStatus, TaskAttribute, TaskId};
use lun::gate::{Grant, Pass};
use lun::{LogicalUnit, count};
use ring::{Buffer, SharedBuffer};
use scsi::{DataIn, DiskOp, Response, Resume, Status, Step, Task, Unit};

use super::Shard;
use super::connection::Payload;
use super::connection::Telling;
use super::copy::Part;
use super::disk::OnDisk;
use super::forward::{Mailbox, Proxied};
use super::memory::Charge;
use super::order::{self, Held};
use super::route::Routed;
use super::session::{Recorded, SessionLun};
use crate::group::wire::{self, Outcome};
use crate::limits;
use crate::message::{self, ControlRequest, Reply, Ticket};
use crate::registry::SessionShared;

/// Where a command is.
#[derive(Debug)]
pub(super) enum Phase {
    /// In a call of this module.
    Stepping,
    /// Waits for the initiator's data.
    Receiving,
    /// Waits for those that it comes after.
    InLine(Held),
    /// Waits at the gate, with what it wants to do.
    Queued(Held),
    /// Waits until its nexus is recorded as a writer, with what it wants to do.
    Recording(DiskOp),
    /// Waits for the control plane.
    Changing(Arc<Ticket>),
    /// Waits until the unit is published anew.
    Waiting,
    /// On the disk.
    Disk(OnDisk),
    /// A copy that waits for its errand, the command at this place.
    Sent(usize),
    /// A copy that found a LUN too busy.
    Resting(Status),
    /// Waits for the response of the LUN's owner.
    Forwarded(Mailbox),
    /// Waits until the LUN has an owner. If `in_doubt`, it may still execute on the previous one.
    Held { in_doubt: bool },
}

/// A running command.
pub(super) struct Running {
    pub(super) generation: u32,
    pub(super) connection: usize,
    pub(super) session: usize,
    pub(super) shared: Arc<SessionShared>,
    pub(super) unit: Arc<LogicalUnit>,
    pub(super) id: TaskId,
    pub(super) attribute: TaskAttribute,
    /// Its session keeps an order in which it has a place.
    pub(super) is_in_line: bool,
    pub(super) task: Task,
    pub(super) phase: Phase,
    /// Bytes of data-out that the task wants.
    pub(super) data_out_len: u32,
    pub(super) data_out: Option<Buffer>,
    /// Bytes of it that have come: what has not come must never reach the disk.
    filled: usize,
    pub(super) last_read: Option<SharedBuffer>,
    pub(super) pass: Option<Pass>,
    /// The initiator may only read here.
    read_only: bool,
    /// Its nexus was recorded beside the device as a writer when it began, or is since.
    pub(super) recorded: bool,
    /// Its buffers, in its initiator's share.
    pub(super) charge: Charge,
    pub(super) part: Part,
    /// On a shared LUN: the route period in which it arrived.
    pub(super) period: u64,
    pub(super) routed: Option<Box<Routed>>,
    pub(super) proxied: Option<Box<Proxied>>,
    /// It ends without an answer.
    pub(super) aborted: bool,
    /// Counted as one whose end somebody waits for.
    pub(super) owed: bool,
    /// Who waits for its end.
    pub(super) waits: Vec<usize>,
    pub(super) began: Instant,
    /// It was told of as slow.
    slow: bool,
}

impl Running {
    /// A command that has begun, of a session and its connection.
    pub(super) fn new(
        connection: usize,
        (session, shared): (usize, &Arc<SessionShared>),
        lun: &SessionLun,
        id: TaskId,
        task: Task,
        began: Instant,
    ) -> Self {
        Self {
            generation: 0,
            connection,
            session,
            shared: Arc::clone(shared),
            unit: Arc::clone(&lun.unit),
            id,
            attribute: TaskAttribute::Simple,
            is_in_line: false,
            task,
            phase: Phase::Stepping,
            data_out_len: 0,
            data_out: None,
            filled: 0,
            last_read: None,
            pass: None,
            read_only: lun.read_only,
            recorded: lun.recorded == Recorded::Yes,
            charge: Charge::default(),
            part: Part::None,
            period: lun.tracked.period,
            routed: None,
            proxied: None,
            aborted: false,
            owed: false,
            waits: Vec::new(),
            began,
            slow: false,
        }
    }
}

/// A command as `scsi` takes it, of an initiator that may write.
pub(super) fn described<'a>(
    command: &'a iscsi::target::Command,
    nexus: &'a scsi::Nexus,
    luns: &'a [u16],
) -> scsi::Command<'a> {
    scsi::Command {
        cdb: command.cdb.as_bytes(),
        nexus,
        read_only: false,
        data_out_len: command.write_len,
        data_in_len: command.read_len,
        luns,
    }
}

/// A task's key in the ring and at gates: place and generation.
pub(super) fn key_of(index: usize, generation: u32) -> u64 {
    u64::from(generation) << 32 | index as u64
}

pub(super) const fn parts_of(key: u64) -> (usize, u32) {
    ((key & 0xffff_ffff) as usize, (key >> 32) as u32)
}

impl Shard {
    /// A SCSI command arrived.
    pub(super) fn command(&mut self, connection: usize, command: &iscsi::target::Command) {
        let Some(session_index) = self.connections[connection].session else {
            return;
        };
        let session = &mut self.sessions[session_index];
        count(&session.shared.commands, 1);

        // The numbers stand closer together than the LUNs, of which each has cache lines of its own.
        let place = scsi::lun_number(command.lun)
            .and_then(|number| session.numbers.binary_search(&number).ok());
        let Some(place) = place else {
            // Whoever has lost all rights shall try again after a login, which says what it may: an error would be final.
            let is_barred =
                session.luns.is_empty() && self.leaving.contains_key(&session.shared.tsih);
            let response = match is_barred {
                true => Response::status(Status::Busy),
                false => {
                    scsi::no_such_lun(&described(command, &session.shared.nexus, &session.numbers))
                }
            };
            self.answer(connection, command.task, &response, None);
            return;
        };
        if session.luns[place].unit.shared.is_some()
            && self.route(connection, (session_index, place), command)
        {
            return;
        }
        let session = &mut self.sessions[session_index];
        let asks_for_order = order::asks(command.attribute) || !session.lines.is_empty();
        let lun = &mut session.luns[place];
        lun.cancel_reported_loss(&session.shared.nexus);
        let owner = (session_index, &session.shared);
        if asks_for_order {
            let (id, task) = (command.task, Task::waiting());
            let mut running = Running::new(connection, owner, lun, id, task, self.now);
            running.attribute = command.attribute;
            return self.begin_in_line(running, command);
        }
        let scsi_command = scsi::Command {
            read_only: lun.read_only,
            ..described(command, &session.shared.nexus, &session.numbers)
        };
        let had_lost_writes = lun.state.has_lost_writes();
        let unit = lun.unit.published();
        let (task, step) = Task::begin(&scsi_command, &unit, &mut lun.state);
        let block = u64::from(unit.block_size);
        drop(unit);
        let telling = had_lost_writes && !lun.state.has_lost_writes();
        if let Step::Disk(DiskOp::Read { lba, blocks }) = step
            && task.is_plain_read()
        {
            let (offset, len) = (lba * block, u64::from(blocks) * block);
            if self.read_shared(
                connection,
                place,
                command.task,
                disk::Extent { offset, len },
            ) {
                return;
            }
        }
        let session = &self.sessions[session_index];
        let (owner, lun) = ((session_index, &session.shared), &session.luns[place]);
        let mut running = Running::new(connection, owner, lun, command.task, task, self.now);
        running.attribute = command.attribute;
        self.begun(running, step, telling);
    }

    /// A command with its first step: it is answered at once, or among those that run from now on.
    /// `telling`: it is the flush that fails because writes were lost.
    fn begun(&mut self, running: Running, step: Step, telling: bool) {
        let id = running.id;
        let step = match step {
            Step::Done(response) => {
                self.answer(running.connection, id, &response, None);
                None
            }
            step => Some(step),
        };
        if telling {
            let nexus = running.shared.nexus.clone();
            self.told_with_answer(running.connection, Arc::clone(&running.unit), nexus);
        }
        let Some(step) = step else { return };
        let index = self.enter(running);
        self.step(index, step);
    }

    /// The failed flush that reports lost writes is the last response, or one before it.
    pub(super) fn told_with_answer(
        &mut self,
        connection: usize,
        unit: Arc<LogicalUnit>,
        nexus: scsi::Nexus,
    ) {
        let Some(connection) = self.connections.get_mut(connection) else {
            return;
        };
        connection.tellings.push(Telling {
            stat_sn: connection.engine.last_stat_sn(),
            unit,
            nexus,
        });
    }

    pub(super) fn step(&mut self, index: usize, step: Step) {
        match step {
            Step::Receive { len } => self.start_receiving(index, len),
            Step::Disk(op) => self.admit(index, op),
            Step::Change(change) if self.running[index].read_only && change.concerns_others() => {
                // Who may only read must not keep others from writing, either.
                let code = scsi::sense::Code::WRITE_PROTECTED;
                self.finish(index, &Response::error(scsi::sense::Key::DataProtect, code));
            }
            Step::Change(change) => self.start_change(index, change),
            Step::Wait => {
                let running = &mut self.running[index];
                running.phase = Phase::Waiting;
                if let Some(pass) = &running.pass {
                    running.unit.gate.park(pass);
                }
            }
            Step::Copy(ask) if self.running[index].is_in_line => {
                self.go_on_in_turn(index, Held::Copy(Box::new(ask)));
            }
            Step::Copy(ask) => self.copy(index, ask),
            Step::Done(response) => self.finish(index, &response),
        }
    }

    pub(super) fn start_receiving(&mut self, index: usize, len: u32) {
        let running = &mut self.running[index];
        running.data_out_len = len;
        if len == 0 {
            return self.resume(index, |task, unit, nexus| {
                task.resume(Resume::DataOut(&[]), unit, nexus)
            });
        }
        if len > limits::DATA_OUT_BYTES_MAX {
            return self.finish(index, &Response::illegal(scsi::sense::Code::INVALID_FIELD));
        }
        let Some(buffer) = self.take_buffer(index, len as usize) else {
            return self.finish(index, &Response::status(Status::TaskSetFull));
        };
        let running = &mut self.running[index];
        running.data_out = Some(buffer);
        running.phase = Phase::Receiving;
        if let (Some(proxied), Some(buffer)) = (&mut running.proxied, &mut running.data_out) {
            let data = std::mem::take(&mut proxied.data_out);
            running.filled = data.len().min(len as usize);
            buffer[..running.filled].copy_from_slice(&data[..running.filled]);
            return self.data_arrived(index);
        }
        let (connection, id) = (running.connection, running.id);
        let connection = &mut self.connections[connection];
        connection.engine.solicit_len(id, len, &mut connection.out);
    }

    /// A buffer for a command, within its initiator's share of the pool.
    pub(super) fn take_buffer(&mut self, index: usize, len: usize) -> Option<Buffer> {
        let running = self.running.get_mut(index)?;
        let purse = &self.sessions.get(running.session)?.purse;
        // What the pool really gives: the next power of two.
        let size = len.next_power_of_two().max(ring::buffer::ALIGNMENT);
        if purse.get() + size > self.share {
            return None;
        }
        let buffer = self.pool.take(len)?;
        running.charge.add(purse, size);
        Some(buffer)
    }

    /// A piece of data-out; pieces of commands that ended already are nobody's.
    pub(super) fn data(&mut self, connection: usize, id: TaskId, offset: u32, bytes: &[u8]) {
        let Some(index) = self.find(connection, id) else {
            return;
        };
        let running = &mut self.running[index];
        count(&running.shared.bytes_written, bytes.len() as u64);
        if !matches!(running.phase, Phase::Receiving) {
            return;
        }
        let rest = running
            .data_out
            .as_mut()
            .and_then(|buffer| buffer.get_mut(offset as usize..))
            .unwrap_or_default();
        // An initiator may announce and send more than the CDB calls for; the rest is dropped.
        let len = rest.len().min(bytes.len());
        rest[..len].copy_from_slice(&bytes[..len]);
        if running.shared.negotiated.error_recovery_level > 0 {
            // What was lost on the way comes again, with what had come behind it.
            running.filled = running.filled.min(offset as usize);
        }
        running.filled += len;
    }

    pub(super) fn data_complete(&mut self, connection: usize, id: TaskId) {
        if let Some(index) = self.find(connection, id) {
            self.data_arrived(index);
        }
    }

    fn data_arrived(&mut self, index: usize) {
        let running = &mut self.running[index];
        if !matches!(running.phase, Phase::Receiving) {
            return;
        }
        running.phase = Phase::Stepping;
        let data = running.data_out.take();
        let len = running.data_out_len as usize;
        if running.filled != len {
            tracing::error!(
                filled = running.filled,
                len,
                "write data was reported as complete but is incomplete"
            );
            let code = scsi::sense::Code::INTERNAL_FAILURE;
            return self.finish(
                index,
                &Response::error(scsi::sense::Key::AbortedCommand, code),
            );
        }
        if running.routed.is_some() {
            running.data_out = data;
            return self.go_on_in_turn(index, Held::Forward);
        }
        if running.is_rerouted() {
            return self.hold(index, false);
        }
        let bytes = data
            .as_deref()
            .and_then(|bytes| bytes.get(..len))
            .unwrap_or_default();
        let step = running.task.resume(
            Resume::DataOut(bytes),
            &running.unit.published(),
            &running.shared.nexus,
        );
        running.data_out = data;
        self.step(index, step);
    }

    /// The transfer of a command's data went wrong.
    pub(super) fn transfer_failed(&mut self, connection: usize, id: TaskId, response: &Response) {
        match self.find(connection, id) {
            Some(index) if matches!(self.running[index].phase, Phase::Receiving) => {
                self.finish(index, response);
            }
            // It needed no data; its own end comes.
            Some(_) => {}
            None => self.answer(connection, id, response, None),
        }
    }

    fn start_change(&mut self, index: usize, change: scsi::Change) {
        if self.running[index].is_in_line {
            return self.go_on_in_turn(index, Held::Change(Box::new(change)));
        }
        self.ask_change(index, change);
    }

    /// Asks the control plane for a change.
    pub(super) fn ask_change(&mut self, index: usize, change: scsi::Change) {
        let running = &mut self.running[index];
        if running.is_rerouted() {
            return self.hold(index, false);
        }
        let Some(place) = running.unit.place() else {
            return self.finish(index, &Response::status(Status::Busy));
        };
        let ticket = Arc::new(Ticket::new(place));
        running.phase = Phase::Changing(Arc::clone(&ticket));
        let request = ControlRequest::Change {
            unit: Arc::clone(&running.unit),
            nexus: running.shared.nexus.clone(),
            change,
            ticket,
            reply: Reply {
                shard: self.index,
                key: key_of(index, running.generation),
            },
        };
        if self.links.control.try_send(request).is_err() {
            self.finish(index, &Response::status(Status::Busy));
        }
    }

    /// The control plane answers, perhaps for a command that was aborted meanwhile.
    pub(super) fn changed(&mut self, key: u64, result: Result<(), Response>) {
        let (index, generation) = parts_of(key);
        let current = self
            .running
            .get_mut(index)
            .filter(|r| r.generation == generation);
        let Some(running) = current else { return };
        let phase = std::mem::replace(&mut running.phase, Phase::Stepping);
        if running.aborted {
            return self.end_aborted(index);
        }
        let sense = result
            .as_ref()
            .err()
            .and_then(|response| response.sense.as_ref());
        let is_unsaved = sense.is_some_and(|sense| sense.key == scsi::sense::Key::HardwareError);
        let is_fenced = running
            .unit
            .shared
            .as_ref()
            .is_some_and(lun::route::Shared::has_failed);
        match phase {
            Phase::Changing(_) if is_unsaved && (is_fenced || running.is_rerouted()) => {
                self.hold(index, true)
            }
            Phase::Changing(_) => self.resume(index, |task, unit, nexus| {
                task.resume(Resume::Changed(result), unit, nexus)
            }),
            phase => running.phase = phase,
        }
    }

    /// The unit of a command that may wait for that is published anew.
    pub(super) fn published(&mut self, index: usize) {
        let running = self.running.get(index);
        if running.is_some_and(|it| matches!(it.phase, Phase::Waiting)) {
            self.resume(index, |task, unit, nexus| {
                task.resume(Resume::Published, unit, nexus)
            });
        }
    }

    pub(super) fn resume(
        &mut self,
        index: usize,
        resume: impl FnOnce(&mut Task, &Unit, &scsi::Nexus) -> Step,
    ) {
        let running = &mut self.running[index];
        running.phase = Phase::Stepping;
        let step = resume(
            &mut running.task,
            &running.unit.published(),
            &running.shared.nexus,
        );
        self.step(index, step);
    }

    /// Writes down, once for each, commands that take so long that their initiator is about to lose
    /// patience, and where they are.
    pub(super) fn tell_slow(&mut self) {
        for (_, running) in &mut self.running {
            let age = self.now.saturating_duration_since(running.began);
            // A copy may take long; what it has sent may not.
            let waits = matches!(running.phase, Phase::Waiting | Phase::Sent(_));
            if running.slow || waits || age < limits::SLOW_COMMAND {
                continue;
            }
            running.slow = true;
            tracing::warn!(
                device = %running.unit.name,
                initiator = %running.shared.nexus.initiator,
                tag = ?running.id,
                phase = ?running.phase,
                data_out = running.data_out_len,
                filled = running.filled,
                admitted = running.pass.is_some(),
                aborted = running.aborted,
                seconds = age.as_secs(),
                "slow command has not completed"
            );
        }
    }

    pub(super) fn finish(&mut self, index: usize, response: &Response) {
        let mut running = self.take_out(index);
        if let Some(copy) = running.part.errand_of() {
            return self.errand_ended(copy, running, Some(response));
        }
        let age = self.now.saturating_duration_since(running.began);
        let counts = running.unit.counters.of(self.index);
        counts.answered(age, running.task.way());
        let read = running.last_read.take();
        if let Some(proxied) = running.proxied.take() {
            let message = wire::done(response, read.as_deref().unwrap_or_default(), proxied.seen);
            proxied.responder.send(message);
            return self.settle(running);
        }
        let was_read = read.is_some();
        self.answer(running.connection, running.id, response, read);
        // What was read goes on counting until it is sent.
        if was_read && let Some(connection) = self.connections.get_mut(running.connection) {
            connection
                .queued
                .absorb(std::mem::take(&mut running.charge));
        }
        self.settle(running);
    }

    /// An aborted command has come to its end: no answer.
    pub(super) fn end_aborted(&mut self, index: usize) {
        let mut running = self.take_out(index);
        if let Some(proxied) = running.proxied.take() {
            proxied
                .responder
                .send(wire::message(&Outcome::Aborted, Vec::new()));
        }
        if let Some(copy) = running.part.errand_of() {
            return self.errand_ended(copy, running, None);
        }
        if let Some(connection) = self.connections.get_mut(running.connection)
            && connection.session == Some(running.session)
        {
            connection.engine.forget(running.id);
            // The engine may have to tell that the window is open again.
            connection.tick_soon = true;
            self.mark(running.connection);
        } else if let Some(session) = self.sessions.get(running.session)
            && let Some(membership) = &session.membership
        {
            // Its connection has gone, and the session goes on.
            membership.forget(running.id);
        }
        self.settle(running);
    }

    pub(super) fn take_out(&mut self, index: usize) -> Running {
        let running = self.running.remove(index);
        // An errand has the tag of its copy.
        if let Some(session) = self.sessions.get_mut(running.session)
            && running.part.errand_of().is_none()
        {
            session.tasks.remove(running.id);
        }
        if running.is_in_line {
            let key = key_of(index, running.generation);
            self.leave_line(running.session, &running.unit, key);
        }
        running
    }

    /// Gives the pass back, and tells who waits.
    pub(super) fn settle(&mut self, mut running: Running) {
        if let Some(pass) = running.pass.take() {
            let grants = running.unit.gate.release(pass);
            self.deliver(&running.unit, grants);
        }
        if running.owed && running.unit.zombie_gone() {
            let unit = Arc::clone(&running.unit);
            if let Some(place) = unit.place() {
                let recovered = ControlRequest::Recovered { place, unit };
                // Without room the control plane's next look finds it.
                let _ = self.links.control.try_send(recovered);
            }
        }
        for wait in running.waits {
            self.waited_for_ended(wait);
        }
    }

    pub(super) fn deliver(&self, unit: &LogicalUnit, grants: Vec<Grant>) {
        if !grants.is_empty() {
            message::deliver(&self.links.peers, &unit.gate, grants);
        }
    }

    fn answer(
        &mut self,
        connection: usize,
        id: TaskId,
        response: &Response,
        read: Option<SharedBuffer>,
    ) {
        let Some(connection_state) = self.connections.get_mut(connection) else {
            return;
        };
        let sense = response
            .sense
            .as_ref()
            .map(scsi::Sense::to_bytes)
            .unwrap_or_default();
        let status = ScsiStatus {
            status: response.status as u8,
            sense: &sense,
            transfer: response.transfer,
        };
        let payload = match (&response.data, read) {
            (DataIn::Inline(bytes), _) => {
                Some((Payload::Inline(bytes.as_slice().into()), bytes.len()))
            }
            (DataIn::Buffer { len }, Some(buffer)) => {
                let len = (*len as usize).min(buffer.len());
                Some((Payload::Disk(buffer), len))
            }
            (DataIn::None, _) | (DataIn::Buffer { .. }, None) => None,
        };
        let (engine, out) = (&mut connection_state.engine, &mut connection_state.out);
        match payload {
            Some((payload, len)) => {
                if let Some(session) = connection_state.session.and_then(|s| self.sessions.get(s)) {
                    session
                        .shared
                        .bytes_read
                        .fetch_add(len as u64, Ordering::Relaxed);
                }
                engine.data_in(id, payload, 0..len, Some(&status), out);
            }
            None => engine.respond(id, &status, out),
        }
        self.mark(connection);
    }

    pub(super) fn find(&self, connection: usize, id: TaskId) -> Option<usize> {
        let session = self.connections.get(connection)?.session?;
        self.sessions.get(session)?.tasks.get(id)
    }
}
