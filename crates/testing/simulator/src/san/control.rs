//! Changes of shared state, one at a time: begin, compute, make durable, publish, pass the barrier,
//! answer.

use std::collections::VecDeque;
use std::sync::Arc;

use iscsi::target::TmfResponse;
use scsi::change::Applied;
use scsi::epoch::{self, Advance};
use scsi::{Attention, Change, Fault, Nexus, Response, Resume, Status};

use super::command::Phase;
use super::ending::Then;
use super::{CLUSTER, Flaw, San};
use crate::agenda::Timer;
use crate::world::Context;

/// What the control plane is asked for.
#[derive(Clone, Debug)]
pub(super) enum Request {
    Change {
        key: u64,
        nexus: Nexus,
        change: Change,
    },
    Reset {
        by: Nexus,
        kind: ResetKind,
        connection: u32,
        tag: u32,
    },
    /// A cluster names the next owner; `call` tells it whose answer it is.
    Advance { call: u64, to: Advance },
}

/// What came of a call of a cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Call {
    /// It was carried out, and what was allowed before has ended.
    Done,
    /// It will never be: somebody else has had the unit since.
    Refused,
    /// It was not now.
    Failed,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum ResetKind {
    ClearTaskSet,
    Unit,
}

/// The request that is being carried out.
#[derive(Debug)]
struct Current {
    number: u64,
    request: Request,
    /// Past this its command cannot be ended any more without it.
    begun: bool,
    applied: Option<Box<Applied>>,
}

/// Requests, in their order.
#[derive(Debug, Default)]
pub(super) struct Control {
    queue: VecDeque<Request>,
    current: Option<Current>,
    numbers: u64,
}

/// Requests that wait at most; one more gets BUSY.
const REQUESTS_MAX: usize = 64;

impl San {
    pub(super) fn start_change(&mut self, ctx: &mut Context, key: u64, change: Change) {
        let Some(process) = &mut self.process else {
            return;
        };
        let Some(running) = process.running.get_mut(&key) else {
            return;
        };
        let Some(session) = process.sessions.get(&running.session) else {
            return;
        };
        if process.control.queue.len() >= REQUESTS_MAX {
            return self.busy(ctx, key, Status::Busy);
        }
        running.phase = Phase::Changing;
        let nexus = session.nexus.clone();
        self.ask(ctx, Request::Change { key, nexus, change });
    }

    /// A call of the cluster that the unit is enrolled for. Its answer comes with [`San::answer`], or never.
    pub(crate) fn advance(&mut self, ctx: &mut Context, to: Advance) -> u64 {
        self.calls += 1;
        let call = self.calls;
        self.ask(ctx, Request::Advance { call, to });
        call
    }

    /// What came of a call; `None`: there is no answer yet.
    pub(crate) fn answer_to(&mut self, call: u64) -> Option<Call> {
        self.answers.remove(&call)
    }

    pub(super) fn ask(&mut self, ctx: &mut Context, request: Request) {
        if let Some(process) = &mut self.process {
            process.control.queue.push_back(request);
        }
        self.next_request(ctx);
    }

    fn next_request(&mut self, ctx: &mut Context) {
        let Some(process) = &mut self.process else {
            return;
        };
        let control = &mut process.control;
        if control.current.is_some() {
            return;
        }
        let Some(request) = control.queue.pop_front() else {
            return;
        };
        control.numbers += 1;
        let number = control.numbers;
        control.current = Some(Current {
            number,
            request,
            begun: false,
            applied: None,
        });
        let time = self.control_time(ctx);
        self.timer(ctx, time, Timer::Begin(number));
    }

    /// Takes the request of an aborted command back, unless it has begun.
    pub(super) fn cancel(&mut self, key: u64) -> bool {
        let Some(process) = &mut self.process else {
            return true;
        };
        let control = &mut process.control;
        let mine = |it: &Request| matches!(it, Request::Change { key: of, .. } if *of == key);
        if control
            .current
            .as_ref()
            .is_some_and(|it| mine(&it.request) && it.begun)
        {
            return false;
        }
        // Where it is the current one, its beginning finds no command.
        control.queue.retain(|it| !mine(it));
        true
    }

    /// A request's turn has come.
    pub(super) fn begin(&mut self, ctx: &mut Context, number: u64) {
        let Some(process) = &mut self.process else {
            return;
        };
        let Some(current) = &mut process.control.current else {
            return;
        };
        if current.number != number {
            return;
        }
        current.begun = true;
        let request = current.request.clone();
        match request {
            Request::Change { key, nexus, change } => {
                if !process.running.contains_key(&key) {
                    return self.over(ctx);
                }
                if process.stuck.is_some() || !process.opened {
                    let response = Response::fault(Fault::NotReady, true);
                    return self.reply(ctx, key, Err(response));
                }
                match scsi::change::apply(&process.unit, &nexus, &change) {
                    Err(response) => self.reply(ctx, key, Err(response)),
                    Ok(applied) => self.make_durable(ctx, number, applied),
                }
            }
            Request::Advance { call, to } => self.begin_advance(ctx, number, call, &to),
            Request::Reset { by, kind, .. } => {
                if process.stuck.is_some() {
                    return self.drained(ctx, number, false);
                }
                let mut attentions = Vec::new();
                if kind == ResetKind::Unit {
                    let applied = scsi::change::reset(&process.unit, Some(&by));
                    process.unit = Arc::new(applied.unit);
                    attentions = applied.attentions;
                }
                for session in process.sessions.values_mut() {
                    for (selector, attention) in &attentions {
                        if selector.matches(&session.nexus) {
                            session.state.establish(*attention);
                        }
                    }
                }
                let all = self.tasks_where(|_| true);
                let wait = self.open_wait(ctx, Then::Control(number));
                for key in all {
                    self.clear(
                        ctx,
                        key,
                        wait,
                        (kind == ResetKind::ClearTaskSet).then_some(&by),
                    );
                }
                self.waited_for_ended(ctx, wait);
            }
        }
    }

    fn begin_advance(&mut self, ctx: &mut Context, number: u64, call: u64, to: &Advance) {
        let Some(process) = &self.process else {
            return;
        };
        if process.stuck.is_some() || !process.opened {
            return self.drained(ctx, number, false);
        }
        match epoch::advance(&process.unit, to, &CLUSTER.key) {
            Ok(applied) => self.make_durable(ctx, number, applied),
            Err(refusal) => {
                ctx.trace
                    .line(ctx.now, || format!("san refuses e{}: {refusal}", to.epoch));
                self.answers.insert(call, Call::Refused);
                self.over(ctx);
            }
        }
    }

    fn clear(&mut self, ctx: &mut Context, key: u64, wait: u64, cleared_by: Option<&Nexus>) {
        if let Some(process) = &mut self.process
            && let Some(running) = process.running.get(&key)
            && let Some(session) = process.sessions.get_mut(&running.session)
            && cleared_by.is_some_and(|by| *by != session.nexus)
        {
            session.state.establish(Attention::CommandsCleared);
        }
        self.abort(ctx, key, wait);
    }

    fn make_durable(&mut self, ctx: &mut Context, number: u64, applied: Applied) {
        let persist = applied.persist && self.nature.flaw != Some(Flaw::ForgetsReservations);
        let (saved, gate) = (applied.unit.reservations.saved(), applied.unit.gate.clone());
        if let Some(process) = &mut self.process
            && let Some(current) = &mut process.control.current
        {
            current.applied = Some(Box::new(applied));
        }
        if !persist {
            return self.publish(ctx, number);
        }
        // A kill may come before it is durable, or between that and the answer.
        let time = self.control_time(ctx);
        if ctx.rng.bool() {
            self.beside.reservations = saved;
            self.beside.gate = gate;
        }
        self.timer(ctx, time, Timer::Saved(number));
    }

    /// What has to last is durable.
    pub(super) fn saved(&mut self, ctx: &mut Context, number: u64) {
        let current = self
            .process
            .as_ref()
            .and_then(|it| it.control.current.as_ref());
        let Some(current) = current.filter(|it| it.number == number) else {
            return;
        };
        if let Some(applied) = &current.applied {
            self.beside.reservations = applied.unit.reservations.saved();
            self.beside.gate = applied.unit.gate.clone();
        }
        self.publish(ctx, number);
    }

    fn publish(&mut self, ctx: &mut Context, number: u64) {
        let Some(process) = &mut self.process else {
            return;
        };
        let Some(current) = &mut process.control.current else {
            return;
        };
        let Some(applied) = current.applied.take() else {
            return;
        };
        let asked_by = match &current.request {
            Request::Change { key, .. } => Some(*key),
            _ => None,
        };
        let reserved = !Arc::ptr_eq(&process.unit.reservations, &applied.unit.reservations);
        let drains = reserved || applied.drain;
        let mut unit = applied.unit;
        // The medium is not the change's: it may have become stuck meanwhile.
        unit.medium = process.unit.medium;
        process.unit = Arc::new(unit);
        ctx.trace.line(ctx.now, || {
            let generation = self
                .process
                .as_ref()
                .map_or(0, |it| it.unit.reservations.generation());
            format!("san publish g{generation}")
        });
        let Some(process) = &mut self.process else {
            return;
        };
        for session in process.sessions.values_mut() {
            for (selector, attention) in &applied.attentions {
                if selector.matches(&session.nexus) {
                    session.state.establish(*attention);
                }
            }
        }
        let nexus_of = |session: u16| process.sessions.get(&session).map(|it| &it.nexus);
        let ends = |running: &super::Running| {
            let covers = |it: &Nexus| applied.abort.iter().any(|one| one.covers(it));
            nexus_of(running.session).is_some_and(covers)
        };
        let aborted = process.running.iter();
        let aborted: Vec<u64> = aborted
            .filter(|(key, running)| Some(**key) != asked_by && ends(running))
            .map(|(key, _)| *key)
            .collect();
        let wait = self.open_wait(ctx, Then::Control(number));
        let at_once = self.nature.flaw == Some(Flaw::AnswersAtOnce);
        for key in aborted {
            self.abort(ctx, key, wait);
        }
        if drains && !at_once {
            let on_disk = self.tasks_where(|running| matches!(running.phase, Phase::Disk));
            for key in on_disk {
                self.wait_for(wait, key);
            }
        }
        if at_once && let Some(process) = &mut self.process {
            for running in process.running.values_mut() {
                running.waits.retain(|it| *it != wait);
            }
            process.waits.remove(&wait);
            return self.drained(ctx, number, true);
        }
        self.waited_for_ended(ctx, wait);
    }

    /// What a request had to outlive has ended, or did not within the bound.
    pub(super) fn drained(&mut self, ctx: &mut Context, number: u64, complete: bool) {
        let current = self
            .process
            .as_ref()
            .and_then(|it| it.control.current.as_ref());
        let Some(current) = current.filter(|it| it.number == number) else {
            return;
        };
        match current.request.clone() {
            Request::Change { key, .. } => {
                let result = if complete {
                    Ok(())
                } else {
                    Err(Response::fault(Fault::NotReady, true))
                };
                self.reply(ctx, key, result);
            }
            Request::Advance { call, .. } => {
                let answer = if complete { Call::Done } else { Call::Failed };
                self.answers.insert(call, answer);
                self.over(ctx);
            }
            Request::Reset {
                connection, tag, ..
            } => {
                let response = if complete {
                    TmfResponse::Complete
                } else {
                    TmfResponse::Rejected
                };
                self.respond_tmf(connection, tag, response);
                self.over(ctx);
            }
        }
    }

    fn reply(&mut self, ctx: &mut Context, key: u64, result: Result<(), Response>) {
        self.over(ctx);
        ctx.trace.line(ctx.now, || {
            format!("san answered k{key} {}", result.is_ok())
        });
        let Some(running) = self.running(key) else {
            return;
        };
        if running.aborted {
            return self.end_aborted(ctx, key);
        }
        if matches!(running.phase, Phase::Changing) {
            self.resume(ctx, key, Resume::Changed(result));
        }
    }

    fn over(&mut self, ctx: &mut Context) {
        if let Some(process) = &mut self.process {
            process.control.current = None;
        }
        self.next_request(ctx);
    }
}
