//! Virtual machines whose guests keep reservations on a disk, and may share it.

use serde_json::json;

use crate::command::{Command, Refusal};
use crate::machine::Bus;
use crate::model::{Account, Disk, Kind, Resource, Role};
use crate::state::State;
use crate::testing::{cluster, disk, helper};

/// A disk of a SAN that knows who may write, and has an account for guests.
fn shared() -> Disk {
    Disk {
        gate: Some("san1".to_owned()),
        guests: Some(Account {
            user: "guests".to_owned(),
            secret: "chap.naa.ours".to_owned(),
        }),
        ..disk("ours")
    }
}

/// A cluster with such a disk, and one of another SAN.
fn with_disks() -> State {
    let mut state = cluster(2);
    let helper = helper("san1");
    state.helpers.insert(helper.name.clone(), helper);
    let secret = Command::SetSecret {
        name: "chap.naa.ours".to_owned(),
        sealed: "sealed".to_owned(),
    };
    state.apply(0, &secret).unwrap();
    for (name, disk) in [("ours", shared()), ("old", disk("old"))] {
        let name = name.to_owned();
        state.apply(0, &Command::AddDisk { name, disk }).unwrap();
    }
    state
}

fn role(number: u8, disk: &str, reservations: bool) -> Box<Role> {
    let machine = json!({
        "identity": format!("5f0c1e9a-7a3e-4b5b-9d0e-{number:012}"), "kind": "pc-q35-7.2", "processors": 1, "model": "qemu64",
        "memory": 64, "drives": [{"number": 1, "on": "shared", "reservations": reservations}]
    });
    let machine = serde_json::from_value(machine).unwrap();
    let disk = disk.to_owned();
    let kinds = [
        ("shared", Kind::Disk { disk }),
        ("machine", Kind::Machine { machine }),
    ];
    let resources = kinds.map(|(name, kind)| (name.to_owned(), Resource::new(kind)));
    Box::new(Role {
        resources: resources.into(),
        ..Role::default()
    })
}

/// Adds the shared disk once more.
fn add_disk(state: &mut State, disk: Disk) -> Result<(), Refusal> {
    let name = "ours".to_owned();
    state.apply(0, &Command::AddDisk { name, disk }).map(drop)
}

fn add(state: &mut State, name: &str, role: Box<Role>) -> Result<(), Refusal> {
    let name = name.to_owned();
    state.apply(0, &Command::AddRole { name, role }).map(drop)
}

#[test]
fn guests_that_keep_reservations_share_a_disk() {
    let mut state = with_disks();
    add(&mut state, "one", role(1, "ours", true)).unwrap();
    add(&mut state, "two", role(2, "ours", true)).unwrap();
    let alone = add(&mut state, "three", role(3, "ours", false));
    assert!(matches!(alone, Err(Refusal::Needed { .. })), "{alone:?}");
}

#[test]
fn a_disk_has_one_machine_whose_guest_keeps_none() {
    let mut state = with_disks();
    add(&mut state, "one", role(1, "ours", false)).unwrap();
    for reservations in [false, true] {
        let refused = add(&mut state, "two", role(2, "ours", reservations));
        assert!(
            matches!(refused, Err(Refusal::Needed { .. })),
            "{refused:?}"
        );
    }
}

#[test]
fn reservations_are_kept_where_the_san_fences() {
    let mut state = with_disks();
    let refused = add(&mut state, "one", role(1, "old", true));
    assert!(
        matches!(refused, Err(Refusal::Senseless { .. })),
        "{refused:?}"
    );
    add(&mut state, "one", role(1, "old", false)).unwrap();
    let mut slow = role(2, "ours", true);
    if let Some(Kind::Machine { machine }) =
        slow.resources.get_mut("machine").map(|one| &mut one.kind)
    {
        machine.drives[0].bus = Bus::Sata;
    }
    let refused = add(&mut state, "two", slow);
    assert!(
        matches!(refused, Err(Refusal::Senseless { .. })),
        "{refused:?}"
    );
}

#[test]
fn guests_have_an_account_of_their_own() {
    let mut state = with_disks();
    let name = "chap.naa.ours".to_owned();
    let refused = state.apply(0, &Command::RemoveSecret { name });
    assert!(
        matches!(refused, Err(Refusal::Needed { .. })),
        "{refused:?}"
    );
    let unknown = Disk {
        guests: Some(Account {
            user: "guests".to_owned(),
            secret: "chap.naa.other".to_owned(),
        }),
        ..shared()
    };
    let refused = add_disk(&mut state, unknown);
    assert!(
        matches!(refused, Err(Refusal::Unknown { .. })),
        "{refused:?}"
    );
    // As an earlier release has added it.
    let before = Disk {
        guests: None,
        ..shared()
    };
    add_disk(&mut state, before).unwrap();
    let refused = add(&mut state, "one", role(1, "ours", true)).unwrap_err();
    assert!(
        refused.to_string().contains("add the disk again"),
        "{refused}"
    );
    add_disk(&mut state, shared()).unwrap();
    add(&mut state, "one", role(1, "ours", true)).unwrap();
}

/// Members of an earlier release could not read such a disk.
#[test]
fn their_account_waits_until_all_members_know_it() {
    let mut state = with_disks();
    state.settings.feature_level = 1;
    let refused = add_disk(&mut state, shared());
    assert!(
        matches!(refused, Err(Refusal::Senseless { .. })),
        "{refused:?}"
    );
    let before = Disk {
        guests: None,
        ..shared()
    };
    add_disk(&mut state, before).unwrap();
}
