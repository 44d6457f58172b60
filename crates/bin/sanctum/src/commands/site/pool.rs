//! `sanctum site add-pool`

use std::path::{Path, PathBuf};

use api::host_setup::{LocalDisk, MOUNTS, MountSource, NewMount};
use api::site::NewSitePool;
use api::view::ServiceRole;
use clap::{ArgGroup, Args};

use crate::cli::Context;
use crate::commands::cluster::process;
use crate::failure::Failure;
use crate::progress;

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("place").required(true).args(["path", "disk"]))]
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
    #[arg(long, value_name = "SERIAL", conflicts_with = "path")]
    destroy_data: Option<String>,
    /// Host that stores the pool (default: the first SAN that is not a node, otherwise this host). A disk needs this in a site with several SANs
    #[arg(long)]
    host: Option<String>,
}

impl AddPool {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let Self {
            name,
            path,
            disk,
            destroy_data,
            mut host,
        } = self;
        let client = &context.client;
        if let Some(disk) = disk {
            let mut sans = client.site().await?.services;
            sans.retain(|it| {
                it.role == ServiceRole::San
                    && host
                        .as_ref()
                        .is_none_or(|host| it.host.eq_ignore_ascii_case(host))
            });
            let [san] = &sans[..] else {
                return Err(Failure::usage(
                    "name the host that has the disk",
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
            let new = NewMount {
                name: name.clone(),
                source: MountSource::Disk(LocalDisk { disk, destroy_data }),
            };
            let client = client.clone().forwarded(san);
            progress::follow(&client, client.add_host_mount(&new).await?).await?;
            host = Some(san.host.clone());
        }
        let path = path.unwrap_or_else(|| Path::new(MOUNTS).join(&name));
        let new = NewSitePool { name, path, host };
        let report = progress::waiting("creating the pool", client.add_site_pool(&new)).await?;
        process::tell(
            context.output,
            &report,
            &format!("pool {} created", new.name),
        )
    }
}
