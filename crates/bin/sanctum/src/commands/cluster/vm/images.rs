//! Commands for import and export of VMs, and the ISO library.

mod export;
mod import;
mod iso;
mod transfer;

use api::Client;
pub(super) use iso::ensure_iso;

use super::{Context, Failure};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Create a VM from a folder, archive, URL or disk images
    #[command(
        after_help = "Examples:\n  sanctum vm import mail mail.vhdx data.vhdx --memory 8G --nic br0 --start\n  sanctum vm import wiki wiki.ova\n  sanctum vm import db /mnt/datastore/db --network \"VM Network=br0\" --dry-run"
    )]
    Import(Box<import::Import>),
    /// Write a stopped VM's definition and disks (as qcow2) to a directory
    #[command(after_help = "Examples:\n  sanctum vm export mail /mnt/usb/mail")]
    Export(export::Export),
    /// Manage the ISO library
    #[command(subcommand)]
    Iso(iso::Command),
}

impl Command {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Self::Import(import) => Box::pin(import.run(context)).await,
            Self::Export(export) => Box::pin(export.run(context)).await,
            Self::Iso(command) => Box::pin(command.run(context)).await,
        }
    }
}

/// Finds a wrong name or `--pool` before a long upload.
async fn check(client: &Client, vm: Option<String>, pool: Option<String>) -> Result<(), Failure> {
    let is_usage = pool.is_none() && !transfer::is_local(client);
    match client
        .check_import(&api::vm_images::ImportCheck { vm, pool })
        .await
    {
        Err(api::ClientError::Problem(it))
            if is_usage && matches!(it.code, api::Code::NotFound | api::Code::InvalidRequest) =>
        {
            Err(Failure::usage(it.what, it.next_step))
        }
        checked => Ok(checked?),
    }
}
