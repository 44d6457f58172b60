//! Creates a VM from disk images, an OVA or an OVF.

use api::machine::{Firmware, MEMORY, Mac, NewCard, NewVm, Os, PROCESSORS};
use api::vm_images::{ImageDisk, ImportPlan, cluster_name};
use api::{Code, Problem, Result, problem};
use cluster::State;
use cluster::pool::Lock;
use tasks::Running;
use vm_image::{Hardware, Image, Input, Nic, Package, Partitions, Source};

use crate::create::{Draft, await_reports};
use crate::disk_copy::{cancelable, write_images};
use crate::host::{Node, image_problem, look};

async fn open(files: Vec<Input>) -> Result<Package> {
    let package = tasks::blocking(|| Package::open(files))
        .await?
        .map_err(image_problem)?;
    if package.disks.is_empty() {
        return Err(
            problem!(Refused, "the OVF descriptor attaches no disk to its VM")
                .next("import the disk files instead"),
        );
    }
    Ok(package)
}

/// Checks the files, and proposes a VM for them.
pub(crate) async fn plan(node: &Node, files: Vec<Input>) -> Result<ImportPlan> {
    let named = files
        .iter()
        .find(|file| file.name.ends_with(".ovf"))
        .or_else(|| files.first());
    let name = named.map_or("", |file| &file.name);
    let name = cluster_name(name.rsplit_once('.').map_or(name, |(stem, _)| stem));
    let Package {
        hardware,
        disks,
        unused,
        ..
    } = open(files).await?;
    let partitions = match disks.first() {
        Some((_, Some(image))) => Partitions::read(
            &Box::pin(Source::Image(image).head(Partitions::BYTES))
                .await
                .map_err(image_problem)?,
        ),
        _ => Partitions::default(),
    };
    await_reports(node).await;
    let mut vm = NewVm::named(name);
    vm.machine.offline = true;
    let uefi = hardware.uefi.unwrap_or(partitions.needs_uefi);
    vm.machine.firmware = if uefi { Firmware::Uefi } else { Firmware::Bios };
    vm.machine.processors = hardware.cpus.unwrap_or(PROCESSORS);
    vm.machine.memory = hardware.memory.unwrap_or(MEMORY);
    vm.machine.cards = look(node, |state| cards(state, &hardware));
    vm.os = (hardware.windows || partitions.windows).then_some(Os::Windows);
    (vm.secure_boot, vm.tpm) = (hardware.secure_boot, hardware.tpm && uefi);
    let warnings = [
        (
            hardware.tpm,
            "the contents of the TPM cannot be imported; a guest with BitLocker will ask for its recovery key",
        ),
        (
            hardware.nics.iter().any(|nic| nic.address.is_none()),
            "the OVF descriptor does not include all MAC addresses; a NIC without one gets a new address",
        ),
    ];
    let disks = disks.iter().map(|(size, image)| ImageDisk {
        name: image
            .as_ref()
            .map(|image| image.input.name.clone())
            .unwrap_or_default(),
        format: image
            .as_ref()
            .map_or("blank", Image::format_name)
            .to_owned(),
        size: *size,
    });
    let warnings = warnings
        .into_iter()
        .filter(|(applies, _)| *applies)
        .map(|(_, text)| text.to_owned());
    let unused = unused.iter().map(|name| {
        format!("{name} is not imported: the OVF descriptor does not attach it as a disk")
    });
    Ok(ImportPlan {
        vm,
        disks: disks.collect(),
        warnings: warnings.chain(unused).collect(),
    })
}

/// Connects each NIC to the bridge with its network's name, or the VM's only network to the cluster's only bridge.
/// Bare disk images get one NIC on that bridge.
fn cards(state: &State, hardware: &Hardware) -> Vec<NewCard> {
    let nodes = state
        .nodes
        .values()
        .filter_map(|node| node.capacity.as_ref());
    let bridges =
        std::collections::BTreeSet::from_iter(nodes.flat_map(|capacity| &capacity.bridges));
    let mut pairs = hardware.nics.windows(2);
    let is_obvious = bridges.len() == 1 && pairs.all(|pair| pair[0].network == pair[1].network);
    let default = [Nic::default()];
    let is_bare = hardware.memory.is_none() && hardware.nics.is_empty();
    let nics = if is_bare && is_obvious {
        &default[..]
    } else {
        &hardware.nics
    };
    let cards = nics.iter().map(|nic| NewCard {
        bridge: bridges
            .iter()
            .find(|bridge| is_obvious || ***bridge == nic.network)
            .map(ToString::to_string)
            .unwrap_or_default(),
        address: nic.address.map(Mac),
        model: None,
        vlan: None,
    });
    cards.collect()
}

/// Refuses a second import of one VM onto the same network.
fn check_addresses(state: &State, new: &[NewCard]) -> Result<()> {
    for (name, standing) in &state.roles {
        for card in standing
            .role
            .machine()
            .into_iter()
            .flat_map(|machine| &machine.cards)
        {
            if new.iter().any(|new| {
                (new.address, &new.bridge, new.vlan)
                    == (Some(card.address), &card.bridge, card.vlan)
            }) {
                let what = format!(
                    "VM {name} already has the MAC address {} on bridge {}",
                    card.address, card.bridge
                );
                return Err(Problem::new(Code::AlreadyExists, what)
                    .next("give another address, or add `--new-identity` to import a copy"));
            }
        }
    }
    Ok(())
}

fn network_warnings(state: &State, vm: &str, cards: &[NewCard]) -> Vec<String> {
    let mut warnings = Vec::from_iter(
        cards
            .is_empty()
            .then(|| format!("VM {vm} has no NIC; add one with `sanctum vm nic add`")),
    );
    for NewCard { bridge, .. } in cards {
        let nodes = state.nodes.values().filter(|node| {
            node.capacity
                .as_ref()
                .is_some_and(|it| !it.bridges.contains(bridge))
        });
        warnings.extend(nodes.map(|node| {
            format!(
                "the VM cannot run on {}: bridge {bridge} does not exist there",
                node.name
            )
        }));
    }
    warnings
}

/// Creates the VM. It exists only once all its disks are complete and match the manifest.
pub(crate) async fn run(
    node: &Node,
    files: Vec<Input>,
    mut vm: NewVm,
    running: &Running,
) -> Result<()> {
    look(node, |state| check_addresses(state, &vm.machine.cards))?;
    running.warn(look(node, |state| {
        network_warnings(state, &vm.machine.name, &vm.machine.cards)
    }));
    running.step("checking the files");
    let Package {
        disks, checksums, ..
    } = cancelable(running, open(files)).await?;
    vm.new_disks
        .splice(0..0, disks.iter().map(|(size, _)| *size));
    let created = Box::pin(Draft::new(node, vm)?.create(node, Lock::None, running)).await?;
    let images = disks
        .iter()
        .zip(&created.disks)
        .filter_map(|((_, image), (_, disk))| Some((image.as_ref()?, disk)));
    let images = images.collect();
    let write = Box::pin(write_images(node, &created.operation, images, running));
    let verify = async {
        for checksum in checksums {
            checksum.verify().await.map_err(image_problem)?;
        }
        Ok(())
    };
    tokio::try_join!(cancelable(running, verify), write)?;
    created.commit(running).await
}
