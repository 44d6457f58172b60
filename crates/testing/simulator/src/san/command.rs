//! Commands: from the CDB to the disk and back.

use std::sync::Arc;

use iscsi::target::{Command, ScsiStatus, TaskId};
use scsi::sense::{Code, Key};
use scsi::{DataIn, DiskOp, Response, Resume, Status, Step, Task, Unit};

use super::{Flaw, San};
use crate::world::Context;

/// Where a command is.
#[derive(Debug)]
pub(super) enum Phase {
    /// In a call of this module.
    Stepping,
    /// Waits for the initiator's data.
    Receiving,
    /// Waits at the gate.
    Queued(DiskOp),
    /// Waits until its nexus is written down as a writer.
    Recording(DiskOp),
    /// Waits for the control plane.
    Changing,
    /// On the disk.
    Disk,
}

/// A running command.
#[derive(Debug)]
pub(super) struct Running {
    pub(super) connection: u32,
    pub(super) session: u16,
    pub(super) id: TaskId,
    pub(super) task: Task,
    pub(super) phase: Phase,
    pub(super) data_out: Vec<u8>,
    filled: usize,
    pub(super) last_read: Option<Arc<[u8]>>,
    pub(super) passed: bool,
    pub(super) aborted: bool,
    pub(super) owed: bool,
    pub(super) waits: Vec<u64>,
    /// The unit as it was when the command came; only a flawed target looks at it.
    then: Arc<Unit>,
}

impl San {
    /// A SCSI command arrived.
    pub(super) fn command(&mut self, ctx: &mut Context, connection: u32, command: &Command) {
        let Some(process) = &mut self.process else {
            return;
        };
        let Some(tsih) = process.links.get(&connection).and_then(|it| it.session) else {
            return;
        };
        let Some(session) = process.sessions.get_mut(&tsih) else {
            return;
        };
        process.keys += 1;
        let key = process.keys;
        let nexus = session.nexus.clone();
        let asked = scsi::Command {
            cdb: command.cdb.as_bytes(),
            nexus: &nexus,
            read_only: false,
            data_out_len: command.write_len,
            data_in_len: command.read_len,
            luns: &[0],
        };
        let opcode = command.cdb.as_bytes().first().copied().unwrap_or(0);
        ctx.trace.line(ctx.now, || {
            format!("san cmd {opcode:02x} k{key} c{connection} t{tsih}")
        });
        if command.lun != 0 {
            let response = scsi::no_such_lun(&asked);
            return self.answer(ctx, (connection, command.task, key), &response, None);
        }
        let unit = Arc::clone(&process.unit);
        let had_lost_writes = session.state.has_lost_writes();
        let (task, step) = Task::begin(&asked, &unit, &mut session.state);
        let telling = had_lost_writes && !session.state.has_lost_writes();
        let running = Running {
            connection,
            session: tsih,
            id: command.task,
            task,
            phase: Phase::Stepping,
            data_out: Vec::new(),
            filled: 0,
            last_read: None,
            passed: false,
            aborted: false,
            owed: false,
            waits: Vec::new(),
            then: unit,
        };
        if let Step::Done(response) = &step {
            self.answer(ctx, (connection, command.task, key), response, None);
        }
        if telling && let Some(link) = self.link(connection) {
            let stat_sn = link.engine.last_stat_sn();
            link.tellings.push((stat_sn, nexus));
        }
        if matches!(step, Step::Done(_)) {
            return;
        }
        let Some(process) = &mut self.process else {
            return;
        };
        process.running.insert(key, running);
        if let Some(session) = process.sessions.get_mut(&tsih) {
            session.tasks.insert(command.task, key);
        }
        self.step(ctx, key, step);
    }

    pub(super) fn step(&mut self, ctx: &mut Context, key: u64, step: Step) {
        match step {
            Step::Receive { len } => self.start_receiving(ctx, key, len),
            Step::Disk(op) => self.admit_to_disk(ctx, key, op),
            Step::Change(change) => self.start_change(ctx, key, change),
            // Nobody here erases a whole disk.
            Step::Wait => {
                let response = Response::error(Key::HardwareError, Code::INTERNAL_FAILURE);
                self.finish(ctx, key, &response);
            }
            // No initiator here copies.
            Step::Copy(_) => {
                let nowhere = scsi::copy::Answer::Found(Vec::new());
                self.resume(ctx, key, Resume::Copy(nowhere));
            }
            Step::Done(response) => self.finish(ctx, key, &response),
        }
    }

    pub(super) fn running(&mut self, key: u64) -> Option<&mut Running> {
        self.process.as_mut()?.running.get_mut(&key)
    }

    fn start_receiving(&mut self, ctx: &mut Context, key: u64, len: u32) {
        if len == 0 {
            return self.resume(ctx, key, Resume::DataOut(&[]));
        }
        let Some(running) = self.running(key) else {
            return;
        };
        running.data_out = vec![0; len as usize];
        running.phase = Phase::Receiving;
        let (connection, id) = (running.connection, running.id);
        if let Some(link) = self.link(connection) {
            link.engine.solicit_len(id, len, &mut link.out);
        }
    }

    pub(super) fn find(&self, connection: u32, id: TaskId) -> Option<u64> {
        let process = self.process.as_ref()?;
        let session = process.links.get(&connection)?.session?;
        process.sessions.get(&session)?.tasks.get(&id).copied()
    }

    /// A piece of data-out.
    pub(super) fn data(&mut self, connection: u32, id: TaskId, offset: u32, bytes: &[u8]) {
        let Some(key) = self.find(connection, id) else {
            return;
        };
        let Some(running) = self.running(key) else {
            return;
        };
        if !matches!(running.phase, Phase::Receiving) {
            return;
        }
        let rest = running.data_out.get_mut(offset as usize..);
        let rest = rest.unwrap_or_default();
        let len = rest.len().min(bytes.len());
        rest[..len].copy_from_slice(&bytes[..len]);
        running.filled += len;
    }

    pub(super) fn data_complete(&mut self, ctx: &mut Context, connection: u32, id: TaskId) {
        let Some(key) = self.find(connection, id) else {
            return;
        };
        let Some(running) = self.running(key) else {
            return;
        };
        if !matches!(running.phase, Phase::Receiving) {
            return;
        }
        if running.filled != running.data_out.len() {
            let response = Response::error(Key::AbortedCommand, Code::INTERNAL_FAILURE);
            return self.finish(ctx, key, &response);
        }
        let data = std::mem::take(&mut running.data_out);
        let step = self.resumed(key, Resume::DataOut(&data));
        if let Some(running) = self.running(key) {
            running.data_out = data;
        }
        if let Some(step) = step {
            self.step(ctx, key, step);
        }
    }

    /// The transfer of a command's data went wrong.
    pub(super) fn transfer_failed(
        &mut self,
        ctx: &mut Context,
        connection: u32,
        id: TaskId,
        response: &Response,
    ) {
        match self.find(connection, id) {
            Some(key) => {
                let receiving = self
                    .running(key)
                    .is_some_and(|it| matches!(it.phase, Phase::Receiving));
                if receiving {
                    self.finish(ctx, key, response);
                }
            }
            None => self.answer(ctx, (connection, id, 0), response, None),
        }
    }

    /// Goes on, by what is published now.
    pub(super) fn resumed(&mut self, key: u64, with: Resume<'_>) -> Option<Step> {
        let early = self.nature.flaw == Some(Flaw::ChecksEarly);
        let process = self.process.as_mut()?;
        let unit = Arc::clone(&process.unit);
        let running = process.running.get_mut(&key)?;
        running.phase = Phase::Stepping;
        let nexus = process.sessions.get(&running.session)?.nexus.clone();
        let unit = if early {
            Arc::clone(&running.then)
        } else {
            unit
        };
        Some(running.task.resume(with, &unit, &nexus))
    }

    pub(super) fn resume(&mut self, ctx: &mut Context, key: u64, with: Resume<'_>) {
        if let Some(step) = self.resumed(key, with) {
            self.step(ctx, key, step);
        }
    }

    /// A command that waited is checked again.
    pub(super) fn recheck(&mut self, ctx: &mut Context, key: u64, op: DiskOp) {
        let early = self.nature.flaw == Some(Flaw::ChecksEarly);
        let Some(process) = &mut self.process else {
            return;
        };
        let Some(running) = process.running.get(&key) else {
            return;
        };
        let Some(session) = process.sessions.get(&running.session) else {
            return;
        };
        let unit = if early { &running.then } else { &process.unit };
        match running.task.recheck(unit, &session.nexus) {
            Ok(()) => self.start_disk(ctx, key, op),
            Err(response) => self.finish(ctx, key, &response),
        }
    }

    pub(super) fn finish(&mut self, ctx: &mut Context, key: u64, response: &Response) {
        let Some(running) = self.take_out(key) else {
            return;
        };
        let named = (running.connection, running.id, key);
        // A session that is ending has no connection to answer on.
        let answers = self
            .link(running.connection)
            .is_some_and(|link| link.session == Some(running.session));
        if answers {
            self.answer(ctx, named, response, running.last_read.as_ref());
        }
        self.settle(ctx, key, running);
    }

    /// An aborted command has come to its end: no answer.
    pub(super) fn end_aborted(&mut self, ctx: &mut Context, key: u64) {
        let Some(running) = self.take_out(key) else {
            return;
        };
        let instant = ctx.clock.instant(ctx.now);
        if let Some(link) = self.link(running.connection)
            && link.session == Some(running.session)
        {
            link.engine.forget(running.id);
            // It may have to tell that the window is open again; its timers are looked at elsewhere.
            let _ = link.engine.tick(instant, &mut link.out);
        }
        self.settle(ctx, key, running);
    }

    fn take_out(&mut self, key: u64) -> Option<Running> {
        let process = self.process.as_mut()?;
        let running = process.running.remove(&key)?;
        if let Some(session) = process.sessions.get_mut(&running.session) {
            session.tasks.remove(&running.id);
        }
        Some(running)
    }

    fn settle(&mut self, ctx: &mut Context, key: u64, running: Running) {
        let granted = self
            .process
            .as_mut()
            .map(|process| process.gate.leave(key))
            .unwrap_or_default();
        for key in granted {
            self.granted(ctx, key);
        }
        if running.owed {
            self.zombie_gone(ctx);
        }
        for wait in running.waits {
            self.waited_for_ended(ctx, wait);
        }
    }

    pub(super) fn answer(
        &mut self,
        ctx: &mut Context,
        (connection, id, key): (u32, TaskId, u64),
        response: &Response,
        read: Option<&Arc<[u8]>>,
    ) {
        let Some(link) = self.link(connection) else {
            return;
        };
        ctx.trace.line(ctx.now, || {
            let sense = response.sense.as_ref().map_or(0, |sense| sense.code.0);
            let status = response.status as u8;
            format!("san done k{key} {status:02x} {sense:04x}")
        });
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
        let payload: Option<Arc<[u8]>> = match (&response.data, read) {
            (DataIn::Inline(bytes), _) => Some(bytes.as_slice().into()),
            (DataIn::Buffer { len }, Some(buffer)) => {
                Some(buffer[..(*len as usize).min(buffer.len())].into())
            }
            (DataIn::None, _) | (DataIn::Buffer { .. }, None) => None,
        };
        match payload {
            Some(payload) => {
                let len = payload.len();
                link.engine
                    .data_in(id, payload, 0..len, Some(&status), &mut link.out);
            }
            None => link.engine.respond(id, &status, &mut link.out),
        }
    }

    /// No room at the control plane, or at the gate.
    pub(super) fn busy(&mut self, ctx: &mut Context, key: u64, status: Status) {
        self.finish(ctx, key, &Response::status(status));
    }
}
