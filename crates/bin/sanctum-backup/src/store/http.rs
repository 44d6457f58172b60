//! HTTP requests for the REST and S3 destinations.

use std::io::Read;
use std::ops::Range;

use backup_protocol::{Error, ErrorKind, PROGRAM};
use reqwest::blocking::{Client, RequestBuilder, Response};
use reqwest::{Certificate, StatusCode, Url, header, redirect};

use super::{Stream, root_cause};
use crate::Result;

/// Bytes of an error response that are searched for an S3 error code.
const ERROR_BYTES: u64 = 4096;

pub(super) fn invalid(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::Invalid, message)
}

pub(super) fn parse_url(text: &str) -> Result<Url> {
    let url =
        Url::parse(text).map_err(|error| invalid(format!("invalid repository URL: {error}")))?;
    let plain = url.username().is_empty()
        && url.password().is_none()
        && url.query().is_none()
        && url.fragment().is_none();
    if !plain || !matches!(url.scheme(), "http" | "https") {
        return Err(invalid(
            "invalid repository URL: use http[s]://HOST[:PORT]/PATH, without credentials",
        ));
    }
    Ok(url)
}

/// The client has no timeout, because a slow transfer is not an error. `Store::attempt` detects stalls.
pub(super) fn client(url: &Url, ca: Option<&str>) -> Result<Client> {
    _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let mut builder = Client::builder()
        .user_agent(PROGRAM)
        .timeout(None)
        .redirect(redirect::Policy::none());
    if url.scheme() == "http" {
        // Plain HTTP must work on a host that has no CA certificates.
        builder = builder.tls_certs_only([]);
    } else if let Some(pem) = ca {
        let certificates = Certificate::from_pem_bundle(pem.as_bytes()).unwrap_or_default();
        if certificates.is_empty() {
            return Err(invalid("the repository's CA file holds no PEM certificate"));
        }
        builder = builder.tls_certs_only(certificates);
    }
    builder
        .build()
        .map_err(|error| invalid(format!("cannot set up TLS: {}", root_cause(&error))))
}

pub(super) fn send(request: RequestBuilder) -> Result<Response> {
    successful(exchange(request)?)
}

fn exchange(request: RequestBuilder) -> Result<Response> {
    // A signed URL grants access, so it stays out of messages.
    request.send().map_err(|error| {
        let cause = root_cause(&error.without_url());
        if cause.contains("InvalidContentType") {
            return invalid(
                "the server does not use TLS on this port, but the URL starts with https",
            );
        }
        if cause.contains("receiver is gone") {
            return Error::new(ErrorKind::Unreachable, "the server closed the connection");
        }
        let kind = if cause.contains("certificate") {
            ErrorKind::Invalid
        } else {
            ErrorKind::Unreachable
        };
        Error::new(kind, cause)
    })
}

fn successful(response: Response) -> Result<Response> {
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let mut body = String::new();
    _ = response.take(ERROR_BYTES).read_to_string(&mut body);
    let code = body.split_once("<Code>").map_or("", |(_, rest)| rest);
    let code: String = code
        .chars()
        .take_while(char::is_ascii_alphanumeric)
        .collect();
    let kind = match status.as_u16() {
        _ if code.contains("QuotaExceeded") => ErrorKind::Full,
        _ if code == "NoSuchBucket" => ErrorKind::Invalid,
        _ if code == "RequestTimeout" => ErrorKind::Unreachable,
        507 => ErrorKind::Full,
        401 | 403 => ErrorKind::Denied,
        404 => ErrorKind::NotFound,
        408 | 429 | 500.. => ErrorKind::Unreachable,
        _ => ErrorKind::Invalid,
    };
    Err(Error::new(kind, format!("HTTP {status} {code}").trim_end()))
}

/// The status of an error from [`successful`].
pub(super) fn status_of(error: &Error) -> Option<u16> {
    error.message.strip_prefix("HTTP ")?.get(..3)?.parse().ok()
}

pub(super) fn download(request: RequestBuilder, range: Option<Range<u64>>) -> Result<Stream> {
    let Some(range) = range else {
        return Ok(Box::new(send(request)?));
    };
    let bytes = format!("bytes={}-{}", range.start, range.end.saturating_sub(1));
    let response = exchange(request.header(header::RANGE, bytes))?;
    // rclone's S3 server sends a range with status 200.
    let whole = !response.headers().contains_key(header::CONTENT_RANGE);
    match response.status() {
        StatusCode::RANGE_NOT_SATISFIABLE => Ok(Box::new(std::io::empty())),
        StatusCode::OK if whole && range.start > 0 => {
            Err(invalid("the server does not support range requests"))
        }
        _ => Ok(Box::new(
            successful(response)?.take(range.end - range.start),
        )),
    }
}
