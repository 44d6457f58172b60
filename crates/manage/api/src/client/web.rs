//! Requests to other people's servers.

use std::path::Path;
use std::time::Duration;

use reqwest::redirect::Policy;
use reqwest::{RequestBuilder, StatusCode, Url};
use serde::Serialize;
use trust::TrustError;

/// Where Debian keeps the authorities that everybody trusts.
const AUTHORITIES: &str = "/etc/ssl/certs/ca-certificates.crt";

/// Why something could not be posted.
#[derive(Debug, thiserror::Error)]
pub enum PostError {
    /// The authorities of this host.
    #[error("no trusted CA certificates were found; install the ca-certificates package")]
    Authorities(#[source] TrustError),
    /// The way there, or the address.
    #[error("cannot send the request")]
    Unsent(#[source] reqwest::Error),
    /// The server does not take it.
    #[error("the server returned HTTP status {0}")]
    Refused(StatusCode),
}

/// Sends JSON to any web address, whose answer is only whether it was taken.
///
/// # Errors
/// It was not. The address, which may hold a secret, is not told.
pub async fn post(
    url: &str,
    token: Option<&str>,
    body: &impl Serialize,
    timeout: Duration,
) -> Result<(), PostError> {
    send(url, token, timeout, |http| http.post(url).json(body)).await
}

/// Sends a GET request and discards the response body.
///
/// # Errors
/// As [`post`].
pub async fn ping(url: &str, token: Option<&str>, timeout: Duration) -> Result<(), PostError> {
    send(url, token, timeout, |http| http.get(url)).await
}

/// The scheme, host and port of a valid HTTP or HTTPS URL. The other parts may hold secrets.
pub fn url_origin(url: &str) -> Option<String> {
    let is_http = url.starts_with("https://") || url.starts_with("http://");
    let url = Url::parse(url).ok().filter(|_| is_http)?;
    Some(url.origin().ascii_serialization())
}

async fn send(
    url: &str,
    token: Option<&str>,
    timeout: Duration,
    request: impl FnOnce(&reqwest::Client) -> RequestBuilder,
) -> Result<(), PostError> {
    let unsent = |error: reqwest::Error| PostError::Unsent(error.without_url());
    let secure = url.starts_with("https:");
    let tls = move || trust::client_of_the_web(secure.then(|| Path::new(AUTHORITIES)));
    // It waits for a disk.
    let tls = boxed::spawn_blocking(tls).await;
    let tls = tls.unwrap_or_else(|broken| std::panic::resume_unwind(broken.into_panic()));
    let http = reqwest::Client::builder()
        .tls_backend_preconfigured(tls.map_err(PostError::Authorities)?)
        .timeout(timeout)
        .user_agent(concat!("sanctum/", env!("CARGO_PKG_VERSION")))
        .redirect(Policy::none())
        .build()
        .map_err(unsent)?;
    let mut request = request(&http);
    if let Some(token) = token {
        request = request.bearer_auth(token);
    }
    let status = request.send().await.map_err(unsent)?.status();
    match status.is_success() {
        true => Ok(()),
        false => Err(PostError::Refused(status)),
    }
}
