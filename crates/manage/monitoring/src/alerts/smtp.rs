//! Opens an SMTP connection with the service's TLS configuration, which lettre's own TLS cannot take.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use lettre::transport::smtp::client::{AsyncSmtpConnection, AsyncTokioStream};
use lettre::transport::smtp::commands::Starttls;
use lettre::transport::smtp::extension::{ClientId, Extension};
use settings::{Mail, MailTls};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::delivery::Failed;

/// The server's host and port.
pub(super) fn endpoint(mail: &Mail) -> (&str, u16) {
    let (host, port) = mail.endpoint();
    let default_port = match mail.tls {
        MailTls::Starttls => 587,
        MailTls::Always => 465,
        MailTls::Never => 25,
    };
    (host, port.unwrap_or(default_port))
}

/// Returns the connection after its last EHLO.
pub(super) async fn connect(mail: &Mail, hello: &ClientId) -> Result<AsyncSmtpConnection, Failed> {
    let (host, port) = endpoint(mail);
    let socket = TcpStream::connect((host, port)).await?.into_std()?;
    let mut greeting: &[u8] = b"";
    if mail.tls != MailTls::Always {
        let copy = Box::new(TcpStream::from_std(socket.try_clone()?)?);
        let mut plain = AsyncSmtpConnection::connect_with_transport(copy, hello).await?;
        if mail.tls == MailTls::Never {
            return Ok(plain);
        }
        if !plain.server_info().supports_feature(Extension::StartTls) {
            return Err("the server does not offer STARTTLS".into());
        }
        // Dropping `plain` discards anything that follows the reply without encryption.
        plain.command(Starttls).await?;
        // lettre starts by reading a greeting, which the server does not repeat.
        greeting = b"220 \r\n";
    }
    let tls = TlsConnector::from(Arc::new(tasks::blocking(|| outgoing::client(None)).await??));
    let stream = tls
        .connect(host.to_owned().try_into()?, TcpStream::from_std(socket)?)
        .await?;
    Ok(
        AsyncSmtpConnection::connect_with_transport(
            Box::new(Encrypted { greeting, stream }),
            hello,
        )
        .await?,
    )
}

#[derive(Debug)]
struct Encrypted {
    /// What is read before the stream.
    greeting: &'static [u8],
    stream: TlsStream<TcpStream>,
}

impl AsyncTokioStream for Encrypted {
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.stream.get_ref().0.peer_addr()
    }
}

impl AsyncRead for Encrypted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.greeting.is_empty() {
            true => Pin::new(&mut self.stream).poll_read(cx, buffer),
            false => Pin::new(&mut self.greeting).poll_read(cx, buffer),
        }
    }
}

impl AsyncWrite for Encrypted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, data)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
