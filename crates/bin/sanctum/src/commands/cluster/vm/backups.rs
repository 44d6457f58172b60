//! Snapshots, backups and schedules of VMs on pool disks.

mod proofs;
mod schedule;
mod snapshots;

use api::vm_backups::{NewVmBackup, RestoreVm, VmBackup, VmBackupQuery};
use api::{Code, Problem};
use clap::{Args, Subcommand};
use user_text::size;

pub(crate) use self::snapshots::DiskSnapshot;
pub(super) use self::snapshots::list as list_snapshots;
use super::selection::Vms;
use crate::cli::Context;
use crate::commands::nothing_done;
use crate::commands::snapshot::view::local_time;
use crate::failure::Failure;
use crate::progress;
use crate::prompt::Consent;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    #[command(flatten)]
    Snapshots(snapshots::VmSnapshot),
    /// Back up VMs, and list, prove and delete their backups
    #[command(subcommand)]
    #[command(after_help = "Examples:\n  sanctum vm backup run mail\n  sanctum vm backup list")]
    Backup(Backup),
    /// Restore a backup as a VM on new disks
    ///
    /// The VM keeps its UUID and MAC addresses, unless a VM of this cluster has them.
    #[command(after_help = "Examples:\n  sanctum vm restore mail --start\n  \
        sanctum vm restore 5f2c81d0 mail-test --bridge br0=lab")]
    Restore(Restore),
    /// List or download files from a backup or snapshot of a VM
    #[command(
        after_help = "Examples:\n  sanctum vm files mail\n  sanctum vm files mail /sda1/etc/hosts --to ."
    )]
    Files {
        /// VM name
        vm: String,
        #[command(flatten)]
        files: crate::commands::files::Files,
    },
    /// Schedule snapshots and backups of VMs
    #[command(subcommand)]
    #[command(after_help = "Examples:\n  sanctum vm schedule list")]
    Schedule(schedule::Command),
}

#[derive(Debug, Subcommand)]
pub(crate) enum Backup {
    /// Back up the disks and definition of a VM, with the guest's file systems frozen
    #[command(visible_alias = "create")]
    #[command(after_help = "Examples:\n  sanctum vm backup run mail --repository nas")]
    Run {
        #[command(flatten)]
        vms: Vms,
        /// Backup repository (default: the only repository of the VM's pool)
        #[arg(long)]
        repository: Option<String>,
        /// Read all data instead of only the changed blocks
        #[arg(long)]
        full: bool,
    },
    /// List the complete backups of VMs, oldest first
    #[command(after_help = "Examples:\n  sanctum vm backup list mail")]
    List {
        /// Show only the backups of this VM
        vm: Option<String>,
        /// Show only this repository
        #[arg(long)]
        repository: Option<String>,
    },
    #[command(flatten)]
    Proofs(proofs::Command),
    /// Delete a backup that this cluster made
    #[command(after_help = "Examples:\n  sanctum vm backup delete 5f2c81d0")]
    Delete {
        /// Backup ID
        id: String,
        /// Search only this repository
        #[arg(long)]
        repository: Option<String>,
        #[command(flatten)]
        consent: Consent,
    },
}

/// Arguments of `vm restore`.
#[derive(Args, Debug)]
pub(crate) struct Restore {
    /// Backup ID, or a VM name for its newest backup
    backup: String,
    /// Name of the new VM (default: the original name, with "-restored" if that is in use)
    name: Option<String>,
    /// Search only this repository
    #[arg(long)]
    repository: Option<String>,
    /// Pool for the disks (default: the only pool with the backup's repository)
    #[arg(long)]
    pool: Option<String>,
    /// Connect the NICs of bridge OLD to bridge NEW; repeat for each bridge
    #[arg(long = "bridge", value_name = "OLD=NEW", value_parser = bridge)]
    bridges: Vec<(String, String)>,
    /// Generate a new UUID and new MAC addresses, for a VM whose original runs in another cluster
    #[arg(long)]
    new_identity: bool,
    /// Leave the cables of all NICs unplugged, so that the guest cannot conflict with its original
    #[arg(long)]
    disconnected: bool,
    /// Start the VM
    #[arg(long)]
    start: bool,
}

fn bridge(text: &str) -> Result<(String, String), &'static str> {
    let (old, new) = text
        .split_once('=')
        .ok_or("expected OLD=NEW, such as br0=br1")?;
    Ok((old.to_owned(), new.to_owned()))
}

impl Command {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Self::Snapshots(command) => command.run(context).await,
            Self::Files { vm, files } => Box::pin(files.run(context, Some(vm), None)).await,
            Self::Backup(command) => command.run(context).await,
            Self::Schedule(command) => command.run(context).await,
            Self::Restore(restore) => {
                let request = RestoreVm {
                    backup: restore.backup,
                    name: restore.name,
                    repository: restore.repository,
                    pool: restore.pool,
                    bridges: restore.bridges.into_iter().collect(),
                    new_identity: restore.new_identity,
                    start: restore.start,
                    disconnected: restore.disconnected,
                };
                progress::report(context, context.client.restore_vm(&request)).await
            }
        }
    }
}

impl Backup {
    async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        match self {
            Self::Proofs(command) => command.run(context).await,
            Self::Run {
                vms,
                repository,
                full,
            } => {
                let new = NewVmBackup { repository, full };
                let run =
                    async |vm: &str| progress::report(context, client.back_up_vm(vm, &new)).await;
                vms.with_templates().each(context, run).await
            }
            Self::List { vm, repository } => {
                let all = client.vm_backups(&VmBackupQuery { vm, repository }).await?;
                context
                    .output
                    .list(&all, &COLUMNS, all.iter().map(row).collect())
            }
            Self::Delete {
                id,
                repository,
                consent,
            } => {
                let mut all = client
                    .vm_backups(&VmBackupQuery {
                        vm: None,
                        repository,
                    })
                    .await?;
                all.retain(|backup| backup.id.starts_with(&id.to_ascii_lowercase()));
                let [
                    VmBackup {
                        vm,
                        repository,
                        created,
                        ..
                    },
                ] = &all[..]
                else {
                    let (code, what) = match all.len() {
                        0 => (Code::NotFound, format!("no VM backup has the ID {id}")),
                        _ => (
                            Code::InvalidRequest,
                            format!("several VM backups match {id}"),
                        ),
                    };
                    return Err(Problem::new(code, what)
                        .next("give an ID and repository from `sanctum vm backup list`")
                        .into());
                };
                let what = format!(
                    "This deletes the backup of VM {vm} from {} in repository {repository}.",
                    local_time(*created)
                );
                if !consent.given(&what, "Delete the backup?")? {
                    return nothing_done(context);
                }
                progress::report(context, client.remove_vm_backup(repository, &id)).await
            }
        }
    }
}

const COLUMNS: [&str; 8] = [
    "id",
    "vm",
    "created",
    "consistency",
    "size",
    "stored",
    "repository",
    "schedule",
];

fn row(backup: &VmBackup) -> Vec<String> {
    vec![
        backup.short_id().to_owned(),
        backup.renamed_to.as_ref().map_or_else(
            || backup.vm.clone(),
            |name| format!("{name} (was {})", backup.vm),
        ),
        local_time(backup.created),
        backup.consistency.to_string(),
        size::show(backup.size),
        size::show(backup.stored_bytes),
        backup.repository.clone(),
        backup.schedule.clone().unwrap_or_default(),
    ]
}
