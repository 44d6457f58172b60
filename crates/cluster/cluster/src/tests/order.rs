//! What stands on something ends before it, whatever has happened to the service or to the role.

use std::time::Instant;

use crate::Timing;
use crate::agent::{Action, Agent, Job};
use crate::model::{Kind, NodeId, Order, Place, Resource, Sensitivity};
use crate::state::State;
use crate::testing::{self, add, cluster};
use crate::tests::places::settle;

const HERE: NodeId = NodeId(1);

/// An agent of the only node, whose service has `found` something.
fn agent(state: &State, now: Instant, found: Vec<Place>) -> Agent {
    let boot = state.nodes[&HERE].boot.clone();
    let timing = Timing::of(Sensitivity::Fast);
    Agent::new(HERE, boot, timing, now, now, found)
}

/// What is done now, job by job: those of one turn go on side by side.
fn turns(agent: &mut Agent, now: Instant, state: &State) -> Vec<Vec<(String, Job)>> {
    let mut turns = Vec::new();
    loop {
        let actions = agent.next(now, state).into_iter();
        let jobs = actions.filter_map(|action| match action {
            Action::Do(place, job) => Some((place, job)),
            Action::Say(_) => None,
        });
        let jobs: Vec<(Place, Job)> = jobs.collect();
        if jobs.is_empty() {
            return turns;
        }
        for (place, job) in &jobs {
            agent.ended(now, place, *job, Ok(()));
        }
        let jobs = jobs.into_iter().map(|(place, job)| (place.resource, job));
        turns.push(jobs.collect());
    }
}

fn job(resource: &str, job: Job) -> (String, Job) {
    (resource.to_owned(), job)
}

#[test]
fn a_service_that_is_started_anew_ends_in_order_what_it_finds() {
    let mut state = cluster(1);
    let role = testing::service(&mut state, "files", 1);
    add(&mut state, "files", role);
    settle(&mut state, &[]);
    let standing = state.roles.get_mut("files").unwrap();
    let at = standing.at.as_mut().unwrap();
    at.order = Order::Stop;
    let epoch = at.epoch;
    let resources = standing.role.resources.keys().cloned();
    let found = resources.map(|resource| Place {
        role: "files".to_owned(),
        resource,
        epoch,
    });
    let found: Vec<Place> = found.collect();
    let now = testing::now();
    let stop = |resource| job(resource, Job::Stop);
    let order = [
        vec![stop("program")],
        vec![stop("address"), stop("files")],
        vec![stop("disk")],
    ];
    let mut told = agent(&state, now, found.clone());
    told.confirm(now);
    assert_eq!(turns(&mut told, now, &state), order);
    // Nor is it otherwise where no quorum answers.
    let mut alone = agent(&state, now, found);
    let late = now + Timing::of(Sensitivity::Fast).lease;
    assert_eq!(turns(&mut alone, late, &state), order);
}

/// Its guest is shut down, and has until then the disks that it was started with.
#[test]
fn a_machine_whose_disks_change_ends_first() {
    let mut state = cluster(1);
    let role = testing::machine(&mut state, "mail", 64);
    add(&mut state, "mail", role);
    settle(&mut state, &[]);
    let now = testing::now();
    let mut agent = agent(&state, now, Vec::new());
    agent.confirm(now);
    let starts = [
        vec![job("system", Job::Start)],
        vec![job("machine", Job::Start)],
    ];
    assert_eq!(turns(&mut agent, now, &state), starts);
    let mut keep = |on: Option<&str>| {
        let role = &mut state.roles.get_mut("mail").unwrap().role;
        role.resources.remove("kept");
        if let Some(on) = on {
            let disk = "kept".to_owned();
            let kept = Resource::new(Kind::Disk { disk });
            role.resources.insert(on.to_owned(), kept);
        }
        if let Kind::Machine { machine } = &mut role.resources.get_mut("machine").unwrap().kind {
            machine.memory_on = on.map(ToOwned::to_owned);
        }
        turns(&mut agent, now, &state)
    };
    let more = [
        vec![job("kept", Job::Start), job("machine", Job::Stop)],
        vec![job("machine", Job::Start)],
    ];
    assert_eq!(keep(Some("kept")), more);
    let less = [
        vec![job("machine", Job::Stop)],
        vec![job("kept", Job::Stop), job("machine", Job::Start)],
    ];
    assert_eq!(keep(None), less);
}
