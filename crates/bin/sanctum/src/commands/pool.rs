//! `sanctum pool`: the storage pools of a SAN.

use std::path::PathBuf;

use api::pools::{NewPool, PoolChange, PoolDeletion, PoolDevice, PoolView};
use clap::{ArgGroup, Subcommand};
use user_text::size;

use crate::cli::Context;
use crate::commands::{capacity, count, listed, nothing_done};
use crate::failure::Failure;
use crate::output::table;
use crate::prompt::Consent;

const COLUMNS: [&str; 8] = [
    "name",
    "location",
    "cluster",
    "state",
    "disks",
    "provisioned",
    "quota",
    "free",
];

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List pools with their usage
    #[command(after_help = "Examples:\n  sanctum pool list")]
    List,
    /// Show a pool and its disks
    #[command(after_help = "Examples:\n  sanctum pool show main")]
    Show {
        /// Pool name
        pool: String,
    },
    /// Create a pool in a directory or in a Ceph pool
    #[command(group = ArgGroup::new("location").required(true))]
    #[command(after_help = "Examples:\n  \
        sanctum pool create main --path /srv/pool --quota 2T\n  \
        sanctum pool create fast --ceph-pool rbd")]
    Create {
        /// Pool name
        name: String,
        /// Absolute path of the directory on the SAN; XFS and btrfs make clones instant
        #[arg(long, group = "location", value_name = "DIR")]
        path: Option<PathBuf>,
        /// Existing pool in the Ceph cluster of this gateway group
        #[arg(long, group = "location", value_name = "POOL")]
        ceph_pool: Option<String>,
        /// Limit on the sizes of the disks plus the data of their snapshots, such as 2T (default: none)
        #[arg(long, value_name = "SIZE", value_parser = quota)]
        quota: Option<u64>,
        /// Let the cluster back up to and restore from this repository (repeatable)
        #[arg(long = "repository", value_name = "REPOSITORY")]
        repositories: Vec<String>,
        /// Confirm that the NFS export has the option `sync`, which a client cannot check
        #[arg(long, conflicts_with = "ceph_pool")]
        nfs_sync: bool,
    },
    /// Change the quota, the backup repositories or other options of a pool
    #[command(group = ArgGroup::new("changes").required(true).multiple(true))]
    #[command(
        after_help = "Examples:\n  sanctum pool set main --quota 4T\n  sanctum pool set main --repository nas"
    )]
    Set {
        /// Pool name
        pool: String,
        /// New quota, or `none`
        #[arg(long, group = "changes", value_name = "SIZE", value_parser = quota)]
        quota: Option<u64>,
        /// Let the cluster back up to and restore from this repository (repeatable). Replaces the current list;
        /// `none` clears it
        #[arg(long = "repository", group = "changes", value_name = "REPOSITORY")]
        repositories: Option<Vec<String>>,
        /// Let the cluster also list and restore the VM backups that other clusters made in its repositories
        #[arg(long, group = "changes", value_name = "BOOL")]
        other_clusters: Option<bool>,
        /// Confirm that the NFS export has the option `sync`, which a client cannot check
        #[arg(long, group = "changes", value_name = "BOOL")]
        nfs_sync: Option<bool>,
    },
    /// Take a pool away from its cluster; the disks are kept, and another cluster can adopt them
    #[command(after_help = "Examples:\n  sanctum pool release main")]
    Release {
        /// Pool name
        pool: String,
        #[command(flatten)]
        consent: Consent,
    },
    /// Delete a pool that is not granted to a cluster
    #[command(
        after_help = "Examples:\n  sanctum pool delete main\n  sanctum pool delete main --delete-disks"
    )]
    Delete {
        /// Pool name
        pool: String,
        /// Destroy the pool's disks and their snapshots
        #[arg(long)]
        delete_disks: bool,
        #[command(flatten)]
        consent: Consent,
    },
}

/// Parses a quota; `none` becomes 0.
fn quota(text: &str) -> Result<u64, String> {
    if text == "none" {
        return Ok(0);
    }
    match size::positive(text)? {
        bytes if bytes < 1 << 20 => Err("the minimum is 1 MiB; add a unit, as in 500G".to_owned()),
        bytes => Ok(bytes),
    }
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (client, output) = (&context.client, context.output);
        match self {
            Self::List => {
                let pools = client.pools().await?;
                output.list(&pools, &COLUMNS, pools.iter().map(row).collect())
            }
            Self::Show { pool } => show(context, &client.pool(&pool).await?),
            Self::Create {
                name,
                path,
                ceph_pool,
                quota,
                repositories,
                nfs_sync,
            } => {
                let new = NewPool {
                    name: name.clone(),
                    path,
                    ceph_pool,
                    quota: quota.filter(|quota| *quota > 0),
                    repositories,
                    nfs_sync,
                };
                let applied = client.add_pool(&new).await?;
                warn(context, &client.pool(&name).await?);
                output.done(&applied, &format!("pool {name} created; to grant it to a cluster, run `sanctum host token --for pool`"))
            }
            Self::Set {
                pool,
                quota,
                other_clusters,
                repositories,
                nfs_sync,
            } => {
                let repositories = repositories
                    .map(|names| names.into_iter().filter(|name| name != "none").collect());
                let change = PoolChange {
                    quota,
                    repositories,
                    other_clusters,
                    nfs_sync,
                };
                let applied = client.change_pool(&pool, &change).await?;
                warn(context, &client.pool(&pool).await?);
                output.done(&applied, &format!("pool {pool} updated"))
            }
            Self::Release { pool, consent } => release(context, &pool, consent).await,
            Self::Delete {
                pool,
                delete_disks,
                consent,
            } => delete(context, &pool, delete_disks, consent).await,
        }
    }
}

async fn delete(
    context: &Context,
    pool: &str,
    delete_disks: bool,
    consent: Consent,
) -> Result<(), Failure> {
    let (client, output) = (&context.client, context.output);
    let view = client.pool(pool).await?;
    let what = format!(
        "This destroys {} and their snapshots.",
        count(view.disks.len(), "disk")
    );
    if delete_disks
        && view.cluster.is_none()
        && !consent.given(&what, &format!("Delete pool {pool}?"))?
    {
        return nothing_done(context);
    }
    let applied = client
        .remove_pool(pool, &PoolDeletion { delete_disks })
        .await?;
    output.done(&applied, &format!("pool {pool} deleted"))
}

async fn release(context: &Context, name: &str, consent: Consent) -> Result<(), Failure> {
    let pool = context.client.pool(name).await?;
    let Some(cluster) = pool.cluster else {
        return nothing_done(context);
    };
    let what = format!(
        "Cluster {cluster} loses access to {} at once. VMs and roles that use them fail.",
        count(pool.disks.len(), "disk")
    );
    if !pool.disks.is_empty() && !consent.given(&what, &format!("Release pool {name}?"))? {
        return nothing_done(context);
    }
    let applied = context.client.release_pool(name).await?;
    context.output.done(
        &applied,
        &format!("pool {name} released from cluster {cluster}; its disks are kept"),
    )
}

fn warn(context: &Context, pool: &PoolView) {
    let warning = match (pool.quota, pool.capacity) {
        (Some(quota), _) if quota < pool.provisioned => Some(
            "the pool exceeds its quota; its disks keep working, but new disks and snapshots are refused",
        ),
        (Some(quota), Some(capacity)) if quota > capacity => Some(
            "the quota is larger than the file system; writes fail when the file system is full",
        ),
        _ => None,
    };
    capacity::warn(context, pool.error.as_deref().or(warning));
    let unconfirmed = format!(
        "an `async` NFS export loses acknowledged writes when the NAS loses power, and an NFS client cannot detect `async`. Set `sync` on the NAS, then run `sanctum pool set {} --nfs-sync true`. Until then, a restart of the NAS or of this host stops the pool",
        pool.name
    );
    capacity::warn(
        context,
        (pool.nfs_sync == Some(false)).then_some(&unconfirmed),
    );
}

fn row(pool: &PoolView) -> Vec<String> {
    let ceph = || format!("ceph:{}", pool.ceph_pool.as_deref().unwrap_or_default());
    vec![
        pool.name.clone(),
        pool.path
            .as_ref()
            .map_or_else(ceph, |path| path.display().to_string()),
        listed(pool.cluster.as_slice(), "none"),
        if pool.error.is_some() {
            "unavailable"
        } else {
            "ready"
        }
        .to_owned(),
        pool.disks.len().to_string(),
        size::show(pool.provisioned),
        pool.quota.map_or_else(|| "none".to_owned(), size::show),
        pool.free.map_or_else(|| "unknown".to_owned(), size::show),
    ]
}

fn show(context: &Context, pool: &PoolView) -> Result<(), Failure> {
    warn(context, pool);
    let mut fields = Vec::from_iter(COLUMNS.into_iter().zip(row(pool)));
    fields.extend([
        ("snapshots", size::show(pool.snapshots)),
        ("repositories", listed(&pool.repositories, "none")),
        (
            "other clusters' backups",
            if pool.other_clusters {
                "readable"
            } else {
                "hidden"
            }
            .to_owned(),
        ),
    ]);
    let disk = |disk: &PoolDevice| {
        vec![
            disk.label.clone(),
            listed(disk.device.as_slice(), "not served"),
            size::show(disk.size),
            disk.allocated.map(size::show).unwrap_or_default(),
            disk.id.clone(),
        ]
    };
    if !pool.disks.is_empty() {
        fields.push((
            "contents",
            table(
                &["disk", "device", "size", "allocated", "id"],
                pool.disks.iter().map(disk).collect(),
            ),
        ));
    }
    context.output.one(pool, fields)
}
