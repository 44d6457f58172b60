//! Intents, locks and the deletion of pool disks.

use crate::model::{Disk, NodeId, Wish};
use crate::pool::{Lock, Pool, PoolCommand, Volume};
use crate::{Command, State, testing};

fn applies(state: &mut State, command: impl Into<Command>) -> bool {
    state.apply(0, &command.into()).is_ok()
}

fn begin(id: &str, lock: Lock) -> PoolCommand {
    PoolCommand::Begin {
        id: id.into(),
        what: "test".into(),
        node: NodeId(1),
        lock,
    }
}

fn reserve(id: &str) -> PoolCommand {
    PoolCommand::Reserve(id.into(), [("volume".into(), "main".into())].into())
}

/// A cluster whose open intent `a` has a volume.
fn creating() -> State {
    let mut state = testing::cluster(2);
    assert!(applies(
        &mut state,
        Command::SetHelper {
            helper: testing::helper("san")
        }
    ));
    let pool = Pool {
        remote: "main".into(),
        sans: vec!["san".into()],
    };
    for change in [
        PoolCommand::Add("main".into(), pool),
        begin("a", Lock::None),
        reserve("a"),
    ] {
        assert!(applies(&mut state, change));
    }
    state
}

fn add_disk() -> Command {
    let volume = Volume {
        pool: "main".into(),
        id: "volume".into(),
        size: 512,
        iso: false,
        rollback: None,
    };
    Command::AddDisk {
        name: "data".into(),
        disk: Disk {
            volume: Some(volume),
            ..testing::disk("data")
        },
    }
}

fn commit() -> Command {
    Command::Each {
        commands: vec![PoolCommand::Commit("a".into()).into(), add_disk()],
    }
}

#[test]
fn a_discarded_volume_never_becomes_a_disk() {
    let mut state = creating();
    assert!(applies(&mut state, PoolCommand::Discard("a".into())));
    assert!(!applies(&mut state, commit()));
    assert!(!applies(&mut state, add_disk()));
    assert!(applies(&mut state, PoolCommand::Deleted("volume".into())));
    assert!(state.intents.is_empty());
    assert!(!applies(&mut state, commit()));
}

#[test]
fn a_committed_volume_is_deleted_only_with_its_disk() {
    let mut state = creating();
    assert!(applies(&mut state, commit()));
    assert!(applies(&mut state, PoolCommand::Discard("a".into())));
    assert!(state.intents.is_empty());
    assert!(applies(&mut state, begin("b", Lock::None)));
    assert!(!applies(&mut state, reserve("b")));
    assert!(applies(
        &mut state,
        Command::DeleteDisk {
            name: "data".into()
        }
    ));
    assert!(state.intents["volume"].discard);
}

#[test]
fn an_outdated_database_deletes_nothing() {
    let mut state = creating();
    let backup = state.clone().for_backup().restored(state.epoch, 0).unwrap();
    assert!(backup.intents.is_empty() && backup.helpers.contains_key("san"));
    let node = testing::node(1);
    assert!(applies(
        &mut state,
        Command::Reform {
            host: node.host,
            voter: node.voter
        }
    ));
    assert!(state.intents.is_empty());
}

#[test]
fn a_vm_stays_as_it_is_until_its_last_clone_is_complete() {
    let mut state = creating();
    let role = testing::machine(&mut state, "vm", 64);
    testing::add(&mut state, "vm", role);
    let wish = |wish| Command::WishRole {
        name: "vm".into(),
        wish,
    };
    assert!(!applies(&mut state, begin("b", Lock::Shared("vm".into()))));
    assert!(applies(&mut state, wish(Wish::Offline)));
    for id in ["b", "c"] {
        assert!(applies(&mut state, begin(id, Lock::Shared("vm".into()))));
    }
    for id in ["b", "c"] {
        assert!(!applies(&mut state, wish(Wish::Online)));
        assert!(!applies(
            &mut state,
            Command::RemoveRole { name: "vm".into() }
        ));
        assert!(!applies(&mut state, begin("d", Lock::Stopped("vm".into()))));
        assert!(applies(&mut state, PoolCommand::Discard(id.into())));
    }
    assert!(applies(&mut state, wish(Wish::Online)));
}

#[test]
fn a_restored_cluster_does_not_repeat_a_rollback() {
    let mut state = creating();
    let mark = PoolCommand::MarkRollback {
        intent: "b".into(),
        disks: vec!["data".into()],
        snapshot: Some("old".into()),
    };
    for command in [commit(), begin("b", Lock::None).into(), mark.into()] {
        assert!(applies(&mut state, command));
    }
    let is_marked = |state: &State| {
        state.disks["data"]
            .volume
            .as_ref()
            .unwrap()
            .rollback
            .is_some()
    };
    assert!(is_marked(&state));
    assert!(!is_marked(&state.for_backup()));
}
