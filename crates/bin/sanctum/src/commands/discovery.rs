//! `sanctum discovery`: what initiators prove before they are told which targets there are.

use api::config::Authentication;
use clap::Subcommand;

use crate::cli::Context;
use crate::commands::target::{Proof, hashes};
use crate::commands::{listed, yes_no};
use crate::failure::Failure;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show the authentication settings for discovery
    #[command(after_help = "Examples:\n  sanctum discovery show")]
    Show,
    /// Require CHAP for discovery; replaces the previous settings
    #[command(alias = "require")]
    #[command(after_help = "Examples:\n  sanctum discovery set --chap server1 --chap server2")]
    Set {
        #[command(flatten)]
        proof: Proof,
    },
    /// Allow discovery without CHAP; access rules still limit the targets that an initiator sees
    #[command(alias = "open")]
    #[command(after_help = "Examples:\n  sanctum discovery clear")]
    Clear,
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Self::Show => show(context).await,
            Self::Set { proof } => {
                let proof = Authentication::from(proof);
                if proof.accounts.is_empty() {
                    return Err(Failure::usage(
                        "cannot require CHAP for discovery: no account was given",
                        "add --chap USER, or turn authentication off with `sanctum discovery clear`",
                    ));
                }
                let applied = context.client.set_discovery(&proof).await?;
                let users = proof.accounts.join(", ");
                let sentence = format!("discovery now requires CHAP (accounts: {users})");
                context.output.done(&applied, &sentence)
            }
            Self::Clear => {
                let open = Authentication::default();
                let applied = context.client.set_discovery(&open).await?;
                context
                    .output
                    .done(&applied, "discovery no longer requires CHAP")
            }
        }
    }
}

async fn show(context: &Context) -> Result<(), Failure> {
    let proof = context.client.discovery().await?;
    let fields = vec![
        ("chap", listed(&proof.accounts, "not required")),
        (
            "mutual",
            proof.mutual.clone().unwrap_or_else(|| "no".to_owned()),
        ),
        ("mutual required", yes_no(proof.mutual_required)),
        ("algorithms", hashes(&proof.algorithms)),
    ];
    context.output.one(&proof, fields)
}
