//! The local proxy: programs get content through the branch without knowing of it (MS-PCCRTP 3.1).
//!
//! Each request goes to its server, with the client's own headers: the server alone decides who may have what. Where
//! it answers with content information, the body is put together here; in all other cases its answer is passed on as
//! it is. Whatever fails before the first byte has left leads to the content itself.

mod information;
mod share;
mod unhashed;

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use headers::{ContentRange, HeaderMapExt as _};
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Bytes, Incoming};
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::http::uri::Authority;
use hyper::{Method, Request, Response, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use lru::LruCache;
use parking_lot::{Mutex, RwLock};
use peerdist::http;
use percent_encoding::percent_decode_str;
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use self::information::{Described, information_in};
use crate::causes::with_causes;
use crate::config::{Information, Mode};
use crate::content::is_short_range;
use crate::fetch::{Engine, FetchError, Transfer};
use crate::figures::{Counters, Of};
use crate::inline::{self, History, Predictor};
use crate::ledger::{Ledger, shown};
use crate::limits;
use crate::mapping::Mapping;
use crate::origin::{OriginError, Origins, Reach};
use crate::pac;
use crate::source::Source;
use crate::web::{Answer, Body, BodyError, Caller, Handler, dropped, passed, pieces, text, whole};
use crate::websocket::WebSocket;

/// A program names its transfer with this header, and asks for it below [`TRANSFERS`].
pub const TRANSFER: &str = "x-sanctum-transfer";

/// Where the proxy tells of named transfers: `http://` this and the name.
pub const TRANSFERS: &str = "transfers.sanctum.internal";

/// Reasons for not using the cache that HTTP and SMB have in common.
const DISABLED: &str =
    "the client mode is `disabled`; change it with `sanctum branch set --mode MODE`";
const NEAR: &str = "the server's latency is below the threshold (branch.latency_ms)";

/// Headers of one connection alone (RFC 9110, 7.6.1).
const HOP_BY_HOP: [HeaderName; 8] = [
    header::CONNECTION,
    header::PROXY_AUTHENTICATE,
    header::PROXY_AUTHORIZATION,
    header::TE,
    header::TRAILER,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
    HeaderName::from_static("keep-alive"),
];

/// What the client's settings say.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Settings {
    pub(crate) mode: Mode,
    pub(crate) latency: Duration,
    pub(crate) min_bytes: u64,
    pub(crate) information: Information,
}

/// A proxy at one address. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Proxy {
    pub(crate) engine: Engine,
    pub(crate) origins: Origins,
    pub(crate) reach: Reach,
    /// The server that this address stands for; without it requests say where they go.
    pub(crate) server: Option<Arc<Uri>>,
    pub(crate) settings: Arc<RwLock<Settings>>,
    pub(crate) ledger: Ledger,
    pub(crate) figures: Counters,
    /// Places for programs that speak with a server by themselves.
    pub(crate) tunnels: Arc<Semaphore>,
    /// What it adds to `Via`.
    pub(crate) name: HeaderValue,
    pub(crate) near: Near,
    pub(crate) predictor: Predictor,
}

/// Servers by host and port: when they were measured against which threshold, and whether they are nearer.
type Near = Arc<Mutex<LruCache<(String, u16), (Instant, Duration, bool)>>>;

/// A name for one proxy: several may stand behind each other.
pub(crate) fn name() -> HeaderValue {
    let name = format!("1.1 sanctum-branch-{:08x}", rand::random::<u32>());
    HeaderValue::from_str(&name).unwrap_or(HeaderValue::from_static("1.1 sanctum-branch"))
}

impl Handler for Proxy {
    async fn answer(&self, mut request: Request<Incoming>, caller: Caller) -> Answer {
        let Some(server) = &self.server else {
            if request.uri().scheme_str() == Some("smb") {
                let (parts, _) = request.into_parts();
                return Box::pin(share::answer(self, &parts, &caller)).await;
            }
            return self.forward(request).await;
        };
        let mapping = Mapping {
            base: server.to_string().trim_end_matches('/').to_owned(),
            here: String::new(),
        };
        if !mapping.request(request.headers_mut()) {
            return text(
                StatusCode::BAD_GATEWAY,
                "the Destination header points to another server\n",
            );
        }
        let mut answer = self.forward(request).await;
        mapping.response(answer.headers_mut());
        answer
    }
}

impl Proxy {
    async fn forward(&self, mut request: Request<Incoming>) -> Answer {
        if request.method() == Method::CONNECT {
            return match self.server {
                None => self.tunnel(request).await,
                Some(_) => dropped(StatusCode::METHOD_NOT_ALLOWED),
            };
        }
        if request.uri().host() == Some(TRANSFERS) {
            return self.tell(request.uri().path().trim_start_matches('/'));
        }
        if self.server.is_none()
            && request.uri().host().is_none()
            && request.uri().path() == pac::PATH
        {
            return pac::answer(request.headers(), self.origins.upstream().as_ref());
        }
        let socket = WebSocket::requested(&mut request);
        let uri = match self.target(request.uri()) {
            Ok(uri) => uri,
            Err(problem) => return text(StatusCode::BAD_REQUEST, problem),
        };
        let (mut parts, body) = request.into_parts();
        parts.uri = uri;
        without_hops(&mut parts.headers);
        parts.headers.remove(header::HOST);
        let via = joined(&parts.headers, header::VIA);
        if via.split(',').any(|proxy| self.name == proxy.trim()) {
            let loops = "request loop detected: two proxies forward to each other";
            return text(StatusCode::LOOP_DETECTED, loops);
        }
        parts.headers.append(header::VIA, self.name.clone());
        if let Some(socket) = socket {
            WebSocket::set_headers(&mut parts.headers);
            return match self.ask(&parts, whole("")).await {
                Ok(answer) if answer.status() == StatusCode::SWITCHING_PROTOCOLS => {
                    socket.connect(answer, &self.tunnels)
                }
                Ok(answer) => self.pass(&parts, answer, "WebSocket connections are not cached"),
                Err(problem) => problem,
            };
        }
        match self.unshared(&parts, &body).await {
            Some(reason) => self.plain(&parts, passed(body), reason).await,
            None if joined(&parts.headers, header::RANGE).contains(',') => self.ranges(parts).await,
            None => self.shared(&parts).await,
        }
    }
}

/// Whether a path leads out of where it begins.
pub(crate) fn leads_elsewhere(path: &str) -> bool {
    let path = percent_decode_str(path).decode_utf8_lossy();
    // Some servers leave out what follows a semicolon before they look where a path leads.
    let mut names = path.split(['/', '\\']);
    names.any(|name| name.split(';').next() == Some(".."))
}

/// Takes away what belongs to one connection.
pub(crate) fn without_hops(headers: &mut HeaderMap) {
    let named: Vec<HeaderName> = headers
        .get_all(header::CONNECTION)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .filter_map(|name| name.trim().parse().ok())
        .collect();
    for name in HOP_BY_HOP.iter().chain(&named) {
        headers.remove(name);
    }
    headers.remove("proxy-connection");
}

/// What a client hears when a server does not answer.
pub(crate) fn refusal(error: &OriginError) -> Answer {
    let status = match error {
        OriginError::Forbidden(_) => StatusCode::FORBIDDEN,
        OriginError::Failed(..) | OriginError::Upstream(..) => StatusCode::BAD_GATEWAY,
        OriginError::Late(..) => StatusCode::GATEWAY_TIMEOUT,
    };
    text(status, format!("{}\n", with_causes(error)))
}

fn joined(headers: &HeaderMap, name: HeaderName) -> String {
    let values = headers.get_all(name);
    let values = values.iter().filter_map(|value| value.to_str().ok());
    values.collect::<Vec<_>>().join(", ")
}

fn number(headers: &HeaderMap, name: HeaderName) -> Option<u64> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}

impl Proxy {
    /// Where a request goes.
    fn target(&self, asked: &Uri) -> Result<Uri, String> {
        match &self.server {
            Some(server) => {
                if leads_elsewhere(asked.path()) {
                    return Err("invalid path: it could resolve outside the server's base path\n".to_owned());
                }
                let path = asked.path_and_query().map_or("/", |path| path.as_str());
                let before = server.path().trim_end_matches('/');
                let mut parts = (**server).clone().into_parts();
                parts.path_and_query = format!("{before}{path}").parse().ok();
                Uri::from_parts(parts).map_err(|error| error.to_string())
            }
            None => match asked.scheme_str() {
                Some("http" | "https") => Ok(asked.clone()),
                _ => Err(
                    "This is an HTTP proxy. Set it as your program's proxy (http_proxy), or configure a reverse \
                     proxy address for one server (branch.proxy.origin).\n"
                        .to_owned(),
                ),
            },
        }
    }

    /// What became of a transfer that a program has named.
    fn tell(&self, name: &str) -> Answer {
        match self.ledger.named(name) {
            None => text(StatusCode::NOT_FOUND, "transfer not found"),
            Some(figures) => {
                let told = serde_json::to_string(&figures.read()).unwrap_or_default();
                let mut answer = Response::new(whole(told));
                let json = HeaderValue::from_static("application/json");
                answer.headers_mut().insert(header::CONTENT_TYPE, json);
                answer
            }
        }
    }

    /// Why a request has nothing to do with the branch, where it has not.
    async fn unshared(&self, parts: &Parts, body: &Incoming) -> Option<&'static str> {
        let settings = *self.settings.read();
        if settings.mode == Mode::Disabled {
            return Some(DISABLED);
        }
        if parts.method != Method::GET || !body.is_end_stream() {
            return Some("only GET requests without a body are cached");
        }
        if parts.headers.contains_key(http::HEADER) {
            return Some("the program is a BranchCache client itself");
        }
        if proves_once(&parts.headers) {
            // Missing data is asked for in its program's name, which cannot be done with a proof that was used.
            return Some(
                "the server's authentication is not Basic or Bearer, so credentials cannot be reused for block requests",
            );
        }
        let near = settings.latency > Duration::ZERO && self.is_near(&parts.uri, &settings).await;
        near.then_some(NEAR)
    }

    /// Whether a server answers faster than what is worth sharing.
    async fn is_near(&self, uri: &Uri, settings: &Settings) -> bool {
        let (Some(host), port) = (uri.host(), port_of(uri)) else {
            return false;
        };
        let server = (host.to_lowercase(), port);
        if let Some((at, latency, near)) = self.near.lock().get(&server)
            && at.elapsed() < limits::NEAR_TIME
            && *latency == settings.latency
        {
            return *near;
        }
        let began = Instant::now();
        let connected = async {
            let addresses = self.reach.resolve(host, port).await?;
            TcpStream::connect(addresses.as_slice()).await
        };
        let near = matches!(timeout(settings.latency, connected).await, Ok(Ok(_)))
            && began.elapsed() < settings.latency;
        let measured = (Instant::now(), settings.latency, near);
        self.near.lock().put(server, measured);
        near
    }

    async fn ask(&self, parts: &Parts, body: Body) -> Result<Response<Incoming>, Answer> {
        let request = |body| {
            let mut request = Request::new(body);
            *request.method_mut() = parts.method.clone();
            *request.uri_mut() = parts.uri.clone();
            request.headers_mut().clone_from(&parts.headers);
            request.headers_mut().remove(TRANSFER);
            request
        };
        // A connection that was kept may end just now; what only asks is asked a second time.
        let repeatable = parts.method == Method::GET && body.is_end_stream();
        let send = async |body| self.origins.send(request(body)).await;
        let answer = match send(body).await {
            Err(OriginError::Failed(_, error)) if repeatable && !error.is_connect() => {
                send(whole("")).await
            }
            answered => answered,
        };
        answer.map_err(|error| refusal(&error))
    }

    /// Passes a request and its answer on.
    async fn plain(&self, parts: &Parts, body: Body, reason: &str) -> Answer {
        match self.ask(parts, body).await {
            Ok(answer) => self.pass(parts, answer, reason),
            Err(problem) => problem,
        }
    }

    /// Passes on a request for several ranges. If a content server sends the whole file instead, the cache supplies it.
    async fn ranges(&self, mut parts: Parts) -> Answer {
        let answer = match self.ask(&parts, whole("")).await {
            Ok(answer) => answer,
            Err(problem) => return problem,
        };
        let varies = joined(answer.headers(), header::VARY).to_ascii_lowercase();
        if answer.status() != StatusCode::OK || !varies.contains(http::HEADER) {
            return self.pass(
                &parts,
                answer,
                "requests for multiple ranges are not cached",
            );
        }
        drop(answer);
        parts.headers.remove(header::RANGE);
        parts.headers.remove(header::IF_RANGE);
        Box::pin(self.shared(&parts)).await
    }

    fn pass(&self, parts: &Parts, answer: Response<Incoming>, reason: &str) -> Answer {
        let (mut head, body) = answer.into_parts();
        without_hops(&mut head.headers);
        if parts.method != Method::GET || !head.status.is_success() {
            return Response::from_parts(head, self.origins.passed(body));
        }
        let bytes = number(&head.headers, header::CONTENT_LENGTH).unwrap_or_default();
        let figures = self
            .ledger
            .note(&self.figures, &parts.uri, bytes, Err(reason));
        let figures = self.followed(parts, &figures);
        let counted = self.origins.passed(body).inspect_frame(move |frame| {
            let bytes = frame.data_ref().map_or(0, Bytes::len);
            figures.add(Of::NotShared, bytes as u64);
        });
        Response::from_parts(head, counted.boxed_unsync())
    }

    /// Counters of one transfer, which its program may want to follow.
    fn followed(&self, parts: &Parts, figures: &Counters) -> Counters {
        let name = parts
            .headers
            .get(TRANSFER)
            .and_then(|name| name.to_str().ok());
        match name.filter(|name| (16..=64).contains(&name.len())) {
            Some(name) => self.ledger.name(name, figures),
            None => figures.part(),
        }
    }

    /// Gets a content through the branch, where its server gives content information.
    async fn shared(&self, parts: &Parts) -> Answer {
        let settings = *self.settings.read();
        let headers = match settings.information {
            Information::Newest => http::CLIENT_HEADERS,
            Information::V1 => http::CLIENT_HEADERS_V1,
        };
        let mut asking = parts.clone();
        let mut encodings = joined(&parts.headers, header::ACCEPT_ENCODING);
        if encodings.is_empty() {
            "identity".clone_into(&mut encodings);
        }
        insert(
            &mut asking.headers,
            header::ACCEPT_ENCODING,
            &format!("{encodings}, {}", http::ENCODING),
        );
        for (name, value) in headers {
            insert(&mut asking.headers, HeaderName::from_static(name), value);
        }
        // Content below a raised minimum size is requested again without hashes, and would cross the link twice.
        if settings.min_bytes <= limits::CONTENT_BYTES_MIN {
            let threshold = self.predictor.header(&parts.uri);
            asking.headers.insert(inline::HEADER, threshold);
        }
        let mut answer = match self.ask(&asking, whole("")).await {
            Ok(answer) => answer,
            Err(problem) => return problem,
        };
        let later = answer
            .headers()
            .get(http::HEADER_EX)
            .and_then(|ex| ex.to_str().ok());
        if later.is_some_and(http::makes_hashes) && !has_short_range(answer.headers()) {
            // It is making them, and is asked once more: they are shorter than the content.
            let again = format!("{}, HashRequest=true", headers[1].1);
            insert(
                &mut asking.headers,
                HeaderName::from_static(http::HEADER_EX),
                &again,
            );
            if let Some(content) = unhashed::Content::of_large(&answer) {
                return self.pass_until_hashed(parts, asking, answer, content);
            }
            if let Ok(second) = self.ask(&asking, whole("")).await {
                answer = second;
            }
        }
        let Some(codings) = information_in(answer.headers()) else {
            let reason = why_not(&answer);
            return self.pass(parts, answer, reason);
        };
        let state = (parts.uri.clone(), Source::validator_of(answer.headers()));
        if let Some(reason) = self.ledger.failed(&state) {
            return self.plain(parts, whole(""), &reason).await;
        }
        match self.assembled(parts, answer, &codings).await {
            Ok(assembled) => assembled,
            Err(reason) => {
                tracing::info!(
                    uri = shown(&parts.uri),
                    reason,
                    "cannot use the content information; downloading without the cache"
                );
                self.plain(parts, whole(""), &reason).await
            }
        }
    }

    /// The answer with the content in place of its information.
    async fn assembled(
        &self,
        parts: &Parts,
        answer: Response<Incoming>,
        codings: &str,
    ) -> Result<Answer, String> {
        let described = self.described(answer).await?;
        let (mut head, information) = (described.head.clone(), &described.information);
        let length = information.range().end - information.range().start;
        let figures = self
            .ledger
            .note(&self.figures, &parts.uri, length, Ok(information));
        let figures = self.followed(parts, &figures);
        let body = self.verified(parts, described, &figures).await?;
        describe_content(&mut head.headers, codings, length);
        Ok(Response::from_parts(head, body))
    }

    /// The described bytes, once the first of them has arrived.
    async fn verified(
        &self,
        parts: &Parts,
        described: Described,
        figures: &Counters,
    ) -> Result<Body, String> {
        let Described {
            head,
            information,
            hashes,
            memory,
            content,
        } = described;
        figures.add(Of::Hashes, hashes);
        let source = Source {
            origins: self.origins.clone(),
            uri: parts.uri.clone(),
            headers: for_missing_data(&parts.headers),
            file: None,
        };
        let (ledger, state) = (
            self.ledger.clone(),
            (source.uri.clone(), Source::validator_of(&head.headers)),
        );
        let noted = move |error: FetchError| {
            if let FetchError::Source(why) = &error {
                ledger.fails(&state, &why.to_string());
            }
            error
        };
        let transfer = Transfer::new(self.engine.clone(), information, source, figures.clone());
        let feedback = self
            .predictor
            .feedback(&parts.uri, History::of(&head.headers));
        let (mut bytes, feedback) = match content {
            Some(content) => (transfer.inline(content, feedback).await.boxed(), None),
            None => (transfer.bytes().boxed(), Some(feedback)),
        };
        // As long as nothing has left, there is another way.
        let first = bytes.next().await.unwrap_or_else(|| Ok(Bytes::new()));
        let first = first.map_err(|error| with_causes(&noted(error)))?;
        if let Some(feedback) = feedback {
            feedback(figures.read().from_server == 0);
        }
        let all = stream::once(async { Ok(first) }).chain(bytes);
        let all = all.map(move |piece| {
            let _kept = &memory;
            piece.map_err(|error| {
                let error = noted(error);
                tracing::warn!(%error, "download aborted");
                BodyError::from(error)
            })
        });
        Ok(pieces(all))
    }

    /// Lets a program speak with a server by itself: what is encrypted between them is nobody else's.
    async fn tunnel(&self, request: Request<Incoming>) -> Answer {
        let at = request.uri().authority().cloned();
        let Some((host, 443)) = at
            .as_ref()
            .map(|at| (at.host(), at.port_u16().unwrap_or(443)))
        else {
            return text(
                StatusCode::FORBIDDEN,
                "the proxy allows CONNECT only to port 443\n",
            );
        };
        let Ok(place) = Arc::clone(&self.tunnels).try_acquire_owned() else {
            let full = "too many tunnels are open through the proxy; close some connections and try again\n";
            return text(StatusCode::SERVICE_UNAVAILABLE, full);
        };
        let mut server = match timeout(limits::CONNECT_TIME_MAX, self.origins.tunnel(host)).await {
            Ok(Ok(server)) => server,
            Ok(Err(error)) if error.kind() == std::io::ErrorKind::PermissionDenied => {
                return text(StatusCode::FORBIDDEN, format!("{error}\n"));
            }
            Ok(Err(error)) => {
                return text(
                    StatusCode::BAD_GATEWAY,
                    format!("{host}: {}\n", with_causes(&error)),
                );
            }
            Err(_) => {
                return text(
                    StatusCode::GATEWAY_TIMEOUT,
                    format!("connection to {host} timed out\n"),
                );
            }
        };
        // One whose other end has vanished, or reads nothing, ends, too.
        let _ = SockRef::from(&server).set_keepalive(true);
        let _ = SockRef::from(&server).set_tcp_user_timeout(Some(limits::STALL_TIME_MAX));
        boxed::spawn(async move {
            let _place = place;
            if let Ok(client) = hyper::upgrade::on(request).await {
                let _ = tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut server).await;
            }
        });
        Response::new(whole(""))
    }
}

fn insert(headers: &mut HeaderMap, name: HeaderName, value: &str) {
    if let Ok(value) = HeaderValue::from_str(value) {
        headers.insert(name, value);
    }
}

/// Turns the headers of content information into the headers of its content.
fn describe_content(headers: &mut HeaderMap, codings: &str, length: u64) {
    without_hops(headers);
    for name in [http::HEADER, http::HEADER_EX] {
        headers.remove(name);
    }
    for name in [header::CONTENT_ENCODING, inline::HEADER, inline::OFFSET] {
        headers.remove(name);
    }
    if !codings.is_empty() {
        insert(headers, header::CONTENT_ENCODING, codings);
    }
    headers.insert(header::CONTENT_LENGTH, length.into());
}

/// Whether a response is a short range of a large file.
fn has_short_range(headers: &HeaderMap) -> bool {
    let range = headers.typed_get::<ContentRange>();
    number(headers, header::CONTENT_LENGTH)
        .zip(range.and_then(|range| range.bytes_len()))
        .is_some_and(|(length, size)| is_short_range(length, size))
}

fn port_of(uri: &Uri) -> u16 {
    let usual = match uri.scheme_str() {
        Some("https") => 443,
        Some("smb") => limits::SMB_PORT,
        _ => 80,
    };
    uri.authority()
        .and_then(Authority::port_u16)
        .unwrap_or(usual)
}

/// Why a server gave the content itself, as far as can be seen.
fn why_not(answer: &Response<Incoming>) -> &'static str {
    let headers = answer.headers();
    if number(headers, header::CONTENT_LENGTH)
        .is_some_and(|bytes| bytes < limits::CONTENT_BYTES_MIN)
    {
        return "the content is smaller than 64 KiB, the minimum for which content servers publish hashes";
    }
    if headers.contains_key(http::HEADER)
        || joined(headers, header::VARY)
            .to_lowercase()
            .contains(http::HEADER)
    {
        return "the content server has not hashed this content yet, or does not publish hashes for it";
    }
    if Source::validator_of(headers).is_none() && !headers.contains_key(header::LAST_MODIFIED) {
        return "the server sends neither a strong ETag nor Last-Modified";
    }
    "the server is not a BranchCache content server"
}

/// Whether what proves a program to its server counts for one request alone. Passwords and tokens do not.
fn proves_once(headers: &HeaderMap) -> bool {
    let mut proofs = headers.get_all(header::AUTHORIZATION).iter();
    let again = |proof: &HeaderValue| {
        let scheme = proof.as_bytes().split(|byte| *byte == b' ').next();
        let scheme = scheme.unwrap_or_default();
        [&b"basic"[..], b"bearer"]
            .iter()
            .any(|known| scheme.eq_ignore_ascii_case(known))
    };
    !proofs.all(again)
}

/// What of a client's headers goes with requests for missing data: who he is, not what he wants.
fn for_missing_data(headers: &HeaderMap) -> HeaderMap {
    let mut headers = headers.clone();
    for name in [
        header::ACCEPT_ENCODING,
        header::RANGE,
        header::IF_RANGE,
        header::IF_MATCH,
        header::IF_NONE_MATCH,
        header::IF_MODIFIED_SINCE,
        header::IF_UNMODIFIED_SINCE,
        HeaderName::from_static(TRANSFER),
    ] {
        headers.remove(name);
    }
    headers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_stay_below_where_they_begin() {
        for away in [
            "/..",
            "/a/../b",
            "/%2e%2E/b",
            "/a%5c..%5Cb",
            "/..;/b",
            "/..%3Bx=y/b",
        ] {
            assert!(leads_elsewhere(away), "{away}");
        }
        for below in ["/", "/a..b/..c", "/a;..", "/.../b", "*"] {
            assert!(!leads_elsewhere(below), "{below}");
        }
    }
}
