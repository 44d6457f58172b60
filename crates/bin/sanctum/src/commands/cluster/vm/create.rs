//! Makes a virtual machine.

use std::path::PathBuf;

use api::cluster::{NewRole, NodeView, RoleText};
use api::machine::{Bus, Firmware, MEMORY, NewCard, NewMachine, PROCESSORS};
use clap::{Args, ValueEnum};

use super::super::file::Definition;
use super::super::role::define::Place;
use super::super::role::settle::{self, Goal, Patience};
use crate::cli::Context;
use crate::failure::Failure;
use crate::{output, size};

/// A virtual machine to make.
#[derive(Args, Debug)]
pub(crate) struct Create {
    /// VM name
    vm: String,
    /// Read the definition from a VM file (docs/reference/role-files.md) instead of the options below; `-` is standard
    /// input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["Parts", "Place"])]
    file: Option<PathBuf>,
    /// Do not start the VM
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
#[command(next_help_heading = "Hardware")]
struct Parts {
    /// Cluster disk to attach; repeatable, boot disk first
    #[arg(long = "disk", value_name = "DISK")]
    disks: Vec<String>,
    /// Cluster disk with an ISO image, attached as a CD-ROM drive; repeatable
    #[arg(long = "cdrom", alias = "optical", value_name = "DISK")]
    optical: Vec<String>,
    /// Disk bus (default: virtio)
    #[arg(long, value_enum)]
    bus: Option<Reach>,
    /// Memory size, such as 4G (default: 2G)
    #[arg(long, value_name = "SIZE", value_parser = size::mebibytes)]
    memory: Option<u32>,
    /// Number of vCPUs (default: 2)
    #[arg(long = "cpus", alias = "processors", value_name = "COUNT")]
    processors: Option<u16>,
    /// Add a NIC on this bridge, with an optional MAC address; the bridge must exist on every node; repeatable
    #[arg(long = "nic", alias = "bridge", value_name = "BRIDGE[=MAC]", value_parser = card)]
    cards: Vec<NewCard>,
    /// Boot with UEFI instead of BIOS; every node needs the ovmf package
    #[arg(long)]
    uefi: bool,
    /// Blank cluster disk of at least 1 MiB that stores the UEFI variables
    #[arg(
        long = "efi-disk",
        alias = "variables-on",
        value_name = "DISK",
        requires = "uefi"
    )]
    variables_on: Option<String>,
    /// Cluster disk for the saved state, 10% larger than the memory; stopping the VM then saves it instead of shutting
    /// it down
    #[arg(long = "state-disk", alias = "memory-on", value_name = "DISK")]
    memory_on: Option<String>,
    /// Set the hardware clock to local time instead of UTC, as Windows expects
    #[arg(long)]
    local_time: bool,
    /// Omit the graphical console; the serial console is always available
    #[arg(long = "no-graphics", alias = "no-screen")]
    no_screen: bool,
    /// CPU model, such as EPYC-v4 (default: the best model that all nodes support)
    #[arg(long = "cpu-model", alias = "model")]
    model: Option<String>,
    /// Versioned QEMU machine type, such as pc-q35-7.2 (default: the newest type that all nodes support)
    #[arg(long = "machine-type", alias = "kind", value_name = "TYPE")]
    kind: Option<String>,
}

/// How a guest reaches its disks.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(super) enum Reach {
    /// Fastest; Windows needs the virtio drivers
    Virtio,
    /// Needs no extra drivers; at most 6 drives, including CD-ROM drives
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
                let role = Definition::load(&file)?.role(None)?;
                let name = name.clone();
                let new = NewRole {
                    name,
                    role,
                    offline,
                    stopped: Vec::new(),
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
            let sentence = format!("VM {name} created\nnext: sanctum vm start {name}");
            return context.output.done(&view, &sentence);
        }
        settle::wait(context, &name, Goal::Online, self.patience).await
    }
}

impl Parts {
    fn machine(self, name: String, offline: bool) -> Result<NewMachine, Failure> {
        if self.disks.is_empty() {
            return Err(Failure::usage(
                format!("cannot create VM {name} without a disk"),
                "add --disk DISK; `sanctum cluster disk list` shows the cluster disks",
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
                format!("add one with `sanctum vm set {vm} --add-nic {bridge}`")
            }
            None => "its nodes have no bridge in common (see docs/vms.md)".to_owned(),
        };
        return vec![format!("VM {vm} has no NIC; {next}")];
    }
    let missing = new.cards.iter().flat_map(|card| {
        let without = rooms
            .iter()
            .filter(move |(_, room)| !room.bridges.contains(&card.bridge));
        without.map(move |(node, _)| {
            format!(
                "VM {vm} cannot run on {node}: bridge {} does not exist there",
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
            ["VM mail has no NIC; add one with `sanctum vm set mail --add-nic br0`"]
        );
        let nothing = doubts(&new(&[]), &[node("a", &["br1"]), node("b", &[])]);
        assert!(nothing[0].contains("no bridge in common"), "{nothing:?}");
        let here = doubts(&new(&["br0", "br1=52:54:00:12:34:56"]), &nodes);
        assert_eq!(
            here,
            ["VM mail cannot run on b: bridge br1 does not exist there"]
        );
        let mut tied = new(&["br1"]);
        tied.role.possible = vec!["a".to_owned()];
        assert_eq!(doubts(&tied, &nodes), [""; 0]);
        assert!(card("br0=here").is_err());
    }
}
