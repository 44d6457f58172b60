//! What a leader sees of the nodes, and whom it does not answer while it decides about them.
//!
//! A node may hold its addresses for some time after a quorum has confirmed that it takes part. Who gives
//! it up has to know the last such moment, and no later one may come to be before the decision is
//! committed. So a leader first turns a deaf ear to a silent node ([`Ears::be_deaf_to`]), then counts from
//! the last message that was answered ([`Signs::contact`]), then decides.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use consensus_types::{Members, VoterId};

use crate::Timing;
use crate::model::{Boot, Sensitivity, Wait};
use crate::planner::Contact;

/// What has come in of a node.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Signs {
    /// How long ago a heartbeat proved that it lives.
    pub beat: Option<Duration>,
    /// How long ago its last message came that was answered.
    pub call: Option<Duration>,
    /// The boot that its heartbeats tell.
    pub boot: Option<Boot>,
}

impl Signs {
    /// Whether it has been silent for longer than `bound`. `leads`: since when the leader does; one that was
    /// never heard gets the time for it after an election.
    #[must_use]
    pub fn is_silent(&self, leads: Duration, bound: Duration) -> bool {
        let last = self.beat.into_iter().chain(self.call).min();
        last.unwrap_or(leads) > bound
    }

    /// What the planner is told. `leads`: how long ago another leader can have confirmed something last; `silent`: the leader does not answer it any more; `pace`: the slowest
    /// sensitivity by which the node may hold on to something.
    #[must_use]
    pub fn contact(self, leads: Duration, silent: bool, pace: Sensitivity) -> Contact {
        // The last lease that can have been confirmed: by this leader when it answered last, or by one
        // before it. Later questions have not been answered.
        let last = self.call.unwrap_or(Duration::MAX).min(leads);
        let left = |bound: Duration| {
            let left = bound.saturating_sub(last).as_millis();
            u32::try_from(left).unwrap_or(u32::MAX)
        };
        let timing = Timing::of(pace);
        let alive = match (silent, &self.boot) {
            (true, _) => Some(false),
            // Its boot is told by heartbeats.
            (false, Some(_)) => Some(true),
            (false, None) => None,
        };
        Contact {
            alive,
            boot: self.boot.unwrap_or_default(),
            holds: Wait {
                addresses: left(timing.lease),
                others: left(timing.clear),
            },
        }
    }
}

/// The last node that led, given the one `known` so far and the current `leader`.
///
/// A witness is skipped: it leads only between two nodes, and has no lease of its own. The next leader asks it, like every
/// other member, when it last heard that node. The answer also covers the leases that the witness confirmed as leader.
#[must_use]
pub fn last_leading_node(
    known: Option<VoterId>,
    leader: Option<VoterId>,
    members: &Members,
) -> Option<VoterId> {
    let is_node = |id: &VoterId| members.find(*id).is_none_or(|member| !member.witness);
    leader.filter(is_node).or(known)
}

/// What came from other hosts, by whatever names them.
#[derive(Debug)]
pub struct Ears<H> {
    last: BTreeMap<H, Instant>,
    deaf_to: BTreeSet<H>,
}

impl<H> Default for Ears<H> {
    fn default() -> Self {
        Self {
            last: BTreeMap::new(),
            deaf_to: BTreeSet::new(),
        }
    }
}

impl<H: Ord> Ears<H> {
    /// A message came; whether it may be answered. If so, that is remembered first.
    pub fn hear(&mut self, now: Instant, host: H) -> bool {
        let answers = !self.deaf_to.contains(&host);
        if answers {
            self.last.insert(host, now);
        }
        answers
    }

    /// When a host's last message came that was answered.
    #[must_use]
    pub fn last(&self, host: &H) -> Option<Instant> {
        self.last.get(host).copied()
    }

    /// Answers these hosts no more, until others are named.
    pub fn be_deaf_to(&mut self, hosts: BTreeSet<H>) {
        self.deaf_to = hosts;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    #[test]
    fn silence_counts_from_the_last_sign_and_from_the_election() {
        let signs = Signs {
            beat: Some(seconds(9)),
            call: Some(seconds(3)),
            boot: None,
        };
        assert!(signs.is_silent(seconds(60), seconds(2)));
        assert!(!signs.is_silent(seconds(60), seconds(3)));
        assert!(
            !Signs::default().is_silent(seconds(1), seconds(2)),
            "just elected"
        );
        assert!(Signs::default().is_silent(seconds(3), seconds(2)));
    }

    #[test]
    fn a_lost_node_holds_on_from_its_last_answer() {
        let signs = |call| Signs {
            // It was heard later, and that confirmed nothing.
            beat: Some(seconds(1)),
            call,
            boot: Some("b".to_owned()),
        };
        let wait = |call, leads| {
            let contact = signs(call).contact(leads, true, Sensitivity::Fast);
            assert_eq!(contact.alive, Some(false));
            contact.holds.addresses
        };
        let lease = Timing::of(Sensitivity::Fast).lease;
        let left = |ago| u32::try_from((lease - seconds(ago)).as_millis()).unwrap();
        assert_eq!(wait(Some(seconds(2)), seconds(60)), left(2));
        assert_eq!(wait(None, seconds(60)), 0);
        // A leader before this one may have answered it until then.
        assert_eq!(wait(None, seconds(1)), left(1));
        let contact = signs(None).contact(seconds(60), false, Sensitivity::Fast);
        assert_eq!(contact.alive, Some(true));
    }

    #[test]
    fn who_is_not_answered_is_not_heard() {
        let (mut ears, now) = (Ears::default(), crate::testing::now());
        assert!(ears.hear(now, 1));
        ears.be_deaf_to(BTreeSet::from([1]));
        assert!(!ears.hear(now + seconds(1), 1));
        assert_eq!(ears.last(&1), Some(now));
        ears.be_deaf_to(BTreeSet::new());
        assert!(ears.hear(now + seconds(2), 1));
        assert_eq!(ears.last(&1), Some(now + seconds(2)));
    }
}
