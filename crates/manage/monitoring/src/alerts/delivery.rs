//! Delivers a message by SMTP, HTTP or syslog.

use std::error::Error;
use std::io::{self, Write as _};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _, UdpSocket};

use api::Secret;
use events::Severity;
use lettre::message::{Mailbox, SinglePart};
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::extension::ClientId;
use lettre::{AsyncSmtpTransport, AsyncTransport as _, Tokio1Executor};
use settings::{Mail, MailTls, Syslog, SyslogProtocol, Webhook, WebhookFormat};
use tasks::blocking;
use tokio::time::timeout;

use super::message::{Message, ntfy_topic};
use super::problems;
use super::rules::Rule;
use crate::limits;

type Failed = Box<dyn Error + Send + Sync>;

/// Sends a test message from `host`, bypassing the alert's filter and queue.
///
/// # Errors
/// Why the message was not delivered.
#[boxed::future]
pub async fn send_test(rule: &Rule, host: &str, user: &str) -> Result<(), String> {
    let name = &rule.alert.name;
    let text = format!("Test of alert \"{name}\", requested by {user}");
    let events = vec![problems::event(Severity::Info, "alert-test", name, &text).into()];
    send(
        rule.clone(),
        Message {
            host: host.to_owned(),
            events,
            more: 0,
        },
    )
    .await
}

/// Makes one delivery attempt. The error includes all causes, and no secret.
pub(super) async fn send(rule: Rule, message: Message) -> Result<(), String> {
    let alert = rule.alert.clone();
    let attempt = Box::pin(async {
        match (alert.mail, alert.webhook, alert.syslog) {
            (Some(mail), ..) => by_mail(rule, mail, &message).await,
            (_, Some(webhook), _) => to_webhook(rule, webhook, &message).await,
            (.., Some(syslog)) => {
                Ok(blocking(move || to_syslog(&syslog, &message.syslog())).await??)
            }
            (None, None, None) => Ok(()),
        }
    });
    let seconds = limits::ALERT_ANSWER_MAX.as_secs();
    let sent = timeout(limits::ALERT_ANSWER_MAX, attempt).await;
    let sent = sent.map_err(|_| format!("the server did not respond within {seconds} s"))?;
    sent.map_err(|error| {
        let mut text = error.to_string();
        let mut cause = error.source();
        while let Some(error) = cause {
            if !text.contains(&error.to_string()) {
                text = format!("{text}: {error}");
            }
            cause = error.source();
        }
        // This is how rustls reports a response in plain text.
        if text.contains("InvalidContentType") {
            return "the server does not use TLS on this port".to_owned();
        }
        problems::one_line(&text)
    })
}

async fn by_mail(rule: Rule, mail: Mail, content: &Message) -> Result<(), Failed> {
    let from: Mailbox = mail.from.parse()?;
    let domain = from.email.domain().to_owned();
    let now = jiff::Timestamp::now().as_nanosecond();
    let mut message = lettre::Message::builder()
        .from(from)
        .message_id(Some(format!("<{now}.{}@{domain}>", std::process::id())))
        .subject(content.subject());
    for to in &mail.to {
        message = message.to(to.parse()?);
    }
    let message = message.singlepart(SinglePart::plain(content.text()))?;
    let (host, port) = mail.endpoint();
    let default_port = match mail.tls {
        MailTls::Starttls => 587,
        MailTls::Always => 465,
        MailTls::Never => 25,
    };
    let server = format!("{host} port {}", port.unwrap_or(default_port));
    // It reads the authorities of this host, and the password.
    let transport = blocking(move || mail_server(&rule, &mail, &domain)).await??;
    transport
        .send(message)
        .await
        .map_err(|error| format!("{server}: {error}"))?;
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
    let time = limits::ALERT_ANSWER_MAX;
    let body = match format {
        WebhookFormat::Generic => message.generic(),
        WebhookFormat::Slack => message.slack(),
        WebhookFormat::Teams => message.teams(),
        WebhookFormat::Discord => message.discord(),
        WebhookFormat::Ntfy => {
            let (root, topic) = ntfy_topic(url)?;
            return Ok(api::client::post(&root, token, &message.ntfy(topic), time).await?);
        }
        WebhookFormat::Heartbeat => return Ok(api::client::ping(url, token, time).await?),
    };
    Ok(api::client::post(url, token, &body, time).await?)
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
