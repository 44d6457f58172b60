//! The host's side of a VM's disks and NICs.

mod change;
mod tap;

use std::collections::BTreeMap;
use std::path::Path;

use cluster::machine::Bus;
use vm::Served;

pub(super) use self::tap::unplug;
use super::{Guest, MEMORY, unusable};
use crate::Trouble;
use crate::host::Shared;

impl Guest<'_> {
    /// The sockets of its disks, under names in its directory: to those that they have only root gets.
    pub(super) fn disks(
        self,
        host: &Shared,
        directory: &Path,
    ) -> Result<BTreeMap<u8, Served>, Trouble> {
        if let Some(on) = &self.machine.memory_on {
            self.disk(host, directory, on, MEMORY.to_owned())?;
        }
        let drives = self.machine.drives.iter();
        let drives = drives.filter(|drive| !drive.reservations).map(|drive| {
            let served = self.disk(host, directory, &drive.on, disk_socket(drive.number))?;
            Ok((drive.number, served))
        });
        drives.collect()
    }

    /// Where QEMU finds those that can grow.
    pub(super) fn served(self) -> BTreeMap<u8, Served> {
        let drives = self.machine.drives.iter();
        let drives = drives.filter(|drive| !drive.reservations && drive.bus != Bus::Optical);
        let disks = drives.map(|drive| {
            let (socket, export) = (disk_socket(drive.number), self.export(&drive.on));
            (drive.number, Served { socket, export })
        });
        disks.collect()
    }

    pub(super) fn disk(
        self,
        host: &Shared,
        directory: &Path,
        on: &str,
        socket: String,
    ) -> Result<Served, Trouble> {
        let path = directory.join(&socket);
        let served = host.records.device(self.place, on)?;
        let lent = self.user().share_socket(&served, &path);
        lent.map_err(|error| unusable(&path, &error))?;
        let export = self.export(on);
        Ok(Served { socket, export })
    }

    /// The number of one of its optical drives.
    pub(crate) fn optical(self, number: u8) -> Result<u8, Trouble> {
        let is_it = self.machine.cdroms().any(|known| known == number);
        let why =
            || format!("the VM has no CD-ROM drive with number {number}: check `sanctum vm show`");
        is_it
            .then_some(number)
            .ok_or_else(|| Trouble::Senseless(why()))
    }

    pub(crate) fn tap(self, number: u8) -> String {
        format!("vm{}n{number}", self.place.epoch)
    }

    /// Reconnects NICs whose bridge was deleted and created again, as by `ifdown` and `ifup`.
    pub(super) async fn plug_again(self, host: &Shared) {
        let interfaces = host.net.interfaces().await.unwrap_or_default();
        for card in self.machine.cards.iter().filter(|card| !card.disconnected) {
            let tap = self.tap(card.number);
            if interfaces
                .iter()
                .any(|one| one.name == tap && one.master.is_none())
                // A device change may be moving the NIC to another network.
                && let Ok(_turn) = host.asking.acquire(self.place).await
                && host.records.get(self.place).is_some_and(|record| crate::moves::guest(&record.orders).is_ok_and(|now| now.machine.cards.contains(card)))
                && let Err(error) = tap::reconnect(&tap, card).await
            {
                tracing::warn!(place = %self.place, %error, "cannot reconnect a NIC to its bridge");
            }
        }
    }

    /// Makes an interface for each of its cards, and plugs it into the card's bridge.
    pub(super) async fn plug(self) -> Result<BTreeMap<u8, String>, Trouble> {
        let mut taps = BTreeMap::new();
        for card in &self.machine.cards {
            let tap = self.tap(card.number);
            tap::create(&tap, self.user(), vm::nic::queues(self.machine, card)).await?;
            tap::connect(&tap, card).await?;
            taps.insert(card.number, tap);
        }
        Ok(taps)
    }
}

/// The socket of a drive's disk.
pub(super) fn disk_socket(number: u8) -> String {
    format!("disk{number}.sock")
}
