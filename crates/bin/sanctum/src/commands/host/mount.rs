//! `sanctum host mount`: disks and shares for the SAN.

use std::path::PathBuf;

use api::host_setup::{LocalDisk, MountSource, NetworkShare, NewMount};
use clap::{ArgGroup, Subcommand};

use crate::cli::Context;
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::{progress, prompt, size};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the mounts of the SAN, and the unused disks
    #[command(after_help = "Examples:\n  sanctum host mount list")]
    List,
    /// Format a disk, or connect to a share, and mount it for the SAN at /srv/sanctum/NAME, also after a reboot
    #[command(group = ArgGroup::new("source").required(true).args(["disk", "share"]))]
    #[command(
        after_help = "Examples:\n  sanctum host mount add luns --disk /dev/sdb\n  sanctum host mount add nas --share //nas/backup --user anna"
    )]
    Add {
        /// Name of the mount point
        name: String,
        /// Local disk to format: its path, name or serial number
        #[arg(long)]
        disk: Option<String>,
        /// Serial number of the disk, to destroy the data on it
        #[arg(long, value_name = "SERIAL", conflicts_with = "share")]
        destroy_data: Option<String>,
        /// //HOST/SHARE for SMB, or HOST:/PATH for NFS
        #[arg(long, value_name = "ADDRESS")]
        share: Option<String>,
        /// SMB user, as NAME or DOMAIN\NAME (default: guest)
        #[arg(long, value_name = "NAME", conflicts_with = "disk")]
        user: Option<String>,
        /// File with the SMB user's password (default: prompt)
        #[arg(long, value_name = "FILE", requires = "user")]
        secret_file: Option<PathBuf>,
    },
    /// Unmount a disk or share; its data is kept
    #[command(after_help = "Examples:\n  sanctum host mount remove nas")]
    Remove {
        /// Name of the mount point
        name: String,
    },
}

impl Command {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Self::List => list(context).await,
            Self::Add {
                name,
                disk,
                destroy_data,
                share,
                user,
                secret_file,
            } => {
                let ask = |user: &String| {
                    prompt::secret(
                        &format!("password of {user}"),
                        secret_file.as_deref(),
                        "--secret-file",
                    )
                };
                let password = user.as_ref().map(ask).transpose()?;
                let source = match disk {
                    Some(disk) => MountSource::Disk(LocalDisk { disk, destroy_data }),
                    None => MountSource::Share(NetworkShare {
                        address: share.unwrap_or_default(),
                        user,
                        password,
                    }),
                };
                progress::report(
                    context,
                    context.client.add_host_mount(&NewMount { name, source }),
                )
                .await
            }
            Self::Remove { name } => {
                context.client.remove_host_mount(&name).await?;
                context
                    .output
                    .done(&(), &format!("{name} unmounted; its data is kept"))
            }
        }
    }
}

async fn list(context: &Context) -> Result<(), Failure> {
    let all = context.client.host_mounts().await?;
    if context.output.format == Format::Json {
        return context.output.one(&all, Vec::new());
    }
    let mounts = all.mounts.into_iter().map(|it| {
        let state = if it.mounted { "mounted" } else { "not mounted" };
        vec![
            it.name,
            it.path.display().to_string(),
            it.source,
            it.file_system,
            state.to_owned(),
        ]
    });
    let disks = all.disks.into_iter().map(|it| {
        vec![
            it.name,
            size::show(it.size),
            it.model,
            it.serial,
            if it.reusable {
                "Sanctum's data".to_owned()
            } else {
                it.contents.unwrap_or_else(|| "no signature".to_owned())
            },
        ]
    });
    output::text(&format!(
        "{}\n{}",
        output::table(
            &["mount", "path", "source", "type", "state"],
            mounts.collect()
        ),
        output::table(
            &["unused disk", "size", "model", "serial", "contents"],
            disks.collect()
        )
    ))
}
