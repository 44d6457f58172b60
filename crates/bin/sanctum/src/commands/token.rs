//! `sanctum token`: programs that may use the API over the network.

use api::people::NewAccess;
use clap::Subcommand;

use crate::cli::Context;
use crate::commands::user::{Role, word};
use crate::failure::Failure;
use crate::output::{self, Format};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List API tokens (their secret values are not stored)
    #[command(after_help = "Examples:\n  sanctum token list")]
    List,
    /// Create an API token and print it once
    #[command(alias = "add")]
    #[command(after_help = "Examples:\n  \
        sanctum token create monitoring --role viewer\n  \
        sanctum token create backup --role operator --days 90")]
    Create {
        /// Token name, such as backup
        name: String,
        /// Role that the token grants
        #[arg(long, value_enum)]
        role: Role,
        /// Expire the token after this many days (default: never)
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
        days: Option<u32>,
    },
    /// Delete an API token, revoking it immediately
    #[command(alias = "remove")]
    #[command(after_help = "Examples:\n  sanctum token delete backup")]
    Delete {
        /// Token name
        name: String,
    },
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        match self {
            Self::List => list(context).await,
            Self::Create { name, role, days } => {
                let role = role.into();
                let made = client.add_token(&NewAccess { name, role, days }).await?;
                if context.output.format == Format::Json {
                    return context.output.one(&made, Vec::new());
                }
                // The token alone goes to standard output, so that it can be piped to where it is needed.
                output::text(&format!("{}\n", made.token.expose()))?;
                eprintln!(
                    "Save the token now; it is not shown again. Send it in the header `Authorization: Bearer TOKEN`."
                );
                Ok(())
            }
            Self::Delete { name } => {
                client.remove_token(&name).await?;
                context.output.done(&(), &format!("token {name} deleted"))
            }
        }
    }
}

async fn list(context: &Context) -> Result<(), Failure> {
    let tokens = context.client.tokens().await?;
    let rows = tokens.iter().map(|token| {
        let ends = match (&token.expires, token.expired) {
            (None, _) => "never".to_owned(),
            (Some(end), false) => end.clone(),
            (Some(_), true) => "expired".to_owned(),
        };
        let user = token.user.clone().unwrap_or_else(|| "none".to_owned());
        vec![token.name.clone(), word(token.role).to_owned(), user, ends]
    });
    let rows = rows.collect();
    let header = ["name", "role", "user", "expires"];
    context.output.list(&tokens, &header, rows)
}
