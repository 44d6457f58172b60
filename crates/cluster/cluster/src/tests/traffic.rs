//! Several virtual machines that move at once, the rules for that, and moves that wait.

use crate::command::{Command, Refusal};
use crate::events::Code;
use crate::guest::{Moves, Waits, Way};
use crate::model::{Landing, NodeId, NodeWish, Priority, Reached, Role};
use crate::mover::{Deed, Mover, Work};
use crate::planner::plan;
use crate::state::State;
use crate::testing::{self, add, address, capacity, cluster, owners};
use crate::tests::places::{seen, settle};

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);

/// Nodes, the first of which has all machines; each with so much memory.
fn crowd(nodes: u16, names: &[&str], memory: u32) -> State {
    let mut state = cluster(nodes);
    for name in names {
        let mut role = testing::machine(&mut state, name, memory);
        role.preferred = vec![A];
        add(&mut state, name, role);
    }
    settle(&mut state, &[]);
    assert!(owners(&state).values().all(|owner| *owner == Some(A)));
    state
}

fn set(state: &mut State, moves: Moves) -> Result<(), Refusal> {
    state.apply(1, &Command::SetMoves { moves }).map(drop)
}

fn allow(state: &mut State, at_once: u8, in_all: u8) {
    let moves = Moves {
        at_once,
        in_all,
        ..Moves::default()
    };
    set(state, moves).unwrap();
}

fn drain(state: &mut State) {
    let (node, wish) = (A, NodeWish::Drained);
    state.apply(1, &Command::WishNode { node, wish }).unwrap();
}

fn ask(name: &str, post_copy: bool) -> Command {
    Command::Move {
        name: name.to_owned(),
        to: Some(B),
        post_copy,
    }
}

/// The machines that begin to move now, each with its new node.
fn begin(state: &mut State) -> Vec<String> {
    let commands = plan(state, &seen(state, &[]));
    let moves = commands.iter().filter_map(|command| match command {
        Command::Depart { name, to, .. } => Some(format!("{name} to {to}")),
        _ => None,
    });
    let moves = moves.collect();
    state.apply(1, &Command::Each { commands }).unwrap();
    moves
}

/// Brings a machine that moves to where its last state is on its way.
fn hand_over(state: &mut State, name: &str) {
    let epoch = state.roles[name].moving.as_ref().unwrap().epoch;
    let landing = Landing {
        address: "10.0.0.2:4444".parse().unwrap(),
        key: "sealed".to_owned(),
    };
    let name = name.to_owned();
    let land = Command::Land {
        name: name.clone(),
        epoch,
        landing,
    };
    state.apply(1, &land).unwrap();
    let paused = false;
    let hand_over = Command::HandOver {
        name,
        epoch,
        paused,
    };
    state.apply(1, &hand_over).unwrap();
}

fn stay(state: &mut State, name: &str) {
    let epoch = state.roles[name].moving.as_ref().unwrap().epoch;
    let (name, why) = (name.to_owned(), "the network is gone".to_owned());
    state.apply(1, &Command::Stay { name, epoch, why }).unwrap();
}

fn runs(state: &mut State, name: &str) {
    let standing = state.roles.get_mut(name).unwrap();
    let resources = standing.role.resources.keys().cloned();
    let runs = resources.map(|resource| (resource, Reached::Running));
    standing.at.as_mut().unwrap().reached = runs.collect();
}

#[test]
fn a_node_that_is_drained_gives_several_at_once() {
    let mut state = crowd(3, &["a", "b", "c", "d", "e"], 64);
    drain(&mut state);
    assert_eq!(begin(&mut state), ["a to 2", "b to 3"]);
    assert_eq!(begin(&mut state), [""; 0], "two at a time for each node");
    allow(&mut state, 4, 3);
    assert_eq!(begin(&mut state), ["c to 2"], "three in all");
    allow(&mut state, 4, 8);
    assert_eq!(begin(&mut state), ["d to 3"]);
    hand_over(&mut state, "a");
    assert_eq!(begin(&mut state), [""; 0], "its last state is on its way");
    runs(&mut state, "a");
    assert_eq!(begin(&mut state), ["e to 3"]);
}

#[test]
fn those_of_high_priority_go_first() {
    let mut state = crowd(2, &["a", "b", "c"], 64);
    for (name, priority) in [("a", Priority::Low), ("c", Priority::High)] {
        state.roles.get_mut(name).unwrap().role.priority = priority;
    }
    drain(&mut state);
    assert_eq!(begin(&mut state), ["c to 2", "b to 2"]);
}

/// Those that have just begun to move there count.
#[test]
fn several_that_come_to_a_node_have_room_there() {
    let mut state = crowd(3, &["a", "b", "c", "d"], 1000);
    for (node, memory) in [(B, 2600), (C, 1300)] {
        state.nodes.get_mut(&node).unwrap().capacity = Some(capacity(memory));
    }
    allow(&mut state, 8, 8);
    drain(&mut state);
    assert_eq!(begin(&mut state), ["a to 2", "b to 2", "c to 3"]);
    assert!(state.roles["d"].homeless, "people hear that it has to stay");
}

#[test]
fn a_move_that_waits_is_seen_and_called_off() {
    let mut state = crowd(2, &["a", "b", "c"], 1000);
    state.nodes.get_mut(&B).unwrap().capacity = Some(capacity(2600));
    allow(&mut state, 1, 8);
    state.apply(1, &ask("a", false)).unwrap();
    assert_eq!(begin(&mut state), ["a to 2"]);
    assert_eq!(state.waits_to_move("a", 1), None, "it moves");
    assert_eq!(state.waits_to_move("b", 1), None, "nobody wants it there");
    state.apply(1, &ask("b", false)).unwrap();
    assert_eq!(begin(&mut state), [""; 0]);
    let waits = Waits {
        to: Some("n2".to_owned()),
        why: "queued behind other migrations".to_owned(),
    };
    assert_eq!(state.waits_to_move("b", 1), Some(waits));
    // The room that is left is for the one that waits.
    let refused = state.apply(1, &ask("c", false)).unwrap_err().to_string();
    assert!(refused.contains("not enough memory"), "{refused}");
    let recall = |to: NodeId| Command::Recall {
        name: "b".to_owned(),
        to,
        why: "called off by anna".to_owned(),
    };
    let other = state.apply(2, &recall(A));
    assert!(matches!(other, Err(Refusal::Stale { .. })), "{other:?}");
    state.apply(2, &recall(B)).unwrap();
    assert_eq!(state.waits_to_move("b", 3), None);
    let told = state.journeys.back().unwrap();
    let told = (told.role.as_str(), told.failed.as_deref());
    assert_eq!(told, ("b", Some("called off by anna")));
    let late = state.apply(2, &recall(B));
    assert!(matches!(late, Err(Refusal::Stale { .. })), "{late:?}");
    hand_over(&mut state, "a");
    runs(&mut state, "a");
    assert_eq!(begin(&mut state), [""; 0]);
    state.apply(4, &ask("c", false)).unwrap();
    assert_eq!(begin(&mut state), ["c to 2"]);
}

/// Somebody else may want it elsewhere while it moves: it moves on, or goes there where its move comes to nothing.
#[test]
fn who_asks_for_another_node_is_not_forgotten() {
    let mut state = crowd(3, &["a"], 64);
    state.apply(1, &ask("a", false)).unwrap();
    assert_eq!(begin(&mut state), ["a to 2"]);
    let to = Command::Move {
        name: "a".to_owned(),
        to: Some(C),
        post_copy: false,
    };
    state.apply(1, &to).unwrap();
    assert_eq!(begin(&mut state), [""; 0]);
    let mut stayed = state.clone();
    stay(&mut stayed, "a");
    assert_eq!(begin(&mut stayed), ["a to 3"], "at once");
    let mut lost = state.clone();
    let turn = lost.nodes[&C].turn;
    let lose = Command::Lose {
        node: C,
        turn,
        boot: None,
    };
    lost.apply(1, &lose).unwrap();
    for state in [&mut state, &mut lost] {
        hand_over(state, "a");
        runs(state, "a");
    }
    assert_eq!(begin(&mut state), ["a to 3"]);
    hand_over(&mut state, "a");
    runs(&mut state, "a");
    assert_eq!(begin(&mut state), [""; 0], "it is there");
    assert_eq!(begin(&mut lost), [""; 0], "it has come back too late");
}

/// A machine of a node that is drained is tried again, and says when.
#[test]
fn one_that_could_not_move_says_when_it_is_tried_again() {
    let mut state = crowd(2, &["a"], 64);
    drain(&mut state);
    assert_eq!(begin(&mut state), ["a to 2"]);
    stay(&mut state, "a");
    let why = |now: u64| state.waits_to_move("a", now).unwrap().why;
    assert_eq!(why(10_001), "next attempt in 20 s");
    assert_eq!(why(30_001), "about to start");
}

#[test]
fn post_copy_is_for_one_move() {
    let mut state = crowd(2, &["a"], 64);
    let mut rules = Moves::default();
    rules.way.connections = 4;
    set(&mut state, rules).unwrap();
    let way = |state: &State| state.roles["a"].moving.as_ref().unwrap().way;
    state.apply(1, &ask("a", true)).unwrap();
    begin(&mut state);
    let risky = Way {
        connections: 4,
        post_copy: true,
        ..Way::default()
    };
    assert_eq!(way(&state), risky);
    // Both ends are told.
    for node in [A, B] {
        let deeds = Mover::new(node, Vec::new()).next(testing::now(), &state);
        let told = deeds.iter().find_map(|deed| match deed {
            Deed::Do(_, each, Work::Expect) => Some(each.way),
            _ => None,
        });
        assert_eq!(told, (node == B).then_some(risky));
    }
    stay(&mut state, "a");
    state.apply(1, &ask("a", false)).unwrap();
    begin(&mut state);
    assert_eq!(way(&state), rules.way, "it was forgotten");
    let refused = state.apply(1, &ask("a", true)).unwrap_err().to_string();
    assert!(refused.contains("post-copy is in progress"), "{refused}");
    let web = Role {
        resources: [("ip".to_owned(), address(9))].into(),
        ..Role::default()
    };
    add(&mut state, "web", web);
    settle(&mut state, &[]);
    let here = owners(&state)["web"];
    let asked = Command::Move {
        name: "web".to_owned(),
        to: [A, B].into_iter().find(|node| Some(*node) != here),
        post_copy: true,
    };
    let refused = state.apply(1, &asked).unwrap_err().to_string();
    assert!(refused.contains("just a VM and its disks"), "{refused}");
}

#[test]
fn rules_have_bounds() {
    let mut state = cluster(1);
    let wrong: [fn(&mut Moves); 10] = [
        |rules| rules.at_once = 0,
        |rules| rules.at_once = 17,
        |rules| rules.in_all = 0,
        |rules| rules.in_all = 65,
        |rules| rules.way.connections = 0,
        |rules| rules.way.connections = 9,
        |rules| rules.way.rate = 1000,
        |rules| rules.way.rate = u64::MAX,
        |rules| (rules.way.differences, rules.way.connections) = (true, 2),
        |rules| rules.way.post_copy = true,
    ];
    for (number, change) in wrong.into_iter().enumerate() {
        let mut rules = Moves::default();
        change(&mut rules);
        let refused = set(&mut state, rules);
        assert!(
            matches!(refused, Err(Refusal::Senseless { .. })),
            "{number}: {refused:?}"
        );
    }
    assert_eq!(state.settings.moves, Moves::default());
}

#[test]
fn moves_that_others_can_read_are_told() {
    let mut state = cluster(1);
    let mut rules = Moves::default();
    let told = |encrypted: bool| {
        rules.way.encrypted = encrypted;
        set(&mut state, rules).unwrap();
        let readable = Code::MovesReadable.number();
        let events = state.events.iter();
        events.filter(|event| event.number == readable).count()
    };
    assert_eq!([true, false, false, true, false].map(told), [0, 1, 1, 1, 2]);
}

/// Members of the first release read neither the rules nor what rests on them, and what earlier ones have written is read.
#[test]
fn older_members_and_databases_go_on() {
    let mut state = crowd(2, &["a"], 64);
    state.apply(1, &ask("a", false)).unwrap();
    let text = serde_json::to_value(&state).unwrap();
    assert_eq!(text["settings"].get("moves"), None);
    assert_eq!(text["roles"]["a"].get("post_copy"), None);
    begin(&mut state);
    let text = serde_json::to_value(&state).unwrap();
    assert_eq!(text["roles"]["a"]["moving"].get("way"), None);
    let older: State = serde_json::from_value(text).unwrap();
    assert_eq!(older, state);
    let asked = serde_json::json!({ "do": "move", "name": "a", "to": 2 });
    assert_eq!(serde_json::to_value(ask("a", false)).unwrap(), asked);
    let read: Command = serde_json::from_value(asked).unwrap();
    assert_eq!(read, ask("a", false));
    state.settings.feature_level = crate::MACHINES;
    let moves = Moves::default();
    for command in [Command::SetMoves { moves }, ask("a", true)] {
        let refused = state.apply(1, &command).unwrap_err().to_string();
        assert!(refused.contains("upgrade"), "{refused}");
    }
}

/// A node that dies, or is drained, gets no machine that was asked for before.
#[test]
fn nobody_waits_for_a_node_that_cannot_have_it() {
    let mut state = crowd(3, &["a", "b"], 64);
    allow(&mut state, 1, 8);
    for name in ["a", "b"] {
        state.apply(1, &ask(name, false)).unwrap();
    }
    assert_eq!(begin(&mut state), ["a to 2"]);
    let mut drained = state.clone();
    let (node, wish) = (B, NodeWish::Drained);
    let wish = Command::WishNode { node, wish };
    drained.apply(2, &wish).unwrap();
    stay(&mut drained, "a");
    assert!(!begin(&mut drained).iter().any(|one| one.ends_with("to 2")));
    let turn = state.nodes[&B].turn;
    let lose = Command::Lose {
        node: B,
        turn,
        boot: None,
    };
    state.apply(2, &lose).unwrap();
    assert_eq!(state.waits_to_move("b", 3), None);
    let told = state.journeys.back().unwrap();
    assert_eq!(told.role, "b");
    assert!(told.failed.as_deref().unwrap().contains("went down"));
}
