//! `sanctum outgoing`: the proxy and the trusted certificates of connections to other servers.

use std::path::PathBuf;

use api::operations::table::outgoing::OutgoingChange;
use clap::{Args, Subcommand};

use crate::cli::Context;
use crate::commands::{count, listed};
use crate::failure::Failure;
use crate::{input, limits, prompt};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show the proxy and the number of trusted certificates
    #[command(after_help = "Examples:\n  sanctum outgoing show")]
    Show,
    /// Change the proxy or the trusted certificates; in a site, of all its services
    #[command(after_help = "Examples:\n  \
        sanctum outgoing set --proxy http://proxy.example:3128 --proxy-user sanctum --no-proxy corp.example,10.0.0.0/8\n  \
        sanctum outgoing set --ca-file company-ca.pem")]
    #[command(mut_group("Options", |group| group.required(true)))]
    Set(Options),
}

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// HTTP proxy; '' removes it with its user and exceptions
    #[arg(long, value_name = "URL")]
    proxy: Option<String>,
    /// User name at the proxy; '' turns authentication off
    #[arg(long, value_name = "USER")]
    proxy_user: Option<String>,
    /// Read the proxy's password from the first line of a file; - is standard input
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Domains, addresses and networks to reach without the proxy, separated by commas. Replaces the current list
    #[arg(long, value_name = "LIST")]
    no_proxy: Option<Vec<String>>,
    /// PEM file with certificates of authorities or servers to trust in addition to the system's. Replaces the current ones
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Trust only the system's certificate authorities
    #[arg(long, conflicts_with = "ca_file")]
    system_ca: bool,
}

impl Options {
    fn into_change(self) -> Result<OutgoingChange, Failure> {
        let file = self.password_file.as_deref();
        let proxy_password = match self.proxy_user.as_deref() {
            None | Some("") => file.map(prompt::secret_from_file).transpose()?,
            Some(_) => Some(prompt::secret("Proxy password", file, "--password-file")?),
        };
        let ca = self
            .ca_file
            .map(|file| input::certificates(&file, limits::CERTIFICATE_BYTES_MAX))
            .transpose()?;
        // The service would take an empty text for `--system-ca`.
        if ca.as_ref().is_some_and(|text| text.trim().is_empty()) {
            return Err(Failure::usage(
                "the CA file is empty",
                "give a PEM file with certificates",
            ));
        }
        Ok(OutgoingChange {
            proxy: self.proxy,
            proxy_user: self.proxy_user,
            proxy_password,
            no_proxy: self.no_proxy,
            ca: ca.or_else(|| self.system_ca.then(String::new)),
            whole_site: true,
            if_unset: false,
        })
    }
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (client, output) = (&context.client, context.output);
        let Self::Set(options) = self else {
            let view = client.outgoing().await?;
            let trusted = view
                .ca
                .iter()
                .flat_map(|ca| ca.matches("BEGIN CERTIFICATE"))
                .count();
            let fields = vec![
                ("proxy", listed(view.proxy.as_slice(), "not set")),
                ("proxy user", listed(view.proxy_user.as_slice(), "none")),
                ("no proxy for", listed(&view.no_proxy, "none")),
                ("also trusted", count(trusted, "certificate")),
            ];
            return output.one(&view, fields);
        };
        let view = client.change_outgoing(&options.into_change()?).await?;
        output.done(&view, "outgoing connections updated")
    }
}
