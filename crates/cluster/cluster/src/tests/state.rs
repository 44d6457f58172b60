//! What commands do, and what is refused.

use consensus_types::StateMachine;

use crate::command::{Cause, Command, Envelope, Founding, Refusal, Report, VERSION};
use crate::model::{
    Helper, Life, Network, NetworkRole, NodeId, NodeWish, Priority, Reached, Resource, Role,
    Sensitivity, Settings, Wait, Wish,
};
use crate::state::{CORE, State};
use crate::testing::{add, address, cluster, disk, helper, node, program, service};
use crate::{Answer, events, limits};

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);

fn join(state: &mut State, node: NodeId, boot: &str) {
    let turn = state.nodes[&node].turn;
    let boot = boot.to_owned();
    state.apply(1, &Command::Join { node, turn, boot }).unwrap();
}

fn place(state: &mut State, name: &str, node: NodeId) {
    let (name, wait) = (name.to_owned(), Wait::NONE);
    state
        .apply(1, &Command::Place { name, node, wait })
        .unwrap();
}

fn web() -> Role {
    Role {
        resources: [("ip".to_owned(), address(9))].into(),
        ..Role::default()
    }
}

#[test]
fn founded_once() {
    let mut state = State::default();
    let wish = Command::WishNode {
        node: A,
        wish: NodeWish::Paused,
    };
    assert!(matches!(
        state.apply(0, &wish),
        Err(Refusal::Unknown { .. })
    ));
    let mut state = cluster(1);
    let founding = Box::new(Founding {
        settings: Settings::default(),
        node: node(1),
        networks: Vec::new(),
    });
    let again = state.apply(0, &Command::Found { founding });
    assert!(matches!(again, Err(Refusal::Exists { .. })));
}

#[test]
fn a_host_that_joins_again_keeps_its_number() {
    let mut state = cluster(2);
    let mut again = node(2);
    again.voter = consensus_types::VoterId(99);
    let answer = state.apply(
        1,
        &Command::AddNode {
            node: Box::new(again),
        },
    );
    assert_eq!(answer, Ok(Answer::Node { node: B }));
    assert_eq!(state.nodes[&B].voter, consensus_types::VoterId(99));
    state.apply(1, &Command::RemoveNode { node: B }).unwrap();
    let answer = state.apply(
        1,
        &Command::AddNode {
            node: Box::new(node(2)),
        },
    );
    assert_eq!(
        answer,
        Ok(Answer::Node { node: NodeId(3) }),
        "a number is never used again"
    );
}

#[test]
fn what_was_decided_for_another_turn_is_refused() {
    let mut state = cluster(2);
    join(&mut state, A, "x");
    let stale = Command::Lose {
        node: A,
        turn: 0,
        boot: None,
    };
    assert!(matches!(state.apply(1, &stale), Err(Refusal::Stale { .. })));
    add(&mut state, "web", web());
    place(&mut state, "web", A);
    let old = Command::Stop {
        name: "web".to_owned(),
        epoch: crate::model::Epoch(7),
        cause: Cause::Moves,
    };
    assert!(matches!(state.apply(1, &old), Err(Refusal::Stale { .. })));
}

#[test]
fn several_commands_are_done_or_not() {
    let mut state = cluster(2);
    let good = Command::WishNode {
        node: A,
        wish: NodeWish::Paused,
    };
    let bad = Command::WishNode {
        node: NodeId(9),
        wish: NodeWish::Paused,
    };
    let before = state.clone();
    let commands = vec![good.clone(), bad];
    assert!(state.apply(1, &Command::Each { commands }).is_err());
    assert_eq!(state, before);
    let commands = vec![good.clone(), good];
    state.apply(1, &Command::Each { commands }).unwrap();
    assert_eq!(state.nodes[&A].wish, NodeWish::Paused);
}

#[test]
fn a_lost_node_leaves_its_roles_behind() {
    let mut state = cluster(2);
    join(&mut state, A, "x");
    add(&mut state, "web", web());
    place(&mut state, "web", A);
    let turn = state.nodes[&A].turn;
    let lose = Command::Lose {
        node: A,
        turn,
        boot: None,
    };
    state.apply(1, &lose).unwrap();
    assert_eq!(state.roles["web"].at, None);
    assert!(state.roles["web"].left.contains(&A));
    join(&mut state, A, "x");
    assert!(
        state.roles["web"].left.contains(&A),
        "the same boot may still have it"
    );
    let turn = state.nodes[&A].turn;
    let boot = Some("y".to_owned());
    state
        .apply(
            1,
            &Command::Lose {
                node: A,
                turn,
                boot,
            },
        )
        .unwrap();
    assert!(
        state.roles["web"].left.is_empty(),
        "nothing outlives a boot"
    );
}

#[test]
fn a_flapping_node_is_kept_out() {
    let mut state = cluster(2);
    for _ in 0..3 {
        join(&mut state, A, "x");
        assert_eq!(state.nodes[&A].life, Life::Up);
        let turn = state.nodes[&A].turn;
        let boot = None;
        state
            .apply(
                2,
                &Command::Lose {
                    node: A,
                    turn,
                    boot,
                },
            )
            .unwrap();
    }
    join(&mut state, A, "x");
    assert!(matches!(state.nodes[&A].life, Life::Quarantined { .. }));
    let wish = NodeWish::Active;
    state
        .apply(3, &Command::WishNode { node: A, wish })
        .unwrap();
    assert_eq!(state.nodes[&A].life, Life::Up);
}

#[test]
fn senseless_roles_are_refused() {
    let mut state = cluster(2);
    let good = service(&mut state, "files", 10);
    add(&mut state, "files", good.clone());
    let refused = |state: &mut State, name: &str, role: &Role| {
        let (name, role) = (name.to_owned(), Box::new(role.clone()));
        let refusal = state.apply(1, &Command::AddRole { name, role });
        refusal.unwrap_err().to_string()
    };
    assert!(refused(&mut state, "files", &good).contains("already"));
    assert!(refused(&mut state, "other", &good).contains("in use by role files"));
    assert!(refused(&mut state, "../x", &web()).contains("invalid name"));
    assert!(refused(&mut state, CORE, &web()).contains("holds the cluster addresses"));
    assert!(refused(&mut state, "none", &Role::default()).contains("no resources"));
    let circle = Role {
        resources: [
            ("a".to_owned(), program("/bin/a").after(&["b"])),
            ("b".to_owned(), program("/bin/b").after(&["a"])),
        ]
        .into(),
        ..Role::default()
    };
    assert!(refused(&mut state, "circle", &circle).contains("circular dependency"));
    let missing = Role {
        resources: [("a".to_owned(), program("/bin/a").after(&["b"]))].into(),
        ..Role::default()
    };
    assert!(refused(&mut state, "missing", &missing).contains("not a resource of this role"));
    let relative = Role {
        resources: [("a".to_owned(), program("a"))].into(),
        ..Role::default()
    };
    assert!(refused(&mut state, "relative", &relative).contains("absolute path"));
}

#[test]
fn gateways_need_their_feature_level_and_stay_while_a_disk_uses_them() {
    let mut state = cluster(2);
    let mut disk = disk("one");
    disk.gate = Some("gw1".to_owned());
    disk.gateways = vec!["gw1".to_owned(), "gw2".to_owned()];
    let name = "one".to_owned();
    let add = Command::AddDisk { name, disk };
    state.settings.feature_level = crate::GATEWAYS;
    for helper in [helper("gw1"), helper("gw2")] {
        assert!(matches!(state.apply(0, &add), Err(Refusal::Unknown { .. })));
        state.apply(0, &Command::SetHelper { helper }).unwrap();
    }
    state.settings.feature_level = crate::UNATTENDED;
    assert!(state.apply(0, &add).is_err());
    state.settings.feature_level = crate::GATEWAYS;
    state.apply(0, &add).unwrap();
    let name = "gw2".to_owned();
    let refused = state.apply(0, &Command::RemoveHelper { name });
    assert!(matches!(refused, Err(Refusal::Needed { .. })));
}

#[test]
fn what_is_needed_stays() {
    let mut state = cluster(2);
    let helper = helper("san1");
    state.apply(0, &Command::SetHelper { helper }).unwrap();
    let mut gated = disk("one");
    gated.gate = Some("san1".to_owned());
    let name = "one".to_owned();
    state
        .apply(0, &Command::AddDisk { name, disk: gated })
        .unwrap();
    let name = "san1".to_owned();
    let refused = state.apply(0, &Command::RemoveHelper { name });
    assert!(matches!(refused, Err(Refusal::Needed { .. })));
    let same = Command::AddDisk {
        name: "two".to_owned(),
        disk: disk("one"),
    };
    assert!(
        state
            .apply(0, &same)
            .unwrap_err()
            .to_string()
            .contains("disk one")
    );
}

#[test]
fn the_clusters_addresses_are_a_role() {
    let mut state = cluster(2);
    let change = |addresses: &[&str]| Command::Change {
        name: None,
        addresses: Some(addresses.iter().map(|one| one.parse().unwrap()).collect()),
        sensitivity: Some(Sensitivity::Wide),
    };
    state.apply(0, &change(&["10.0.0.100/24"])).unwrap();
    assert_eq!(state.roles[CORE].role.resources.len(), 1);
    assert_eq!(state.nodes[&A].pace, Sensitivity::Wide);
    add(&mut state, "web", web());
    assert!(
        state.apply(0, &change(&["10.0.0.9/24"])).is_err(),
        "that is the role's"
    );
    state.apply(0, &change(&[])).unwrap();
    assert_eq!(state.roles[CORE].role.wish, Wish::Offline);
}

#[test]
fn a_failure_is_told_once() {
    let mut state = cluster(1);
    join(&mut state, A, "x");
    add(&mut state, "web", web());
    place(&mut state, "web", A);
    let why = "x".repeat(2 * limits::WHY_BYTES_MAX);
    let report = Report {
        role: "web".to_owned(),
        epoch: state.epoch,
        resource: "ip".to_owned(),
        reached: Reached::Failed { event: 303, why },
    };
    let command = Command::Report {
        node: A,
        reports: vec![report],
    };
    state.apply(1, &command).unwrap();
    state.apply(1, &command).unwrap();
    let failed = events::Code::ResourceFailed.number();
    let told = state.events.iter().filter(|event| event.number == failed);
    assert_eq!(told.count(), 1);
    assert!(state.events.back().unwrap().detail.len() <= limits::WHY_BYTES_MAX);
}

#[test]
fn images_and_commands_travel() {
    let mut state = cluster(3);
    let role = service(&mut state, "files", 10);
    add(&mut state, "files", role);
    let mut other = State::default();
    other.restore(state.version(), &state.snapshot()).unwrap();
    assert_eq!(other, state);
    assert!(other.restore(99, &state.snapshot()).is_err());
    assert!(other.restore(state.version(), b"{").is_err());
    let mut envelope = Envelope {
        version: VERSION,
        at: 5,
        command: Command::Upgrade,
    };
    let answer = |state: &mut State, bytes: &[u8]| -> Answer {
        serde_json::from_slice(&StateMachine::apply(state, 1, bytes)).unwrap()
    };
    let refused = answer(&mut state, &envelope.to_bytes());
    assert!(matches!(
        refused,
        Answer::Refused {
            refusal: Refusal::Senseless { .. }
        }
    ));
    envelope.version = 2;
    let form = Answer::Refused {
        refusal: Refusal::Form,
    };
    assert_eq!(answer(&mut state, &envelope.to_bytes()), form);
    assert_eq!(answer(&mut state, b"\xff"), form);
}

#[test]
fn fenced_is_what_stands_on_a_disk() {
    let mut state = cluster(1);
    let mut role = service(&mut state, "files", 10);
    role.resources
        .insert("loose".to_owned(), program("/bin/loose"));
    role.resources.insert(
        "either".to_owned(),
        Resource {
            needs: vec![vec!["loose".to_owned(), "disk".to_owned()]],
            ..program("/bin/either")
        },
    );
    let fenced = role.fenced(&state.disks);
    let names: Vec<&str> = fenced.iter().map(String::as_str).collect();
    assert_eq!(names, ["disk", "files", "program"]);
}

#[test]
fn who_was_put_out_is_not_heard_and_who_is_not_known_is() {
    let mut state = cluster(2);
    let hears = |state: &State, one: &crate::model::Node, voter| {
        state.hears(&one.host, Some(voter)) && !state.is_barred(&one.certificate)
    };
    let (own, other, newcomer) = (node(1), node(2), node(9));
    assert!(hears(&state, &other, other.voter));
    assert!(
        hears(&state, &newcomer, newcomer.voter),
        "it came while we were away"
    );
    assert!(!hears(&state, &newcomer, own.voter), "in another's name");
    state.apply(1, &Command::RemoveNode { node: B }).unwrap();
    assert!(!hears(&state, &other, other.voter));
    // It may have been taken in again while we were away.
    let certificate = "another".to_owned();
    let again = crate::model::Node {
        certificate,
        ..other
    };
    assert!(hears(&state, &again, again.voter));
}

#[test]
fn a_witness_that_is_one_no_more_is_not_heard() {
    let mut state = cluster(2);
    let voter = Some(consensus_types::VoterId(77));
    let mut witness = helper("san1");
    for (now, certificate) in [(voter, "1"), (voter, "2"), (None, "2"), (voter, "3")] {
        witness.voter = now;
        witness.certificates = vec![certificate.to_owned()];
        let helper = witness.clone();
        state.apply(1, &Command::SetHelper { helper }).unwrap();
        assert_eq!(state.is_barred(certificate), now.is_none());
    }
    assert!(state.is_barred("1"), "it was given two");
}

#[test]
fn a_host_of_the_same_name_replaces_none_that_is_needed() {
    let mut state = cluster(2);
    let witness = Helper {
        voter: Some(consensus_types::VoterId(77)),
        ..helper("san1")
    };
    let set = |helper: &Helper| Command::SetHelper {
        helper: helper.clone(),
    };
    state.apply(1, &set(&witness)).unwrap();
    let other = Helper {
        host: "another key".to_owned(),
        ..witness.clone()
    };
    assert!(matches!(
        state.apply(1, &set(&other)),
        Err(Refusal::Exists { .. })
    ));
    let name = witness.name;
    state.apply(1, &Command::RemoveHelper { name }).unwrap();
    state.apply(1, &set(&other)).unwrap();
}

#[test]
fn a_node_that_goes_on_alone_gives_epochs_that_nobody_has_given() {
    let mut state = cluster(2);
    let before = state.epoch;
    let voter = consensus_types::VoterId(99);
    let host = state.nodes[&A].host.clone();
    state.apply(1, &Command::Reform { host, voter }).unwrap();
    assert_eq!(state.nodes[&A].voter, voter);
    assert_eq!(state.epoch.0, before.0 + limits::EPOCHS_LOST_MAX);
}

#[test]
fn a_node_that_may_still_run_a_role_is_not_removed() {
    let mut state = cluster(2);
    join(&mut state, A, "x");
    join(&mut state, B, "x");
    add(&mut state, "web", web());
    place(&mut state, "web", A);
    let turn = state.nodes[&A].turn;
    let lose = Command::Lose {
        node: A,
        turn,
        boot: None,
    };
    state.apply(1, &lose).unwrap();
    let remove = Command::RemoveNode { node: A };
    let refused = state.apply(1, &remove);
    assert!(
        matches!(refused, Err(Refusal::Needed { .. })),
        "{refused:?}"
    );
    place(&mut state, "web", B);
    state.apply(1, &remove).unwrap();
    assert!(state.roles["web"].left.is_empty());
}

#[test]
fn roles_have_their_addresses_where_clients_are() {
    let mut state = cluster(1);
    let subnet = "10.0.0.0/24".parse().unwrap();
    let network = |role| Network { subnet, role };
    state.networks.push(network(NetworkRole::Storage));
    let command = Command::AddRole {
        name: "web".to_owned(),
        role: Box::new(web()),
    };
    let refused = state.apply(1, &command);
    assert!(
        matches!(refused, Err(Refusal::Senseless { .. })),
        "{refused:?}"
    );
    let set = |role| Command::SetNetwork {
        network: network(role),
    };
    state.apply(1, &set(NetworkRole::Client)).unwrap();
    state.apply(1, &command).unwrap();
    let refused = state.apply(1, &set(NetworkRole::Cluster));
    assert!(
        matches!(refused, Err(Refusal::Needed { .. })),
        "{refused:?}"
    );
}

#[test]
fn a_change_can_rest_on_what_was_seen() {
    let mut state = cluster(2);
    join(&mut state, A, "x");
    add(&mut state, "web", web());
    let seen = state.changes;
    let set = |priority| {
        let name = "web".to_owned();
        let role = Box::new(Role { priority, ..web() });
        Box::new(Command::SetRole { name, role })
    };
    let given = |changes, command| Command::Given { changes, command };
    // How it stands is no change of what it is.
    place(&mut state, "web", A);
    state.apply(1, &given(seen, set(Priority::High))).unwrap();
    let late = state.apply(1, &given(seen, set(Priority::Low)));
    assert_eq!(late, Err(Refusal::Changed));
    assert_eq!(state.roles["web"].role.priority, Priority::High);
    // Whoever looks again may go on; a refused one counts as none.
    let now = state.changes;
    let unknown = Box::new(Command::RemoveRole {
        name: "none".to_owned(),
    });
    assert!(state.apply(1, &given(now, unknown)).is_err());
    state.apply(1, &given(now, set(Priority::Low))).unwrap();
    assert_eq!(state.roles["web"].role.priority, Priority::Low);
}
