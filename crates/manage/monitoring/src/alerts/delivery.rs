//! Formats alerts and delivers them by SMTP or webhook.

use std::error::Error;
use std::fs::File;
use std::io::BufReader;
use std::path::Path;

use events::Event;
use lettre::message::{Mailbox, SinglePart};
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::extension::ClientId;
use lettre::{AsyncSmtpTransport, AsyncTransport as _, Message, Tokio1Executor};
use serde_json::json;
use settings::{Alert, Mail, MailTls, Webhook};
use tasks::blocking;

use super::Batch;
use crate::limits;

/// A message.
#[derive(Debug)]
pub(super) struct Told {
    pub(super) host: String,
    pub(super) batch: Batch,
}

impl Told {
    pub(super) fn subject(&self) -> String {
        let worst = self.batch.events.iter().max_by_key(|event| event.severity);
        worst.map_or_else(String::new, |event| {
            format!("[{}] {}: {}", self.host, event.severity, event.message)
        })
    }

    pub(super) fn text(&self) -> String {
        let one = |event: &Event| {
            let mut text = format!(
                "{:.0}  {}  {}\n{}\n",
                event.time, event.severity, event.subject, event.message
            );
            for (word, said) in [("Cause", &event.cause), ("Next step", &event.next_step)] {
                if let Some(said) = said {
                    text.push_str(&format!("{word}: {said}\n"));
                }
            }
            text
        };
        let mut text: Vec<String> = self.batch.events.iter().map(one).collect();
        if self.batch.more > 0 {
            text.push(format!(
                "{} more events; see `sanctum event list`\n",
                self.batch.more
            ));
        }
        text.join("\n")
    }
}

type Failed = Box<dyn Error + Send + Sync>;

/// Sends a message once; why it could not be sent, with all causes.
pub(super) async fn send(alert: &Alert, told: &Told) -> Result<(), String> {
    let sent = match (&alert.mail, &alert.webhook) {
        (Some(mail), _) => by_mail(mail.clone(), told).await,
        (None, Some(webhook)) => to_webhook(webhook.clone(), told).await,
        (None, None) => Ok(()),
    };
    sent.map_err(|error| {
        let mut text = error.to_string();
        let mut cause = error.source();
        while let Some(error) = cause {
            text = format!("{text}: {error}");
            cause = error.source();
        }
        text
    })
}

/// The first line of a file. Waits for the disk.
fn secret(file: &Path) -> Result<String, Failed> {
    let name = file.display();
    let opened = File::open(file).map_err(|error| format!("{name}: {error}"))?;
    // Leave room for a byte order mark and CRLF.
    let limit = limits::ALERT_SECRET_BYTES_MAX as u64 + 5;
    let line = user_text::read_line(BufReader::new(opened), limit)
        .map_err(|error| format!("{name}: {error}"))?;
    match line.len() {
        1..=limits::ALERT_SECRET_BYTES_MAX => Ok(line),
        _ => Err(format!("the first line of {name} is empty or too long").into()),
    }
}

async fn by_mail(mail: Mail, told: &Told) -> Result<(), Failed> {
    let from: Mailbox = mail.from.parse()?;
    let domain = from.email.domain().to_owned();
    let now = jiff::Timestamp::now().as_nanosecond();
    let mut message = Message::builder()
        .from(from)
        .message_id(Some(format!("<{now}.{}@{domain}>", std::process::id())))
        .subject(told.subject());
    for to in &mail.to {
        message = message.to(to.parse()?);
    }
    let message = message.singlepart(SinglePart::plain(told.text()))?;
    // It reads the authorities of this host, and the password.
    let transport = blocking(move || mail_server(&mail, &domain)).await??;
    transport.send(message).await?;
    Ok(())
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

fn mail_server(mail: &Mail, domain: &str) -> Result<AsyncSmtpTransport<Tokio1Executor>, Failed> {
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
    if let (Some(user), Some(file)) = (&mail.user, &mail.password_file) {
        transport = transport.credentials(Credentials::new(user.clone(), secret(file)?));
    }
    Ok(transport.timeout(Some(limits::ALERT_ANSWER_MAX)).build())
}

async fn to_webhook(webhook: Webhook, told: &Told) -> Result<(), Failed> {
    let secrets = blocking(move || -> Result<_, Failed> {
        let token = webhook.token_file.as_deref().map(secret).transpose()?;
        let url = match &webhook.url_file {
            Some(file) => secret(file)?,
            None => webhook.url.unwrap_or_default(),
        };
        Ok((url, token))
    });
    let (url, token) = secrets.await??;
    let Batch { events, more, .. } = &told.batch;
    // What a change has changed is for the administrators of this host: it may name addresses that are secrets.
    let events = events.iter().map(|event| Event {
        difference: None,
        ..event.clone()
    });
    let events: Vec<Event> = events.collect();
    let body = json!({ "host": told.host, "text": told.subject(), "events": events, "more": more });
    Ok(api::client::post(&url, token.as_deref(), &body, limits::ALERT_ANSWER_MAX).await?)
}
