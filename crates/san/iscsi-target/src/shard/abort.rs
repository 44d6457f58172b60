//! What ends early: task management, barriers, ended sessions.
//!
//! "Complete" is answered only when the affected I/O has ended: an operation given to the kernel
//! cannot be recalled. Whoever has to wait for commands enters a [`Wait`]; each of the commands
//! carries its number and counts it down at its end. Past the bound ([`crate::limits::DRAIN_TIME_MAX`]) a waiting
//! initiator is told of a failure and the unit goes NOT READY until it has drained.

use std::sync::Arc;
use std::time::Instant;

use iscsi::target::{LogoutStatus, Tmf, TmfFunction, TmfResponse};
use lun::gate::Waiter;
use lun::{Abort, BarrierRequest, LogicalUnit};
use scsi::Attention;
use tokio::sync::oneshot;

use super::Shard;
use super::command::{Phase, key_of};
use crate::group::wire::Request;
use crate::message::{ConnectionId, ControlRequest, Reply, Reset, ResetKind};

/// Somebody waits for commands to end.
pub(super) struct Wait {
    remaining: usize,
    then: Then,
    deadline: Instant,
    overdue: bool,
}

/// What happens when they have.
pub(super) enum Then {
    /// The control plane goes on.
    Tell(oneshot::Sender<()>),
    /// A task management function is complete.
    Respond { connection: ConnectionId, tag: u32 },
    /// The session is over.
    SessionEnded(usize),
    /// The logout is answered: of the whole session, or of this connection alone.
    LoggedOut {
        connection: ConnectionId,
        whole: bool,
    },
    /// A logout of another connection is answered.
    LoggedOutOther {
        connection: ConnectionId,
        itt: u32,
        status: LogoutStatus,
    },
    /// A connection takes the place of one whose commands these were.
    Joined { connection: ConnectionId, tsih: u16 },
    /// Nobody waits.
    Nothing,
}

impl Shard {
    /// Enters a wait that nothing counts against yet.
    fn open_wait(&mut self, then: Then) -> usize {
        self.waits.insert(Wait {
            // One for the opener, so that it cannot end while commands are being added.
            remaining: 1,
            then,
            deadline: self.now + self.links.shared.drain_time,
            overdue: false,
        })
    }

    pub(super) fn waited_for_ended(&mut self, wait: usize) {
        let entry = &mut self.waits[wait];
        entry.remaining -= 1;
        if entry.remaining > 0 {
            return;
        }
        let entry = self.waits.remove(wait);
        match entry.then {
            Then::Tell(done) => {
                // Nobody listens any more where the bound was passed.
                let _ = done.send(());
            }
            Then::Respond { connection, tag } if !entry.overdue => {
                self.respond_tmf(connection, tag, TmfResponse::Complete);
            }
            Then::Respond { .. } => {}
            Then::SessionEnded(session) => self.session_over(session),
            Then::LoggedOut { connection, whole } => self.logged_out(connection, whole),
            Then::LoggedOutOther {
                connection,
                itt,
                status,
            } => self.logged_out_other(connection, itt, status),
            Then::Joined { connection, tsih } => self.joined(connection, tsih),
            Then::Nothing => {}
        }
    }

    /// Lets the wait depend on this command's end.
    fn wait_for(&mut self, wait: usize, index: usize) {
        // A copy ends with what it has sent, which may be on another unit.
        let index = match self.running[index].phase {
            Phase::Sent(errand) => errand,
            _ => index,
        };
        self.waits[wait].remaining += 1;
        let running = &mut self.running[index];
        running.waits.push(wait);
        if !running.owed {
            running.owed = true;
            running.unit.zombie_born();
        }
    }

    /// Ends a command: at once where nothing is under way, else when it comes back.
    fn abort(&mut self, index: usize, wait: usize) {
        // Gone where its end was part of what an earlier one in the same list led to.
        let Some(running) = self.running.get_mut(index) else {
            return;
        };
        let key = key_of(index, running.generation);
        running.aborted = true;
        let ends_now = match &running.phase {
            // The note that its nexus writes may be made all the same, which does no harm.
            Phase::Receiving | Phase::Recording(_) | Phase::InLine(_) | Phase::Resting(_) => true,
            // What it waits for goes on without it.
            Phase::Waiting => true,
            Phase::Sent(errand) => {
                let errand = *errand;
                return self.abort(errand, wait);
            }
            Phase::Queued(_) => {
                let waiter = Waiter {
                    shard: self.index,
                    key,
                };
                let (left, grants) = running.unit.gate.leave(waiter);
                let unit = Arc::clone(&running.unit);
                self.deliver(&unit, grants);
                left
            }
            Phase::Changing(ticket) => ticket.cancel(),
            Phase::Held { in_doubt } => !in_doubt,
            Phase::Forwarded(_) => {
                let abort = Request::Abort(running.shared.tsih, running.id.to_bits());
                self.tell_owners(&abort);
                false
            }
            Phase::Disk(_) | Phase::Stepping => false,
        };
        if ends_now {
            self.end_aborted(index);
        } else {
            self.wait_for(wait, index);
        }
    }

    /// Copies before what they have sent: who ends both must not hear of the one because of the other's end.
    pub(super) fn tasks_where(&self, wanted: impl Fn(&super::Running) -> bool) -> Vec<usize> {
        let (errands, mut tasks): (Vec<_>, Vec<_>) = self
            .running
            .iter()
            .filter(|(_, running)| wanted(running))
            .partition(|(_, running)| running.part.errand_of().is_some());
        tasks.extend(errands);
        tasks.into_iter().map(|(index, _)| index).collect()
    }

    /// A barrier of the control plane: from here on this shard decides by what is published now.
    pub(super) fn work(&mut self, work: &BarrierRequest, done: oneshot::Sender<()>) {
        self.note_writes(&work.unit);
        for (_, session) in &mut self.sessions {
            session.attend(&work.unit, &work.attentions);
            if work.doubt {
                session.doubt(&work.unit);
            }
        }
        if work.doubt {
            // A write that waits for its data has begun under another document.
            for (_, running) in &mut self.running {
                running.recorded &= !Arc::ptr_eq(&running.unit, &work.unit);
            }
        }
        let wait = self.open_wait(Then::Tell(done));
        let of_unit = |unit: &Arc<LogicalUnit>| Arc::ptr_eq(unit, &work.unit);
        let aborted = match &work.abort {
            Abort::None => Vec::new(),
            Abort::Nexuses(nexuses) => self.tasks_where(|running| {
                let nexus = &running.shared.nexus;
                of_unit(&running.unit) && nexuses.iter().any(|one| one.covers(nexus))
            }),
            Abort::All => self.tasks_where(|running| of_unit(&running.unit)),
        };
        for index in aborted {
            let Some(running) = self.running.get(index) else {
                continue;
            };
            let key = key_of(index, running.generation);
            let asked = |by: Reply| by.shard == self.index && by.key == key;
            if work.asked_by.is_some_and(asked) {
                continue;
            }
            if let Some(by) = &work.cleared_by {
                let is_own = running.shared.nexus == *by;
                if is_own && !running.aborted {
                    // Sent after the function.
                    continue;
                }
                if !is_own && let Some(session) = self.sessions.get_mut(running.session) {
                    session.attend_one(&work.unit, Attention::CommandsCleared);
                }
            }
            self.abort(index, wait);
        }
        let waiting = |running: &super::Running| {
            of_unit(&running.unit) && matches!(running.phase, Phase::Waiting)
        };
        for index in self.tasks_where(waiting) {
            self.published(index);
        }
        // Aborted ones, too: their writes can still land.
        if work.drain {
            let on_disk = self.tasks_where(|running| {
                of_unit(&running.unit) && matches!(running.phase, Phase::Disk(_))
            });
            for index in on_disk {
                self.wait_for(wait, index);
            }
        }
        self.waited_for_ended(wait);
    }

    /// A task management request arrived (RFC 7143, 11.5, and RFC 7144).
    pub(super) fn task_management(&mut self, connection: usize, request: &Tmf) {
        let Some(id) = self.id_of(connection) else {
            return;
        };
        let tag = request.itt;
        let Some(session) = self.connections[connection].session else {
            return;
        };
        let unit = scsi::lun_number(request.lun)
            .and_then(|number| self.sessions[session].find(number))
            .map(|lun| Arc::clone(&lun.unit));
        if let Some(refusal) = self.refusal(session, request, unit.is_some()) {
            return self.respond_tmf(id, tag, refusal);
        }
        let units = Vec::from_iter(unit);
        let then = Then::Respond {
            connection: id,
            tag,
        };
        match request.function {
            TmfFunction::AbortTask => {
                let task = request.referenced;
                match task.and_then(|task| self.find(connection, task)) {
                    Some(index) => self.abort_all(vec![index], then),
                    None => self.respond_tmf(id, tag, TmfResponse::TaskDoesNotExist),
                }
            }
            TmfFunction::AbortTaskSet => {
                self.abort_all(self.covered(id, session, &units, request), then);
            }
            // None ever stands: a command that asks for one (NACA) is refused.
            TmfFunction::ClearAca => self.respond_tmf(id, tag, TmfResponse::Complete),
            TmfFunction::ClearTaskSet => self.clear_task_set(id, session, units, request),
            TmfFunction::LogicalUnitReset => {
                self.ask_reset(id, session, tag, units, ResetKind::Unit);
            }
            // Those that the initiator knows.
            TmfFunction::TargetWarmReset => {
                let units = self.sessions[session].units();
                self.ask_reset(id, session, tag, units, ResetKind::Warm);
            }
            TmfFunction::TargetColdReset => {
                let units = self.sessions[session].units();
                self.ask_reset(id, session, tag, units, ResetKind::Cold);
            }
            TmfFunction::NexusReset => {
                let units = self.sessions[session].units();
                self.ask_reset(id, session, tag, units, ResetKind::Nexus);
            }
            TmfFunction::TaskReassign => {
                self.respond_tmf(id, tag, TmfResponse::ReassignNotSupported);
            }
            // An aborted one is there as long as what it does to the disk is not over.
            TmfFunction::QueryTask => {
                let task = request.referenced;
                let there = task.and_then(|task| self.find(connection, task)).is_some();
                self.respond_tmf(id, tag, found(there));
            }
            TmfFunction::QueryTaskSet => {
                let there = !self.task_set(session, &units).is_empty();
                self.respond_tmf(id, tag, found(there));
            }
            TmfFunction::QueryAsyncEvent => self.tell_waiting(id, session, request),
        }
    }

    /// The commands of a session on these units.
    fn task_set(&self, session: usize, units: &[Arc<LogicalUnit>]) -> Vec<usize> {
        let is_there = |of: &Arc<LogicalUnit>| units.iter().any(|unit| Arc::ptr_eq(unit, of));
        self.tasks_where(|running| running.session == session && is_there(&running.unit))
    }

    /// Those of them that were sent before a function, which came on this connection.
    fn covered(
        &self,
        id: ConnectionId,
        session: usize,
        units: &[Arc<LogicalUnit>],
        function: &Tmf,
    ) -> Vec<usize> {
        let engine = &self.connections[id.index as usize].engine;
        let mut tasks = self.task_set(session, units);
        tasks.retain(|index| !engine.has_overtaken(self.running[*index].id, function));
        tasks
    }

    /// The session's own commands end here and now, so that the barrier can tell them from those that it sends meanwhile.
    fn clear_task_set(
        &mut self,
        id: ConnectionId,
        session: usize,
        units: Vec<Arc<LogicalUnit>>,
        function: &Tmf,
    ) {
        let own = self.covered(id, session, &units, function);
        if self.ask_reset(id, session, function.itt, units, ResetKind::ClearTaskSet) {
            self.abort_all(own, Then::Nothing);
        }
    }

    /// QUERY ASYNCHRONOUS EVENT: what waits is told, and goes on waiting.
    fn tell_waiting(&mut self, id: ConnectionId, session: usize, request: &Tmf) {
        let number = scsi::lun_number(request.lun);
        let lun = number.and_then(|number| self.sessions[session].find(number));
        let Some(first) = lun.and_then(|lun| lun.state.first_waiting()) else {
            return self.respond_tmf(id, request.itt, TmfResponse::Complete);
        };
        if let Some((index, connection)) = self.connection(id) {
            let (engine, out) = (&mut connection.engine, &mut connection.out);
            engine.tmf_found(request.itt, first, out);
            self.mark(index);
        }
    }

    /// What keeps a session from a task management function, whatever runs.
    fn refusal(&self, session: usize, request: &Tmf, has_unit: bool) -> Option<TmfResponse> {
        let resets = matches!(
            request.function,
            TmfFunction::ClearTaskSet
                | TmfFunction::LogicalUnitReset
                | TmfFunction::TargetWarmReset
                | TmfFunction::TargetColdReset
        );
        // Who may only read must not end what others do.
        let luns = &self.sessions[session].luns;
        if resets
            && luns
                .iter()
                .any(|lun| lun.read_only && concerns(lun, request))
        {
            return Some(TmfResponse::AuthorizationFailed);
        }
        if request.function == TmfFunction::TargetColdReset && !self.knows_all(session) {
            return Some(TmfResponse::AuthorizationFailed);
        }
        let needs_unit = matches!(
            request.function,
            TmfFunction::AbortTaskSet
                | TmfFunction::ClearAca
                | TmfFunction::ClearTaskSet
                | TmfFunction::LogicalUnitReset
                | TmfFunction::QueryTaskSet
                | TmfFunction::QueryAsyncEvent
        );
        (needs_unit && !has_unit).then_some(TmfResponse::LunDoesNotExist)
    }

    /// A cold reset ends everybody's sessions with the target: it is not for who knows only some of its LUNs.
    fn knows_all(&self, session: usize) -> bool {
        let session = &self.sessions[session];
        let exports = self.links.shared.exports.load();
        let target = exports.target(&session.shared.target);
        target.is_some_and(|target| target.luns.len() <= session.luns.len())
    }

    pub(super) fn abort_all(&mut self, tasks: Vec<usize>, then: Then) {
        let wait = self.open_wait(then);
        for index in tasks {
            self.abort(index, wait);
        }
        self.waited_for_ended(wait);
    }

    /// All commands of a session end.
    pub(super) fn abort_session(&mut self, session: usize, then: Then) {
        self.abort_of(session, |_| true, then);
    }

    /// Some commands of a session end, and those of it that were aborted before: their writes can still land.
    pub(super) fn abort_of(
        &mut self,
        session: usize,
        wanted: impl Fn(&super::Running) -> bool,
        then: Then,
    ) {
        let of_session =
            |aborted| move |it: &super::Running| it.session == session && it.aborted == aborted;
        let (live, ending) = (of_session(false), of_session(true));
        let tasks = self.tasks_where(|running| live(running) && wanted(running));
        let ending = self.tasks_where(ending);
        let wait = self.open_wait(then);
        for index in ending {
            self.wait_for(wait, index);
        }
        for index in tasks {
            self.abort(index, wait);
        }
        self.waited_for_ended(wait);
    }

    /// Whether the control plane has it; else it is answered as rejected.
    fn ask_reset(
        &mut self,
        connection: ConnectionId,
        session: usize,
        tag: u32,
        units: Vec<Arc<LogicalUnit>>,
        kind: ResetKind,
    ) -> bool {
        // A unit that is stuck, or has too much to do, fails the function at once.
        let places = units.into_iter().map(|unit| {
            let place = unit.place().filter(|_| !unit.is_stuck())?;
            Some((unit, place))
        });
        let Some(units) = places.collect() else {
            self.respond_tmf(connection, tag, TmfResponse::Rejected);
            return false;
        };
        let request = ControlRequest::Reset(Reset {
            units,
            by: self.sessions[session].shared.nexus.clone(),
            kind,
            target: self.sessions[session].shared.target.clone(),
            shard: self.index,
            connection,
            tag,
        });
        let is_asked = self.links.control.try_send(request).is_ok();
        if !is_asked {
            self.respond_tmf(connection, tag, TmfResponse::Rejected);
        }
        is_asked
    }

    pub(super) fn reset_done(&mut self, connection: ConnectionId, tag: u32, complete: bool) {
        let response = if complete {
            TmfResponse::Complete
        } else {
            TmfResponse::Rejected
        };
        self.respond_tmf(connection, tag, response);
    }

    fn respond_tmf(&mut self, id: ConnectionId, tag: u32, response: TmfResponse) {
        let Some((index, connection)) = self.connection(id) else {
            return;
        };
        connection
            .engine
            .tmf_respond(tag, response, &mut connection.out);
        self.mark(index);
    }

    /// Waits past their bound: tell the initiator, and declare the units stuck.
    pub(super) fn check_waits(&mut self) {
        let now = self.now;
        let late: Vec<usize> = self
            .waits
            .iter()
            .filter(|(_, wait)| !wait.overdue && now >= wait.deadline)
            .map(|(index, _)| index)
            .collect();
        for wait in late {
            self.waits[wait].overdue = true;
            match self.waits[wait].then {
                Then::Respond { connection, tag } => {
                    self.respond_tmf(connection, tag, TmfResponse::Rejected);
                }
                Then::Joined { connection, .. } => self.cannot_join(connection),
                _ => {}
            }
            let mut units: Vec<Arc<LogicalUnit>> = Vec::new();
            for (_, running) in &self.running {
                let known = |unit: &Arc<LogicalUnit>| Arc::ptr_eq(unit, &running.unit);
                if running.waits.contains(&wait) && !units.iter().any(known) {
                    units.push(Arc::clone(&running.unit));
                }
            }
            for unit in units {
                self.tell_stuck(unit);
            }
        }
    }
}

impl Shard {
    /// Where there is no room, somebody who waits for the same commands at the control plane finds
    /// out by himself.
    fn tell_stuck(&self, unit: Arc<LogicalUnit>) {
        if unit.is_stuck() {
            return;
        }
        if let Some(place) = unit.place() {
            let _ = self
                .links
                .control
                .try_send(ControlRequest::Stuck { place, unit });
        }
    }
}

/// The answer to a question whether something is there.
const fn found(there: bool) -> TmfResponse {
    match there {
        true => TmfResponse::Succeeded,
        false => TmfResponse::Complete,
    }
}

/// Whether a reset ends commands of this LUN.
fn concerns(lun: &super::session::SessionLun, request: &Tmf) -> bool {
    match request.function {
        TmfFunction::ClearTaskSet | TmfFunction::LogicalUnitReset => {
            scsi::lun_number(request.lun) == Some(lun.number)
        }
        _ => true,
    }
}
