//! `sanctum vm snapshots`, `vm rollback`, `vm delete-snapshot` and `cluster disk snapshot`.

use api::machine::NewVmSnapshot;
use api::vm_backups::{PoolRollback, PoolSnapshot};
use clap::{Args, Subcommand};

use crate::cli::Context;
use crate::commands::nothing_done;
use crate::commands::snapshot::view::local_time;
use crate::failure::Failure;
use crate::progress;
use crate::prompt::Consent;

#[derive(Debug, Subcommand)]
pub(crate) enum VmSnapshot {
    /// List the snapshots of a VM on pool disks, oldest first
    #[command(after_help = "Examples:\n  sanctum vm snapshots mail")]
    Snapshots {
        /// VM name
        vm: String,
    },
    /// Roll the disks and hardware of a stopped VM back to a snapshot
    ///
    /// The current data is first saved in a safety snapshot. Any saved memory is lost. All snapshots are kept.
    #[command(after_help = "Examples:\n  sanctum vm rollback mail before-upgrade")]
    Rollback {
        /// VM name
        vm: String,
        /// Snapshot name
        #[arg(value_parser = crate::commands::snapshot::name())]
        name: String,
        #[command(flatten)]
        flags: RollbackFlags,
    },
    /// Delete a snapshot of a VM
    #[command(after_help = "Examples:\n  sanctum vm delete-snapshot mail before-upgrade")]
    DeleteSnapshot {
        /// VM name
        vm: String,
        /// Snapshot name
        #[arg(value_parser = crate::commands::snapshot::name())]
        name: String,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum DiskSnapshot {
    /// List the snapshots of a pool disk, oldest first
    #[command(after_help = "Examples:\n  sanctum cluster disk snapshot list data")]
    List {
        /// Cluster disk name
        disk: String,
    },
    /// Take a crash-consistent snapshot of a pool disk
    #[command(after_help = "Examples:\n  sanctum cluster disk snapshot create data monday")]
    Create(Name),
    /// Roll a pool disk back to a snapshot; its role must be stopped, and a safety snapshot is taken first
    #[command(after_help = "Examples:\n  sanctum cluster disk snapshot rollback data monday")]
    Rollback {
        #[command(flatten)]
        snapshot: Name,
        #[command(flatten)]
        flags: RollbackFlags,
    },
    /// Delete a snapshot of a pool disk
    #[command(after_help = "Examples:\n  sanctum cluster disk snapshot delete data monday")]
    Delete(Name),
}

#[derive(Args, Debug)]
pub(crate) struct Name {
    /// Cluster disk name
    disk: String,
    /// Snapshot name
    #[arg(value_parser = crate::commands::snapshot::name())]
    name: String,
}

impl VmSnapshot {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        let task = match self {
            Self::Snapshots { vm } => return list(context, &client.vm_snapshots(&vm).await?),
            Self::DeleteSnapshot { vm, name } => client.remove_vm_snapshot(&vm, &name).await?,
            Self::Rollback { vm, name, flags } => {
                if !flags.confirm(&format!("VM {vm}"), &name)? {
                    return nothing_done(context);
                }
                client.roll_back_vm(&vm, &name, &flags.options()).await?
            }
        };
        progress::report_task(context, task).await
    }
}

impl DiskSnapshot {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        let task = match self {
            Self::List { disk } => return list(context, &client.disk_snapshots(&disk).await?),
            Self::Create(Name { disk, name }) => {
                client
                    .add_disk_snapshot(&disk, &NewVmSnapshot { name })
                    .await?
            }
            Self::Delete(Name { disk, name }) => client.remove_disk_snapshot(&disk, &name).await?,
            Self::Rollback {
                snapshot: Name { disk, name },
                flags,
            } => {
                if !flags.confirm(&format!("disk {disk}"), &name)? {
                    return nothing_done(context);
                }
                client
                    .roll_back_disk(&disk, &name, &flags.options())
                    .await?
            }
        };
        progress::report_task(context, task).await
    }
}

#[derive(Args, Debug)]
pub(crate) struct RollbackFlags {
    /// Discard the current data, for example if the pool has no room for a safety snapshot
    #[arg(long)]
    no_safety_snapshot: bool,
    #[command(flatten)]
    consent: Consent,
}

impl RollbackFlags {
    const fn options(&self) -> PoolRollback {
        PoolRollback {
            no_safety_snapshot: self.no_safety_snapshot,
        }
    }

    fn confirm(&self, object: &str, name: &str) -> Result<bool, Failure> {
        let what = match self.no_safety_snapshot {
            true => format!("This discards all changes to {object} since snapshot {name}."),
            false => format!(
                "This rolls {object} back to snapshot {name}. A safety snapshot keeps the current data."
            ),
        };
        self.consent.given(&what, "Roll back?")
    }
}

pub(crate) fn list(context: &Context, all: &[PoolSnapshot]) -> Result<(), Failure> {
    let row = |one: &PoolSnapshot| {
        vec![
            one.name.clone(),
            local_time(one.created),
            one.consistency.to_string(),
            one.disks.join(", "),
            one.problem
                .as_ref()
                .map_or_else(|| "complete".to_owned(), |why| format!("incomplete: {why}")),
        ]
    };
    let columns = ["name", "created", "consistency", "disks", "state"];
    context
        .output
        .list(&all, &columns, all.iter().map(row).collect())
}
