//! Makes a virtual machine.

use std::path::PathBuf;

use api::cluster::{NewRole, NodeView, RoleText};
use api::machine::{Bus, Firmware, MEMORY, NewCard, NewMachine, PROCESSORS};
use clap::{Args, ValueEnum};

use super::super::role::define::{self, Place};
use super::super::role::settle::{self, Goal, Patience};
use crate::cli::Context;
use crate::failure::Failure;
use crate::{output, size};

/// A virtual machine to make.
#[derive(Args, Debug)]
pub(crate) struct Create {
    /// Its name
    vm: String,
    /// All of it as a role from a file, in place of the flags below; `-` reads standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["Parts", "Place"])]
    file: Option<PathBuf>,
    /// Only makes it; `vm start` starts it
    #[arg(long)]
    offline: bool,
    #[command(flatten)]
    patience: Patience,
    #[command(flatten)]
    parts: Parts,
    #[command(flatten)]
    place: Place,
}

/// What it has.
#[derive(Args, Debug)]
#[command(next_help_heading = "What it has")]
struct Parts {
    /// Cluster disk that it has for itself; repeat for several, the one that it starts from first
    #[arg(long = "disk", value_name = "DISK")]
    disks: Vec<String>,
    /// Cluster disk with an image that systems are installed from, in an optical drive; repeat for several
    #[arg(long, value_name = "DISK")]
    optical: Vec<String>,
    /// How its guest reaches its disks (default: virtio)
    #[arg(long, value_enum)]
    bus: Option<Reach>,
    /// Its memory (default: 2G)
    #[arg(long, value_name = "SIZE", value_parser = size::mebibytes)]
    memory: Option<u32>,
    /// Its processors (default: 2)
    #[arg(long, value_name = "COUNT")]
    processors: Option<u16>,
    /// Bridge that a network card of it is plugged into, with the card's address if that matters; each node has one of this
    /// name; repeat for several
    #[arg(long = "bridge", value_name = "BRIDGE[=ADDRESS]", value_parser = card)]
    cards: Vec<NewCard>,
    /// Starts with UEFI in place of a BIOS; each node needs Debian's package ovmf
    #[arg(long)]
    uefi: bool,
    /// Cluster disk of 1 MiB or more, empty at first, that keeps what UEFI notes
    #[arg(long, value_name = "DISK", requires = "uefi")]
    variables_on: Option<String>,
    /// Cluster disk that keeps its memory while it is off: it goes on where it was, and is not shut down. A tenth larger than that
    #[arg(long, value_name = "DISK")]
    memory_on: Option<String>,
    /// Its clock has local time, as Windows wants it
    #[arg(long)]
    local_time: bool,
    /// Without a screen: it has a serial line in any case
    #[arg(long)]
    no_screen: bool,
    /// Model of its processors, which all nodes must have, such as EPYC-v4 (default: one that all have)
    #[arg(long)]
    model: Option<String>,
    /// Kind of machine with its version, as its guest sees it (default: one that all QEMUs have)
    #[arg(long)]
    kind: Option<String>,
}

/// How a guest reaches its disks.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(super) enum Reach {
    /// The fast way; Windows needs drivers for it
    Virtio,
    /// What every system knows, for up to 6 disks and optical drives
    Sata,
}

impl From<Reach> for Bus {
    fn from(reach: Reach) -> Self {
        match reach {
            Reach::Virtio => Self::Virtio,
            Reach::Sata => Self::Sata,
        }
    }
}

/// A bridge, and the address of the card on it where one is wanted.
pub(super) fn card(text: &str) -> Result<NewCard, String> {
    let (bridge, address) = match text.split_once('=') {
        Some((bridge, address)) => (bridge, Some(address.parse()?)),
        None => (text, None),
    };
    let bridge = bridge.to_owned();
    Ok(NewCard { bridge, address })
}

impl Create {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (name, offline) = (self.vm, self.offline);
        let view = match self.file {
            Some(file) => {
                let role = define::from_file(&file)?;
                let name = name.clone();
                let new = NewRole {
                    name,
                    role,
                    offline,
                };
                context.client.add_role(&new).await?
            }
            None => {
                let mut new = self.parts.machine(name.clone(), offline)?;
                self.place.put(&mut new.role);
                let view = context.client.add_machine(&new).await?;
                for doubt in doubts(&new, &view.nodes) {
                    eprintln!("warning: {}", output::plain(&doubt));
                }
                view
            }
        };
        if offline {
            let sentence = format!("virtual machine {name} made\nnext: sanctum vm start {name}");
            return context.output.done(&view, &sentence);
        }
        settle::wait(context, &name, Goal::Online, self.patience).await
    }
}

impl Parts {
    fn machine(self, name: String, offline: bool) -> Result<NewMachine, Failure> {
        if self.disks.is_empty() {
            return Err(Failure::usage(
                "a virtual machine without a disk has nothing to start from",
                "name a cluster disk: --disk DISK; see those that are there: sanctum cluster disk list",
            ));
        }
        Ok(NewMachine {
            name,
            processors: self.processors.unwrap_or(PROCESSORS),
            memory: self.memory.unwrap_or(MEMORY),
            disks: self.disks,
            bus: self.bus.map(Bus::from).unwrap_or_default(),
            optical: self.optical,
            cards: self.cards,
            firmware: match self.uefi {
                true => Firmware::Uefi,
                false => Firmware::Bios,
            },
            variables: self.variables_on,
            memory_on: self.memory_on,
            screen: !self.no_screen,
            local_time: self.local_time,
            model: self.model,
            kind: self.kind,
            role: RoleText::default(),
            offline,
        })
    }
}

/// What somebody may not have meant: a machine that nobody reaches, or that cannot run on some nodes.
fn doubts(new: &NewMachine, nodes: &[NodeView]) -> Vec<String> {
    let possible = &new.role.possible;
    let nodes = nodes
        .iter()
        .filter(|node| possible.is_empty() || possible.contains(&node.name));
    let rooms = nodes.filter_map(|node| Some((&node.name, node.machines.as_ref()?)));
    let rooms: Vec<_> = rooms.collect();
    let vm = &new.name;
    if new.cards.is_empty() {
        let first = rooms.first().map(|(_, room)| room.bridges.as_slice());
        let mut bridges = first.unwrap_or_default().iter();
        let common =
            bridges.find(|bridge| rooms.iter().all(|(_, room)| room.bridges.contains(bridge)));
        let next = match common {
            Some(bridge) => {
                format!("plug it into {bridge}: sanctum vm set {vm} --add-bridge {bridge}")
            }
            None => "its nodes have no bridge in common that it could be plugged into".to_owned(),
        };
        return vec![format!("{vm} has no network; {next}")];
    }
    let missing = new.cards.iter().flat_map(|card| {
        let without = rooms
            .iter()
            .filter(move |(_, room)| !room.bridges.contains(&card.bridge));
        without.map(move |(node, _)| {
            format!(
                "{node} has no bridge {}: {vm} cannot run there",
                card.bridge
            )
        })
    });
    missing.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_without_a_network_is_no_surprise() {
        let node = |name: &str, bridges: &[&str]| -> NodeView {
            serde_json::from_value(serde_json::json!({
                "name": name, "state": "up", "version": "0.1.0", "addresses": [], "roles": [],
                "machines": { "memory": 4096, "free": 4096, "processors": 2, "bridges": bridges, "accelerated": true }
            }))
            .unwrap()
        };
        let new = |cards: &[&str]| -> NewMachine {
            let mut new: NewMachine =
                serde_json::from_value(serde_json::json!({ "name": "mail" })).unwrap();
            new.cards = cards.iter().map(|text| card(text).unwrap()).collect();
            new
        };
        let nodes = [node("a", &["br1", "br0"]), node("b", &["br0"])];
        assert_eq!(
            doubts(&new(&[]), &nodes),
            ["mail has no network; plug it into br0: sanctum vm set mail --add-bridge br0"]
        );
        let nothing = doubts(&new(&[]), &[node("a", &["br1"]), node("b", &[])]);
        assert!(nothing[0].contains("no bridge in common"), "{nothing:?}");
        let here = doubts(&new(&["br0", "br1=52:54:00:12:34:56"]), &nodes);
        assert_eq!(here, ["b has no bridge br1: mail cannot run there"]);
        let mut tied = new(&["br1"]);
        tied.role.possible = vec!["a".to_owned()];
        assert_eq!(doubts(&tied, &nodes), [""; 0]);
        assert!(card("br0=here").is_err());
    }
}
