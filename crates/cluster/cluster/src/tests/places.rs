//! Where the planner puts roles.

use crate::command::Command;
use crate::events::Code;
use crate::model::{Failback, Life, NodeId, NodeWish, Priority, Reached, Role, Wait};
use crate::planner::{Contact, Seen, plan};
use crate::state::State;
use crate::testing::{add, address, cluster, owners};

pub(super) fn seen(state: &State, down: &[u16]) -> Seen {
    let contact = |id: &NodeId| Contact {
        alive: Some(!down.contains(&id.0)),
        boot: "x".to_owned(),
        holds: Wait {
            addresses: 1500,
            others: 5500,
        },
    };
    Seen {
        now: 1_000_000,
        nodes: state.nodes.keys().map(|id| (*id, contact(id))).collect(),
    }
}

fn carry_out(state: &mut State, seen: &Seen) -> usize {
    let commands = plan(state, seen);
    let count = commands.len();
    if count > 0 {
        state.apply(seen.now, &Command::Each { commands }).unwrap();
    }
    count
}

/// As if agents did at once what they are told.
pub(super) fn settle(state: &mut State, down: &[u16]) {
    for _ in 0..50 {
        let seen = seen(state, down);
        if carry_out(state, &seen) == 0 {
            return;
        }
        let names: Vec<String> = state.roles.keys().cloned().collect();
        for node in state
            .nodes
            .keys()
            .copied()
            .filter(|id| !down.contains(&id.0))
            .collect::<Vec<_>>()
        {
            let (turn, roles) = (state.nodes[&node].turn, names.clone());
            state
                .apply(seen.now, &Command::Clean { node, turn, roles })
                .unwrap();
        }
        for name in names {
            let standing = state.roles.get_mut(&name).unwrap();
            let resources: Vec<String> = standing.role.resources.keys().cloned().collect();
            let Some(placement) = &mut standing.at else {
                continue;
            };
            let epoch = placement.epoch;
            for resource in resources {
                placement
                    .reached
                    .entry(resource)
                    .or_insert(Reached::Running);
            }
            if placement.order == crate::model::Order::Stop {
                state
                    .apply(seen.now, &Command::Ended { name, epoch })
                    .unwrap();
            }
        }
    }
    panic!("the planner finds no rest");
}

fn web(last: u8) -> Role {
    Role {
        resources: [("ip".to_owned(), address(last))].into(),
        ..Role::default()
    }
}

#[test]
fn roles_are_spread_and_come_back_elsewhere() {
    let mut state = cluster(3);
    for last in 1..=6 {
        add(&mut state, &format!("web{last}"), web(last));
    }
    settle(&mut state, &[]);
    let on = |state: &State, id: u16| {
        owners(state)
            .values()
            .filter(|owner| **owner == Some(NodeId(id)))
            .count()
    };
    assert_eq!((on(&state, 1), on(&state, 2), on(&state, 3)), (2, 2, 2));
    let lost = seen(&state, &[2]);
    carry_out(&mut state, &lost);
    assert_eq!(
        (on(&state, 1), on(&state, 2), on(&state, 3)),
        (3, 0, 3),
        "one commit"
    );
    let waits = state
        .roles
        .values()
        .filter(|one| one.at.as_ref().unwrap().wait.addresses > 0);
    assert_eq!(waits.count(), 2);
}

#[test]
fn what_may_still_run_is_waited_for() {
    let mut state = cluster(2);
    let mut only = web(1);
    only.possible.insert(NodeId(1));
    add(&mut state, "web", only);
    settle(&mut state, &[]);
    settle(&mut state, &[1]);
    assert_eq!(owners(&state)["web"], None);
    let back = seen(&state, &[]);
    carry_out(&mut state, &back);
    assert_eq!(
        owners(&state)["web"],
        None,
        "it has not said yet that nothing is left"
    );
    let clean = Command::Clean {
        node: NodeId(1),
        turn: state.nodes[&NodeId(1)].turn,
        roles: vec!["web".to_owned()],
    };
    state.apply(0, &clean).unwrap();
    settle(&mut state, &[]);
    assert_eq!(owners(&state)["web"], Some(NodeId(1)));
}

#[test]
fn preferences_hold() {
    let mut state = cluster(3);
    let mut role = web(1);
    role.preferred = vec![NodeId(3), NodeId(2)];
    role.failback = Failback::AtOnce;
    add(&mut state, "web", role);
    for (last, name) in [(2, "one"), (3, "two")] {
        let mut apart = web(last);
        apart.apart.insert("db".to_owned());
        add(&mut state, name, apart);
    }
    settle(&mut state, &[]);
    assert_eq!(owners(&state)["web"], Some(NodeId(3)));
    assert_ne!(owners(&state)["one"], owners(&state)["two"]);
    settle(&mut state, &[3]);
    assert_eq!(owners(&state)["web"], Some(NodeId(2)));
    settle(&mut state, &[]);
    assert_eq!(owners(&state)["web"], Some(NodeId(3)));
    let wish = NodeWish::Drained;
    state
        .apply(
            0,
            &Command::WishNode {
                node: NodeId(3),
                wish,
            },
        )
        .unwrap();
    settle(&mut state, &[]);
    assert!(
        !owners(&state)
            .values()
            .any(|owner| *owner == Some(NodeId(3)))
    );
}

#[test]
fn a_role_goes_where_it_is_sent() {
    let mut state = cluster(3);
    add(&mut state, "web", web(1));
    settle(&mut state, &[]);
    let wish = NodeWish::Paused;
    state
        .apply(
            0,
            &Command::WishNode {
                node: NodeId(2),
                wish,
            },
        )
        .unwrap();
    let sent = Command::Move {
        name: "web".to_owned(),
        to: Some(NodeId(2)),
        post_copy: false,
    };
    state.apply(0, &sent).unwrap();
    settle(&mut state, &[]);
    assert_eq!(
        owners(&state)["web"],
        Some(NodeId(2)),
        "also where it is paused"
    );
}

#[test]
fn a_role_that_fails_everywhere_is_given_up() {
    let mut state = cluster(3);
    add(&mut state, "web", web(1));
    let mut owners_had = Vec::new();
    for _ in 0..10 {
        let seen = seen(&state, &[]);
        carry_out(&mut state, &seen);
        let standing = state.roles.get_mut("web").unwrap();
        let Some(placement) = &mut standing.at else {
            break;
        };
        if placement.order == crate::model::Order::Run {
            owners_had.push(placement.node);
            let why = "it is broken".to_owned();
            placement
                .reached
                .insert("ip".to_owned(), Reached::Failed { event: 303, why });
        } else {
            let (name, epoch) = ("web".to_owned(), placement.epoch);
            state
                .apply(seen.now, &Command::Ended { name, epoch })
                .unwrap();
        }
    }
    assert_eq!(owners_had.len(), 3, "once, and twice more");
    assert!(owners_had.windows(2).all(|pair| pair[0] != pair[1]));
    assert!(state.roles["web"].given_up.is_some());
}

/// Somebody else's reservation, or a SAN that is down, is the same everywhere: the role is tried for as long as it
/// takes, and not as fast as it fails.
#[test]
fn a_role_without_its_disk_is_tried_with_pauses() {
    let mut state = cluster(2);
    add(&mut state, "web", web(1));
    let disk = "data".to_owned();
    let resources = &mut state.roles.get_mut("web").unwrap().role.resources;
    resources.get_mut("ip").unwrap().kind = crate::model::Kind::Disk { disk };
    let mut tries = Vec::new();
    for tick in 0..1200 {
        let mut seen = seen(&state, &[]);
        seen.now = 1_000_000 + tick * 100;
        carry_out(&mut state, &seen);
        let Some(placement) = &mut state.roles.get_mut("web").unwrap().at else {
            continue;
        };
        tries.push(seen.now);
        placement.order = crate::model::Order::Stop;
        let why = "it is somebody else's".to_owned();
        placement
            .reached
            .insert("ip".to_owned(), Reached::Failed { event: 303, why });
        let (name, epoch) = ("web".to_owned(), placement.epoch);
        let ended = Command::Ended { name, epoch };
        state.apply(seen.now, &ended).unwrap();
    }
    let pauses: Vec<_> = tries.windows(2).map(|pair| pair[1] - pair[0]).collect();
    assert_eq!(pauses[..6], [100, 100, 1000, 2000, 4000, 8000]);
    assert!(pauses[6..].iter().all(|pause| *pause == 15_000));
    assert_eq!(state.roles["web"].given_up, None);
}

/// A thousand roles on 64 nodes, of which one is lost. Its time is told; only a hang fails.
#[test]
fn a_thousand_roles() {
    let mut state = cluster(64);
    for index in 0..1000_u16 {
        let mut role = web(0);
        let address = std::net::Ipv4Addr::from(0x0a01_0000 + u32::from(index) + 1);
        role.resources.get_mut("ip").unwrap().kind = crate::model::Kind::Address {
            address: address.into(),
            prefix: 16,
        };
        role.priority = [Priority::Low, Priority::High][usize::from(index % 2)];
        state.roles.insert(
            format!("r{index}"),
            crate::Standing {
                role,
                ..crate::Standing::default()
            },
        );
    }
    settle(&mut state, &[]);
    let lost = seen(&state, &[7]);
    // CPU time does not depend on the load of the machine.
    let cpu_time = || rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    let start = cpu_time();
    let commands = plan(&state, &lost);
    let took = std::time::Duration::try_from(cpu_time() - start).unwrap();
    println!(
        "1000 roles, 64 nodes, one lost: {} commands in {took:?}",
        commands.len()
    );
    assert!(commands.len() > 10 && took.as_secs() < 10);
}

#[test]
fn a_role_that_nobody_can_have_is_told_once() {
    let mut state = cluster(2);
    settle(&mut state, &[]);
    let web = Role {
        resources: [("ip".to_owned(), address(9))].into(),
        possible: [NodeId(1)].into(),
        ..Role::default()
    };
    add(&mut state, "web", web);
    let told = |state: &State, code: Code| {
        let events = state.events.iter();
        events.filter(|event| event.number == code.number()).count()
    };
    settle(&mut state, &[]);
    let drain = |wish| Command::WishNode {
        node: NodeId(1),
        wish,
    };
    for round in 1..=2 {
        state.apply(1, &drain(NodeWish::Drained)).unwrap();
        settle(&mut state, &[]);
        assert_eq!(told(&state, Code::DrainWaits), round);
        state.apply(1, &drain(NodeWish::Active)).unwrap();
        settle(&mut state, &[]);
    }
    settle(&mut state, &[1]);
    settle(&mut state, &[1]);
    assert_eq!(told(&state, Code::RoleHomeless), 1);
    settle(&mut state, &[]);
    assert_eq!(owners(&state)["web"], Some(NodeId(1)));
}

#[test]
fn a_node_in_quarantine_gets_what_no_other_can_have() {
    let mut state = cluster(2);
    settle(&mut state, &[]);
    let second = state.nodes.get_mut(&NodeId(2)).unwrap();
    second.life = Life::Quarantined { until: u64::MAX };
    let web = Role {
        resources: [("ip".to_owned(), address(9))].into(),
        ..Role::default()
    };
    add(&mut state, "web", web);
    settle(&mut state, &[]);
    assert_eq!(owners(&state)["web"], Some(NodeId(1)));
    settle(&mut state, &[1]);
    assert_eq!(owners(&state)["web"], Some(NodeId(2)));
}
