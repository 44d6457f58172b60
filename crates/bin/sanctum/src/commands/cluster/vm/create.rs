//! Makes a virtual machine.

use std::collections::BTreeSet;
use std::path::PathBuf;

use api::cluster::{ClusterView, NewRole, NodeView};
use api::machine::{NewMachine, NewVm, Os};
use api::{Code, problem};
use clap::Args;

use super::super::file::Definition;
use super::super::role::define::Place;
use super::super::role::settle::{self, Goal, Patience};
use super::cloud_init::CloudInitOptions;
pub(super) use super::hardware::{Hardware, Reach, card};
use super::images;
use crate::cli::Context;
use crate::failure::Failure;
use crate::{output, progress, size};

/// A virtual machine to make.
#[derive(Args, Debug)]
pub(crate) struct Create {
    /// VM name
    vm: String,
    /// Read the definition from a VM file (docs/reference/role-files.md) instead of the options below; `-` is standard
    /// input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["Parts", "Hardware", "CloudInitOptions", "Place"])]
    file: Option<PathBuf>,
    /// Do not start the VM
    #[arg(long)]
    offline: bool,
    #[command(flatten)]
    patience: Patience,
    #[command(flatten)]
    parts: Parts,
    #[command(flatten)]
    hardware: Hardware,
    #[command(flatten)]
    cloud_init: CloudInitOptions,
    #[command(flatten)]
    place: Place,
}

/// What it has.
#[derive(Args, Debug)]
#[command(next_help_heading = "Hardware")]
struct Parts {
    /// Size of a new disk, such as 40G, or a cluster disk to attach; repeatable, boot disk first
    #[arg(long = "disk", value_name = "DISK")]
    disks: Vec<String>,
    /// ISO file to upload, or an image in the ISO library, attached as a CD-ROM drive; repeatable
    #[arg(long = "iso", value_name = "FILE")]
    isos: Vec<String>,
    /// Cluster disk with an ISO image, attached as a CD-ROM drive; repeatable
    #[arg(long = "cdrom", alias = "optical", value_name = "DISK")]
    optical: Vec<String>,
    /// Blank cluster disk of at least 1 MiB that stores the UEFI variables (default: a new disk, if the VM gets disks from a pool)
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
                let mut new = NewVm::named(name.clone());
                (new.machine.offline, new.cloud_init) = (offline, self.cloud_init.read()?);
                self.hardware.apply(&mut new);
                self.place.put(&mut new.machine.role);
                self.parts.apply(context, &mut new).await?;
                let view = create(context, &new).await.map_err(explain_unknown_disk)?;
                for doubt in doubts(&new.machine, &view.nodes) {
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

/// The smallest disk that Windows 11 supports.
const WINDOWS11_DISK_BYTES: u64 = 64_000_000_000;

async fn create(context: &Context, new: &NewVm) -> Result<ClusterView, Failure> {
    let client = &context.client;
    if new.new_disks.is_empty()
        && new.pool.is_none()
        && new.os.is_none()
        && !new.secure_boot
        && !new.tpm
        && new.cloud_init.is_none()
    {
        // Clusters below the feature level of pools support only this request.
        return Ok(client.add_machine(&new.machine).await?);
    }
    progress::follow(client, client.create_vm(new).await?).await?;
    if new.os == Some(Os::Windows11)
        && new.machine.disks.is_empty()
        && new
            .new_disks
            .iter()
            .all(|size| *size < WINDOWS11_DISK_BYTES)
    {
        eprintln!(
            "warning: Windows 11 requires a disk of 64 GB; enlarge the disk with `sanctum vm disk resize`"
        );
    }
    Ok(client.cluster().await?)
}

fn explain_unknown_disk(mut failure: Failure) -> Failure {
    if failure.problem.code == Code::NotFound && failure.problem.what.starts_with("disk ") {
        "give a name from `sanctum cluster disk list`; `--disk` also takes a size such as 1.5G. For a file, use `--iso` or `sanctum vm import`".clone_into(&mut failure.problem.next_step);
    }
    failure
}

impl Parts {
    async fn apply(self, context: &Context, new: &mut NewVm) -> Result<(), Failure> {
        let machine = &mut new.machine;
        if self.disks.is_empty() {
            return Err(Failure::usage(
                format!("cannot create VM {} without a disk", machine.name),
                "add --disk SIZE, or --disk DISK; `sanctum cluster disk list` shows the cluster disks",
            ));
        }
        (machine.variables, machine.memory_on) = (self.variables_on, self.memory_on);
        if new.os.is_none()
            && self.isos.is_empty()
            && self.disks.iter().all(|disk| size::parse(disk).is_err())
        {
            (machine.disks, machine.optical) = (self.disks, self.optical);
            return Ok(());
        }
        let cluster = context.client.cluster().await?;
        for disk in self.disks {
            // A cluster disk may have a name such as 40G.
            match size::parse(&disk)
                .ok()
                .filter(|_| cluster.disks.iter().all(|known| known.name != disk))
            {
                Some(size) => new.new_disks.push(size),
                None if new.new_disks.is_empty() => machine.disks.push(disk),
                None => {
                    return Err(Failure::usage(
                        format!("`--disk {disk}` is not a size, but follows a new disk"),
                        "list existing disks first, or attach them later with `sanctum vm disk add`",
                    ));
                }
            }
        }
        if cluster.roles.iter().any(|role| role.name == machine.name) {
            return Err(
                problem!(AlreadyExists, "role {} already exists", machine.name)
                    .next("choose another name")
                    .into(),
            );
        }
        for iso in &self.isos {
            machine
                .optical
                .push(Box::pin(images::ensure_iso(context, iso, new.pool.as_deref())).await?);
        }
        machine.optical.extend(self.optical);

        let rooms = cluster
            .nodes
            .iter()
            .filter_map(|node| node.machines.as_ref());
        let bridges = BTreeSet::from_iter(rooms.flat_map(|room| &room.bridges));
        if new.os.is_some() && machine.cards.is_empty() && bridges.len() == 1 {
            machine
                .cards
                .extend(bridges.into_iter().flat_map(|bridge| card(bridge)));
        }
        Ok(())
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
