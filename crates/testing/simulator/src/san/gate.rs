//! Who may run on the unit now: a depth, and the ranges that commands change.

use std::collections::{BTreeMap, VecDeque};

use scsi::Footprint;

use crate::limits::{GATE_DEPTH, GATE_QUEUE_MAX};

/// Answer to a request to run.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Entry {
    Granted,
    Queued,
    Full,
}

/// Commands that run and that wait, by their keys.
#[derive(Debug, Default)]
pub(super) struct Gate {
    active: BTreeMap<u64, Footprint>,
    queue: VecDeque<(u64, Footprint)>,
}

fn overlap(a: (u64, u64), b: (u64, u64)) -> bool {
    a.0 < b.0.saturating_add(b.1) && b.0 < a.0.saturating_add(a.1)
}

fn conflicts(a: &Footprint, b: &Footprint) -> bool {
    match (a, b) {
        (Footprint::Exclusive(lba, blocks), Footprint::Shared(first, more))
        | (Footprint::Shared(first, more), Footprint::Exclusive(lba, blocks)) => {
            let mut ranges = std::iter::once(first).chain(more);
            ranges.any(|range| overlap(*range, (*lba, *blocks)))
        }
        (Footprint::Exclusive(a, n), Footprint::Exclusive(b, m)) => overlap((*a, *n), (*b, *m)),
        _ => false,
    }
}

impl Gate {
    fn admits(&self, footprint: &Footprint, ahead: usize) -> bool {
        self.active.len() < GATE_DEPTH
            && !self.active.values().any(|it| conflicts(footprint, it))
            && !self
                .queue
                .iter()
                .take(ahead)
                .any(|(_, it)| conflicts(footprint, it))
    }

    pub(super) fn enter(&mut self, key: u64, footprint: Footprint) -> Entry {
        if self.admits(&footprint, self.queue.len()) {
            self.active.insert(key, footprint);
            return Entry::Granted;
        }
        if self.queue.len() >= GATE_QUEUE_MAX {
            return Entry::Full;
        }
        self.queue.push_back((key, footprint));
        Entry::Queued
    }

    /// Whether it had a pass or waited for one; who may run now.
    pub(super) fn leave(&mut self, key: u64) -> Vec<u64> {
        let ran = self.active.remove(&key).is_some();
        let waiting = self.queue.len();
        self.queue.retain(|(waiter, _)| *waiter != key);
        if !ran && self.queue.len() == waiting {
            return Vec::new();
        }
        let mut granted = Vec::new();
        let mut place = 0;
        while place < self.queue.len() {
            let admitted = self
                .queue
                .get(place)
                .is_some_and(|(_, footprint)| self.admits(footprint, place));
            if !admitted {
                place += 1;
                continue;
            }
            if let Some((key, footprint)) = self.queue.remove(place) {
                self.active.insert(key, footprint);
                granted.push(key);
            }
        }
        granted
    }
}
