//! How virtual machines end, and what is kept of them until they go on.
//!
//! A machine with a disk for its memory goes on from there when it is started again, on this node or on another one. So it can
//! change over to a node to which it does not get while it runs, or leave one for good: its guest only stands still for longer.

use std::borrow::Cow;

use super::{Standing, State, unknown};
use crate::check::senseless;
use crate::command::{Command, Next, Refusal, Report};
use crate::events::Code;
use crate::guest::Ending;
use crate::model::{Epoch, Kind, Millis, NodeId, Order, Place, Reached, Role, Wish};

impl Standing {
    /// Whether its machine's memory is kept when that is ended. Where another definition waits for its next start, a stop makes it
    /// hold; a move does not.
    #[must_use]
    pub fn keeps_memory(&self) -> bool {
        let stays_so = self.next.is_none() || self.role.wish == Wish::Online;
        stays_so && self.ending == Ending::Save && self.role.memory_disk().is_some()
    }

    /// Whether its VM's memory is being written to the state disk.
    #[must_use]
    pub fn is_saving(&self) -> bool {
        self.keeps_memory()
            && self.ran.is_some()
            && self.at.as_ref().is_some_and(|at| at.order == Order::Stop)
    }

    /// Whether its VM is saved and has not resumed yet.
    #[must_use]
    pub fn is_saved(&self) -> bool {
        self.kept.is_some() && !self.has_guest()
    }

    /// Makes its VM boot at the next start, whatever the state disk holds. `change` is the number of this change.
    pub(super) fn discard_memory(&mut self, change: u64) {
        self.kept = None;
        if self.at.is_none() {
            self.renew(change);
        }
        self.memory_since = self.role.memory_disk().map_or(0, |_| change);
    }

    /// What it is when it goes on, or starts, after its machine has ended.
    pub(crate) fn afterwards(&self) -> Cow<'_, Role> {
        match self.keeps_memory() {
            true => Cow::Borrowed(&self.role),
            false => self.wanted(),
        }
    }

    /// The node that it is to have next, where it is being ended for that.
    pub(crate) fn goes_to(&self) -> Option<NodeId> {
        let at = self.at.as_ref()?;
        let ends = at.order == Order::Stop && self.role.wish == Wish::Online;
        self.target.filter(|_| ends)
    }

    /// Whether a resource of it is a machine that is to be switched off at once.
    pub(crate) fn switches_off(&self, place: &Place) -> bool {
        let is_here = self.at.as_ref().is_some_and(|at| at.epoch == place.epoch);
        let resource = self.role.resources.get(&place.resource);
        let is_machine = resource.is_some_and(|one| matches!(one.kind, Kind::Machine { .. }));
        is_here && is_machine && self.ending == Ending::SwitchOff
    }
}

impl State {
    /// Whether all members know that machines end in other ways than by a stop, and may wait with a changed definition.
    pub(crate) const fn knows_endings(&self) -> bool {
        self.settings.feature_level >= crate::MOVES
    }

    /// Whether a VM still receives memory from its previous node.
    #[must_use]
    pub fn is_in_post_copy(&self, standing: &Standing) -> bool {
        standing
            .follows_from
            .is_some_and(|from| self.present().any(|node| node == from))
    }

    /// Ends a machine as somebody wants it. What is wanted of its role follows from what comes then.
    pub(super) fn end(
        &mut self,
        at: Millis,
        (name, epoch): (&str, Epoch),
        ending: Ending,
        next: Next,
    ) -> Result<(), Refusal> {
        let standing = self.roles.get(name).ok_or_else(|| unknown("role", name))?;
        let mut ends = standing.clone();
        let discards = ending != Ending::Save
            && self.settings.feature_level >= crate::SITES
            && standing.role.memory_disk().is_some();
        if discards && ending == Ending::ShutDown && standing.is_saving() {
            return Err(senseless(name, "the VM is being saved"));
        }
        if discards {
            ends.discard_memory(self.changes + 1);
            if ends.at.is_none() && next == Next::Off {
                self.roles.insert(name.to_owned(), ends);
                self.changes += 1;
                return self.wish_role(at, name, Wish::Offline);
            }
        }
        let placement = ends.at.as_mut().filter(|at| at.epoch == epoch);
        let placement = placement.ok_or_else(|| Refusal::Stale {
            name: name.to_owned(),
        })?;
        let here = placement.node;
        placement.order = Order::Stop;
        ends.ending = ending;
        if standing.role.machine().is_none() {
            return Err(senseless(name, "the role is not a VM"));
        }
        // Only memory that is all there can be kept.
        let follows = ending == Ending::Save && self.is_in_post_copy(standing);
        if standing.arrives() || follows {
            let why = "the VM is being migrated: try again when the migration has finished";
            return Err(senseless(name, why));
        }
        ends.role.wish = if next == Next::Off {
            Wish::Offline
        } else {
            Wish::Online
        };
        if ending == Ending::Save && next != Next::Off && !ends.keeps_memory() {
            let why = "the VM has no state disk: add `state-disk` with `sanctum vm edit` and restart the VM once, \
                       or use `--shutdown`";
            return Err(senseless(name, why));
        }
        ends.forget_target();
        (ends.stayed, ends.stays) = (None, 0);
        ends.target = match next {
            Next::Off => None,
            Next::Again => Some(here).filter(|here| self.takes_roles(*here)),
            Next::Elsewhere { to } => Some(self.destination(name, &ends, to)?),
        };
        // Until here it has a place on the node to which it was about to move.
        ends.moving = None;
        let keeps = ends.keeps_memory();
        self.changes += u64::from(discards);
        self.roles.insert(name.to_owned(), ends);
        match next {
            Next::Off => self.note(at, Code::Changed, name, "stop requested"),
            Next::Again => self.note(at, Code::Changed, name, "restart requested"),
            Next::Elsewhere { .. } => {
                let memory = if keeps { ", with saved state" } else { "" };
                let detail = format!("from {}{memory}", self.node_name(here));
                self.note(at, Code::RoleMoved, name, &detail);
            }
        }
        Ok(())
    }

    /// Extends `end`, which shuts a VM down or powers it off, so that any saved memory is discarded below feature level 8 too.
    /// A save may be complete without being recorded.
    ///
    /// Earlier releases discard the memory when the state disk changes, so this removes and restores that setting in one commit.
    ///
    /// # Errors
    /// The VM is busy, so its memory would stay valid.
    pub fn with_discard(&self, name: &str, end: Vec<Command>) -> Result<Command, Refusal> {
        let standing = self.roles.get(name).ok_or_else(|| unknown("role", name))?;
        let guest = standing.at.as_ref().filter(|_| standing.has_guest());
        let is_running = guest.is_some_and(|at| at.order == Order::Run);
        if self.settings.feature_level >= crate::SITES
            || standing.role.memory_disk().is_none()
            || is_running
        {
            return Ok(Command::each(end));
        }
        let (mut without, mut resource) = (standing.role.clone(), String::new());
        for (name, part) in &mut without.resources {
            if let Kind::Machine { machine } = &mut part.kind {
                machine.memory_on = None;
                resource.clone_from(name);
            }
        }
        let set = |role| Command::SetRole {
            name: name.to_owned(),
            role: Box::new(role),
        };
        let report = |reached| {
            guest.map(|at| Command::Report {
                node: at.node,
                reports: vec![Report {
                    role: name.to_owned(),
                    epoch: at.epoch,
                    resource: resource.clone(),
                    reached,
                }],
            })
        };
        let steps = [
            // While there is a guest, a change would wait for its next start.
            report(Reached::Stopped),
            Some(set(without)),
            Some(set(standing.role.clone())),
            report(Reached::Stopping),
            standing
                .next
                .is_some()
                .then(|| set(standing.wanted().into_owned())),
        ];
        let command = Command::Given {
            changes: self.changes,
            command: Box::new(Command::each(
                end.into_iter().chain(steps.into_iter().flatten()),
            )),
        };
        let mut after = self.clone();
        after.apply(0, &command)?;
        if after.roles[name].memory_since == standing.memory_since {
            return Err(senseless(name, "the VM is still stopping"));
        }
        Ok(command)
    }

    /// Why the memory of a VM was not saved at its last stop, while the event log has that event.
    #[must_use]
    pub fn save_error(&self, name: &str) -> Option<&str> {
        let standing = self.roles.get(name)?;
        // A running VM has started once since its last stop.
        let mut starts = u8::from(
            standing
                .at
                .as_ref()
                .is_some_and(|at| at.order == Order::Run),
        );
        for event in self.events.iter().rev().filter(|event| event.about == name) {
            match event.entry().map(|entry| entry.code) {
                Some(Code::MemoryNotKept) => return Some(&event.detail),
                Some(Code::RoleStarted) => starts = starts.checked_sub(1)?,
                _ => {}
            }
        }
        None
    }

    /// A machine's memory could not be kept: it starts from its disks, on any node.
    pub(super) fn lose_memory(&mut self, name: &str) {
        if !self.knows_endings() {
            return;
        }
        let Some(standing) = self.roles.get_mut(name) else {
            return;
        };
        standing.kept = None;
        if let Some(at) = &standing.at
            && at.order == Order::Stop
        {
            standing.ending = Ending::ShutDown;
        }
    }
}
