//! HTTP requests for the REST and S3 destinations.

use std::io::Read;
use std::ops::Range;

use backup_protocol::{Error, ErrorKind, PROGRAM};
use reqwest::blocking::{Client, ClientBuilder, RequestBuilder, Response};
use reqwest::{StatusCode, Url, header, redirect};

use super::{Stream, root_cause};
use crate::Result;

/// Bytes of an error response that are searched for its explanation.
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
    if let Some(Err(fault)) = ca.map(outgoing::check_certificates) {
        return Err(invalid(format!("the repository's CA file {fault}")));
    }
    let failed = |cause: String| invalid(format!("cannot set up TLS: {cause}"));
    // Plain HTTP need not read the system's certificates.
    let tls = outgoing::client(ca.or_else(|| (url.scheme() == "http").then_some("")));
    let builder = Client::builder()
        .tls_backend_preconfigured(tls.map_err(|error| failed(error.to_string()))?)
        .user_agent(PROGRAM)
        .timeout(None)
        .redirect(redirect::Policy::none())
        .no_proxy();
    let builder = outgoing::proxy_for(url)
        .into_iter()
        .fold(builder, ClientBuilder::proxy);
    builder.build().map_err(|error| failed(root_cause(&error)))
}

pub(super) fn send(request: RequestBuilder) -> Result<Response> {
    successful(exchange(request)?)
}

fn exchange(request: RequestBuilder) -> Result<Response> {
    // A signed URL grants access, so it stays out of messages.
    request.send().map_err(|error| {
        let error = error.without_url();
        let cause = outgoing::describe(&error);
        if outgoing::is_permanent(&error) {
            return invalid(cause);
        }
        if cause.contains("receiver is gone") {
            return Error::new(ErrorKind::Unreachable, "the server closed the connection");
        }
        Error::new(ErrorKind::Unreachable, cause)
    })
}

/// The text of the first XML element with this name.
fn element<'a>(body: &'a str, name: &str) -> Option<&'a str> {
    body.split_once(&format!("<{name}>"))?.1.split('<').next()
}

fn successful(response: Response) -> Result<Response> {
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let (url, mut body) = (response.url().clone(), String::new());
    _ = response.take(ERROR_BYTES).read_to_string(&mut body);
    let code = element(&body, "Code").unwrap_or_default();
    let kind = match status.as_u16() {
        _ if code.contains("QuotaExceeded") || code.contains("StorageFull") => ErrorKind::Full,
        _ if code == "NoSuchBucket" => ErrorKind::Invalid,
        _ if code == "RequestTimeout" => ErrorKind::Unreachable,
        500 if body.contains("no space left") => ErrorKind::Full,
        507 => ErrorKind::Full,
        401 | 403 => ErrorKind::Denied,
        404 => ErrorKind::NotFound,
        408 | 429 | 500.. => ErrorKind::Unreachable,
        _ => ErrorKind::Invalid,
    };
    let explanation = match element(&body, "Message") {
        Some(message) => {
            let region = element(&body, "Region").map(|region| format!(" (region {region})"));
            let message = message
                .replace("&apos;", "'")
                .replace("&#39;", "'")
                .replace("&quot;", "\"");
            format!(
                "{code}: {}{}",
                message.trim_end_matches('.'),
                region.unwrap_or_default()
            )
        }
        None if code.is_empty() && status.canonical_reason() != Some(body.trim()) => body.clone(),
        None => code.to_owned(),
    };
    let signature = url
        .query_pairs()
        .find(|(name, _)| name == "X-Amz-Signature")
        .unwrap_or_default()
        .1;
    let explanation = outgoing::reply(&explanation, &[&signature]);
    Err(Error::new(
        kind,
        format!("HTTP {status} {explanation}").trim_end(),
    ))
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
