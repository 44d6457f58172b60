//! Tracking of unflushed writers, whose acknowledged writes a power cut of the host can lose.
//!
//! While a device's cache is volatile, each nexus is recorded in the host-local state before its
//! first write is acknowledged. A clean stop clears the list. If the list is from an earlier boot
//! when the device is opened, each nexus on it gets a deferred error, and its next
//! SYNCHRONIZE CACHE fails; a success would claim that lost writes are stable. A killed process loses nothing,
//! because the page cache outlives it.
//!
//! An initiator may flush on another path than it wrote on, or log in with a new ISID. So all of its nexuses report the
//! loss until it has acknowledged one report.

use std::collections::HashSet;

use disk::{Beside, BesideError, Disk, DiskError};
use scsi::Nexus;

use crate::limits;

/// Who is owed a deferred error, and who has got it.
#[derive(Debug)]
pub(crate) struct Doubt {
    opened: Beside,
    told: HashSet<Nexus>,
}

impl Doubt {
    pub(crate) fn new(opened: Beside) -> Self {
        let told = HashSet::new();
        Self { opened, told }
    }

    pub(crate) fn holds(&self, nexus: &Nexus) -> bool {
        self.opened.owes(&nexus.to_string()) && !self.told.contains(nexus)
    }

    /// How many nexuses were in doubt when the device was opened; at least one if all were.
    pub(crate) fn count(&self) -> usize {
        self.opened.writers.as_ref().map_or(0, |writers| {
            writers
                .owed_nexuses()
                .max(usize::from(writers.owed_everyone))
        })
    }

    pub(crate) fn tell(&mut self, nexus: &Nexus) {
        self.opened.told(&nexus.to_string());
        if self.told.len() < limits::TOLD_MAX {
            self.told.insert(nexus.clone());
        }
    }
}

/// At the start: who wrote in an earlier boot is owed an error from now on. `true`: to be saved.
pub(crate) fn settle(beside: &mut Beside) -> Result<bool, BesideError> {
    Ok(beside.settle(&disk::beside::boot_id()?))
}

/// The cache was lost while the host ran (a flush failed, or the device was gone): who wrote since the
/// last clean stop is owed an error before a flush may succeed on the device opened anew. They stay
/// on the list, for they go on writing. `true`: to be saved.
pub(crate) fn lost(beside: &mut Beside) -> bool {
    let Some(writers) = &mut beside.writers else {
        return false;
    };
    let before = writers.clone();
    writers.record_loss();
    *writers != before
}

/// Whether a disk may have lost what was acknowledged from its cache. An atomic write that lies there in part was not.
pub(crate) fn is_loss(disk: &dyn Disk) -> bool {
    let broken = disk.broken();
    broken.is_some_and(|error| !matches!(error, DiskError::Medium { .. }))
}

/// Before the first write: `true` when the document has to be saved.
pub(crate) fn about_to_write(beside: &mut Beside, nexus: &Nexus) -> Result<bool, BesideError> {
    Ok(beside.wrote(&nexus.to_string(), &disk::beside::boot_id()?))
}

#[cfg(test)]
mod tests {
    use disk::BesideStore;

    use super::*;

    #[test]
    fn past_the_bound_nexuses_are_told_again() {
        let directory = tempfile::tempdir().unwrap();
        let backing = disk::Backing::Ram {
            size: 512,
            block_size: 512,
        };
        let store = BesideStore::for_device(&backing, "ram", directory.path()).unwrap();
        let mut beside = store.load_or_create().unwrap();
        let nexus = |number: u32| Nexus::new(format!("iqn.2026-11.test:{number}"), [0; 6], 1);
        let most = u32::try_from(limits::TOLD_MAX).unwrap();
        // More than the document has names for: everybody is owed.
        for number in 0..=most {
            beside.wrote(&nexus(number).to_string(), "an earlier boot");
        }
        assert!(beside.settle("this boot"));
        let mut doubt = Doubt::new(beside);
        for number in 0..2 * most {
            assert!(doubt.holds(&nexus(number)));
            doubt.tell(&nexus(number));
        }
        assert_eq!(doubt.told.len(), limits::TOLD_MAX);
        assert!(!doubt.holds(&nexus(0)));
        assert!(doubt.holds(&nexus(2 * most)));
        assert!(doubt.holds(&nexus(most)), "not remembered, so told again");
    }
}
