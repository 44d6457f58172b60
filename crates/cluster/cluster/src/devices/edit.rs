//! The effect of a device change on a VM's definition.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::machine::{Bus, Card, DiskLimits, Drive, HOT_PLUG, Machine};
use crate::model::{Kind, Resource, Role};

/// A change to one device. Disks are named as cluster disks.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Edit {
    /// Adds a drive with this number, bus and disk.
    AddDisk(u8, Bus, String),
    /// Removes the drive of this disk.
    RemoveDisk(String),
    /// Sets the disc of the CD-ROM drive with this number.
    SetDisc(u8, Option<String>),
    /// Shows the guest the size of a disk that has grown on the SAN.
    GrowDisk {
        /// The disk.
        disk: String,
        /// Its size in bytes.
        size: u64,
    },
    /// Replaces the storage of a disk.
    MoveDisk {
        /// The disk, which keeps its name.
        disk: String,
        /// An unused pool disk of the same size, whose storage it gets.
        to: String,
        /// The name under which the old storage remains.
        old_name: String,
        /// `to` already holds a copy, made while the VM was locked and stopped.
        copied: bool,
        /// Limit in bytes per second, or 0.
        bandwidth: u64,
    },
    /// Replaces the I/O limits of this disk.
    LimitDisk(String, DiskLimits),
    /// Gives a VM that has no state disk this one.
    AddStateDisk(String),
    /// Adds a NIC.
    AddNic(Card),
    /// Changes the bridge, VLAN and link state of a NIC.
    SetNic(Card),
    /// Removes a NIC.
    RemoveNic(Card),
}

impl fmt::Display for Edit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AddDisk(.., disk) => write!(f, "adding disk {disk}"),
            Self::RemoveDisk(disk) => write!(f, "removing disk {disk}"),
            Self::SetDisc(number, _) => write!(f, "changing the disc in drive {number}"),
            Self::GrowDisk { disk, .. } => write!(f, "growing disk {disk}"),
            Self::MoveDisk { disk, .. } => write!(f, "moving disk {disk}"),
            Self::LimitDisk(disk, _) => write!(f, "changing the limits of disk {disk}"),
            Self::AddStateDisk(disk) => write!(f, "adding state disk {disk}"),
            Self::AddNic(card) => write!(f, "adding NIC {}", card.number),
            Self::SetNic(card) => write!(f, "changing NIC {}", card.number),
            Self::RemoveNic(card) => write!(f, "removing NIC {}", card.number),
        }
    }
}

impl Role {
    /// The cluster disk of a disk resource.
    #[must_use]
    pub fn cluster_disk(&self, resource: &str) -> Option<&str> {
        match &self.resources.get(resource)?.kind {
            Kind::Disk { disk } => Some(disk),
            _ => None,
        }
    }

    /// The VM's drive that holds a cluster disk.
    #[must_use]
    pub fn drive_with(&self, disk: &str) -> Option<&Drive> {
        let mut drives = self.machine()?.drives.iter();
        drives.find(|drive| self.cluster_disk(&drive.on) == Some(disk))
    }
}

impl Machine {
    /// The drive with this number.
    #[must_use]
    pub fn drive(&self, number: u8) -> Option<&Drive> {
        self.drives.iter().find(|drive| drive.number == number)
    }

    /// The numbers of all CD-ROM drives, with or without a disc.
    pub fn cdroms(&self) -> impl Iterator<Item = u8> {
        (0..crate::limits::DRIVES_MAX).filter(|number| match self.drive(*number) {
            Some(drive) => drive.bus == Bus::Optical,
            None => self.empty_cdroms.contains(number),
        })
    }
}

impl Edit {
    /// The cluster disk that the owner must attach.
    #[must_use]
    pub fn new_disk(&self) -> Option<&str> {
        match self {
            Self::AddDisk(.., disk)
            | Self::SetDisc(_, Some(disk))
            | Self::AddStateDisk(disk)
            | Self::MoveDisk { to: disk, .. } => Some(disk),
            _ => None,
        }
    }

    /// Whether the guest must release a device.
    #[must_use]
    pub const fn is_removal(&self) -> bool {
        matches!(self, Self::RemoveDisk(_) | Self::RemoveNic(_))
    }

    /// The existing drive that the change affects.
    pub(crate) fn drive<'a>(&self, role: &'a Role) -> Option<&'a Drive> {
        match self {
            Self::LimitDisk(disk, _)
            | Self::RemoveDisk(disk)
            | Self::GrowDisk { disk, .. }
            | Self::MoveDisk { disk, .. } => role.drive_with(disk),
            Self::SetDisc(number, _) => role.machine()?.drive(*number),
            _ => None,
        }
    }

    /// Checks that QEMU can make this change while the VM `name` runs.
    pub(crate) fn check_live(&self, name: &str, role: &Role) -> Result<(), String> {
        let machine = role.machine().ok_or("the role is not a VM")?;
        let drive = self.drive(role);
        let bus = match self {
            Self::AddDisk(_, bus, _) => Some(*bus),
            _ => drive.map(|drive| drive.bus),
        };
        let why = match self {
            _ if drive.is_some_and(|drive| drive.reservations) => {
                "a disk with guest reservations cannot be changed"
            }
            Self::AddDisk(..) | Self::RemoveDisk(_) if bus != Some(Bus::Virtio) => {
                "only virtio disks can be added and removed"
            }
            Self::MoveDisk { .. } | Self::GrowDisk { .. }
                if matches!(bus, None | Some(Bus::Optical)) =>
            {
                "CD-ROMs and EFI, TPM and state disks cannot be moved or resized"
            }
            Self::SetDisc(number, _) if !machine.cdroms().any(|known| known == *number) => {
                "a CD-ROM drive cannot be added"
            }
            Self::AddDisk(..) | Self::RemoveDisk(_) | Self::AddNic(_) | Self::RemoveNic(_)
                if machine.hardware < Some(HOT_PLUG) =>
            {
                return Err(format!(
                    "the VM's hardware revision has no hot-plug. Run `sanctum vm upgrade-hardware {name}` and restart the VM once"
                ));
            }
            _ => return Ok(()),
        };
        Err(format!(
            "{why} while the VM runs. Stop it first with `sanctum vm stop {name}`"
        ))
    }

    /// Changes a definition. A new disk becomes the resource `resource`. A device that is not there is left alone.
    pub(crate) fn apply(&self, role: &mut Role, resource: &str) -> Result<(), String> {
        let old = self.drive(role).cloned();
        let machine = role.machine_mut().ok_or("the role is not a VM")?;
        let drive = |number, bus| Drive::new(number, resource.to_owned(), bus);
        let new = match (self, &old) {
            (Self::LimitDisk(_, limits), _) => {
                let own = machine
                    .drives
                    .iter_mut()
                    .filter(|it| Some(&**it) == old.as_ref());
                own.for_each(|drive| drive.limits = *limits);
                return Ok(());
            }
            (Self::AddStateDisk(disk), _) => return add_state_disk(role, resource, disk),
            (Self::GrowDisk { .. }, _) | (Self::MoveDisk { .. }, None) => return Ok(()),
            (Self::AddDisk(number, bus, disk), _) => Some((drive(*number, *bus), disk)),
            (Self::RemoveDisk(_), _) => None,
            (Self::MoveDisk { disk, .. }, Some(old)) => Some((
                Drive {
                    on: resource.to_owned(),
                    ..old.clone()
                },
                disk,
            )),
            (Self::SetDisc(number, _), Some(old)) if old.bus != Bus::Optical => {
                return Err(format!(
                    "drive {number} is not a CD-ROM drive: check `sanctum vm show`"
                ));
            }
            (Self::SetDisc(number, disk), _) => {
                machine.empty_cdroms.insert(*number);
                disk.as_ref()
                    .map(|disk| (drive(*number, Bus::Optical), disk))
            }
            (Self::AddNic(card), _) => {
                machine.cards.push(card.clone());
                None
            }
            (Self::SetNic(card), _) => {
                for known in machine
                    .cards
                    .iter_mut()
                    .filter(|known| known.address == card.address)
                {
                    (known.bridge, known.vlan) = (card.bridge.clone(), card.vlan);
                    known.disconnected = card.disconnected;
                }
                None
            }
            (Self::RemoveNic(card), _) => {
                machine.cards.retain(|known| known.address != card.address);
                None
            }
        };
        let index = machine
            .drives
            .iter()
            .position(|drive| Some(drive) == old.as_ref());
        machine.drives.retain(|drive| Some(drive) != old.as_ref());
        if let Some((drive, _)) = &new {
            machine.empty_cdroms.remove(&drive.number);
            machine
                .drives
                .insert(index.unwrap_or(machine.drives.len()), drive.clone());
        }
        replace_resource(role, old.as_ref(), new.map(|(_, disk)| (resource, disk)));
        Ok(())
    }
}

fn add_state_disk(role: &mut Role, resource: &str, disk: &String) -> Result<(), String> {
    let machine = role.machine_mut().filter(|it| it.memory_on.is_none());
    machine.ok_or("the VM already has a state disk")?.memory_on = Some(resource.to_owned());
    replace_resource(role, None, Some((resource, disk)));
    Ok(())
}

/// Removes the resource of a drive, and adds a resource with this name and cluster disk in its place.
fn replace_resource(role: &mut Role, old: Option<&Drive>, new: Option<(&str, &String)>) {
    let before = old.and_then(|old| role.resources.remove(&old.on));
    if let Some((resource, disk)) = new {
        let kind = Kind::Disk { disk: disk.clone() };
        let definition = match before {
            Some(before) => Resource { kind, ..before },
            None => Resource::new(kind),
        };
        role.resources.insert(resource.to_owned(), definition);
        let needs = role
            .resources
            .values_mut()
            .flat_map(|one| one.needs.iter_mut().flatten());
        for needed in needs.filter(|needed| old.is_some_and(|old| old.on == **needed)) {
            resource.clone_into(needed);
        }
    }
}
