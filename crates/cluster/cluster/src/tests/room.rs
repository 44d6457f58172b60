//! Which nodes have room for virtual machines, what is told where none has, and the order in which roles start.

use crate::command::{Command, Hello, Refusal, Report};
use crate::events::Code;
use crate::machine::{Firmware, Machine};
use crate::model::{
    Kind, Life, Network, NetworkRole, NodeId, NodeWish, Priority, Reached, Role, Sensitivity,
};
use crate::planner::plan;
use crate::room::{BASELINE, Capacity, Qemu};
use crate::state::State;
use crate::testing::{add, address, capacity, cluster, helper, machine, owners};
use crate::tests::places::{seen, settle};

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);

fn add_machine(state: &mut State, name: &str, memory: u32) {
    let role = machine(state, name, memory);
    add(state, name, role);
}

/// Nodes with so many mebibytes for machines.
fn nodes(memory: &[u32]) -> State {
    let mut state = cluster(u16::try_from(memory.len()).unwrap());
    for (node, memory) in state.nodes.values_mut().zip(memory) {
        node.capacity = Some(capacity(*memory));
    }
    settle(&mut state, &[]);
    state
}

fn qemu(state: &mut State, node: NodeId) -> &mut Qemu {
    let capacity = state.nodes.get_mut(&node).unwrap().capacity.as_mut();
    capacity.unwrap().qemu.as_mut().unwrap()
}

fn told(state: &State, code: Code) -> Vec<&str> {
    let events = state.events.iter();
    let events = events.filter(|event| event.number == code.number());
    events.map(|event| event.detail.as_str()).collect()
}

fn refusal(state: &mut State, command: &Command) -> String {
    let before = state.clone();
    let refused = state.apply(1, command).unwrap_err();
    assert_eq!(*state, before);
    assert!(matches!(refused, Refusal::Senseless { .. }), "{refused:?}");
    refused.to_string()
}

fn move_to(name: &str, to: Option<NodeId>) -> Command {
    Command::Move {
        name: name.to_owned(),
        to,
        post_copy: false,
    }
}

#[test]
fn a_full_cluster_refuses_with_reasons() {
    let mut state = nodes(&[4096, 4096]);
    for name in ["a", "b", "c"] {
        add_machine(&mut state, name, 2048);
    }
    settle(&mut state, &[]);
    settle(&mut state, &[]);
    let placed = owners(&state);
    assert_eq!(placed["c"], None);
    assert_ne!(placed["a"], placed["b"]);
    let why = "n1, n2: not enough memory: 1.7 GiB free, 2.2 GiB required";
    assert_eq!(told(&state, Code::RoleHomeless), [why]);
    assert_eq!(state.obstacles("c"), why);
    let refused = refusal(&mut state, &move_to("a", None));
    assert!(
        refused.contains("n2: not enough memory: 1.7 GiB free"),
        "{refused}"
    );
    let refused = refusal(&mut state, &move_to("a", Some(B)));
    assert!(
        refused.contains("cannot move to n2: not enough memory: 1.7 GiB"),
        "{refused}"
    );
    // More memory is told by the node.
    state.nodes.get_mut(&B).unwrap().capacity = Some(capacity(8192));
    settle(&mut state, &[]);
    assert_eq!(owners(&state)["c"], Some(B));
}

/// The one that is on its way counts where it is and where it will be.
#[test]
fn memory_is_promised_once() {
    let mut state = nodes(&[4096, 4096]);
    add_machine(&mut state, "a", 3000);
    settle(&mut state, &[]);
    assert_eq!(owners(&state)["a"], Some(A));
    state.apply(1, &move_to("a", None)).unwrap();
    let commands = plan(&state, &seen(&state, &[]));
    assert!(
        matches!(&commands[..], [Command::Depart { to: B, .. }]),
        "{commands:?}"
    );
    state.apply(1, &commands[0]).unwrap();
    add_machine(&mut state, "b", 3000);
    let commands = plan(&state, &seen(&state, &[]));
    assert!(
        matches!(&commands[..], [Command::Homeless { .. }]),
        "{commands:?}"
    );
}

#[test]
fn the_machines_of_a_dead_node_come_back_by_priority() {
    let mut state = nodes(&[16384, 4096, 4096]);
    for (name, priority) in [
        ("a", Priority::Low),
        ("b", Priority::Medium),
        ("c", Priority::High),
    ] {
        let mut role = machine(&mut state, name, 2048);
        role.priority = priority;
        role.preferred = vec![A];
        add(&mut state, name, role);
    }
    settle(&mut state, &[]);
    assert!(owners(&state).values().all(|owner| *owner == Some(A)));
    settle(&mut state, &[1]);
    let placed = owners(&state);
    assert_eq!(
        (placed["c"], placed["b"], placed["a"]),
        (Some(B), Some(C), None)
    );
    let why = "n2, n3: not enough memory: 1.7 GiB free, 2.2 GiB required; n1: the node is down";
    assert_eq!(told(&state, Code::RoleHomeless), [why]);
}

#[test]
fn a_machine_goes_to_a_node_that_can_run_it() {
    type Break = (fn(&mut State), &'static str);
    let breaks: [Break; 6] = [
        (
            |state| {
                state
                    .nodes
                    .get_mut(&A)
                    .unwrap()
                    .capacity
                    .as_mut()
                    .unwrap()
                    .qemu = None
            },
            "QEMU is not installed (run `apt-get install qemu-system-x86`)",
        ),
        (
            |state| qemu(state, A).kinds.clear(),
            "QEMU 7.2.22 does not support machine type pc-q35-7.2",
        ),
        (
            |state| qemu(state, A).models.clear(),
            "the CPU does not support CPU model qemu64",
        ),
        (
            |state| {
                let capacity = state.nodes.get_mut(&A).unwrap().capacity.as_mut();
                capacity.unwrap().bridges.clear();
            },
            "bridge br0 does not exist",
        ),
        (
            |state| state.nodes.get_mut(&A).unwrap().capacity = Some(capacity(100)),
            "not enough memory: 100 MiB free, 320 MiB required",
        ),
        (
            |state| state.nodes.get_mut(&A).unwrap().capacity = None,
            "the node has not reported its VM capacity yet",
        ),
    ];
    for (break_it, why) in breaks {
        let mut state = nodes(&[4096, 4096]);
        break_it(&mut state);
        let mut role = machine(&mut state, "a", 64);
        role.preferred = vec![A];
        add(&mut state, "a", role);
        settle(&mut state, &[]);
        assert_eq!(owners(&state)["a"], Some(B), "{why}");
        assert_eq!(state.obstacles("a"), format!("n1: {why}"));
        settle(&mut state, &[2]);
        assert_eq!(owners(&state)["a"], None, "{why}");
        // Who has just come will tell soon.
        let is_told = state.nodes[&A].capacity.is_some();
        assert_eq!(told(&state, Code::RoleHomeless).len(), usize::from(is_told));
    }
}

/// What a role's machine is to have.
fn inside(role: &mut Role) -> &mut Machine {
    match &mut role.resources.get_mut("machine").unwrap().kind {
        Kind::Machine { machine } => machine,
        other => panic!("{other:?}"),
    }
}

#[test]
fn what_a_machine_asks_for_counts_wherever_it_could_go() {
    type Ask = (fn(&mut Machine), fn(&mut Capacity), &'static str);
    let asks: [Ask; 3] = [
        (
            |machine| {
                machine.features =
                    [("sse4_1".to_owned(), true), ("avx512f".to_owned(), false)].into();
            },
            |capacity| {
                let qemu = capacity.qemu.as_mut().unwrap();
                qemu.lacks.insert("sse4.1".to_owned());
            },
            "the CPU lacks features that the VM requires: sse4_1",
        ),
        (
            |machine| machine.firmware = Firmware::Uefi,
            |capacity| capacity.without_uefi = true,
            "UEFI firmware is not installed (run `apt-get install ovmf`)",
        ),
        (
            |machine| machine.drives[0].reservations = true,
            |capacity| capacity.qemu.as_mut().unwrap().without_logins = true,
            "QEMU lacks the iSCSI driver that guest reservations require (run `apt-get install qemu-block-extra`)",
        ),
    ];
    for (ask, lack, why) in asks {
        let mut state = nodes(&[4096, 4096]);
        let mut role = machine(&mut state, "a", 64);
        role.preferred = vec![A];
        add(&mut state, "a", role);
        ask(inside(&mut state.roles.get_mut("a").unwrap().role));
        lack(state.nodes.get_mut(&A).unwrap().capacity.as_mut().unwrap());
        settle(&mut state, &[]);
        assert_eq!(owners(&state)["a"], Some(B), "{why}");
        assert_eq!(state.obstacles("a"), format!("n1: {why}"));
        let unable = state.unable("a");
        let unable: Vec<_> = unable
            .iter()
            .map(|(node, why)| (*node, why.to_string()))
            .collect();
        assert_eq!(unable, [("n1", why.to_owned())]);
        // It is no place for it after a loss either.
        let short = "if n2 fails, no node can run a";
        assert_eq!(state.shortage().as_deref(), Some(short));
        let refused = refusal(&mut state, &move_to("a", Some(A)));
        assert!(refused.contains(why), "{refused}");
    }
}

#[test]
fn a_machine_stays_in_its_networks() {
    let mut state = nodes(&[4096, 4096]);
    add_machine(&mut state, "a", 64);
    settle(&mut state, &[]);
    assert_eq!(owners(&state)["a"], Some(A));
    let lead = |state: &mut State, node: NodeId, bridge: &str, subnet: &str| {
        let capacity = state.nodes.get_mut(&node).unwrap().capacity.as_mut();
        let subnet: ipnet::IpNet = subnet.parse().unwrap();
        let subnets = &mut capacity.unwrap().subnets;
        subnets.insert(bridge.to_owned(), [subnet].into());
    };
    lead(&mut state, A, "br0", "10.5.1.0/24");
    assert_eq!(state.places("a"), [("n2", None)], "nothing is known of n2");
    lead(&mut state, B, "br0", "10.5.2.0/24");
    assert_eq!(state.places("a"), [("n2", None)], "both may be on one wire");
    let mut listens = state.clone();
    let node = listens.nodes.get_mut(&B).unwrap();
    node.addresses.push(([10, 5, 1, 2], 7260).into());
    lead(&mut state, B, "br1", "10.5.1.0/24");
    let why = "bridge br0 is in network 10.5.2.0/24 instead of 10.5.1.0/24";
    for mut state in [state, listens] {
        let refused = refusal(&mut state, &move_to("a", Some(B)));
        assert!(refused.contains(why), "{refused}");
        assert!(state.shortage().is_some());
        // Nobody would reach it there after the loss of its node either.
        settle(&mut state, &[1]);
        assert_eq!(owners(&state)["a"], None);
        let told = told(&state, Code::RoleHomeless);
        assert!(told.iter().any(|detail| detail.contains(why)), "{told:?}");
        // Another length of its prefix makes no other network.
        lead(&mut state, B, "br0", "10.5.0.0/16");
        settle(&mut state, &[1]);
        assert_eq!(owners(&state)["a"], Some(B));
    }
}

/// What is offered is what a move takes.
#[test]
fn places_are_those_that_a_move_takes() {
    let mut state = nodes(&[4096, 4096, 4096, 4096, 100]);
    let mut role = machine(&mut state, "a", 64);
    role.preferred = vec![A];
    add(&mut state, "a", role);
    settle(&mut state, &[]);
    for (id, wish, life) in [
        (2, NodeWish::Paused, Life::Up),
        (3, NodeWish::Drained, Life::Up),
        (4, NodeWish::Active, Life::Down),
    ] {
        let node = state.nodes.get_mut(&NodeId(id)).unwrap();
        (node.wish, node.life) = (wish, life);
    }
    let places = state.places("a");
    let open: Vec<&str> = places
        .iter()
        .filter(|(_, why)| why.is_none())
        .map(|(node, _)| *node)
        .collect();
    assert_eq!((places.len(), open), (4, vec!["n2"]));
    for (number, (node, why)) in (2..).zip(places) {
        let moved = state.clone().apply(1, &move_to("a", Some(NodeId(number))));
        assert_eq!(moved.is_ok(), why.is_none(), "{node}: {why:?}");
    }
}

#[test]
fn a_guest_that_runs_moves_only_where_it_goes_on() {
    let subnet = "10.9.0.0/24".parse().unwrap();
    let role = NetworkRole::Migration;
    let mut state = nodes(&[4096, 4096]);
    add_machine(&mut state, "a", 64);
    settle(&mut state, &[]);
    let good = state.clone();
    let refused = |change: &dyn Fn(&mut State)| {
        let mut state = good.clone();
        change(&mut state);
        refusal(&mut state, &move_to("a", Some(B)))
    };
    let maker = |state: &mut State| {
        let capacity = state.nodes.get_mut(&B).unwrap().capacity.as_mut();
        "GenuineIntel".clone_into(&mut capacity.unwrap().maker);
    };
    assert!(refused(&maker).contains("GenuineIntel"));
    assert!(refused(&|state| qemu(state, B).accelerated = false).contains("KVM"));
    let network = |state: &mut State| state.networks.push(Network { subnet, role });
    assert!(refused(&network).contains("no migration network"));
    // What QEMU does by itself it does on any processor; and a network that both are in will do.
    maker(&mut state);
    for node in [A, B] {
        qemu(&mut state, node).accelerated = false;
    }
    network(&mut state);
    for (last, node) in (1_u8..).zip(state.nodes.values_mut()) {
        node.addresses.push(([10, 9, 0, last], 7260).into());
    }
    state.apply(1, &move_to("a", Some(B))).unwrap();
}

#[test]
fn too_little_room_for_a_loss_is_told_once() {
    let mut state = nodes(&[8192, 8192]);
    for name in ["a", "b"] {
        add_machine(&mut state, name, 2048);
    }
    settle(&mut state, &[]);
    let tell = |state: &mut State| {
        if let Some(note) = state.news_of_room() {
            state.apply(1, &Command::Note { note }).unwrap();
        }
    };
    tell(&mut state);
    assert_eq!(told(&state, Code::RoomShort), [""; 0]);
    // Somebody has taken memory out of a node.
    state.nodes.get_mut(&B).unwrap().capacity = Some(capacity(4096));
    for _ in 0..3 {
        tell(&mut state);
    }
    let why = "if n1 fails, no node can run a";
    assert_eq!(told(&state, Code::RoomShort), [why]);
    // While one node is away nothing else is told.
    state.nodes.get_mut(&B).unwrap().life = crate::model::Life::Down;
    assert_eq!(state.news_of_room(), None);
    state.nodes.get_mut(&B).unwrap().life = crate::model::Life::Up;
    state.nodes.get_mut(&B).unwrap().capacity = Some(capacity(8192));
    tell(&mut state);
    tell(&mut state);
    assert_eq!(told(&state, Code::RoomBack).len(), 1);
}

#[test]
fn what_a_definition_leaves_to_the_cluster() {
    let mut state = nodes(&[4096, 4096]);
    qemu(&mut state, A).kinds.insert("pc-q35-10.0".to_owned());
    let mut role = machine(&mut state, "a", 64);
    let leave = |role: &mut Role| {
        let Kind::Machine { machine } = &mut role.resources.get_mut("machine").unwrap().kind else {
            panic!("no machine");
        };
        BASELINE.clone_into(&mut machine.kind);
        BASELINE.clone_into(&mut machine.model);
    };
    leave(&mut role);
    let has = |role: &Role| {
        let machine = role.machine().unwrap();
        format!("{} {}", machine.kind, machine.model)
    };
    let mut tied = role.clone();
    tied.possible = [A].into();
    state.settle("a", &mut tied).unwrap();
    assert_eq!(has(&tied), "pc-q35-10.0 EPYC-v1");
    qemu(&mut state, B).models.remove("EPYC-v1");
    state.settle("a", &mut role).unwrap();
    assert_eq!(has(&role), "pc-q35-7.2 qemu64");
    add(&mut state, "a", role.clone());
    // Its guest knows it by now.
    qemu(&mut state, B).models.insert("EPYC-v1".to_owned(), 90);
    leave(&mut role);
    state.settle("a", &mut role).unwrap();
    assert_eq!(has(&role), "pc-q35-7.2 qemu64");
    leave(&mut role);
    qemu(&mut state, B).models.clear();
    let refused = state.settle("another", &mut role).unwrap_err().to_string();
    assert!(refused.contains("no CPU model in common"), "{refused}");
}

#[test]
fn a_baseline_has_the_mitigations_that_all_nodes_have() {
    let mut state = nodes(&[4096, 4096]);
    for node in [A, B] {
        qemu(&mut state, node).accelerated = true;
    }
    qemu(&mut state, B).lacks.insert("spec-ctrl".to_owned());
    let mut role = machine(&mut state, "a", 64);
    if let Kind::Machine { machine } = &mut role.resources.get_mut("machine").unwrap().kind {
        BASELINE.clone_into(&mut machine.model);
    }
    state.settle("a", &mut role).unwrap();
    let features = &role.machine().unwrap().features;
    let has = ["md-clear", "ssbd", "spec-ctrl"].map(|name| features.get(name) == Some(&true));
    assert_eq!(has, [true, true, false]);
}

/// Members of the first release could not read any of this.
#[test]
fn machines_need_all_members() {
    let mut state = nodes(&[4096, 4096]);
    state.settings.feature_level = 1;
    state.nodes.get_mut(&B).unwrap().feature_level = 1;
    let role = Box::new(machine(&mut state, "a", 64));
    let hello = |capacity: Option<Capacity>| Command::Hello {
        node: B,
        hello: Hello {
            addresses: Vec::new(),
            initiator: String::new(),
            version: "0.2.0".to_owned(),
            feature_level: 2,
            pace: Sensitivity::Fast,
            networks: Vec::new(),
            capacity,
        },
    };
    let name = "a".to_owned();
    let add = Command::AddRole { name, role };
    for command in [&add, &hello(Some(capacity(1))), &Command::Upgrade] {
        let refused = refusal(&mut state, command);
        assert!(refused.contains("upgrade"), "{refused}");
    }
    state.apply(1, &hello(None)).unwrap();
    // Neither can a witness of that release come or stay behind.
    let mut witness = helper("san1");
    witness.voter = Some(consensus_types::VoterId(77));
    witness.feature_level = 1;
    let set = |helper: &crate::model::Helper| Command::SetHelper {
        helper: helper.clone(),
    };
    state.apply(1, &set(&witness)).unwrap();
    refusal(&mut state, &Command::Upgrade);
    witness.feature_level = 2;
    state.apply(1, &set(&witness)).unwrap();
    state.apply(1, &Command::Upgrade).unwrap();
    state.apply(1, &add).unwrap();
    state.apply(1, &hello(Some(capacity(1)))).unwrap();
    witness.feature_level = 1;
    refusal(&mut state, &set(&witness));
}

fn web(last: u8, after: &[&str]) -> Role {
    Role {
        resources: [("ip".to_owned(), address(last))].into(),
        after: after.iter().map(|name| (*name).to_owned()).collect(),
        ..Role::default()
    }
}

/// Who is placed next, `now` milliseconds after the beginning.
fn placed(state: &mut State, now: u64) -> Vec<String> {
    let mut seen = seen(state, &[]);
    seen.now += now;
    let commands = plan(state, &seen);
    let names = commands.iter().filter_map(|command| match command {
        Command::Place { name, .. } => Some(name.clone()),
        _ => None,
    });
    let names = names.collect();
    state.apply(seen.now, &Command::Each { commands }).unwrap();
    names
}

/// An agent says how a role stands.
fn report(state: &mut State, name: &str, reached: Reached, now: u64) {
    let at = state.roles[name].at.clone().unwrap();
    let report = Report {
        role: name.to_owned(),
        epoch: at.epoch,
        resource: "ip".to_owned(),
        reached,
    };
    let (node, reports) = (at.node, vec![report]);
    let now = 1_000_000 + now;
    state
        .apply(now, &Command::Report { node, reports })
        .unwrap();
}

#[test]
fn roles_start_in_their_order() {
    let mut state = nodes(&[4096]);
    add(&mut state, "db", web(1, &[]));
    let mut app = web(2, &["db"]);
    app.delay = Some(30);
    app.priority = Priority::High;
    add(&mut state, "app", app.clone());
    assert_eq!(placed(&mut state, 0), ["db"]);
    assert_eq!(placed(&mut state, 1000), [""; 0]);
    report(&mut state, "db", Reached::Running, 2000);
    assert_eq!(placed(&mut state, 31_999), [""; 0]);
    assert_eq!(state.awaited(&app, 1_031_999), Some("db"));
    assert_eq!(placed(&mut state, 32_000), ["app"]);
    // One that fails keeps nobody waiting, and neither does one that is gone.
    add(&mut state, "late", web(3, &["app", "db"]));
    report(&mut state, "app", Reached::Starting, 33_000);
    assert_eq!(placed(&mut state, 33_000), [""; 0]);
    let why = "no".to_owned();
    report(
        &mut state,
        "app",
        Reached::Failed { event: 303, why },
        34_000,
    );
    assert_eq!(placed(&mut state, 34_000), ["late"]);
}

#[test]
fn no_role_waits_for_itself() {
    let mut state = nodes(&[4096]);
    add(&mut state, "a", web(1, &[]));
    add(&mut state, "b", web(2, &["a"]));
    let set = |role: Role| {
        let (name, role) = ("a".to_owned(), Box::new(role));
        Command::SetRole { name, role }
    };
    assert!(refusal(&mut state, &set(web(1, &["b"]))).contains("itself"));
    let unknown = state.apply(1, &set(web(1, &["c"])));
    assert!(matches!(unknown, Err(Refusal::Unknown { .. })));
    let mut delayed = web(1, &[]);
    delayed.delay = Some(5);
    assert!(refusal(&mut state, &set(delayed)).contains("delay"));
    let name = "a".to_owned();
    state.apply(1, &Command::RemoveRole { name }).unwrap();
    assert!(state.roles["b"].role.after.is_empty());
}
