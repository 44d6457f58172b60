//! Gets contents through a proxy of the branch cache: for programs of ours that follow what they get.

mod backoff;
mod ticket;

use std::net::SocketAddr;
use std::time::Duration;

use http_body_util::{BodyExt as _, Empty};
use hyper::body::{Bytes, Incoming};
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::{Request, Response, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use tokio::net::TcpStream;
use tokio::time::timeout;
use url::{Position, Url};

use self::backoff::Backoff;
use self::ticket::Tickets;
use crate::limits;
use crate::listener::{self, Listener};
use crate::origin::share::ShareUrl;
use crate::proxy::{TRANSFER, TRANSFERS};
use crate::source::Source;
use crate::status::Figures;
use crate::web::collected;

/// Why a content does not come.
#[derive(Debug, thiserror::Error)]
pub enum VisitError {
    /// No proxy is there.
    #[error("no response from the branch cache proxy at {0}")]
    Proxy(
        SocketAddr,
        #[source] Box<dyn std::error::Error + Send + Sync>,
    ),
    /// What listens there is another user's, and could be anything.
    #[error(
        "the process listening on {0} belongs to another user and is not this host's branch cache"
    )]
    Stranger(SocketAddr),
    /// An address that cannot be one.
    #[error("invalid URL `{0}`: expected http://, https:// or smb://")]
    Address(String),
    /// The server, or the proxy, says no.
    #[error("the request failed with status {0}{1}")]
    Refused(StatusCode, String),
    /// A file or directory of an SMB share cannot be read. The status classifies the cause.
    #[error("{1}")]
    Share(StatusCode, String),
    /// The user has no usable Kerberos ticket for a file server.
    #[error("cannot get a Kerberos ticket for cifs/{0}: {1}")]
    Ticket(String, String),
    /// The content is another one than before.
    #[error("the content changed on the server")]
    Changed,
    /// It ended before its end.
    #[error("the download was interrupted")]
    BrokenOff,
}

impl VisitError {
    /// Whether it may come the next time.
    #[must_use]
    pub fn may_pass(&self) -> bool {
        match self {
            Self::Refused(status, _) | Self::Share(status, _) => status.is_server_error(),
            Self::Proxy(..) | Self::BrokenOff => true,
            Self::Address(_) | Self::Changed | Self::Stranger(_) | Self::Ticket(..) => false,
        }
    }
}

/// Gets contents through one proxy.
#[derive(Clone, Debug)]
pub struct Visitor {
    proxy: SocketAddr,
    /// The user whom the service of this host has for itself.
    service: Option<u32>,
    headers: HeaderMap,
    tickets: Tickets,
    backoff: Backoff,
}

/// A part of a content that is wanted.
#[derive(Clone, Debug, Default)]
pub struct Part {
    /// From this byte on.
    pub from: u64,
    /// Up to this one, without it; to the end unless given.
    pub until: Option<u64>,
    /// Of the state with this validator, and of no other.
    pub validator: Option<String>,
}

/// A content that comes.
#[derive(Debug)]
pub struct Visit {
    /// Its bytes in all, where the server tells.
    pub whole: Option<u64>,
    /// Where this part of it begins: 0 where the server sends all of it.
    pub from: u64,
    /// The entity tag or date of its state.
    pub validator: Option<String>,
    /// A name by which [`Visitor::figures`] tells where it came from.
    pub name: String,
    body: Incoming,
    left: Option<u64>,
}

impl Visitor {
    /// Uses the proxy at an address. One of this host has to be root's, this program's user's, or that of `service`, the
    /// user whom the service has for itself.
    #[must_use]
    pub fn new(proxy: SocketAddr, service: Option<u32>) -> Self {
        Self {
            proxy,
            service,
            headers: HeaderMap::new(),
            tickets: Tickets::default(),
            backoff: Backoff::default(),
        }
    }

    /// Says who asks (HTTP Basic).
    ///
    /// # Errors
    /// [`VisitError::Address`]: these cannot be sent.
    pub fn sign_in(&mut self, user: &str, password: &str) -> Result<(), VisitError> {
        use base64::Engine as _;
        let text = base64::engine::general_purpose::STANDARD.encode(format!("{user}:{password}"));
        let value = HeaderValue::from_str(&format!("Basic {text}"));
        let mut value = value.map_err(|_| VisitError::Address(user.to_owned()))?;
        value.set_sensitive(true);
        self.headers.insert(header::AUTHORIZATION, value);
        Ok(())
    }

    /// Whether requests carry a user name and password.
    pub(crate) fn is_signed_in(&self) -> bool {
        self.headers.contains_key(header::AUTHORIZATION)
    }

    /// Returns a visitor whose requests fail with status 304 while the content has this entity tag.
    pub(crate) fn unless(&self, etag: Option<&str>) -> Self {
        let mut visitor = self.clone();
        if let Some(etag) = etag.and_then(|etag| HeaderValue::from_str(etag).ok()) {
            visitor.headers.insert(header::IF_NONE_MATCH, etag);
        }
        visitor
    }

    /// What listens at the proxy's address, where that is this host's own.
    fn listener(&self) -> Result<Option<Listener>, VisitError> {
        if !self.proxy.ip().to_canonical().is_loopback() {
            return Ok(None);
        }
        let found = listener::at(self.proxy);
        let found = found.map_err(|error| VisitError::Proxy(self.proxy, error.into()))?;
        let own = rustix::process::geteuid().as_raw();
        let known = |user| user == 0 || user == own || self.service == Some(user);
        match found {
            Some(listener) if !known(listener.user) => Err(VisitError::Stranger(self.proxy)),
            found => Ok(found),
        }
    }

    async fn ask(&self, request: Request<Empty<Bytes>>) -> Result<Response<Incoming>, VisitError> {
        let absent =
            |error: Box<dyn std::error::Error + Send + Sync>| VisitError::Proxy(self.proxy, error);
        let listener = self.listener()?;
        let stream = timeout(limits::CONNECT_TIME_MAX, TcpStream::connect(self.proxy)).await;
        let stream = stream.map_err(|error| absent(error.into()))?;
        let stream = TokioIo::new(stream.map_err(|error| absent(error.into()))?);
        // The same before and after: it is the one that has taken the connection.
        if self.listener()? != listener {
            return Err(VisitError::Stranger(self.proxy));
        }
        let shaken = hyper::client::conn::http1::handshake(stream).await;
        let (mut sender, connection) = shaken.map_err(|error| absent(error.into()))?;
        boxed::spawn(async move {
            if let Err(error) = connection.await {
                tracing::debug!(%error, "connection to the proxy closed early");
            }
        });
        let asked = sender.send_request(request).await;
        asked.map_err(|error| absent(error.into()))
    }

    fn request(&self, url: &Url) -> Result<Request<Empty<Bytes>>, VisitError> {
        // Without user name, password and fragment.
        let host = &url[Position::BeforeHost..Position::AfterPort];
        let address = format!(
            "{}://{host}{}",
            url.scheme(),
            &url[Position::BeforePath..Position::AfterQuery]
        );
        let wrong = || VisitError::Address(address.clone());
        let uri: Uri = address.parse().map_err(|_| wrong())?;
        let mut request = Request::new(Empty::new());
        request.headers_mut().clone_from(&self.headers);
        let host = HeaderValue::from_str(host).map_err(|_| wrong())?;
        request.headers_mut().insert(header::HOST, host);
        // Some servers refuse requests without one.
        let agent = HeaderValue::from_static(concat!("sanctum/", env!("CARGO_PKG_VERSION")));
        request.headers_mut().insert(header::USER_AGENT, agent);
        *request.uri_mut() = uri;
        Ok(request)
    }

    /// Returns an address without its user name and password, and signs in with them unless signed in already.
    pub(crate) fn take_credentials(&mut self, address: &str) -> Result<Url, VisitError> {
        if ShareUrl::has_scheme(address) {
            return share_url(address);
        }
        let mut url = url_of(address)?;
        if !url.username().is_empty() && !self.is_signed_in() {
            let parts = [url.username(), url.password().unwrap_or_default()];
            let [user, password] = parts.map(|part| percent_decode_str(part).decode_utf8_lossy());
            self.sign_in(&user, &password)?;
        }
        // These fail only for an address without a host.
        let _ = (url.set_username(""), url.set_password(None));
        Ok(url)
    }

    /// Sends a GET with further headers, and follows redirections. Only the first server gets the password.
    async fn follow(
        &self,
        address: &str,
        headers: &HeaderMap,
    ) -> Result<Response<Incoming>, VisitError> {
        if ShareUrl::has_scheme(address) {
            return Box::pin(self.ask_share(&share_url(address)?, headers)).await;
        }
        let mut visitor = self.clone();
        let mut url = visitor.take_credentials(address)?;
        let first = url.origin();
        for _ in 0..=limits::REDIRECTIONS_MAX {
            let mut request = visitor.request(&url)?;
            request.headers_mut().extend(headers.clone());
            if url.origin() != first {
                request.headers_mut().remove(header::AUTHORIZATION);
            }
            let answer = self.ask(request).await?;
            let location = answer.headers().get(header::LOCATION);
            let location =
                location.filter(|_| matches!(answer.status().as_u16(), 301..=303 | 307 | 308));
            match location.and_then(|to| url.join(&String::from_utf8_lossy(to.as_bytes())).ok()) {
                // A web server must not make the client sign in to a file server.
                Some(next) if next.scheme() == "smb" => {
                    let reason = ": redirections to smb:// URLs are not followed".to_owned();
                    return Err(VisitError::Refused(answer.status(), reason));
                }
                Some(next) => url = url_of(next.as_str())?,
                None => return Ok(answer),
            }
        }
        let reason = format!(
            ": redirected more than {} times in a row",
            limits::REDIRECTIONS_MAX
        );
        Err(VisitError::Refused(StatusCode::FOUND, reason))
    }

    /// Sends a GET for an `smb://` URL, with the password or else with the user's Kerberos ticket.
    async fn ask_share(
        &self,
        url: &Url,
        headers: &HeaderMap,
    ) -> Result<Response<Incoming>, VisitError> {
        if !self.proxy.ip().to_canonical().is_loopback() {
            let reason = "smb:// needs a proxy on a loopback address, because the proxy receives your credentials unencrypted";
            return Err(VisitError::Share(
                StatusCode::BAD_REQUEST,
                reason.to_owned(),
            ));
        }
        let mut refused = None;
        let answer = loop {
            let mut request = self.request(url)?;
            request.headers_mut().extend(headers.clone());
            if self.is_signed_in() {
                break self.ask_with_password(request).await?;
            }
            let host = url.host_str().unwrap_or_default();
            let ticket = self.tickets.get(host, refused.as_ref()).await?;
            request
                .headers_mut()
                .insert(header::AUTHORIZATION, ticket.clone());
            let answer = self.ask(request).await?;
            // A mount outlives its first ticket, so one refusal leads to a new ticket.
            if answer.status() != StatusCode::UNAUTHORIZED || refused.replace(ticket).is_some() {
                break answer;
            }
        };
        let status = answer.status();
        if status.is_success() || status == StatusCode::RANGE_NOT_SATISFIABLE {
            return Ok(answer);
        }
        let reason = match reason_of(answer).await {
            // The URL was checked here, so this is the response of an older release.
            _ if status == StatusCode::BAD_REQUEST => {
                "the running proxy does not support smb://; upgrade and restart its service"
                    .to_owned()
            }
            reason if reason.is_empty() => return Err(VisitError::Refused(status, reason)),
            reason => reason,
        };
        let path = ShareUrl::parse(url.as_str())
            .map_or_else(|_| url.to_string(), |url| format!("{url:#}"));
        Err(VisitError::Share(
            status,
            format!("cannot read {path}: {reason}"),
        ))
    }

    /// Sends a request for a share, unless the file server has recently refused the password.
    async fn ask_with_password(
        &self,
        request: Request<Empty<Bytes>>,
    ) -> Result<Response<Incoming>, VisitError> {
        if self.backoff.is_pausing() {
            let reason = "the file server no longer accepts the password; mount the share again";
            return Err(VisitError::Share(
                StatusCode::UNAUTHORIZED,
                reason.to_owned(),
            ));
        }
        let answer = self.ask(request).await?;
        match answer.status() {
            StatusCode::UNAUTHORIZED => self.backoff.refused(),
            status if status.is_success() => self.backoff.accepted(),
            _ => {}
        }
        Ok(answer)
    }

    /// Asks for a content or a part of it; `accept` is what its form should be.
    ///
    /// # Errors
    /// See [`VisitError`].
    #[boxed::future]
    pub async fn get(
        &self,
        address: &str,
        part: &Part,
        accept: Option<&'static str>,
    ) -> Result<Visit, VisitError> {
        let name: u128 = rand::random();
        let name = format!("{name:032x}");
        let mut headers = HeaderMap::new();
        let mut set = |header, value: &str| {
            if let Ok(value) = HeaderValue::from_str(value) {
                headers.insert(header, value);
            }
        };
        set(header::HeaderName::from_static(TRANSFER), &name);
        if part.from > 0 || part.until.is_some() {
            let last = part.until.map(|until| until.saturating_sub(1).to_string());
            set(
                header::RANGE,
                &format!("bytes={}-{}", part.from, last.unwrap_or_default()),
            );
            if let Some(validator) = &part.validator {
                set(header::IF_RANGE, validator);
            }
        }
        if let Some(accept) = accept {
            set(header::ACCEPT, accept);
        }
        let answer = self.follow(address, &headers).await?;
        Self::begun(answer, name, part).await
    }

    async fn begun(
        answer: Response<Incoming>,
        name: String,
        part: &Part,
    ) -> Result<Visit, VisitError> {
        let status = answer.status();
        if !status.is_success() {
            let said = reason_of(answer).await;
            let short =
                (1..limits::REASON_BYTES_MAX).contains(&said.len()) && !said.starts_with('<');
            let said = if short {
                format!(": {said}")
            } else {
                String::new()
            };
            return Err(VisitError::Refused(status, said));
        }
        let text = |name| {
            answer
                .headers()
                .get(name)
                .and_then(|value| value.to_str().ok())
        };
        let left: Option<u64> = text(header::CONTENT_LENGTH).and_then(|bytes| bytes.parse().ok());
        let validator = Source::validator_of(answer.headers());
        let validator = validator.and_then(|value| value.to_str().ok().map(str::to_owned));
        let (from, whole) = match status {
            StatusCode::PARTIAL_CONTENT => {
                let range = text(header::CONTENT_RANGE).unwrap_or_default();
                // Servers may send another part than was asked for.
                if !range.starts_with(&format!("bytes {}-", part.from)) {
                    let told = " with a different range than requested".to_owned();
                    return Err(VisitError::Refused(status, told));
                }
                let whole = range.rsplit_once('/');
                (part.from, whole.and_then(|(_, whole)| whole.parse().ok()))
            }
            _ => (0, left),
        };
        let changed = part.validator.is_some() && validator != part.validator;
        if changed && from > 0 {
            return Err(VisitError::Changed);
        }
        Ok(Visit {
            whole,
            from,
            validator,
            name,
            body: answer.into_body(),
            left,
        })
    }

    /// Where the bytes of a visit came from, also while it lasts.
    #[boxed::future]
    pub async fn figures(&self, name: &str) -> Option<Figures> {
        let url = url_of(&format!("http://{TRANSFERS}/{name}")).ok()?;
        let request = self.request(&url).ok()?;
        let answer = self.ask(request).await.ok()?;
        let told = collected(answer.into_body(), limits::HEAD_BYTES_MAX);
        let told = told.await.ok()?;
        serde_json::from_slice(&told).ok()
    }

    /// Finds out whether the proxy is one of ours.
    ///
    /// # Errors
    /// It is none: see [`VisitError`].
    #[boxed::future]
    pub async fn find(&self) -> Result<(), VisitError> {
        let request = self.request(&url_of(&format!("http://{TRANSFERS}/"))?)?;
        let asked = timeout(limits::LOOK_AT_PROXY_TIME_MAX, self.ask(request)).await;
        let answer = asked.map_err(|late| VisitError::Proxy(self.proxy, late.into()))??;
        match answer.status() {
            StatusCode::NOT_FOUND => Ok(()),
            other => Err(VisitError::Refused(other, String::new())),
        }
    }
}

/// The text of an error response; empty if it does not arrive in time.
async fn reason_of(answer: Response<Incoming>) -> String {
    let text = collected(answer.into_body(), limits::HEAD_BYTES_MAX);
    let text = timeout(limits::REASON_TIME_MAX, text).await;
    let text = text.ok().and_then(Result::ok).unwrap_or_default();
    String::from_utf8_lossy(&text).trim().to_owned()
}

/// The canonical form of an `smb://` URL.
fn share_url(address: &str) -> Result<Url, VisitError> {
    let invalid = |fault: &str| {
        VisitError::Share(StatusCode::BAD_REQUEST, format!("invalid SMB URL: {fault}"))
    };
    let url = ShareUrl::parse(address).map_err(invalid)?;
    Url::parse(&url.to_string()).map_err(|error| invalid(&error.to_string()))
}

/// Reads an HTTP or HTTPS address as a browser does: blanks and letters outside ASCII are allowed.
fn url_of(address: &str) -> Result<Url, VisitError> {
    let url = Url::parse(address).ok();
    url.filter(|url| matches!(url.scheme(), "http" | "https"))
        .ok_or_else(|| VisitError::Address(address.to_owned()))
}

impl Visit {
    /// The next bytes; `None` at the end.
    ///
    /// # Errors
    /// [`VisitError::BrokenOff`].
    #[boxed::future]
    pub async fn next(&mut self) -> Result<Option<Bytes>, VisitError> {
        loop {
            // The proxy applies the configured timeout.
            let bound = Duration::from_secs(limits::ANSWER_SECONDS_MAX.into());
            let frame = timeout(bound, self.body.frame()).await;
            match frame.map_err(|_| VisitError::BrokenOff)? {
                None if self.left.is_none_or(|left| left == 0) => return Ok(None),
                None | Some(Err(_)) => return Err(VisitError::BrokenOff),
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        self.left = self.left.map(|left| left.saturating_sub(data.len() as u64));
                        return Ok(Some(data));
                    }
                }
            }
        }
    }

    /// All that is left, up to a bound.
    ///
    /// # Errors
    /// [`VisitError::BrokenOff`], also for what is longer.
    #[boxed::future]
    pub async fn rest(mut self, most: usize) -> Result<Vec<u8>, VisitError> {
        let mut all = Vec::new();
        while let Some(data) = self.next().await? {
            if all.len() + data.len() > most {
                return Err(VisitError::BrokenOff);
            }
            all.extend_from_slice(&data);
        }
        Ok(all)
    }
}
