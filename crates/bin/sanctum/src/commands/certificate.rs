//! `sanctum certificate`: the TLS certificate of the web console and the API.

use std::path::{Path, PathBuf};

use api::Secret;
use api::operations::table::certificate::{
    AcmeSettings, CertificateFiles, CertificateNames, LETS_ENCRYPT, SiteCertificate,
};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use clap::{Args, Subcommand};

use crate::cli::Context;
use crate::commands::{count, listed};
use crate::failure::Failure;
use crate::{input, limits, output, progress, prompt};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show the certificate and how it is renewed
    #[command(after_help = "Examples:\n  sanctum certificate show")]
    Show,
    /// Install a certificate; this ends a renewal by ACME
    #[command(
        after_help = "Examples:\n  sanctum certificate import site.pfx\n  sanctum certificate import site.cer issuing-ca.cer site.key"
    )]
    Import {
        /// PEM, DER or PFX files with the certificate, its issuers and its key, in any order
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
        /// Read the password of a PFX file from the first line of a file; - is standard input
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
        /// Accept a certificate for other names than the cluster's DNS name and those of the current certificate
        #[arg(long)]
        force: bool,
    },
    /// Print a signing request for your certificate authority; its key stays in the service
    #[command(
        after_help = "Examples:\n  sanctum certificate request site.example.com node1.example.com > site.csr"
    )]
    Request {
        /// DNS names and addresses [default: the cluster's DNS name]
        #[arg(value_name = "NAME")]
        names: Vec<String>,
    },
    /// Order a certificate from an ACME server, and renew it automatically
    #[command(
        after_help = "Examples:\n  sanctum certificate acme site.example.com --agree-to-terms"
    )]
    Acme(Acme),
    /// Renew the ACME certificate now
    #[command(after_help = "Examples:\n  sanctum certificate renew")]
    Renew,
    /// Delete the certificate, its ACME account and the key of a signing request
    #[command(after_help = "Examples:\n  sanctum certificate delete")]
    Delete {
        #[command(flatten)]
        confirm: prompt::Consent,
    },
}

#[derive(Args, Debug)]
pub(crate) struct Acme {
    /// DNS names and addresses [default: the cluster's DNS name]
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// URL of the ACME directory
    #[arg(long, value_name = "URL", default_value = LETS_ENCRYPT)]
    directory: String,
    /// Accept the certificate authority's terms of service
    #[arg(long)]
    agree_to_terms: bool,
    /// Contact address of the account
    #[arg(long, value_name = "ADDRESS")]
    email: Option<String>,
    /// Port on which to answer challenges, if port 80 is forwarded to it
    #[arg(long, value_name = "PORT", default_value_t = 80)]
    http_port: u16,
    /// Key identifier of an external account binding
    #[arg(long, value_name = "ID", requires = "eab_key_file")]
    eab_id: Option<String>,
    /// Read its key from the first line of a file; - is standard input
    #[arg(long, value_name = "FILE", requires = "eab_id")]
    eab_key_file: Option<PathBuf>,
    /// Accept other names than the cluster's DNS name and those of the current certificate
    #[arg(long)]
    force: bool,
}

impl Acme {
    fn into_settings(self) -> Result<AcmeSettings, Failure> {
        Ok(AcmeSettings {
            eab_key: self
                .eab_key_file
                .as_deref()
                .map(prompt::secret_from_file)
                .transpose()?,
            names: self.names,
            directory: self.directory,
            agree_to_terms: self.agree_to_terms,
            email: self.email,
            http_port: self.http_port,
            eab_id: self.eab_id,
            force: self.force,
        })
    }
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (client, output) = (&context.client, context.output);
        let view = match self {
            Self::Show => client.certificate().await?,
            Self::Import {
                files,
                password_file,
                force,
            } => {
                let files = files
                    .iter()
                    .map(|file| encoded(file))
                    .collect::<Result<_, _>>()?;
                let password = password_file
                    .as_deref()
                    .map(prompt::secret_from_file)
                    .transpose()?;
                let mut upload = CertificateFiles {
                    files,
                    password,
                    force,
                };
                match client.import_certificate(&upload).await {
                    Err(api::ClientError::Problem(problem))
                        if problem.what.contains("password") && upload.password.is_none() =>
                    {
                        upload.password =
                            Some(prompt::secret("PFX password", None, "--password-file")?);
                        client.import_certificate(&upload).await?
                    }
                    result => result?,
                }
            }
            Self::Request { names } => {
                let request = client
                    .request_certificate(&CertificateNames { names })
                    .await?;
                return output.show(&request, &request.pem);
            }
            Self::Acme(acme) => {
                return progress::report(context, client.order_certificate(&acme.into_settings()?))
                    .await;
            }
            Self::Renew => return progress::report(context, client.renew_certificate()).await,
            Self::Delete { confirm } => {
                if !confirm.given(
                    "The private key is deleted, and each host presents its own certificate again.",
                    "Delete the certificate?",
                )? {
                    return Ok(());
                }
                return output.done(
                    &client.delete_certificate().await?,
                    "deleted the certificate",
                );
            }
        };
        output.one(&view, fields(&view))
    }
}

fn encoded(file: &Path) -> Result<Secret, Failure> {
    Ok(Secret::new(BASE64.encode(input::bytes(
        file,
        limits::CERTIFICATE_BYTES_MAX,
    )?)))
}

fn fields(view: &SiteCertificate) -> Vec<(&'static str, String)> {
    let mut fields = match &view.installed {
        None => vec![("certificate", "none; each host presents its own".to_owned())],
        Some(it) => vec![
            ("names", output::visible(&listed(&it.names, "none"))),
            ("issuer", output::visible(&it.issuer)),
            ("valid until", it.not_after.to_string()),
            ("chain", count(it.chain_length, "certificate")),
            ("key fingerprint", it.fingerprint.clone()),
            (
                "renewal",
                view.acme.as_ref().map_or_else(
                    || "manual".to_owned(),
                    |acme| format!("automatic, from {}", acme.directory),
                ),
            ),
        ],
    };
    fields.extend(
        view.renewal_error
            .clone()
            .map(|error| ("last renewal", error)),
    );
    fields.extend(
        view.request_open
            .then(|| ("signing request", "waiting for its certificate".to_owned())),
    );
    fields
}
