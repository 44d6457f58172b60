//! `sanctum cluster witness`.

use std::net::SocketAddr;
use std::path::PathBuf;

use api::Secret;
use api::cluster::{Admit, NewDiskWitness, ProcessReport};
use clap::{Args, Subcommand};

use super::process;
use crate::cli::Context;
use crate::commands::host::{self, Purpose};
use crate::commands::portal;
use crate::failure::Failure;
use crate::{progress, prompt};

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
    /// LUN number
    #[arg(long, value_name = "N", default_value_t = 0)]
    lun: u16,
    /// Portal of the target; repeat for multipath
    #[arg(long = "portal", value_name = "ADDRESS", value_parser = portal::address)]
    portals: Vec<SocketAddr>,
    /// CHAP user name of the nodes; prompts for the secret unless --chap-secret-file is given
    #[arg(long, value_name = "USER")]
    chap_user: Option<String>,
    /// Read the CHAP secret from the first line of this file; `-` is standard input
    #[arg(long, value_name = "FILE", requires = "chap_user")]
    chap_secret_file: Option<PathBuf>,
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
        let chap_secret = self.chap_user.as_deref().map(|user| {
            prompt::chap_secret(user, self.chap_secret_file.as_deref(), "--chap-secret-file")
        });
        let new = NewDiskWitness {
            target: self.disk.unwrap_or_default(),
            lun: self.lun,
            portals: self.portals,
            chap_secret: chap_secret.transpose()?,
            chap_user: self.chap_user,
        };
        progress::waiting(doing, client.set_disk_witness(&new)).await
    }
}
