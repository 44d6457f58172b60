//! How the replicated storage affects evictions, shutdowns and placement.

use crate::command::Command;
use crate::model::{Life, NodeId, NodeWish};
use crate::site::{Service, ServiceRole, SiteCommand};
use crate::state::State;
use crate::storage::{Disk, Flag, Host, Layout, Stage, StorageCommand};
use crate::testing;

/// The role `files` has its disk on the storage.
fn replicated(servers: u16) -> State {
    let mut state = testing::cluster(servers);
    let role = testing::service(&mut state, "files", 9);
    testing::add(&mut state, "files", role);
    let mut layout = Layout {
        revision: 1,
        stage: Stage::Active,
        disk_memory: 5120,
        ..Layout::default()
    };
    for (id, node) in &mut state.nodes {
        let (name, san, address) = (
            node.name.clone(),
            format!("{}-san", node.name),
            node.addresses[0].ip(),
        );
        node.life = Life::Up;
        state.helpers.insert(
            san.clone(),
            crate::model::Helper {
                voter: None,
                ..testing::helper(&san)
            },
        );
        state.site.get_or_insert_default().services.insert(
            san.clone(),
            Service {
                host: name.clone(),
                role: ServiceRole::San,
            },
        );
        state.disks.get_mut("files").unwrap().gateways.push(san);
        let disks = vec![Disk {
            number: id.0.into(),
            stage: Stage::Active,
            ..Disk::default()
        }];
        layout.hosts.push(Host {
            id: id.0.into(),
            name,
            address,
            storage_address: address,
            monitor: Some(Stage::Active),
            gateway: true,
            lost: false,
            key_generation: 0,
            disks,
        });
    }
    let create = StorageCommand::Set(0, Box::new(layout), String::new()).into();
    state.apply(0, &create).unwrap();
    assert!(state.apply(0, &create).is_err());
    state
}

fn set(state: &mut State, name: &str, flag: Flag, value: bool) {
    state
        .apply(
            1,
            &StorageCommand::Flag(name.to_owned(), flag, value).into(),
        )
        .unwrap();
}

#[test]
fn the_only_current_server_cannot_be_removed() {
    for removal in [
        Command::RemoveNode { node: NodeId(2) },
        SiteCommand::Remove("n2-san".to_owned()).into(),
    ] {
        let mut state = replicated(2);
        assert!(
            state
                .apply(1, &removal)
                .unwrap_err()
                .to_string()
                .contains("storage disk remove n2")
        );
        state.nodes.get_mut(&NodeId(2)).unwrap().life = Life::Down;
        set(&mut state, "n1", Flag::Behind, true);
        let before = state.clone();
        assert!(
            state
                .apply(1, &removal)
                .unwrap_err()
                .to_string()
                .contains("only current copy")
        );
        assert_eq!(state, before);
        set(&mut state, "n1", Flag::Behind, false);
        state.apply(1, &removal).unwrap();
        assert_eq!(state.disks["files"].sans(), ["n1-san"]);
        assert_eq!(
            state.storage.unwrap().layout.hosts[1].disks[0].stage,
            Stage::Leaving
        );
    }
}

#[test]
fn roles_stop_before_a_server_that_the_storage_needs() {
    for (servers, is_behind, stopping, must_stop) in [
        (2, false, 1, false),
        (2, true, 1, true),
        (3, false, 1, false),
        (3, true, 1, true),
        (3, false, 2, true),
    ] {
        let mut state = replicated(servers);
        set(&mut state, "n2", Flag::Behind, is_behind);
        for id in 1..=stopping {
            state
                .apply(1, &state.announce_san_shutdown(NodeId(id)).unwrap())
                .unwrap();
        }
        assert_eq!(
            state.must_stop("files"),
            must_stop,
            "{servers} {is_behind} {stopping}"
        );
    }
}

#[test]
fn roles_stop_before_a_server_whose_monitor_is_needed() {
    let mut state = replicated(2);
    set(&mut state, "n1", Flag::Needed, true);
    let drain = Command::WishNode {
        node: NodeId(1),
        wish: NodeWish::Drained,
    };
    state
        .apply(
            1,
            &Command::each([state.announce_san_shutdown(NodeId(1)).unwrap(), drain]),
        )
        .unwrap();
    assert!(state.must_stop("files") && state.forget_san_shutdowns().is_none());
    set(&mut state, "n1", Flag::Needed, false);
    state
        .apply(1, &state.forget_san_shutdowns().unwrap())
        .unwrap();
    assert!(!state.must_stop("files"));
}

#[test]
fn each_drain_needs_its_own_release() {
    let mut state = replicated(2);
    for wish in [NodeWish::Drained, NodeWish::Active, NodeWish::Drained] {
        state
            .apply(
                1,
                &Command::WishNode {
                    node: NodeId(1),
                    wish,
                },
            )
            .unwrap();
        assert!(!state.storage.as_ref().unwrap().of("n1").released);
        set(&mut state, "n1", Flag::Released, true);
    }
    assert!(state.storage.unwrap().of("n1").released);
}

#[test]
fn vms_cannot_use_the_memory_of_ceph() {
    let mut state = replicated(2);
    state.nodes.get_mut(&NodeId(1)).unwrap().capacity = Some(testing::capacity(10 << 10));
    let vm = testing::machine(&mut state, "vm", 64);
    assert_eq!(
        state.room(&crate::room::Taken::of(&state), &vm, NodeId(1)),
        2 << 10
    );
}
