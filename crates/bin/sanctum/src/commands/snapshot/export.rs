//! The `sanctum snapshot` commands for other backup software: NBD exports and changed blocks.

use api::snapshot_export::{ByteExtent, ChangedExtentsQuery, NewSnapshotExport, SnapshotExport};
use clap::Subcommand;

use super::Name;
use crate::cli::Context;
use crate::commands::capacity;
use crate::failure::Failure;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Export a snapshot and its changed blocks over NBD, and print the URI
    ///
    /// The export is read-only, on a Unix socket that only root and the service can open. It lasts until
    /// `snapshot unexport`, or until the service stops.
    #[command(after_help = "Examples:\n  sanctum snapshot export data tuesday\n  \
        sanctum snapshot export data tuesday --since monday")]
    Export {
        #[command(flatten)]
        snapshot: Name,
        /// Offer the changes since this snapshot or checkpoint ID as `qemu:dirty-bitmap:EARLIER`; repeatable (default:
        /// the 16 previous snapshots)
        #[arg(long, value_name = "EARLIER")]
        since: Vec<String>,
    },
    /// List the NBD exports of snapshots
    #[command(after_help = "Examples:\n  sanctum snapshot exports")]
    Exports,
    /// End the NBD export of a snapshot and disconnect its clients
    #[command(after_help = "Examples:\n  sanctum snapshot unexport data tuesday")]
    Unexport(Name),
    /// List the byte ranges of a snapshot that changed since an earlier one
    #[command(after_help = "Examples:\n  sanctum snapshot changes data tuesday --since monday")]
    Changes {
        #[command(flatten)]
        snapshot: Name,
        /// Earlier snapshot or checkpoint ID
        #[arg(long, value_name = "EARLIER")]
        since: String,
    },
}

impl Command {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (client, output) = (&context.client, context.output);
        match self {
            Self::Export { snapshot, since } => {
                let new = NewSnapshotExport { since };
                let export = client
                    .export_snapshot(&snapshot.device, &snapshot.name, &new)
                    .await?;
                output.done(&export, &export.uri)
            }
            Self::Exports => {
                let exports = client.snapshot_exports().await?;
                let row = |one: &SnapshotExport| {
                    vec![
                        one.device.clone(),
                        one.snapshot.clone(),
                        one.connections.to_string(),
                        one.uri.clone(),
                    ]
                };
                let header = ["device", "snapshot", "connections", "URI"];
                output.list(&exports, &header, exports.iter().map(row).collect())
            }
            Self::Unexport(Name { device, name }) => {
                client.unexport_snapshot(&device, &name).await?;
                output.done(
                    &(),
                    &format!("export of snapshot {name} of device {device} ended"),
                )
            }
            Self::Changes { snapshot, since } => changes(context, snapshot, since).await,
        }
    }
}

async fn changes(context: &Context, snapshot: Name, since: String) -> Result<(), Failure> {
    let (client, Name { device, name }) = (&context.client, snapshot);
    let mut query = ChangedExtentsQuery { since, offset: 0 };
    let mut all = client.snapshot_changes(&device, &name, &query).await?;
    while let Some(offset) = all.next_offset {
        query.offset = offset;
        let page = client.snapshot_changes(&device, &name, &query).await?;
        all.extents.extend(page.extents);
        all.next_offset = page.next_offset;
    }
    if all.everything {
        let warning = format!(
            "the changes since {} are unknown, so every block counts as changed",
            query.since
        );
        capacity::warn(context, Some(&warning));
    }
    let row = |extent: &ByteExtent| vec![extent.offset.to_string(), extent.length.to_string()];
    context.output.list(
        &all,
        &["offset", "length"],
        all.extents.iter().map(row).collect(),
    )
}
