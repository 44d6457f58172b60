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
    /// Show the certificate and its SHA-256 thumbprint
    #[command(after_help = "Examples:\n  sanctum branch certificate show")]
    Show,
    /// Export the certificate and its private key, for another server with the same host name
    #[command(after_help = "Examples:\n  sanctum branch certificate export /root/cache.pem")]
    Export {
        /// PEM file to create, readable only by its owner; it must not exist
        file: PathBuf,
    },
    /// Replace the certificate and its private key
    #[command(after_help = "Examples:\n  sanctum branch certificate import /root/cache.pem")]
    Import {
        /// PEM file with the certificate, its chain and its private key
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
                    "exported the certificate and its private key to {}; keep this file secret",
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
                let sentence = format!(
                    "imported the certificate with thumbprint {}",
                    shown.thumbprint
                );
                context.output.done(&shown, &sentence)
            }
        }
    }
}
