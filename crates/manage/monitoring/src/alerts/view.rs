//! Describes an alert for the API, without its secrets.

use api::alerts::{AlertType, AlertView, SmtpTls, SyslogTransport};
use health::Monitor;
use node::node::Node;
use settings::{Mail, MailTls, SyslogProtocol, WebhookFormat};

use super::filter::{UNDELIVERABLE, threshold};
use super::ledger::Ledger;
use super::rules::Rule;
use super::shared::Shared;

/// The settings and the delivery state of an alert.
pub fn view(rule: &Rule, monitor: &Monitor, node: Option<&Node>) -> AlertView {
    let alert = &rule.alert;
    let health = &monitor.latest().unwrap_or_default().health;
    let check = health
        .checks
        .iter()
        .chain(&health.muted)
        .find(|check| check.name == UNDELIVERABLE && check.subject == alert.name);
    let shared = node.and_then(|node| node.record::<Shared>(Shared::RECORD).ok());
    let (_, mut shared) = shared.unwrap_or_default();
    let ledger = shared.ledgers.remove(&rule.shared_id());
    let mut view = AlertView {
        name: alert.name.clone(),
        scope: rule.scope,
        nodes: shared.nodes_with(&rule.shared_id()),
        severity: threshold(alert),
        codes: alert.codes.clone(),
        error: check.map(|check| check.cause.clone()),
        queued: ledger.as_ref().map(Ledger::pending),
        sender: ledger.and_then(|ledger| ledger.sender),
        ..alert.mail.as_ref().map(mail_view).unwrap_or_default()
    };
    if let Some(syslog) = &alert.syslog {
        (view.kind, view.server) = (AlertType::Syslog, syslog.server.clone());
        view.protocol = Some(match syslog.protocol {
            SyslogProtocol::Udp => SyslogTransport::Udp,
            SyslogProtocol::Tcp => SyslogTransport::Tcp,
        });
    }
    if let Some(webhook) = &alert.webhook {
        view.kind = match webhook.format {
            WebhookFormat::Generic => AlertType::Webhook,
            WebhookFormat::Slack => AlertType::Slack,
            WebhookFormat::Teams => AlertType::Teams,
            WebhookFormat::Discord => AlertType::Discord,
            WebhookFormat::Ntfy => AlertType::Ntfy,
            WebhookFormat::Heartbeat => AlertType::Heartbeat,
        };
        view.server = match &webhook.url_file {
            Some(file) => file.display().to_string(),
            None => rule
                .url()
                .and_then(super::web::url_origin)
                .unwrap_or_default(),
        };
        view.has_token = webhook.token_file.is_some() || webhook.token_secret.is_some();
    }
    view
}

fn mail_view(mail: &Mail) -> AlertView {
    AlertView {
        kind: AlertType::Mail,
        server: match mail.endpoint() {
            (host, None) => host.to_owned(),
            (host, Some(port)) if host.contains(':') => format!("[{host}]:{port}"),
            (host, Some(port)) => format!("{host}:{port}"),
        },
        tls: Some(match mail.tls {
            MailTls::Starttls => SmtpTls::Starttls,
            MailTls::Always => SmtpTls::Always,
            MailTls::Never => SmtpTls::Never,
        }),
        from: Some(mail.from.clone()),
        to: mail.to.clone(),
        user: mail.user.clone(),
        oauth_tenant: mail.oauth.as_ref().map(|it| it.tenant.clone()),
        oauth_client_id: mail.oauth.as_ref().map(|it| it.client_id.clone()),
        ..AlertView::default()
    }
}
