//! Virtual machines that end: by themselves, and as somebody wants it.

use std::time::Instant;

use super::moves::running;
use super::places::{seen, settle};
use crate::agent::{Action, Agent, Failed, Job};
use crate::command::{Cause, Command, Next, Refusal, Report};
use crate::events::{Code, Note};
use crate::guest::Ending;
use crate::model::{
    Epoch, Kind, NodeId, NodeWish, Order, Place, Reached, Resource, Sensitivity, Wish,
};
use crate::planner::plan;
use crate::state::State;
use crate::testing::{add, cluster, disk};
use crate::{Timing, testing};

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);

fn name() -> String {
    "mail".to_owned()
}

/// The service of the first node, which has started everything there.
fn served(now: Instant, state: &State) -> Agent {
    let (boot, timing) = (state.nodes[&A].boot.clone(), Timing::of(Sensitivity::Fast));
    let mut agent = Agent::new(A, boot, timing, now, now, Vec::new());
    agent.confirm(now);
    loop {
        let jobs = jobs(agent.next(now, state));
        if jobs.is_empty() {
            return agent;
        }
        for (place, job) in jobs {
            agent.ended(now, &place, job, Ok(()));
        }
    }
}

fn jobs(actions: Vec<Action>) -> Vec<(Place, Job)> {
    let jobs = actions.into_iter().filter_map(|action| match action {
        Action::Do(place, job) => Some((place, job)),
        Action::Say(_) => None,
    });
    jobs.collect()
}

/// It is no failure, after which it would be started again.
#[test]
fn a_machine_that_its_guest_has_shut_down_stays_off() {
    let (mut state, epoch) = running();
    let now = testing::now();
    let mut agent = served(now, &state);
    let (role, resource) = (name(), "machine".to_owned());
    let place = Place {
        role,
        resource,
        epoch,
    };
    agent.died(now, &place);
    assert_eq!(jobs(agent.next(now, &state)), [(place.clone(), Job::Look)]);
    let off = Failed {
        why: "its guest has shut it down".to_owned(),
        lasting: false,
        event: Some(Code::MachineOff),
    };
    agent.ended(now, &place, Job::Look, Err(off));
    let name = name();
    let off = Command::Off {
        name: name.clone(),
        epoch,
    };
    let told = Action::Say(Box::new(off.clone()));
    assert_eq!(agent.next(now, &state), [told]);
    state.apply(1, &off).unwrap();
    let cause = Cause::Offline;
    let stop = Command::Stop {
        name: name.clone(),
        epoch,
        cause,
    };
    assert_eq!(
        plan(&state, &seen(&state, &[])),
        std::slice::from_ref(&stop)
    );
    state.apply(1, &stop).unwrap();
    // It is said again until it is ended.
    state.apply(1, &off).unwrap();
    state.apply(1, &Command::Ended { name, epoch }).unwrap();
    assert_eq!(plan(&state, &seen(&state, &[])), []);
    let told = |code: Code| {
        let events = state.events.iter();
        events.filter(|event| event.number == code.number()).count()
    };
    assert_eq!((told(Code::MachineOff), told(Code::ResourceFailed)), (1, 0));
}

/// Two nodes, the first of which runs a machine that has a disk for its memory; the number of its placement.
pub(super) fn keeping() -> (State, Epoch) {
    let mut state = cluster(2);
    let memory = Command::AddDisk {
        name: "memory".to_owned(),
        disk: disk("memory"),
    };
    state.apply(0, &memory).unwrap();
    let mut role = testing::machine(&mut state, "mail", 64);
    role.preferred = vec![A];
    let disk = "memory".to_owned();
    let kept = Resource::new(Kind::Disk { disk });
    role.resources.insert("kept".to_owned(), kept);
    let machine = role.resources.get_mut("machine").unwrap();
    if let Kind::Machine { machine } = &mut machine.kind {
        machine.memory_on = Some("kept".to_owned());
    }
    add(&mut state, "mail", role);
    settle(&mut state, &[]);
    let epoch = runs(&mut state);
    assert_eq!(owner(&state), Some(A));
    (state, epoch)
}

/// All of it runs where it is, as its node has said; the number of its placement.
fn runs(state: &mut State) -> Epoch {
    let standing = state.roles.get_mut("mail").unwrap();
    let at = standing.at.as_mut().unwrap();
    let resources = standing.role.resources.keys().cloned();
    at.reached = resources
        .map(|resource| (resource, Reached::Running))
        .collect();
    let epoch = at.epoch;
    (standing.ran, standing.kept) = (Some(1), None);
    epoch
}

pub(super) fn owner(state: &State) -> Option<NodeId> {
    state.roles["mail"].at.as_ref().map(|at| at.node)
}

fn end(epoch: Epoch, ending: Ending, next: Next) -> Command {
    Command::End {
        name: name(),
        epoch,
        ending,
        next,
    }
}

fn ended(state: &mut State, epoch: Epoch) {
    let name = name();
    state.apply(2, &Command::Ended { name, epoch }).unwrap();
}

/// Its processors are those of another maker.
fn is_foreign(state: &mut State, node: NodeId) {
    let node = state.nodes.get_mut(&node).unwrap();
    "GenuineIntel".clone_into(&mut node.capacity.as_mut().unwrap().maker);
}

/// Nobody waits for its guest, also where that was asked to shut down before; its disks are given back in order.
#[test]
fn a_machine_that_is_switched_off() {
    let (mut state, epoch) = running();
    let now = testing::now();
    let mut agent = served(now, &state);
    let mut next = |state: &State| {
        let jobs = jobs(agent.next(now, state)).into_iter();
        let jobs: Vec<_> = jobs.map(|(place, job)| (place.resource, job)).collect();
        if jobs.iter().any(|(_, job)| *job == Job::Kill) {
            let (role, resource) = (name(), "machine".to_owned());
            let place = Place {
                role,
                resource,
                epoch,
            };
            agent.ended(now, &place, Job::Kill, Ok(()));
        }
        jobs
    };
    let stop = Command::Stop {
        name: name(),
        epoch,
        cause: Cause::Offline,
    };
    state.apply(1, &stop).unwrap();
    assert_eq!(next(&state), [("machine".to_owned(), Job::Stop)]);
    let off = end(epoch, Ending::SwitchOff, Next::Off);
    state.apply(1, &off).unwrap();
    assert_eq!(next(&state), [("machine".to_owned(), Job::Kill)]);
    assert_eq!(next(&state), [("system".to_owned(), Job::Stop)]);
    ended(&mut state, epoch);
    assert_eq!(plan(&state, &seen(&state, &[])), []);
    let refused = state.apply(3, &off);
    assert!(matches!(refused, Err(Refusal::Stale { .. })), "{refused:?}");
}

/// Also where another node would be the better one.
#[test]
fn a_machine_starts_again_where_it_was() {
    let (mut state, epoch) = running();
    state.roles.get_mut("mail").unwrap().role.preferred = vec![B];
    let again = end(epoch, Ending::ShutDown, Next::Again);
    state.apply(1, &again).unwrap();
    assert_eq!(state.roles["mail"].at.as_ref().unwrap().order, Order::Stop);
    ended(&mut state, epoch);
    settle(&mut state, &[]);
    assert_eq!(owner(&state), Some(A));
}

#[test]
fn a_machine_goes_on_elsewhere_from_its_memory() {
    let (mut state, epoch) = keeping();
    let save = end(epoch, Ending::Save, Next::Elsewhere { to: None });
    state.apply(1, &save).unwrap();
    assert!(state.roles["mail"].keeps_memory());
    ended(&mut state, epoch);
    assert_eq!(state.roles["mail"].kept, Some(A));
    settle(&mut state, &[]);
    assert_eq!(owner(&state), Some(B));
}

/// Lists tell so before anybody has looked at it there. One that somebody has stopped runs when it is started again.
#[test]
fn a_paused_machine_goes_on_from_its_memory_as_it_was() {
    let (mut state, epoch) = keeping();
    let (name, paused) = (name(), true);
    let pause = Command::Pause {
        name: name.clone(),
        epoch,
        paused,
    };
    state.apply(1, &pause).unwrap();
    let save = end(epoch, Ending::Save, Next::Elsewhere { to: None });
    state.apply(1, &save).unwrap();
    let ends = Report {
        role: name.clone(),
        epoch,
        resource: "machine".to_owned(),
        reached: Reached::Stopping,
    };
    let (node, reports) = (A, vec![ends]);
    state.apply(1, &Command::Report { node, reports }).unwrap();
    ended(&mut state, epoch);
    settle(&mut state, &[]);
    assert_eq!(owner(&state), Some(B));
    assert!(state.roles["mail"].is_paused());
    runs(&mut state);
    for wish in [Wish::Offline, Wish::Online] {
        let name = name.clone();
        state.apply(2, &Command::WishRole { name, wish }).unwrap();
        settle(&mut state, &[]);
    }
    assert!(owner(&state).is_some() && !state.roles["mail"].is_paused());
}

/// They would have another state from then on.
#[test]
fn members_of_an_earlier_release_are_not_left_behind() {
    let (mut state, epoch) = keeping();
    state.settings.feature_level = crate::MACHINES;
    let name = name();
    let off = Command::Off {
        name: name.clone(),
        epoch,
    };
    for command in [end(epoch, Ending::ShutDown, Next::Off), off] {
        let refused = state.apply(1, &command).unwrap_err().to_string();
        assert!(refused.contains("upgrade"), "{refused}");
    }
    let mut role = state.roles["mail"].role.clone();
    if let Kind::Machine { machine } = &mut role.resources.get_mut("machine").unwrap().kind {
        machine.memory = 128;
    }
    let set = Command::SetRole {
        name: name.clone(),
        role: Box::new(role),
    };
    state.apply(1, &set).unwrap();
    assert_eq!(state.roles["mail"].role.machine().unwrap().memory, 128);
    let wish = Wish::Offline;
    state.apply(1, &Command::WishRole { name, wish }).unwrap();
    settle(&mut state, &[]);
    let text = serde_json::to_value(&state.roles["mail"]).unwrap();
    for field in ["next", "ending", "kept"] {
        assert_eq!(text.get(field), None, "{text}");
    }
}

/// Whoever asks hears at once why it cannot, and what can be done.
#[test]
fn memory_that_would_be_of_no_use_is_not_kept() {
    let there = Next::Elsewhere { to: Some(B) };
    let (mut state, epoch) = running();
    let refused = state.apply(1, &end(epoch, Ending::Save, there));
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("state-disk"), "{refused}");

    let (mut state, epoch) = keeping();
    is_foreign(&mut state, B);
    let refused = state.apply(1, &end(epoch, Ending::Save, there));
    let refused = refused.unwrap_err().to_string();
    assert!(
        refused.contains("requires the same CPU vendor"),
        "{refused}"
    );
    let shut_down = end(epoch, Ending::ShutDown, there);
    state.apply(1, &shut_down).unwrap();
    ended(&mut state, epoch);
    assert_eq!(state.roles["mail"].kept, None);
    settle(&mut state, &[]);
    assert_eq!(owner(&state), Some(B));
}

/// Elsewhere it would fail again and again.
#[test]
fn a_machine_waits_for_a_node_that_takes_its_memory() {
    let (mut state, epoch) = keeping();
    is_foreign(&mut state, B);
    let wish = |state: &mut State, wish| {
        let name = name();
        state.apply(1, &Command::WishRole { name, wish }).unwrap();
    };
    wish(&mut state, Wish::Offline);
    settle(&mut state, &[]);
    assert_eq!((owner(&state), state.roles["mail"].kept), (None, Some(A)));
    settle(&mut state, &[1]);
    wish(&mut state, Wish::Online);
    settle(&mut state, &[1]);
    assert_eq!(owner(&state), None);
    let why = state.obstacles("mail");
    assert!(why.contains("state-disk"), "{why}");
    let mut back = state.clone();
    settle(&mut back, &[]);
    assert_eq!(owner(&back), Some(A));
    assert_ne!(runs(&mut back), epoch);
    // Nothing was kept: any node will do.
    let note = Note::new(Code::MemoryNotKept, "mail", "the disk is too small");
    state.apply(1, &Command::Note { note }).unwrap();
    settle(&mut state, &[1]);
    assert_eq!(owner(&state), Some(B));
}

/// It could not move while it ran: the next try is another one, if there is a disk for that.
#[test]
fn a_node_that_is_drained_gets_rid_of_a_machine_that_stays() {
    for (mut state, epoch) in [keeping(), running()] {
        let (node, wish) = (A, NodeWish::Drained);
        state.apply(1, &Command::WishNode { node, wish }).unwrap();
        let planned = |state: &State| plan(state, &seen(state, &[]));
        for _ in 0..crate::limits::STAYS_MAX {
            let (name, to) = (name(), B);
            let depart = Command::Depart { name, epoch, to };
            state.apply(1_000_000, &depart).unwrap();
            let moving = state.roles["mail"].moving.clone().unwrap();
            let stay = Command::Stay {
                name: self::name(),
                epoch: moving.epoch,
                why: "its guest changes its memory too fast".to_owned(),
            };
            state.apply(1_000_000, &stay).unwrap();
        }
        let save = end(epoch, Ending::Save, Next::Elsewhere { to: None });
        match state.roles["mail"].role.memory_disk() {
            Some(_) => assert_eq!(planned(&state), [save]),
            None => assert_eq!(planned(&state), []),
        }
    }
}

/// It goes by the definition that it was started with, wherever it moves; the other one holds from its next start on.
#[test]
fn a_machine_that_runs_stays_as_it_is() {
    let (mut state, epoch) = keeping();
    let now = testing::now();
    let mut agent = served(now, &state);
    let memory = |state: &State| state.roles["mail"].role.machine().unwrap().memory;
    let set = |state: &mut State, memory: u32, keeps: bool| {
        let mut role = state.roles["mail"].role.clone();
        role.preferred = vec![B];
        let machine = role.resources.get_mut("machine").unwrap();
        if let Kind::Machine { machine } = &mut machine.kind {
            machine.memory = memory;
            machine.memory_on = keeps.then(|| "kept".to_owned());
        }
        if !keeps {
            role.resources.remove("kept");
        }
        let (name, role) = (name(), Box::new(role));
        state.apply(1, &Command::SetRole { name, role }).unwrap();
    };
    set(&mut state, 128, false);
    let standing = &state.roles["mail"];
    assert_eq!(memory(&state), 64);
    assert_eq!(standing.role.preferred, [B]);
    assert_eq!(standing.wanted().machine().unwrap().memory, 128);
    assert_eq!(jobs(agent.next(now, &state)), []);
    // Its disk is still its own.
    let disk = "memory".to_owned();
    let removed = state.apply(1, &Command::RemoveDisk { name: disk });
    assert!(
        matches!(removed, Err(Refusal::Needed { .. })),
        "{removed:?}"
    );
    // What was changed back needs no start.
    set(&mut state, 64, true);
    assert_eq!(state.roles["mail"].next, None);

    set(&mut state, 256, false);
    let save = end(epoch, Ending::Save, Next::Elsewhere { to: None });
    state.apply(2, &save).unwrap();
    ended(&mut state, epoch);
    assert_eq!(memory(&state), 64, "it goes on from its memory");
    settle(&mut state, &[]);
    runs(&mut state);
    let (name, wish) = (name(), Wish::Offline);
    state.apply(3, &Command::WishRole { name, wish }).unwrap();
    assert!(!state.roles["mail"].keeps_memory());
    settle(&mut state, &[]);
    let standing = &state.roles["mail"];
    assert_eq!((memory(&state), &standing.next), (256, &None));
    assert_eq!((standing.memory_since, standing.kept), (0, None));
}

#[test]
fn a_failed_save_is_shown_until_the_next_stop() {
    let (mut state, epoch) = keeping();
    let why = "the disk is too small";
    let restart = end(epoch, Ending::Save, Next::Again);
    state.apply(1, &restart).unwrap();
    assert_eq!(state.save_error("mail"), None);
    let note = Note::new(Code::MemoryNotKept, "mail", why);
    state.apply(1, &Command::Note { note }).unwrap();
    ended(&mut state, epoch);
    assert_eq!(state.save_error("mail"), Some(why));
    settle(&mut state, &[]);
    let epoch = runs(&mut state);
    assert_eq!(state.save_error("mail"), Some(why));
    state
        .apply(1, &end(epoch, Ending::Save, Next::Off))
        .unwrap();
    ended(&mut state, epoch);
    assert_eq!(state.save_error("mail"), None);
}

#[test]
fn a_power_off_discards_an_unrecorded_save_at_earlier_feature_levels() {
    for level in [crate::MOVES, crate::POOLS] {
        for stage in ["saving", "lost", "saved"] {
            let (mut state, epoch) = keeping();
            state.settings.feature_level = level;
            state
                .apply(1, &end(epoch, Ending::Save, Next::Off))
                .unwrap();
            let mut off = Command::WishRole {
                name: name(),
                wish: Wish::Offline,
            };
            match stage {
                "saving" => off = end(epoch, Ending::SwitchOff, Next::Off),
                "lost" => settle(&mut state, &[1]),
                _ => ended(&mut state, epoch),
            }
            let before = state.roles["mail"].clone();
            let command = state.with_discard("mail", vec![off]).unwrap();
            state.apply(2, &command).unwrap();
            let after = &state.roles["mail"];
            assert!(after.memory_since > before.memory_since, "{stage}");
            assert_eq!(
                (&after.role, &after.next, after.kept),
                (&before.role, &None, None)
            );
        }
    }
}
