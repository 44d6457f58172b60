//! Delivers a message by SMTP, HTTP or syslog.

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{self, Write as _};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _, UdpSocket};
use std::time::Duration;

use api::Secret;
use events::Severity;
use settings::{Syslog, SyslogProtocol, Webhook, WebhookFormat};
use tasks::blocking;
use tokio::time::timeout;

use super::message::{Message, ntfy_topic};
use super::rules::Rule;
use super::{mail, problems, web};
use crate::limits;

/// The mail recipients that did not get a message, with the reason for each.
pub(super) type Refused = BTreeMap<u64, String>;

pub(super) type Failed = Box<dyn Error + Send + Sync>;

/// Why a message reached no destination.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) text: String,
    /// See [`web::Rejection::wait`].
    pub(super) wait: Option<Duration>,
}

impl<E: Into<Failed>> From<E> for Failure {
    fn from(error: E) -> Self {
        let error = error.into();
        Self {
            text: describe(&error),
            wait: error
                .downcast_ref::<web::Rejection>()
                .and_then(|it| it.wait),
        }
    }
}

/// Sends a test message from `host`, bypassing the alert's filter and queue.
///
/// # Errors
/// Why the message was not delivered.
#[boxed::future]
pub async fn send_test(rule: &Rule, host: &str, user: &str) -> Result<(), String> {
    let name = &rule.alert.name;
    let text = format!("Test of alert \"{name}\", requested by {user}");
    let events = vec![problems::event(Severity::Info, "alert-test", name, &text).into()];
    let message = Message {
        host: host.to_owned(),
        events,
        more: 0,
    };
    let sent = send(rule.clone(), message).await;
    let refused = Vec::from_iter(sent.map_err(|failure| failure.text)?.into_values());
    match refused.is_empty() {
        true => Ok(()),
        false => Err(format!(
            "{}; the other recipients got the message",
            refused.join("; ")
        )),
    }
}

/// Makes one delivery attempt.
pub(super) async fn send(rule: Rule, message: Message) -> Result<Refused, Failure> {
    let alert = rule.alert.clone();
    if let Some(mail) = alert.mail {
        return Ok(Box::pin(mail::send(rule, mail, &message)).await?);
    }
    let attempt = Box::pin(async {
        match (alert.webhook, alert.syslog) {
            (Some(webhook), _) => to_webhook(rule, webhook, &message).await,
            (_, Some(syslog)) => {
                Ok(blocking(move || to_syslog(&syslog, &message.syslog())).await??)
            }
            (None, None) => Ok(()),
        }
    });
    let sent = timeout(limits::ALERT_ANSWER_MAX, attempt)
        .await
        .map_err(|_| timed_out())?;
    sent.map(|()| Refused::new()).map_err(Failure::from)
}

pub(super) fn timed_out() -> String {
    format!(
        "the server did not respond within {} s",
        limits::ALERT_ANSWER_MAX.as_secs()
    )
}

/// The error with all its causes, and no secret.
pub(super) fn describe(error: &Failed) -> String {
    problems::one_line(&outgoing::describe(error.as_ref()))
}

async fn to_webhook(rule: Rule, webhook: Webhook, message: &Message) -> Result<(), Failed> {
    let format = webhook.format;
    let secrets = blocking(move || -> Result<_, String> {
        let token = rule.secret(
            webhook.token_secret.as_deref(),
            webhook.token_file.as_deref(),
        )?;
        let url = rule.secret(webhook.url_secret.as_deref(), webhook.url_file.as_deref())?;
        Ok((
            url.unwrap_or_else(|| Secret::new(webhook.url.unwrap_or_default())),
            token,
        ))
    });
    let (url, token) = secrets.await??;
    let (url, token) = (
        user_text::trim(url.expose()),
        token.as_ref().map(Secret::expose),
    );
    let body = match format {
        WebhookFormat::Generic => message.generic(),
        WebhookFormat::Slack => message.slack(),
        WebhookFormat::Teams => message.teams(),
        WebhookFormat::Discord => message.discord(),
        WebhookFormat::Ntfy => {
            let (root, topic) = ntfy_topic(url)?;
            return web::notify(&root, token, Some(message.ntfy(topic))).await;
        }
        WebhookFormat::Heartbeat => return web::notify(url, token, None).await,
    };
    web::notify(url, token, Some(body)).await
}

/// Tries each address of the server. Blocks.
fn to_syslog(syslog: &Syslog, lines: &[String]) -> io::Result<()> {
    let mut result = Err(io::Error::other("the server name has no address"));
    for address in syslog.endpoint().to_socket_addrs()? {
        result = result.or_else(|_| match syslog.protocol {
            SyslogProtocol::Udp => by_udp(address, lines),
            SyslogProtocol::Tcp => by_tcp(address, lines),
        });
    }
    result
}

fn by_udp(server: SocketAddr, lines: &[String]) -> io::Result<()> {
    let socket = UdpSocket::bind(if server.is_ipv4() {
        "0.0.0.0:0"
    } else {
        "[::]:0"
    })?;
    socket.connect(server)?;
    for line in lines {
        socket.send(line.as_bytes())?;
    }
    socket.take_error()?.map_or(Ok(()), Err)
}

fn by_tcp(server: SocketAddr, lines: &[String]) -> io::Result<()> {
    // Leave time for another address of the server.
    let time = limits::ALERT_ANSWER_MAX / 4;
    let mut stream = TcpStream::connect_timeout(&server, time)?;
    stream.set_write_timeout(Some(time))?;
    let frames: Vec<String> = lines
        .iter()
        .map(|line| format!("{} {line}", line.len()))
        .collect();
    stream.write_all(frames.concat().as_bytes())
}
