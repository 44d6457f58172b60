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
    /// Create a VM from disk images, an OVA or OVF, or an export
    #[command(
        after_help = "Examples:\n  sanctum vm import mail mail.vhdx data.vhdx --memory 8G --nic br0 --start\n  sanctum vm import wiki wiki.ova"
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

/// Finds a wrong `--pool` before a long upload. The service checks it only afterwards.
async fn check_pool(client: &Client, pool: Option<&str>) -> Result<(), Failure> {
    match pool {
        _ if transfer::is_local(client) => Ok(()),
        Some(pool) => Ok(client.cluster_pool(pool).await.map(drop)?),
        None => match client.cluster_pools().await?.len() {
            0 => Err(Failure::usage(
                "the cluster has no pool",
                "add one with `sanctum cluster pool add`",
            )),
            1 => Ok(()),
            _ => Err(Failure::usage(
                "the cluster has several pools",
                "choose one with `--pool`",
            )),
        },
    }
}
