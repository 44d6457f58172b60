//! When a node claims the witness, and when it gives it up. These rules affect only availability.

use std::time::Duration;

use consensus::{Members, State, Timing, VoterId};

/// Reads of the heartbeat sector in [`Timing::silence`].
const SILENCE: u32 = 8;
/// The same in [`Timing::rescue`].
const RESCUE: u32 = 40;

/// The time between two reads of the heartbeat sector, and the longest time between two writes.
pub(crate) fn period(timing: &Timing) -> Duration {
    timing.silence / SILENCE
}

/// A node's place in its cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Standing {
    /// It leads a majority that does not include the witness.
    Leader,
    /// It has a quorum.
    Member,
    /// It has no quorum, but reaches enough voters to form one with the witness.
    Candidate,
    /// It reaches too few voters.
    Isolated,
}

impl Standing {
    pub(crate) fn of(state: &State, members: &Members, reaches: impl Fn(VoterId) -> bool) -> Self {
        let is_majority = |with_witness: bool| {
            let voters = members.voters.iter();
            let reached = voters.filter(|(id, member)| match member.witness {
                true => with_witness,
                false => *id == state.id || reaches(*id),
            });
            2 * reached.count() > members.voters.len()
        };
        match state.quorum {
            true if state.leads() && is_majority(false) => Self::Leader,
            true => Self::Member,
            false if is_majority(true) => Self::Candidate,
            false => Self::Isolated,
        }
    }
}

/// The latest value of something that is read periodically, and how often it was repeated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Streak<T> {
    pub(crate) value: T,
    repeats: u32,
}

impl<T: PartialEq> Streak<T> {
    pub(crate) const fn new(value: T) -> Self {
        Self { value, repeats: 0 }
    }

    /// Returns whether the value has changed.
    pub(crate) fn note(&mut self, value: T) -> bool {
        let changed = self.value != value;
        self.repeats = match changed {
            true => 0,
            false => self.repeats.saturating_add(1),
        };
        self.value = value;
        changed
    }
}

/// `is_own`: this node wrote the last heartbeat.
pub(crate) const fn should_claim<T>(
    standing: Streak<Standing>,
    heartbeat: &Streak<T>,
    is_own: bool,
) -> bool {
    let still = heartbeat.repeats;
    match standing.value {
        Standing::Isolated => still >= RESCUE,
        _ if is_own => true,
        Standing::Leader => still >= SILENCE || standing.repeats >= SILENCE,
        Standing::Member => still >= 2 * SILENCE,
        Standing::Candidate => still >= SILENCE,
    }
}

pub(crate) const fn should_give_up(standing: Streak<Standing>) -> bool {
    match standing.value {
        Standing::Leader | Standing::Member => false,
        Standing::Candidate => standing.repeats >= 2 * RESCUE,
        Standing::Isolated => standing.repeats >= SILENCE,
    }
}
