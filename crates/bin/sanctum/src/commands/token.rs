//! `sanctum token`: programs that may use the API over the network.

use api::people::NewAccess;
use clap::Subcommand;

use crate::cli::Context;
use crate::commands::user::{Role, word};
use crate::failure::Failure;
use crate::output::{self, Format};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Lists tokens; what is secret of them is not kept
    List,
    /// Makes a token, which is shown once
    Add {
        /// What it is for, such as backup
        name: String,
        /// What it may do
        #[arg(long, value_enum)]
        role: Role,
        /// How many days it counts (default: for ever)
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
        days: Option<u32>,
    },
    /// Removes a token; it counts no more at once
    Remove {
        /// Its name
        name: String,
    },
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        match self {
            Self::List => list(context).await,
            Self::Add { name, role, days } => {
                let role = role.into();
                let made = client.add_token(&NewAccess { name, role, days }).await?;
                if context.output.format == Format::Json {
                    return context.output.one(&made, Vec::new());
                }
                // The token alone goes to standard output, so that it can be piped to where it is needed.
                output::text(&format!("{}\n", made.token.expose()))?;
                eprintln!("It is shown this once. Send it as: Authorization: Bearer TOKEN");
                Ok(())
            }
            Self::Remove { name } => {
                client.remove_token(&name).await?;
                context.output.done(&(), &format!("token {name} removed"))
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
            (Some(_), true) => "has ended".to_owned(),
        };
        let user = token.user.clone().unwrap_or_else(|| "nobody's".to_owned());
        vec![token.name.clone(), word(token.role).to_owned(), user, ends]
    });
    let rows = rows.collect();
    let header = ["name", "role", "user", "ends"];
    context.output.list(&tokens, &header, rows)
}
