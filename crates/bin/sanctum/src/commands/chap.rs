//! `sanctum chap`: accounts that initiators and targets prove themselves with.

use api::Secret;
use api::request::{NewAccount, NewSecret};
use api::view::SecretStored;
use clap::{Args, Subcommand};

use crate::cli::Context;
use crate::commands::{listed, yes_no};
use crate::failure::Failure;
use crate::prompt;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List CHAP accounts; secrets are not shown
    #[command(after_help = "Examples:\n  sanctum chap list")]
    List,
    /// Create a CHAP account
    ///
    /// Prompts for the secret unless --secret-stdin or --generate is given. Windows initiators accept secrets of 12 to
    /// 16 characters.
    #[command(alias = "add")]
    #[command(after_help = "Examples:\n  \
        sanctum chap create server1\n  \
        sanctum chap create server1 --secret-stdin < secret.txt")]
    Create {
        /// CHAP user name
        #[arg(value_name = "NAME")]
        user: String,
        #[command(flatten)]
        source: Source,
    },
    /// Change the secret of a CHAP account; open sessions stay connected
    #[command(alias = "set-secret")]
    #[command(after_help = "Examples:\n  sanctum chap set server1")]
    Set {
        /// CHAP user name
        user: String,
        #[command(flatten)]
        source: Source,
    },
    /// Delete a CHAP account and its secret
    #[command(alias = "remove")]
    #[command(after_help = "Examples:\n  sanctum chap delete server1")]
    Delete {
        /// CHAP user name
        user: String,
    },
}

/// Where the secret comes from. Never from the command line, which every user of the host can read.
#[derive(Args, Debug)]
pub(crate) struct Source {
    /// Read the secret from the first line of standard input instead of prompting
    #[arg(long, conflicts_with = "generate")]
    secret_stdin: bool,
    /// Generate a random secret; read it from the service's secrets file
    #[arg(long)]
    generate: bool,
}

impl Source {
    fn secret(&self, user: &str) -> Result<Option<Secret>, Failure> {
        if self.generate {
            return Ok(None);
        }
        if self.secret_stdin {
            return prompt::secret_from_stdin().map(Some);
        }
        if prompt::interactive() {
            return prompt::hidden_twice(&format!("CHAP secret of {user}")).map(Some);
        }
        Err(Failure::usage(
            "cannot prompt for the CHAP secret without a terminal",
            "pipe the secret in with --secret-stdin, or use --generate",
        ))
    }
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        match self {
            Self::List => list(context).await,
            Self::Create { user, source } => {
                let secret = source.secret(&user)?;
                let stored = client
                    .add_account(&NewAccount {
                        user: user.clone(),
                        secret,
                    })
                    .await?;
                let sentence = format!("CHAP account {user} created; {}", place(&stored));
                context.output.done(&stored, &sentence)
            }
            Self::Set { user, source } => {
                let secret = source.secret(&user)?;
                let stored = client.set_secret(&user, &NewSecret { secret }).await?;
                let sentence = format!("CHAP account {user} updated; {}", place(&stored));
                context.output.done(&stored, &sentence)
            }
            Self::Delete { user } => {
                let applied = client.remove_account(&user).await?;
                context.output.done(
                    &applied,
                    &format!("CHAP account {user} and its secret deleted"),
                )
            }
        }
    }
}

fn place(stored: &SecretStored) -> String {
    let how = if stored.generated {
        "generated secret"
    } else {
        "secret"
    };
    let advice = stored
        .advice
        .as_ref()
        .map(|advice| format!("\nnote: {advice}"))
        .unwrap_or_default();
    format!(
        "the {how} is stored as `{}` in {}{advice}",
        stored.secret,
        stored.file.display()
    )
}

async fn list(context: &Context) -> Result<(), Failure> {
    let accounts = context.client.accounts().await?;
    let rows = accounts
        .iter()
        .map(|account| {
            vec![
                account.user.clone(),
                account.secret.clone(),
                yes_no(account.secret_stored),
                listed(&account.used_by, "unused"),
            ]
        })
        .collect();
    context.output.list(
        &accounts,
        &["user", "secret name", "stored", "used by"],
        rows,
    )
}
