//! Rules for LUNs that several Sanctum gateways serve. A dead gateway takes its portal groups with it, so its
//! sessions cannot be reinstated.

use std::time::{Duration, Instant};

use iscsi::initiator::{Cdb, Completion, Request as Wire};
use scsi::client::GroupState;

use super::Core;
use super::path::{Carried, Path};
use super::probe::is_refusal;
use super::request::Request;
use super::session::Out;
use crate::config::Isid;
use crate::limits;

const RETIRE_SESSION: u8 = 0xd7;
const PERSISTENT_RESERVE_IN: u8 = 0x5e;

fn retire_session(Isid([a, b, c, d, e, f]): Isid, group: u16) -> Cdb {
    let [high, low] = group.to_be_bytes();
    Cdb::new([
        RETIRE_SESSION,
        0,
        a,
        b,
        c,
        d,
        e,
        f,
        high,
        low,
        0,
        0,
        0,
        0,
        0,
        0,
    ])
}

fn is_usable(path: &Path) -> bool {
    path.is_ready() && !path.suspect && path.rank().is_some()
}

impl Core {
    /// Whether the LUN is Sanctum's, has ALUA, and has not refused RETIRE SESSION. On another vendor's target, that
    /// opcode could mean anything.
    pub(super) fn may_have_gateways(&self) -> bool {
        !self.retire_refused
            && self.paths.iter().any(|path| path.access.is_some())
            && self
                .facts
                .as_ref()
                .is_some_and(|facts| facts.vendor == scsi::Identity::VENDOR)
    }

    /// The delay before a path in an unusable access state is probed again.
    pub(super) fn access_poll(&self, access: Option<GroupState>) -> Duration {
        match access {
            Some(GroupState::Transitioning) if self.may_have_gateways() => limits::TAKEOVER_POLL,
            _ => limits::ACCESS_AGAIN,
        }
    }

    /// Whether a path leads to a gateway that has no owner, and so does not know the state of the other gateways.
    pub(super) fn is_cut_off(&self, path: &Path) -> bool {
        matches!(
            path.access,
            Some(GroupState::Unavailable | GroupState::Transitioning)
        ) && self.may_have_gateways()
    }

    /// Whether a command that must use this path would wait for a failed gateway while another gateway works.
    pub(super) fn is_stranded(&self, path: u8) -> bool {
        let has_failed = |path: &Path| match path.is_logged_in() {
            true => path.access == Some(GroupState::Unavailable),
            false => path.failures > 1,
        };
        self.may_have_gateways()
            && self.paths.get(usize::from(path)).is_some_and(has_failed)
            && self.paths.iter().any(is_usable)
    }

    /// An unregistered path for PERSISTENT RESERVE IN when all registered paths are lost. The caller needs that
    /// report to register the remaining paths.
    pub(super) fn unregistered_path_for(&self, request: &Request) -> Option<usize> {
        let [opcode, ..] = request.cdb();
        let fits = opcode == PERSISTENT_RESERVE_IN && request.path().is_none();
        self.unregistered_path().filter(|_| fits)
    }

    /// A working path that is not registered, if no other path works.
    pub(super) fn unregistered_path(&self) -> Option<usize> {
        if self.paths.iter().any(is_usable) || !self.may_have_gateways() {
            return None;
        }
        let works = |path: &Path| path.own_room() > 0 && !path.suspect && path.rank().is_some();
        self.paths.iter().position(works)
    }

    /// Sends RETIRE SESSION for each lost session that has commands in doubt.
    pub(super) fn retire_lost_sessions(&mut self) {
        for lost in 0..self.paths.len() {
            self.retire(lost);
        }
    }

    fn retire(&mut self, lost: usize) -> Option<()> {
        let path = self.paths.get(lost)?;
        let (since, group) = (path.doubt.since?, path.group?);
        // A login through a working portal of the same group is as fast, and keeps the path.
        let reinstates = |other: &Path| other.group == Some(group) && is_usable(other);
        if !self.may_have_gateways() || self.paths.iter().any(reinstates) {
            return None;
        }
        let due = path.doubt.retire_at.unwrap_or(since + limits::RETIRE_AFTER);
        if self.now < due {
            self.wake_at(due);
            return None;
        }
        let carried = Carried::Retire {
            lost,
            session: path.since,
        };
        let wire = Wire::new(self.wish.sam_lun(), retire_session(path.isid, group));
        let carries =
            |other: &Path| is_usable(other) && other.tasks.iter().any(|(_, one)| one == carried);
        if self.paths.iter().any(carries) {
            return None;
        }
        let usable = self.paths.iter_mut().filter(|other| is_usable(other));
        let carrier = usable.min_by_key(|other| other.rank())?;
        // If the command window is closed, the response that opens it leads here again.
        let task = carrier
            .engine
            .as_mut()?
            .send_command(wire, &mut Out(&mut carrier.out))
            .ok()?;
        carrier.tasks.insert(task, carried, self.now);
        Some(())
    }

    /// Handles the response to RETIRE SESSION for the session of path `lost` that logged in at `session`.
    pub(super) fn retired(&mut self, lost: usize, session: Instant, completion: &Completion) {
        self.retire_refused |= is_refusal(completion);
        // The response proves nothing about a later session of the path.
        let Some(path) = self
            .paths
            .get_mut(lost)
            .filter(|path| path.since == session)
        else {
            return;
        };
        if completion.status == 0 && !completion.target_failure {
            self.proven_dead(lost);
        } else {
            path.doubt.retire_at = Some(self.now + limits::TAKEOVER_POLL);
        }
    }
}
