//! The certificate for HTTPS and for offers to the hosted cache.

use std::path::PathBuf;

use api::Secret;
use api::branch::CertificateWithKey;
use clap::Subcommand;

use crate::cli::Context;
use crate::commands::settings::write_private;
use crate::failure::Failure;
use crate::{input, limits};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Shows it, with what clients know it by
    Show,
    /// Writes it with its key to a file that only its owner reads, for another server of the same name
    Export {
        /// The file; it must not exist
        file: PathBuf,
    },
    /// Takes another one
    Import {
        /// A file with the certificate, what it is signed by, and its key (PEM)
        file: PathBuf,
    },
}

impl Command {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        match self {
            Self::Show => {
                let shown = client.branch_certificate().await?;
                let fields = vec![
                    ("thumbprint", shown.thumbprint.clone()),
                    ("certificate", shown.certificate.trim_end().to_owned()),
                ];
                context.output.one(&shown, fields)
            }
            Self::Export { file } => {
                let exported = client.export_branch_certificate().await?;
                write_private(&file, exported.pem.expose().as_bytes())?;
                let sentence = format!(
                    "certificate and key are in {}: keep it as you keep passwords",
                    file.display()
                );
                context.output.done(&(), &sentence)
            }
            Self::Import { file } => {
                let text = input::text(&file, limits::CERTIFICATE_BYTES_MAX)?;
                let with = CertificateWithKey {
                    pem: Secret::new(text),
                };
                let shown = client.import_branch_certificate(&with).await?;
                let sentence = format!("clients know it by the thumbprint {}", shown.thumbprint);
                context.output.done(&shown, &sentence)
            }
        }
    }
}
