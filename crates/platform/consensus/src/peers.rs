//! What this voter remembers of its peers' stores, so that one that was rolled back is found out.
//!
//! A store that is restored from a backup, or a virtual machine from a checkpoint, has forgotten
//! votes and entries that it acknowledged, under an identity that is still good. So each message
//! says how often its sender's store was opened, how many changes it held at that opening, and how
//! many it holds now. A later opening that began with fewer changes than were once seen is a store
//! that went back; a second nonce for one opening is a copy that runs beside the original. Neither
//! is heard any more.
//!
//! The marks go to the disk with the next change of our own store. A store that goes back at the
//! moment when every peer that saw its newest changes restarts is not found out.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::VoterId;
use crate::limits;

/// One life of a store, from when it was opened until it is let go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Opening {
    /// Counts the openings.
    pub(crate) number: u64,
    /// Tells copies apart.
    pub(crate) nonce: u64,
    /// Changes that the store held when it was opened.
    pub(crate) base: u64,
}

impl Opening {
    pub(crate) fn after(previous: Option<Self>, changes: u64) -> Self {
        Self {
            number: previous.map_or(0, |previous| previous.number) + 1,
            nonce: fastrand::u64(..),
            base: changes,
        }
    }
}

/// The newest that was seen of a peer's store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mark {
    number: u64,
    nonce: u64,
    changes: u64,
}

#[derive(Debug)]
struct Known {
    mark: Mark,
    /// Not on our disk yet.
    new: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Peers {
    known: Mutex<BTreeMap<VoterId, Known>>,
}

impl Peers {
    pub(crate) fn new(marks: Vec<(VoterId, Mark)>) -> Self {
        let known = marks
            .into_iter()
            .map(|(id, mark)| (id, Known { mark, new: false }));
        Self {
            known: Mutex::new(known.collect()),
        }
    }

    /// Whether a message of this store may be heard. Remembers it if so.
    pub(crate) fn admit(&self, id: VoterId, opening: Opening, changes: u64) -> bool {
        let mut known = self.known.lock();
        let mut mark = Mark {
            number: opening.number,
            nonce: opening.nonce,
            changes,
        };
        if let Some(Known { mark: seen, .. }) = known.get(&id) {
            let same = opening.number == seen.number && opening.nonce == seen.nonce;
            let later = opening.number > seen.number && opening.base >= seen.changes;
            if !same && !later {
                return false;
            }
            // Messages overtake one another.
            mark.changes = mark.changes.max(seen.changes);
            if mark == *seen {
                return true;
            }
        } else if known.len() >= limits::MEMBERS_MAX * 4 {
            // Only members of the cluster get here, past and present. The smallest mark goes.
            let least = known.iter().min_by_key(|(_, known)| known.mark.changes);
            if let Some(id) = least.map(|(id, _)| *id) {
                known.remove(&id);
            }
        }
        known.insert(id, Known { mark, new: true });
        true
    }

    /// What is to be written with the next change.
    pub(crate) fn take_news(&self) -> Vec<(VoterId, Mark)> {
        let mut known = self.known.lock();
        let news = known.iter_mut().filter(|(_, known)| known.new);
        news.map(|(id, known)| {
            known.new = false;
            (*id, known.mark)
        })
        .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: VoterId = VoterId(7);

    #[test]
    fn a_restart_is_heard() {
        let peers = Peers::default();
        let first = Opening::after(None, 0);
        assert!(peers.admit(ID, first, 10));
        assert!(peers.admit(ID, first, 9), "overtaken on the way");
        let second = Opening::after(Some(first), 10);
        assert!(peers.admit(ID, second, 11));
        assert!(!peers.admit(ID, first, 12), "the old life");
    }

    #[test]
    fn a_store_that_went_back_is_not() {
        let peers = Peers::default();
        let first = Opening::after(None, 0);
        assert!(peers.admit(ID, first, 10));
        assert!(!peers.admit(ID, Opening::after(Some(first), 9), 20));
        // Nor after a restart of ours.
        let peers = Peers::new(peers.take_news());
        assert!(!peers.admit(ID, Opening::after(Some(first), 9), 20));
        assert!(peers.admit(ID, Opening::after(Some(first), 10), 11));
    }

    #[test]
    fn a_copy_that_runs_beside_the_original_is_not() {
        let peers = Peers::default();
        let first = Opening::after(None, 0);
        assert!(peers.admit(ID, first, 10));
        let original = Opening::after(Some(first), 10);
        let copy = Opening::after(Some(first), 10);
        assert!(peers.admit(ID, original, 11));
        assert!(!peers.admit(ID, copy, 11));
    }
}
