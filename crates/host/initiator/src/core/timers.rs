//! Clocks: connecting, the path checker, commands without an answer, callers' patience.

use std::time::{Duration, Instant};

use iscsi::initiator::{Cdb, Request as Wire};

use super::judge::command_timeout;
use super::path::{Carried, Path, Stage};
use super::request::{Class, Stage as Place};
use super::session::Out;
use super::{Action, Closing, Core, Link};
use crate::error::OpError;
use crate::limits;

impl Core {
    /// Does what is due; returns when to call again, at the latest.
    pub fn tick(&mut self, now: Instant) -> Instant {
        self.thaw(now);
        self.now = now;
        self.wake = now + limits::TURN;
        for index in 0..self.paths.len() {
            self.tick_path(index);
        }
        if self.fence.is_none() {
            self.tick_requests();
            self.reset_where_needed();
            self.dispatch();
        }
        self.close_when_idle();
        self.wake
    }

    /// A process that was frozen has not waited: its callers' patience goes on where it stood.
    fn thaw(&mut self, now: Instant) {
        let gap = now.saturating_duration_since(self.ticked);
        self.ticked = now;
        if gap < limits::FROZEN_AFTER {
            return;
        }
        for (_, request) in &mut self.requests {
            request.deadline = request.deadline.and_then(|at| at.checked_add(gap));
        }
    }

    /// When [`Core::tick`] is due: it may have become earlier since it said so.
    #[must_use]
    pub const fn due(&self) -> Instant {
        self.wake
    }

    pub(super) fn wake_at(&mut self, at: Instant) {
        self.wake = self.wake.min(at);
    }

    fn tick_path(&mut self, index: usize) {
        let now = self.now;
        let Some(path) = self.paths.get_mut(index) else {
            return;
        };
        match &mut path.stage {
            Stage::Closed => {}
            Stage::Down { retry } => {
                let retry = *retry;
                if now >= retry {
                    self.connect(index);
                } else {
                    self.wake_at(retry);
                }
            }
            Stage::Connecting { since } => {
                let since = *since;
                let until = path.connect_deadline(since);
                if now >= until {
                    self.lose(index, "the connection attempt timed out".to_owned(), true);
                } else {
                    self.wake_at(until);
                }
            }
            Stage::LoggingIn => {
                let Some(engine) = &mut path.engine else {
                    return;
                };
                match engine.tick(now, &mut Out(&mut path.out)) {
                    Ok(Some(at)) => self.wake_at(at),
                    Ok(None) => {}
                    Err(fatal) => self.lose(index, fatal.to_string(), true),
                }
            }
            Stage::Proving { since, probe } => {
                let (since, again) = (*since, probe.again);
                self.tick_proof(index, since, again);
            }
            Stage::Unregistered { again } => {
                let again = *again;
                if now >= again {
                    self.prove(index);
                } else {
                    self.wake_at(again);
                }
                self.check(index);
            }
            Stage::Draining { until, .. } => {
                let until = *until;
                if now >= until {
                    self.lose(index, "the logout timed out".to_owned(), false);
                } else {
                    self.wake_at(until);
                    self.check(index);
                }
            }
            Stage::Ready => {
                self.check(index);
                self.ask_for_access(index);
                self.go_home(index);
            }
        }
    }

    fn tick_proof(&mut self, index: usize, since: Instant, again: Option<Instant>) {
        let (now, until) = (self.now, since + limits::PROVE_TIMEOUT);
        if now >= until {
            let trouble = self.paths.get(index).and_then(|path| path.trouble.clone());
            let why = trouble.unwrap_or_else(|| "no response from the target".to_owned());
            self.lose(index, why, true);
            return;
        }
        self.wake_at(until);
        match again {
            Some(at) if now >= at => self.ask(index),
            Some(at) => self.wake_at(at),
            None => {}
        }
        self.check(index);
    }

    fn connect(&mut self, index: usize) {
        if self.closing != Closing::No && self.is_settled() {
            self.shut(index, false);
            return;
        }
        let Some(address) = self.address_of(index) else {
            return;
        };
        let now = self.now;
        let Some(path) = self.paths.get_mut(index) else {
            return;
        };
        path.generation = path.generation.wrapping_add(1);
        (path.address, path.stage) = (address, Stage::Connecting { since: now });
        let link = Link {
            path: u8::try_from(index).unwrap_or(u8::MAX),
            generation: path.generation,
        };
        let deadline = path.connect_deadline(now);
        self.actions.push_back(Action::Connect { link, address });
        self.wake_at(deadline);
    }

    // -- the path checker --

    /// Asks a silent path whether it lives, and gives up one that does not say so.
    fn check(&mut self, index: usize) {
        let now = self.now;
        let lives =
            |(other, path): (usize, &Path)| other != index && path.is_ready() && !path.suspect;
        // Where there is another portal to try, waiting for this one gains nothing.
        let others = self.portals.len() > 1 || self.paths.iter().enumerate().any(lives);
        let Some(path) = self.paths.get_mut(index) else {
            return;
        };
        let Some(pinged) = path.pinged else {
            self.ask_whether_alive(index);
            return;
        };
        let gone = if others {
            limits::GONE_AFTER
        } else {
            limits::LAST_GONE_AFTER
        };
        if now >= pinged + gone {
            let silent = now.saturating_duration_since(path.heard);
            self.lose(
                index,
                format!("no response from the target for {silent:.1?}"),
                true,
            );
            return;
        }
        if now >= pinged + limits::SUSPECT_AFTER && !path.suspect {
            path.suspect = true;
            self.move_reads(index);
        }
        // One that has passed must not wake anybody again.
        if now < pinged + limits::SUSPECT_AFTER {
            self.wake_at(pinged + limits::SUSPECT_AFTER);
        }
        self.wake_at((pinged + gone).max(now + Duration::from_millis(1)));
    }

    fn ask_whether_alive(&mut self, index: usize) {
        let now = self.now;
        let Some(path) = self.paths.get_mut(index) else {
            return;
        };
        let busy = path.in_flight > 0 || matches!(path.stage, Stage::Proving { .. });
        let (silence, since) = if busy {
            (limits::PING_AFTER_BUSY, path.heard.max(path.busy_since))
        } else {
            (limits::PING_AFTER_IDLE, path.heard)
        };
        let at = since + silence;
        if now < at {
            self.wake_at(at);
            return;
        }
        let Some(engine) = &mut path.engine else {
            return;
        };
        if let Ok(task) = engine.ping(&[], &mut Out(&mut path.out)) {
            path.tasks.insert(task, Carried::Ping { sent: now }, now);
        }
        path.pinged = Some(now);
        self.wake_at(now + limits::SUSPECT_AFTER);
    }

    /// Reads in flight on a path that does not answer are sent over another; what still comes for
    /// them is not looked at.
    fn move_reads(&mut self, index: usize) {
        let elsewhere = self
            .paths
            .iter()
            .any(|path| path.is_ready() && !path.suspect && path.rank().is_some());
        let Some(path) = self.paths.get_mut(index) else {
            return;
        };
        if !elsewhere {
            return;
        }
        let mut keys = Vec::new();
        for (_, carried) in path.tasks.iter() {
            if let Carried::Request { key, attempt } = carried
                && let Some(request) = self.requests.get(key)
                && request.attempt == attempt
                && request.class() == Class::Harmless
                && request.path().is_none()
            {
                keys.push((request.ticket, key));
            }
        }
        path.counts.replays += keys.len() as u64;
        keys.sort_unstable();
        while let Some((_, key)) = keys.pop() {
            self.again(key, None);
        }
    }

    /// A path that must not be used gets no commands whose end would tell that it may be again.
    fn ask_for_access(&mut self, index: usize) {
        let Some(path) = self.paths.get_mut(index) else {
            return;
        };
        match path.ask_again {
            None if path.rank().is_some() => {}
            Some(at) if self.now < at => self.wake_at(at),
            // It may have been another path that was told of the state.
            _ => self.prove(index),
        }
    }

    /// A path that stands in for another portal tries its own again, while another serves.
    fn go_home(&mut self, index: usize) {
        let Some(path) = self.paths.get(index) else {
            return;
        };
        let Some(at) = path.home_at else {
            return;
        };
        if self.now < at {
            self.wake_at(at);
            return;
        }
        let other = |(other, path): (usize, &Path)| other != index && path.room() > 0;
        if self.paths.iter().enumerate().any(other) {
            self.drain(index, limits::COMMAND_TIMEOUT);
        } else if let Some(path) = self.paths.get_mut(index) {
            path.home_at = Some(self.now + path.home_wait);
        }
    }

    // -- requests --

    fn tick_requests(&mut self) {
        let now = self.now;
        let late: Vec<usize> = self
            .requests
            .iter()
            .filter(|(_, request)| request.deadline.is_some_and(|at| now >= at))
            .map(|(key, _)| key)
            .collect();
        for key in late {
            self.give_up(key);
        }
        let next = self
            .requests
            .iter()
            .filter_map(|(_, request)| request.deadline);
        if let Some(at) = next.min() {
            self.wake_at(at);
        }
        for index in 0..self.paths.len() {
            self.tick_commands(index);
        }
        self.give_up_stuck_aborts();
    }

    /// Aborts commands that have no answer for too long, whether a caller still waits for them or not;
    /// and asks after a while whether the unit has something to tell, for a target ends the commands of
    /// a nexus that is preempted without a word.
    fn tick_commands(&mut self, index: usize) {
        let now = self.now;
        let Some(path) = self.paths.get(index).filter(|path| path.is_logged_in()) else {
            return;
        };
        let (mut late, mut next, mut oldest) = (Vec::new(), None, None);
        for (task, sent) in path.tasks.commands() {
            let swept = path.swept.filter(|at| sent <= *at);
            let at = swept.map_or(sent + command_timeout(), |at| at + limits::SWEPT_AFTER);
            if now >= at {
                late.push(task);
            } else {
                next = [next, Some(at)].into_iter().flatten().min();
            }
            oldest = [oldest, Some(sent)].into_iter().flatten().min();
        }
        let asked = path.canary;
        if let Some(at) = next {
            self.wake_at(at);
        }
        for task in late {
            self.abort(index, task);
        }
        if let Some(sent) = oldest {
            let at = asked.map_or(sent, |asked| asked.max(sent)) + limits::CANARY_AFTER;
            if now >= at {
                self.send_canary(index);
            } else {
                self.wake_at(at);
            }
        }
    }

    fn send_canary(&mut self, index: usize) {
        let (now, lun) = (self.now, self.wish.sam_lun());
        let Some(path) = self.paths.get_mut(index) else {
            return;
        };
        path.canary = Some(now);
        let Some(engine) = &mut path.engine else {
            return;
        };
        let ready = Cdb::new(scsi::client::test_unit_ready());
        // Where the window is closed it is tried again later.
        if let Ok(task) = engine.send_command(Wire::new(lun, ready), &mut Out(&mut path.out)) {
            path.tasks.insert(task, Carried::Canary, now);
        }
        self.wake_at(now + limits::CANARY_AFTER);
    }

    fn give_up_stuck_aborts(&mut self) {
        let now = self.now;
        for index in 0..self.paths.len() {
            let until = self.paths.get(index).and_then(|path| path.aborting);
            match until {
                Some(until) if now >= until => {
                    self.lose(
                        index,
                        "a task management request timed out".to_owned(),
                        true,
                    );
                }
                Some(until) => self.wake_at(until),
                None => {}
            }
        }
    }

    /// A caller's patience has ended.
    fn give_up(&mut self, key: usize) {
        self.haunt(key);
        let Some(request) = self.requests.get(key) else {
            return;
        };
        if let Place::InFlight { path, task, .. } = request.stage {
            // Nobody waits for it any more, and it holds a place.
            self.abort(usize::from(path), task);
        }
        if let Some((true, changes)) = self.requests.get(key).map(|r| (r.unheard, r.changes)) {
            self.never_heard(changes);
        }
        let mut troubles = self.paths.iter().filter_map(|path| path.trouble.clone());
        let last = troubles
            .next_back()
            .unwrap_or_else(|| "no response from the target".to_owned());
        self.complete(key, Err(OpError::Unreachable { last }));
    }

    /// A request that its caller is told has failed becomes a ghost, where it may still change something.
    pub(super) fn haunt(&mut self, key: usize) {
        let Some(request) = self.requests.get(key) else {
            return;
        };
        if request.class() == Class::Harmless {
            return;
        }
        match request.stage {
            Place::InFlight { path, task, .. } => {
                let path = self.paths.get_mut(usize::from(path));
                if path.is_some_and(|path| path.tasks.haunt(task)) {
                    self.ghosts += 1;
                }
            }
            Place::InDoubt { path, taken, lost } => {
                if let Some(path) = self.paths.get_mut(usize::from(path)) {
                    path.doubt.add_ghost(taken, lost);
                }
            }
            Place::Waiting { .. } => {}
        }
    }

    /// When a reset of the unit would prove something that is in doubt, and whether the session that asks
    /// for it must have lived for long.
    fn provable(&self) -> Option<(Instant, bool)> {
        let at = |taken: bool, lost: Instant| match taken {
            true => (lost + limits::RESET_AFTER, false),
            false => (lost + limits::SETTLED_AFTER, true),
        };
        let requests = self
            .requests
            .iter()
            .filter_map(|(_, request)| match request.stage {
                Place::InDoubt { taken, lost, .. } => Some(at(taken, lost)),
                _ => None,
            });
        let ghosts = self.paths.iter().flat_map(|path| {
            let taken = path.doubt.taken_lost.map(|lost| at(true, lost));
            let untaken = path.doubt.untaken_lost.map(|lost| at(false, lost));
            [taken, untaken].into_iter().flatten()
        });
        requests.chain(ghosts).min()
    }

    /// Resets the unit through another path where a lost session could not be proven dead for long.
    fn reset_where_needed(&mut self) {
        let now = self.now;
        let Some((at, settled)) = self.provable().filter(|_| self.wish.reset) else {
            return;
        };
        self.wake_at(at.max(now + limits::RESET_AGAIN));
        if now >= at {
            self.reset_over_one(settled);
        }
    }

    /// Resets the unit over a path that is ready, whatever other hosts have on its way there:
    /// [`crate::LunEvent::UnitReset`] tells that it has ended. Nothing happens where no path is ready, or a
    /// reset is under way.
    pub fn reset(&mut self, now: Instant) {
        self.now = now;
        self.reset_over_one(false);
    }

    /// `settled`: only over a session that has lived for long.
    fn reset_over_one(&mut self, settled: bool) {
        let now = self.now;
        let under_way = |path: &Path| {
            path.tasks
                .iter()
                .any(|(_, c)| matches!(c, Carried::Reset { .. } | Carried::Cover { .. }))
        };
        if self.paths.iter().any(under_way) {
            return;
        }
        let fits = |path: &Path| {
            let lived = !settled || path.since + limits::SETTLED_AFTER <= now;
            path.is_ready() && !path.suspect && lived
        };
        if let Some(index) = self.paths.iter().position(fits) {
            self.cover_and_reset(index);
        }
    }
}
