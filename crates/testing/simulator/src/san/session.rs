//! Logins, and the sessions that come of them.

use std::collections::{BTreeMap, BTreeSet};

use iscsi::target::{
    Acceptance, Authentication, Event, LoginPolicy, LoginStatus, LogoutReason, LogoutStatus, TaskId,
};
use scsi::sense::{Code, Key};
use scsi::{Nexus, NexusState, Response};

use super::ending::Then;
use super::{Flaw, San, drained_by};
use crate::agenda::Timer;
use crate::clock::Time;
use crate::network::TARGET;
use crate::world::Context;

/// A session; it outlives its connection until its last command has ended.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) nexus: Nexus,
    pub(super) state: NexusState,
    pub(super) tasks: BTreeMap<TaskId, u64>,
    connection: u32,
    ending: bool,
}

/// A login that is being decided about.
#[derive(Debug)]
pub(super) struct Admission {
    connection: u32,
    nexus: Nexus,
    until: Time,
}

impl Session {
    /// The device was opened: earlier writes may be in doubt.
    pub(super) fn doubt(&mut self, owed: &BTreeSet<Nexus>) {
        if owed.contains(&self.nexus) {
            self.state.establish_lost_writes();
        }
    }
}

impl San {
    /// What the engine made of the bytes that came in.
    pub(super) fn event(&mut self, ctx: &mut Context, connection: u32, event: Event<'_>) {
        match event {
            Event::LoginStart(_) => {
                let Some(link) = self.link(connection) else {
                    return;
                };
                let acceptance = Acceptance {
                    authentication: Authentication::None,
                    alias: None,
                    portal_group_tag: link.group,
                    config: None,
                };
                let policy = LoginPolicy::Accept(acceptance);
                if link.engine.login_answer(policy, &mut link.out).is_err() {
                    self.close(ctx, connection);
                }
            }
            Event::LoginReady(ready) => {
                let identity = ready.identity;
                let Some(link) = self.link(connection) else {
                    return;
                };
                link.waiting = true;
                let nexus = Nexus::new(identity.initiator_name.as_str(), identity.isid, link.group);
                ctx.trace
                    .line(ctx.now, || format!("san login c{connection} {nexus}"));
                let admission = Admission {
                    connection,
                    nexus,
                    until: drained_by(ctx.now),
                };
                if let Some(process) = &mut self.process {
                    process.admissions.push(admission);
                }
                let time = self.control_time(ctx);
                self.timer(ctx, time, Timer::Admit(connection));
            }
            Event::LoginRefused(refused) => ctx.trace.line(ctx.now, || {
                format!("san refused c{connection} {}", refused.reason)
            }),
            Event::Command(command) => self.command(ctx, connection, &command),
            Event::Data {
                task,
                offset,
                bytes,
            } => self.data(connection, task, offset, bytes),
            Event::DataComplete { task } => self.data_complete(ctx, connection, task),
            Event::TaskAborted { task, reason } => {
                let (asc, ascq) = reason.additional_sense();
                let code = Code(u16::from_be_bytes([asc, ascq]));
                let response = Response::error(Key::AbortedCommand, code);
                self.transfer_failed(ctx, connection, task, &response);
            }
            Event::TaskManagement(request) => self.task_management(ctx, connection, &request),
            Event::SendTargets { .. } => {
                if let Some(link) = self.link(connection) {
                    link.engine.text_answer(&[], &mut link.out);
                }
            }
            Event::Logout { reason } => self.logout(ctx, connection, reason),
            // Sessions here have one connection, and no recovery level.
            Event::Extended(_) => {}
        }
    }

    /// The control plane decides about a login: the nexus must have no other session.
    pub(super) fn decide(&mut self, ctx: &mut Context, connection: u32) {
        let Some(process) = &mut self.process else {
            return;
        };
        let place = process
            .admissions
            .iter()
            .position(|it| it.connection == connection);
        let Some(place) = place else {
            return;
        };
        let nexus = process.admissions[place].nexus.clone();
        let old = process.sessions.iter().find(|(_, it)| it.nexus == nexus);
        let at_once = self.nature.flaw == Some(Flaw::ReinstatesAtOnce);
        if let Some((tsih, session)) = old {
            let (tsih, ending) = (*tsih, session.ending);
            ctx.trace
                .line(ctx.now, || format!("san reinstate t{tsih} c{connection}"));
            if !ending {
                self.end_session(ctx, tsih);
            }
            // Its end, or the bound, comes back here; it may have ended in this very call.
            let waits = self.process.as_ref().is_some_and(|process| {
                process.sessions.contains_key(&tsih)
                    && process
                        .admissions
                        .iter()
                        .any(|it| it.connection == connection)
            });
            if waits && !at_once {
                return;
            }
        }
        let Some(process) = &mut self.process else {
            return;
        };
        let place = process
            .admissions
            .iter()
            .position(|it| it.connection == connection);
        if let Some(place) = place {
            process.admissions.remove(place);
            self.admit(ctx, connection, nexus);
        }
    }

    fn admit(&mut self, ctx: &mut Context, connection: u32, nexus: Nexus) {
        let opened = self.process.as_ref().is_some_and(|it| it.opened);
        let Some(process) = &mut self.process else {
            return;
        };
        let Some(link) = process.links.get_mut(&connection) else {
            return;
        };
        loop {
            process.last_tsih = process.last_tsih.wrapping_add(1).max(1);
            if !process.sessions.contains_key(&process.last_tsih) {
                break;
            }
        }
        let tsih = process.last_tsih;
        let mut session = Session {
            nexus,
            state: NexusState::new(),
            tasks: BTreeMap::new(),
            connection,
            ending: false,
        };
        if opened {
            session.doubt(&self.beside.owed);
        }
        process.sessions.insert(tsih, session);
        link.session = Some(tsih);
        link.waiting = false;
        link.engine.admit(tsih, &mut link.out);
        ctx.trace
            .line(ctx.now, || format!("san admit c{connection} t{tsih}"));
        self.pump(ctx, connection);
    }

    /// Logins that have waited too long for an old session are refused.
    pub(super) fn check_admissions(&mut self, ctx: &mut Context) {
        let now = ctx.now;
        let Some(process) = &mut self.process else {
            return;
        };
        let late = |it: &Admission| now >= it.until;
        let refused: Vec<u32> = process
            .admissions
            .iter()
            .filter(|it| late(it))
            .map(|it| it.connection)
            .collect();
        process.admissions.retain(|it| !late(it));
        for connection in refused {
            ctx.trace
                .line(ctx.now, || format!("san refuse c{connection} stuck"));
            if let Some(link) = self.link(connection) {
                link.waiting = false;
                link.engine
                    .refuse(LoginStatus::ServiceUnavailable, &mut link.out);
                link.closing = true;
            }
        }
    }

    fn logout(&mut self, ctx: &mut Context, connection: u32, reason: LogoutReason) {
        let Some(link) = self.link(connection) else {
            return;
        };
        if reason == LogoutReason::RecoverConnection {
            let status = LogoutStatus::RecoveryNotSupported;
            return link.engine.logout_done(status, &mut link.out);
        }
        match link.session {
            Some(session) => self.abort_session(ctx, session, Then::LoggedOut { connection }),
            None => self.logged_out(ctx, connection),
        }
    }

    pub(super) fn logged_out(&mut self, ctx: &mut Context, connection: u32) {
        if let Some(link) = self.link(connection) {
            link.engine
                .logout_done(LogoutStatus::Success, &mut link.out);
        }
        self.close(ctx, connection);
    }

    /// The session ends: no new commands, and it is gone with its last one.
    pub(super) fn end_session(&mut self, ctx: &mut Context, tsih: u16) {
        let Some(process) = &mut self.process else {
            return;
        };
        let Some(session) = process.sessions.get_mut(&tsih) else {
            return;
        };
        if std::mem::replace(&mut session.ending, true) {
            return;
        }
        let connection = session.connection;
        self.abort_session(ctx, tsih, Then::SessionEnded(tsih));
        if self.link(connection).is_some_and(|link| !link.closing) {
            self.lose(ctx, connection, "its session ended");
        }
    }

    /// The last command of a session has ended.
    pub(super) fn session_over(&mut self, ctx: &mut Context, tsih: u16) {
        let Some(process) = &mut self.process else {
            return;
        };
        let Some(session) = process.sessions.remove(&tsih) else {
            return;
        };
        ctx.trace.line(ctx.now, || format!("san over t{tsih}"));
        // Who waits for it looks again, in turns of their own.
        let waiting = process.admissions.iter();
        let waiting: Vec<u32> = waiting
            .filter(|it| it.nexus == session.nexus)
            .map(|it| it.connection)
            .collect();
        for connection in waiting {
            self.timer(ctx, 0, Timer::Admit(connection));
        }
    }

    /// Sends what there is, then ends the connection.
    pub(super) fn close(&mut self, ctx: &mut Context, connection: u32) {
        let Some(link) = self.link(connection) else {
            return;
        };
        link.closing = true;
        if let Some(session) = link.session.take() {
            self.end_session(ctx, session);
        }
    }

    /// Ends the connection now.
    pub(super) fn lose(&mut self, ctx: &mut Context, connection: u32, why: &str) {
        let Some(process) = &mut self.process else {
            return;
        };
        let Some(link) = process.links.remove(&connection) else {
            return;
        };
        process.admissions.retain(|it| it.connection != connection);
        ctx.trace
            .line(ctx.now, || format!("san drop c{connection} {why}"));
        // What was not sent yet goes with it.
        let abrupt = !link.closing && ctx.rng.bool();
        ctx.close((connection, TARGET), abrupt);
        if let Some(session) = link.session {
            self.end_session(ctx, session);
        }
    }
}
