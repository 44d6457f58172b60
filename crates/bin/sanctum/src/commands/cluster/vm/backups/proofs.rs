//! Proofs that the backups of VMs boot.

use std::io::{self, Write as _};
use std::path::PathBuf;

use api::vm_backups::{BackupProof, ProveBackup};
use base64::Engine as _;
use clap::Subcommand;

use crate::cli::Context;
use crate::commands::snapshot::view::local_time;
use crate::failure::Failure;
use crate::progress;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Restore a backup without a network, wait for its guest agent, keep a screenshot, and delete the copy
    #[command(after_help = "Examples:\n  sanctum vm backup prove mail")]
    Prove {
        /// Backup ID, or a VM name for its newest backup
        backup: String,
        /// Search only this repository
        #[arg(long)]
        repository: Option<String>,
        /// Pool for the temporary disks (default: a pool with the backup's repository)
        #[arg(long)]
        pool: Option<String>,
        /// Seconds to wait for the guest agent (default: 600)
        #[arg(long, value_name = "SECONDS")]
        boot_timeout: Option<u32>,
    },
    /// List the last backup proof of each VM
    #[command(after_help = "Examples:\n  sanctum vm backup proofs")]
    Proofs,
    /// Save the screen at the end of a VM's last backup proof
    #[command(after_help = "Examples:\n  sanctum vm backup screenshot mail")]
    Screenshot {
        /// VM name
        vm: String,
        /// New PNG file (default: VM.png)
        file: Option<PathBuf>,
    },
}

impl Command {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        match self {
            Self::Prove {
                backup,
                repository,
                pool,
                boot_timeout,
            } => {
                let request = ProveBackup {
                    backup,
                    repository,
                    pool,
                    boot_timeout,
                };
                progress::report(context, client.prove_vm_backup(&request)).await
            }
            Self::Proofs => {
                let all = client.vm_proofs().await?;
                context.output.list(
                    &all,
                    &["vm", "backup", "repository", "proved", "result"],
                    all.iter().map(row).collect(),
                )
            }
            Self::Screenshot { vm, file } => {
                let png =
                    base64::prelude::BASE64_STANDARD.decode(client.vm_proof_screenshot(&vm).await?);
                let file = file.unwrap_or_else(|| format!("{vm}.png").into());
                let written = png
                    .map_err(io::Error::other)
                    .and_then(|png| std::fs::File::create_new(&file)?.write_all(&png));
                written.map_err(|error| {
                    Failure::local(format!("cannot create {}", file.display()), &error)
                })?;
                context
                    .output
                    .done(&file, &format!("saved {}", file.display()))
            }
        }
    }
}

fn row(proof: &BackupProof) -> Vec<String> {
    let result = proof
        .problem
        .as_ref()
        .map_or_else(|| "passed".to_owned(), |why| format!("failed: {why}"));
    vec![
        proof.vm.clone(),
        proof.backup.clone(),
        proof.repository.clone(),
        local_time(proof.time),
        result,
    ]
}
