//! Delivers a message by SMTP. A recipient that the server refuses does not affect the others.

use std::collections::BTreeMap;

use lettre::address::Envelope;
use lettre::message::{Mailbox, SinglePart};
use lettre::transport::smtp::authentication::{Credentials, Mechanism};
use lettre::transport::smtp::extension::ClientId;
use settings::Mail;
use tasks::blocking;
use tokio::time::{Instant, timeout, timeout_at};

use super::delivery::{Failed, Refused, describe, timed_out};
use super::destination::of_recipient;
use super::message::Message;
use super::rules::Rule;
use super::{smtp, web};
use crate::limits;

/// Sends each recipient the notifications that it lacks. Fails if every recipient of the alert fails.
pub(super) async fn send(rule: Rule, mail: Mail, content: &Message) -> Result<Refused, Failed> {
    let deadline = Instant::from_std(tasks::now()) + limits::ALERT_ANSWER_MAX;
    let (from, count) = (mail.from.parse::<Mailbox>()?, rule.destinations().len());
    let login = timeout_at(deadline, Box::pin(login(rule, &mail))).await;
    let login = login.map_err(|_| "timed out getting the password or access token")??;
    let client = Client {
        login,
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
            let (host, port) = smtp::endpoint(&mail);
            Err(format!("{host} port {port}: {error}").into())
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
    login: Option<Credentials>,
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
        let mechanisms = match self.mail.oauth {
            Some(_) => &[Mechanism::Xoauth2][..],
            None => &[Mechanism::Plain, Mechanism::Login],
        };
        let transaction = Box::pin(async {
            let mut connection = smtp::connect(self.mail, &hello_name(domain)).await?;
            if let Some(login) = &self.login {
                connection.auth(mechanisms, login).await?;
            }
            connection
                .send(message.envelope(), &message.formatted())
                .await?;
            Ok::<_, Failed>(connection)
        });
        let mut connection = timeout_at(self.deadline, transaction)
            .await
            .map_err(|_| timed_out())??;
        // The server has accepted the message, whatever it replies to this.
        let _ = timeout(limits::ALERT_TICK, connection.quit()).await;
        Ok(())
    }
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

/// The user with the password, or with an access token.
async fn login(rule: Rule, mail: &Mail) -> Result<Option<Credentials>, Failed> {
    let (name, file) = (mail.password_secret.clone(), mail.password_file.clone());
    let password = blocking(move || rule.secret(name.as_deref(), file.as_deref())).await??;
    let Some((user, mut secret)) = mail.user.clone().zip(password) else {
        return Ok(None);
    };
    if let Some(oauth) = &mail.oauth {
        let token = web::access_token(oauth, &secret).await;
        secret =
            token.map_err(|error| format!("cannot get an access token: {}", describe(&error)))?;
    }
    Ok(Some(Credentials::new(user, secret.expose().to_owned())))
}
