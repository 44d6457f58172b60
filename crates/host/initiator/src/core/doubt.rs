//! Lost sessions: what becomes of what they carried, and how they are proven dead.

use std::net::SocketAddr;
use std::time::Instant;

use iscsi::initiator::{Cdb, Request as Wire, TaskId, TmfFunction, TmfResponse};
use scsi::client;

use super::path::{Carried, Stage};
use super::request::{Class, Stage as Place};
use super::session::Out;
use super::{Action, Closing, Core, Link};
use crate::error::OpError;
use crate::facts::LunEvent;
use crate::limits;

/// Words of a target may be in a reason, which goes to logs and terminals.
fn printable(why: String) -> String {
    match why.contains(char::is_control) {
        true => why.replace(char::is_control, "?"),
        false => why,
    }
}

impl Core {
    /// A path's session or its attempt at one is over. `elsewhere`: another portal is tried first.
    pub(super) fn lose(&mut self, index: usize, why: String, elsewhere: bool) {
        let now = self.now;
        let why = printable(why);
        let Some(path) = self.paths.get_mut(index) else {
            return;
        };
        if matches!(path.stage, Stage::Closed | Stage::Down { .. }) {
            return;
        }
        let number = u8::try_from(index).unwrap_or(u8::MAX);
        let link = Link {
            path: number,
            generation: path.generation,
        };
        // A connection that is lost is cut: what is not sent yet must not be sent later.
        self.actions.push_back(Action::Close {
            link,
            abrupt: !matches!(path.stage, Stage::Draining { asked: true, .. }),
        });
        let was_ready = path.is_ready() || matches!(path.stage, Stage::Draining { .. });
        // One that breaks as soon as it is used is not tried again without end and pause.
        let lived =
            path.told_ready && now.saturating_duration_since(path.ready_since) >= limits::RETRY_MAX;
        let going_home = matches!(path.stage, Stage::Draining { .. }) && path.home_at.is_some();
        if was_ready && self.portals.len() == 1 {
            path.fast_until = now + limits::FAST_RECONNECT;
        }
        let is_fast = matches!(path.stage, Stage::Connecting { .. }) && now < path.fast_until;
        if was_ready && path.in_flight > 0 {
            path.broke(now);
        }
        self.drop_session(index);
        let Some(path) = self.paths.get_mut(index) else {
            return;
        };
        path.counts.losses += u64::from(was_ready);
        path.trouble = Some(why.clone());
        // The next attempt begins at the portal, with redirections of its own.
        (path.redirect, path.redirects) = (None, 0);
        (path.told_ready, path.ask_again) = (false, None);
        if was_ready && lived {
            path.failures = 0;
        }
        let (portal, refused) = (path.address, path.refused);
        let retry = if was_ready && path.failures == 0 && !refused {
            path.failures = 1;
            path.not_before.take().map_or(now, |at| at.max(now))
        } else if is_fast && !refused {
            now + limits::RETRY_FIRST
        } else {
            path.backoff(now)
        };
        path.stage = Stage::Down { retry };
        if going_home {
            (path.portal, path.home_at) = (path.home, None);
        } else if !was_ready || elsewhere {
            self.turn_to_another_portal(index);
        }
        self.wake_at(retry);
        self.event(LunEvent::PathDown {
            path: number,
            portal,
            why,
            refused,
        });
        self.report_if_all_down();
        if self.closing != Closing::No && self.is_settled() {
            self.shut(index, true);
        }
    }

    pub(super) fn report_if_all_down(&mut self) {
        if !self.all_down && !self.paths.iter().any(super::path::Path::is_ready) {
            self.all_down = true;
            self.event(LunEvent::AllPathsDown);
        }
    }

    /// The target broke the protocol: the session is over, and what was in flight has one try less.
    pub(super) fn violated(&mut self, index: usize, why: String) {
        let number = u8::try_from(index).unwrap_or(u8::MAX);
        let mut ended = Vec::new();
        for (key, request) in &mut self.requests {
            if matches!(request.stage, Place::InFlight { path, .. } if path == number) {
                request.tries = request.tries.saturating_add(1);
                if request.class() == Class::Harmless && request.tries > limits::TRIES_MAX {
                    ended.push(key);
                }
            }
        }
        for key in ended {
            self.complete(key, Err(OpError::Protocol(why.clone())));
        }
        self.lose(index, why, true);
    }

    /// Sorts what the session carried: what may be sent again, and what is in doubt.
    fn drop_session(&mut self, index: usize) {
        let now = self.now;
        let Some(path) = self.paths.get_mut(index) else {
            return;
        };
        let number = u8::try_from(index).unwrap_or(u8::MAX);
        path.generation = path.generation.wrapping_add(1);
        let engine = path.engine.take();
        path.out.clear();
        (path.suspect, path.pinged, path.swept, path.in_flight) = (false, None, None, 0);
        path.canary = None;
        (path.attested, path.aborting) = (false, None);
        let mut again = Vec::new();
        for (task, carried) in path.tasks.iter() {
            let taken = engine
                .as_ref()
                .is_some_and(|engine| engine.acknowledged(task));
            match carried {
                Carried::Request { key, attempt } => {
                    let Some(request) = self.requests.get_mut(key) else {
                        continue;
                    };
                    if request.attempt != attempt {
                        continue;
                    }
                    path.counts.replays += 1;
                    if request.class() == Class::Harmless {
                        again.push((request.ticket, key));
                        continue;
                    }
                    request.attempt = 0;
                    request.stage = Place::InDoubt {
                        path: number,
                        taken,
                        lost: now,
                    };
                    path.doubt.since.get_or_insert(now);
                }
                Carried::Ghost => {
                    self.ghosts = self.ghosts.saturating_sub(1);
                    path.doubt.add_ghost(taken, now);
                    path.doubt.since.get_or_insert(now);
                }
                _ => {}
            }
        }
        path.tasks.clear();
        self.again_in_order(again);
    }

    /// Puts requests back, the oldest first.
    fn again_in_order(&mut self, mut keys: Vec<(u64, usize)>) {
        keys.sort_unstable();
        while let Some((_, key)) = keys.pop() {
            self.again(key, None);
        }
    }

    /// Chooses where a path tries next: among the portals of its group, one that another path is
    /// ready on if there is one, else the next in turn.
    fn turn_to_another_portal(&mut self, index: usize) {
        let Some(path) = self.paths.get(index) else {
            return;
        };
        let count = self.portals.len();
        let fits = |portal: usize| {
            portal == path.home
                || match (path.group, self.portals.get(portal).and_then(|p| p.group)) {
                    (Some(own), Some(other)) => own == other,
                    // Only a login tells; a group that does not fit is noted and left.
                    (Some(_), None) => true,
                    (None, _) => false,
                }
        };
        let lives = |portal: usize| {
            self.paths.iter().enumerate().any(|(other, p)| {
                other != index && p.is_ready() && !p.suspect && p.portal == portal
            })
        };
        let in_turn: Vec<usize> = (1..count)
            .map(|step| (path.portal + step) % count)
            .filter(|portal| fits(*portal))
            .collect();
        let first = in_turn.iter().copied().find(|portal| lives(*portal));
        if let Some(portal) = first.or_else(|| in_turn.first().copied())
            && let Some(path) = self.paths.get_mut(index)
        {
            path.portal = portal;
        }
    }

    /// Ends the present attempt in order to go where the target sent us.
    pub(super) fn follow(&mut self, index: usize) {
        let now = self.now;
        let Some(path) = self.paths.get_mut(index) else {
            return;
        };
        let link = Link {
            path: u8::try_from(index).unwrap_or(u8::MAX),
            generation: path.generation,
        };
        path.generation = path.generation.wrapping_add(1);
        path.engine = None;
        path.out.clear();
        path.stage = Stage::Down { retry: now };
        self.actions.push_back(Action::Close {
            link,
            abrupt: false,
        });
        self.wake_at(now);
    }

    /// Where a path connects to next.
    pub(super) fn address_of(&self, index: usize) -> Option<SocketAddr> {
        let path = self.paths.get(index)?;
        let portal = self.portals.get(path.portal)?;
        Some(path.redirect.unwrap_or(portal.address))
    }

    // -- proof --

    /// Every lost session of a path is dead: what it carried has happened or never will.
    pub(super) fn proven_dead(&mut self, index: usize) {
        let number = u8::try_from(index).unwrap_or(u8::MAX);
        if let Some(path) = self.paths.get_mut(index) {
            path.doubt = super::path::Doubt::default();
        }
        self.settle(|place| matches!(place, Place::InDoubt { path, .. } if path == number));
    }

    /// What the unit's reset has ended: all that the target had taken before it was asked for the reset,
    /// of any session. What was lost after that may have been sent after it, too.
    ///
    /// And what it had perhaps not taken, where that was lost long enough before: no kernel sends it any
    /// more, and the target, which has served the session that asked (`since`) all the time, has read what
    /// had arrived.
    fn reset_proves(&mut self, asked: Instant, since: Instant) {
        let settled = |taken: bool, lost: Instant| match taken {
            true => lost < asked,
            false => lost.max(since) + limits::SETTLED_AFTER <= asked,
        };
        for path in &mut self.paths {
            let doubt = &mut path.doubt;
            if doubt.taken_lost.is_some_and(|lost| settled(true, lost)) {
                (doubt.ghosts_taken, doubt.taken_lost) = (0, None);
            }
            if doubt.untaken_lost.is_some_and(|lost| settled(false, lost)) {
                (doubt.ghosts_untaken, doubt.untaken_lost) = (0, None);
            }
        }
        self.settle(
            |place| matches!(place, Place::InDoubt { taken, lost, .. } if settled(taken, lost)),
        );
        for (index, path) in self.paths.iter_mut().enumerate() {
            let number = u8::try_from(index).unwrap_or(u8::MAX);
            let left = self.requests.iter().any(|(_, request)| {
                matches!(request.stage, Place::InDoubt { path, .. } if path == number)
            });
            if !left && !path.doubt.has_ghosts() {
                path.doubt.since = None;
            }
        }
    }

    /// Requests in doubt that are settled now: sent again, or told as unknown.
    fn settle(&mut self, settled: impl Fn(Place) -> bool) {
        let keys: Vec<(u64, usize)> = self
            .requests
            .iter()
            .filter(|(_, request)| settled(request.stage))
            .map(|(key, request)| (request.ticket, key))
            .collect();
        let (once, again): (Vec<_>, Vec<_>) = keys.into_iter().partition(|(_, key)| {
            self.requests
                .get(*key)
                .is_some_and(|request| request.class() == Class::Once)
        });
        for (_, key) in once {
            self.complete(key, Err(OpError::Unknown));
        }
        let (failed, again): (Vec<_>, Vec<_>) = again.into_iter().partition(|(_, key)| {
            self.requests
                .get(*key)
                .is_some_and(|request| request.tries > limits::TRIES_MAX)
        });
        for (_, key) in failed {
            let why = "the session fails every time the command is sent".to_owned();
            self.complete(key, Err(OpError::Protocol(why)));
        }
        self.again_in_order(again);
    }

    /// Asks a target to end a command that has no answer, in a session that lives.
    pub(super) fn abort(&mut self, index: usize, task: TaskId) {
        let (lun, now) = (self.wish.sam_lun(), self.now);
        let until = now + limits::ABORT_TIMEOUT;
        let Some(path) = self.paths.get_mut(index) else {
            return;
        };
        let Some(engine) = &mut path.engine else {
            return;
        };
        let function = TmfFunction::AbortTask;
        match engine.send_function(function, lun, Some(task), &mut Out(&mut path.out)) {
            Ok(id) => {
                path.tasks.insert(id, Carried::Abort(task), now);
                path.aborting = path.aborting.or(Some(until));
                self.wake_at(until);
            }
            Err(error) => self.lose(index, format!("cannot abort a command: {error}"), true),
        }
    }

    pub(super) fn aborted(&mut self, index: usize, task: TaskId, response: Option<TmfResponse>) {
        let Some(path) = self.paths.get_mut(index) else {
            return;
        };
        let aborts = |carried| matches!(carried, Carried::Abort(_));
        if !path.tasks.iter().any(|(_, carried)| aborts(carried)) {
            path.aborting = None;
        }
        let Some(carried) = path.tasks.get(task) else {
            // It was answered meanwhile.
            return;
        };
        if response != Some(TmfResponse::Complete) {
            self.lose(
                index,
                "cannot abort a command that timed out".to_owned(),
                true,
            );
            return;
        }
        path.tasks.remove(task);
        path.in_flight = path.in_flight.saturating_sub(1);
        if let Some(engine) = &mut path.engine {
            engine.forget(task);
        }
        match carried {
            Carried::Ghost => self.ghosts = self.ghosts.saturating_sub(1),
            Carried::Request { key, attempt } if self.is_current(key, attempt) => {
                self.try_again(key, "commands time out repeatedly");
            }
            _ => {}
        }
        self.drained(index);
    }

    /// Makes stable what was acknowledged, and resets the unit then.
    pub(super) fn cover_and_reset(&mut self, index: usize) {
        let (lun, now, changes) = (self.wish.sam_lun(), self.now, self.changes);
        if !self.paths.iter().any(|path| path.owes(changes)) {
            return self.reset_unit(index);
        }
        let until = now + limits::ABORT_TIMEOUT;
        let Some(path) = self.paths.get_mut(index) else {
            return;
        };
        let Some(engine) = &mut path.engine else {
            return;
        };
        let flush = Wire::new(lun, Cdb::new(client::synchronize_cache()));
        // Where the window is closed it is tried again later.
        if let Ok(task) = engine.send_command(flush, &mut Out(&mut path.out)) {
            path.tasks.insert(task, Carried::Cover { changes }, now);
            path.aborting = path.aborting.or(Some(until));
            self.wake_at(until);
        }
    }

    /// The last resort for what is in doubt: resets the unit over a path that is ready.
    pub(super) fn reset_unit(&mut self, index: usize) {
        let (lun, now) = (self.wish.sam_lun(), self.now);
        let until = now + limits::ABORT_TIMEOUT;
        let Some(path) = self.paths.get_mut(index) else {
            return;
        };
        let Some(engine) = &mut path.engine else {
            return;
        };
        let function = TmfFunction::LogicalUnitReset;
        if let Ok(id) = engine.send_function(function, lun, None, &mut Out(&mut path.out)) {
            path.tasks.insert(id, Carried::Reset { asked: now }, now);
            path.aborting = path.aborting.or(Some(until));
            self.wake_at(until);
        }
    }

    pub(super) fn was_reset(
        &mut self,
        index: usize,
        asked: Instant,
        response: Option<TmfResponse>,
    ) {
        if let Some(path) = self.paths.get_mut(index) {
            path.aborting = None;
        }
        if response != Some(TmfResponse::Complete) {
            self.lose(index, "the LUN reset failed".to_owned(), true);
            return;
        }
        let path = u8::try_from(index).unwrap_or(u8::MAX);
        self.event(LunEvent::UnitReset { path });
        let since = self.paths.get(index).map_or(asked, |path| path.since);
        self.reset_proves(asked, since);
        // What was in flight on the paths that live has ended too, without an answer. Their sessions
        // come back, and prove it.
        for index in 0..self.paths.len() {
            if self
                .paths
                .get(index)
                .is_some_and(super::path::Path::is_logged_in)
            {
                let kept = self.paths.get(index).map(|path| (path.shunned, path.shun));
                self.lose(index, "the LUN was reset".to_owned(), false);
                // The path is as good as it was.
                if let (Some(path), Some(kept)) = (self.paths.get_mut(index), kept) {
                    (path.shunned, path.shun) = kept;
                }
            }
        }
    }
}
