//! The content server's key.

use std::path::{Path, PathBuf};

use api::branch::{KeyChange, UnderPassphrase};
use api::{Code, Problem, Secret};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, Subcommand};

use super::read;
use crate::cli::Context;
use crate::commands::settings::write_private;
use crate::failure::Failure;
use crate::{limits, prompt};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Replace the key with a random key
    ///
    /// After any change of the key, branches download all content again once.
    #[command(after_help = "Examples:\n  sanctum branch key generate")]
    #[command(alias = "random")]
    Generate,
    /// Derive the key from a passphrase; servers with the same passphrase get the same key
    #[command(after_help = "Examples:\n  \
        sanctum branch key set\n  \
        sanctum branch key set --passphrase-file /root/passphrase")]
    Set(Passphrase),
    /// Export the key to a passphrase-protected file, for other content servers
    #[command(after_help = "Examples:\n  sanctum branch key export /root/branch.key")]
    Export {
        /// File to create; it must not exist
        file: PathBuf,
        #[command(flatten)]
        under: Passphrase,
    },
    /// Replace the key with the exported key of another content server
    #[command(after_help = "Examples:\n  sanctum branch key import /root/branch.key")]
    Import {
        /// File written by `sanctum branch key export`
        file: PathBuf,
        #[command(flatten)]
        under: Passphrase,
    },
}

/// Where a passphrase comes from.
#[derive(Args, Debug)]
pub(crate) struct Passphrase {
    /// Read the passphrase from the first line of FILE, or `-` for standard input (default: prompt)
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
}

const FLAG: &str = "--passphrase-file";

impl Passphrase {
    /// One that is there already.
    fn known(&self) -> Result<Secret, Failure> {
        prompt::secret("passphrase", self.passphrase_file.as_deref(), FLAG)
    }

    /// A new one: what was mistyped would be found out too late.
    fn chosen(&self) -> Result<Secret, Failure> {
        match &self.passphrase_file {
            None if prompt::interactive() => prompt::hidden_twice("passphrase"),
            _ => self.known(),
        }
    }
}

impl Command {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let key = match self {
            Self::Export { file, under } => return export(context, &file, &under).await,
            Self::Generate => KeyChange::Random,
            Self::Set(passphrase) => KeyChange::Passphrase {
                passphrase: passphrase.chosen()?,
            },
            Self::Import { file, under } => KeyChange::Exported {
                key: Secret::new(STANDARD.encode(read(&file, limits::KEY_BYTES_MAX)?)),
                passphrase: under.known()?,
            },
        };
        if let Err(error) = context.client.set_branch_key(&key).await {
            let KeyChange::Exported { key, passphrase } = key else {
                return Err(error.into());
            };
            // The first release kept the byte order mark of a passphrase file in the passphrase.
            let passphrase = Secret::new(format!("{}{}", user_text::MARK, passphrase.expose()));
            let marked = KeyChange::Exported { key, passphrase };
            context
                .client
                .set_branch_key(&marked)
                .await
                .map_err(|_| error)?;
        }
        context.output.done(
            &(),
            "set the content server's key; if the key is new, branches download all content again once",
        )
    }
}

async fn export(context: &Context, file: &Path, under: &Passphrase) -> Result<(), Failure> {
    let passphrase = under.chosen()?;
    let under = UnderPassphrase { passphrase };
    let exported = context.client.export_branch_key(&under).await?;
    let bytes = STANDARD.decode(&exported.key).map_err(|error| {
        Problem::new(
            Code::Internal,
            "cannot export the key: the service returned invalid data",
        )
        .detail(error.to_string())
        .next("check that `sanctum` and `sanctumd` are the same version")
    })?;
    write_private(file, &bytes)?;
    let sentence = format!(
        "exported the key to {}, protected by the passphrase",
        file.display()
    );
    context.output.done(&(), &sentence)
}
