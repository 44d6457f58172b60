//! Made-up clusters for tests.

use std::collections::BTreeMap;

use consensus_types::VoterId;

use crate::command::{Command, Founding};
use crate::model::{
    Disk, Helper, Kind, Life, Node, NodeId, NodeWish, Resource, Role, Sensitivity, Settings,
};
use crate::room::{Capacity, Qemu};
use crate::state::State;

/// Any moment to count from.
#[expect(clippy::disallowed_methods, reason = "an Instant has no other origin")]
pub(crate) fn now() -> std::time::Instant {
    std::time::Instant::now()
}

pub(crate) fn node(id: u16) -> Node {
    Node {
        name: format!("n{id}"),
        voter: VoterId(id.into()),
        host: format!("{id:064x}"),
        certificate: format!("certificate {id}"),
        addresses: vec![format!("10.0.0.{}:7260", id % 250).parse().unwrap()],
        initiator: format!("iqn.2026-12.example:n{id}"),
        wish: NodeWish::Active,
        life: Life::Down,
        losses: Vec::new(),
        feature_level: crate::FEATURE_LEVEL,
        version: "0.1.0".to_owned(),
        turn: 0,
        pace: Sensitivity::Fast,
        boot: String::new(),
        capacity: Some(capacity(16 << 10)),
    }
}

/// What a node with so many mebibytes for machines can give.
pub(crate) fn capacity(memory: u32) -> Capacity {
    let models = [("qemu64", 45), ("EPYC-v1", 90)];
    Capacity {
        memory,
        processors: 8,
        maker: "AuthenticAMD".to_owned(),
        bridges: ["br0".to_owned()].into(),
        subnets: BTreeMap::new(),
        without_uefi: false,
        extras: [].into(),
        qemu: Some(Qemu {
            release: "7.2.22".to_owned(),
            accelerated: true,
            kinds: ["pc-q35-7.1", "pc-q35-7.2"].map(str::to_owned).into(),
            models: models
                .map(|(name, features)| (name.to_owned(), features))
                .into(),
            lacks: ["avx512f".to_owned()].into(),
            without_logins: false,
        }),
    }
}

pub(crate) fn helper(name: &str) -> Helper {
    Helper {
        name: name.to_owned(),
        host: "f".repeat(64),
        certificates: vec![format!("certificate of {name}")],
        addresses: vec!["10.0.0.250:7260".parse().unwrap()],
        voter: None,
        feature_level: crate::FEATURE_LEVEL,
    }
}

pub(crate) fn disk(name: &str) -> Disk {
    Disk {
        target: "iqn.2026-12.example:san".to_owned(),
        lun: 0,
        portals: vec!["10.0.9.1:3260".parse().unwrap()],
        identity: format!("naa.{name}"),
        chap: None,
        guests: None,
        gate: None,
        gateways: Vec::new(),
        volume: None,
        format: None,
    }
}

/// A cluster of so many nodes, all of them down yet.
pub(crate) fn cluster(nodes: u16) -> State {
    let mut state = State::default();
    let founding = Founding {
        settings: Settings {
            name: "site".to_owned(),
            sensitivity: Sensitivity::Fast,
            quarantine_after: 3,
            ..Settings::default()
        },
        node: node(1),
        networks: Vec::new(),
    };
    let founding = Box::new(founding);
    state.apply(0, &Command::Found { founding }).unwrap();
    for id in 2..=nodes {
        let node = Box::new(node(id));
        state.apply(0, &Command::AddNode { node }).unwrap();
    }
    state
}

pub(crate) fn address(last: u8) -> Resource {
    Resource::new(Kind::Address {
        address: format!("10.0.0.{last}").parse().unwrap(),
        prefix: 24,
    })
}

pub(crate) fn program(path: &str) -> Resource {
    Resource::new(Kind::Program {
        program: path.into(),
        arguments: Vec::new(),
        check: Vec::new(),
    })
}

/// Disk, file system, program on it, and an address.
pub(crate) fn service(state: &mut State, name: &str, last: u8) -> Role {
    let added = disk(name);
    let disk = name.to_owned();
    let command = Command::AddDisk {
        name: disk.clone(),
        disk: added,
    };
    state.apply(0, &command).unwrap();
    let files = Kind::FileSystem {
        on: "disk".to_owned(),
        mount: format!("/srv/{name}").into(),
        format: None,
        options: String::new(),
    };
    let resources = [
        ("disk", Resource::new(Kind::Disk { disk })),
        ("files", Resource::new(files)),
        (
            "program",
            program("/usr/sbin/served").after(&["files", "address"]),
        ),
        ("address", address(last)),
    ];
    Role {
        resources: resources.map(|(name, one)| (name.to_owned(), one)).into(),
        ..Role::default()
    }
}

pub(crate) fn add(state: &mut State, name: &str, role: Role) {
    let (name, role) = (name.to_owned(), Box::new(role));
    state.apply(0, &Command::AddRole { name, role }).unwrap();
}

/// A role of a machine with a disk and so much memory.
pub(crate) fn machine(state: &mut State, name: &str, memory: u32) -> Role {
    let command = Command::AddDisk {
        name: name.to_owned(),
        disk: disk(name),
    };
    state.apply(0, &command).unwrap();
    let number = state.disks.len();
    let machine = serde_json::json!({
        "identity": format!("5f0c1e9a-7a3e-4b5b-9d0e-{number:012}"), "kind": "pc-q35-7.2", "processors": 1, "model": "qemu64",
        "memory": memory, "drives": [{"number": 0, "on": "system"}],
        "cards": [{"number": 0, "bridge": "br0", "address": format!("52:54:00:12:34:{number:02}")}]
    });
    let machine = serde_json::from_value(machine).unwrap();
    let disk = name.to_owned();
    let kinds = [
        ("system", Kind::Disk { disk }),
        ("machine", Kind::Machine { machine }),
    ];
    let resources = kinds.map(|(name, kind)| (name.to_owned(), Resource::new(kind)));
    Role {
        resources: resources.into(),
        ..Role::default()
    }
}

/// Who has which role.
pub(crate) fn owners(state: &State) -> BTreeMap<&str, Option<NodeId>> {
    let owner = |at: &Option<crate::model::Placement>| at.as_ref().map(|one| one.node);
    let roles = state.roles.iter();
    roles
        .map(|(name, standing)| (name.as_str(), owner(&standing.at)))
        .collect()
}
