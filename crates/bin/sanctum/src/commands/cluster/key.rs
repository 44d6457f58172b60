//! `sanctum cluster key`: keys that DNS servers know roles by.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use api::Secret;
use api::cluster::{KEYTAB_BYTES_MAX, KeyText};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use clap::Subcommand;

use crate::cli::Context;
use crate::failure::Failure;
use crate::prompt;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List keys, without their secrets
    #[command(after_help = "Examples:\n  sanctum cluster key list")]
    List,
    /// Create or replace a TSIG key or Kerberos keytab; it is stored encrypted, and only nodes can read it
    #[command(after_help = "Examples:\n  \
        sanctum cluster key set roles --secret-file roles.key\n  \
        sanctum cluster key set ad --keytab dns.keytab --principal sanctum-dns@CORP.EXAMPLE.COM")]
    Set {
        /// Key name; a TSIG key must have the same name as on the DNS server
        name: String,
        /// Read the secret, such as hmac-sha256:BASE64, from the first line of this file; `-` is standard input
        /// (default: prompt)
        #[arg(long, value_name = "FILE")]
        secret_file: Option<PathBuf>,
        /// Keytab for secure updates of an Active Directory zone (GSS-TSIG); `-` is standard input
        #[arg(
            long,
            value_name = "FILE",
            requires = "principal",
            conflicts_with = "secret_file"
        )]
        keytab: Option<PathBuf>,
        /// Kerberos principal in the keytab
        #[arg(long, value_name = "ACCOUNT@REALM", requires = "keytab")]
        principal: Option<String>,
    },
    /// Delete a key that no role uses
    #[command(alias = "remove")]
    #[command(after_help = "Examples:\n  sanctum cluster key delete roles")]
    Delete {
        /// Key name
        name: String,
    },
}

/// Reads a keytab as Base64. One byte past the limit is enough for the service to refuse a larger file.
fn read_keytab(file: &Path) -> Result<Secret, Failure> {
    let (limit, mut bytes) = (KEYTAB_BYTES_MAX as u64 + 1, Vec::new());
    let read = match file == Path::new("-") {
        true => io::stdin().take(limit).read_to_end(&mut bytes),
        false => File::open(file).and_then(|file| file.take(limit).read_to_end(&mut bytes)),
    };
    read.map_err(|error| Failure::local(format!("cannot read {}", file.display()), &error))?;
    Ok(Secret::new(BASE64.encode(bytes)))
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
            Self::Set {
                name,
                secret_file,
                keytab,
                principal,
            } => {
                let what = format!("secret of key {name}");
                let secret = match keytab {
                    Some(file) => read_keytab(&file)?,
                    None => prompt::secret(&what, secret_file.as_deref(), "--secret-file")?,
                };
                let view = client
                    .set_key(&name, &KeyText { secret, principal })
                    .await?;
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
