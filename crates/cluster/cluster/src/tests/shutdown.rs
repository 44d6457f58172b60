//! The shutdown of a host that is both a node and a SAN.

use super::endings::{keeping, owner};
use super::places::{seen, settle};
use crate::command::Command;
use crate::model::{Helper, NodeId, NodeWish, Wish};
use crate::planner::plan;
use crate::state::State;
use crate::testing;

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);

/// VM `mail` runs on the first node, and these hosts serve its disks.
fn served_by(hosts: &[NodeId]) -> State {
    let (mut state, _) = keeping();
    for id in hosts {
        let name = format!("san{id}");
        let helper = Helper {
            name: name.clone(),
            host: name.clone(),
            certificates: Vec::new(),
            addresses: state.nodes[id].addresses.clone(),
            voter: None,
            feature_level: crate::FEATURE_LEVEL,
        };
        for disk in state.disks.values_mut() {
            disk.gateways.push(name.clone());
        }
        state.helpers.insert(name, helper);
    }
    state
}

fn set_wish(state: &mut State, node: NodeId, wish: NodeWish) {
    state.apply(1, &Command::WishNode { node, wish }).unwrap();
}

fn shut_down(state: &mut State, node: NodeId) {
    let command = state.announce_san_shutdown(node).unwrap();
    state.apply(1, &command).unwrap();
    set_wish(state, node, NodeWish::Drained);
    assert_eq!(state.announce_san_shutdown(node), None);
}

#[test]
fn a_vm_on_any_node_stays_saved_until_its_san_is_back() {
    for (host, other, level) in [(A, B, crate::SITES), (B, A, crate::UNATTENDED)] {
        let mut state = served_by(&[host]);
        state.settings.feature_level = level;
        let unrelated = testing::service(&mut state, "files", 9);
        testing::add(&mut state, "files", unrelated);
        assert_eq!(state.announce_san_shutdown(other), None);
        shut_down(&mut state, host);
        assert!(state.is_stopping());
        settle(&mut state, &[]);
        assert_eq!((owner(&state), state.roles["mail"].kept), (None, Some(A)));
        assert!(state.roles["files"].runs() && !state.is_stopping());
        assert!(!state.clone().for_backup().must_stop("mail"));

        let start = state.announce_san_start(host).unwrap();
        state.apply(2, &start).unwrap();
        settle(&mut state, &[]);
        assert_eq!(owner(&state), Some(other));
    }
}

#[test]
fn only_the_last_gateway_stops_a_vm() {
    let mut state = served_by(&[A, B]);
    shut_down(&mut state, B);
    assert!(!state.must_stop("mail"));
    shut_down(&mut state, A);
    assert!(state.must_stop("mail"));
}

#[test]
fn resuming_the_node_ends_the_wait_and_a_drain_does_not_renew_it() {
    let mut state = served_by(&[B]);
    shut_down(&mut state, B);
    settle(&mut state, &[2]);
    for wish in [NodeWish::Active, NodeWish::Drained] {
        set_wish(&mut state, B, wish);
        settle(&mut state, &[2]);
        assert_eq!(owner(&state), Some(A));
    }
}

#[test]
fn a_gateway_counts_as_gone_only_if_it_failed_before_the_shutdown() {
    let mut state = served_by(&[A, B]);
    let mut later = state.clone();
    settle(&mut state, &[2]);
    shut_down(&mut state, A);
    assert!(state.must_stop("mail"));
    settle(&mut state, &[]);
    assert!(!state.must_stop("mail"));

    shut_down(&mut later, A);
    settle(&mut later, &[2]);
    assert!(!later.must_stop("mail"));
}

#[test]
fn a_loopback_address_does_not_make_a_node_the_sans_host() {
    let mut state = served_by(&[B]);
    let loopback = "127.0.0.1:7260".parse().unwrap();
    state.nodes.get_mut(&A).unwrap().addresses.push(loopback);
    state
        .helpers
        .values_mut()
        .next()
        .unwrap()
        .addresses
        .push(loopback);
    assert_eq!(state.announce_san_shutdown(A), None);
    assert!(state.announce_san_shutdown(B).is_some());
}

#[test]
fn every_save_waits_for_the_end_of_post_copy() {
    for cause in ["san", "cluster", "vm"] {
        let mut state = served_by(&[A]);
        state.roles.get_mut("mail").unwrap().follows_from = Some(B);
        match cause {
            "san" => shut_down(&mut state, A),
            "cluster" => state.stopped = true,
            _ => state.roles.get_mut("mail").unwrap().role.wish = Wish::Offline,
        }
        assert_eq!(plan(&state, &seen(&state, &[])), [], "{cause}");
        // A lost source must not delay the stop forever.
        settle(&mut state, &[2]);
        assert_eq!(owner(&state), None, "{cause}");
    }
}
