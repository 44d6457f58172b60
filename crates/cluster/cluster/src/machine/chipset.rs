//! The chipset of a VM: q35, or i440fx for IDE disks.

use super::{Bus, Machine};
use crate::limits::{DRIVES_MAX, IDE_PORTS, SATA_PORTS};

impl Machine {
    /// Whether the chipset has an IDE controller instead of a SATA controller.
    #[must_use]
    pub fn is_i440fx(&self) -> bool {
        self.kind.contains("i440fx")
    }

    /// The number of ports of the chipset's own disk controller.
    #[must_use]
    pub fn chipset_ports(&self) -> u8 {
        if self.uses(Bus::Ide) {
            IDE_PORTS
        } else {
            SATA_PORTS
        }
    }

    /// Changes the chipset when the disks move to or from IDE, which only i440fx has.
    pub(crate) fn fit_chipset(&mut self, before: Option<&Self>) {
        if self.uses(Bus::Ide) {
            self.kind = self.kind.replace("q35", "i440fx");
            (IDE_PORTS..DRIVES_MAX).for_each(|number| self.move_to_ide_port(number));
        } else if before.is_some_and(|before| before.uses(Bus::Ide)) {
            self.kind = self.kind.replace("i440fx", "q35");
        }
    }

    /// Gives a drive the highest free number that IDE has, if there is one.
    fn move_to_ide_port(&mut self, old: u8) {
        let free = (0..IDE_PORTS)
            .rfind(|number| self.drive(*number).is_none() && !self.empty_cdroms.contains(number));
        let Some(new) = free else { return };
        let was_empty = self.empty_cdroms.remove(&old);
        match self.drives.iter_mut().find(|drive| drive.number == old) {
            Some(drive) if drive.bus != Bus::Virtio => drive.number = new,
            None if was_empty => self.empty_cdroms.extend([new]),
            _ => return,
        }
        for kind in ["disk", "cdrom"] {
            for entry in self
                .boot
                .iter_mut()
                .filter(|entry| **entry == format!("{kind}{old}"))
            {
                *entry = format!("{kind}{new}");
            }
        }
    }

    pub(super) fn check_ide(&self) -> Result<(), String> {
        if !self.uses(Bus::Ide) {
            return Ok(());
        }
        if !self.is_i440fx() || self.uses(Bus::Sata) {
            return Err("IDE disks need an i440fx machine type, which has no SATA: change all disks with `sanctum vm set VM --bus ide`".to_owned());
        }
        let disks = self.drives.iter().filter(|drive| drive.bus == Bus::Ide);
        match disks.map(|drive| drive.number).chain(self.cdroms()).max() {
            Some(IDE_PORTS..) => Err(format!(
                "IDE has {IDE_PORTS} ports, so its disks and CD-ROM drives need numbers below {IDE_PORTS}"
            )),
            _ => Ok(()),
        }
    }
}
