//! `sanctum cluster key`: keys that DNS servers know roles by.

use std::path::PathBuf;

use api::cluster::KeyText;
use clap::Subcommand;

use crate::cli::Context;
use crate::failure::Failure;
use crate::prompt;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Lists keys; their secrets are never shown
    List,
    /// Keeps a TSIG key for names of roles in DNS, sealed to the nodes
    Set {
        /// Its name, as the DNS server knows it
        name: String,
        /// File whose first line is its secret, such as hmac-sha256:BASE64; `-` is standard input. Without
        /// one it is asked for
        #[arg(long, value_name = "FILE")]
        secret_file: Option<PathBuf>,
    },
    /// Forgets a key that no role uses
    Remove {
        /// Its name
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
                let what = format!("secret of the key {name}");
                let secret = prompt::secret(&what, secret_file.as_deref(), "--secret-file")?;
                let view = client.set_key(&name, &KeyText { secret }).await?;
                let sentence = format!("the cluster has the key {name}");
                context.output.done(&view, &sentence)
            }
            Self::Remove { name } => {
                let view = client.remove_key(&name).await?;
                let sentence = format!("the cluster has forgotten the key {name}");
                context.output.done(&view, &sentence)
            }
        }
    }
}
