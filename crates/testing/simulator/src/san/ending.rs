//! What ends early: task management, barriers, ended sessions. Whoever has to wait for commands
//! enters a wait, and each of the commands counts it down at its end.

use iscsi::target::{Tmf, TmfFunction, TmfResponse};
use scsi::Medium;

use super::command::Phase;
use super::control::{Request, ResetKind};
use super::{Flaw, San, drained_by};
use crate::clock::Time;
use crate::world::Context;

/// Somebody waits for commands to end.
#[derive(Debug)]
pub(super) struct Wait {
    remaining: usize,
    then: Then,
    deadline: Time,
    overdue: bool,
}

/// What happens when they have.
#[derive(Clone, Copy, Debug)]
pub(super) enum Then {
    /// The control plane goes on with its request.
    Control(u64),
    /// A task management function is complete.
    Respond {
        connection: u32,
        tag: u32,
    },
    SessionEnded(u16),
    LoggedOut {
        connection: u32,
    },
}

impl San {
    pub(super) fn open_wait(&mut self, ctx: &Context, then: Then) -> u64 {
        let Some(process) = &mut self.process else {
            return 0;
        };
        process.keys += 1;
        let wait = Wait {
            // One for the opener.
            remaining: 1,
            then,
            deadline: drained_by(ctx.now),
            overdue: false,
        };
        process.waits.insert(process.keys, wait);
        process.keys
    }

    pub(super) fn waited_for_ended(&mut self, ctx: &mut Context, wait: u64) {
        let Some(process) = &mut self.process else {
            return;
        };
        let Some(entry) = process.waits.get_mut(&wait) else {
            return;
        };
        entry.remaining -= 1;
        if entry.remaining > 0 {
            return;
        }
        let Some(entry) = process.waits.remove(&wait) else {
            return;
        };
        match entry.then {
            Then::Control(request) if !entry.overdue => self.drained(ctx, request, true),
            Then::Respond { connection, tag } if !entry.overdue => {
                self.respond_tmf(connection, tag, TmfResponse::Complete);
            }
            Then::Control(_) | Then::Respond { .. } => {}
            Then::SessionEnded(session) => self.session_over(ctx, session),
            Then::LoggedOut { connection } => self.logged_out(ctx, connection),
        }
    }

    /// Lets the wait depend on this command's end.
    pub(super) fn wait_for(&mut self, wait: u64, key: u64) {
        let Some(process) = &mut self.process else {
            return;
        };
        let (Some(entry), Some(running)) =
            (process.waits.get_mut(&wait), process.running.get_mut(&key))
        else {
            return;
        };
        entry.remaining += 1;
        running.waits.push(wait);
        if !std::mem::replace(&mut running.owed, true) {
            process.zombies += 1;
        }
    }

    /// Ends a command: at once where nothing is under way, else when it comes back.
    pub(super) fn abort(&mut self, ctx: &mut Context, key: u64, wait: u64) {
        let Some(running) = self.running(key) else {
            return;
        };
        running.aborted = true;
        let ends_now = match running.phase {
            Phase::Receiving | Phase::Recording(_) | Phase::Queued(_) => true,
            Phase::Changing => self.cancel(key),
            Phase::Disk | Phase::Stepping => false,
        };
        ctx.trace
            .line(ctx.now, || format!("san abort k{key} {ends_now}"));
        if ends_now {
            self.end_aborted(ctx, key);
        } else {
            self.wait_for(wait, key);
        }
    }

    pub(super) fn tasks_where(&self, wanted: impl Fn(&super::Running) -> bool) -> Vec<u64> {
        let Some(process) = &self.process else {
            return Vec::new();
        };
        let running = process.running.iter();
        running
            .filter(|(_, running)| wanted(running))
            .map(|(key, _)| *key)
            .collect()
    }

    fn abort_all(&mut self, ctx: &mut Context, tasks: Vec<u64>, then: Then) {
        let wait = self.open_wait(ctx, then);
        for key in tasks {
            self.abort(ctx, key, wait);
        }
        self.waited_for_ended(ctx, wait);
    }

    /// All commands of a session end.
    pub(super) fn abort_session(&mut self, ctx: &mut Context, session: u16, then: Then) {
        let at_once = self.nature.flaw == Some(Flaw::ReinstatesAtOnce);
        let tasks = self.tasks_where(|it| it.session == session && !it.aborted);
        let ending = self.tasks_where(|it| it.session == session && it.aborted);
        let wait = self.open_wait(ctx, then);
        if !at_once {
            for key in ending {
                self.wait_for(wait, key);
            }
        }
        for key in tasks {
            self.abort(ctx, key, wait);
        }
        self.waited_for_ended(ctx, wait);
    }

    /// A task management request arrived.
    pub(super) fn task_management(&mut self, ctx: &mut Context, connection: u32, request: &Tmf) {
        let tag = request.itt;
        let Some(session) = self.link(connection).and_then(|link| link.session) else {
            return;
        };
        ctx.trace.line(ctx.now, || {
            format!("san tmf {:?} c{connection} t{session}", request.function)
        });
        let then = Then::Respond { connection, tag };
        let needs_unit = matches!(
            request.function,
            TmfFunction::AbortTaskSet | TmfFunction::ClearTaskSet | TmfFunction::LogicalUnitReset
        );
        if needs_unit && request.lun != 0 {
            return self.respond_tmf(connection, tag, TmfResponse::LunDoesNotExist);
        }
        match request.function {
            TmfFunction::AbortTask => {
                let task = request.referenced;
                match task.and_then(|task| self.find(connection, task)) {
                    Some(key) => self.abort_all(ctx, vec![key], then),
                    None => self.respond_tmf(connection, tag, TmfResponse::TaskDoesNotExist),
                }
            }
            TmfFunction::AbortTaskSet => {
                let tasks = self.tasks_where(|running| running.session == session);
                self.abort_all(ctx, tasks, then);
            }
            TmfFunction::ClearTaskSet => {
                self.ask_reset(ctx, (connection, session, tag), ResetKind::ClearTaskSet);
            }
            TmfFunction::LogicalUnitReset
            | TmfFunction::TargetWarmReset
            | TmfFunction::TargetColdReset => {
                self.ask_reset(ctx, (connection, session, tag), ResetKind::Unit);
            }
            TmfFunction::TaskReassign => {
                self.respond_tmf(connection, tag, TmfResponse::ReassignNotSupported);
            }
            _ => self.respond_tmf(connection, tag, TmfResponse::NotSupported),
        }
    }

    fn ask_reset(
        &mut self,
        ctx: &mut Context,
        (connection, session, tag): (u32, u16, u32),
        kind: ResetKind,
    ) {
        let Some(process) = &self.process else {
            return;
        };
        if process.stuck.is_some() {
            return self.respond_tmf(connection, tag, TmfResponse::Rejected);
        }
        let Some(by) = process.sessions.get(&session).map(|it| it.nexus.clone()) else {
            return;
        };
        let request = Request::Reset {
            by,
            kind,
            connection,
            tag,
        };
        self.ask(ctx, request);
    }

    pub(super) fn respond_tmf(&mut self, connection: u32, tag: u32, response: TmfResponse) {
        if let Some(link) = self.link(connection) {
            link.engine.tmf_respond(tag, response, &mut link.out);
        }
    }

    /// Waits past their bound: whoever waits is told of a failure, and the unit is stuck.
    pub(super) fn check_waits(&mut self, ctx: &mut Context) {
        self.check_admissions(ctx);
        let now = ctx.now;
        let Some(process) = &mut self.process else {
            return;
        };
        let late: Vec<(u64, Then)> = process
            .waits
            .iter_mut()
            .filter(|(_, wait)| !wait.overdue && now >= wait.deadline)
            .map(|(id, wait)| {
                wait.overdue = !matches!(wait.then, Then::SessionEnded(_) | Then::LoggedOut { .. });
                (*id, wait.then)
            })
            .collect();
        for (_, then) in late {
            self.declare_stuck(ctx);
            match then {
                Then::Respond { connection, tag } => {
                    self.respond_tmf(connection, tag, TmfResponse::Rejected);
                }
                Then::Control(request) => self.drained(ctx, request, false),
                Then::SessionEnded(_) | Then::LoggedOut { .. } => {}
            }
        }
    }

    fn declare_stuck(&mut self, ctx: &mut Context) {
        let Some(process) = &mut self.process else {
            return;
        };
        if process.stuck.is_some() || process.zombies == 0 {
            return;
        }
        ctx.trace.line(ctx.now, || "san stuck".to_owned());
        let mut unit = scsi::Unit::clone(&process.unit);
        process.stuck = Some(unit.medium);
        unit.medium = Medium::Stuck;
        process.unit = unit.into();
    }

    /// A command that somebody waited for has ended.
    pub(super) fn zombie_gone(&mut self, ctx: &mut Context) {
        let Some(process) = &mut self.process else {
            return;
        };
        process.zombies -= 1;
        if process.zombies > 0 {
            return;
        }
        if let Some(medium) = process.stuck.take() {
            ctx.trace.line(ctx.now, || "san unstuck".to_owned());
            let mut unit = scsi::Unit::clone(&process.unit);
            unit.medium = medium;
            process.unit = unit.into();
        }
    }
}
