//! Roles follow the client network's link.

use crate::command::Command;
use crate::events::Code;
use crate::model::{Failback, NodeId};
use crate::planner::plan;
use crate::state::State;
use crate::testing::{self, add, cluster, owners};
use crate::tests::places::{seen, settle};
use crate::uplinks::{LinkFaults, Uplink};

fn subnet() -> Uplink {
    Uplink::Subnet("10.0.0.0/24".parse().unwrap())
}

fn report(state: &mut State, node: u16, unstable: &[Uplink], down: &[Uplink]) {
    let faults = LinkFaults {
        unstable: unstable.iter().cloned().collect(),
        down: down.iter().cloned().collect(),
    };
    let node = NodeId(node);
    state.apply(0, &Command::Links { node, faults }).unwrap();
}

/// Two nodes, and a role on the first that always goes back there.
fn site() -> State {
    let mut state = cluster(2);
    let mut role = testing::service(&mut state, "web", 50);
    (role.preferred, role.failback) = (vec![NodeId(1)], Failback::AtOnce);
    add(&mut state, "web", role);
    assert_eq!(owner(&mut state), 1);
    state
}

fn owner(state: &mut State) -> u16 {
    settle(state, &[]);
    owners(state)["web"].unwrap().0
}

#[test]
fn a_role_leaves_a_node_without_link_and_returns_when_the_link_is_stable() {
    let mut state = site();
    report(&mut state, 1, &[subnet()], &[]);
    assert_eq!(owner(&mut state), 1);
    report(&mut state, 1, &[subnet()], &[subnet()]);
    assert_eq!(
        state.events.back().unwrap().number,
        Code::UplinkDown.number()
    );
    assert_eq!(owner(&mut state), 2);
    let back = Command::Move {
        name: "web".to_owned(),
        to: Some(NodeId(1)),
        post_copy: false,
    };
    let refusal = state.apply(0, &back).unwrap_err().to_string();
    assert!(
        refusal.contains("no link on network 10.0.0.0/24"),
        "{refusal}"
    );
    report(&mut state, 1, &[subnet()], &[]);
    assert_eq!(owner(&mut state), 2);
    report(&mut state, 1, &[], &[]);
    assert_eq!(owner(&mut state), 1);
}

#[test]
fn nothing_moves_while_a_switch_restarts() {
    let mut state = site();
    let (epoch, fault) = (state.epoch, [subnet()]);
    for (node, unstable, down) in [
        (1, true, false),
        (2, true, false),
        (1, true, true),
        (2, true, true),
        (2, true, false),
        (1, true, false),
        (2, false, false),
        (1, false, false),
    ] {
        report(
            &mut state,
            node,
            &fault[..unstable.into()],
            &fault[..down.into()],
        );
        assert_eq!((owner(&mut state), state.epoch), (1, epoch));
    }
}

#[test]
fn a_virtual_machine_is_migrated_live_when_its_bridge_has_no_link() {
    let mut state = cluster(2);
    let role = testing::machine(&mut state, "web", 1024);
    add(&mut state, "web", role);
    let here = owner(&mut state);
    settle(&mut state, &[]);
    let other = [Uplink::Bridge("br1".to_owned()), subnet()];
    report(&mut state, here, &other, &other);
    assert_eq!(plan(&state, &seen(&state, &[])), []);
    let own = [Uplink::Bridge("br0".to_owned())];
    report(&mut state, here, &own, &own);
    let commands = plan(&state, &seen(&state, &[]));
    assert!(
        matches!(commands[..], [Command::Depart { .. }]),
        "{commands:?}"
    );
}
