//! Describes why a connection or request failed.

use std::error::Error;
use std::io;

use rustls::{CertificateError, InvalidMessage};

/// Characters of a server's reply that a message quotes.
const REPLY_CHARS_MAX: usize = 300;

type Cause<'a> = &'a (dyn Error + 'static);

fn causes(error: Cause<'_>) -> impl Iterator<Item = Cause<'_>> {
    std::iter::successors(Some(error), |&error| {
        // The source of an I/O error skips the error that it wraps.
        match error
            .downcast_ref::<io::Error>()
            .and_then(io::Error::get_ref)
        {
            Some(wrapped) => Some(wrapped),
            None => error.source(),
        }
    })
}

/// Whether a certificate is valid apart from who signed it.
pub(crate) fn has_no_trusted_issuer(error: &CertificateError) -> bool {
    match error {
        CertificateError::Other(other) => matches!(
            other.0.downcast_ref(),
            Some(webpki::Error::CaUsedAsEndEntity)
        ),
        other => matches!(other, CertificateError::UnknownIssuer),
    }
}

fn of_certificate(error: &CertificateError) -> String {
    let problem = match error {
        _ if has_no_trusted_issuer(error) || matches!(error, CertificateError::BadSignature) => {
            "is not signed by a trusted CA; trust it with `sanctum outgoing set --ca-file`, or with the `--ca-file` of the repository or directory".to_owned()
        }
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "has expired; renew it, or correct this host's clock".to_owned()
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "is not valid yet; check the clocks".to_owned()
        }
        CertificateError::NotValidForNameContext { expected, .. } => format!(
            "is not valid for name {}; use a name or address that it lists as a subject alternative name",
            expected.to_str()
        ),
        other => format!("cannot be used: {other}"),
    };
    format!("the server's certificate {problem}")
}

/// The message for a cause that only the administrator can remove.
fn of_permanent(cause: Cause<'_>) -> Option<String> {
    let text = match cause.downcast_ref() {
        Some(rustls::Error::InvalidCertificate(error)) => return Some(of_certificate(error)),
        Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            "the server does not use TLS on this port"
        }
        Some(
            rustls::Error::PeerIncompatible(_)
            | rustls::Error::AlertReceived(rustls::AlertDescription::ProtocolVersion),
        ) => "the server does not support TLS 1.2 or 1.3 with a modern cipher",
        // The library does not export the type of this error.
        _ if cause.to_string() == "tunnel error: proxy authorization required" => {
            "proxy authentication failed; set the user and password with `sanctum outgoing set --proxy-user`"
        }
        _ => return None,
    };
    Some(text.to_owned())
}

/// Whether a retry cannot help.
pub fn is_permanent(error: Cause<'_>) -> bool {
    causes(error).any(|cause| of_permanent(cause).is_some())
}

/// The error with all its causes, or the explanation of a TLS or proxy failure.
pub fn describe(error: Cause<'_>) -> String {
    let mut parts = Vec::<String>::new();
    for cause in causes(error) {
        if let Some(text) = of_permanent(cause) {
            return text;
        }
        let text = match cause.to_string().as_str() {
            "error sending request"
            | "client error (Connect)"
            | "client error (SendRequest)"
            | "tcp connect error" => {
                continue;
            }
            "tunnel error: unsuccessful" => {
                "the proxy refused the connection, or cannot reach the server".to_owned()
            }
            "tunnel error: failed to create underlying connection" => {
                "cannot connect to the proxy".to_owned()
            }
            other => other.to_owned(),
        };
        if !parts.iter().any(|part| part.contains(&text)) {
            parts.push(text);
        }
    }
    parts.join(": ")
}

/// The start of a server's reply as one line, without `secrets`. It is empty for an HTML or XML page.
pub fn reply(body: &str, secrets: &[&str]) -> String {
    let hide = |text: String, secret: &&str| text.replace(secret, "***");
    let text = secrets
        .iter()
        .filter(|it| !it.is_empty())
        .fold(body.to_owned(), hide);
    let words = text.split(|c: char| c.is_whitespace() || c.is_control());
    let line = Vec::from_iter(words.filter(|word| !word.is_empty())).join(" ");
    let length = if line.starts_with('<') {
        0
    } else {
        REPLY_CHARS_MAX
    };
    line.chars().take(length).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tls_error_is_found_inside_io_errors() {
        let tls = rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType);
        let error = io::Error::other(io::Error::other(tls));
        assert!(is_permanent(&error));
        assert_eq!(describe(&error), "the server does not use TLS on this port");
        assert!(!is_permanent(&io::Error::other("reset")));
    }

    #[test]
    fn a_reply_is_one_short_line_without_secrets() {
        assert_eq!(reply(" no\r\nhook \x1bhush", &["hush", ""]), "no hook ***");
        assert_eq!(reply("\n<html>Bad gateway", &[]), "");
        assert_eq!(
            reply(&"é".repeat(999), &[]).chars().count(),
            REPLY_CHARS_MAX
        );
    }
}
