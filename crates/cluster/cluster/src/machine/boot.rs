//! The boot order of a VM.

use super::{Bus, Machine};
use crate::limits::DRIVES_MAX;

const KINDS: [&str; 3] = ["disk", "cdrom", "nic"];
const ENTRIES_MAX: usize = 16;
/// The boot indexes that each entry has for its devices.
const INDEXES: usize = KINDS.len() * DRIVES_MAX as usize;

/// The index into [`KINDS`], and the number, of an entry.
fn parse(entry: &str) -> Option<(usize, Option<u8>)> {
    KINDS
        .iter()
        .enumerate()
        .find_map(|(kind, name)| match entry.strip_prefix(name)? {
            "" => Some((kind, None)),
            number => Some((kind, Some(number.parse().ok()?))),
        })
}

fn matches(entry: &str, (kind, number): (usize, u8)) -> bool {
    parse(entry).is_some_and(|entry| entry == (kind, None) || entry == (kind, Some(number)))
}

fn drive(number: u8, bus: Bus) -> (usize, u8) {
    (usize::from(bus == Bus::Optical), number)
}

const fn nic(number: u8) -> (usize, u8) {
    (2, number)
}

impl Machine {
    fn index_of(&self, device: (usize, u8)) -> usize {
        let entry = self.boot.iter().position(|entry| matches(entry, device));
        // By default, disks boot first, or a system would be installed again and again.
        entry.unwrap_or(self.boot.len()) * INDEXES
            + device.0 * usize::from(DRIVES_MAX)
            + usize::from(device.1)
            + 1
    }

    /// QEMU's boot index of a drive. It does not depend on other devices, so hot-plug changes none.
    #[must_use]
    pub fn boot_index(&self, number: u8, bus: Bus) -> usize {
        self.index_of(drive(number, bus))
    }

    /// The same for a NIC, if it is in the boot order.
    #[must_use]
    pub fn nic_boot_index(&self, number: u8) -> Option<usize> {
        let is_listed = self.boot.iter().any(|entry| matches(entry, nic(number)));
        is_listed.then(|| self.index_of(nic(number)))
    }

    pub(super) fn check_boot(&self) -> Result<(), String> {
        match self.boot.iter().find(|entry| parse(entry).is_none()) {
            Some(entry) => Err(format!(
                "invalid boot device {entry:?}: use disk, cdrom or nic, optionally with a number, such as disk1"
            )),
            None if self.boot.len() > ENTRIES_MAX => Err(format!(
                "the boot order has more than {ENTRIES_MAX} entries"
            )),
            None => Ok(()),
        }
    }

    /// Completes and checks the boot order of a definition that a user has written.
    pub(crate) fn settle_boot(
        &mut self,
        before: Option<&Self>,
        feature_level: u32,
    ) -> Result<(), String> {
        // A copy of a VM comes with its hardware revision, and keeps its order.
        match (before, self.hardware) {
            (Some(before), _) => self.check_boot_devices(&before.boot),
            (None, None) if feature_level >= crate::SITES => {
                self.boot_by_number();
                self.check_boot_devices(&[])
            }
            (None, _) => Ok(()),
        }
    }

    /// Checks the entries that are not in `known`. An entry outlives its device, and then has no effect.
    fn check_boot_devices(&self, known: &[String]) -> Result<(), String> {
        self.check_boot()?;
        let mut devices = Vec::from_iter(self.drives.iter().map(|one| drive(one.number, one.bus)));
        devices.extend(self.cdroms().map(|number| drive(number, Bus::Optical)));
        devices.extend(self.cards.iter().map(|card| nic(card.number)));
        match self.boot.iter().find(|entry| {
            !known.contains(entry) && !devices.iter().any(|device| matches(entry, *device))
        }) {
            Some(entry) => Err(format!(
                "cannot boot from {entry}: the VM has no such device"
            )),
            None => Ok(()),
        }
    }

    /// Lets the CD-ROM drives of a new VM boot first if their numbers are below those of all disks.
    fn boot_by_number(&mut self) {
        let disks = self.drives.iter().filter(|drive| drive.bus != Bus::Optical);
        let first = disks.map(|drive| drive.number).min();
        if self.boot.is_empty() {
            self.boot = self
                .cdroms()
                .filter(|number| Some(*number) < first)
                .map(|number| format!("cdrom{number}"))
                .collect();
        }
    }
}
