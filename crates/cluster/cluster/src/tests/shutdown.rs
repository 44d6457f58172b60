//! The shutdown of a host that is both a node and a SAN.

use super::endings::{keeping, owner};
use super::places::{seen, settle};
use crate::command::Command;
use crate::model::{Helper, NodeId, NodeWish, Order, Wish};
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

/// Clusters whose planner does not handle the shutdown of the second node's SAN.
fn older_clusters() -> [State; 2] {
    let (mut low, mut mixed) = (served_by(&[B]), served_by(&[B]));
    low.settings.feature_level = crate::MOVES;
    mixed.settings.feature_level = crate::SITES - 1;
    mixed.nodes.get_mut(&A).unwrap().feature_level = crate::SITES - 1;
    [low, mixed]
}

/// Applies the stops of the second node. Returns whether there were any.
fn request_stops(state: &mut State) -> bool {
    let stop = state.with_san_shutdown(B).stop_for_san_shutdown(B, false);
    stop.map(|stop| state.apply(1, &stop).unwrap()).is_some()
}

fn finish_stops(state: &mut State) {
    for (name, standing) in state.roles.clone() {
        if let Some(at) = standing.at.filter(|at| at.order == Order::Stop) {
            let epoch = at.epoch;
            state.apply(1, &Command::Ended { name, epoch }).unwrap();
        }
    }
    settle(state, &[]);
}

fn restart(state: &State) -> Option<Command> {
    state.start_after_san_shutdown(&mut state.san_shutdown_marks(B))
}

#[test]
fn in_an_older_cluster_the_host_saves_and_starts_the_vm_itself() {
    assert!(!request_stops(&mut served_by(&[B])));
    for mut state in older_clusters() {
        let unrelated = testing::service(&mut state, "files", 9);
        testing::add(&mut state, "files", unrelated);
        assert!(request_stops(&mut state));
        assert!(state.with_san_shutdown(B).is_stopping());
        set_wish(&mut state, B, NodeWish::Drained);
        settle(&mut state, &[2]);
        assert_eq!((owner(&state), state.roles["mail"].kept), (None, Some(A)));
        assert!(!request_stops(&mut state));
        assert_eq!(restart(&state), None);

        settle(&mut state, &[]);
        let start = restart(&state).unwrap();
        state.apply(2, &start).unwrap();
        settle(&mut state, &[]);
        assert_eq!(owner(&state), Some(A));
        assert_eq!(restart(&state), None);
    }
}

#[test]
fn in_an_older_cluster_an_administrators_stop_outlasts_the_boot() {
    for mut state in older_clusters() {
        request_stops(&mut state);
        finish_stops(&mut state);
        let late = restart(&state).unwrap();
        let (name, wish) = ("mail".to_owned(), Wish::Offline);
        state.apply(2, &Command::WishRole { name, wish }).unwrap();
        assert_eq!(restart(&state), None);
        state.apply(3, &late).unwrap_err();
    }
}

#[test]
fn in_an_older_cluster_a_stop_waits_for_post_copy() {
    for mut state in older_clusters() {
        state.roles.get_mut("mail").unwrap().follows_from = Some(B);
        assert!(!request_stops(&mut state));
        assert!(state.with_san_shutdown(B).is_stopping());
    }
}

#[test]
fn in_an_older_cluster_roles_stop_in_order_and_start_together() {
    for mut state in older_clusters() {
        let mut app = state.roles["mail"].clone();
        app.role.after = ["mail".to_owned()].into();
        state.roles.insert("app".to_owned(), app);
        assert!(request_stops(&mut state));
        assert!(state.roles["mail"].runs());
        assert!(state.with_san_shutdown(B).drain_breaks_stop_order(B));
        finish_stops(&mut state);
        assert!(request_stops(&mut state));
        finish_stops(&mut state);
        state.apply(2, &restart(&state).unwrap()).unwrap();
        assert!(state.roles.values().all(|it| it.role.wish == Wish::Online));
    }
}

#[test]
fn in_an_older_cluster_the_last_node_saves_a_vm_with_a_pending_change() {
    for mut state in older_clusters() {
        let mail = state.roles.get_mut("mail").unwrap();
        mail.next = Some(mail.role.resources.clone());
        set_wish(&mut state, A, NodeWish::Drained);
        assert!(!request_stops(&mut state));
        set_wish(&mut state, B, NodeWish::Drained);
        assert!(request_stops(&mut state));
        finish_stops(&mut state);
        assert_eq!((owner(&state), state.roles["mail"].kept), (None, Some(A)));
    }
}

#[test]
fn an_older_cluster_that_was_stopped_meanwhile_stays_stopped_and_wants_the_vm() {
    let [_, mut state] = older_clusters();
    request_stops(&mut state);
    finish_stops(&mut state);
    state.stopped = true;
    state.apply(2, &restart(&state).unwrap()).unwrap();
    settle(&mut state, &[]);
    assert!(state.stopped && owner(&state).is_none());
    assert_eq!(state.roles["mail"].role.wish, Wish::Online);
}
