//! Renames and labels VMs; see [`crate::inventory`].

use super::{State, unknown};
use crate::check::{self, senseless};
use crate::command::{Command, Refusal};
use crate::inventory::{Labels, VmCommand};
use crate::limits::{NOTES_BYTES_MAX, TAGS_MAX};
use crate::pool::Lock;

impl State {
    pub(super) fn change_vm(&mut self, name: &str, change: &VmCommand) -> Result<(), Refusal> {
        let standing = self
            .roles
            .get_mut(name)
            .filter(|it| it.role.machine().is_some());
        let standing = standing.ok_or_else(|| unknown("VM", name))?;
        match change {
            VmCommand::Rename(to) => self.rename(name, to)?,
            VmCommand::Label(labels) => {
                check_labels(name, labels)?;
                standing.labels.clone_from(labels);
            }
            VmCommand::MarkTemporary(intent) => standing.temporary = Some(intent.clone()),
        }
        Ok(())
    }

    /// Nodes know what they run by the role's name, so nothing of the VM may be on any node.
    fn rename(&mut self, name: &str, to: &str) -> Result<(), Refusal> {
        check::name(to)?;
        check::not_core(to)?;
        if self.roles.contains_key(to) {
            let (what, name) = ("a VM or role named".to_owned(), to.to_owned());
            return Err(Refusal::Exists { what, name });
        }
        self.check_lock(
            &format!("rename VM {name}"),
            &Lock::Stopped(name.to_owned()),
        )?;
        self.check_idle(name)?;
        if self
            .leftovers
            .values()
            .any(|roles| roles.contains_key(name))
        {
            return Err(senseless(
                name,
                "a node still has one of its disks: see `sanctum cluster status`",
            ));
        }
        let standing = self.roles.remove(name).ok_or_else(|| unknown("VM", name))?;
        self.roles.insert(to.to_owned(), standing);
        for standing in self.roles.values_mut() {
            if standing.role.after.remove(name) {
                standing.role.after.insert(to.to_owned());
            }
        }
        for journey in self.journeys.iter_mut().filter(|it| it.role == name) {
            to.clone_into(&mut journey.role);
        }
        Ok(())
    }

    /// A temporary VM is deleted with all its disks, so it must not get others. It must not get a NIC either.
    pub(super) fn check_not_temporary(&self, command: &Command) -> Result<(), Refusal> {
        match command {
            Command::SetRole { name, .. }
            | Command::Device { name, .. }
            | Command::Vm { name, .. }
                if self
                    .roles
                    .get(name)
                    .is_some_and(|it| it.temporary.is_some()) =>
            {
                Err(senseless(
                    name,
                    "this VM only tests a backup, and is deleted afterwards: use `sanctum vm restore` for one that stays",
                ))
            }
            _ => Ok(()),
        }
    }
}

fn check_labels(name: &str, labels: &Labels) -> Result<(), Refusal> {
    if labels.notes.len() > NOTES_BYTES_MAX {
        return Err(senseless(
            name,
            format!("the notes are longer than {NOTES_BYTES_MAX} bytes"),
        ));
    }
    if labels.tags.len() > TAGS_MAX {
        return Err(senseless(
            name,
            format!("a VM can have at most {TAGS_MAX} tags"),
        ));
    }
    labels.tags.iter().try_for_each(|tag| check::name(tag))
}
