//! Types for alerts.

use events::Severity;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Secret;

/// The type of an alert's destination.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum AlertType {
    /// An SMTP server.
    #[default]
    Mail,
    /// A syslog server.
    Syslog,
    /// A webhook that takes the events as JSON.
    Webhook,
    /// A Slack incoming webhook.
    Slack,
    /// A Microsoft Teams workflow.
    Teams,
    /// A Discord webhook.
    Discord,
    /// An ntfy topic.
    Ntfy,
    /// A monitoring service that expects a request every minute.
    Heartbeat,
}

/// Encryption of an SMTP connection.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum SmtpTls {
    /// Require STARTTLS (port 587).
    Starttls,
    /// Implicit TLS (port 465).
    Always,
    /// No encryption (port 25).
    Never,
}

/// Transport protocol of syslog messages.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum SyslogTransport {
    /// UDP.
    Udp,
    /// TCP.
    Tcp,
}

/// Where an alert is stored.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum AlertScope {
    /// In this host's settings.
    #[default]
    Host,
    /// In the cluster database.
    Cluster,
    /// In the settings of other nodes, where it can be changed.
    OtherNode,
}

/// A new alert.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewAlert {
    /// Name: 1 to 64 letters, digits, `-`, `_` and `.`.
    pub name: String,
    /// Type of the destination.
    #[serde(rename = "type")]
    pub kind: AlertType,
    /// The settings of that type.
    pub settings: AlertChange,
}

/// Settings of an alert. An absent field keeps its value.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct AlertChange {
    /// Lowest severity to send. A new alert has `warning`.
    pub severity: Option<Severity>,
    /// Event codes to send. An empty list removes the restriction.
    pub codes: Option<Vec<String>>,
    /// Mail and syslog: name or address of the server, with an optional `:PORT`.
    pub server: Option<String>,
    /// Mail: encryption. A new alert has `starttls`.
    pub tls: Option<SmtpTls>,
    /// Mail: sender address.
    pub from: Option<String>,
    /// Mail: recipient addresses.
    pub to: Option<Vec<String>>,
    /// Mail: SMTP user name. An empty name turns authentication off.
    pub user: Option<String>,
    /// Mail: SMTP password, or with OAuth the client secret.
    pub password: Option<Secret>,
    /// Mail: ID or domain of the Microsoft 365 tenant, or the HTTPS URL of its token endpoint. Empty turns OAuth off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oauth_tenant: Option<String>,
    /// Mail: the application (client) ID for OAuth.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oauth_client_id: Option<String>,
    /// Syslog: transport protocol. A new alert has `udp`.
    pub protocol: Option<SyslogTransport>,
    /// Other types: the URL.
    pub url: Option<Secret>,
    /// Other types: bearer token. An empty token removes the stored one.
    pub token: Option<Secret>,
}

/// An alert, without its secrets.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct AlertView {
    /// Name.
    pub name: String,
    /// Type of the destination.
    #[serde(rename = "type")]
    pub kind: AlertType,
    /// Where the alert is stored.
    pub scope: AlertScope,
    /// The cluster nodes that have the alert in their own settings.
    pub nodes: Vec<String>,
    /// Lowest severity to send.
    pub severity: Severity,
    /// Event codes to send. Empty means no restriction.
    pub codes: Vec<String>,
    /// The mail or syslog server, the URL without its path, or the file that holds the URL.
    pub server: String,
    /// Mail: encryption.
    pub tls: Option<SmtpTls>,
    /// Mail: sender address.
    pub from: Option<String>,
    /// Mail: recipient addresses.
    pub to: Vec<String>,
    /// Mail: SMTP user name.
    pub user: Option<String>,
    /// Mail: the tenant for OAuth.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oauth_tenant: Option<String>,
    /// Mail: the application (client) ID for OAuth.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oauth_client_id: Option<String>,
    /// Syslog: transport protocol.
    pub protocol: Option<SyslogTransport>,
    /// Whether requests carry a bearer token.
    pub has_token: bool,
    /// Why the alert cannot be delivered.
    pub error: Option<String>,
    /// In a cluster: the node that sends the cluster's problems and events.
    pub sender: Option<String>,
    /// In a cluster: the number of the cluster's problems and events that are not delivered yet.
    pub queued: Option<usize>,
}
