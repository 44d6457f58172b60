//! Both ends of a forwarded command: on the gateway that has the session, and on the LUN's owner.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use gateway::link::{Message, Responder};
use iscsi::target::{Cdb, Command, ScsiStatus, TaskAttribute, TaskId};
use lun::count;
use lun::route::Path;
use scsi::{Nexus, Response, Status, Task, Unit};
use tokio::sync::oneshot;

use super::Shard;
use super::command::{Phase, Running, key_of};
use super::connection::Payload;
use super::route::{INQUIRY, RETIRE_SESSION, is_local, route_of};
use super::session::{Session, SessionLun};
use crate::group::calls::Unsent;
use crate::group::proxy::Forwarded;
use crate::group::wire::{self, Outcome, Request};
use crate::limits;
use crate::message::{ControlRequest, SeenUnit};
use crate::registry::SessionShared;

const THIRD_PARTY_COPY_OUT: u8 = 0x83;

/// In place of the connection of a proxy session's command.
const NO_CONNECTION: usize = usize::MAX;

/// A command that another gateway has forwarded.
pub(super) struct Proxied {
    pub(super) responder: Responder,
    pub(super) data_out: Vec<u8>,
    /// See [`Outcome::Done`].
    pub(super) seen: Option<u64>,
}

/// Receives the response to a forwarded command; it stays empty if the link is lost.
#[derive(Clone, Default)]
pub(super) struct Mailbox(Rc<Cell<Option<Message>>>);

impl std::fmt::Debug for Mailbox {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Mailbox")
    }
}

impl Shard {
    /// Receives a command's data, and then forwards it.
    pub(super) fn start_forwarding(&mut self, index: usize, place: usize, command: &Command) {
        let running = &mut self.running[index];
        let session = &mut self.sessions[running.session];
        session.has_forwarded = true;
        let (lun, cdb) = (&session.luns[place], command.cdb.as_bytes());
        let luns = if cdb[0] == THIRD_PARTY_COPY_OUT {
            &session.luns[..]
        } else {
            std::slice::from_ref(lun)
        };
        let entry = |lun: &SessionLun| {
            Some((
                lun.number,
                lun.unit.shared.as_ref()?.id.clone(),
                lun.read_only,
            ))
        };
        let request = wire::Command {
            tsih: session.shared.tsih,
            nexus: session.shared.nexus.clone(),
            target: session.shared.target.clone(),
            peer: session.shared.peer,
            luns: luns.iter().filter_map(entry).collect(),
            lun: lun.number,
            task: command.task.to_bits(),
            attribute: command.attribute.to_flags(),
            cdb: cdb.to_vec(),
            read_len: command.read_len,
            seen: lun.tracked.seen,
            has_attention: !lun.state.is_quiet(),
        };
        if let Some(routed) = &mut running.routed {
            routed.request = Some(Box::new(request));
        }
        running.attribute = command.attribute;
        if super::order::asks(command.attribute) || !session.lines.is_empty() {
            self.line_up(index);
        }
        match command.write_len {
            0 => self.go_on_in_turn(index, super::order::Held::Forward),
            len => self.start_receiving(index, len),
        }
    }

    /// Sends a command whose data has arrived.
    pub(super) fn forward(&mut self, index: usize) {
        let running = &mut self.running[index];
        let request = running
            .routed
            .as_mut()
            .and_then(|routed| routed.request.take());
        let route = route_of(&running.unit).filter(|route| route.period == running.period);
        let (
            Some(Path::Remote {
                gateway, link: id, ..
            }),
            Some(group),
            Some(request),
        ) = (
            route.map(|route| route.path),
            self.links.shared.group.load_full(),
            request,
        )
        else {
            return self.hold(index, false);
        };
        let Some(link) = group.link(gateway).filter(|link| link.id == id) else {
            return self.hold(index, false);
        };
        let data = running
            .data_out
            .take()
            .map(|data| data[..running.data_out_len as usize].to_vec());
        // The response counts toward the initiator's share of memory.
        let read_len = request.read_len.min(limits::DATA_OUT_BYTES_MAX) as usize;
        let has_room = read_len == 0 || self.take_buffer(index, read_len).is_some();
        let request = wire::message(&Request::Command(request), data.unwrap_or_default());
        match has_room.then(|| link.request(request)).flatten() {
            Some(response) => {
                count(&group.forwarded, 1);
                self.await_response(index, response);
            }
            None => self.finish(index, &Response::status(Status::TaskSetFull)),
        }
    }

    fn await_response(&mut self, index: usize, response: oneshot::Receiver<Message>) {
        let (running, mailbox) = (&mut self.running[index], Mailbox::default());
        running.phase = Phase::Forwarded(mailbox.clone());
        let wait = async move {
            mailbox.0.set(response.await.ok());
            Ok(disk::Reply::Done)
        };
        self.reactor
            .spawn(key_of(index, running.generation), Box::pin(wait));
    }

    /// The owner has responded, or the link is lost.
    pub(super) fn responded(&mut self, index: usize, mailbox: &Mailbox) {
        let Some(message) = mailbox.0.take() else {
            return self.hold(index, true);
        };
        match wire::head(&message) {
            _ if self.running[index].aborted => self.end_aborted(index),
            Some(Outcome::Aborted) => self.end_aborted(index),
            Some(Outcome::InDoubt) | None => self.drop_in_doubt(index),
            Some(Outcome::Attentions {
                new,
                seen,
                descriptor_sense,
            }) => {
                let has_attention = self.lun_of(index).is_some_and(|lun| {
                    lun.take_attentions(&new, seen);
                    !lun.state.is_quiet()
                });
                if !has_attention {
                    // A concurrent command has reported it.
                    return self.finish(index, &Response::status(Status::Busy));
                }
                let mut unit = Unit::clone(&self.running[index].unit.published());
                unit.mode.descriptor_sense = descriptor_sense;
                self.answer_from(index, &unit);
            }
            Some(Outcome::Done {
                status,
                sense,
                transfer,
                seen,
            }) => {
                if let Some((seen, lun)) = seen.zip(self.lun_of(index)) {
                    lun.take_attentions(&[], seen);
                }
                self.relay(
                    index,
                    &ScsiStatus {
                        status,
                        sense: &sense,
                        transfer,
                    },
                    message,
                );
            }
        }
    }

    fn relay(&mut self, index: usize, status: &ScsiStatus<'_>, message: Message) {
        let mut running = self.take_out(index);
        if let Some(proxied) = running.proxied.take() {
            proxied.responder.send(message);
        } else if let Some(connection) = self.connections.get_mut(running.connection) {
            let (engine, out, len) = (
                &mut connection.engine,
                &mut connection.out,
                message.data.len(),
            );
            match len {
                0 => engine.respond(running.id, status, out),
                _ => engine.data_in(
                    running.id,
                    Payload::Inline(message.data.into()),
                    0..len,
                    Some(status),
                    out,
                ),
            }
            count(&running.shared.bytes_read, len as u64);
            connection
                .queued
                .absorb(std::mem::take(&mut running.charge));
            self.mark(running.connection);
        }
        self.settle(running);
    }

    /// Sends a request about a proxy session to all peers. A full link drops it: the command then runs to its end, or
    /// the proxy session ends with the link or with the next login of its nexus.
    pub(super) fn tell_owners(&self, request: &Request) {
        for link in self
            .links
            .shared
            .group
            .load()
            .iter()
            .flat_map(|group| group.links())
        {
            drop(link.request(wire::message(request, Vec::new())));
        }
    }

    pub(super) fn abort_unsent(&mut self, unsent: &Unsent) {
        let tasks = self.tasks_where(|running| {
            let nexus = &running.shared.nexus;
            running
                .routed
                .as_ref()
                .is_some_and(|routed| routed.request.is_some())
                && running
                    .unit
                    .shared
                    .as_ref()
                    .is_some_and(|shared| shared.id == unsent.lun)
                && unsent
                    .nexuses
                    .as_ref()
                    .is_none_or(|all| all.iter().any(|one| one.covers(nexus)))
                && unsent.cleared_by.as_ref() != Some(nexus)
        });
        for index in tasks.iter().filter(|_| unsent.cleared_by.is_some()) {
            if let Some(lun) = self.lun_of(*index) {
                lun.state.establish(scsi::Attention::CommandsCleared);
            }
        }
        self.abort_all(tasks, super::abort::Then::Nothing);
    }

    pub(super) fn abort_forwarded(&mut self, shared: &Arc<SessionShared>, task: u32) {
        let session = self
            .by_tsih
            .get(&shared.tsih)
            .map(|index| &self.sessions[*index]);
        let session = session.filter(|session| Arc::ptr_eq(&session.shared, shared));
        let task = session.and_then(|session| session.tasks.get(TaskId::from_bits(task)));
        self.abort_all(Vec::from_iter(task), super::abort::Then::Nothing);
    }

    /// Runs a command that another gateway has forwarded.
    pub(super) fn run_forwarded(&mut self, forwarded: Forwarded) {
        let Forwarded {
            session: shared,
            luns,
            command: sent,
            message,
            responder,
        } = forwarded;
        let is_copy = sent.cdb.first() == Some(&THIRD_PARTY_COPY_OUT);
        let found = self.proxy_lun(&shared, luns, sent.lun, is_copy);
        let command = rebuilt(&sent, message.data.len()).filter(|_| !responder.is_closed());
        let (Some((session, place)), Some(command)) = (found, command) else {
            return responder.send(wire::done(&Response::status(Status::Busy), &[], None));
        };
        let lun = &mut self.sessions[session].luns[place];
        lun.tracked.period = route_of(&lun.unit).map_or(0, |route| route.period);
        let (is_owner, mut seen) = (is_local(&lun.unit), None);
        let reports_attentions = is_owner && !matches!(sent.cdb[0], INQUIRY | RETIRE_SESSION);
        if let Some(log) = lun
            .unit
            .shared
            .as_ref()
            .filter(|_| reports_attentions)
            .map(|it| it.attentions.load())
        {
            let new = sent
                .seen
                .map(|seen| log.after(seen, &sent.nexus))
                .unwrap_or_default();
            if sent.has_attention || !new.is_empty() {
                let descriptor_sense = lun.unit.published().mode.descriptor_sense;
                let outcome = Outcome::Attentions {
                    new,
                    seen: log.end(),
                    descriptor_sense,
                };
                return responder.send(wire::message(&outcome, Vec::new()));
            }
            seen = Some(log.end());
        }
        let mut running = Running::new(
            NO_CONNECTION,
            (session, &shared),
            lun,
            command.task,
            Task::waiting(),
            self.now,
        );
        running.attribute = command.attribute;
        running.proxied = Some(Box::new(Proxied {
            responder,
            data_out: message.data,
            seen,
        }));
        if is_owner && sent.cdb[0] != RETIRE_SESSION {
            return self.begin_in_line(running, &command);
        }
        let index = self.enter(running);
        match is_owner {
            true => self.retire_session(index, &sent.cdb),
            false => self.hold(index, false),
        }
    }

    /// Opens a proxy session if necessary, adds LUNs to its map or replaces the map, and finds one LUN.
    fn proxy_lun(
        &mut self,
        shared: &Arc<SessionShared>,
        mut luns: Vec<SeenUnit>,
        number: u16,
        replace: bool,
    ) -> Option<(usize, usize)> {
        let registry = &self.links.shared.registry;
        if !self.by_tsih.contains_key(&shared.tsih) && registry.contains(shared) {
            if self.doomed.remove(&shared.tsih) || self.stopping {
                registry.remove(shared.tsih);
                return None;
            }
            let session = Session::new(
                None,
                Arc::clone(shared),
                Vec::new(),
                self.purse_of(&shared.nexus),
            );
            self.by_tsih
                .insert(shared.tsih, self.sessions.insert(session));
        }
        let index = *self.by_tsih.get(&shared.tsih)?;
        let session = &mut self.sessions[index];
        let wanted = luns.iter().find(|lun| lun.number == number)?.clone();
        let is_same = |lun: &SessionLun| Arc::ptr_eq(&lun.unit, &wanted.unit);
        if session.is_ending() || !Arc::ptr_eq(&session.shared, shared) {
            return None;
        }
        if replace
            || !session
                .find(number)
                .is_some_and(|lun| is_same(lun) && lun.read_only == wanted.read_only)
        {
            let kept = session
                .luns
                .iter()
                .filter(|lun| !replace && lun.number != number && !is_same(lun));
            luns.extend(kept.map(|lun| SeenUnit {
                number: lun.number,
                read_only: lun.read_only,
                unit: Arc::clone(&lun.unit),
            }));
            luns.sort_by_key(|lun| lun.number);
            session.map(luns);
        }
        Some((index, session.numbers.binary_search(&number).ok()?))
    }

    /// RETIRE SESSION on the owner: the CDB names another session of the same initiator.
    pub(super) fn retire_session(&mut self, index: usize, cdb: &[u8]) {
        let running = &self.running[index];
        let (own, isid) = (&running.shared.nexus, std::array::from_fn(|at| cdb[2 + at]));
        let nexus = Nexus::new(
            Arc::clone(&own.initiator),
            isid,
            u16::from_be_bytes([cdb[8], cdb[9]]),
        );
        if nexus == *own || nexus.is_without_isid() {
            return self.finish(index, &Response::invalid_cdb(2, None));
        }
        let (target, (done, response)) = (running.shared.target.clone(), oneshot::channel());
        let request = running.unit.place().map(|place| ControlRequest::Retire {
            place,
            target,
            nexus,
            done,
        });
        match request.is_some_and(|request| self.links.control.try_send(request).is_ok()) {
            true => self.await_response(index, response),
            false => self.finish(index, &Response::status(Status::Busy)),
        }
    }
}

/// A forwarded command as the engine would have delivered it.
fn rebuilt(sent: &wire::Command, write_len: usize) -> Option<Command> {
    let (first, rest) = sent.cdb.split_first_chunk()?;
    let (write_len, read_len) = (u32::try_from(write_len).ok()?, sent.read_len);
    Some(Command {
        task: TaskId::from_bits(sent.task),
        itt: 0,
        cmd_sn: 0,
        immediate: false,
        lun: scsi::sam_lun(sent.lun),
        cdb: Cdb::extended(*first, rest)?,
        attribute: TaskAttribute::from_flags(sent.attribute),
        edtl: if write_len > 0 { write_len } else { read_len },
        read: read_len > 0,
        write: write_len > 0,
        write_len,
        read_len,
        immediate_len: 0,
        unsolicited: false,
    })
}
