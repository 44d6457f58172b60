//! Whom to tell of events: `[[alert]]`.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::document::is_label;
use crate::limits;
use crate::problem::CheckError;

/// Somebody to be told of events, by mail or at a web address.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Alert {
    /// Name of the alert: 1 to 64 letters, digits, `-`, `_` and `.`.
    pub name: String,
    /// Lowest severity of the events to send.
    #[serde(default)]
    pub severity: Severity,
    /// Event codes to send. Empty means all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub codes: Vec<String>,
    /// Delivery by email.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mail: Option<Mail>,
    /// Delivery to a webhook, as JSON in a POST request. Set either `url` or `url_file`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook: Option<Webhook>,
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
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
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
    /// User name for SMTP authentication. Requires `password_file`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// File whose first line is the SMTP password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password_file: Option<PathBuf>,
}

impl Mail {
    /// The server's host and port. `port` overrides a port in `server`.
    #[must_use]
    pub fn endpoint(&self) -> (&str, Option<u16>) {
        let server = user_text::trim(&self.server);
        // The colons of an IPv6 address without brackets do not introduce a port.
        let parts = server
            .rsplit_once(':')
            .filter(|(host, _)| host.ends_with(']') || !host.contains(':'));
        let parts = parts.and_then(|(host, port)| Some((host, Some(port.parse().ok()?))));
        let (host, port) = parts.unwrap_or((server, None));
        (host.trim_matches(['[', ']']), self.port.or(port))
    }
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
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Webhook {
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
}

/// Looks at all of them.
pub(crate) fn check(alerts: &[Alert]) -> Result<(), CheckError> {
    if alerts.len() > limits::ALERTS_MAX {
        return Err(CheckError::new(
            "alert",
            format!("at most {} alerts are allowed", limits::ALERTS_MAX),
        ));
    }
    for (index, alert) in alerts.iter().enumerate() {
        let refused =
            |key: &str, reason: &str| Err(CheckError::new(format!("alert[{index}].{key}"), reason));
        if !is_label(&alert.name, limits::HOST_NAME_BYTES) {
            return refused(
                "name",
                "must be 1 to 64 letters, digits, \"-\", \"_\" and \".\"",
            );
        }
        if alerts
            .iter()
            .take(index)
            .any(|other| other.name == alert.name)
        {
            return refused("name", "another alert already has this name");
        }
        match (&alert.mail, &alert.webhook) {
            (Some(mail), None) => {
                let is_address = |text: &String| {
                    text.split_once('@')
                        .is_some_and(|(name, host)| !name.is_empty() && !host.is_empty())
                };
                if mail.server.is_empty() {
                    return refused("mail.server", "must be a host name or address");
                }
                if !is_address(&mail.from) {
                    return refused("mail.from", "must be an email address");
                }
                if mail.to.is_empty() || !mail.to.iter().all(is_address) {
                    return refused("mail.to", "must list one or more email addresses");
                }
                if mail.user.is_some() != mail.password_file.is_some() {
                    return refused(
                        "mail.password_file",
                        "set both `user` and `password_file`, or neither",
                    );
                }
            }
            (None, Some(webhook)) => {
                let is_web =
                    |url: &String| url.starts_with("https://") || url.starts_with("http://");
                if webhook.url.is_some() == webhook.url_file.is_some()
                    || !webhook.url.iter().all(is_web)
                {
                    let reason =
                        "set either `url` (starting with https:// or http://) or `url_file`";
                    return refused("webhook.url", reason);
                }
            }
            _ => {
                return refused("mail", "set either `mail` or `webhook`");
            }
        }
    }
    Ok(())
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
            (format!("{hook}{hook}"), "alert[1].name"),
        ] {
            let error = checked(&text).unwrap_err();
            assert!(error.contains(key), "{error}");
        }
    }
}
