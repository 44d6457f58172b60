//! Files with blocks, with which a branch begins.

use std::path::{Path, PathBuf};

use api::branch::{PackageExport, PackageImport};
use clap::Subcommand;

use crate::cli::Context;
use crate::failure::Failure;
use crate::progress;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Writes blocks of what is published into a file, to be carried to a branch
    Export {
        /// The file, in a directory that the service's user may write to; it must not exist
        file: PathBuf,
        /// Of what lies under this path alone
        #[arg(long, value_name = "PATH")]
        path: Option<String>,
    },
    /// Takes the blocks of such a file into the cache
    Import {
        /// The file, which the service's user may read
        file: PathBuf,
    },
}

impl Command {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        let (task, sentence) = match self {
            Self::Export { file, path } => {
                let file = whole(&file)?;
                let sentence = format!("{} is ready for a branch", file.display());
                let to = PackageExport { file, path };
                (client.export_branch_package(&to).await?, sentence)
            }
            Self::Import { file } => {
                let file = whole(&file)?;
                let sentence = format!("the cache has what {} holds", file.display());
                let from = PackageImport { file };
                (client.import_branch_package(&from).await?, sentence)
            }
        };
        let done = progress::follow(client, task).await?;
        context.output.done(&done, &sentence)
    }
}

/// The service works in another directory.
fn whole(file: &Path) -> Result<PathBuf, Failure> {
    std::path::absolute(file)
        .map_err(|error| Failure::local(format!("cannot find {}", file.display()), &error))
}
