//! `sanctum cluster pool`: space on a SAN in which the cluster creates its own disks.

use api::Secret;
use api::cluster_pools::{Adoption, ClusterPool, NewClusterPool, PoolDisk, PoolDiskState};
use clap::Subcommand;

use super::process;
use crate::cli::Context;
use crate::commands::host::{self, Purpose};
use crate::commands::nothing_done;
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::prompt::Consent;
use crate::{progress, size};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the cluster's pools
    #[command(after_help = "Examples:\n  sanctum cluster pool list")]
    List,
    /// Show a pool with its disks and orphans
    #[command(after_help = "Examples:\n  sanctum cluster pool show main")]
    Show {
        /// Pool name
        pool: String,
    },
    /// Add a SAN's pool to the cluster
    #[command(after_help = "Examples:\n  sanctum cluster pool add main --san -")]
    Add {
        /// Pool name
        name: String,
        /// Token from `sanctum host token --for pool` on the SAN, or the name of a host of the site; `-` reads a token from standard input
        #[arg(long, value_name = "TOKEN", value_parser = host::token)]
        san: Secret,
        /// Name of the pool on the SAN, if it differs
        #[arg(long, value_name = "NAME")]
        remote_name: Option<String>,
    },
    /// Remove a pool without disks from the cluster
    #[command(after_help = "Examples:\n  sanctum cluster pool remove main")]
    Remove {
        /// Pool name
        pool: String,
    },
    /// Make an orphan a cluster disk, or recover a missing disk whose image is still on the SAN
    #[command(after_help = "Examples:\n  sanctum cluster pool adopt main mail-disk0")]
    Adopt {
        /// Pool name
        pool: String,
        /// Name or ID of the orphan, from `cluster pool show`
        orphan: String,
        /// Name for the cluster disk (default: the orphan's name)
        #[arg(long)]
        name: Option<String>,
    },
    /// Delete an orphan and its data
    #[command(after_help = "Examples:\n  sanctum cluster pool delete-orphan main mail-disk0")]
    DeleteOrphan {
        /// Pool name
        pool: String,
        /// Name or ID of the orphan, from `cluster pool show`
        orphan: String,
        #[command(flatten)]
        consent: Consent,
    },
}

impl Command {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        match self {
            Self::List => {
                let pools = client.cluster_pools().await?;
                context
                    .output
                    .list(&pools, &HEADER, pools.iter().map(row).collect())
            }
            Self::Show { pool } => show(context, &client.cluster_pool(&pool).await?),
            Self::Add {
                name,
                san,
                remote_name,
            } => {
                let new = NewClusterPool {
                    name,
                    remote_name,
                    san: host::token_or_host(context, &san, Purpose::Pool).await?,
                };
                let report =
                    progress::waiting("adding the pool", client.add_cluster_pool(&new)).await?;
                process::tell(context.output, &report, &format!("pool {} added", new.name))
            }
            Self::Remove { pool } => {
                let roles = client.cluster().await?.roles.len();
                let view = client.remove_cluster_pool(&pool).await?;
                // Only a pool on an array has a role.
                let next = match view.roles.len() < roles {
                    true => "delete its LUN on the array",
                    false => "run `sanctum pool release` on its SAN",
                };
                context
                    .output
                    .done(&view, &format!("pool {pool} removed\nnext: {next}"))
            }
            Self::Adopt { pool, orphan, name } => {
                let id = orphan_id(context, &pool, &orphan).await?;
                let adoption = Adoption { name };
                progress::report(context, client.adopt_orphan(&pool, &id, &adoption)).await
            }
            Self::DeleteOrphan {
                pool,
                orphan,
                consent,
            } => {
                let id = orphan_id(context, &pool, &orphan).await?;
                if !consent.given(
                    &format!("The data and snapshots of orphan {orphan} will be lost."),
                    "Delete it?",
                )? {
                    return nothing_done(context);
                }
                progress::report(context, client.delete_orphan(&pool, &id)).await
            }
        }
    }
}

/// The ID of the orphan with this name. Any other text is taken for an ID.
async fn orphan_id(context: &Context, pool: &str, text: &str) -> Result<String, Failure> {
    let disks = context.client.cluster_pool(pool).await?.disks;
    let mut named = disks.into_iter().filter(|disk| {
        matches!(disk.state, PoolDiskState::Orphan | PoolDiskState::Missing) && disk.name == text
    });
    match (named.next(), named.next()) {
        (only, None) => Ok(only.map_or_else(|| text.to_owned(), |disk| disk.id)),
        _ => Err(Failure::usage(
            format!("pool {pool} has several orphans named {text}"),
            format!("give the ID from `sanctum cluster pool show {pool}`"),
        )),
    }
}

const HEADER: [&str; 7] = [
    "pool",
    "san",
    "disks",
    "provisioned",
    "quota",
    "free",
    "status",
];

fn bytes(bytes: Option<u64>) -> String {
    bytes.map_or_else(|| "-".to_owned(), size::show)
}

fn row(pool: &ClusterPool) -> Vec<String> {
    let count = |state| pool.disks.iter().filter(|disk| disk.state == state).count();
    let status = match (count(PoolDiskState::Missing), count(PoolDiskState::Orphan)) {
        (0, 0) => "ok".to_owned(),
        (0, orphans) => format!("{orphans} orphaned"),
        (missing, _) => format!("{missing} missing"),
    };
    vec![
        pool.name.clone(),
        pool.sans.join(", "),
        count(PoolDiskState::Ready).to_string(),
        bytes(pool.provisioned),
        bytes(pool.quota),
        bytes(pool.free),
        pool.error.clone().unwrap_or(status),
    ]
}

fn show(context: &Context, pool: &ClusterPool) -> Result<(), Failure> {
    let mut fields = Vec::from_iter(HEADER.into_iter().zip(row(pool)));
    if !pool.repositories.is_empty() {
        fields.push(("repositories", pool.repositories.join(", ")));
    }
    context.output.one(pool, fields)?;
    if context.output.format == Format::Json || pool.disks.is_empty() {
        return Ok(());
    }
    let disk_row = |disk: &PoolDisk| {
        vec![
            disk.name.clone(),
            format!("{:?}", disk.state).to_lowercase(),
            size::show(disk.size),
            bytes(disk.allocated),
            disk.id.clone(),
        ]
    };
    let table = output::table(
        &["disk", "state", "size", "allocated", "id"],
        pool.disks.iter().map(disk_row).collect(),
    );
    output::text(&format!("\n{table}"))
}
