//! Virtual machines that move while they run.

use std::time::Duration;

use crate::Timing;
use crate::agent::{Action, Agent, Job};
use crate::command::{Cause, Command, Refusal, Report};
use crate::events::Code;
use crate::guest::{Journey, Moves};
use crate::model::{
    Again, Epoch, Kind, Landing, Network, NetworkRole, NodeId, NodeWish, Origin, Reached, Resource,
    Sensitivity,
};
use crate::mover::{Deed, End, Figures, Mover, Work};
use crate::planner::plan;
use crate::state::State;
use crate::testing::{self, add, cluster, disk, owners};
use crate::tests::places::{seen, settle};

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);

/// A machine with one disk.
pub(super) fn machine(state: &mut State, name: &str) {
    let role = testing::machine(state, name, 64);
    add(state, name, role);
}

/// Two nodes, the first of which runs a machine; the number of its placement.
pub(super) fn running() -> (State, Epoch) {
    let mut state = cluster(2);
    machine(&mut state, "mail");
    state.roles.get_mut("mail").unwrap().role.preferred = vec![A];
    settle(&mut state, &[]);
    let at = state.roles["mail"].at.clone().unwrap();
    assert_eq!(at.node, A);
    (state, at.epoch)
}

fn depart(epoch: Epoch) -> Command {
    let (name, to) = ("mail".to_owned(), B);
    Command::Depart { name, epoch, to }
}

fn land(epoch: Epoch) -> Command {
    let landing = Landing {
        address: "10.0.0.2:4444".parse().unwrap(),
        key: "sealed".to_owned(),
    };
    let name = "mail".to_owned();
    Command::Land {
        name,
        epoch,
        landing,
    }
}

fn hand_over(epoch: Epoch) -> Command {
    Command::HandOver {
        name: "mail".to_owned(),
        epoch,
        paused: false,
    }
}

fn is_stale(state: &mut State, command: &Command) -> bool {
    let before = state.clone();
    let refused = matches!(state.apply(1, command), Err(Refusal::Stale { .. }));
    refused && *state == before
}

#[test]
fn a_machine_changes_hands_at_one_moment() {
    let (mut state, before) = running();
    state.apply(1, &depart(before)).unwrap();
    let after = state.roles["mail"].moving.clone().unwrap().epoch;
    assert!(after > before);
    assert!(is_stale(&mut state, &depart(before)), "it moves already");
    assert!(
        is_stale(&mut state, &hand_over(after)),
        "nobody is ready for it"
    );
    state.apply(1, &land(after)).unwrap();
    assert_eq!(owners(&state)["mail"], Some(A));
    state.apply(1, &hand_over(after)).unwrap();
    let standing = &state.roles["mail"];
    let at = standing.at.as_ref().unwrap();
    let from = Origin {
        node: A,
        epoch: before,
        gate: before,
    };
    assert_eq!((at.node, at.epoch, at.from), (B, after, Some(from)));
    assert_eq!(standing.moving, None);
    assert!(is_stale(&mut state, &hand_over(after)));
    // What the old node says of it counts no more.
    let name = "mail".to_owned();
    let (epoch, cause) = (before, Cause::Offline);
    assert!(is_stale(&mut state, &Command::Stop { name, epoch, cause }));
}

/// Whatever ends a move, the machine is where it was, and what comes late changes nothing.
#[test]
fn a_move_that_is_over_hands_nothing_over() {
    let ends: [fn(Epoch, Epoch) -> Command; 3] = [
        |_, epoch| Command::Stay {
            name: "mail".to_owned(),
            epoch,
            why: "the network is gone".to_owned(),
        },
        |epoch, _| Command::Stop {
            name: "mail".to_owned(),
            epoch,
            cause: Cause::Offline,
        },
        |_, _| Command::Lose {
            node: A,
            turn: 1,
            boot: None,
        },
    ];
    for end in ends {
        let (mut state, before) = running();
        state.apply(1, &depart(before)).unwrap();
        let after = state.roles["mail"].moving.clone().unwrap().epoch;
        state.apply(1, &land(after)).unwrap();
        let end = end(before, after);
        state.apply(1, &end).unwrap();
        assert_eq!(state.roles["mail"].moving, None, "{end:?}");
        assert!(is_stale(&mut state, &hand_over(after)), "{end:?}");
        assert!(is_stale(&mut state, &land(after)), "{end:?}");
        assert_ne!(owners(&state)["mail"], Some(B));
    }
}

#[test]
fn a_node_that_is_drained_gives_its_machines_one_by_one_where_people_want_it() {
    let mut state = cluster(2);
    for name in ["a", "b", "c"] {
        machine(&mut state, name);
        state.roles.get_mut(name).unwrap().role.preferred = vec![A];
    }
    settle(&mut state, &[]);
    let moves = Moves {
        at_once: 1,
        ..Moves::default()
    };
    state.apply(1, &Command::SetMoves { moves }).unwrap();
    let (node, wish) = (A, NodeWish::Drained);
    state.apply(1, &Command::WishNode { node, wish }).unwrap();
    for left in (0..3).rev() {
        let commands = plan(&state, &seen(&state, &[]));
        let [Command::Depart { name, to: B, .. }] = &commands[..] else {
            panic!("{commands:?}");
        };
        state.apply(1, &commands[0]).unwrap();
        assert_eq!(plan(&state, &seen(&state, &[])), [], "one at a time");
        let epoch = state.roles[name].moving.clone().unwrap().epoch;
        let name = name.clone();
        for mut command in [land(epoch), hand_over(epoch)] {
            if let Command::Land { name: role, .. } | Command::HandOver { name: role, .. } =
                &mut command
            {
                role.clone_from(&name);
            }
            state.apply(1, &command).unwrap();
        }
        let standing = state.roles.get_mut(&name).unwrap();
        let resources = standing.role.resources.keys().cloned();
        let runs = resources.map(|resource| (resource, Reached::Running));
        standing.at.as_mut().unwrap().reached = runs.collect();
        let here = owners(&state)
            .values()
            .filter(|owner| **owner == Some(A))
            .count();
        assert_eq!(here, left);
    }
}

#[test]
fn where_nobody_waits_any_more_it_stays() {
    let (mut state, before) = running();
    state.apply(1, &depart(before)).unwrap();
    settle(&mut state, &[2]);
    let standing = &state.roles["mail"];
    assert_eq!((&standing.moving, owners(&state)["mail"]), (&None, Some(A)));
}

/// A move that failed is tried again after a while, and at once where somebody asks for it.
#[test]
fn who_asks_does_not_wait() {
    let (mut state, before) = running();
    let name = || "mail".to_owned();
    let ask = Command::Move {
        name: name(),
        to: Some(B),
        post_copy: false,
    };
    state.apply(1, &depart(before)).unwrap();
    let epoch = state.roles["mail"].moving.clone().unwrap().epoch;
    let stay = Command::Stay {
        name: name(),
        epoch,
        why: "the network is gone".to_owned(),
    };
    state.apply(1_000_000, &stay).unwrap();
    let (node, wish) = (A, NodeWish::Drained);
    state.apply(1, &Command::WishNode { node, wish }).unwrap();
    let planned = |state: &State| plan(state, &seen(state, &[]));
    assert_eq!(planned(&state), [], "it was just tried");
    state.apply(1, &ask).unwrap();
    assert!(matches!(
        planned(&state)[..],
        [Command::Depart { to: B, .. }]
    ));
}

/// Up to the hand-over; the number of the new placement.
pub(super) fn handed_over(state: &mut State, before: Epoch) -> Epoch {
    state.apply(1, &depart(before)).unwrap();
    let after = state.roles["mail"].moving.clone().unwrap().epoch;
    state.apply(1, &land(after)).unwrap();
    state.apply(1, &hand_over(after)).unwrap();
    after
}

fn take_back(epoch: Epoch) -> Command {
    let (name, why) = ("mail".to_owned(), "nothing arrives".to_owned());
    Command::TakeBack { name, epoch, why }
}

/// It goes back to where it was under one more epoch, which its disks get there if nobody else has had them.
#[test]
fn a_machine_that_does_not_arrive_goes_back() {
    let ends: [fn(Epoch) -> Command; 2] = [take_back, |_| Command::Lose {
        node: B,
        turn: 1,
        boot: None,
    }];
    for end in ends {
        let (mut state, before) = running();
        let after = handed_over(&mut state, before);
        let end = end(after);
        state.apply(2, &end).unwrap();
        let at = state.roles["mail"].at.clone().unwrap();
        let again = Again {
            epoch: Epoch(after.0 + 1),
            after: before,
        };
        assert_eq!((at.node, at.epoch, at.again), (A, before, Some(again)));
        assert!(is_stale(&mut state, &take_back(after)));
        let told = state.journeys.back().unwrap();
        assert!(told.failed.is_some(), "{told:?}");
    }
}

/// Nobody could say of it whether it has run on the other node: it ends there, as far as that can be waited for, before it is
/// started anew.
#[test]
fn a_machine_without_disks_does_not_go_back() {
    let ends: [fn(Epoch) -> Command; 2] = [take_back, |_| Command::Lose {
        node: B,
        turn: 1,
        boot: None,
    }];
    for (end, is_lost) in ends.into_iter().zip([false, true]) {
        let (mut state, before) = running();
        let role = &mut state.roles.get_mut("mail").unwrap().role;
        role.resources.remove("system");
        if let Kind::Machine { machine } = &mut role.resources.get_mut("machine").unwrap().kind {
            machine.drives.clear();
        }
        let after = handed_over(&mut state, before);
        state.apply(2, &end(after)).unwrap();
        assert!(is_stale(&mut state, &take_back(after)));
        if !is_lost {
            let at = state.roles["mail"].at.as_ref().unwrap();
            assert_eq!((at.node, at.order), (B, crate::model::Order::Stop));
            continue;
        }
        let planned = plan(&state, &seen(&state, &[2]));
        let [Command::Place { node: A, wait, .. }] = &planned[..] else {
            panic!("{planned:?}");
        };
        assert!(wait.others > 0);
    }
}

/// Its QEMU may say for ever that it gets on.
#[test]
fn a_copy_without_end_is_given_up() {
    let (mut state, before) = running();
    let (mut mover, now) = (Mover::new(A, Vec::new()), testing::now());
    state.apply(1, &depart(before)).unwrap();
    let epoch = state.roles["mail"].moving.clone().unwrap().epoch;
    state.apply(1, &land(epoch)).unwrap();
    let deeds = mover.next(now, &state);
    assert!(
        matches!(deeds[..], [Deed::Do(_, _, Work::Send)]),
        "{deeds:?}"
    );
    let hour = std::time::Duration::from_secs(3600);
    assert_eq!(mover.next(now + hour, &state), []);
    let deeds = mover.next(now + 2 * hour, &state);
    let [Deed::Say(_, command)] = &deeds[..] else {
        panic!("{deeds:?}");
    };
    assert!(matches!(**command, Command::Stay { .. }), "{command:?}");
}

/// It was taken back once, and runs. When its next move comes to nothing it is let run on as any other.
#[test]
fn a_machine_that_has_come_back_stays_as_well() {
    let (mut state, before) = running();
    let after = handed_over(&mut state, before);
    state.apply(2, &take_back(after)).unwrap();
    let at = state.roles.get_mut("mail").unwrap().at.as_mut().unwrap();
    let runs = ["system", "machine"].map(|name| (name.to_owned(), Reached::Running));
    at.reached.extend(runs);
    let (mut mover, now) = (Mover::new(A, Vec::new()), testing::now());
    state.apply(3, &depart(before)).unwrap();
    let epoch = state.roles["mail"].moving.clone().unwrap().epoch;
    state.apply(3, &land(epoch)).unwrap();
    let deeds = mover.next(now, &state);
    assert!(
        matches!(deeds[..], [Deed::Do(_, _, Work::Send)]),
        "{deeds:?}"
    );
    let (name, why) = (
        "mail".to_owned(),
        "the destination node went down".to_owned(),
    );
    state.apply(4, &Command::Stay { name, epoch, why }).unwrap();
    let deeds = mover.next(now, &state);
    assert!(
        matches!(deeds[..], [Deed::Do(_, _, Work::Keep)]),
        "{deeds:?}"
    );
    // Nor does a service forget it that was started anew meanwhile.
    let found = state.roles["mail"].role.resources.keys();
    let found = found.map(|resource| crate::Place {
        role: "mail".to_owned(),
        resource: resource.clone(),
        epoch: before,
    });
    let deeds = Mover::new(A, found.collect()).next(now, &state);
    assert!(
        matches!(deeds[..], [Deed::Do(_, _, Work::Keep)]),
        "{deeds:?}"
    );
}

/// The node that it left may hear of both at once. Its SAN has to be asked all the same, and its guest stands still.
#[test]
fn a_machine_that_was_back_before_its_node_knew_is_started() {
    let (mut state, before) = running();
    let (now, boot) = (testing::now(), state.nodes[&A].boot.clone());
    let timing = Timing::of(Sensitivity::Fast);
    let mut agent = Agent::new(A, boot, timing, now, now, Vec::new());
    agent.confirm(now);
    let mut jobs = |state: &State| {
        let mut done = Vec::new();
        loop {
            let actions = agent.next(now, state).into_iter();
            let jobs = actions.filter_map(|action| match action {
                Action::Do(place, job) => Some((place, job)),
                Action::Say(_) => None,
            });
            let before = done.len();
            for (place, job) in jobs {
                agent.ended(now, &place, job, Ok(()));
                done.push((place.resource, job));
            }
            if done.len() == before {
                return done;
            }
        }
    };
    let starts = ["system", "machine"].map(|name| (name.to_owned(), Job::Start));
    assert_eq!(jobs(&state), starts);
    let after = handed_over(&mut state, before);
    state.apply(2, &take_back(after)).unwrap();
    assert_eq!(jobs(&state), starts);
}

/// Once somebody has seen it run there, or where the node is gone that it came from, there is no way back.
#[test]
fn a_machine_that_runs_does_not_go_back() {
    let (mut state, before) = running();
    let after = handed_over(&mut state, before);
    let mut lost = state.clone();
    let at = state.roles.get_mut("mail").unwrap().at.as_mut().unwrap();
    at.reached.insert("machine".to_owned(), Reached::Running);
    assert!(is_stale(&mut state, &take_back(after)));
    let (node, turn, boot) = (A, 1, None);
    lost.apply(2, &Command::Lose { node, turn, boot }).unwrap();
    assert!(is_stale(&mut lost, &take_back(after)));
    assert_eq!(owners(&lost)["mail"], Some(B));
}

/// Moves the machine, which has been copied like this; what its old node tells of that 60 ms after the copy.
fn moved(state: &mut State, before: Epoch, copied: Figures) -> Journey {
    let (mut mover, now) = (Mover::new(A, Vec::new()), testing::now());
    state.apply(1, &depart(before)).unwrap();
    let epoch = state.roles["mail"].moving.clone().unwrap().epoch;
    state.apply(1, &land(epoch)).unwrap();
    let key = (End::Leaves, epoch);
    mover.next(now, state);
    mover.ended(now, key, Work::Send, Ok(copied));
    let deeds = mover.next(now, state);
    let [Deed::Say(_, hand_over)] = &deeds[..] else {
        panic!("{deeds:?}");
    };
    state.apply(1, hand_over).unwrap();
    mover.answered(now, key, true);
    mover.next(now, state);
    let gone = Figures {
        stood: Some(30),
        ..Figures::default()
    };
    mover.ended(now, key, Work::Release, Ok(gone));
    let at = state.roles.get_mut("mail").unwrap().at.as_mut().unwrap();
    at.reached.insert("machine".to_owned(), Reached::Running);
    let deeds = mover.next(now + Duration::from_millis(60), state);
    let [Deed::Say(_, arrived)] = &deeds[..] else {
        panic!("{deeds:?}");
    };
    state.apply(2, arrived).unwrap();
    state.journeys.back().unwrap().clone()
}

/// What people are told of machines that move.
fn told(state: &State) -> Vec<(u16, &str)> {
    let ours = [Code::MachineLeaves, Code::MachineMoved, Code::RoleMoved].map(Code::number);
    let events = state.events.iter();
    let events = events.filter(|event| ours.contains(&event.number));
    events
        .map(|event| (event.number, event.detail.as_str()))
        .collect()
}

/// An older QEMU has a guest stand still while it is copied: that counts as much as the rest. Two events tell of it all.
#[test]
fn a_guest_stands_still_from_when_it_was_stopped() {
    let (mut state, before) = running();
    state.networks.push(Network {
        subnet: "10.0.0.0/24".parse().unwrap(),
        role: NetworkRole::Migration,
    });
    let copied = Figures {
        still: 1200,
        slowed: 40,
        ..Figures::default()
    };
    let journey = moved(&mut state, before, copied);
    let numbers = [journey.stood, journey.silent, journey.stalled];
    assert_eq!(numbers, [1230, 1260, 1260].map(Some));
    assert_eq!(journey.behind, Some(1260));
    assert_eq!(journey.network.as_deref(), Some("10.0.0.0/24"));
    let leaves = "from n1 to n2 over 10.0.0.0/24, encrypted";
    let moved = "from n1 to n2; downtime 1230 ms; the guest's clock may be 1260 ms behind because no guest agent is \
                 running";
    assert_eq!(told(&state), [(315, leaves), (310, moved)]);
}

/// The move costs its guest nothing, and the new node knows that it is not to run.
#[test]
fn a_paused_machine_moves_and_stays_so() {
    let (mut state, before) = running();
    let copied = Figures {
        still: 1200,
        paused: true,
        ..Figures::default()
    };
    let journey = moved(&mut state, before, copied);
    let numbers = [journey.stood, journey.silent, journey.stalled];
    assert_eq!((numbers, journey.behind), ([None; 3], None));
    let mut place = crate::Place {
        role: "mail".to_owned(),
        resource: "machine".to_owned(),
        epoch: state.roles["mail"].at.as_ref().unwrap().epoch,
    };
    assert!(state.comes_paused(&place));
    let starts = Report {
        role: place.role.clone(),
        epoch: place.epoch,
        resource: "system".to_owned(),
        reached: Reached::Starting,
    };
    let (node, reports) = (B, vec![starts]);
    state.apply(2, &Command::Report { node, reports }).unwrap();
    assert!(state.roles["mail"].is_paused(), "it has yet to start there");
    place.epoch = before;
    assert!(!state.comes_paused(&place), "it was paused by people there");
}

/// A drain tries again and again.
#[test]
fn a_move_that_is_tried_again_is_told_once() {
    let (mut state, before) = running();
    for _ in 0..3 {
        state.apply(1, &depart(before)).unwrap();
        let epoch = state.roles["mail"].moving.clone().unwrap().epoch;
        // Its answer may be lost.
        state.apply(1, &land(epoch)).unwrap();
        state.apply(1, &land(epoch)).unwrap();
        let (name, why) = ("mail".to_owned(), "the network is gone".to_owned());
        state.apply(1, &Command::Stay { name, epoch, why }).unwrap();
    }
    assert_eq!(told(&state), [(315, "from n1 to n2, encrypted")]);
}

/// Nobody stops, moves or drains away a machine whose guest is on its way.
#[test]
fn on_its_way_it_is_left_alone() {
    let (mut state, before) = running();
    let after = handed_over(&mut state, before);
    let (node, wish) = (B, NodeWish::Drained);
    state.apply(2, &Command::WishNode { node, wish }).unwrap();
    assert_eq!(plan(&state, &seen(&state, &[])), []);
    let at = state.roles.get_mut("mail").unwrap().at.as_mut().unwrap();
    let why = "it does not come".to_owned();
    let failed = Reached::Failed { event: 0, why };
    at.reached.insert("system".to_owned(), failed);
    let planned = plan(&state, &seen(&state, &[]));
    assert!(
        matches!(&planned[..], [Command::TakeBack { epoch, .. }, ..] if *epoch == after),
        "{planned:?}"
    );
}

/// What is kept of a machine's memory counts as long as the definition names its disk: while it did not, the machine may have run.
#[test]
fn memory_from_before_a_change() {
    let (mut state, _) = running();
    // While it runs, a change would wait.
    state.roles.get_mut("mail").unwrap().at = None;
    let command = Command::AddDisk {
        name: "memory".to_owned(),
        disk: disk("memory"),
    };
    state.apply(0, &command).unwrap();
    let mut set = |on: Option<&str>, memory: u32| {
        let mut role = state.roles["mail"].role.clone();
        let disk = "memory".to_owned();
        let kept = Resource::new(Kind::Disk { disk });
        role.resources.insert("kept".to_owned(), kept);
        let machine = role.resources.get_mut("machine").unwrap();
        if let Kind::Machine { machine } = &mut machine.kind {
            (machine.memory_on, machine.memory) = (on.map(ToOwned::to_owned), memory);
        }
        let (name, role) = ("mail".to_owned(), Box::new(role));
        state.apply(0, &Command::SetRole { name, role }).unwrap();
        state.roles["mail"].memory_since
    };
    let first = set(Some("kept"), 64);
    assert_ne!(first, 0);
    assert_eq!(set(Some("kept"), 128), first);
    assert_eq!(set(None, 128), 0);
    assert!(set(Some("kept"), 128) > first);
}

#[test]
fn a_machine_is_paused_until_it_goes_on_or_starts_anew() {
    let (mut state, epoch) = running();
    let pause = |epoch, paused| Command::Pause {
        name: "mail".to_owned(),
        epoch,
        paused,
    };
    let report = |reached| Command::Report {
        node: A,
        reports: vec![Report {
            role: "mail".to_owned(),
            epoch,
            resource: "machine".to_owned(),
            reached,
        }],
    };
    assert!(is_stale(&mut state, &pause(Epoch(epoch.0 + 1), true)));
    state.apply(1, &pause(epoch, true)).unwrap();
    state.apply(1, &report(Reached::Running)).unwrap();
    assert!(state.roles["mail"].is_paused());
    state.apply(1, &pause(epoch, false)).unwrap();
    assert!(!state.roles["mail"].is_paused());
    state.apply(1, &pause(epoch, true)).unwrap();
    state.apply(1, &report(Reached::Starting)).unwrap();
    assert!(!state.roles["mail"].is_paused());
}
