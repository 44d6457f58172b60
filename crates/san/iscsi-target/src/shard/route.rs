//! Commands to the LUNs of a gateway group: they execute here, go to the owner (`forward.rs`), or are held.
//!
//! A held command never executes. When the LUN has an owner again, it gets ASYMMETRIC ACCESS STATE CHANGED, and so does
//! every later command of its connection until the initiator has acknowledged such a response. A write that waited in a
//! socket while its initiator moved to another path therefore cannot land.

use std::sync::Arc;

use iscsi::target::Command;
use lun::LogicalUnit;
use lun::route::{Path, Route, gateway_of};
use scsi::alua::{self, State};
use scsi::sense::{Code, Key};
use scsi::{Attention, Nexus, Response, Status, Step, Task, Unit};

use super::Shard;
use super::command::{Phase, Running, described};
use super::forward::Proxied;
use super::session::SessionLun;
use crate::group::wire::{self, Outcome};
use crate::message::ConnectionId;

const REQUEST_SENSE: u8 = 0x03;
pub(super) const INQUIRY: u8 = 0x12;
const PERSISTENT_RESERVE_OUT: u8 = 0x5f;
const COMPARE_AND_WRITE: u8 = 0x89;
const REPORT_LUNS: u8 = 0xa0;
/// Vendor-specific; see `docs/reference/iscsi.md`.
pub(super) const RETIRE_SESSION: u8 = 0xd7;

/// What a session knows about a shared LUN.
#[derive(Debug, Default)]
pub(super) struct Tracked {
    /// The last unit attention that it has read; `None` until it has reached an owner.
    pub(super) seen: Option<u64>,
    /// The route period in which it got the LUN.
    first: u64,
    /// The period of its latest command.
    pub(super) period: u64,
    /// Connections that were notified of a later period, with the StatSN that they have yet to acknowledge.
    notified: Vec<(ConnectionId, u64, Option<u32>)>,
}

impl Tracked {
    pub(super) fn new(unit: &LogicalUnit) -> Self {
        let Some(shared) = &unit.shared else {
            return Self::default();
        };
        let Route { path, period, .. } = shared.route(crate::service::clock());
        let seen = matches!(path, Path::Local { .. }).then(|| shared.attentions.load().end());
        Self {
            seen,
            first: period,
            period,
            notified: Vec::new(),
        }
    }
}

/// A command that does not execute on this gateway.
#[derive(Debug)]
pub(super) struct Routed {
    pub(super) command: Command,
    pub(super) request: Option<Box<wire::Command>>,
}

/// The route of a shared LUN. It reads the clock, because the shard may have been paused during this turn.
pub(super) fn route_of(unit: &LogicalUnit) -> Option<Route> {
    Some(unit.shared.as_ref()?.route(crate::service::clock()))
}

/// Whether this host executes the unit's commands now.
pub(super) fn is_local(unit: &LogicalUnit) -> bool {
    route_of(unit).is_none_or(|route| matches!(route.path, Path::Local { .. }))
}

impl SessionLun {
    /// Reads the new unit attentions of a LUN that this gateway owns.
    pub(super) fn catch_up(&mut self, nexus: &Nexus) {
        if let Some(log) = self
            .unit
            .shared
            .as_ref()
            .map(|shared| shared.attentions.load())
        {
            let new = self.tracked.seen.map(|seen| log.after(seen, nexus));
            self.take_attentions(&new.unwrap_or_default(), log.end());
        }
    }

    pub(super) fn take_attentions(&mut self, new: &[(u64, Attention)], end: u64) {
        for (_, attention) in new
            .iter()
            .filter(|(number, _)| Some(*number) > self.tracked.seen)
        {
            self.state.establish(*attention);
        }
        self.tracked.seen = self.tracked.seen.max(Some(end));
    }
}

impl Running {
    /// Whether the LUN has left this gateway, even briefly, since the command arrived.
    pub(super) fn is_rerouted(&self) -> bool {
        route_of(&self.unit).is_some_and(|route| {
            route.period != self.period || !matches!(route.path, Path::Local { .. })
        })
    }
}

impl Shard {
    /// Takes a command to a shared LUN. Returns `false` if it is to execute here like any other command.
    pub(super) fn route(
        &mut self,
        connection: usize,
        (session, place): (usize, usize),
        command: &Command,
    ) -> bool {
        let Some(route) = route_of(&self.sessions[session].luns[place].unit) else {
            return false;
        };
        let cdb = command.cdb.as_bytes();
        let is_current = matches!(cdb[0], INQUIRY | REQUEST_SENSE)
            || self.is_current(connection, (session, place), route.period);
        let owner = &mut self.sessions[session];
        let lun = &mut owner.luns[place];
        lun.tracked.period = route.period;
        let reports_groups = cdb[0] == 0xa3 && cdb[1] & 0x1f == 0x0a;
        if matches!(route.path, Path::Local { .. }) && is_current {
            lun.catch_up(&owner.shared.nexus);
            if !reports_groups && cdb[0] != RETIRE_SESSION {
                return false;
            }
        }
        if cdb[0] == REPORT_LUNS {
            return false;
        }
        let mut running = Running::new(
            connection,
            (session, &owner.shared),
            lun,
            command.task,
            Task::waiting(),
            self.now,
        );
        running.routed = Some(Box::new(Routed {
            command: command.clone(),
            request: None,
        }));
        let index = self.enter(running);
        match route.path {
            Path::None { .. } => self.hold(index, false),
            _ if !is_current => self.hold(index, false),
            _ if reports_groups => self.answer_here(index, route.path),
            Path::Local { .. } => self.retire_session(index, cdb),
            Path::Remote { .. } => self.start_forwarding(index, place, command),
        }
        true
    }

    /// Adds a command to those that run.
    pub(super) fn enter(&mut self, mut running: Running) -> usize {
        running.generation = self.next_generation();
        let (session, id) = (running.session, running.id);
        let index = self.running.insert(running);
        self.sessions[session].tasks.insert(id, index);
        index
    }

    /// Whether the initiator has used this connection since the period began.
    fn is_current(
        &mut self,
        connection: usize,
        (session, place): (usize, usize),
        period: u64,
    ) -> bool {
        let id = self.id_of(connection);
        let tracked = &mut self.sessions[session].luns[place].tracked;
        let notified = tracked
            .notified
            .iter_mut()
            .find(|it| Some(it.0) == id && it.1 == period);
        notified.map_or(period == tracked.first, |(.., pending)| {
            pending.take_if(|stat_sn| self.connections[connection].engine.acknowledged(*stat_sn));
            pending.is_none()
        })
    }

    /// Ends a command with a retryable status, once its LUN has an owner. `in_doubt`: it may still execute until then.
    pub(super) fn hold(&mut self, index: usize, in_doubt: bool) {
        let running = &mut self.running[index];
        running.phase = Phase::Held { in_doubt };
        let (unit, pass) = (Arc::clone(&running.unit), running.pass.take());
        // A drain must not wait for a held command: the LUN gets its next owner only after the drain.
        let waits = if running.aborted {
            Vec::new()
        } else {
            std::mem::take(&mut running.waits)
        };
        if let Some(pass) = pass {
            self.deliver(&unit, unit.gate.release(pass));
        }
        for wait in waits {
            self.waited_for_ended(wait);
        }
        self.release_held(index);
    }

    /// Ends the held commands that need not wait any longer.
    pub(super) fn rerouted(&mut self) {
        for index in self.tasks_where(|running| matches!(running.phase, Phase::Held { .. })) {
            self.release_held(index);
        }
    }

    fn release_held(&mut self, index: usize) {
        let Some(running) = self.running.get(index) else {
            return;
        };
        let (&Phase::Held { in_doubt }, Some(route)) = (&running.phase, route_of(&running.unit))
        else {
            return;
        };
        let has_owner = !matches!(route.path, Path::None { .. });
        let is_settled = !(in_doubt && has_owner && route.period == running.period);
        if (route.holds(self.now) || !is_settled) && !self.stopping {
            return;
        }
        let routed = running
            .routed
            .as_ref()
            .map(|routed| routed.command.cdb.as_bytes()[0]);
        match routed.unwrap_or_else(|| running.task.operation_code()) {
            _ if running.aborted => self.end_aborted(index),
            COMPARE_AND_WRITE | PERSISTENT_RESERVE_OUT if in_doubt => self.drop_in_doubt(index),
            INQUIRY | REQUEST_SENSE if routed.is_some() => self.answer_here(index, route.path),
            // The gateway that has the session chooses the sense data for the retry.
            _ if running.proxied.is_some() && has_owner => {
                self.finish(index, &Response::status(Status::Busy))
            }
            0xa3 if routed.is_some() && !has_owner => self.answer_here(index, route.path),
            _ if has_owner => self.notify(index, route.period),
            _ => self.finish(index, &not_ready(route.path)),
        }
    }

    /// Ends the session of a command that has an unknown outcome and must not be repeated.
    pub(super) fn drop_in_doubt(&mut self, index: usize) {
        let running = &mut self.running[index];
        let (session, proxied) = (running.session, running.proxied.take());
        self.end_aborted(index);
        match proxied.map(|proxied| *proxied) {
            Some(Proxied { responder, .. }) => {
                responder.send(wire::message(&Outcome::InDoubt, Vec::new()))
            }
            None => self.end_session(
                session,
                "the owner of a LUN failed during a command that cannot be repeated",
            ),
        }
    }

    fn notify(&mut self, index: usize, period: u64) {
        let connection = self.running[index].connection;
        let next = self
            .connections
            .get(connection)
            .map(|it| it.engine.last_stat_sn().wrapping_add(1));
        if let (Some(id), Some(lun)) = (self.id_of(connection), self.lun_of(index)) {
            let notified = &mut lun.tracked.notified;
            notified.retain(|it| it.1 == period);
            if notified.len()
                > crate::limits::LOST_CONNECTIONS_MAX
                    + usize::from(crate::limits::CONNECTIONS_PER_SESSION_MAX)
            {
                notified.remove(0);
            }
            if !notified.iter().any(|it| it.0 == id) {
                notified.push((id, period, next));
            }
        }
        let mut sense = Attention::AccessChanged.sense();
        sense.format = self.running[index].unit.published().sense_format();
        self.finish(index, &Response::check(sense));
    }

    pub(super) fn lun_of(&mut self, index: usize) -> Option<&mut SessionLun> {
        let running = &self.running[index];
        let luns = &mut self.sessions.get_mut(running.session)?.luns;
        luns.iter_mut()
            .find(|lun| Arc::ptr_eq(&lun.unit, &running.unit))
    }

    /// Answers from this gateway's copy of the unit, with the ALUA states that follow from the path.
    fn answer_here(&mut self, index: usize, path: Path) {
        let running = &self.running[index];
        let mut unit = Unit::clone(&running.unit.published());
        let cdb = running
            .routed
            .as_ref()
            .map(|routed| routed.command.cdb.as_bytes());
        // Only the owner knows the limits and the provisioning of the disk.
        let needs_disk =
            matches!(cdb, Some([INQUIRY, _, 0xb0..=0xff, ..])) && running.unit.disk().is_none();
        if lun::shared::is_placeholder(&unit) || needs_disk {
            return self.finish(index, &Response::status(Status::Busy));
        }
        let is_shared = self
            .links
            .shared
            .exports
            .load()
            .target(&running.shared.target)
            .is_some_and(|it| it.shared);
        let group = |&tag: &u16| {
            let is_own = !is_shared || gateway_of(tag) == gateway_of(running.shared.nexus.port);
            let state = match path {
                Path::Local { .. } if is_own => State::ActiveOptimized,
                Path::Remote { gateway, .. } if gateway == gateway_of(tag) => {
                    State::ActiveOptimized
                }
                Path::None { unavailable: true } if is_own => State::Unavailable,
                Path::None { unavailable: false } if is_own => State::Transitioning,
                _ => State::ActiveNonOptimized,
            };
            alua::Group {
                tag,
                state,
                preferred: false,
            }
        };
        if is_shared || !matches!(path, Path::Local { .. }) {
            let groups: Vec<_> = unit.identity.ports.iter().map(group).collect();
            unit.paths = alua::Paths::new(false, &groups, &[]);
        }
        self.answer_from(index, &unit);
    }

    /// Answers a command that needs no disk, or that has a unit attention to report.
    pub(super) fn answer_from(&mut self, index: usize, unit: &Unit) {
        let running = &mut self.running[index];
        let (routed, session) = (running.routed.take(), Arc::clone(&running.shared));
        let begun = routed.zip(self.lun_of(index)).map(|(routed, lun)| {
            Task::begin(
                &described(&routed.command, &session.nexus, &[]),
                unit,
                &mut lun.state,
            )
        });
        match begun {
            Some((_, Step::Done(response))) => self.finish(index, &response),
            _ => self.finish(index, &Response::status(Status::Busy)),
        }
    }
}

/// TARGET PORT IN UNAVAILABLE STATE, or ASYMMETRIC ACCESS STATE TRANSITION.
const fn not_ready(path: Path) -> Response {
    let is_unavailable = matches!(path, Path::None { unavailable: true });
    Response::error(
        Key::NotReady,
        Code(if is_unavailable { 0x040c } else { 0x040a }),
    )
}
