//! Whose votes count, and the way there.

use std::collections::{BTreeMap, BTreeSet};

use consensus_types::{Member, Members, VoterId};

use crate::limits;
use crate::model::{Life, NodeWish};
use crate::state::State;

/// The voters that there should be, from those that vote now.
///
/// With three or more live nodes: these, and the witness where their number is even, so that no tie can
/// be. Below that three votes stay as long as there are three hosts to have one: of two nodes and a
/// witness, or three nodes, any one may be lost, and the vote of a lost one is still worth having when it
/// comes back before the next is lost. Where there are only two hosts, one of them decides alone: two
/// votes would be two to lose.
#[must_use]
pub fn voters(state: &State, now: &BTreeSet<VoterId>) -> BTreeSet<VoterId> {
    let nodes = || state.nodes.values();
    let live: BTreeSet<VoterId> = nodes()
        .filter(|node| node.life != Life::Down)
        .map(|node| node.voter)
        .collect();
    let witness = state.any_witness().map(|(_, voter)| voter);
    let mut voters = live.clone();
    if live.len().is_multiple_of(2) || live.len() < 3 {
        voters.extend(witness);
    }
    // Those that vote already: a host that never took part helps nobody.
    let lost = nodes()
        .map(|node| node.voter)
        .filter(|voter| !live.contains(voter));
    let missing = 3_usize.saturating_sub(voters.len());
    voters.extend(lost.filter(|voter| now.contains(voter)).take(missing));
    if voters.len() < 3 {
        // A drained node may be about to shut down.
        let is_drained = |voter: &VoterId| {
            nodes().any(|node| node.voter == *voter && node.wish == NodeWish::Drained)
        };
        let one = live
            .iter()
            .min_by_key(|voter| (is_drained(voter), !now.contains(voter)));
        return one.map_or_else(|| now.clone(), |one| BTreeSet::from([*one]));
    }
    voters
}

/// A step towards the members that there should be.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Step {
    /// Takes a host in that only receives, or changes what is known of it.
    Add(VoterId, Member),
    /// Makes these the voters.
    Vote(BTreeSet<VoterId>),
    /// Puts a member out that does not vote.
    Remove(VoterId),
}

/// The next step from the members that there are to those that the state wants. `wanted`: all of its voters,
/// as members; `lag`: how far each is behind. `None`: all is as it should be, or somebody has to catch up
/// first.
#[must_use]
pub fn step(
    state: &State,
    wanted: &BTreeMap<VoterId, Member>,
    members: &Members,
    lag: &BTreeMap<VoterId, u64>,
) -> Option<Step> {
    let missing = wanted
        .iter()
        .find(|(id, member)| members.find(**id) != Some(*member));
    if let Some((id, member)) = missing {
        return Some(Step::Add(*id, member.clone()));
    }
    let now: BTreeSet<VoterId> = members.voters.iter().map(|(id, _)| *id).collect();
    let next = voters(state, &now);
    // One that has not caught up would hold the others up.
    let ready = |id: &VoterId| {
        let lag = lag.get(id);
        now.contains(id) || lag.is_some_and(|lag| *lag < limits::LAG_MAX)
    };
    if next != now && next.iter().all(ready) {
        return Some(Step::Vote(next));
    }
    let mut all = members.voters.iter().chain(&members.learners);
    let gone = all.find(|(id, _)| !wanted.contains_key(id));
    let gone = gone.map(|(id, _)| *id);
    gone.filter(|id| !now.contains(id)).map(Step::Remove)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Helper, Node, NodeId};
    use crate::testing;

    fn state(lives: &[bool], witness: bool) -> State {
        let mut state = State::default();
        for (index, up) in lives.iter().enumerate() {
            let id = u16::try_from(index).unwrap() + 1;
            let node = Node {
                life: if *up { Life::Up } else { Life::Down },
                ..testing::node(id)
            };
            state.nodes.insert(NodeId(id), node);
        }
        if witness {
            let helper = Helper {
                voter: Some(VoterId(100)),
                ..testing::helper("san1")
            };
            state.helpers.insert("san1".to_owned(), helper);
        }
        state
    }

    fn ids(list: &[u64]) -> BTreeSet<VoterId> {
        list.iter().map(|id| VoterId(*id)).collect()
    }

    #[test]
    fn any_one_of_three_may_be_lost() {
        let both = ids(&[1, 2, 100]);
        assert_eq!(voters(&state(&[true, true], true), &ids(&[1])), both);
        assert_eq!(voters(&state(&[true, false], true), &both), both);
        let three = ids(&[1, 2, 3]);
        assert_eq!(voters(&state(&[true, true, true], true), &three), three);
        // The witness takes the lost one's place.
        let two = voters(&state(&[true, true, false], true), &three);
        assert_eq!(two, ids(&[1, 2, 100]));
        assert_eq!(voters(&state(&[true, false, false], true), &two), two);
        assert_eq!(voters(&state(&[true, true, false], false), &three), three);
    }

    #[test]
    fn the_number_is_odd_where_it_can_be() {
        for nodes in 1..=16 {
            let state = state(&vec![true; nodes], true);
            assert_eq!(voters(&state, &ids(&[1])).len() % 2, 1, "{nodes}");
        }
        let one = ids(&[1]);
        assert_eq!(voters(&state(&[true], true), &one), one);
        assert_eq!(
            voters(&state(&[true, false], true), &one),
            one,
            "the other never came"
        );
        assert_eq!(
            voters(&state(&[true, true], false), &one),
            one,
            "no witness"
        );
        assert_eq!(voters(&state(&[false], false), &one), one, "just founded");
        let four = ids(&[1, 2, 3, 4, 100]);
        let left = voters(&state(&[true, true, true, false], true), &four);
        assert_eq!(left, ids(&[1, 2, 3]));
    }

    #[test]
    fn a_node_is_taken_in_catches_up_and_votes() {
        let state = state(&[true, true], true);
        let member = |id: u64| Member {
            name: id.to_string(),
            address: String::new(),
            witness: id == 100,
        };
        let wanted: BTreeMap<_, _> = [1, 2, 100].map(|id| (VoterId(id), member(id))).into();
        let mut members = Members {
            voters: vec![(VoterId(1), member(1)), (VoterId(100), member(100))],
            learners: vec![(VoterId(9), member(9))],
            changing: false,
        };
        let mut lag = BTreeMap::new();
        let next = |members: &Members, lag: &_| step(&state, &wanted, members, lag);
        let taken_in = Some(Step::Add(VoterId(2), member(2)));
        assert_eq!(next(&members, &lag), taken_in);
        members.learners.push((VoterId(2), member(2)));
        lag.insert(VoterId(2), limits::LAG_MAX);
        assert_eq!(next(&members, &lag), Some(Step::Remove(VoterId(9))));
        lag.insert(VoterId(2), 0);
        assert_eq!(next(&members, &lag), Some(Step::Vote(ids(&[1, 2, 100]))));
        members.voters.push((VoterId(2), member(2)));
        members.learners.clear();
        assert_eq!(next(&members, &lag), None);
    }
}
