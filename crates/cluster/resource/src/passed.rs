//! Disks on which the guest of a virtual machine keeps reservations: QEMU itself logs in to their SAN.
//!
//! The SAN knows who may write (`scsi::epoch`), and has been told before such a disk is started. So a node takes nothing and
//! has nothing to give back: it notes what QEMU needs to log in, for as long as the disk is here. The note and the secret are
//! files in memory that root alone reads; QEMU gets a copy of the secret in its own directory. It opens this
//! disk alone, and that by the name of this machine on this node: a guest that breaks out has no node's, and no other machine's.

use std::net::SocketAddr;
use std::path::PathBuf;

use cluster::Place;
use cluster::machine::Machine;
use secrecy::ExposeSecret;
use vm::login::{self, StoredLogin};

use crate::disk::{Disks, not_ours};
use crate::host::Shared;
use crate::{DiskOrders, Orders, Trouble};

/// Such a disk.
#[derive(Clone, Copy)]
pub(crate) struct Passed<'a> {
    place: &'a Place,
    disk: &'a DiskOrders,
}

impl<'a> Passed<'a> {
    /// `None` for what is no disk, or one that the node takes for itself.
    pub(crate) fn of(orders: &'a Orders) -> Option<Self> {
        let disk = orders.disk.as_ref()?;
        let place = &orders.place;
        disk.keeper.as_ref().map(|_| Self { place, disk })
    }

    pub(crate) async fn start(self, host: &Shared) -> Result<(), Trouble> {
        let noted = self.note(&host.disks)?;
        if !host.disks.confirm.still_ours(self.place).await {
            self.forget(&host.disks)?;
            return Err(not_ours(self.place));
        }
        host.records
            .add(self.place, |record| record.device = Some(noted))
    }

    /// Notes what QEMU needs, and gives the note's path. It may log in and read; that it writes is the SAN's affair.
    pub(crate) fn note(self, disks: &Disks) -> Result<PathBuf, Trouble> {
        let disk = &self.disk.disk;
        let portal = disk.portals.first().copied();
        let portal = portal.ok_or_else(|| {
            Trouble::Senseless(format!(
                "the disk of {} has no portal: add the disk again with `sanctum cluster disk add`",
                self.place
            ))
        })?;
        let note = StoredLogin {
            login: vm::Passed {
                portal,
                target: disk.target.clone(),
                lun: disk.lun,
                initiator: self.disk.initiator.clone(),
                user: disk.guests.as_ref().map(|account| account.user.clone()),
            },
            portals: disk.portals.clone(),
        };
        let path = self.path(disks);
        let secret = self.disk.chap_secret.as_ref();
        let secret = secret.map_or("", |secret| secret.expose_secret());
        note.save(&path, secret).map_err(Trouble::Record)?;
        Ok(path)
    }

    pub(crate) fn forget(self, disks: &Disks) -> Result<(), Trouble> {
        login::remove(&self.path(disks)).map_err(Trouble::Record)
    }

    /// No resource has such a name.
    fn path(self, disks: &Disks) -> PathBuf {
        let Place {
            role,
            resource,
            epoch,
        } = self.place;
        disks
            .directory
            .join(role)
            .join(format!("{resource}~{epoch}"))
    }
}

/// The addresses that a VM's user connects to for these disks: their portals and their relays.
pub(crate) fn portals(
    host: &Shared,
    place: &Place,
    machine: &Machine,
) -> Result<Vec<SocketAddr>, Trouble> {
    let mut all = Vec::new();
    for drive in machine.drives.iter().filter(|one| one.reservations) {
        let noted = host.records.device(place, &drive.on)?;
        all.extend(StoredLogin::load(&noted).map_err(Trouble::Record)?.portals);
    }
    if let Some(record) = host.records.get(place) {
        all.extend(record.relays.iter().map(|(address, _)| *address));
    }
    Ok(all)
}
