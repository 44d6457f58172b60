//! Whom to tell of events: `[[alert]]`.

use std::net::IpAddr;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::document::is_label;
use crate::limits;
use crate::problem::CheckError;

/// The names of alert secrets start with this text. No other section can refer to them, and alerts can refer to no others.
pub const ALERT_SECRET_PREFIX: &str = "alert/";

/// A destination for problems and events.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Alert {
    /// Name of the alert: 1 to 64 letters, digits, `-`, `_` and `.`.
    pub name: String,
    /// Lowest severity of the events to send.
    #[serde(default)]
    pub severity: Severity,
    /// Event codes to send. Empty means all, except events that a health check already reports.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub codes: Vec<String>,
    /// Delivery by email.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mail: Option<Mail>,
    /// Delivery to a webhook or chat service. Set one of `url`, `url_file` and `url_secret`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook: Option<Webhook>,
    /// Delivery to a syslog server, in the format of RFC 5424.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub syslog: Option<Syslog>,
}

impl Alert {
    /// Whether the alert sends heartbeats instead of events.
    #[must_use]
    pub fn is_heartbeat(&self) -> bool {
        self.webhook
            .as_ref()
            .is_some_and(|webhook| webhook.format == WebhookFormat::Heartbeat)
    }

    /// Whether the alert's severity includes warnings.
    #[must_use]
    pub fn sends_warnings(&self) -> bool {
        self.severity <= Severity::Warning
    }

    /// The stored secrets that the alert refers to, as pairs of settings key and secret name.
    pub fn secrets(&self) -> impl Iterator<Item = (&'static str, &String)> {
        let mail = self
            .mail
            .iter()
            .map(|mail| ("mail.password_secret", &mail.password_secret));
        let webhook = self.webhook.iter().flat_map(|webhook| {
            [
                ("webhook.url_secret", &webhook.url_secret),
                ("webhook.token_secret", &webhook.token_secret),
            ]
        });
        mail.chain(webhook)
            .filter_map(|(key, name)| Some((key, name.as_ref()?)))
    }

    /// The files that the alert reads secrets from.
    pub fn files(&self) -> impl Iterator<Item = &PathBuf> {
        let mail = self.mail.iter().map(|mail| &mail.password_file);
        let webhook = self
            .webhook
            .iter()
            .flat_map(|webhook| [&webhook.url_file, &webhook.token_file]);
        mail.chain(webhook).flatten()
    }
}

/// How much an event matters.
#[derive(
    Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, Ord, PartialEq, PartialOrd, Serialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// Informational; no action is needed.
    Info,
    /// A problem that does not interrupt service.
    Warning,
    /// An operation failed.
    #[default]
    Error,
    /// Data or availability is at risk.
    Critical,
}

/// A mail server, and who gets mail.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Mail {
    /// Name or address of the SMTP server, with an optional `:PORT`.
    pub server: String,
    /// Port of the server. Overrides a port in `server`. If neither is set, the port depends on `tls`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// Encryption of the connection.
    #[serde(default)]
    pub tls: MailTls,
    /// Sender address.
    pub from: String,
    /// Recipient addresses.
    pub to: Vec<String>,
    /// User name for SMTP authentication. Requires `password_file` or `password_secret`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// File whose first line is the SMTP password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password_file: Option<PathBuf>,
    /// Name of the stored SMTP password. Set by `sanctum alert` and the web console.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password_secret: Option<String>,
    /// Sign in to Microsoft 365 with OAuth 2. `user` is then the mailbox, and the password is the client secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oauth: Option<OAuth>,
}

/// An application that is registered in Microsoft Entra ID.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct OAuth {
    /// ID or domain of the tenant, or the HTTPS URL of its token endpoint.
    pub tenant: String,
    /// Application (client) ID.
    pub client_id: String,
}

impl OAuth {
    /// The token endpoint.
    #[must_use]
    pub fn token_url(&self) -> String {
        match self.tenant.starts_with("https://") {
            true => self.tenant.clone(),
            false => format!(
                "https://login.microsoftonline.com/{}/oauth2/v2.0/token",
                self.tenant
            ),
        }
    }
}

impl Mail {
    /// The server's host and port. `port` overrides a port in `server`.
    #[must_use]
    pub fn endpoint(&self) -> (&str, Option<u16>) {
        let (host, port) = split_port(&self.server);
        (host, self.port.or(port))
    }
}

fn split_port(server: &str) -> (&str, Option<u16>) {
    let server = user_text::trim(server);
    // The colons of an IPv6 address without brackets do not introduce a port.
    let parts = server
        .rsplit_once(':')
        .filter(|(host, _)| host.ends_with(']') || !host.contains(':'));
    let parts = parts.and_then(|(host, port)| Some((host, Some(port.parse().ok()?))));
    let (host, port) = parts.unwrap_or((server, None));
    (host.trim_matches(['[', ']']), port)
}

/// Whether `server` is a host name or an IP address, with an optional port.
#[must_use]
pub fn is_server(server: &str) -> bool {
    let (host, port) = split_port(server);
    port != Some(0) && (is_label(host, 253) || host.parse::<IpAddr>().is_ok())
}

/// How the way to a mail server is protected.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum MailTls {
    /// Require STARTTLS (port 587).
    #[default]
    Starttls,
    /// Implicit TLS (port 465).
    Always,
    /// No encryption (port 25), for a server on this host.
    Never,
}

/// A web address that takes events as JSON.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Webhook {
    /// Format of the requests.
    #[schemars(extend("default" = "generic"))]
    #[serde(default, skip_serializing_if = "WebhookFormat::is_generic")]
    pub format: WebhookFormat,
    /// URL of the webhook.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// File whose first line is the URL. Use it for a URL that contains a secret, because every signed-in user can
    /// read the settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url_file: Option<PathBuf>,
    /// File whose first line is a token, sent as `Authorization: Bearer`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_file: Option<PathBuf>,
    /// Name of the stored URL. Set by `sanctum alert` and the web console.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url_secret: Option<String>,
    /// Name of the stored token. Set by `sanctum alert` and the web console.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_secret: Option<String>,
}

/// The requests that a webhook gets.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum WebhookFormat {
    /// The events as JSON.
    #[default]
    Generic,
    /// A message for a Slack incoming webhook.
    Slack,
    /// An Adaptive Card for a Microsoft Teams workflow.
    Teams,
    /// A message for a Discord webhook.
    Discord,
    /// A notification for an ntfy topic.
    Ntfy,
    /// No events, but a GET request every minute.
    Heartbeat,
}

impl WebhookFormat {
    fn is_generic(&self) -> bool {
        *self == Self::Generic
    }
}

/// A syslog server.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Syslog {
    /// Name or address of the server, with an optional `:PORT`. The default port is 514.
    pub server: String,
    /// Transport protocol.
    #[serde(default)]
    pub protocol: SyslogProtocol,
}

impl Syslog {
    /// The server's host and port.
    #[must_use]
    pub fn endpoint(&self) -> (&str, u16) {
        let (host, port) = split_port(&self.server);
        (host, port.unwrap_or(514))
    }
}

/// Transport protocol of syslog messages.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum SyslogProtocol {
    /// UDP. Lost messages are not detected.
    #[default]
    Udp,
    /// TCP with octet counting (RFC 6587).
    Tcp,
}

/// Checks a list of alerts.
///
/// # Errors
/// The first invalid value.
pub fn check(alerts: &[Alert]) -> Result<(), CheckError> {
    if alerts.len() > limits::ALERTS_MAX {
        return Err(CheckError::new(
            "alert",
            format!("at most {} alerts are allowed", limits::ALERTS_MAX),
        ));
    }
    for (index, alert) in alerts.iter().enumerate() {
        let mut earlier = alerts.iter().take(index);
        let checked = match earlier.any(|other| other.name == alert.name) {
            true => Err(("name", "another alert already has this name")),
            false => check_alert(alert),
        };
        checked
            .map_err(|(key, reason)| CheckError::new(format!("alert[{index}].{key}"), reason))?;
    }
    Ok(())
}

/// An error holds the key and the reason.
type Checked = Result<(), (&'static str, &'static str)>;

fn check_alert(alert: &Alert) -> Checked {
    if !is_label(&alert.name, limits::HOST_NAME_BYTES) {
        return Err((
            "name",
            "must be 1 to 64 letters, digits, \"-\", \"_\" and \".\"",
        ));
    }
    if let Some((key, _)) = alert
        .secrets()
        .find(|(_, name)| !name.starts_with(ALERT_SECRET_PREFIX))
    {
        return Err((
            key,
            "must name a secret that `sanctum alert create` has stored",
        ));
    }
    match (&alert.mail, &alert.webhook, &alert.syslog) {
        (Some(mail), None, None) => check_mail(mail),
        (None, Some(webhook), None) => check_webhook(webhook),
        (None, None, Some(syslog)) if is_server(&syslog.server) => Ok(()),
        (None, None, Some(_)) => Err((
            "syslog.server",
            "must be a host name or address, with an optional :PORT",
        )),
        _ => Err(("mail", "set exactly one of `mail`, `webhook` and `syslog`")),
    }
}

fn check_mail(mail: &Mail) -> Checked {
    let is_address = |text: &String| {
        text.split_once('@')
            .is_some_and(|(name, host)| !name.is_empty() && !host.is_empty())
    };
    if mail.server.is_empty() {
        return Err(("mail.server", "must be a host name or address"));
    }
    if !is_address(&mail.from) {
        return Err(("mail.from", "must be an email address"));
    }
    if mail.to.is_empty() || !mail.to.iter().all(is_address) {
        return Err(("mail.to", "must list one or more email addresses"));
    }
    if let Some(OAuth { tenant, client_id }) = &mail.oauth {
        if !is_label(tenant, 253) && !tenant.starts_with("https://") {
            return Err((
                "mail.oauth.tenant",
                "must be a tenant's ID or domain, or an HTTPS URL",
            ));
        }
        if client_id.is_empty() || mail.user.is_none() || mail.tls == MailTls::Never {
            return Err(("mail.oauth", "needs a client ID, a user and TLS"));
        }
    }
    match (&mail.user, &mail.password_file, &mail.password_secret) {
        (None, None, None) | (Some(_), Some(_), None) | (Some(_), None, Some(_)) => Ok(()),
        (_, _, None) => Err((
            "mail.password_file",
            "set both `user` and `password_file`, or neither",
        )),
        _ => Err((
            "mail.password_secret",
            "requires `user`, and excludes `password_file`",
        )),
    }
}

fn check_webhook(webhook: &Webhook) -> Checked {
    if webhook.token_file.is_some() && webhook.token_secret.is_some() {
        return Err((
            "webhook.token_file",
            "set only one of `token_file` and `token_secret`",
        ));
    }
    match (&webhook.url, &webhook.url_file, &webhook.url_secret) {
        (Some(url), None, None) if url.starts_with("https://") || url.starts_with("http://") => {
            Ok(())
        }
        (None, Some(_), None) | (None, None, Some(_)) => Ok(()),
        _ => Err((
            "webhook.url",
            "set exactly one of `url` (starting with https:// or http://), `url_file` and `url_secret`",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(text: &str) -> Result<(), String> {
        let document: toml::Table = toml::from_str(text).unwrap();
        let alerts: Vec<Alert> = document["alert"].clone().try_into().unwrap();
        check(&alerts).map_err(|error| error.to_string())
    }

    #[test]
    fn a_mail_server_may_name_its_port() {
        for (server, host, port) in [
            ("mail.example.com:2525 ", "mail.example.com", Some(2525)),
            ("[fd77::1]:25", "fd77::1", Some(25)),
            ("fd77::1", "fd77::1", None),
        ] {
            let mail: Mail =
                toml::from_str(&format!("server = {server:?}\nfrom = 'a@b'\nto = []")).unwrap();
            assert_eq!(mail.endpoint(), (host, port));
        }
    }

    #[test]
    fn what_cannot_be_told_is_refused() {
        let mail =
            "[[alert]]\nname=\"a\"\n[alert.mail]\nserver=\"m\"\nfrom=\"a@b\"\nto=[\"c@d\"]\n";
        let hook = "[[alert]]\nname=\"b\"\n[alert.webhook]\nurl=\"https://h/\"\n";
        assert_eq!(checked(&format!("{mail}{hook}")), Ok(()));
        for (text, key) in [
            ("[[alert]]\nname=\"a\"\n".to_owned(), "alert[0].mail"),
            (mail.replace("a@b", "ab"), "alert[0].mail.from"),
            (mail.replace("[\"c@d\"]", "[]"), "alert[0].mail.to"),
            (format!("{mail}user=\"x\"\n"), "alert[0].mail.password_file"),
            (hook.replace("https", "ftp"), "alert[0].webhook.url"),
            (
                format!("{hook}token_secret='disk0'"),
                "alert[0].webhook.token_secret",
            ),
            (
                format!("{hook}url_secret='alert/b/url'"),
                "alert[0].webhook.url",
            ),
            (
                "[[alert]]\nname='a'\nsyslog.server='udp://h'".to_owned(),
                "alert[0].syslog.server",
            ),
            (format!("{hook}{hook}"), "alert[1].name"),
        ] {
            let error = checked(&text).unwrap_err();
            assert!(error.contains(key), "{error}");
        }
    }
}
