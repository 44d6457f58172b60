//! Files with blocks, with which a branch begins.

use std::path::PathBuf;

use api::branch::{PackageExport, PackageImport};
use clap::Subcommand;

use crate::cli::Context;
use crate::commands::device::create::absolute;
use crate::failure::Failure;
use crate::progress;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// On a content server, write published files to a package
    #[command(
        after_help = "Examples:\n  sanctum branch package export /srv/packages/images.package --path /images"
    )]
    Export {
        /// Package file to create, in a directory that the service's user can write to; it must not exist
        file: PathBuf,
        /// Export only the files under this URL path (default: all)
        #[arg(long, value_name = "PATH")]
        path: Option<String>,
    },
    /// On a hosted cache or a client, load a package into the cache
    #[command(after_help = "Examples:\n  sanctum branch package import /srv/images.package")]
    Import {
        /// Package file; the service's user must be able to read it
        file: PathBuf,
    },
}

impl Command {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        let (task, sentence) = match self {
            Self::Export { file, path } => {
                let file = absolute(&file)?;
                let sentence = format!(
                    "exported the package to {}; load it in the branch with `sanctum branch package import`",
                    file.display()
                );
                let to = PackageExport { file, path };
                (client.export_branch_package(&to).await?, sentence)
            }
            Self::Import { file } => {
                let file = absolute(&file)?;
                let sentence = format!("imported {} into the cache", file.display());
                let from = PackageImport { file };
                (client.import_branch_package(&from).await?, sentence)
            }
        };
        let done = progress::follow(client, task).await?;
        context.output.done(&done, &sentence)
    }
}
