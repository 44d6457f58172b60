//! `sanctum site add-pool`

use std::path::{Path, PathBuf};

use api::host_setup::{LocalDisk, MOUNTS, MountSource, NetworkShare, NewMount};
use api::site::{NewArrayPool, NewSitePool};
use api::view::ServiceRole;
use clap::{ArgGroup, Args};

use crate::cli::Context;
use crate::commands::cluster::array::LunOptions;
use crate::commands::cluster::process;
use crate::failure::Failure;
use crate::progress;

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("place").required(true).args(["path", "disk", "share", "target"]))]
#[command(group = ArgGroup::new("login").multiple(true).args(["lun", "portals", "chap_user"]).conflicts_with_all(["path", "disk", "share"]))]
pub(crate) struct AddPool {
    /// Pool name
    name: String,
    /// New or empty directory; XFS and btrfs make clones instant
    #[arg(long, value_name = "DIR")]
    path: Option<PathBuf>,
    /// Unused disk to format: its path, name or serial number; see `sanctum host mount list`
    #[arg(long)]
    disk: Option<String>,
    /// Serial number of the disk, to destroy the data on it
    #[arg(long, value_name = "SERIAL", conflicts_with_all = ["path", "share", "target"])]
    destroy_data: Option<String>,
    /// NFS export to mount on the pool's host
    #[arg(long, value_name = "HOST:/PATH")]
    share: Option<String>,
    /// Confirm that the NFS export has the option `sync`, which a client cannot check; required on NFS
    #[arg(long, conflicts_with_all = ["disk", "target"])]
    nfs_sync: bool,
    /// Host that stores the pool (default: the first SAN that is not a node, otherwise this host). A disk or a share needs this in a site with several SANs
    #[arg(long, conflicts_with = "target")]
    host: Option<String>,
    /// Target of another vendor's array. Its blank LUN is formatted, and the pool fails over between the nodes
    #[arg(long, value_name = "IQN", requires_all = ["portals", "address"])]
    target: Option<String>,
    /// Free IP address in a storage network of the nodes, for a pool on an array
    #[arg(long, conflicts_with_all = ["path", "disk"])]
    address: Option<String>,
    #[command(flatten)]
    lun: LunOptions,
}

impl AddPool {
    pub(super) async fn run(mut self, context: &Context) -> Result<(), Failure> {
        let (client, name, doing) = (&context.client, self.name.clone(), "creating the pool");
        let done = format!("pool {name} created");
        let report = if let Some(target) = self.target {
            let (address, disk) = (self.address.unwrap_or_default(), self.lun.of(target)?);
            let new = NewArrayPool {
                name,
                address,
                disk,
            };
            progress::waiting(doing, client.add_array_pool(&new)).await?
        } else {
            if let Some(source) = self.source()? {
                self.host = Some(self.mount(context, source).await?);
            }
            let mut path = self.path.unwrap_or_else(|| Path::new(MOUNTS).join(&name));
            // Other pools and backups can be in the same export.
            path.extend(self.share.map(|_| format!("pool-{name}")));
            let new = NewSitePool {
                name,
                path,
                host: self.host,
                nfs_sync: self.nfs_sync,
            };
            progress::waiting(doing, client.add_site_pool(&new)).await?
        };
        process::tell(context.output, &report, &done)
    }

    /// The disk or share to mount.
    fn source(&self) -> Result<Option<MountSource>, Failure> {
        let Some(address) = self.share.clone() else {
            let destroy_data = self.destroy_data.clone();
            return Ok(self
                .disk
                .clone()
                .map(|disk| MountSource::Disk(LocalDisk { disk, destroy_data })));
        };
        if self.address.is_some() {
            return Err(Failure::usage(
                "a pool on NFS cannot fail over: NFS cannot fence a node that is cut off but still writes",
                "create an iSCSI LUN on the NAS and use `--target`, or omit `--address` to serve the pool from one host",
            ));
        }
        if ["//", r"\\", "smb:"]
            .iter()
            .any(|start| address.trim().starts_with(start))
        {
            return Err(Failure::usage(
                "a pool cannot be on an SMB share",
                "give an NFS export as HOST:/PATH, or an iSCSI LUN with `--target`",
            ));
        }
        // The service refuses this too, but only after the share is mounted.
        if !self.nfs_sync {
            return Err(Failure::usage(
                "an `async` export loses acknowledged writes when the NAS loses power, and an NFS client cannot detect `async`",
                "set the export option `sync` on the NAS, and confirm that with `--nfs-sync`",
            ));
        }
        Ok(Some(MountSource::Share(NetworkShare {
            address,
            user: None,
            password: None,
        })))
    }

    /// Returns the host.
    async fn mount(&self, context: &Context, source: MountSource) -> Result<String, Failure> {
        let (client, name) = (&context.client, self.name.clone());
        let mut sans = client.site().await?.services;
        sans.retain(|it| {
            let is_named = self
                .host
                .as_ref()
                .is_none_or(|host| it.host.eq_ignore_ascii_case(host));
            it.role == ServiceRole::San && !it.floating && is_named
        });
        let [san] = &sans[..] else {
            return Err(Failure::usage(
                "name the host that has the disk or mounts the share",
                "give `--host` with a SAN host of `sanctum site status`",
            ));
        };
        if client
            .cluster_pools()
            .await?
            .iter()
            .any(|pool| pool.name == name)
        {
            return Err(Failure::usage(
                format!("pool {name} already exists"),
                "choose another name",
            ));
        }
        let client = client.clone().forwarded(san);
        let task = client.add_host_mount(&NewMount { name, source }).await?;
        progress::follow(&client, task).await?;
        Ok(san.host.clone())
    }
}
