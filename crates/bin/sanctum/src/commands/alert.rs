//! `sanctum alert`: destinations for problems and events.

use std::path::PathBuf;

use api::Secret;
use api::alerts::{
    AlertChange, AlertScope, AlertType, AlertView, NewAlert, SmtpTls, SyslogTransport,
};
use api::request::EventQuery;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use serde::de::DeserializeOwned;

use super::target::word as name_of;
use crate::cli::Context;
use crate::commands::event::Severity;
use crate::failure::Failure;
use crate::{input, prompt};

/// Size of a file that holds a URL.
const URL_FILE_BYTES_MAX: u64 = 32 << 10;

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
        #[command(flatten)]
        consent: prompt::Consent,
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
    /// Sign in to Microsoft 365 with OAuth: the tenant's ID or domain, or the URL of its token endpoint; '' turns OAuth off
    #[arg(long, value_name = "TENANT")]
    oauth_tenant: Option<String>,
    /// Application (client) ID for OAuth
    #[arg(long, value_name = "ID")]
    oauth_client_id: Option<String>,
    /// Read the SMTP password, or with OAuth the client secret, from the first line of a file; - is standard input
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

impl Options {
    fn into_change(self) -> Result<AlertChange, Failure> {
        let read =
            |file: Option<PathBuf>| file.as_deref().map(prompt::secret_from_file).transpose();
        let password = match self.user.as_deref() {
            None | Some("") => read(self.password_file)?,
            Some(_) => Some(prompt::secret(
                if self.oauth_tenant.as_ref().is_some_and(|it| !it.is_empty()) {
                    "Client secret"
                } else {
                    "SMTP password"
                },
                self.password_file.as_deref(),
                "--password-file",
            )?),
        };
        let text = self
            .url_file
            .map(|file| input::text(&file, URL_FILE_BYTES_MAX));
        let url = text.transpose()?.or(self.url);
        Ok(AlertChange {
            severity: self.severity.map(Into::into),
            codes: self.codes,
            server: self.server,
            tls: self.tls,
            from: self.from,
            to: self.to,
            user: self.user,
            password,
            oauth_tenant: self.oauth_tenant,
            oauth_client_id: self.oauth_client_id,
            protocol: self.protocol,
            url: url.map(|text| Secret::new(text.lines().next().unwrap_or_default())),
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
                let (name, scope) = (&view.name, scope(&view));
                let done = format!(
                    "alert {name} created (scope: {scope}); test it with `sanctum alert test {name}`"
                );
                output.done(&view, &(done + &unseen_codes(context, &view).await))
            }
            Self::Set { alert, options } => {
                let view = client.change_alert(&alert, &options.into_change()?).await?;
                let note = unseen_codes(context, &view).await;
                output.done(&view, &format!("alert {alert} updated{note}"))
            }
            Self::Test { alert } => {
                let view = client.test_alert(&alert).await?;
                output.done(
                    &view,
                    &format!("test message sent to {}", destination(&view)),
                )
            }
            Self::Delete { alert, consent } => {
                let what =
                    format!("This deletes alert {alert} with its secrets and queued messages.");
                if !consent.unless_declined(&what, "Delete it?")? {
                    return super::nothing_done(context);
                }
                let view = client.remove_alert(&alert).await?;
                output.done(&view, &format!("alert {alert} deleted"))
            }
        }
    }
}

/// A note about codes that this host has never logged. They may be misspelled, and then never match.
async fn unseen_codes(context: &Context, view: &AlertView) -> String {
    let mut notes = String::new();
    for code in &view.codes {
        let query = EventQuery {
            code: Some(code.clone()),
            ..EventQuery::default()
        };
        if context
            .client
            .events(&query)
            .await
            .is_ok_and(|events| events.is_empty())
        {
            notes += &format!(
                "\nnote: the event log has no event with the code {code}; check its spelling"
            );
        }
    }
    notes
}

fn scope(view: &AlertView) -> String {
    match view.scope {
        AlertScope::OtherNode => view.nodes.join(", "),
        scope => name_of(scope),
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
        .map_or("active", |_| "undeliverable")
        .to_owned()
}

fn row(view: &AlertView) -> Vec<String> {
    vec![
        view.name.clone(),
        name_of(view.kind),
        destination(view),
        severity(view),
        scope(view),
        status(view),
    ]
}

fn fields(view: &AlertView) -> Vec<(&'static str, String)> {
    let mut fields = vec![
        ("name", view.name.clone()),
        ("type", name_of(view.kind)),
        ("scope", scope(view)),
        ("severity", severity(view)),
        ("codes", view.codes.join(", ")),
        ("server", view.server.clone()),
        ("TLS", name_of(view.tls)),
        ("protocol", name_of(view.protocol)),
        ("from", name_of(&view.from)),
        ("to", view.to.join(", ")),
        ("user", name_of(&view.user)),
        ("OAuth tenant", name_of(&view.oauth_tenant)),
        ("OAuth client ID", name_of(&view.oauth_client_id)),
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
