//! `sanctum cluster key`: keys that DNS servers know roles by.

use std::path::PathBuf;

use api::cluster::KeyText;
use clap::Subcommand;

use crate::cli::Context;
use crate::failure::Failure;
use crate::prompt;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List keys, without their secrets
    #[command(after_help = "Examples:\n  sanctum cluster key list")]
    List,
    /// Create or replace a TSIG key; it is stored encrypted, and only nodes can read it
    #[command(after_help = "Examples:\n  sanctum cluster key set roles --secret-file roles.key")]
    Set {
        /// Key name, as configured on the DNS server
        name: String,
        /// Read the secret, such as hmac-sha256:BASE64, from the first line of this file; `-` is standard input
        /// (default: prompt)
        #[arg(long, value_name = "FILE")]
        secret_file: Option<PathBuf>,
    },
    /// Delete a key that no role uses
    #[command(alias = "remove")]
    #[command(after_help = "Examples:\n  sanctum cluster key delete roles")]
    Delete {
        /// Key name
        name: String,
    },
}

impl Command {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        match self {
            Self::List => {
                let keys = client.cluster().await?.keys;
                let rows = keys.iter().map(|name| vec![name.clone()]).collect();
                context.output.list(&keys, &["key"], rows)
            }
            Self::Set { name, secret_file } => {
                let what = format!("secret of key {name}");
                let secret = prompt::secret(&what, secret_file.as_deref(), "--secret-file")?;
                let view = client.set_key(&name, &KeyText { secret }).await?;
                let sentence = format!("key {name} set");
                context.output.done(&view, &sentence)
            }
            Self::Delete { name } => {
                let view = client.remove_key(&name).await?;
                let sentence = format!("key {name} deleted");
                context.output.done(&view, &sentence)
            }
        }
    }
}
