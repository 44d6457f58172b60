//! What the end of a command means: done, to be sent again, failed, or the end of the handle.

use std::time::Duration;

use iscsi::initiator::{Completion, Residual};
use scsi::client::{self, GroupState, SenseInfo};

use super::request::{Class, Operation, Request, Stage};
use super::{Answer, Core};
use crate::error::OpError;
use crate::facts::{Facts, Fence, LunEvent};
use crate::limits;

/// WRITE ERROR, for acknowledged writes that may be lost although no unit has said so.
pub(super) const WRITE_ERROR: u16 = 0x0c00;
/// ASYMMETRIC ACCESS STATE CHANGED.
const ACCESS_CHANGED: u16 = 0x2a06;

impl Core {
    pub(super) fn judge(&mut self, index: usize, key: usize, completion: &Completion) {
        if completion.target_failure {
            self.try_again(key, "the target reported a target failure for the command");
            return;
        }
        match completion.status {
            0x00 | 0x04 => self.good(index, key, completion),
            0x02 => match client::sense(&completion.sense) {
                Some(sense) => self.check_condition(index, key, completion, sense),
                None => self.try_again(key, "CHECK CONDITION without sense data"),
            },
            0x08 | 0x28 => {
                if let Some(path) = self.paths.get_mut(index)
                    && completion.status == 0x28
                {
                    path.lower();
                }
                self.back_off(key);
            }
            0x18 => {
                let is_answer = self
                    .requests
                    .get(key)
                    .is_some_and(|request| request.conflict_is_answer());
                if is_answer {
                    self.complete(key, Err(OpError::Conflict));
                } else {
                    let groups = self
                        .paths
                        .get(index)
                        .and_then(|path| path.former_group.zip(path.group));
                    self.fence_off(match groups {
                        Some((from, to)) if from != to => Fence::PortalGroupChanged { from, to },
                        _ => Fence::Conflict,
                    });
                }
            }
            0x40 => self.ended_early(key, 0x40),
            status => self.complete(key, Err(OpError::Status { status })),
        }
    }

    fn good(&mut self, index: usize, key: usize, completion: &Completion) {
        let (now, depth) = (self.now, self.wish.depth);
        let (Some(request), Some(path)) = (self.requests.get_mut(key), self.paths.get_mut(index))
        else {
            return;
        };
        // Also where all bytes came: a unit that says that there were more, or fewer, means other blocks.
        let exact = completion.residual == Residual::None && completion.unasked == 0;
        let all_read = !request.is_whole() || exact && request.received == request.read_len();
        let all_written = request.write_len() == 0 || exact;
        if !all_read || !all_written {
            let why = "GOOD status with an incomplete data transfer";
            self.try_again(key, why);
            self.lose(index, why.to_owned(), true);
            return;
        }
        if let Stage::InFlight { since, .. } = request.stage {
            path.measured(now.saturating_duration_since(since));
            path.answered(since);
        }
        path.raise(depth);
        path.counts.commands += 1;
        path.counts.bytes_read += u64::from(request.received);
        path.counts.bytes_written += request.write_len() as u64;
        if request.class() != Class::Harmless {
            path.former_group = None;
            self.changes += 1;
            let first = path.changed.map_or(self.changes, |(first, _)| first);
            path.changed = Some((first, self.changes));
        }
        if matches!(request.operation, Operation::Flush) {
            return self.flushed(index, key);
        }
        let received = request.received as usize;
        let buffer = request.buffer.take().map(|mut buffer| {
            buffer.truncate(received);
            buffer
        });
        let result = match (&request.operation, buffer) {
            (Operation::Rescan, Some(buffer)) => self.rescanned(&buffer),
            (_, Some(buffer)) => Ok(Answer::Data(buffer)),
            (_, None) => Ok(Answer::Done),
        };
        self.complete(key, result);
    }

    fn rescanned(&mut self, data: &[u8]) -> Result<Answer, OpError> {
        let capacity = client::capacity(data).map_err(|bad| OpError::Protocol(bad.to_string()))?;
        let old = self.facts.as_deref().cloned().unwrap_or_default();
        if capacity.block != old.block {
            return Err(OpError::Protocol(
                "the block size of the LUN has changed".to_owned(),
            ));
        }
        self.learn(Facts {
            blocks: capacity.blocks,
            physical_block: capacity.physical_block,
            ..old
        });
        let facts = self.facts.clone().unwrap_or_default();
        Ok(Answer::Facts(facts))
    }

    fn check_condition(
        &mut self,
        index: usize,
        key: usize,
        completion: &Completion,
        sense: SenseInfo,
    ) {
        let SenseInfo {
            key: kind, code, ..
        } = sense;
        let is_flush = |request: &Request| matches!(request.operation, Operation::Flush);
        if sense.deferred
            || sense.reports_lost_writes() && self.requests.get(key).is_some_and(is_flush)
        {
            // It speaks of earlier writes; the command that it came with was not done.
            self.report_of_lost_writes(index, sense);
            self.attended(key);
            return;
        }
        match kind {
            // Recovered, or nothing to say.
            0x0 | 0x1 => self.good(index, key, completion),
            0x2 => self.not_ready(index, key, code),
            0x3 | 0x4 => self.complete(key, Err(OpError::Medium { key: kind, code })),
            0x5 if code == 0x2500 => {
                self.again(key, None);
                if let Some(path) = self.paths.get_mut(index) {
                    path.refused = true;
                }
                self.lose(
                    index,
                    "the LUN no longer exists on the target".to_owned(),
                    false,
                );
            }
            0x5 if code == 0x2100 => {
                self.complete(key, Err(OpError::Range));
                self.prove(index);
            }
            0x6 if code == ACCESS_CHANGED => {
                self.attention(index, code);
                self.retry_after_access_change(key);
            }
            0x6 => {
                if !self.attention(index, code) {
                    self.attended(key);
                }
            }
            0x7 if code == 0x2707 => self.complete(key, Err(OpError::NoSpace)),
            0x7 => self.complete(key, Err(OpError::ReadOnly)),
            0xb => self.ended_early(key, 0x02),
            0xe => self.complete(key, Err(OpError::Miscompare)),
            _ => self.complete(key, Err(OpError::Refused { key: kind, code })),
        }
    }

    fn not_ready(&mut self, index: usize, key: usize, code: u16) {
        let access = match code {
            0x040a => Some(GroupState::Transitioning),
            0x040b => Some(GroupState::Standby),
            0x040c => Some(GroupState::Unavailable),
            _ => None,
        };
        match (access, code >> 8) {
            (Some(access), _) => {
                self.access_changed(index, access);
                self.back_off(key);
                // It is asked again for as long as it says so.
                self.prove(index);
            }
            (None, 0x3a) => self.complete(key, Err(OpError::NoMedium)),
            // Not ready for a command is 04h. Others (a communication failure) may come after it was
            // carried out: Linux's target answers so to a registration that it has made.
            (None, asc) if asc != 0x04 => self.ended_early(key, 0x02),
            _ => self.back_off(key),
        }
    }

    pub(super) fn access_changed(&mut self, index: usize, access: GroupState) {
        if let Some(path) = self.paths.get_mut(index) {
            path.access = Some(access);
        }
        let path = u8::try_from(index).unwrap_or(u8::MAX);
        self.event(LunEvent::AccessChanged { path, access });
    }

    /// The command ended before it was done, by a status that says so: a part of it may have
    /// happened, and nothing of it happens later.
    fn ended_early(&mut self, key: usize, status: u8) {
        let Some(request) = self.requests.get_mut(key) else {
            return;
        };
        request.tries += 1;
        if request.class() == Class::Once {
            self.complete(key, Err(OpError::Unknown));
        } else if request.tries > limits::TRIES_MAX {
            self.complete(key, Err(OpError::Status { status }));
        } else {
            self.back_off(key);
        }
    }

    /// Sends again what broke off for a reason that ought not to be, a bounded number of times.
    pub(super) fn try_again(&mut self, key: usize, why: &str) {
        let Some(request) = self.requests.get_mut(key) else {
            return;
        };
        request.tries += 1;
        if request.class() == Class::Once {
            self.complete(key, Err(OpError::Unknown));
        } else if request.tries > limits::TRIES_MAX {
            self.complete(key, Err(OpError::Protocol(why.to_owned())));
        } else {
            self.again(key, None);
        }
    }

    /// Sends again what met a unit attention: it was not done.
    fn attended(&mut self, key: usize) {
        let Some(request) = self.requests.get_mut(key) else {
            return;
        };
        request.attentions += 1;
        if request.attentions > limits::ATTENTIONS_MAX {
            let why = "too many consecutive unit attentions".to_owned();
            self.complete(key, Err(OpError::Protocol(why)));
        } else {
            self.again(key, None);
        }
    }

    /// Only the caller's timeout limits these retries. They slow down if the target reports nothing else.
    fn retry_after_access_change(&mut self, key: usize) {
        let Some(request) = self.requests.get_mut(key) else {
            return;
        };
        request.access_changes = request.access_changes.saturating_add(1);
        if request.access_changes > limits::ATTENTIONS_MAX {
            self.back_off(key);
        } else {
            self.again(key, None);
        }
    }

    /// Sends again after a while what the unit could not take.
    fn back_off(&mut self, key: usize) {
        let Some(request) = self.requests.get_mut(key) else {
            return;
        };
        let wait = limits::BACKOFF_FIRST
            .saturating_mul(1 << request.backoffs.min(10))
            .min(limits::BACKOFF_MAX);
        request.backoffs = request.backoffs.saturating_add(1);
        let at = self.now + wait;
        self.again(key, Some(at));
    }

    /// The end of a command that nobody waits for any more. What the unit tells with it, it tells once.
    pub(super) fn overhear(&mut self, index: usize, completion: &Completion) {
        match client::sense(&completion.sense) {
            Some(sense) if sense.reports_lost_writes() => self.report_of_lost_writes(index, sense),
            Some(sense) if sense.key == 0x6 => {
                self.attention(index, sense.code);
            }
            _ => {}
        }
    }

    /// Takes note of a unit attention; whether it fenced the handle.
    pub(super) fn attention(&mut self, index: usize, code: u16) -> bool {
        let Some(path) = self.paths.get_mut(index) else {
            return false;
        };
        // What a nexus is told at its first session of this handle speaks of earlier times: whether
        // our registration stands is read back then. So does what a nexus is told that had another key than
        // this handle's.
        let ours = self.key.is_none() || path.anchor.is_some();
        let fence = match code {
            0x2a05 if path.proven && ours => Some(Fence::RegistrationPreempted),
            0x2a03 if path.proven && self.key.is_some() => Some(Fence::ReservationPreempted),
            _ => None,
        };
        if let Some(fence) = fence {
            self.fence_off(fence);
            return true;
        }
        if let super::path::Stage::Proving { probe, .. } = &mut path.stage {
            probe.groups_outdated |= code == ACCESS_CHANGED;
        }
        // Reset, or cleared by another initiator: what was in flight may have ended without a word.
        if code >> 8 == 0x29 || code == 0x2f00 {
            path.swept = Some(self.now);
            self.wake_at(self.now + limits::SWEPT_AFTER);
        }
        let number = u8::try_from(index).unwrap_or(u8::MAX);
        self.event(LunEvent::Attention { path: number, code });
        // Mode, access states, capacity, identity, LUNs.
        if matches!(
            code,
            0x2a01 | ACCESS_CHANGED | 0x2a07 | 0x2a09 | 0x3f03 | 0x3f0e | 0x3f05
        ) {
            self.prove(index);
        }
        false
    }

    /// After a deferred error our target also fails the path's next flush. The path's probe takes that failure now;
    /// otherwise a caller would hear of the same loss again, perhaps weeks later.
    pub(super) fn report_of_lost_writes(&mut self, index: usize, sense: SenseInfo) {
        // After a restart the target knows only that this nexus has written. If all of that was flushed, nothing is
        // lost. A report in an older session always counts: a flush over another path may have missed the loss.
        let is_old = self.paths.get(index).is_none_or(|path| path.attested);
        if is_old || !self.has_flushed || self.paths.iter().any(|path| path.owes(self.changes)) {
            self.lost_writes(sense.code);
        }
        if !sense.deferred {
            return;
        }
        self.prove(index);
        if let Some(path) = self.paths.get_mut(index)
            && let super::path::Stage::Proving { probe, .. } = &mut path.stage
        {
            probe.ask_flush = true;
        }
    }

    /// Acknowledged writes are lost. Each flush promises for what was acknowledged before it was asked
    /// for: those that are under way fail, and all that end before one has told so.
    pub(super) fn lost_writes(&mut self, code: u16) {
        self.fail_flushes(code);
        self.deferred = Some(code);
        self.event(LunEvent::Deferred { code });
    }

    /// A target that has lost power tells each nexus of its own lost writes. So a flush that went well
    /// over one path says nothing of writes acknowledged over another one, unless that one's session
    /// has answered since the first one's began: then nothing was lost in between.
    fn flushed(&mut self, index: usize, key: usize) {
        let Some(request) = self.requests.get(key) else {
            return;
        };
        if let Some(code) = request.lost.or(self.deferred) {
            let told = self.lost_by_flush(code);
            return self.complete(key, told);
        }
        if self.is_stable(index, request.changes) {
            self.has_flushed |= self.paths.iter().all(super::path::Path::is_ready);
            return self.complete(key, Ok(Answer::Done));
        }
        if let Some(request) = self.requests.get_mut(key) {
            request.unheard = true;
        }
        self.back_off(key);
    }

    /// Whether a flush that went well over a path has made the first `changes` changes stable.
    pub(super) fn is_stable(&mut self, index: usize, changes: u64) -> bool {
        let Some(since) = self.paths.get(index).map(|path| path.since) else {
            return false;
        };
        let volatile = self.facts.as_ref().is_none_or(|facts| facts.write_cache);
        let unheard = self.paths.iter().enumerate().any(|(other, path)| {
            other != index && path.owes(changes) && path.alive.is_none_or(|at| at < since)
        });
        let stable = !volatile || !unheard;
        if stable {
            self.covered(changes);
        }
        stable
    }

    fn covered(&mut self, changes: u64) {
        for path in &mut self.paths {
            path.covered(changes);
        }
    }

    /// A flush was given up that waited for a path which may have lost writes. Its caller is told that
    /// they are not stable, and with it all that asked before now; later ones are not kept waiting for
    /// a path that may never come back.
    pub(super) fn never_heard(&mut self, changes: u64) {
        self.covered(changes);
        self.fail_flushes(WRITE_ERROR);
        self.event(LunEvent::Deferred { code: WRITE_ERROR });
    }

    /// A flush tells its caller of the loss; those asked for before that was told fail as well.
    fn lost_by_flush(&mut self, code: u16) -> Result<Answer, OpError> {
        self.deferred = None;
        self.fail_flushes(code);
        Err(OpError::Deferred { code })
    }

    /// Flushes that are under way fail.
    fn fail_flushes(&mut self, code: u16) {
        for (_, request) in &mut self.requests {
            if matches!(request.operation, Operation::Flush) {
                request.lost = Some(code);
            }
        }
    }
}

/// How long a request may be in flight before it is aborted.
pub(super) const fn command_timeout() -> Duration {
    limits::COMMAND_TIMEOUT
}
