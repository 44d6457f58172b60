//! `sanctum backup`: backups of devices in restic repositories.

mod password;
pub(crate) mod repository;

use std::path::PathBuf;

use api::backup::{
    BackupInfo, BackupTaskReport, NewBackup, PruneBackups, RepairBackups, RestoreBackup,
    VerifyBackups,
};
use api::view::Task;
use api::{Code, Problem, problem};
use clap::{Args, Subcommand};
use user_text::shell;

use crate::cli::Context;
use crate::commands::device::create::absolute;
use crate::commands::schedule::KeepArgs;
use crate::commands::snapshot::view::local_time;
use crate::commands::{count, nothing_done};
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::prompt::{self, Consent};
use crate::{progress, size};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Manage backup repositories
    #[command(subcommand)]
    Repository(repository::Command),
    /// Back up a running device, or several as a consistency group
    ///
    /// After the first backup, only changed blocks are read. Ctrl-C cancels. For regular backups, see
    /// `sanctum schedule create`.
    #[command(
        after_help = "Examples:\n  sanctum backup run data --repository nas\n  \
        sanctum backup run data logs --snapshot before-upgrade --repository nas"
    )]
    Run {
        /// Device names
        #[arg(value_name = "DEVICE", required = true)]
        devices: Vec<String>,
        #[command(flatten)]
        repository: RepositoryArg,
        /// Back up this snapshot instead of the current data
        #[arg(long, value_name = "NAME")]
        snapshot: Option<String>,
        /// Read all data instead of only the changed blocks
        #[arg(long)]
        full: bool,
    },
    /// List backups, oldest first
    #[command(
        after_help = "Examples:\n  sanctum backup list\n  sanctum backup list data --repository nas"
    )]
    List {
        /// Show only this device
        device: Option<String>,
        /// Show only this repository
        #[arg(long, value_name = "NAME")]
        repository: Option<String>,
    },
    /// Read all data in a repository and check that every backup is complete
    #[command(after_help = "Examples:\n  sanctum backup verify --repository nas")]
    Verify {
        #[command(flatten)]
        repository: RepositoryArg,
        /// Check only the structure, without reading all data
        #[arg(long)]
        quick: bool,
        /// Also restore the newest backup of each device, discarding the data
        #[arg(long)]
        test_restore: bool,
    },
    /// Repair a damaged repository
    ///
    /// Reads all data, recovers what is intact and rebuilds the index. Fails if a backup remains incomplete or missing.
    #[command(after_help = "Examples:\n  sanctum backup repair --repository nas")]
    Repair {
        #[command(flatten)]
        repository: RepositoryArg,
        /// Read only the data that is known to be damaged
        #[arg(long)]
        quick: bool,
        /// Forget missing backups, and delete incomplete backups of devices that have a newer complete one
        #[arg(long)]
        accept_loss: bool,
    },
    /// Restore a backup as a new device, or into the existing device
    ///
    /// Without --in-place, no existing device is changed. The new device is a thin image, and no initiator has access to it.
    #[command(
        after_help = "Examples:\n  sanctum backup restore data --repository nas\n  \
        sanctum backup restore data --in-place --repository nas\n  \
        sanctum backup restore 4f2a91c7 data-monday --repository nas"
    )]
    Restore(Restore),
    /// Save a site's configuration backup from a repository to a file, for `cluster restore` or `host restore`
    #[command(
        after_help = "Examples:\n  sanctum backup get-config cluster:office site.backup --repository nas"
    )]
    GetConfig {
        /// A backup ID, or a name in `sanctum backup list` for its newest backup
        backup: String,
        /// File to create
        file: PathBuf,
        #[command(flatten)]
        repository: RepositoryArg,
    },
    /// Delete backups and free unused space
    ///
    /// The --keep rules apply to each device in the repository separately, including the devices of other hosts.
    /// Without rules or IDs, no backup is deleted.
    #[command(
        after_help = "Examples:\n  sanctum backup prune --repository nas --keep-daily 7 --dry-run\n  \
        sanctum backup prune 4f2a91c7 --repository nas"
    )]
    #[command(alias = "delete")]
    Prune(Prune),
}

/// Selects one repository.
#[derive(Args, Debug)]
pub(crate) struct RepositoryArg {
    /// Repository name; optional if there is only one
    #[arg(long, value_name = "NAME")]
    repository: Option<String>,
}

/// Arguments of `backup restore`.
#[derive(Args, Debug)]
pub(crate) struct Restore {
    /// A backup ID, or a device name for the newest backup of that device
    backup: String,
    /// Name of the new device (default: the original name, or NAME-restored if that is in use), or the device for --in-place
    new: Option<String>,
    #[command(flatten)]
    repository: RepositoryArg,
    /// New image file (default: beside the original image, or in the service's image directory)
    #[arg(long, value_name = "FILE")]
    path: Option<PathBuf>,
    /// Restore into a new RBD image in this Ceph pool (default for an existing RBD device: its pool)
    #[arg(long, conflicts_with = "path")]
    pool: Option<String>,
    /// Encrypt the new device (default if the original was encrypted)
    #[arg(long)]
    encrypt: bool,
    /// Store the data unencrypted even if the original was encrypted
    #[arg(long, conflicts_with = "encrypt")]
    no_encrypt: bool,
    /// Keep the original serial number and NAA identifier, to replace a lost device
    #[arg(long)]
    keep_identity: bool,
    /// Restore into the existing device, which keeps its identity, LUNs and schedules; its previous image is kept
    #[arg(long)]
    in_place: bool,
    /// Restore the intact part of a damaged backup, and list the lost ranges, which read as zeros
    #[arg(long)]
    salvage: bool,
    #[command(flatten)]
    consent: Consent,
}

/// Arguments of `backup prune`.
#[derive(Args, Debug)]
pub(crate) struct Prune {
    /// Backups to delete
    #[arg(value_name = "ID")]
    backups: Vec<String>,
    #[command(flatten)]
    repository: RepositoryArg,
    /// Delete only backups of this device
    #[arg(long)]
    device: Option<String>,
    #[command(flatten)]
    keep: KeepArgs,
    /// List the backups that would be deleted, and change nothing
    #[arg(long, alias = "preview")]
    dry_run: bool,
    /// Free unused space at once, without the grace period
    #[arg(long)]
    free_now: bool,
    #[command(flatten)]
    consent: Consent,
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        let task = match self {
            Self::Repository(command) => return command.run(context).await,
            Self::List { device, repository } => return list(context, device, repository).await,
            Self::Restore(restore) => return restore.run(context).await,
            Self::Prune(prune) => return prune.run(context).await,
            Self::GetConfig {
                backup,
                file,
                repository,
            } => return get_config(context, &backup, &file, repository).await,
            Self::Run {
                devices,
                repository,
                snapshot,
                full,
            } => {
                let request = NewBackup {
                    devices,
                    snapshot,
                    full,
                };
                client
                    .run_backup(&repository.name(context).await?, &request)
                    .await?
            }
            Self::Repair {
                repository,
                quick,
                accept_loss,
            } => {
                let request = RepairBackups { quick, accept_loss };
                client
                    .repair_backups(&repository.name(context).await?, &request)
                    .await?
            }
            Self::Verify {
                repository,
                quick,
                test_restore,
            } => {
                let request = VerifyBackups {
                    quick,
                    test_restore,
                };
                client
                    .verify_backups(&repository.name(context).await?, &request)
                    .await?
            }
        };
        let report = follow(context, task).await?;
        print(context, &report)
    }
}

async fn get_config(
    context: &Context,
    backup: &str,
    file: &std::path::Path,
    repository: RepositoryArg,
) -> Result<(), Failure> {
    let shown = file.display();
    if file.exists() {
        return Err(problem!(AlreadyExists, "{shown} already exists")
            .next("choose another file name")
            .into());
    }
    let repository = repository.name(context).await?;
    let text = progress::waiting(
        "reading the backup",
        context.client.stored_configuration(&repository, backup),
    )
    .await?;
    let label = settings::backup::Backup::parse(&text)
        .map_err(|error| Problem::new(Code::Refused, error.to_string()))?
        .label;
    let written = atomic_file::AtomicFile::new(file)
        .unique_temporary()
        .write(text.as_bytes());
    written.map_err(|error| Failure::local(format!("cannot write {shown}"), &error.source))?;
    context.output.done(
        &label,
        &format!(
            "the backup of {} from {:.0} is saved to {shown}",
            label.name, label.created
        ),
    )
}

/// The given repository, or all repositories.
async fn names(context: &Context, given: Option<String>) -> Result<Vec<String>, Failure> {
    if let Some(name) = given {
        return Ok(vec![name]);
    }
    let views = context.client.repositories().await?;
    Ok(views.into_iter().map(|view| view.settings.name).collect())
}

impl RepositoryArg {
    async fn name(self, context: &Context) -> Result<String, Failure> {
        match &names(context, self.repository).await?[..] {
            [name] => Ok(name.clone()),
            [] => Err(problem!(NotFound, "this host has no backup repository")
                .next("add one with `sanctum backup repository create`")
                .into()),
            names => Err(Failure::usage(
                format!(
                    "this host has several backup repositories: {}",
                    names.join(", ")
                ),
                "choose one with --repository NAME",
            )),
        }
    }
}

async fn follow(context: &Context, task: Task) -> Result<Box<BackupTaskReport>, Failure> {
    Ok(progress::follow(&context.client, task)
        .await?
        .report
        .unwrap_or_default())
}

fn print(context: &Context, report: &BackupTaskReport) -> Result<(), Failure> {
    context.output.done(report, &report.summary.join("\n"))
}

const HEADER: [&str; 9] = [
    "id",
    "repository",
    "host",
    "device",
    "created",
    "size",
    "stored",
    "schedule",
    "notes",
];

fn rows(backups: &[BackupInfo]) -> Vec<Vec<String>> {
    let row = |backup: &BackupInfo| {
        vec![
            backup.short_id().to_owned(),
            backup.repository.clone(),
            backup.host.clone(),
            backup.device.clone(),
            local_time(backup.created),
            size::show(backup.size),
            size::show(backup.stored_bytes),
            backup.schedule.clone().unwrap_or_default(),
            match (backup.damaged, backup.held) {
                (true, _) => "damaged",
                (false, true) => "held",
                (false, false) => "",
            }
            .to_owned(),
        ]
    };
    backups.iter().map(row).collect()
}

/// A repository that fails does not hide the backups in the others.
async fn list(
    context: &Context,
    device: Option<String>,
    repository: Option<String>,
) -> Result<(), Failure> {
    let (mut backups, mut result) = (Vec::new(), Ok(()));
    let names = names(context, repository).await?;
    if names.is_empty()
        && context.output.format == Format::Table
        && context
            .client
            .site()
            .await
            .is_ok_and(|site| site.managed_by.is_some())
    {
        eprintln!(
            "note: this host has no repository; see `sanctum vm backup list`, or add `--on HOST` for another SAN"
        );
    }
    for name in &names {
        let listed = progress::waiting(
            &format!("read repository {name}"),
            context.client.backups(name),
        )
        .await;
        let added = listed.map(|listed| backups.extend(listed));
        result = result.and(added);
    }
    backups.retain(|backup| {
        device
            .as_ref()
            .is_none_or(|device| backup.device == *device)
    });
    if result.is_ok() || (context.output.format == Format::Table && !backups.is_empty()) {
        context.output.list(&backups, &HEADER, rows(&backups))?;
    }
    for view in context.client.repositories().await.unwrap_or_default() {
        let name = view.settings.name;
        let mismatch = view.mismatch.filter(|_| names.contains(&name));
        let warning = mismatch.map(|mismatch| format!("repository {name}: {mismatch}"));
        super::capacity::warn(context, warning.as_deref());
    }
    result
}

impl Restore {
    async fn run(self, context: &Context) -> Result<(), Failure> {
        let request = RestoreBackup {
            backup: self.backup,
            name: self.new,
            path: self.path.as_deref().map(absolute).transpose()?,
            pool: self.pool,
            encrypt: (self.encrypt || self.no_encrypt).then_some(self.encrypt),
            keep_identity: self.keep_identity,
            in_place: self.in_place,
            salvage: self.salvage,
        };
        let repository = self.repository.name(context).await?;
        if self.in_place && !self.consent.yes {
            let what = describe_replacement(context, &repository, &request).await?;
            if !self.consent.given(&what, "Continue?")? {
                return nothing_done(context);
            }
        }
        let mut report = follow(
            context,
            context.client.restore_backup(&repository, &request).await?,
        )
        .await?;
        if let Some(definition) = &report.vm_definition {
            report
                .summary
                .push(format!("definition of its VM: {definition}"));
        }
        if !self.in_place {
            let device = shell::posix(report.device.as_deref().unwrap_or_default());
            report
                .summary
                .push(format!("serve it with `sanctum lun add TARGET {device}`"));
        }
        print(context, &report)
    }
}

/// The confirmation text of an in-place restore. The service refuses a backup that is unknown or ambiguous.
async fn describe_replacement(
    context: &Context,
    repository: &str,
    request: &RestoreBackup,
) -> Result<String, Failure> {
    let (client, wanted) = (&context.client, &request.backup);
    let backups = progress::waiting("read the repository", client.backups(repository)).await?;
    let live = client.device(wanted).await.ok().and_then(|it| it.live);
    let named = backups.iter().filter(|backup| backup.device == *wanted);
    let (naa, host) = (live.map(|live| live.naa), client.host().await?.name);
    let backup = named
        .max_by_key(|backup| (naa.as_ref() == Some(&backup.naa), backup.host == host))
        .or_else(|| {
            backups
                .iter()
                .find(|it| it.id.starts_with(&wanted.to_ascii_lowercase()))
        })
        .ok_or_else(|| {
            problem!(NotFound, "no backup has the ID or device name {wanted}")
                .next("see `sanctum backup list`")
        })?;
    Ok(output::plain(&format!(
        "This replaces the data of device {} with backup {} of {} on {} from {} ({}). No image is deleted.",
        request.name.as_ref().unwrap_or(&backup.device),
        backup.short_id(),
        backup.device,
        backup.host,
        local_time(backup.created),
        size::show(backup.size)
    )))
}

impl Prune {
    async fn run(self, context: &Context) -> Result<(), Failure> {
        let (client, repository) = (&context.client, self.repository.name(context).await?);
        let mut request = PruneBackups {
            backups: self.backups,
            keep: self.keep.retention(),
            device: self.device,
            free_now: self.free_now,
        };
        let backups = progress::waiting(
            "read the repository",
            client.preview_prune(&repository, &request),
        )
        .await?;
        let (number, table) = (
            count(backups.len(), "backup"),
            output::table(&HEADER, rows(&backups)),
        );
        let preview = match backups.is_empty() {
            true => "no backup would be deleted".to_owned(),
            false => format!("{number} would be deleted:\n{}", table.trim_end()),
        };
        if self.dry_run {
            return context.output.done(&backups, &preview);
        }
        if !request.backups.is_empty() && !self.consent.yes {
            refuse_last(&client.backups(&repository).await?, &backups)?;
        }
        if prompt::interactive() && !self.consent.yes {
            if !backups.is_empty() && !self.consent.given(&preview, "Continue?")? {
                return nothing_done(context);
            }
            // Deletes exactly the confirmed backups, even if another backup finishes first.
            let backups = backups.into_iter().map(|backup| backup.id).collect();
            request = PruneBackups {
                backups,
                free_now: self.free_now,
                ..PruneBackups::default()
            };
        }
        let report = follow(context, client.prune_backups(&repository, &request).await?).await?;
        print(context, &report)
    }
}

/// Fails if a device would have no backup left.
fn refuse_last(all: &[BackupInfo], deleted: &[BackupInfo]) -> Result<(), Failure> {
    let kept = Vec::from_iter(all.iter().filter(|backup| !deleted.contains(backup)));
    match deleted
        .iter()
        .find(|backup| kept.iter().all(|other| other.naa != backup.naa))
    {
        None => Ok(()),
        Some(last) => Err(Failure::usage(
            format!(
                "this would delete the last backup of {} in the repository; nothing was changed",
                last.device
            ),
            "add --yes to confirm",
        )),
    }
}
