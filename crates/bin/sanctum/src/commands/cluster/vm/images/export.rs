//! `sanctum vm export`.

use std::fs::{self, DirBuilder, File};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::PathBuf;

use api::cluster::{Kind, RoleText};
use api::view::Task;
use api::vm_images::ExportFiles;

use super::transfer::{LocalFile, is_local, with_uploads};
use crate::cli::Context;
use crate::commands::cluster::file;
use crate::failure::Failure;
use crate::progress;

/// The VM file of an export. It is written last, so an export without it is incomplete.
pub(super) const DEFINITION: &str = "vm.toml";

#[derive(Debug, clap::Args)]
pub(crate) struct Export {
    /// VM name
    vm: String,
    /// New or empty directory
    directory: PathBuf,
}

/// The cluster disks of a definition, and the names of their files.
pub(super) fn disk_files(role: &RoleText) -> (Vec<String>, Vec<String>) {
    let disks = role
        .resources
        .values()
        .filter_map(|resource| match &resource.kind {
            Kind::Disk { disk } => Some((disk.clone(), format!("{disk}.qcow2"))),
            _ => None,
        });
    disks.unzip()
}

impl Export {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (vm, shown) = (&self.vm, self.directory.display());
        if !is_local(&context.client) {
            return Err(Failure::usage(
                format!("cannot export VM {vm} to another host"),
                "run the command on a node; the directory can be a network share",
            ));
        }
        let role = context.client.export_definition(vm).await?;
        let existing = fs::read_dir(&self.directory).map(|entries| {
            entries
                .flatten()
                .any(|entry| entry.file_name() != "lost+found")
        });
        match existing {
            Ok(true) => {
                return Err(Failure::usage(
                    format!("cannot export VM {vm}: {shown} is not empty"),
                    "give a new directory",
                ));
            }
            Ok(false) => {}
            Err(_) => DirBuilder::new()
                .mode(0o700)
                .create(&self.directory)
                .map_err(|error| Failure::local(format!("cannot create {shown}"), &error))?,
        }
        let mut files = Vec::new();
        let result = self.write(context, role, &mut files).await;
        if result.is_err() {
            for file in files {
                let _ = fs::remove_file(self.directory.join(file.name));
            }
            if existing.is_err() {
                let _ = fs::remove_dir(&self.directory);
            }
        }
        context
            .output
            .done(&result?, &format!("VM {vm} exported to directory {shown}"))
    }

    async fn write(
        &self,
        context: &Context,
        role: RoleText,
        files: &mut Vec<LocalFile>,
    ) -> Result<Task, Failure> {
        let failed = |error| {
            Failure::local(
                format!("cannot write to {}", self.directory.display()),
                &error,
            )
        };
        let create = |name: String| {
            let file = File::options()
                .read(true)
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(self.directory.join(&name));
            file.map(|file| LocalFile::new(name, file, 0))
                .map_err(failed)
        };
        let (client, text, (disks, names)) =
            (&context.client, file::shortest(&role)?, disk_files(&role));
        // Until it is renamed, this file keeps `vm import` from taking the directory for a folder of complete disks.
        files.push(create(format!("{DEFINITION}.part"))?);
        for name in names {
            files.push(create(name)?);
        }
        let task = with_uploads(client, &files[1..], async |ids| {
            let export = ExportFiles {
                role,
                disks: disks.into_iter().zip(ids).collect(),
            };
            progress::follow(client, client.export_vm(&self.vm, &export).await?).await
        })
        .await?;
        let (mut definition, part) = (&*files[0].file, self.directory.join(&files[0].name));
        let written = definition
            .write_all(text.as_bytes())
            .and_then(|()| definition.sync_all());
        written
            .and_then(|()| fs::rename(part, self.directory.join(DEFINITION)))
            .map_err(failed)?;
        // Some network file systems cannot sync a directory.
        let _ = File::open(&self.directory).and_then(|directory| directory.sync_all());
        Ok(task)
    }
}
