//! Creates a VM from the files of another hypervisor.

mod proposal;
mod report;

use api::machine::{Firmware, NewCard, NewVm};
use api::vm_images::{ImageDisk, ImportPlan};
use api::{Code, Problem, Result, problem};
use cluster::State;
use cluster::pool::Lock;
use tasks::Running;
use vm_image::{DEFAULT_LOADER, Files, Image, Input, Package, Partitions, Source};

use crate::create::{Draft, EFI, await_reports};
use crate::disk_copy::{cancelable, write_images};
use crate::host::{Node, image_problem, look};

/// A VM's files, and what its boot disk shows.
struct Guest {
    package: Package,
    partitions: Partitions,
    /// The path of its UEFI boot loader.
    loader: Option<String>,
    /// The order of the disks is not that of a descriptor or of the user.
    has_chosen_order: bool,
}

impl Guest {
    async fn open(node: &Node, files: Files, vm: Option<String>) -> Result<Self> {
        let mut package = tasks::blocking(move || Package::open(&files, vm.as_deref()))
            .await?
            .map_err(image_problem)?;
        let (mut first, mut bootable, hardware) = (None, Vec::new(), &mut package.hardware);
        let count = if hardware.is_ordered { 1 } else { usize::MAX };
        for (index, (_, image)) in package.disks.iter().enumerate().take(count) {
            let Some(image) = image else { continue };
            let partitions = Partitions::read(
                &node
                    .image_head(Source::Image(image), Partitions::BYTES)
                    .await?,
            );
            first.get_or_insert(partitions);
            if partitions.is_bootable && (hardware.uefi != Some(true) || partitions.efi.is_some()) {
                bootable.push((index, image, partitions));
            }
        }
        let (index, partitions, loader) = match bootable[..] {
            [(_, a, _), (_, b, _), ..] if package.is_discovered => {
                return Err(problem!(
                    Refused,
                    "{} and {} both have a boot loader, so one may be an old copy or another VM",
                    a.input.name,
                    b.input.name
                )
                .next("name the disk files, boot disk first"));
            }
            [(index, image, partitions), ..] => (
                index,
                partitions,
                vm_image::find_loader(image, partitions).await,
            ),
            [] => (0, first.unwrap_or_default(), None),
        };
        if let Some(buses) = hardware.buses.get_mut(..=index) {
            buses.rotate_right(1);
        }
        package.disks[..=index].rotate_right(1);
        let has_chosen_order = index > 0 || (package.is_discovered && package.disks.len() > 1);
        Ok(Self {
            package,
            partitions,
            loader,
            has_chosen_order,
        })
    }

    /// The loader for which the VM's new EFI disk needs a boot entry.
    fn boot_entry(&self, vm: &NewVm) -> Option<&str> {
        let has_disk = vm.machine.firmware == Firmware::Uefi && vm.machine.variables.is_none();
        self.loader
            .as_deref()
            .filter(|loader| has_disk && *loader != DEFAULT_LOADER)
    }

    /// Checks the VM, and adds the imported disks to it.
    fn draft(&self, node: &Node, mut vm: NewVm) -> Result<Draft> {
        look(node, |state| check_addresses(state, &vm.machine.cards))?;
        vm.new_disks
            .splice(0..0, self.package.disks.iter().map(|(size, _)| *size));
        let mut draft = Draft::new(node, vm)?;
        let notes = &self.package.hardware.notes;
        notes[..notes.floor_char_boundary(cluster::limits::NOTES_BYTES_MAX)]
            .clone_into(&mut draft.labels.notes);
        Ok(draft)
    }
}

/// Checks the files, and compares the `chosen` VM or a proposed one with them.
pub(crate) async fn plan(
    node: &Node,
    files: Files,
    source_vm: Option<String>,
    chosen: Option<Box<NewVm>>,
) -> Result<ImportPlan> {
    let guest = Box::pin(Guest::open(node, files, source_vm)).await?;
    await_reports(node).await;
    let (vm, warnings) = match chosen {
        Some(vm) => {
            let mut connected = NewVm::clone(&vm);
            connected
                .machine
                .cards
                .retain(|card| !card.bridge.is_empty());
            guest.draft(node, connected)?.check(node).await?;
            let warnings = look(node, |state| {
                network_warnings(state, &vm.machine.name, &vm.machine.cards)
            });
            (*vm, warnings)
        }
        None => (look(node, |state| proposal::vm(state, &guest)), Vec::new()),
    };
    let report = report::compare(&guest, &Draft::with_preset(vm.clone()));
    let disks = guest.package.disks.iter().map(|(size, image)| ImageDisk {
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
    Ok(ImportPlan {
        vm,
        disks: disks.collect(),
        warnings: [&report.changed[..], &report.dropped, &warnings].concat(),
        networks: guest
            .package
            .hardware
            .nics
            .iter()
            .map(|nic| nic.network.clone())
            .collect(),
        report,
    })
}

/// The contents of an EFI disk with a boot entry.
async fn efi_image(loader: String) -> Result<Image> {
    tasks::blocking(move || {
        let variables = vm::firmware::variables_for(&loader).map_err(|error| {
            problem!(
                Refused,
                "cannot create a UEFI boot entry on this node: {error}"
            )
        })?;
        Input::of_bytes("the UEFI boot entry", &variables)
            .and_then(Image::open)
            .map_err(image_problem)
    })
    .await?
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
    for (number, NewCard { bridge, vlan, .. }) in cards.iter().enumerate() {
        if bridge.is_empty() {
            warnings.push(format!(
                "NIC {number} needs a bridge: add `--network NAME=BRIDGE`"
            ));
            continue;
        }
        warnings.extend(vlan.map(|tag| format!("NIC {number} is in VLAN {tag}, so the VM starts only if bridge {bridge} filters VLANs")));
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
    files: Files,
    source_vm: Option<String>,
    vm: NewVm,
    running: &Running,
) -> Result<()> {
    running.step("checking the files");
    let guest = cancelable(running, Box::pin(Guest::open(node, files, source_vm))).await?;
    let vm = Draft::with_preset(vm);
    let report = report::compare(&guest, &vm);
    let warnings = look(node, |state| {
        network_warnings(state, &vm.machine.name, &vm.machine.cards)
    });
    running.warn([report.changed, report.dropped, warnings].concat());
    let efi = match guest.boot_entry(&vm) {
        Some(loader) => Some(efi_image(loader.to_owned()).await?),
        None => None,
    };
    let created = Box::pin(guest.draft(node, vm)?.create(node, Lock::None, running)).await?;
    let Package {
        disks, checksums, ..
    } = guest.package;
    let images = disks
        .iter()
        .zip(&created.disks)
        .filter_map(|((_, image), (_, disk))| Some((image.as_ref()?, disk)));
    let efi_disk = created
        .disks
        .iter()
        .find(|(resource, _)| resource == EFI)
        .map(|(_, disk)| disk);
    let images = images.chain(efi.as_ref().zip(efi_disk)).collect();
    let write = Box::pin(write_images(node, &created.operation, images, running));
    let verify = async {
        for (checksum, file) in checksums {
            checksum.verify(file).await.map_err(image_problem)?;
        }
        Ok(())
    };
    tokio::try_join!(cancelable(running, verify), write)?;
    created.commit(running).await
}
