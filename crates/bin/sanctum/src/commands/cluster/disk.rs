//! `sanctum cluster disk`: LUNs that one node at a time may write to.

use std::net::SocketAddr;
use std::path::PathBuf;

use api::cluster::{ClusterDiskView, NewDisk};
use api::cluster_pools::{NewPoolDisk, PoolDiskSize};
use api::maintenance::DiskDevice;
use api::{Secret, problem};
use clap::{Args, Subcommand, ValueEnum};

use super::process;
use crate::cli::Context;
use crate::commands::host::{self, Purpose};
use crate::commands::portal;
use crate::failure::Failure;
use crate::{progress, prompt, size};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List cluster disks
    #[command(after_help = "Examples:\n  sanctum cluster disk list")]
    List,
    /// Show a cluster disk, its owner and its block device
    #[command(after_help = "Examples:\n  sanctum cluster disk show data")]
    Show {
        /// Cluster disk name
        disk: String,
    },
    /// Add a LUN as a cluster disk; all nodes can log in, but only the owner can write
    #[command(after_help = "Examples:\n  \
        sanctum cluster disk add data --target data --san - --format ext4\n  \
        sanctum cluster disk add old --target iqn.1992-04.com.example:vol1 --portal 10.0.2.20 --chap-user web")]
    Add(Box<Add>),
    /// Create a cluster disk in a pool
    #[command(
        after_help = "Examples:\n  sanctum cluster disk create data --size 100G --format ext4"
    )]
    Create {
        /// Name for the cluster disk
        name: String,
        /// Size, such as 100G
        #[arg(long, value_parser = size::positive)]
        size: u64,
        /// Pool (default: the only pool)
        #[arg(long)]
        pool: Option<String>,
        /// Create this file system when a role first mounts the disk
        #[arg(long, value_parser = ["ext4", "xfs"], value_name = "FILE_SYSTEM")]
        format: Option<String>,
    },
    /// Enlarge a pool disk, also while it is in use
    #[command(after_help = "Examples:\n  sanctum cluster disk resize data --size 200G")]
    Resize {
        /// Cluster disk name
        disk: String,
        /// New total size
        #[arg(long, value_parser = size::positive)]
        size: u64,
    },
    /// Manage the snapshots of a pool disk
    #[command(subcommand)]
    Snapshot(super::vm::backups::DiskSnapshot),
    /// Delete a pool disk with its data and snapshots
    #[command(after_help = "Examples:\n  sanctum cluster disk delete data")]
    Delete {
        /// Cluster disk name
        disk: String,
        #[command(flatten)]
        consent: prompt::Consent,
    },
    /// Remove a disk from the cluster; its data is kept
    #[command(after_help = "Examples:\n  sanctum cluster disk remove data")]
    Remove {
        /// Cluster disk name
        disk: String,
    },
}

/// Which LUN.
#[derive(Args, Debug)]
pub(crate) struct Add {
    /// Name for the cluster disk
    name: String,
    /// IQN of the target; with --san, also its alias or a unique suffix
    #[arg(long, value_name = "IQN")]
    target: String,
    /// LUN number
    #[arg(long, value_name = "N", default_value_t = 0)]
    lun: u16,
    /// Token from `sanctum host token --for disk` on a Sanctum SAN, which then sets up access rules and CHAP for all
    /// nodes; or the name of a host of the site; `-` reads a token from standard input
    #[arg(long, value_name = "TOKEN", value_parser = host::token)]
    san: Option<Secret>,
    /// Portal of a third-party SAN; repeat for multipath
    #[arg(
        long = "portal",
        value_name = "ADDRESS",
        value_parser = portal::address,
        conflicts_with = "san"
    )]
    portals: Vec<SocketAddr>,
    /// CHAP user name for a third-party SAN; prompts for the secret unless --chap-secret-file is given
    #[arg(long, value_name = "USER", requires = "portals")]
    chap_user: Option<String>,
    /// Read the CHAP secret from the first line of this file; `-` is standard input
    #[arg(long, value_name = "FILE", requires = "chap_user")]
    chap_secret_file: Option<PathBuf>,
    /// Create this file system when a role first mounts the disk, provided that the disk is blank
    #[arg(long, value_enum, value_name = "FILE_SYSTEM")]
    format: Option<FileSystem>,
}

/// File systems that are made.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum FileSystem {
    /// ext4
    Ext4,
    /// XFS
    Xfs,
}

impl Command {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        match self {
            Self::List => {
                let disks = client.cluster().await?.disks;
                let rows = disks.iter().map(row).collect();
                context.output.list(&disks, &HEADER, rows)
            }
            Self::Show { disk: name } => {
                let disks = client.cluster().await?.disks;
                let found = disks.into_iter().find(|disk| disk.name == name);
                let disk = found.ok_or_else(|| {
                    problem!(NotFound, "cluster disk {name} does not exist")
                        .next("list the disks with `sanctum cluster disk list`")
                })?;
                show(context, disk).await
            }
            Self::Add(add) => add.run(context).await,
            Self::Create {
                name,
                size,
                pool,
                format,
            } => {
                let new = NewPoolDisk {
                    name,
                    size,
                    pool,
                    format,
                };
                progress::report(context, client.create_pool_disk(&new)).await
            }
            Self::Resize { disk, size } => {
                let new = PoolDiskSize { size };
                progress::report(context, client.resize_pool_disk(&disk, &new)).await
            }
            Self::Snapshot(command) => command.run(context).await,
            Self::Delete { disk, consent } => {
                if !consent.given(
                    &format!("The data and snapshots of disk {disk} will be lost."),
                    "Delete it?",
                )? {
                    return crate::commands::nothing_done(context);
                }
                progress::report(context, client.delete_pool_disk(&disk)).await
            }
            Self::Remove { disk } => {
                let removing = client.remove_cluster_disk(&disk);
                let report = progress::waiting("removing the disk", removing).await?;
                let sentence = format!("cluster disk {disk} removed");
                process::tell(context.output, &report, &sentence)
            }
        }
    }
}

impl Add {
    async fn run(self, context: &Context) -> Result<(), Failure> {
        let san = match &self.san {
            Some(given) => Some(host::token_or_host(context, given, Purpose::Disk).await),
            None => None,
        };
        let chap_secret = self.chap_user.as_deref().map(|user| {
            let file = self.chap_secret_file.as_deref();
            prompt::chap_secret(user, file, "--chap-secret-file")
        });
        let new = NewDisk {
            name: self.name,
            san: san.transpose()?,
            target: self.target,
            lun: self.lun,
            portals: self.portals,
            chap_user: self.chap_user,
            chap_secret: chap_secret.transpose()?,
            format: self.format.map(|format| match format {
                FileSystem::Ext4 => "ext4".to_owned(),
                FileSystem::Xfs => "xfs".to_owned(),
            }),
        };
        let adding = context.client.add_cluster_disk(&new);
        let report = progress::waiting("adding the disk", adding).await?;
        let sentence = format!("cluster disk {} added", new.name);
        process::tell(context.output, &report, &sentence)
    }
}

/// The JSON of `disk show`.
#[derive(serde::Serialize)]
struct Shown {
    #[serde(flatten)]
    disk: ClusterDiskView,
    #[serde(skip_serializing_if = "Option::is_none")]
    device: Option<PathBuf>,
}

async fn show(context: &Context, disk: ClusterDiskView) -> Result<(), Failure> {
    let attached = match disk.owner {
        Some(_) => context.client.cluster_disk_device(&disk.name).await,
        None => Ok(DiskDevice::default()),
    };
    let (text, device) = match attached {
        Ok(DiskDevice {
            node: Some(node),
            device: Some(device),
        }) if disk.owner.as_ref() == Some(&node) => {
            (format!("{} on {node}", device.display()), Some(device))
        }
        Ok(_) => (
            "none (the disk or its role is stopped, or the disk belongs to a VM)".to_owned(),
            None,
        ),
        Err(error) => (
            format!("unknown ({})", Failure::from(error).problem.what),
            None,
        ),
    };
    let mut fields = fields(&disk);
    fields.extend(place_in_pool(&disk).map(|place| ("size", place)));
    fields.push(("device", text));
    context.output.one(&Shown { disk, device }, fields)
}

/// Columns of cluster disks.
pub(super) const HEADER: [&str; 5] = ["disk", "owner", "role", "san", "lun"];

/// A cluster disk in these columns.
pub(super) fn row(disk: &ClusterDiskView) -> Vec<String> {
    let or_none = |text: &Option<String>| text.clone().unwrap_or_default();
    vec![
        disk.name.clone(),
        or_none(&disk.owner),
        or_none(&disk.role),
        or_none(&sans(disk)),
        place_in_pool(disk).unwrap_or_else(|| disk.unit.clone()),
    ]
}

fn place_in_pool(disk: &ClusterDiskView) -> Option<String> {
    Some(format!(
        "{} in pool {}",
        size::show(disk.size?),
        disk.pool.as_ref()?
    ))
}

/// The disk's SAN, or all of its gateways.
fn sans(disk: &ClusterDiskView) -> Option<String> {
    match disk.gateways.is_empty() {
        true => disk.san.clone(),
        false => Some(disk.gateways.join(", ")),
    }
}

fn fields(disk: &ClusterDiskView) -> Vec<(&'static str, String)> {
    let or = |text: &Option<String>, none: &str| text.clone().unwrap_or_else(|| none.to_owned());
    let fence = match sans(disk) {
        Some(san) => format!("persistent reservations and the ownership epoch on {san}"),
        None => "reservations".to_owned(),
    };
    vec![
        ("name", disk.name.clone()),
        ("LUN", disk.unit.clone()),
        ("NAA ID", disk.identity.clone()),
        (
            "portals",
            Vec::from_iter(disk.portals.iter().map(ToString::to_string)).join(", "),
        ),
        ("role", or(&disk.role, "none")),
        ("owner", or(&disk.owner, "none (no node can write)")),
        ("fencing", fence),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output;

    #[test]
    fn who_has_a_disk() {
        let disk = ClusterDiskView {
            name: "data".to_owned(),
            unit: "iqn.2026-11.local.sanctum:san1 LUN 0".to_owned(),
            identity: "naa.6001".to_owned(),
            role: Some("db".to_owned()),
            owner: None,
            san: Some("san1".to_owned()),
            gateways: Vec::new(),
            pool: None,
            size: None,
            iso: false,
            portals: vec![([10, 0, 2, 10], 3260).into()],
        };
        insta::assert_snapshot!(output::block(fields(&disk)), @r"
        name     data
        LUN      iqn.2026-11.local.sanctum:san1 LUN 0
        NAA ID   naa.6001
        portals  10.0.2.10:3260
        role     db
        owner    none (no node can write)
        fencing  persistent reservations and the ownership epoch on san1
        ");
    }
}
