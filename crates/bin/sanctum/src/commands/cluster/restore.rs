//! `sanctum cluster restore`.

use api::Secret;
use api::recovery::RestoreCluster;
use clap::Args;

use super::process;
use crate::cli::Context;
use crate::commands::backup_file::{BackupFile, Scope};
use crate::commands::host::{self, Purpose};
use crate::commands::nothing_done;
use crate::failure::Failure;
use crate::progress;
use crate::prompt::Consent;

#[derive(Args, Debug)]
pub(crate) struct Restore {
    #[command(flatten)]
    backup: BackupFile,
    /// Token from `sanctum host token --for join` on another node; `-` reads it from standard input; repeatable
    #[arg(long = "node", value_name = "TOKEN", value_parser = host::token)]
    nodes: Vec<Secret>,
    /// Token from `sanctum host token --for witness` on the witness; `-` reads it from standard input
    #[arg(long, value_name = "TOKEN", value_parser = host::token)]
    witness: Option<Secret>,
    /// Continue if the SANs and the witness cannot confirm that the old cluster has stopped
    #[arg(long)]
    force: bool,
    /// Only verify the file and its passphrase
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    consent: Consent,
}

impl Restore {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let backup = self.backup.read(Scope::Cluster)?;
        if self.check {
            return backup.report(context);
        }
        let what = format!(
            "{} will restore {} and start its roles.\nAll nodes of the old cluster must be reinstalled or \
             permanently powered off.",
            context.client.host().await?.name,
            backup.title(),
        );
        let nodes = self
            .nodes
            .iter()
            .map(|token| host::read_token(token, &[Purpose::Join]));
        let nodes = nodes.collect::<Result<_, _>>()?;
        let witness = self
            .witness
            .map(|token| host::read_token(&token, &[Purpose::Witness]));
        let request = RestoreCluster {
            text: backup.text,
            passphrase: backup.passphrase,
            nodes,
            witness: witness.transpose()?,
            force: self.force,
        };
        if !self.consent.given(&what, "Restore the cluster?")? {
            return nothing_done(context);
        }
        let restoring = context.client.restore_cluster(&request);
        let report = progress::waiting("restoring the cluster", restoring).await?;
        let sentence = format!("cluster {} restored", backup.label.name);
        process::tell(context.output, &report, &sentence)
    }
}
