//! The cluster of a run: its nodes, its witness, its disks and roles.

use std::sync::Arc;
use std::time::Duration;

use cluster::FEATURE_LEVEL;
use cluster::command::{Answer, Command, Founding};
use cluster::model::{
    Disk, Helper, Kind, Life, Node, NodeWish, Resource, Role, Settings, Threshold,
};
use cluster::room::{Capacity, Qemu};
use consensus::{Member, VoterId};
use tokio::time::sleep;

use super::{PACE, Site, node_of};

/// Roles of a program with a disk of the same name.
const SERVICES: [&str; 2] = ["files", "mail"];
/// The role of a virtual machine, with a disk of the same name.
pub(super) const GUEST: &str = "guest";
/// All disks.
pub(super) const DISKS: [&str; 3] = ["files", "mail", GUEST];
/// All roles.
pub(super) const ROLES: [&str; 4] = ["files", "mail", "loose", GUEST];

pub(super) fn node(index: usize, voter: VoterId) -> Node {
    Node {
        name: format!("n{}", node_of(index)),
        voter,
        host: format!("{index:064x}"),
        certificate: format!("of {index}"),
        addresses: Vec::new(),
        initiator: crate::initiators::host_name(index),
        wish: NodeWish::Active,
        life: Life::Down,
        losses: Vec::new(),
        feature_level: FEATURE_LEVEL,
        version: String::new(),
        turn: 0,
        pace: PACE,
        boot: String::new(),
        capacity: Some(capacity()),
    }
}

/// Enough for any machine of a run.
fn capacity() -> Capacity {
    let qemu = Qemu {
        release: "7.2.22".to_owned(),
        accelerated: false,
        kinds: ["pc-q35-7.2".to_owned()].into(),
        models: [("qemu64".to_owned(), 45)].into(),
        ..Qemu::default()
    };
    Capacity {
        memory: 1 << 20,
        processors: 8,
        maker: String::new(),
        bridges: ["br0".to_owned()].into(),
        qemu: Some(qemu),
        ..Capacity::default()
    }
}

fn program(name: &str, after: &[&str]) -> Resource {
    let kind = Kind::Program {
        program: format!("/bin/{name}").into(),
        arguments: Vec::new(),
        check: Vec::new(),
    };
    Resource {
        watch: 1,
        ..Resource::new(kind).after(after)
    }
}

fn address(last: u8) -> Resource {
    Resource::new(Kind::Address {
        address: [10, 0, 0, last].into(),
        prefix: 24,
    })
}

/// A role that never gives up, however often it fails.
fn role<const N: usize>(resources: [(&str, Resource); N]) -> Box<Role> {
    Box::new(Role {
        resources: resources.map(|(name, one)| (name.to_owned(), one)).into(),
        moves: Threshold {
            count: u32::MAX,
            seconds: 3600,
        },
        ..Role::default()
    })
}

fn has_disk(name: &str) -> Resource {
    let disk = name.to_owned();
    Resource {
        watch: 1,
        ..Resource::new(Kind::Disk { disk })
    }
}

/// A virtual machine and its disk, and nothing else: it moves while it runs.
pub(super) fn machine() -> Result<Box<Role>, serde_json::Error> {
    let machine = serde_json::json!({
        "identity": "5f0c1e9a-7a3e-4b5b-9d0e-3c1f2a4b5c6d", "kind": "pc-q35-7.2", "processors": 1, "model": "qemu64",
        "memory": 64, "drives": [{"number": 0, "on": "disk"}]
    });
    let machine = serde_json::from_value(machine)?;
    Ok(role([
        ("disk", has_disk(GUEST)),
        ("machine", Resource::new(Kind::Machine { machine })),
    ]))
}

/// An address, and a program on a disk.
fn service(name: &str, last: u8) -> Box<Role> {
    role([
        ("disk", has_disk(name)),
        ("address", address(last)),
        ("program", program("served", &["disk", "address"])),
    ])
}

pub(super) fn disk(name: &str) -> Disk {
    Disk {
        target: "iqn.2026-12.example:san".to_owned(),
        lun: 0,
        portals: vec![([10, 0, 9, 1], 3260).into()],
        identity: format!("naa.{name}"),
        chap: None,
        guests: None,
        gate: None,
        gateways: Vec::new(),
        volume: None,
        format: None,
    }
}

/// All that an administrator asks for, in order.
fn commands(site: &Site) -> Result<Vec<Command>, serde_json::Error> {
    let founding = Box::new(Founding {
        settings: Settings {
            name: "site".to_owned(),
            sensitivity: PACE,
            feature_level: FEATURE_LEVEL,
            ..Settings::default()
        },
        node: node(0, site.machines[0].voter),
        networks: Vec::new(),
    });
    let witness = Helper {
        name: "san".to_owned(),
        host: "f".repeat(64),
        certificates: vec!["of the witness".to_owned()],
        addresses: Vec::new(),
        voter: Some(site.machines[site.plan.nodes].voter),
        feature_level: FEATURE_LEVEL,
    };
    let mut commands = vec![Command::Found { founding }];
    let nodes = (1..site.plan.nodes).map(|index| Box::new(node(index, site.machines[index].voter)));
    commands.extend(nodes.map(|node| Command::AddNode { node }));
    commands.push(Command::SetHelper { helper: witness });
    let disks = DISKS.iter().map(|name| Command::AddDisk {
        name: (*name).to_owned(),
        disk: disk(name),
    });
    commands.extend(disks);
    let services = (10..).zip(SERVICES);
    commands.extend(services.map(|(last, name)| Command::AddRole {
        name: name.to_owned(),
        role: service(name, last),
    }));
    commands.push(Command::AddRole {
        name: GUEST.to_owned(),
        role: machine()?,
    });
    commands.push(Command::AddRole {
        name: "loose".to_owned(),
        role: role([
            ("address", address(9)),
            ("program", program("loose", &["address"])),
        ]),
    });
    Ok(commands)
}

impl Site {
    /// Starts all hosts and makes a cluster of them.
    pub(super) async fn form(self: &Arc<Self>) -> Result<(), String> {
        for index in 0..self.machines.len() {
            self.start(index).await;
        }
        let first = self.machines[0].service().ok_or("no host runs")?;
        let member = Member {
            name: "n1".to_owned(),
            ..Member::default()
        };
        let founded = first.voter.found(member).await;
        founded.map_err(|error| error.to_string())?;
        for command in commands(self).map_err(|error| error.to_string())? {
            match self.ask(&first.voter, command).await {
                Some(Answer::Refused { refusal }) => return Err(refusal.to_string()),
                Some(_) => {}
                None => return Err("the first node does not decide".to_owned()),
            }
            sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }
}
