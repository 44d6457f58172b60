//! Which request goes over which path, and when.

use std::collections::VecDeque;

use iscsi::initiator::{Cdb, Request as Wire, TaskAttribute};

use super::Answer;
use super::path::Carried;
use super::path::Stage as PathStage;
use super::request::{Class, Stage};
use super::session::Out;
use super::{Action, Closing, Core};
use crate::error::OpError;
use crate::facts::{Fence, LunEvent};

impl Core {
    /// Sends what can be sent.
    pub(super) fn dispatch(&mut self) {
        self.retire_lost_sessions();
        if self.queue.is_empty() || self.fence.is_some() {
            return;
        }
        let holds = self.holds_changes();
        let mut later = VecDeque::new();
        while let Some(key) = self.queue.pop_front() {
            let Some(request) = self.requests.get(key) else {
                continue;
            };
            let Stage::Waiting { not_before } = request.stage else {
                continue;
            };
            if let Some(at) = not_before.filter(|at| *at > self.now) {
                self.wake_at(at);
                later.push_back(key);
                continue;
            }
            if holds && request.class() != Class::Harmless {
                later.push_back(key);
                continue;
            }
            let pinned = request.path();
            if request.class() == Class::Once && pinned.is_some_and(|path| self.is_stranded(path)) {
                // The caller reads the state back and continues with the other paths.
                self.complete(key, Err(OpError::Unknown));
                continue;
            }
            let sent = self
                .choose(pinned)
                .or_else(|| self.unregistered_path_for(request))
                .is_some_and(|index| self.send(index, key));
            if !sent {
                later.push_back(key);
                if pinned.is_none() && self.unregistered_path().is_none() {
                    break;
                }
            }
        }
        while let Some(key) = later.pop_back() {
            self.queue.push_front(key);
        }
    }

    /// Whether all has ended that callers have asked for, also what they were told has failed: only then
    /// may another host have the unit.
    pub(super) fn is_settled(&self) -> bool {
        self.requests.is_empty() && (self.fence.is_some() || !self.holds_changes())
    }

    /// Whether changes have to wait: something that a caller was told has failed may still happen.
    pub(super) fn holds_changes(&self) -> bool {
        self.ghosts > 0 || self.paths.iter().any(|path| path.doubt.has_ghosts())
    }

    /// The path with the best access state and the least expected time.
    fn choose(&self, pinned: Option<u8>) -> Option<usize> {
        let candidates = self.paths.iter().enumerate().filter_map(|(index, path)| {
            let rank = match pinned {
                Some(pinned) if usize::from(pinned) != index || path.own_room() == 0 => {
                    return None;
                }
                Some(_) => 0,
                None if path.room() == 0 => return None,
                // A shunned path comes after all others.
                None => path.rank()? + if path.shunned > self.now { 8 } else { 0 },
            };
            let load = u32::try_from(path.in_flight)
                .unwrap_or(u32::MAX)
                .saturating_add(1);
            Some(((rank, path.latency.saturating_mul(load)), index))
        });
        candidates.min().map(|(_, index)| index)
    }

    fn send(&mut self, index: usize, key: usize) -> bool {
        let lun = self.wish.sam_lun();
        let now = self.now;
        let (Some(path), Some(request)) = (self.paths.get_mut(index), self.requests.get_mut(key))
        else {
            return false;
        };
        let Some(engine) = &mut path.engine else {
            return false;
        };
        let wire = Wire {
            lun,
            cdb: Cdb::new(request.cdb()),
            attribute: TaskAttribute::Simple,
            data: request.data(),
            read_len: request.read_len(),
        };
        let Ok(task) = engine.send_command(wire, &mut Out(&mut path.out)) else {
            return false;
        };
        self.attempts += 1;
        let attempt = self.attempts;
        request.attempt = attempt;
        path.tasks
            .insert(task, Carried::Request { key, attempt }, now);
        if path.in_flight == 0 {
            path.busy_since = now;
        }
        path.in_flight += 1;
        request.received = 0;
        let number = u8::try_from(index).unwrap_or(u8::MAX);
        request.stage = Stage::InFlight {
            path: number,
            task,
            since: now,
        };
        let at = now + crate::limits::PING_AFTER_BUSY;
        self.wake_at(at);
        true
    }

    /// Puts a request back to be sent, as the next attempt.
    pub(super) fn again(&mut self, key: usize, not_before: Option<std::time::Instant>) {
        if let Some(request) = self.requests.get_mut(key) {
            request.attempt = 0;
            request.stage = Stage::Waiting { not_before };
            self.queue.push_front(key);
            if let Some(at) = not_before {
                self.wake_at(at);
            }
        }
    }

    /// Ends a request.
    pub(super) fn complete(&mut self, key: usize, result: Result<Answer, OpError>) {
        if let Some(request) = self.requests.try_remove(key) {
            let ticket = request.ticket;
            if let Some(code) = request.lost
                && !matches!(result, Err(OpError::Deferred { .. }))
            {
                // The caller was not told of the loss, and may ask for another flush.
                self.deferred = Some(code);
            }
            self.actions.push_back(Action::Complete { ticket, result });
        }
    }

    /// The handle is dead from now on: nothing that waits is sent, and what is on its way is cut off.
    pub(super) fn fence_off(&mut self, fence: Fence) {
        if self.fence.is_some() {
            return;
        }
        self.fence = Some(fence);
        self.event(LunEvent::Fenced(fence));
        self.queue.clear();
        let keys: Vec<usize> = self.requests.iter().map(|(key, _)| key).collect();
        for key in keys {
            self.complete(key, Err(OpError::Fenced(fence)));
        }
        for index in 0..self.paths.len() {
            self.shut(index, true);
        }
    }

    /// Ends a path for good.
    pub(super) fn shut(&mut self, index: usize, abrupt: bool) {
        let Some(path) = self.paths.get_mut(index) else {
            return;
        };
        let link = super::Link {
            path: u8::try_from(index).unwrap_or(u8::MAX),
            generation: path.generation,
        };
        let open = !matches!(path.stage, PathStage::Down { .. } | PathStage::Closed);
        path.generation = path.generation.wrapping_add(1);
        path.engine = None;
        path.out.clear();
        path.tasks.clear();
        path.in_flight = 0;
        path.stage = PathStage::Closed;
        if open {
            self.actions.push_back(Action::Close { link, abrupt });
        }
    }

    /// Logs out everywhere once the last request of a handle that ends has ended.
    pub(super) fn close_when_idle(&mut self) {
        if self.closing != Closing::Waiting || !self.is_settled() {
            return;
        }
        for index in 0..self.paths.len() {
            let Some(path) = self.paths.get(index) else {
                continue;
            };
            match path.stage {
                PathStage::Closed => {}
                PathStage::Draining { .. } => {}
                _ if path.is_logged_in() => self.drain(index, crate::limits::LOGOUT_TIMEOUT),
                _ => self.shut(index, false),
            }
        }
        let closed = |path: &super::path::Path| matches!(path.stage, PathStage::Closed);
        if self.paths.iter().all(closed) {
            self.closing = Closing::Done;
            self.event(LunEvent::Closed);
        }
    }
}
