//! The name, notes and tags of VMs.

use std::path::PathBuf;

use api::machine::{LabelVm, RenameVm};
use clap::Subcommand;

use super::selection::Vms;
use crate::cli::Context;
use crate::failure::Failure;
use crate::{input, progress};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Rename a stopped or saved VM; it keeps its disks, snapshots, backups and schedules
    #[command(after_help = "Examples:\n  sanctum vm rename mail mail-old")]
    Rename {
        /// VM name
        vm: String,
        /// New name
        name: String,
    },
    /// Show or replace the notes of a VM
    #[command(after_help = "Examples:\n  sanctum vm notes mail 'Restart only at night'")]
    Notes {
        /// VM name
        vm: String,
        /// New notes; '' removes them. Put -- before text that starts with a hyphen
        text: Option<String>,
        /// Read the new notes from this file; `-` is standard input
        #[arg(long, conflicts_with = "text")]
        file: Option<PathBuf>,
    },
    /// Add or remove tags; other commands and schedules take tag:NAME instead of a VM name
    #[command(after_help = "Examples:\n  sanctum vm tag mail web --add production --remove test")]
    Tag {
        #[command(flatten)]
        vms: Vms,
        /// Tags to add, separated by commas
        #[arg(
            long,
            value_name = "TAGS",
            value_delimiter = ',',
            required_unless_present = "remove"
        )]
        add: Vec<String>,
        /// Tags to remove, separated by commas
        #[arg(long, value_name = "TAGS", value_delimiter = ',')]
        remove: Vec<String>,
    },
}

impl Command {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        match self {
            Self::Rename { vm, name } => {
                progress::report(context, client.rename_vm(&vm, &RenameVm { name })).await
            }
            Self::Notes {
                vm,
                text: None,
                file: None,
            } => {
                let notes = client.machine(&vm).await?.labels.notes;
                context.output.done(&notes, &notes)
            }
            Self::Notes { vm, text, file } => {
                let read = file.map(|file| input::text(&file, api::limits::BODY_BYTES_MAX as u64));
                let change = LabelVm {
                    notes: read.transpose()?.or(text),
                    ..LabelVm::default()
                };
                progress::report(context, client.label_vm(&vm, &change)).await
            }
            Self::Tag { vms, add, remove } => {
                let change = LabelVm {
                    notes: None,
                    add_tags: add,
                    remove_tags: remove,
                };
                vms.with_templates()
                    .each(context, async |vm| {
                        progress::report(context, client.label_vm(vm, &change)).await
                    })
                    .await
            }
        }
    }
}
