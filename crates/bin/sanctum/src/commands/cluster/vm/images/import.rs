//! `sanctum vm import`.

use std::path::{Path, PathBuf};

use api::Client;
use api::machine::{Firmware, NewVm};
use api::view::Task;
use api::vm_images::{ExportFiles, ExportImport, ImageFiles, NewImport};

use super::super::cloud_init::CloudInitOptions;
use super::super::hardware::Hardware;
use super::export::{DEFINITION, disk_files};
use super::transfer::{LocalFile, with_uploads};
use crate::cli::Context;
use crate::commands::cluster::file::Definition;
use crate::commands::cluster::role::define::Place;
use crate::commands::cluster::role::settle::{self, Goal, Patience};
use crate::failure::Failure;
use crate::{output, progress};

/// How much of an OVF descriptor is searched for file names, in bytes.
const DESCRIPTOR_BYTES_MAX: usize = 4 << 20;

#[derive(Debug, clap::Args)]
pub(crate) struct Import {
    /// Name of the new VM
    vm: String,
    /// VHDX, VHD, VMDK, qcow2 or raw disks, boot disk first; or one OVA, OVF or directory of `vm export`
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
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
            paths => {
                with_uploads(client, &open(paths)?, async |ids| {
                    self.import_images(client, ids, options).await
                })
                .await?
            }
        };
        if self.start {
            return settle::wait(context, name, Goal::Online, self.timeout).await;
        }
        context.output.done(
            &task,
            &format!("VM {name} imported\nnext: sanctum vm start {name}"),
        )
    }

    async fn import_images(
        &self,
        client: &Client,
        uploads: Vec<String>,
        options: NewVm,
    ) -> Result<Task, Failure> {
        let files = ImageFiles { uploads };
        let mut plan = progress::waiting("checking the files", client.plan_import(&files)).await?;
        let mut vm = plan.vm;
        if self.bios {
            (vm.machine.firmware, vm.secure_boot, vm.tpm) = (Firmware::Bios, false, false);
        }
        for card in vm.machine.cards.iter_mut().filter(|_| self.new_identity) {
            card.address = None;
        }
        let original = vm.machine.cards.clone();
        self.hardware.apply(&mut vm);
        vm.cloud_init = options.cloud_init;
        let machine = &mut vm.machine;
        (machine.name, machine.role, machine.offline) =
            (self.vm.clone(), options.machine.role, !self.start);
        for (card, original) in machine.cards.iter_mut().zip(&original) {
            card.address = card.address.or(original.address);
        }
        if machine.cards.iter().any(|card| card.bridge.is_empty()) {
            let next = format!(
                "add `--nic BRIDGE` for each NIC, in order; the VM has {}",
                original.len()
            );
            return Err(Failure::usage(
                format!("cannot choose the bridges for the NICs of VM {}", self.vm),
                next,
            ));
        }
        if (1..original.len()).contains(&machine.cards.len()) {
            plan.warnings.push(format!(
                "only {} of the VM's {} NICs were imported",
                machine.cards.len(),
                original.len()
            ));
        }
        let task = progress::follow(
            client,
            client
                .import_vm(&NewImport {
                    uploads: files.uploads,
                    vm,
                })
                .await?,
        )
        .await?;
        plan.warnings
            .iter()
            .chain(&task.warnings)
            .for_each(|warning| warn(warning));
        Ok(task)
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
                    start: self.start,
                };
                progress::follow(client, client.import_export(&new).await?).await
            },
        )
        .await
    }
}

/// The only files that a descriptor or definition may refer to: no links, and nothing outside its directory.
fn regular_files(directory: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let files = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_file()));
    files
        .filter_map(|entry| entry.file_name().into_string().ok())
        .collect()
}

fn is_descriptor(path: impl AsRef<Path>) -> bool {
    path.as_ref()
        .extension()
        .is_some_and(|extension| extension.eq_ignore_ascii_case("ovf"))
}

fn open(paths: &[PathBuf]) -> Result<Vec<LocalFile>, Failure> {
    let mut seen = std::collections::BTreeSet::new();
    if let Some(path) = paths
        .iter()
        .find(|path| path.canonicalize().is_ok_and(|real| !seen.insert(real)))
    {
        return Err(Failure::usage(
            format!("{} is given twice", path.display()),
            "name each disk once, boot disk first",
        ));
    }
    match paths {
        [path] if path.is_dir() => match &Vec::from_iter(
            regular_files(path)
                .into_iter()
                .filter(|name| is_descriptor(name)),
        )[..]
        {
            [name] => open_descriptor(&path.join(name)),
            _ => Err(Failure::usage(
                format!(
                    "{} has neither a {DEFINITION} nor exactly one OVF file",
                    path.display()
                ),
                "name the disk files, boot disk first; repeat a `vm export` that was interrupted",
            )),
        },
        [path] if is_descriptor(path) => open_descriptor(path),
        _ => paths
            .iter()
            .inspect(|path| warn_of_snapshots(path))
            .map(|path| LocalFile::open(path))
            .collect(),
    }
}

/// Opens an OVF descriptor, its manifest, and the files beside it whose names it contains.
fn open_descriptor(path: &Path) -> Result<Vec<LocalFile>, Failure> {
    let descriptor = LocalFile::open(path)?;
    let bytes = descriptor.read(0, DESCRIPTOR_BYTES_MAX)?;
    let text = user_text::decode(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes));
    let text = text.replace("&apos;", "'").replace("&amp;", "&");
    let text = format!(
        "{text}{}",
        percent_encoding::percent_decode_str(&text).decode_utf8_lossy()
    );
    let mut files = vec![descriptor];
    for name in regular_files(&path.with_file_name(".")) {
        let is_named = [
            format!("\"{name}\""),
            format!("'{name}'"),
            format!("./{name}"),
        ]
        .iter()
        .any(|quoted| text.contains(quoted));
        if (is_named && !is_descriptor(&name)) || path.with_extension("mf").ends_with(&name) {
            files.push(LocalFile::open(&path.with_file_name(name))?);
        }
    }
    Ok(files)
}

/// The parent of a Hyper-V checkpoint or VMware snapshot is a valid image, but its data is old.
fn warn_of_snapshots(path: &Path) {
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    let is_child = |name: &String| {
        let rest = name
            .strip_prefix(stem.trim_end_matches("-flat"))
            .unwrap_or_default()
            .to_lowercase();
        (rest.starts_with('_') && rest.contains(".avhd"))
            || (rest.starts_with("-0000") && rest.ends_with(".vmdk"))
    };
    if let Some(child) = regular_files(&path.with_file_name("."))
        .into_iter()
        .find(is_child)
    {
        warn(&format!(
            "{child} appears to hold newer data of {}, which is not imported; delete the source VM's checkpoints or snapshots first",
            path.display()
        ));
    }
}
