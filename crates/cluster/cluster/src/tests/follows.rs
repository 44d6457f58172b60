//! Memory that still follows a guest which has changed over before all of it had (post-copy).

use std::collections::BTreeSet;
use std::time::Instant;

use crate::Timing;
use crate::agent::{Action, Agent, Job};
use crate::command::{Command, Refusal, Report};
use crate::model::{Epoch, NodeId, Place, Reached, Sensitivity};
use crate::state::State;
use crate::testing;
use crate::tests::moves::{handed_over, running};

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);

/// A machine that runs on the second node, and has left the first one a moment ago; its placement there.
fn moved(post_copy: bool) -> (State, Epoch) {
    let (mut state, before) = running();
    let asked = Command::Move {
        name: "mail".to_owned(),
        to: Some(B),
        post_copy,
    };
    state.apply(1, &asked).unwrap();
    let epoch = handed_over(&mut state, before);
    let reports = ["system", "machine"].map(|resource| Report {
        role: "mail".to_owned(),
        epoch,
        resource: resource.to_owned(),
        reached: Reached::Running,
    });
    let (node, reports) = (B, reports.to_vec());
    state.apply(1, &Command::Report { node, reports }).unwrap();
    assert_eq!(state.roles["mail"].at.as_ref().unwrap().from, None);
    (state, before)
}

/// What looks after the first node, where a service before it has left the machine.
fn agent(state: &State, epoch: Epoch, now: Instant) -> Agent {
    let boot = state.nodes[&A].boot.clone();
    let found = ["system", "machine"].map(|resource| Place {
        role: "mail".to_owned(),
        resource: resource.to_owned(),
        epoch,
    });
    let timing = Timing::of(Sensitivity::Fast);
    Agent::new(A, boot, timing, now, now, found.to_vec())
}

#[test]
fn a_node_is_needed_until_all_has_followed() {
    let (mut state, before) = moved(true);
    let now = testing::now();
    let mut agent = agent(&state, before, now);
    agent.confirm(now);
    let remove = Command::RemoveNode { node: A };
    let refused = state.apply(2, &remove);
    assert!(
        matches!(refused, Err(Refusal::Needed { .. })),
        "{refused:?}"
    );
    let free = state.free_memory()[&A];
    // As long as something of it is here, nothing is said.
    let mut actions = agent.next(now, &state);
    let ends = |action: &Action| matches!(action, Action::Do(_, Job::Stop));
    assert!(
        !actions.is_empty() && actions.iter().all(ends),
        "{actions:?}"
    );
    for _ in 0..5 {
        for action in actions {
            match action {
                Action::Do(place, job) => agent.ended(now, &place, job, Ok(())),
                Action::Say(command) => drop(state.apply(2, &command).unwrap()),
            }
        }
        actions = agent.next(now, &state);
    }
    assert_eq!(state.roles["mail"].follows_from, None);
    assert!(state.free_memory()[&A] > free);
    state.apply(2, &remove).unwrap();
}

/// What no guest needs any more is ended in time; memory that follows one is not.
#[test]
fn without_a_quorum_memory_goes_on_to_follow() {
    for (post_copy, job) in [(true, Job::Stop), (false, Job::Kill)] {
        let (state, before) = moved(post_copy);
        let now = testing::now();
        let mut agent = agent(&state, before, now);
        let late = now + Timing::of(Sensitivity::Fast).clear;
        let jobs = agent
            .next(late, &state)
            .into_iter()
            .map(|action| match action {
                Action::Do(_, job) => job,
                Action::Say(command) => panic!("{command:?}"),
            });
        assert_eq!(jobs.collect::<BTreeSet<Job>>(), BTreeSet::from([job]));
    }
}

/// It may have it still when it is back, unless it was started anew.
#[test]
fn a_node_that_was_lost_may_still_have_memory() {
    let (mut state, _) = moved(true);
    let mut lose = |boot: Option<&str>| {
        let (node, turn) = (A, state.nodes[&A].turn);
        let boot = boot.map(str::to_owned);
        state.apply(2, &Command::Lose { node, turn, boot }).unwrap();
        let turn = turn + 1;
        let boot = "x".to_owned();
        state.apply(2, &Command::Join { node, turn, boot }).unwrap();
        state.roles["mail"].follows_from
    };
    assert_eq!(lose(None), Some(A));
    assert_eq!(lose(Some("y")), None);
}
