//! Delivers a message by SMTP. A recipient that the server refuses does not affect the others.

use std::collections::BTreeMap;

use lettre::address::Envelope;
use lettre::message::{Mailbox, SinglePart};
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::extension::ClientId;
use lettre::{AsyncSmtpTransport, AsyncTransport as _, Tokio1Executor};
use settings::{Mail, MailTls};
use tasks::blocking;
use tokio::time::{Instant, timeout_at};

use super::delivery::{Failed, Refused, describe, timed_out};
use super::destination::of_recipient;
use super::message::Message;
use super::rules::Rule;
use crate::limits;

/// Sends each recipient the notifications that it lacks. Fails if every recipient of the alert fails.
pub(super) async fn send(rule: Rule, mail: Mail, content: &Message) -> Result<Refused, Failed> {
    let deadline = Instant::from_std(tasks::now()) + limits::ALERT_ANSWER_MAX;
    let (from, count) = (mail.from.parse::<Mailbox>()?, rule.destinations().len());
    let (settings, domain) = (mail.clone(), from.email.domain().to_owned());
    // Reads the certificate authorities of this host, and the password.
    let transport = timeout_at(
        deadline,
        blocking(move || mail_server(&rule, &settings, &domain)),
    );
    let transport = transport
        .await
        .map_err(|_| "timed out reading the password file")???;
    let client = Client {
        transport,
        mail: &mail,
        from,
        deadline,
    };
    let mut failures = Vec::new();
    for group in groups(&mail.to, content) {
        let content = content.lacking(of_recipient(group[0]));
        match client.send(&group, &content).await {
            Ok(()) => {}
            // The error does not say which recipient caused it.
            Err(error) if group.len() > 1 && !is_login_failure(&error) => {
                for to in group {
                    let result = client.send(&[to], &content).await;
                    failures.extend(result.err().map(|error| (to, describe(&error))));
                }
            }
            Err(error) => failures.extend(group.iter().map(|to| (*to, describe(&error)))),
        }
    }
    let refused: Refused = failures
        .iter()
        .map(|(to, error)| (of_recipient(to), format!("recipient {to}: {error}")))
        .collect();
    match failures.first() {
        Some((_, error)) if refused.len() == count => {
            Err(format!("{}: {error}", server_name(&mail)).into())
        }
        _ => Ok(refused),
    }
}

/// Groups the recipients that lack the same notifications. Recipients with a backlog come last.
fn groups<'a>(recipients: &'a [String], content: &Message) -> Vec<Vec<&'a String>> {
    let mut groups = BTreeMap::<Vec<bool>, Vec<_>>::new();
    for to in recipients {
        let destination = of_recipient(to);
        let lacks = Vec::from_iter(
            content
                .events
                .iter()
                .map(|each| !each.skip.contains(&destination)),
        );
        if lacks.contains(&true) || content.more > 0 {
            groups.entry(lacks).or_default().push(to);
        }
    }
    groups.into_values().collect()
}

/// Repeating a failed login for each recipient could lock the account.
fn is_login_failure(error: &Failed) -> bool {
    let status = error
        .downcast_ref()
        .and_then(lettre::transport::smtp::Error::status);
    status.is_some_and(|code| code.to_string().starts_with("53"))
}

struct Client<'a> {
    transport: AsyncSmtpTransport<Tokio1Executor>,
    mail: &'a Mail,
    from: Mailbox,
    deadline: Instant,
}

impl Client<'_> {
    /// One SMTP transaction. The header names all recipients of the alert.
    async fn send(&self, recipients: &[&String], content: &Message) -> Result<(), Failed> {
        let addresses = recipients
            .iter()
            .map(|to| to.parse::<Mailbox>().map(|to| to.email));
        let envelope = Envelope::new(
            Some(self.from.email.clone()),
            addresses.collect::<Result<_, _>>()?,
        )?;
        let (now, domain) = (
            jiff::Timestamp::now().as_nanosecond(),
            self.from.email.domain(),
        );
        let mut message = lettre::Message::builder()
            .envelope(envelope)
            .from(self.from.clone())
            .message_id(Some(format!("<{now}.{}@{domain}>", std::process::id())))
            .subject(content.subject());
        for to in self
            .mail
            .to
            .iter()
            .filter(|to| to.is_ascii() || recipients.contains(to))
        {
            if let Ok(to) = to.parse() {
                message = message.to(to);
            }
        }
        let message = message.singlepart(SinglePart::plain(content.text()))?;
        timeout_at(self.deadline, self.transport.send(message))
            .await
            .map_err(|_| timed_out())??;
        Ok(())
    }
}

fn server_name(mail: &Mail) -> String {
    let (host, port) = mail.endpoint();
    let default_port = match mail.tls {
        MailTls::Starttls => 587,
        MailTls::Always => 465,
        MailTls::Never => 25,
    };
    format!("{host} port {}", port.unwrap_or(default_port))
}

/// The name for EHLO. Mail servers want a fully qualified one, so a bare host name gets the sender's domain.
fn hello_name(domain: &str) -> ClientId {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let host = host.trim();
    let is_name = !host.is_empty()
        && host
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-.".contains(c));
    ClientId::Domain(match (is_name, host.contains('.')) {
        (true, true) => host.to_owned(),
        (true, false) => format!("{host}.{domain}"),
        (false, _) => domain.to_owned(),
    })
}

fn mail_server(
    rule: &Rule,
    mail: &Mail,
    domain: &str,
) -> Result<AsyncSmtpTransport<Tokio1Executor>, Failed> {
    let (server, port) = mail.endpoint();
    let mut transport = match mail.tls {
        MailTls::Starttls => AsyncSmtpTransport::<Tokio1Executor>::starttls_relay(server)?,
        MailTls::Always => AsyncSmtpTransport::<Tokio1Executor>::relay(server)?,
        MailTls::Never => AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(server),
    };
    transport = transport.hello_name(hello_name(domain));
    if let Some(port) = port {
        transport = transport.port(port);
    }
    let password = rule.secret(
        mail.password_secret.as_deref(),
        mail.password_file.as_deref(),
    )?;
    if let (Some(user), Some(password)) = (&mail.user, password) {
        transport =
            transport.credentials(Credentials::new(user.clone(), password.expose().to_owned()));
    }
    Ok(transport.timeout(Some(limits::ALERT_ANSWER_MAX)).build())
}
