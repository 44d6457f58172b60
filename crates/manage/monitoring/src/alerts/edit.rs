//! Applies API requests to a set of alerts. After an error, the caller discards the set.

use api::alerts::{AlertChange, AlertType, NewAlert, SmtpTls, SyslogTransport};
use api::{Problem, Secret, problem};
use lettre::message::Mailbox;
use settings::{
    ALERT_SECRET_PREFIX, Alert, Mail, MailTls, Severity, Syslog, SyslogProtocol, Webhook,
    WebhookFormat,
};
use user_text::trim;

use super::message::ntfy_topic;
use super::rules::RuleSet;

impl RuleSet {
    /// Adds an alert.
    pub fn create(&mut self, new: &NewAlert) -> Result<(), Problem> {
        let format = match new.kind {
            AlertType::Mail | AlertType::Syslog => None,
            AlertType::Webhook => Some(WebhookFormat::Generic),
            AlertType::Slack => Some(WebhookFormat::Slack),
            AlertType::Teams => Some(WebhookFormat::Teams),
            AlertType::Discord => Some(WebhookFormat::Discord),
            AlertType::Ntfy => Some(WebhookFormat::Ntfy),
            AlertType::Heartbeat => Some(WebhookFormat::Heartbeat),
        };
        // A URL path cannot address "." or "..".
        if new.name.starts_with('.') {
            return Err(invalid(&new.name, "the name must not start with \".\""));
        }
        self.alerts.push(Alert {
            name: new.name.clone(),
            severity: Severity::Warning,
            codes: Vec::new(),
            mail: (new.kind == AlertType::Mail).then(Mail::default),
            syslog: (new.kind == AlertType::Syslog).then(Syslog::default),
            webhook: format.map(|format| Webhook {
                format,
                ..Webhook::default()
            }),
        });
        self.change(&new.name, &new.settings)
    }

    /// Changes an alert.
    pub fn change(&mut self, name: &str, change: &AlertChange) -> Result<(), Problem> {
        let index = self.index(name)?;
        let mut store = |field: &str, secret: &str| {
            settings::check_alert_secret(secret)
                .map_err(|fault| format!("invalid {field}: {fault}"))?;
            let key = format!("{ALERT_SECRET_PREFIX}{name}/{field}");
            self.secrets.insert(key.clone(), Secret::new(secret));
            Ok(key)
        };
        apply(&mut self.alerts[index], change, &mut store)
            .map_err(|reason| invalid(name, &reason))?;
        self.drop_unused_secrets();
        settings::check_alerts(&self.alerts).map_err(|error| match error.path.rsplit_once('.') {
            Some((_, field)) => invalid(name, &format!("`{field}`: {}", error.reason)),
            None => invalid(name, &error.reason),
        })
    }

    /// Deletes an alert and its secrets.
    pub fn delete(&mut self, name: &str) -> Result<(), Problem> {
        self.alerts.remove(self.index(name)?);
        self.drop_unused_secrets();
        Ok(())
    }

    fn index(&self, name: &str) -> Result<usize, Problem> {
        let index = self.alerts.iter().rposition(|alert| alert.name == name);
        index.ok_or_else(|| problem!(NotFound, "alert {name} does not exist"))
    }

    fn drop_unused_secrets(&mut self) {
        self.secrets.retain(|name, _| {
            self.alerts
                .iter()
                .flat_map(Alert::secrets)
                .any(|(_, used)| used == name)
        });
    }
}

fn invalid(name: &str, reason: &str) -> Problem {
    problem!(InvalidRequest, "cannot save alert {name:?}: {reason}")
        .next("correct the setting and try again; `sanctum alert create --help` has examples")
}

/// Stores the secret of a field, and returns the secret's name.
type Store<'a> = &'a mut dyn FnMut(&str, &str) -> Result<String, String>;

fn apply(alert: &mut Alert, change: &AlertChange, store: Store<'_>) -> Result<(), String> {
    let (is_mail, has_url, has_filter) = (
        alert.mail.is_some(),
        alert.webhook.is_some(),
        !alert.is_heartbeat(),
    );
    let fields = [
        ("severity", change.severity.is_some(), has_filter),
        ("codes", change.codes.is_some(), has_filter),
        ("server", change.server.is_some(), !has_url),
        ("tls", change.tls.is_some(), is_mail),
        ("from", change.from.is_some(), is_mail),
        ("to", change.to.is_some(), is_mail),
        ("user", change.user.is_some(), is_mail),
        ("password", change.password.is_some(), is_mail),
        ("oauth_tenant", change.oauth_tenant.is_some(), is_mail),
        ("oauth_client_id", change.oauth_client_id.is_some(), is_mail),
        (
            "protocol",
            change.protocol.is_some(),
            alert.syslog.is_some(),
        ),
        ("url", change.url.is_some(), has_url),
        ("token", change.token.is_some(), has_url),
    ];
    if let Some((field, ..)) = fields
        .iter()
        .find(|(_, is_given, applies)| *is_given && !applies)
    {
        return Err(format!("`{field}` does not apply to this type of alert"));
    }
    alert.severity = match change.severity {
        None => alert.severity,
        Some(events::Severity::Info) => Severity::Info,
        Some(events::Severity::Warning) => Severity::Warning,
        Some(events::Severity::Error) => Severity::Error,
        Some(events::Severity::Critical) => Severity::Critical,
    };
    if let Some(codes) = &change.codes {
        alert.codes = non_empty(codes).map(code).collect::<Result<_, _>>()?;
    }
    if let Some(syslog) = &mut alert.syslog {
        syslog.server = trim(change.server.as_ref().unwrap_or(&syslog.server)).to_owned();
        syslog.protocol = match change.protocol {
            None => syslog.protocol,
            Some(SyslogTransport::Udp) => SyslogProtocol::Udp,
            Some(SyslogTransport::Tcp) => SyslogProtocol::Tcp,
        };
    }
    match (&mut alert.mail, &mut alert.webhook) {
        (Some(mail), _) => apply_mail(mail, change, store),
        (_, Some(webhook)) => apply_webhook(webhook, change, store),
        (None, None) => Ok(()),
    }
}

fn non_empty(list: &[String]) -> impl Iterator<Item = &str> {
    list.iter()
        .map(|item| trim(item))
        .filter(|item| !item.is_empty())
}

fn code(text: &str) -> Result<String, String> {
    match text.len() <= events::limits::CODE_BYTES
        && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    {
        true => Ok(text.to_ascii_lowercase()),
        false => Err(format!(
            "invalid event code {text:?}: use letters, digits and \"-\""
        )),
    }
}

/// Splits at commas and semicolons outside quotes. A client may already have split inside a quoted name.
fn recipients(parts: &[String]) -> Vec<String> {
    let mut is_quoted = false;
    let is_separator = |c: char| {
        is_quoted ^= c == '"';
        !is_quoted && matches!(c, ',' | ';')
    };
    parts
        .join(",")
        .split(is_separator)
        .map(str::to_owned)
        .collect()
}

fn address(text: &str) -> Result<String, String> {
    match text.parse::<Mailbox>() {
        Ok(_) => Ok(text.to_owned()),
        Err(_) => Err(format!("{text:?} is not an email address")),
    }
}

fn apply_mail(mail: &mut Mail, change: &AlertChange, store: Store<'_>) -> Result<(), String> {
    if let Some(server) = &change.server {
        if !settings::is_server(server) {
            return Err(
                "`server`: must be a host name or address, with an optional :PORT".to_owned(),
            );
        }
        (mail.server, mail.port) = (trim(server).to_owned(), None);
    }
    mail.tls = match change.tls {
        None => mail.tls,
        Some(SmtpTls::Starttls) => MailTls::Starttls,
        Some(SmtpTls::Always) => MailTls::Always,
        Some(SmtpTls::Never) => MailTls::Never,
    };
    if let Some(from) = &change.from {
        mail.from = address(trim(from))?;
    }
    if let Some(to) = &change.to {
        mail.to = non_empty(&recipients(to))
            .map(address)
            .collect::<Result<_, _>>()?;
    }
    match change.user.as_deref().map(trim) {
        None => {}
        Some("") => (mail.user, mail.password_file, mail.password_secret) = (None, None, None),
        Some(user) => mail.user = Some(user.to_owned()),
    }
    if let Some(password) = &change.password {
        (mail.password_file, mail.password_secret) =
            (None, Some(store("password", password.expose())?));
    }
    apply_oauth(mail, change)?;
    if mail.user.is_some() != (mail.password_file.is_some() || mail.password_secret.is_some()) {
        return Err("SMTP authentication needs both a user name and a password".to_owned());
    }
    Ok(())
}

fn apply_oauth(mail: &mut Mail, change: &AlertChange) -> Result<(), String> {
    let had_oauth = mail.oauth.is_some();
    match change.oauth_tenant.as_deref().map(trim) {
        None => {}
        Some("") => mail.oauth = None,
        Some(tenant) => tenant.clone_into(&mut mail.oauth.get_or_insert_default().tenant),
    }
    match (&mut mail.oauth, change.oauth_client_id.as_deref().map(trim)) {
        (_, None) | (None, Some("")) => {}
        (Some(oauth), Some(id)) => id.clone_into(&mut oauth.client_id),
        (None, Some(_)) => return Err("OAuth needs a tenant".to_owned()),
    }
    // The stored secret must not be sent to another kind of server.
    if had_oauth != mail.oauth.is_some() && mail.user.is_some() && change.password.is_none() {
        return Err(
            "give the client secret or the new password when you turn OAuth on or off".to_owned(),
        );
    }
    Ok(())
}

fn apply_webhook(
    webhook: &mut Webhook,
    change: &AlertChange,
    store: Store<'_>,
) -> Result<(), String> {
    if let Some(url) = &change.url {
        let (scheme, rest) = trim(url.expose()).split_once(':').unwrap_or_default();
        let url = &format!("{}:{rest}", scheme.to_ascii_lowercase());
        super::web::url_origin(url)
            .ok_or("the URL must be valid and start with https:// or http://")?;
        if webhook.format == WebhookFormat::Ntfy {
            ntfy_topic(url)?;
        }
        (webhook.url, webhook.url_file, webhook.url_secret) =
            (None, None, Some(store("url", url)?));
    }
    if webhook.url.is_none() && webhook.url_file.is_none() && webhook.url_secret.is_none() {
        return Err("this type of alert needs a URL".to_owned());
    }
    if let Some(token) = &change.token {
        webhook.token_file = None;
        webhook.token_secret = match trim(token.expose()) {
            "" => None,
            token => Some(store("token", token)?),
        };
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quoted_name_may_contain_a_separator() {
        let whole = r#""Example, A" <a@example.com>; b@example.com"#;
        for parts in [vec![whole], whole.split(',').collect()] {
            let found = recipients(&Vec::from_iter(parts.into_iter().map(str::to_owned)));
            let found: Result<Vec<_>, _> = non_empty(&found).map(address).collect();
            assert_eq!(
                found.unwrap(),
                [r#""Example, A" <a@example.com>"#, "b@example.com"]
            );
        }
    }
}
