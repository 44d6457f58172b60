//! Guests of virtual machines, and whether the memory that they write with is the one that ran last.
//!
//! A guest's memory belongs to its disk as that was when it ran last. A guest that goes on with an older one, or beside
//! another one, destroys what is there. What lands on the disk tells: whoever writes has to know of everything that has
//! landed before. It is his own, or was asked for by the guest whose memory he has, before he got that; or he was started
//! from the disk since.

use std::collections::BTreeMap;

use crate::checker::Violation;

/// Where a guest's memory is from.
#[derive(Clone, Copy, Debug)]
struct Memory {
    /// The guest that had it before; none where it was started from the disk.
    of: Option<u64>,
    /// The last operation that had been asked for by then.
    since: u64,
}

/// The guests of one disk, by the numbers of their QEMUs.
#[derive(Debug, Default)]
pub(crate) struct Lineage {
    memories: BTreeMap<u64, Memory>,
    /// Who has asked for each write.
    writers: BTreeMap<u64, u64>,
    /// The last write of each guest that has landed.
    landed: BTreeMap<u64, u64>,
    /// Whose write has landed last.
    last: Option<u64>,
}

impl Lineage {
    /// A guest begins, from the disk or with the memory `of` another one, as it was when `since` was asked for last.
    pub(crate) fn begins(&mut self, guest: u64, of: Option<u64>, since: u64) {
        self.memories.insert(guest, Memory { of, since });
    }

    /// A guest asks for a write.
    pub(crate) fn asks(&mut self, guest: u64, operation: u64) {
        self.writers.insert(operation, guest);
    }

    /// A write has landed. What is wrong with that, if it is a guest's.
    pub(crate) fn lands(&mut self, operation: u64) -> Option<Violation> {
        let guest = *self.writers.get(&operation)?;
        let mut others = self.landed.iter();
        // While nobody else has written since, nothing can be wrong that was right before.
        let unknown = match self.last == Some(guest) {
            true => None,
            false => others.find(|(other, last)| !self.knows(guest, **other, **last)),
        };
        let found = unknown.map(|(other, unknown)| Violation::Memory {
            operation,
            guest,
            unknown: *unknown,
            other: *other,
        });
        self.last = Some(guest);
        let last = self.landed.entry(guest).or_default();
        *last = operation.max(*last);
        found
    }

    /// Whether a guest's memory has seen an operation of another one, or of itself.
    fn knows(&self, guest: u64, other: u64, operation: u64) -> bool {
        if guest == other {
            return true;
        }
        match self.memories.get(&guest) {
            Some(memory) if operation > memory.since => false,
            Some(Memory { of: Some(of), .. }) => self.knows(*of, other, operation),
            Some(Memory { of: None, .. }) => true,
            None => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Guest 1 is started from the disk, and writes; guest 2 gets its memory after operation 5.
    fn moved() -> Lineage {
        let mut guests = Lineage::default();
        guests.begins(1, None, 0);
        for operation in [3, 5] {
            guests.asks(1, operation);
            assert_eq!(guests.lands(operation), None);
        }
        guests.begins(2, Some(1), 5);
        guests
    }

    #[test]
    fn whoever_has_the_memory_goes_on() {
        let mut guests = moved();
        guests.asks(2, 6);
        assert_eq!(guests.lands(6), None);
        guests.begins(3, Some(2), 7);
        guests.asks(3, 8);
        assert_eq!(guests.lands(8), None);
        // The next one is started from what is on the disk.
        guests.begins(4, None, 8);
        guests.asks(4, 9);
        assert_eq!(guests.lands(9), None);
    }

    #[test]
    fn an_old_memory_is_seen() {
        let mut guests = moved();
        guests.asks(1, 6);
        assert_eq!(guests.lands(6), None, "it runs on where it was");
        guests.asks(2, 7);
        let found = Violation::Memory {
            operation: 7,
            guest: 2,
            unknown: 6,
            other: 1,
        };
        assert_eq!(guests.lands(7), Some(found));
    }

    #[test]
    fn so_are_two_guests_at_once() {
        let mut guests = moved();
        guests.asks(2, 6);
        assert_eq!(guests.lands(6), None);
        guests.asks(1, 7);
        assert!(guests.lands(7).is_some());
    }
}
