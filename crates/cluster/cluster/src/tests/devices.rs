//! Device changes of running VMs.

use crate::command::{Command, Refusal};
use crate::devices::{Edit, Phase, Step};
use crate::machine::{Bus, HOT_PLUG};
use crate::model::{Kind, NodeId};
use crate::state::State;
use crate::testing::disk;
use crate::tests::moves::running;
use crate::tests::places::settle;

fn step(state: &mut State, step: Step) -> Result<(), Refusal> {
    let (name, id) = ("mail".to_owned(), "change".to_owned());
    state
        .apply(0, &Command::Device { name, id, step })
        .map(drop)
}

fn begun(edit: Edit) -> State {
    let (mut state, _) = running();
    for resource in state
        .roles
        .get_mut("mail")
        .unwrap()
        .role
        .resources
        .values_mut()
    {
        if let Kind::Machine { machine } = &mut resource.kind {
            machine.hardware = Some(HOT_PLUG);
        }
    }
    state.disks.insert("new".to_owned(), disk("new"));
    step(&mut state, Step::Begin(edit)).unwrap();
    state
}

fn moving() -> State {
    let [disk, to, old_name] = ["mail", "new", "old"].map(ToOwned::to_owned);
    begun(Edit::MoveDisk {
        disk,
        to,
        old_name,
        copied: false,
        bandwidth: 0,
    })
}

fn lose_owner(state: &mut State) {
    let node = NodeId(1);
    let turn = state.nodes[&node].turn;
    state
        .apply(
            0,
            &Command::Lose {
                node,
                turn,
                boot: None,
            },
        )
        .unwrap();
}

#[test]
fn only_the_first_of_commit_and_abort_counts() {
    let abort = Step::Abort("canceled".to_owned());
    for (first, second, lun) in [
        (Step::Commit, abort.clone(), "naa.new"),
        (abort, Step::Commit, "naa.mail"),
    ] {
        let mut state = moving();
        step(&mut state, first).unwrap();
        step(&mut state, second).unwrap_err();
        assert_eq!(state.disks["mail"].identity, lun);
    }
}

#[test]
fn a_lost_owner_cannot_commit_a_move() {
    let mut state = moving();
    lose_owner(&mut state);
    step(&mut state, Step::Commit).unwrap_err();
    settle(&mut state, &[]);
    assert!(matches!(
        state.roles["mail"].device_change.as_ref().unwrap().phase,
        Phase::Failed(_)
    ));
    assert_eq!(state.disks["mail"].identity, "naa.mail");
}

#[test]
fn an_added_disk_survives_a_failover_before_its_commit() {
    let mut state = begun(Edit::AddDisk(1, Bus::Virtio, "new".to_owned()));
    assert!(state.roles["mail"].role.drive_with("new").is_none());
    lose_owner(&mut state);
    assert!(state.roles["mail"].role.drive_with("new").is_some());
}

#[test]
fn a_migration_waits_for_the_end_of_the_change() {
    let mut state = moving();
    let epoch = state.roles["mail"].at.as_ref().unwrap().epoch;
    let depart = Command::Depart {
        name: "mail".to_owned(),
        epoch,
        to: NodeId(2),
    };
    for next in [Step::Commit, Step::Finish] {
        state.apply(0, &depart).unwrap_err();
        step(&mut state, next).unwrap();
    }
    state.apply(0, &depart).unwrap();
}

#[test]
fn an_abandoned_copy_is_deleted_unless_quorum_was_forced() {
    for forced in [false, true] {
        let mut state = moving();
        let volume = serde_json::json!({"pool": "main", "id": "1", "size": 512});
        state.disks.get_mut("new").unwrap().volume = serde_json::from_value(volume).unwrap();
        if forced {
            let crate::model::Node { host, voter, .. } = state.nodes[&NodeId(2)].clone();
            state.apply(0, &Command::Reform { host, voter }).unwrap();
        }
        lose_owner(&mut state);
        step(&mut state, Step::Finish).unwrap();
        assert_eq!(state.disks.contains_key("new"), forced);
    }
}
