//! What a hosted cache expects: clients that it sent to the content server come back with an offer.
//!
//! The first who asks for a block hears that it is not here. Until he has offered it, or has not for too long, all
//! others hear that it is, and wait for it as for any block that is on its way. So twenty who want the same content at
//! the same moment fetch it once, with the messages that every client knows.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use peerdist::SegmentId;
use tokio::time::Instant;

use crate::flights::{Claim, Flights, Waiting};
use crate::limits;
use crate::network::source_of;

/// Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Expected {
    flights: Flights,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    /// Who was sent for a block, and since when.
    sent: HashMap<(SegmentId, u32), (Claim, IpAddr, Instant)>,
    /// Who did not come back, and when that was: nobody waits for him a second time.
    lost: HashMap<u64, Instant>,
    /// How many did not come back with a segment, and when the last one was missed: somebody may have many addresses.
    in_vain: HashMap<SegmentId, (u32, Instant)>,
}

impl State {
    /// Whether others may wait for a client to come back with a segment.
    fn relies_on(&self, client: u64, segment: &SegmentId) -> bool {
        let (of_segment, of_all) = limits::LOST_MAX;
        let fresh = |since: &Instant| since.elapsed() <= limits::LOST_TIME;
        let in_vain = self.in_vain.get(segment);
        !self.lost.get(&client).is_some_and(fresh)
            && !in_vain.is_some_and(|(lost, since)| *lost >= of_segment && fresh(since))
            && self.lost.len() < of_all
    }
}

/// See [`Expected::while_open`].
#[derive(Debug)]
pub(crate) struct Open(Expected);

impl Drop for Open {
    fn drop(&mut self) {
        self.0.state.lock().sent.clear();
    }
}

impl Expected {
    pub(crate) fn new(flights: Flights) -> Self {
        Self {
            flights,
            state: Arc::default(),
        }
    }

    /// Whether a block that is not here comes from somebody else than who asks; otherwise he is sent for it.
    pub(crate) fn others_bring(&self, segment: &SegmentId, index: u32, asker: IpAddr) -> bool {
        let mut state = self.state.lock();
        if let Some((_, from, _)) = state.sent.get(&(*segment, index)) {
            return *from != asker;
        }
        let reliable = state.relies_on(source_of(asker), segment);
        match self.flights.claim(segment, index) {
            // It is being fetched already. What does not come from the content server may come from who asks: two would
            // wait for each other, or this host for itself.
            Err(_) => self.flights.promise(segment, index).is_some(),
            Ok(claim) => {
                if reliable && state.sent.len() < limits::EXPECTED_MAX {
                    claim.promise();
                    let sent = (claim, asker, Instant::now());
                    state.sent.insert((*segment, index), sent);
                }
                false
            }
        }
    }

    /// The right to fetch a block that was offered, or that this host wants for itself: that of whoever was sent for it
    /// goes over.
    pub(crate) fn take(&self, segment: &SegmentId, index: u32) -> Result<Claim, Waiting> {
        // Held until the block is claimed: a claim by `others_bring` in between would leave it unfetched.
        let mut state = self.state.lock();
        match state.sent.remove(&(*segment, index)) {
            Some((claim, ..)) => Ok(claim),
            None => self.flights.claim(segment, index),
        }
    }

    /// Expects nobody any more once this goes.
    pub(crate) fn while_open(&self) -> Open {
        Open(self.clone())
    }

    /// Forgets who has not come back.
    pub(crate) fn tidy(&self) {
        let mut state = self.state.lock();
        let State {
            sent,
            lost,
            in_vain,
        } = &mut *state;
        lost.retain(|_, since| since.elapsed() <= limits::LOST_TIME);
        in_vain.retain(|_, (_, since)| since.elapsed() <= limits::LOST_TIME);
        let mut missed = HashSet::new();
        sent.retain(|(segment, _), (_, from, since)| {
            let waits = since.elapsed() <= limits::EXPECTED_TIME;
            if !waits {
                missed.insert((*segment, source_of(*from)));
            }
            waits
        });
        let now = Instant::now();
        for (segment, client) in missed {
            if lost.len() < limits::HEARD_MAX {
                lost.insert(client, now);
            }
            if in_vain.len() < limits::HEARD_MAX {
                let (count, since) = in_vain.entry(segment).or_insert((0, now));
                (*count, *since) = (*count + 1, now);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_is_sent_and_the_others_wait() {
        let flights = Flights::default();
        let expected = Expected::new(flights.clone());
        let segment = SegmentId::from_slice(&[7; 32]).unwrap();
        let [first, second]: [IpAddr; 2] = [[10, 0, 0, 1].into(), [10, 0, 0, 2].into()];
        assert!(!expected.others_bring(&segment, 0, first));
        assert!(!expected.others_bring(&segment, 0, first));
        assert!(expected.others_bring(&segment, 0, second));
        assert!(flights.promise(&segment, 0).is_some());
        tokio::time::advance(limits::EXPECTED_TIME * 2).await;
        expected.tidy();
        assert!(flights.promise(&segment, 0).is_none());
        // Nobody waits for him again.
        assert!(!expected.others_bring(&segment, 0, first));
        assert!(!expected.others_bring(&segment, 0, second));
        assert!(expected.others_bring(&segment, 0, first));
        assert!(expected.take(&segment, 0).is_ok());
    }

    #[test]
    fn a_concurrent_request_does_not_prevent_fetching_an_offered_block() {
        let expected = Expected::new(Flights::default());
        let segment = SegmentId::from_slice(&[7; 32]).unwrap();
        std::thread::scope(|scope| {
            let requests = scope.spawn(|| {
                for _ in 0..100_000 {
                    expected.others_bring(&segment, 0, [10, 0, 0, 1].into());
                }
            });
            while !requests.is_finished() {
                assert!(expected.take(&segment, 0).is_ok());
            }
        });
    }

    #[tokio::test(start_paused = true)]
    async fn t09_who_changes_his_address_is_not_waited_for_again_and_again() {
        let expected = Expected::new(Flights::default());
        let [one, other] = [7, 8].map(|byte| SegmentId::from_slice(&[byte; 32]).unwrap());
        let waits = async |segment: &SegmentId, asker: String| {
            assert!(!expected.others_bring(segment, 0, asker.parse().unwrap()));
            let waits = expected.others_bring(segment, 0, [10, 9, 9, 9].into());
            tokio::time::advance(limits::EXPECTED_TIME * 2).await;
            expected.tidy();
            waits
        };
        assert!(waits(&one, "2001:db8::1".to_owned()).await);
        assert!(!waits(&other, "2001:db8::2".to_owned()).await);
        assert!(waits(&one, "10.0.0.1".to_owned()).await);
        assert!(!waits(&one, "10.0.0.2".to_owned()).await);
        let mut waited = 0;
        for number in 3..100_u8 {
            let segment = SegmentId::from_slice(&[number; 32]).unwrap();
            waited += usize::from(waits(&segment, format!("10.0.0.{number}")).await);
        }
        // Some have been lost for longer than that matters.
        let times = limits::EXPECTED_TIME * 2 * 97;
        let turns = times.as_secs() / limits::LOST_TIME.as_secs() + 1;
        let most = limits::LOST_MAX.1 * usize::try_from(turns).unwrap();
        assert!((1..=most).contains(&waited), "{waited}");
    }

    #[tokio::test]
    async fn this_host_waits_for_nobody_whom_it_has_sent() {
        let flights = Flights::default();
        let expected = Expected::new(flights.clone());
        let segment = SegmentId::from_slice(&[7; 32]).unwrap();
        let [first, second]: [IpAddr; 2] = [[10, 0, 0, 1].into(), [10, 0, 0, 2].into()];
        assert!(!expected.others_bring(&segment, 0, first));
        let own = expected.take(&segment, 0).unwrap();
        // It is on its way, for who has asked, too.
        assert!(expected.others_bring(&segment, 0, first));
        drop(own);
        // What this host looks for in its branch may be with who asks: that may be itself.
        let _own = expected.take(&segment, 0).unwrap();
        assert!(!expected.others_bring(&segment, 0, second));
        let open = expected.while_open();
        assert!(!expected.others_bring(&segment, 1, first));
        drop(open);
        assert!(flights.promise(&segment, 1).is_none());
    }
}
