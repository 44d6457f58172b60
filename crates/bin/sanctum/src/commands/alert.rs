//! `sanctum alert`: destinations for problems and events.

use std::path::PathBuf;

use api::Secret;
use api::alerts::{
    AlertChange, AlertScope, AlertType, AlertView, NewAlert, SmtpTls, SyslogTransport,
};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::cli::Context;
use crate::commands::event::Severity;
use crate::failure::Failure;
use crate::prompt;

const TYPES: [&str; 8] = [
    "mail",
    "syslog",
    "webhook",
    "slack",
    "teams",
    "discord",
    "ntfy",
    "heartbeat",
];

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the alerts of this host and its cluster
    #[command(after_help = "Examples:\n  sanctum alert list")]
    List,
    /// Show an alert; secrets are not shown
    #[command(after_help = "Examples:\n  sanctum alert show admins")]
    Show {
        /// Alert name
        alert: String,
    },
    /// Create an alert; on a cluster node, the alert is cluster-wide
    ///
    /// Prompts for a URL or an SMTP password that is needed and not given. A heartbeat sends no events, but requests its
    /// URL every minute.
    #[command(after_help = "Examples:\n  \
        sanctum alert create admins --type mail --server mail.example.com --from san@example.com --to it@example.com\n  \
        sanctum alert create chat --type slack --url-file slack-url.txt\n  \
        sanctum alert create log --type syslog --server 10.0.1.30 --severity info\n  \
        sanctum alert create watchdog --type heartbeat --url https://monitor.example.com/ping/site1")]
    Create {
        /// Alert name
        name: String,
        /// Type of the destination
        #[arg(long = "type", value_name = "TYPE", value_parser = one_of::<AlertType>(&TYPES))]
        kind: AlertType,
        #[command(flatten)]
        options: Options,
    },
    /// Change an alert
    #[command(after_help = "Examples:\n  sanctum alert set admins --severity critical")]
    #[command(mut_group("Options", |group| group.required(true)))]
    Set {
        /// Alert name
        alert: String,
        #[command(flatten)]
        options: Options,
    },
    /// Send a test message and wait for its delivery
    #[command(after_help = "Examples:\n  sanctum alert test admins")]
    Test {
        /// Alert name
        alert: String,
    },
    /// Delete an alert with its secrets and queued messages
    #[command(after_help = "Examples:\n  sanctum alert delete admins")]
    Delete {
        /// Alert name
        alert: String,
    },
}

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Lowest severity to send (default for a new alert: warning)
    #[arg(long, value_enum)]
    severity: Option<Severity>,
    /// Send only these event codes, separated by commas; '' removes the restriction
    #[arg(long, alias = "code", value_delimiter = ',')]
    codes: Option<Vec<String>>,
    /// Mail or syslog server
    #[arg(long, value_name = "HOST[:PORT]")]
    server: Option<String>,
    /// Mail encryption: starttls (port 587, default for a new alert), always (port 465) or never (port 25)
    #[arg(long, value_parser = one_of::<SmtpTls>(&["starttls", "always", "never"]))]
    tls: Option<SmtpTls>,
    /// Mail sender
    #[arg(long, value_name = "ADDRESS")]
    from: Option<String>,
    /// Mail recipients, separated by commas
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    to: Option<Vec<String>>,
    /// SMTP user name; '' turns authentication off
    #[arg(long)]
    user: Option<String>,
    /// Read the SMTP password from the first line of a file; - is standard input
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Syslog transport (default for a new alert: udp)
    #[arg(long, value_parser = one_of::<SyslogTransport>(&["udp", "tcp"]))]
    protocol: Option<SyslogTransport>,
    /// URL of the destination; use --url-file if the URL contains a secret
    #[arg(long, conflicts_with = "url_file")]
    url: Option<String>,
    /// Read the URL from the first line of a file; - is standard input
    #[arg(long, value_name = "FILE")]
    url_file: Option<PathBuf>,
    /// Read a bearer token from the first line of a file; - is standard input
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Remove the bearer token
    #[arg(long, conflicts_with = "token_file")]
    no_token: bool,
}

/// Parses the API's names of an enumeration.
fn one_of<T>(names: &'static [&'static str]) -> impl TypedValueParser<Value = T>
where
    T: Clone + DeserializeOwned + Send + Sync + 'static,
{
    PossibleValuesParser::new(names.iter().copied())
        .try_map(|name| serde_json::from_value(name.to_lowercase().into()))
}

/// The API's name of a value, or nothing for `None`.
fn name_of(value: impl Serialize) -> String {
    serde_json::to_value(value)
        .unwrap_or_default()
        .as_str()
        .unwrap_or_default()
        .to_owned()
}

impl Options {
    fn into_change(self) -> Result<AlertChange, Failure> {
        let read =
            |file: Option<PathBuf>| file.as_deref().map(prompt::secret_from_file).transpose();
        let password = match self.user.as_deref() {
            None | Some("") => read(self.password_file)?,
            Some(_) => Some(prompt::secret(
                "SMTP password",
                self.password_file.as_deref(),
                "--password-file",
            )?),
        };
        Ok(AlertChange {
            severity: self.severity.map(Into::into),
            codes: self.codes,
            server: self.server,
            tls: self.tls,
            from: self.from,
            to: self.to,
            user: self.user,
            password,
            protocol: self.protocol,
            url: read(self.url_file)?.or_else(|| self.url.map(Secret::new)),
            token: read(self.token_file)?.or_else(|| self.no_token.then(|| Secret::new(""))),
        })
    }
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (client, output) = (&context.client, context.output);
        match self {
            Self::List => {
                let alerts = client.alerts().await?;
                let header = ["name", "type", "destination", "severity", "scope", "status"];
                output.list(&alerts, &header, alerts.iter().map(row).collect())
            }
            Self::Show { alert } => {
                let view = client.alert(&alert).await?;
                output.one(&view, fields(&view))
            }
            Self::Create {
                name,
                kind,
                options,
            } => {
                let mut settings = options.into_change()?;
                if settings.url.is_none() && !matches!(kind, AlertType::Mail | AlertType::Syslog) {
                    settings.url = Some(prompt::secret("URL", None, "--url-file")?);
                }
                let view = client
                    .add_alert(&NewAlert {
                        name,
                        kind,
                        settings,
                    })
                    .await?;
                let scope = match view.scope {
                    AlertScope::Host => "this host",
                    AlertScope::Cluster => "the cluster",
                };
                let name = &view.name;
                output.done(
                    &view,
                    &format!(
                        "alert {name} created for {scope}; test it with `sanctum alert test {name}`"
                    ),
                )
            }
            Self::Set { alert, options } => {
                let view = client.change_alert(&alert, &options.into_change()?).await?;
                output.done(&view, &format!("alert {alert} updated"))
            }
            Self::Test { alert } => {
                let view = client.test_alert(&alert).await?;
                output.done(
                    &view,
                    &format!("test message sent to {}", destination(&view)),
                )
            }
            Self::Delete { alert } => {
                let view = client.remove_alert(&alert).await?;
                output.done(&view, &format!("alert {alert} deleted"))
            }
        }
    }
}

fn destination(view: &AlertView) -> String {
    match view.kind {
        AlertType::Mail => view.to.join(", "),
        _ => view.server.clone(),
    }
}

fn severity(view: &AlertView) -> String {
    name_of((view.kind != AlertType::Heartbeat).then_some(view.severity))
}

fn status(view: &AlertView) -> String {
    view.error
        .as_ref()
        .map_or("ok", |_| "undeliverable")
        .to_owned()
}

fn row(view: &AlertView) -> Vec<String> {
    vec![
        view.name.clone(),
        name_of(view.kind),
        destination(view),
        severity(view),
        name_of(view.scope),
        status(view),
    ]
}

fn fields(view: &AlertView) -> Vec<(&'static str, String)> {
    let mut fields = vec![
        ("name", view.name.clone()),
        ("type", name_of(view.kind)),
        ("scope", name_of(view.scope)),
        ("severity", severity(view)),
        ("codes", view.codes.join(", ")),
        ("server", view.server.clone()),
        ("TLS", name_of(view.tls)),
        ("protocol", name_of(view.protocol)),
        ("from", name_of(&view.from)),
        ("to", view.to.join(", ")),
        ("user", name_of(&view.user)),
        ("token", name_of(view.has_token.then_some("set"))),
        ("sending node", name_of(&view.sender)),
        (
            "queued in the cluster",
            name_of(view.queued.map(|count| count.to_string())),
        ),
        ("status", status(view)),
        ("error", name_of(&view.error)),
    ];
    fields.retain(|(_, value)| !value.is_empty());
    fields
}
