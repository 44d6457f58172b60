//! The steps of a device change; see [`crate::devices`].

use super::{Standing, State, cut, unknown};
use crate::check::{self, senseless};
use crate::command::{Command, Refusal, Report};
use crate::devices::{DeviceChange, Edit, Phase, Step};
use crate::events::Code;
use crate::model::{Epoch, Millis, Order, Reached, Role};
use crate::pool::PoolCommand;

fn stale(name: &str) -> Refusal {
    Refusal::Stale {
        name: name.to_owned(),
    }
}

fn edited(name: &str, role: &Role, edit: &Edit, resource: &str) -> Result<Role, Refusal> {
    let mut role = role.clone();
    edit.apply(&mut role, resource)
        .map_err(|why| senseless(name, why))?;
    Ok(role)
}

impl Standing {
    /// Whether a report is a late one about a disk that a device change has detached.
    pub(super) fn is_about_detached_disk(&self, report: &Report) -> bool {
        self.device_change
            .as_ref()
            .is_some_and(|change| change.extra_resource() != Some(&report.resource))
            && !self.role.resources.contains_key(&report.resource)
            && !matches!(report.reached, Reached::Stuck { .. })
    }

    fn set_wanted(&mut self, wanted: Role) {
        self.next = Some(wanted.resources).filter(|next| *next != self.role.resources);
    }

    /// An unused resource name. The old and the new disk of a drive are attached at the same time.
    fn free_resource(&self, edit: &Edit) -> String {
        let stem = match edit {
            Edit::AddStateDisk(_) => "memory".to_owned(),
            Edit::AddDisk(number, ..) | Edit::SetDisc(number, _) => format!("disk{number}"),
            _ => format!(
                "disk{}",
                edit.drive(&self.role).map_or(0, |drive| drive.number)
            ),
        };
        let wanted = self.wanted();
        std::iter::once(stem.clone())
            .chain((2..).map(|suffix| format!("{stem}-{suffix}")))
            .find(|name| {
                !self.role.resources.contains_key(name) && !wanted.resources.contains_key(name)
            })
            .unwrap_or_default()
    }
}

impl State {
    /// Refuses a command that needs QEMU to match the definition.
    pub(super) fn check_no_device_change(&self, command: &Command) -> Result<(), Refusal> {
        match command {
            Command::SetRole { name, .. }
            | Command::RemoveRole { name }
            | Command::Move { name, .. }
            | Command::Depart { name, .. } => self.check_idle(name),
            Command::Pool {
                change: PoolCommand::Begin { lock, .. },
            } => lock.role().map_or(Ok(()), |name| self.check_idle(name)),
            _ => Ok(()),
        }
    }

    /// Keeps the copies of unfinished disk moves after a forced quorum: the lost members may have switched to them.
    pub(super) fn keep_disk_copies(&mut self) {
        let changes = self
            .roles
            .values_mut()
            .filter_map(|standing| standing.device_change.as_mut());
        for change in changes.filter(|change| change.phase == Phase::Applying) {
            change.reserved = None;
        }
    }

    pub(super) fn check_idle(&self, name: &str) -> Result<(), Refusal> {
        let change = self
            .roles
            .get(name)
            .and_then(|standing| standing.device_change.as_ref());
        match change.filter(|change| change.is_active()) {
            Some(change) => Err(senseless(
                name,
                format!(
                    "the VM is busy {}: try again when that has finished",
                    change.edit
                ),
            )),
            None => Ok(()),
        }
    }

    /// Checks that a VM can take a device change now. The change's new disk need not exist yet.
    ///
    /// # Errors
    /// The VM is busy or saved, or cannot make this change while it runs.
    pub fn check_edit(&self, name: &str, edit: &Edit) -> Result<(), Refusal> {
        let standing = self.roles.get(name).ok_or_else(|| unknown("VM", name))?;
        self.check_idle(name)?;
        if let Some(intent) = self.lock_holder(name) {
            return Err(senseless(
                name,
                format!("wait for the task \"{}\"", intent.what),
            ));
        }
        if let Some(disk) = edit.new_disk()
            && self
                .disks
                .get(disk)
                .and_then(|disk| disk.volume.as_ref())
                .is_some_and(|volume| volume.rollback.is_some())
        {
            return Err(senseless(
                disk,
                "the disk's rollback is unfinished: repeat the rollback first",
            ));
        }
        let why = match &standing.at {
            None if standing.kept.is_some() => {
                "the VM's memory is saved and needs the present devices: start the VM first"
            }
            None => return Ok(()),
            Some(_)
                if standing.moving.is_some()
                    || standing.arrives()
                    || standing.follows_from.is_some() =>
            {
                "the VM is being migrated: try again when the migration has finished"
            }
            Some(at) if at.order == Order::Stop || !standing.runs() => {
                "the VM is starting or stopping: try again when that has finished"
            }
            Some(_)
                if standing.is_paused()
                    && !matches!(edit, Edit::LimitDisk(..) | Edit::AddStateDisk(_)) =>
            {
                "the VM is paused: run `sanctum vm resume` first"
            }
            Some(_) => {
                return edit
                    .check_live(name, &standing.role)
                    .map_err(|why| senseless(name, why));
            }
        };
        Err(senseless(name, why))
    }

    pub(super) fn change_device(
        &mut self,
        at: Millis,
        name: &str,
        id: &str,
        step: &Step,
    ) -> Result<(), Refusal> {
        if let Step::Begin(edit) = step {
            return self.begin_device_change(name, id, edit);
        }
        let standing = self.standing(name)?;
        let is_applying = standing
            .changing()
            .is_some_and(|change| change.phase == Phase::Applying);
        let change = standing
            .device_change
            .clone()
            .filter(|change| change.id == id && change.is_active());
        let mut change = change.ok_or_else(|| stale(name))?;
        match (step, is_applying) {
            (Step::Progress(done, total), true) => change.progress = (*done, *total),
            (Step::Commit, true) => self.commit_device_change(name, &mut change)?,
            (Step::Abort(why), true) => {
                // An unplug request cannot be withdrawn, so a removal stays in the wanted definition.
                if let Some(previous) = change.previous.take().filter(|_| !change.edit.is_removal())
                {
                    standing.set_wanted(*previous);
                }
                let mut why = why.clone();
                cut(&mut why);
                change.phase = Phase::Undoing(why);
            }
            (Step::Finish, false) => self.finish_device_change(at, name, &mut change)?,
            _ => return Err(stale(name)),
        }
        self.standing(name)?.device_change = Some(change);
        Ok(())
    }

    fn begin_device_change(&mut self, name: &str, id: &str, edit: &Edit) -> Result<(), Refusal> {
        check::name(id)?;
        self.check_edit(name, edit)?;
        let standing = &self.roles[name];
        let placement = standing.at.as_ref().map(|at| at.epoch);
        match edit {
            Edit::MoveDisk { copied, .. } if *copied != placement.is_none() => {
                return Err(stale(name));
            }
            Edit::MoveDisk {
                disk,
                to,
                old_name,
                copied: true,
                ..
            } => return self.replace_storage(disk, to, old_name),
            Edit::SetNic(card) | Edit::RemoveNic(card) => {
                let mut cards = standing
                    .role
                    .machine()
                    .into_iter()
                    .flat_map(|machine| &machine.cards);
                cards
                    .find(|known| (known.number, known.address) == (card.number, card.address))
                    .ok_or_else(|| stale(name))?;
            }
            _ => {}
        }
        let (resource, previous) = (standing.free_resource(edit), standing.wanted().into_owned());
        let wanted = edited(name, &previous, edit, &resource)?;
        check::role(self, name, &wanted)?;
        let Some(placement) = placement else {
            let changes = self.changes + 1;
            self.standing(name)?.redefine(&wanted, changes, true);
            return Ok(());
        };
        check::role(self, name, &edited(name, &standing.role, edit, &resource)?)?;
        let epoch = self
            .epoch
            .0
            .checked_add(1)
            .map(Epoch)
            .ok_or_else(|| stale(name))?;
        self.epoch = epoch;
        if edit.new_disk().is_some() {
            let at = self.placed(name, placement)?;
            at.device_epoch = Some(epoch);
            at.reached.remove(&resource);
        }
        let standing = self.standing(name)?;
        if !matches!(edit, Edit::MoveDisk { .. }) {
            standing.set_wanted(wanted);
        }
        standing.device_change = Some(Box::new(DeviceChange {
            id: id.to_owned(),
            placement,
            epoch,
            edit: edit.clone(),
            old: edit.drive(&standing.role).cloned(),
            resource,
            reserved: edit.new_disk().map(ToOwned::to_owned),
            previous: Some(Box::new(previous)),
            phase: Phase::Applying,
            progress: (0, 0),
        }));
        Ok(())
    }

    fn commit_device_change(
        &mut self,
        name: &str,
        change: &mut DeviceChange,
    ) -> Result<(), Refusal> {
        let standing = &self.roles[name];
        let running = edited(name, &standing.role, &change.edit, &change.resource)?;
        let mut wanted = standing.wanted().into_owned();
        let old_disk = change
            .old
            .as_ref()
            .and_then(|old| standing.role.cluster_disk(&old.on));
        change.reserved = old_disk.map(ToOwned::to_owned);
        if let Edit::MoveDisk {
            disk, to, old_name, ..
        } = &change.edit
        {
            wanted = edited(name, &wanted, &change.edit, &change.resource)?;
            self.replace_storage(disk, to, old_name)?;
            change.reserved = Some(old_name.clone());
        }
        self.placed(name, change.placement)?.last_device_change = Some(change.epoch);
        let changes = self.changes + 1;
        let standing = self.standing(name)?;
        standing.role = running;
        if matches!(change.edit, Edit::AddStateDisk(_)) {
            standing.memory_since = changes;
        }
        standing.set_wanted(wanted);
        (change.phase, change.previous) = (Phase::Committed, None);
        Ok(())
    }

    /// Gives `disk` the storage of `to`, and keeps its old storage as `old_name`.
    fn replace_storage(&mut self, disk: &str, to: &str, old_name: &str) -> Result<(), Refusal> {
        check::name(old_name)?;
        if self.disks.contains_key(old_name) {
            return Err(Refusal::Exists {
                what: "disk".to_owned(),
                name: old_name.to_owned(),
            });
        }
        let find = |name: &str| {
            self.disks
                .get(name)
                .cloned()
                .ok_or_else(|| unknown("disk", name))
        };
        let (old, new) = (find(disk)?, find(to)?);
        if old.volume.as_ref().map(|volume| volume.size)
            > new.volume.as_ref().map(|volume| volume.size)
        {
            return Err(senseless(
                disk,
                "the disk was resized during the move: move it again",
            ));
        }
        self.disks.remove(to);
        self.disks.insert(disk.to_owned(), new);
        self.disks.insert(old_name.to_owned(), old);
        Ok(())
    }

    fn finish_device_change(
        &mut self,
        at: Millis,
        name: &str,
        change: &mut DeviceChange,
    ) -> Result<(), Refusal> {
        let standing = self.standing(name)?;
        standing.device_change = None;
        if let Some(placement) = &mut standing.at {
            placement
                .reached
                .retain(|resource, _| standing.role.resources.contains_key(resource));
        }
        let owns_copy = change.reserved.take().is_some();
        change.previous = None;
        change.phase = match (&change.phase, &change.edit) {
            (Phase::Undoing(why), _) => Phase::Failed(why.clone()),
            (Phase::Applying, Edit::MoveDisk { .. }) => {
                Phase::Failed("the VM's node failed".to_owned())
            }
            // If the placement has ended, the VM starts with the wanted definition.
            _ => Phase::Done,
        };
        let detail = match &change.phase {
            Phase::Failed(why) => format!("{} failed: {why}", change.edit),
            _ => format!("finished {}", change.edit),
        };
        self.note(at, Code::Changed, name, &detail);
        if let (Phase::Failed(_), Edit::MoveDisk { to, .. }) = (&change.phase, &change.edit)
            && owns_copy
        {
            // The change must end in any case. A copy that cannot be deleted stays listed as an unused disk.
            let _ = self.delete_disk(at, to);
        }
        Ok(())
    }
}
