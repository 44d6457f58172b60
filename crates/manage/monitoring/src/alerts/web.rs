//! HTTP requests to webhooks and to a mail service's token endpoint.

use std::time::Duration;

use api::Secret;
use reqwest::{Client, RequestBuilder, StatusCode, Url, header};
use serde::Deserialize;
use settings::OAuth;

use super::delivery::Failed;
use crate::limits;

/// A response that is not a success.
#[derive(Debug)]
pub(super) struct Rejection {
    status: StatusCode,
    reply: String,
    /// For "too many requests": how long the server asks to wait, or zero.
    pub(super) wait: Option<Duration>,
}

impl std::fmt::Display for Rejection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let separator = if self.reply.is_empty() { "" } else { ": " };
        write!(
            f,
            "the server returned HTTP status {}{separator}{}",
            self.status, self.reply
        )
    }
}

impl std::error::Error for Rejection {}

/// The scheme, host and port of a valid HTTP or HTTPS URL. The other parts may hold secrets.
pub(super) fn url_origin(url: &str) -> Option<String> {
    let is_http = url.starts_with("https://") || url.starts_with("http://");
    let url = Url::parse(url).ok().filter(|_| is_http)?;
    Some(url.origin().ascii_serialization())
}

/// Posts `body`, or sends a GET request without one.
pub(super) async fn notify(
    url: &str,
    token: Option<&str>,
    body: Option<serde_json::Value>,
) -> Result<(), Failed> {
    let request = |http: Client, url| {
        let request = match body {
            Some(body) => http.post(url).json(&body),
            None => http.get(url),
        };
        token.into_iter().fold(request, RequestBuilder::bearer_auth)
    };
    send(url, token.unwrap_or_default(), request)
        .await
        .map(drop)
}

/// Gets a new access token by the client credentials grant. Alerts are rare, so no token is kept until it expires.
pub(super) async fn access_token(oauth: &OAuth, secret: &Secret) -> Result<Secret, Failed> {
    #[derive(Deserialize)]
    struct Grant {
        access_token: Secret,
    }
    let form = url::form_urlencoded::Serializer::new(String::new())
        .append_pair("grant_type", "client_credentials")
        .append_pair("client_id", &oauth.client_id)
        .append_pair("client_secret", secret.expose())
        .append_pair("scope", "https://outlook.office365.com/.default")
        .finish();
    let request = |http: Client, url| {
        http.post(url)
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(form)
    };
    let body = read(send(&oauth.token_url(), secret.expose(), request).await?).await;
    let grant: Grant =
        serde_json::from_str(&body).map_err(|_| "the response has no access token")?;
    Ok(grant.access_token)
}

/// No error has the URL's path or query, or `secret`.
async fn send(
    url: &str,
    secret: &str,
    request: impl FnOnce(Client, Url) -> RequestBuilder,
) -> Result<reqwest::Response, Failed> {
    let url = Url::parse(url).map_err(|error| format!("invalid URL: {error}"))?;
    // Plain HTTP need not read the system's certificates.
    let own = (url.scheme() == "http").then_some("");
    let tls = tasks::blocking(move || outgoing::client(own)).await??;
    let http = outgoing::http(&url, tls)
        .timeout(limits::ALERT_ANSWER_MAX)
        .build()?;
    let response = request(http, url.clone())
        .send()
        .await
        .map_err(reqwest::Error::without_url)?;
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let seconds = response
        .headers()
        .get(header::RETRY_AFTER)
        .and_then(|it| it.to_str().ok()?.parse().ok());
    // A server can quote the path of a webhook.
    let parts = url[url::Position::BeforePath..].split(['/', '?', '&', '=']);
    let secrets = Vec::from_iter(parts.filter(|part| part.len() > 3).chain([secret]));
    Err(Box::new(Rejection {
        status,
        reply: outgoing::reply(&read(response).await, &secrets),
        wait: (status == StatusCode::TOO_MANY_REQUESTS)
            .then(|| Duration::from_secs(seconds.unwrap_or(0))),
    }))
}

/// The start of a response's body.
async fn read(mut response: reqwest::Response) -> String {
    let mut body = Vec::new();
    while body.len() < limits::ALERT_REPLY_BYTES_MAX
        && let Ok(Some(chunk)) = response.chunk().await
    {
        body.extend_from_slice(&chunk);
    }
    String::from_utf8_lossy(&body).into_owned()
}
