//! `sanctum vm import`.

use std::path::{Path, PathBuf};

use api::Client;
use api::machine::{Bus, Firmware, NewCard, NewVm, Os};
use api::view::Task;
use api::vm_images::{ExportFiles, ExportImport, ImageFiles, ImportPlan, ImportSource, NewImport};

use super::super::cloud_init::CloudInitOptions;
use super::super::hardware::{Hardware, card};
use super::export::{DEFINITION, disk_files};
use super::transfer::{LocalFile, with_uploads};
use crate::cli::Context;
use crate::commands::cluster::file::Definition;
use crate::commands::cluster::role::define::Place;
use crate::commands::cluster::role::settle::{self, Goal, Patience};
use crate::failure::Failure;
use crate::{output, progress};

#[derive(Debug, clap::Args)]
pub(crate) struct Import {
    /// Name of the new VM
    vm: String,
    /// A VM's folder, .vmx, OVF, OVA or other archive, URL, or directory of `vm export`; or disk images, boot disk first
    #[arg(required = true, value_name = "SOURCE")]
    files: Vec<PathBuf>,
    /// Show what would be kept, changed and dropped, and create nothing
    #[arg(long)]
    dry_run: bool,
    /// SHA-256, SHA-512 or SHA-1 checksum of the file or download
    #[arg(long, value_name = "HEX")]
    checksum: Option<String>,
    /// Connect the NICs on a network of the source to a bridge, such as "VM Network=br0" or DMZ=br0,vlan=20; repeatable
    #[arg(long = "network", value_name = "NAME=BRIDGE", value_parser = network, conflicts_with = "cards")]
    networks: Vec<(String, NewCard)>,
    /// Name or number of the VM, if the source has several
    #[arg(long, value_name = "NAME")]
    source_vm: Option<String>,
    /// Import the named disks as they are, even if a snapshot or overlay beside them has newer data
    #[arg(long)]
    ignore_snapshots: bool,
    /// Size to which archives may expand (default: 250 times their size, and at least 8G)
    #[arg(long, value_name = "SIZE", value_parser = user_text::size::positive)]
    unpack_limit: Option<u64>,
    /// Start the VM
    #[arg(long)]
    start: bool,
    /// Generate a new UUID and new MAC addresses, for a copy that runs beside the original
    #[arg(long)]
    new_identity: bool,
    /// Boot with BIOS, even if the image appears to need UEFI
    #[arg(long, conflicts_with_all = ["uefi", "secure_boot", "tpm"])]
    bios: bool,
    #[command(flatten)]
    timeout: Patience,
    #[command(flatten)]
    hardware: Hardware,
    #[command(flatten)]
    cloud_init: CloudInitOptions,
    #[command(flatten)]
    place: Place,
}

fn warn(text: &str) {
    eprintln!("warning: {}", output::plain(text));
}

fn network(text: &str) -> Result<(String, NewCard), String> {
    let (name, bridge) = text.split_once('=').ok_or("use the form NAME=BRIDGE")?;
    Ok((user_text::trim(name).to_owned(), card(bridge)?))
}

fn print_plan(context: &Context, plan: &ImportPlan) -> Result<(), Failure> {
    let report = &plan.report;
    let listed =
        |warning: &&String| report.changed.contains(warning) || report.dropped.contains(warning);
    plan.warnings
        .iter()
        .filter(|warning| !listed(warning))
        .for_each(|warning| warn(warning));
    let parts = [
        ("kept", &report.kept),
        ("chosen", &report.chosen),
        ("changed", &report.changed),
        ("dropped", &report.dropped),
    ];
    let fields = parts.map(|(label, lines)| {
        (
            label,
            if lines.is_empty() {
                "nothing".to_owned()
            } else {
                lines.join("\n")
            },
        )
    });
    context.output.show(plan, &output::block(fields.into()))
}

impl Import {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (client, name) = (&context.client, &self.vm);
        let mut options = NewVm::named(name.clone());
        self.hardware.apply(&mut options);
        options.cloud_init = self.cloud_init.read()?;
        self.place.put(&mut options.machine.role);
        super::check(client, Some(name.clone()), options.pool.clone()).await?;
        let task = match &self.files[..] {
            [path] if path.join(DEFINITION).exists() => {
                self.import_export(client, path, options).await?
            }
            [path] if path.ends_with(DEFINITION) => {
                self.import_export(client, &path.with_file_name("."), options)
                    .await?
            }
            _ => {
                let (files, url) = self.open()?;
                let work = async |ids| self.import_images(context, ids, url, options).await;
                match with_uploads(client, &files, work).await? {
                    Some(task) => task,
                    None => return Ok(()),
                }
            }
        };
        if self.dry_run {
            return context.output.done(&task, &format!("VM {name} can be imported with the hardware and disks of its {DEFINITION}; nothing was created"));
        }
        if self.start {
            return settle::wait(context, name, Goal::Online, self.timeout).await;
        }
        context.output.done(
            &task,
            &format!("VM {name} imported\nnext: sanctum vm start {name}"),
        )
    }

    /// The files to send, and the URL if the source is one.
    fn open(&self) -> Result<(Vec<LocalFile>, Option<api::Secret>), Failure> {
        let mut seen = std::collections::BTreeSet::new();
        if let Some(path) = self
            .files
            .iter()
            .find(|path| path.canonicalize().is_ok_and(|real| !seen.insert(real)))
        {
            return Err(Failure::usage(
                format!("{} is given twice", path.display()),
                "name each disk once, boot disk first",
            ));
        }
        let url = self
            .files
            .iter()
            .find_map(|path| path.to_str().filter(|text| text.contains("://")));
        let files = match url {
            Some(_) if self.files.len() > 1 => {
                return Err(Failure::usage(
                    "a URL must be the only source",
                    "download the files, and import their folder",
                ));
            }
            Some(_) => vm_image::Input::of_bytes("download", &[]).map(|file| vec![file]),
            None => {
                // A wrong path has the same exit code as in other commands.
                self.files
                    .iter()
                    .filter(|path| !path.is_dir())
                    .try_for_each(|path| LocalFile::open(path).map(drop))?;
                let first = &self.files[0];
                let mut beside = regular_files(&first.with_file_name(".")).into_iter();
                if first
                    .extension()
                    .is_some_and(|extension| extension == "vmdk")
                    && let Some(vmx) = beside.find(|name| name.ends_with(".vmx"))
                {
                    warn(&format!(
                        "the hardware in {vmx} is not imported; name that file or its folder to keep it"
                    ));
                }
                vm_image::gather(&self.files, !self.ignore_snapshots).map(|(files, warnings)| {
                    for warning in warnings {
                        warn(&warning);
                    }
                    files
                })
            }
        };
        let files = files.map_err(|error| Failure::usage(error.what, error.next_step))?;
        if files.is_empty() {
            return Err(Failure::usage(
                "the folder is empty",
                "name the folder with the VM's files",
            ));
        }
        Ok((
            files.into_iter().map(LocalFile::from).collect(),
            url.map(|url| api::Secret::new(url.to_owned())),
        ))
    }

    /// Returns no task for a dry run.
    async fn import_images(
        &self,
        context: &Context,
        uploads: Vec<String>,
        url: Option<api::Secret>,
        options: NewVm,
    ) -> Result<Option<Task>, Failure> {
        let client = &context.client;
        let source = ImportSource {
            uploads,
            url,
            checksum: self.checksum.clone(),
            unpack_limit: self.unpack_limit,
        };
        progress::follow(client, client.prepare_import(&source).await?).await?;
        let mut files = ImageFiles {
            uploads: source.uploads,
            source_vm: self.source_vm.clone(),
            vm: None,
        };
        let plan = progress::waiting("checking the files", client.plan_import(&files)).await?;
        let networks = plan.networks.join(", ");
        let vm = self.choose(plan, options)?;
        let connected = match vm.machine.cards.iter().all(|card| !card.bridge.is_empty()) {
            true => Ok(()),
            false => Err(Failure::usage(
                format!(
                    "cannot choose the bridges for the NICs of VM {}, whose networks are: {networks}",
                    self.vm
                ),
                "add `--network NAME=BRIDGE` for each network, or `--nic BRIDGE` for each NIC in order",
            )),
        };
        if self.dry_run {
            files.vm = Some(Box::new(vm));
            let plan = progress::waiting("checking the VM", client.plan_import(&files)).await?;
            for id in &files.uploads {
                client.remove_upload(id).await?;
            }
            return print_plan(context, &plan).and(connected).map(|()| None);
        }
        connected?;
        let new = NewImport {
            uploads: files.uploads,
            source_vm: files.source_vm,
            vm,
        };
        let task = progress::follow(client, client.import_vm(&new).await?).await?;
        task.warnings.iter().for_each(|warning| warn(warning));
        Ok(Some(task))
    }

    /// The proposed VM with the options applied.
    fn choose(&self, plan: ImportPlan, options: NewVm) -> Result<NewVm, Failure> {
        let (mut vm, networks) = (plan.vm, plan.networks);
        if self.bios {
            (vm.machine.firmware, vm.secure_boot, vm.tpm) = (Firmware::Bios, false, false);
        }
        if self.new_identity {
            vm.machine.bios_uuid = None;
            vm.machine
                .cards
                .iter_mut()
                .for_each(|card| card.address = None);
        }
        // IDE needs the i440fx chipset, which these options rule out.
        if vm.machine.bus == Bus::Ide
            && (options.secure_boot
                || options.os == Some(Os::Windows11)
                || options.machine.kind.is_some())
        {
            vm.machine.bus = Bus::Sata;
        }
        let original = vm.machine.cards.clone();
        self.hardware.apply(&mut vm);
        vm.cloud_init = options.cloud_init;
        let machine = &mut vm.machine;
        (machine.name, machine.role, machine.offline) =
            (self.vm.clone(), options.machine.role, !self.start);
        self.connect(&mut machine.cards, &original, &networks)?;
        Ok(vm)
    }

    /// Applies `--network`, and gives each NIC what its options leave to the source.
    fn connect(
        &self,
        cards: &mut [NewCard],
        original: &[NewCard],
        networks: &[String],
    ) -> Result<(), Failure> {
        for (name, mapped) in &self.networks {
            let is_named = |network: &String| network.to_lowercase() == name.to_lowercase();
            if !networks.iter().any(is_named) {
                return Err(Failure::usage(
                    format!(
                        "the source has no network {name:?}; its networks are: {}",
                        networks.join(", ")
                    ),
                    "correct `--network`, or use `--nic BRIDGE`",
                ));
            }
            for (card, _) in cards
                .iter_mut()
                .zip(networks)
                .filter(|(_, network)| is_named(network))
            {
                card.clone_from(mapped);
            }
        }
        for (card, original) in cards.iter_mut().zip(original) {
            (card.address, card.model) = (
                card.address.or(original.address),
                card.model.or(original.model),
            );
            card.vlan = card.vlan.or(original.vlan).filter(|tag| *tag != 0);
            card.disconnected |= original.disconnected;
        }

        Ok(())
    }

    async fn import_export(
        &self,
        client: &Client,
        directory: &Path,
        mut options: NewVm,
    ) -> Result<Task, Failure> {
        let (definition, pool) = (directory.join(DEFINITION), options.pool.take());
        options.machine.role = api::cluster::RoleText::default();
        if self.bios
            || serde_json::json!(options) != serde_json::json!(NewVm::named(self.vm.clone()))
        {
            return Err(Failure::usage(
                "hardware and cloud-init options do not apply to an export",
                format!("edit {} instead", definition.display()),
            ));
        }
        if self.checksum.is_some() || self.source_vm.is_some() || !self.networks.is_empty() {
            return Err(Failure::usage(
                "`--checksum`, `--source-vm` and `--network` do not apply to an export",
                format!("read or edit {} instead", definition.display()),
            ));
        }
        let mut role = Definition::load(&definition)?.role(None)?;
        if self.start && super::super::machine_of(&role).is_some_and(|machine| machine.template) {
            return Err(Failure::usage(
                "the export is a template, which cannot be started",
                "import it without `--start`, then run `sanctum vm clone`",
            ));
        }
        self.place.put(&mut role);
        let ((disks, names), present) = (disk_files(&role), regular_files(directory));
        let files = names.iter().map(|name| match present.contains(name) {
            true => LocalFile::open(&directory.join(name)),
            false => Err(Failure::usage(
                format!("the export in {} has no file {name}", directory.display()),
                "copy the whole directory; links are not followed",
            )),
        });
        with_uploads(
            client,
            &files.collect::<Result<Vec<_>, _>>()?,
            async |ids| {
                let files = ExportFiles {
                    role,
                    disks: disks.into_iter().zip(ids).collect(),
                };
                let new = ExportImport {
                    name: self.vm.clone(),
                    files,
                    pool,
                    new_identity: self.new_identity,
                    dry_run: self.dry_run,
                    start: self.start,
                };
                progress::follow(client, client.import_export(&new).await?).await
            },
        )
        .await
    }
}

/// The only files that a definition may refer to: no links, and nothing outside its directory.
fn regular_files(directory: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let files = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_file()));
    files
        .filter_map(|entry| entry.file_name().into_string().ok())
        .collect()
}
