//! The part of a role that snapshots and backups bring back: the VM and its disk resources.

use std::collections::BTreeMap;

use api::Result;
use api::cluster::RoleText;
use cluster::State;
use cluster::inventory::Labels;
use cluster::machine::{Bus, Machine};
use cluster::model::{Kind, Resource};
use host_ops::cluster_view;

use crate::database::volume_of;
use crate::role_definition::unknown_vm;

#[derive(Clone, Debug)]
pub(crate) struct Definition {
    pub(crate) role: RoleText,
    /// [`Self::resources`] includes the changes to this copy.
    pub(crate) machine: Machine,
    /// Only backups have them.
    pub(crate) labels: Labels,
}

impl Definition {
    fn new(role: RoleText) -> Option<Self> {
        let mut resources = role.resources.values();
        let machine = resources.find_map(|resource| match &resource.kind {
            Kind::Machine { machine } => Some(Machine::clone(machine)),
            _ => None,
        })?;
        Some(Self {
            role,
            machine,
            labels: Labels::default(),
        })
    }

    /// The definition in effect, without changes that wait for a restart and without the parameters of agents.
    pub(crate) fn of(state: &State, vm: &str) -> Result<Self> {
        let found = state.roles.get(vm).and_then(|standing| {
            let mut role = cluster_view::text(state, &standing.role);
            cluster_view::without_parameters(&mut role);
            Self::new(role).map(|it| Self {
                labels: standing.labels.clone(),
                ..it
            })
        });
        found.ok_or_else(|| unknown_vm(vm))
    }

    pub(crate) fn parse(json: &str) -> Option<Self> {
        let mut role: serde_json::Value = serde_json::from_str(json).ok()?;
        let labels = role
            .as_object_mut()?
            .remove("labels")
            .map(serde_json::from_value)
            .transpose()
            .ok()?;
        let definition = Self::new(serde_json::from_str(&role.to_string()).ok()?)?;
        Some(Self {
            labels: labels.unwrap_or_default(),
            ..definition
        })
    }

    /// The text for a backup. With its tags, a restored VM returns to its schedules.
    pub(crate) fn to_json(&self) -> String {
        let mut role = serde_json::json!(self.role);
        if !self.labels.is_empty() {
            role["labels"] = serde_json::json!(self.labels);
        }
        role.to_string()
    }

    /// The resource name and cluster disk of each disk of the VM.
    pub(crate) fn disks(&self) -> impl Iterator<Item = (&str, &str)> {
        self.machine
            .disks()
            .filter_map(|on| match &self.role.resources.get(on)?.kind {
                Kind::Disk { disk } => Some((on, disk.as_str())),
                _ => None,
            })
    }

    pub(crate) fn is_cdrom(&self, on: &str) -> bool {
        self.machine
            .drives
            .iter()
            .any(|drive| drive.on == on && drive.bus == Bus::Optical)
    }

    /// Whether a disk is neither a CD-ROM nor the state disk.
    pub(crate) fn has_data(&self, on: &str) -> bool {
        !self.is_cdrom(on) && self.machine.memory_on.as_deref() != Some(on)
    }

    /// Empties the CD-ROM drives, and removes the state disk, for which `keep(resource, disk)` is false.
    /// Returns a note about each.
    pub(crate) fn retain_optional(&mut self, keep: impl Fn(&str, &str) -> bool) -> Vec<String> {
        let (mut machine, mut notes) = (self.machine.clone(), Vec::new());
        for (on, disk) in self
            .disks()
            .filter(|(on, disk)| !self.has_data(on) && !keep(on, disk))
        {
            if let Some(index) = machine.drives.iter().position(|drive| drive.on == on) {
                machine
                    .empty_cdroms
                    .insert(machine.drives.remove(index).number);
                notes.push(format!(
                    "the CD-ROM drive is empty, because {disk} is not available"
                ));
            } else {
                machine.memory_on = None;
                notes.push(format!(
                    "the VM has no state disk, because {disk} is not available"
                ));
            }
        }
        self.machine = machine;
        notes
    }

    /// Takes the state disk that the VM has got since, so that the next save does not create another.
    pub(crate) fn adopt_state_disk(&mut self, current: &Self) {
        let found = current
            .disks()
            .find(|(on, _)| current.machine.memory_on.as_deref() == Some(on));
        if let Some((on, disk)) = found.filter(|_| {
            self.machine.memory_on.is_none() && self.machine.memory <= current.machine.memory
        }) && self.disks().all(|(own, other)| own != on && other != disk)
        {
            self.role
                .resources
                .insert(on.to_owned(), current.role.resources[on].clone());
            self.machine.memory_on = Some(on.to_owned());
        }
    }

    /// Tells the guest that it has gone back in time.
    pub(crate) fn renew_generation(&mut self) -> Result<()> {
        if let Some(id) = &mut self.machine.generation_id {
            *id = tasks::new_uuid()?;
        }
        Ok(())
    }

    /// The resources of the VM and its disks.
    pub(crate) fn resources(&self) -> BTreeMap<String, Resource> {
        let mut resources = self.role.resources.clone();
        resources.retain(|name, resource| match &mut resource.kind {
            Kind::Machine { machine } => {
                Machine::clone_from(machine, &self.machine);
                true
            }
            _ => self.machine.disks().any(|on| on == name),
        });
        resources
    }
}

/// Removes dependencies on resources that do not exist.
pub(crate) fn drop_missing_needs(resources: &mut BTreeMap<String, Resource>) {
    let names = Vec::from_iter(resources.keys().cloned());
    for resource in resources.values_mut() {
        resource.needs.retain_mut(|any| {
            any.retain(|name| names.contains(name));
            !any.is_empty()
        });
    }
}

pub(crate) fn is_iso(state: &State, disk: &str) -> bool {
    volume_of(state, disk).is_ok_and(|volume| volume.iso)
}
