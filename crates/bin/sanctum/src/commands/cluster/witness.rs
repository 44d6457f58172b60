//! `sanctum cluster witness`.

use api::Secret;
use api::cluster::{Admit, ProcessReport};
use clap::{Args, Subcommand};

use super::array::LunOptions;
use super::process;
use crate::cli::Context;
use crate::commands::host::{self, Purpose};
use crate::failure::Failure;
use crate::progress;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Set or replace the witness
    #[command(after_help = "Examples:\n  \
        sanctum cluster witness set -\n  \
        sanctum cluster witness set --disk iqn.1992-04.com.example:quorum --portal 10.0.2.20")]
    Set(Box<Set>),
    /// Remove the witness; the LUN of a disk witness is erased
    #[command(after_help = "Examples:\n  sanctum cluster witness remove")]
    Remove,
}

#[derive(Args, Debug)]
pub(crate) struct Set {
    /// Token from `sanctum host token --for witness` on the new witness, or the name of a host of the site; `-` reads a token from standard input
    #[arg(value_parser = host::token, required_unless_present = "disk", conflicts_with_all = ["disk", "lun", "portals", "chap_user"])]
    token: Option<Secret>,
    /// Use a blank LUN of at least 2 GB of this target instead of a host
    #[arg(long, value_name = "IQN", requires = "portals")]
    disk: Option<String>,
    #[command(flatten)]
    lun: LunOptions,
}

impl Command {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (report, sentence) = match self {
            Self::Set(set) => (set.run(context).await?, "witness set"),
            Self::Remove => {
                let asked = context.client.remove_witness();
                let report = progress::waiting("removing the witness", asked).await?;
                (report, "witness removed")
            }
        };
        process::tell(context.output, &report, sentence)
    }
}

impl Set {
    async fn run(self, context: &Context) -> Result<ProcessReport, Failure> {
        let (client, doing) = (&context.client, "setting the witness");
        if let Some(token) = &self.token {
            let token = host::token_or_host(context, token, Purpose::Witness).await?;
            return progress::waiting(doing, client.set_witness(&Admit { token })).await;
        }
        let new = self.lun.of(self.disk.unwrap_or_default())?;
        progress::waiting(doing, client.set_disk_witness(&new)).await
    }
}
