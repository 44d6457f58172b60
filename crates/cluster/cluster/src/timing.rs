//! Every time of a cluster, from one setting.

use std::time::Duration;

use crate::model::Sensitivity;

/// The times of a cluster; those of its consensus are [`consensus_types::Timing`]'s.
///
/// A node holds its addresses by a *lease*: a quorum has confirmed, in a question that began then, that
/// it still has the role. Whoever takes a role over from a node that was lost waits until that must
/// have ended, by clocks that run at about the same speed; they need not agree on the time.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Timing {
    /// Between two heartbeats on each network.
    pub beat: Duration,
    /// A node that no network has heard for so long is lost.
    pub silence: Duration,
    /// Timeout of a vote request, which needs a round trip and a synced write.
    pub vote: Duration,
    /// Lifetime that the kernel is given for an address: whole seconds. It outlasts the election of a
    /// new leader, so that the loss of one node takes no address from the others.
    pub address: Duration,
    /// How late the kernel may be told, counted from the start of the question.
    pub set: Duration,
    /// Counted from the start of a question that a quorum confirmed: the latest end of addresses that
    /// it has allowed. Past it the node stops its roles.
    pub lease: Duration,
    /// How often a lease is renewed.
    pub renew: Duration,
    /// Counted like `lease`: by then a node without a quorum has ended everything, if need be by force.
    pub clear: Duration,
}

/// The kernel ends an address so late after its lifetime, at the latest.
const KERNEL: u64 = 1250;
/// An address is set within this time after the question, or not at all.
const SET: u64 = 300;
/// Time for the votes of an election, the new leader's first commit, and the next renewal.
const ELECTION_END: u64 = 200;

const fn millis(time: Duration) -> u64 {
    time.as_secs() * 1000 + time.subsec_millis() as u64
}

impl Timing {
    /// The times for a sensitivity.
    #[must_use]
    pub const fn of(sensitivity: Sensitivity) -> Self {
        let (engine, beat, silence, stop) = match sensitivity {
            Sensitivity::Fast => (consensus_types::Sensitivity::Fast, 100, 1_000, 4_000),
            Sensitivity::Normal => (consensus_types::Sensitivity::Normal, 250, 3_000, 10_000),
            Sensitivity::Wide => (consensus_types::Sensitivity::Wide, 500, 8_000, 15_000),
        };
        let engine = consensus_types::Timing::of(engine);
        let election = millis(engine.silence) + millis(engine.election.1);
        // A voter counts from the leader's last heartbeat, which in an idle cluster follows the last renewal by at most an interval.
        let address = (millis(engine.heartbeat) + election + ELECTION_END).div_ceil(1000) * 1000;
        let lease = address + KERNEL + SET;
        Self {
            beat: Duration::from_millis(beat),
            silence: Duration::from_millis(silence),
            vote: engine.election.0,
            address: Duration::from_millis(address),
            set: Duration::from_millis(SET),
            lease: Duration::from_millis(lease),
            renew: Duration::from_millis(address / 8),
            clear: Duration::from_millis(lease + stop),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A new owner waits for the lease of a node that may run an older release, so these lifetimes must not change.
    #[test]
    fn addresses_outlast_an_election_and_no_more() {
        let seconds = |sensitivity| Timing::of(sensitivity).address.as_secs();
        assert_eq!(seconds(Sensitivity::Fast), 2);
        assert_eq!(seconds(Sensitivity::Normal), 4);
        assert_eq!(seconds(Sensitivity::Wide), 10);
        assert_eq!(
            Timing::of(Sensitivity::Fast).lease,
            Duration::from_millis(3550)
        );
    }
}
