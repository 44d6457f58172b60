//! What another server has, with hashes for who takes them.
//!
//! Every request goes to that server, each time, with the client's own headers: it alone decides who may have what. Where
//! the hashes of a content are known, it is asked whether they are still true, by the content's entity tag: a 304 says
//! both that the client may have the content and that it is this one. Otherwise it sends the content, and its head
//! tells which version that is. Where there are no hashes of it yet, the content is got a second time, beside, as fast as
//! the server gives it: what waits for the client would come at the speed of the slow link. That ends when the client
//! goes before it has all of its own: addresses cost nothing, and each could be another content.
//!
//! `NTLM`, which needs one connection for several requests, does not get through: see [`Origins`]. Kerberos does, and a
//! ticket counts once, so that no hashes are made in the name of who has sent it.

use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;

use headers::{CacheControl, ContentLength, ContentRange, ETag, HeaderMap, HeaderMapExt as _};
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Bytes, Incoming};
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::http::{request, response};
use hyper::{Method, Request, Response, StatusCode, Uri};
use lru::LruCache;
use parking_lot::Mutex;
use peerdist::ContentInformation;
use peerdist::content::Version;
use peerdist::http::{ENCODING, HEADER, HEADER_EX, Wish};
use percent_encoding::percent_decode_str;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::conditions::{Part, part};
use super::files::{is_short_range, patience, promise};
use super::hashes::Known;
use super::hashing::{HashError, Hasher, on_a_core};
use super::inline::{Delivery, Provenance};
use super::missing::{cut_out, proven};
use super::negotiation::{Told, joined, varies};
use super::resource::Resource;
use super::site::Policy;
use super::{Making, Shared};
use crate::ledger::shown;
use crate::limits;
use crate::mapping::Mapping;
use crate::origin::{OriginError, Origins};
use crate::proxy::{leads_elsewhere, refusal, without_hops};
use crate::source::Source;
use crate::web::{Answer, Body, Caller, dropped, passed, text, whole};
use crate::websocket::WebSocket;

/// Conditions that a client may have of its own.
const CONDITIONS: [HeaderName; 4] = [
    header::IF_MATCH,
    header::IF_NONE_MATCH,
    header::IF_MODIFIED_SINCE,
    header::IF_UNMODIFIED_SINCE,
];

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");

/// How other servers are asked.
#[derive(Clone, Debug)]
pub(crate) struct Ways {
    pub(crate) origins: Origins,
    /// What this host calls itself on the way of a request.
    pub(crate) name: HeaderValue,
    /// Limits the open WebSocket connections.
    pub(crate) sockets: Arc<Semaphore>,
}

/// A server before which this one stands.
#[derive(Debug)]
pub(crate) struct Remote {
    mapping: Mapping,
    /// The last version of what was asked for.
    recent: Mutex<LruCache<String, Arc<Resource>>>,
    /// For what is got to be hashed.
    places: Arc<Semaphore>,
}

impl Remote {
    /// A server by its address, and where its contents lie here.
    pub(crate) fn new(base: &Uri, here: String) -> Self {
        Self {
            mapping: Mapping {
                base: base.to_string().trim_end_matches('/').to_owned(),
                here,
            },
            recent: Mutex::new(LruCache::new(limits::RESOURCES_REMEMBERED)),
            places: Arc::new(Semaphore::new(limits::FETCHES_MAX)),
        }
    }
}

/// Answers a request for what lies on another server, at the part of the address that follows that of the content.
pub(crate) async fn answer(
    shared: &Shared,
    remote: &Arc<Remote>,
    policy: &Policy,
    mut request: Request<Incoming>,
    caller: &Caller,
    rest: &str,
) -> Answer {
    if request.method() == Method::CONNECT {
        return dropped(StatusCode::METHOD_NOT_ALLOWED);
    }
    let path = percent_decode_str(rest).decode_utf8_lossy();
    if leads_elsewhere(rest) {
        return text(
            StatusCode::BAD_REQUEST,
            "invalid path: it could resolve outside the published path",
        );
    }
    if !remote.mapping.request(request.headers_mut()) {
        // RFC 4918, 9.8.5.
        return text(
            StatusCode::BAD_GATEWAY,
            "the Destination header points outside this published path",
        );
    }
    let socket = WebSocket::requested(&mut request);
    let (mut parts, body) = request.into_parts();
    let query = parts
        .uri
        .query()
        .map_or_else(String::new, |query| format!("?{query}"));
    let slash = if rest.is_empty() { "/" } else { "" };
    let Ok(uri) = format!("{}{rest}{slash}{query}", remote.mapping.base).parse() else {
        return text(StatusCode::BAD_REQUEST, "invalid URL");
    };
    parts.uri = uri;
    let via = parts.headers.get_all(header::VIA);
    if via.iter().any(|passed| *passed == shared.ways.name) {
        let loops = "request loop detected: the origin server points back to this content server";
        return text(StatusCode::LOOP_DETECTED, loops);
    }
    let told = Told::of(&parts.headers);
    let hashed = policy.hashes(path.trim_start_matches('/').as_ref());
    forwarded(&mut parts.headers, caller, &shared.ways.name);
    if hashed {
        plain(&mut parts.headers);
    }
    if socket.is_some() {
        WebSocket::set_headers(&mut parts.headers);
    }
    let asked = Asked {
        shared,
        remote,
        parts,
        client: caller.address.ip(),
        told,
        hashed,
    };
    if let Some(socket) = socket {
        return asked.websocket(socket).await;
    }
    let alone = asked.parts.method == Method::GET && body.is_end_stream();
    let answer = match asked.told.wish {
        Wish::Information { version, .. } if hashed && alone => return asked.hashes(version).await,
        _ if alone => asked.get(&asked.parts).await,
        _ => asked.ask(&asked.parts, passed(body)).await,
    };
    match answer {
        Ok(answer) if hashed && alone && asked.told.wish == Wish::MissingData => {
            asked.missing(answer).await
        }
        Ok(answer) => asked.pass(answer),
        Err(error) => refusal(&error),
    }
}

/// Tells the server for whom this request is. Nothing counts of what the client itself says about that.
fn forwarded(headers: &mut HeaderMap, caller: &Caller, name: &HeaderValue) {
    // Before `Connection` can name it as one that goes no further.
    let host = headers.remove(header::HOST);
    without_hops(headers);
    headers.remove(header::EXPECT);
    let said: Vec<HeaderName> = headers.keys().filter(is_of_the_way).cloned().collect();
    for name in said {
        headers.remove(name);
    }
    let address = caller.address.ip().to_canonical().to_string();
    if let Ok(address) = HeaderValue::from_str(&address) {
        headers.insert(FORWARDED_FOR, address);
    }
    let scheme = if caller.secure { "https" } else { "http" };
    headers.insert(FORWARDED_PROTO, HeaderValue::from_static(scheme));
    if let Some(host) = host {
        headers.insert(FORWARDED_HOST, host);
    }
    headers.append(header::VIA, name.clone());
}

/// Whether a header tells where a request comes from. Many programs take `_` for `-`.
fn is_of_the_way(name: &&HeaderName) -> bool {
    let name = name.as_str().replace('_', "-");
    matches!(name.as_str(), "forwarded" | "x-real-ip") || name.starts_with("x-forwarded-")
}

/// Takes away what was said of hashes: those that a client gets are made here.
fn plain(headers: &mut HeaderMap) {
    headers.remove(HEADER);
    headers.remove(HEADER_EX);
    let codings = joined(headers, "accept-encoding");
    if codings.is_empty() {
        return;
    }
    let ours = |coding: &&str| {
        let name = coding.split(';').next().unwrap_or_default().trim();
        name.eq_ignore_ascii_case(ENCODING)
    };
    let others: Vec<&str> = codings
        .split(',')
        .map(str::trim)
        .filter(|one| !ours(one))
        .collect();
    let others = match others.is_empty() {
        true => "identity".to_owned(),
        false => others.join(", "),
    };
    if let Ok(others) = HeaderValue::from_str(&others) {
        headers.insert(header::ACCEPT_ENCODING, others);
    }
}

/// A request as it goes to the server.
struct Asked<'a> {
    shared: &'a Shared,
    remote: &'a Arc<Remote>,
    parts: request::Parts,
    client: IpAddr,
    told: Told,
    /// There are hashes of what lies there.
    hashed: bool,
}

/// Hashes of the version that the server is expected to have still.
struct Expected {
    resource: Arc<Resource>,
    tag: HeaderValue,
    known: Arc<Known>,
    range: Option<Range<u64>>,
}

/// Hashes, or the making of them.
enum Made {
    Known(Arc<Known>, Provenance),
    Later(Making),
}

impl Asked<'_> {
    async fn ask(
        &self,
        parts: &request::Parts,
        body: Body,
    ) -> Result<Response<Incoming>, OriginError> {
        let ways = &self.shared.ways;
        ask(ways, parts, body).await
    }

    /// Asks for something, which may be done twice: a connection that was kept may end just now.
    async fn get(&self, parts: &request::Parts) -> Result<Response<Incoming>, OriginError> {
        match self.ask(parts, whole("")).await {
            Err(OriginError::Failed(_, error)) if !error.is_connect() => {
                self.ask(parts, whole("")).await
            }
            answered => answered,
        }
    }

    async fn websocket(&self, socket: WebSocket) -> Answer {
        match self.get(&self.parts).await {
            Ok(mut answer) if answer.status() == StatusCode::SWITCHING_PROTOCOLS => {
                self.remote.mapping.response(answer.headers_mut());
                socket.connect(answer, &self.shared.ways.sockets)
            }
            Ok(answer) => self.pass(answer),
            Err(error) => refusal(&error),
        }
    }

    /// Passes an answer on.
    fn pass(&self, answer: Response<Incoming>) -> Answer {
        let (head, body) = answer.into_parts();
        self.send(head, self.shared.ways.origins.passed(body))
    }

    fn send(&self, mut head: response::Parts, body: Body) -> Answer {
        self.ours(&mut head);
        let missing = self.told.wish == Wish::MissingData;
        Answer::from_parts(head, self.counted(body, missing))
    }

    fn counted(&self, body: Body, missing: bool) -> Body {
        let tally = Arc::clone(&self.shared.tally);
        let counted = body.inspect_frame(move |frame| {
            tally.sent(frame.data_ref().map_or(0, Bytes::len), missing);
        });
        counted.boxed_unsync()
    }

    fn delivery<'a>(
        &'a self,
        known: &'a Known,
        range: Option<Range<u64>>,
        provenance: Provenance,
    ) -> Delivery<'a> {
        Delivery {
            deliveries: &self.shared.deliveries,
            client: self.client,
            request: &self.parts.headers,
            known,
            range: range.unwrap_or_else(|| known.information.range()),
            provenance,
        }
    }

    /// Makes the head of an answer one of this server.
    fn ours(&self, head: &mut response::Parts) {
        without_hops(&mut head.headers);
        self.remote.mapping.response(&mut head.headers);
        if self.hashed && self.parts.method == Method::GET {
            varies(&mut head.headers);
        }
    }

    /// What the server is asked for: one server may have several sites, and tells them apart by what it hears of the
    /// client's address for it. Neither addresses nor schemes have spaces in them.
    fn place(&self) -> String {
        let told = |name| self.parts.headers.get(name).map(HeaderValue::as_bytes);
        let [scheme, host] = [FORWARDED_PROTO, FORWARDED_HOST]
            .map(|name| told(name).unwrap_or_default().escape_ascii());
        format!("{} {scheme} {host}", self.parts.uri)
    }

    /// Passes on what the branch does not have: never anything else than the hashes of it say, where they are known.
    async fn missing(&self, answer: Response<Incoming>) -> Answer {
        let (mut head, body) = answer.into_parts();
        let resource = Resource::of(&self.parts.headers, &head);
        let (Some(resource), Some(mut range)) = (resource, range_of(&head)) else {
            return self.pass(Response::from_parts(head, body));
        };
        let mut body = self.shared.ways.origins.passed(body);
        if let Some(part) = self.left_out(&head, resource.length()) {
            body = cut_out(body, part.clone());
            range = part;
            head.status = StatusCode::PARTIAL_CONTENT;
            let length = ContentLength(range.end - range.start);
            head.headers.typed_insert(length);
            if let Ok(told) = ContentRange::bytes(range.clone(), resource.length()) {
                head.headers.typed_insert(told);
            }
        }
        // It is not said which of them the client has.
        for version in [Version::V2, Version::V1] {
            let key = resource.key(&self.place(), &self.shared.secrets(), version);
            if let Some(known) = self.shared.workshop.find(key).await {
                let of = (self.shared.workshop.clone(), key);
                body = proven(body, range.clone(), known, of);
            }
        }
        self.send(head, body)
    }

    /// The range that was asked for, where the server sends everything though it need not.
    fn left_out(&self, head: &response::Parts, length: u64) -> Option<Range<u64>> {
        let mut asked = self.parts.headers.clone();
        let condition = asked.remove(header::IF_RANGE);
        let same = condition.is_none() || condition == Source::validator_of(&head.headers);
        match part(&asked, None, length) {
            Part::Range(range) if same && head.status == StatusCode::OK => Some(range),
            _ => None,
        }
    }

    /// Answers with hashes, where there are some in time.
    async fn hashes(&self, version: Version) -> Answer {
        let expected = self.expected(version).await;
        let mut parts = self.parts.clone();
        if let Some(expected) = &expected {
            let tag = expected.tag.clone();
            parts.headers.insert(header::IF_NONE_MATCH, tag);
        }
        let mut answer = match self.get(&parts).await {
            Ok(answer) => answer,
            Err(error) => return refusal(&error),
        };
        if answer.status() == StatusCode::NOT_MODIFIED
            && let Some(expected) = expected
        {
            if let Some(answer) = self.confirmed(answer.into_parts().0, expected) {
                return answer;
            }
            answer = match self.get(&self.parts).await {
                Ok(answer) => answer,
                Err(error) => return refusal(&error),
            };
        }
        self.replaced(answer, version).await
    }

    /// Whether the client asks for a reload of the whole content. Its hashes are then computed again: a file can be replaced
    /// without a change of its entity tag.
    fn is_reload(&self) -> bool {
        let headers = &self.parts.headers;
        let control = headers.typed_get::<CacheControl>();
        // A client that returns for the hashes repeats its headers.
        let first = matches!(
            self.told.wish,
            Wish::Information {
                returned: false,
                ..
            }
        );
        first && !headers.contains_key(header::RANGE) && control.is_some_and(|it| it.no_cache())
    }

    /// The hashes that the server is asked about.
    async fn expected(&self, version: Version) -> Option<Expected> {
        let (headers, place) = (&self.parts.headers, self.place());
        if self.is_reload() || CONDITIONS.iter().any(|name| headers.contains_key(name)) {
            return None;
        }
        let resource = self.remote.recent.lock().get(&place).cloned();
        let resource = resource.filter(|resource| resource.suits(headers))?;
        let tag = resource.tag()?;
        let etag = resource.headers.typed_get::<ETag>();
        let range = match part(headers, etag.as_ref(), resource.length()) {
            _ if joined(headers, "range").contains(',') => return None,
            Part::Whole => None,
            Part::Range(range) if range.end - range.start >= limits::CONTENT_BYTES_MIN => {
                Some(range)
            }
            Part::Range(_) | Part::Several(_) | Part::Outside => return None,
        };
        let key = resource.key(&place, &self.shared.secrets(), version);
        let known = self.shared.workshop.find(key).await?;
        let delivery = self.delivery(&known, range.clone(), Provenance::Stored);
        if delivery.needs_content() {
            return None;
        }
        Some(Expected {
            resource,
            tag,
            known,
            range,
        })
    }

    /// The server says that the client may have the content, and that it is the one that is known here.
    fn confirmed(&self, said: response::Parts, expected: Expected) -> Option<Answer> {
        let other = said.headers.get(header::ETAG);
        if other.is_some_and(|other| *other != expected.tag) {
            return None;
        }
        let (mut head, ()) = Response::new(()).into_parts();
        head.headers.clone_from(&expected.resource.headers);
        for name in said.headers.keys() {
            head.headers.remove(name);
        }
        head.headers.extend(said.headers);
        self.ours(&mut head);
        if let Some(range) = &expected.range {
            head.status = StatusCode::PARTIAL_CONTENT;
            let told = ContentRange::bytes(range.clone(), expected.resource.length());
            head.headers.typed_insert(told.ok()?);
        }
        let tally = &self.shared.tally;
        let Expected { known, range, .. } = expected;
        let answer = self
            .told
            .in_place(head, &known, range.clone(), tally)
            .ok()?;
        let delivery = self.delivery(&known, range, Provenance::Stored);
        Some(delivery.complete(answer, |_| None))
    }

    /// Puts hashes in place of what the server has begun to send, or passes it on.
    async fn replaced(&self, answer: Response<Incoming>, version: Version) -> Answer {
        let (mut head, body) = answer.into_parts();
        let resource = Resource::of(&self.parts.headers, &head);
        let (Some(resource), Some(range)) = (resource, range_of(&head)) else {
            return self.pass(Response::from_parts(head, body));
        };
        let length = range.end - range.start;
        if self.is_reload() {
            for version in [Version::V1, Version::V2] {
                let key = resource.key(&self.place(), &self.shared.secrets(), version);
                self.shared.workshop.forget(key).await;
            }
        }
        let resource = Arc::new(resource);
        let recent = Arc::clone(&resource);
        self.remote.recent.lock().put(self.place(), recent);
        let waits = !is_short_range(length, resource.length());
        match self.ready(&resource, version, waits).await {
            Ok(Made::Known(known, provenance)) => {
                let delivery = self.delivery(&known, Some(range.clone()), provenance);
                let plain = head.clone();
                self.ours(&mut head);
                let tally = &self.shared.tally;
                match self.told.in_place(head, &known, Some(range), tally) {
                    // What the server still sends is dropped, unless it goes inline.
                    Ok(answer) => delivery.complete(answer, |all| {
                        let key = resource.key(&self.place(), &self.shared.secrets(), version);
                        let of = (self.shared.workshop.clone(), key);
                        let body = self.shared.ways.origins.passed(body);
                        Some(self.counted(proven(body, all, Arc::clone(&known), of), true))
                    }),
                    Err(_) => self.pass(Response::from_parts(plain, body)),
                }
            }
            Ok(Made::Later(making)) => {
                if waits {
                    promise(&self.told.wish, &mut head);
                }
                let mut left = length;
                let taken = self
                    .shared
                    .ways
                    .origins
                    .passed(body)
                    .inspect_frame(move |frame| {
                        left = left.saturating_sub(frame.data_ref().map_or(0, Bytes::len) as u64);
                        if left == 0 {
                            making.go_on();
                        }
                    });
                self.send(head, taken.boxed_unsync())
            }
            Err(error) => {
                tracing::info!(%error, uri = shown(&self.parts.uri), "cannot hash the response; sending it without content information");
                self.pass(Response::from_parts(head, body))
            }
        }
    }

    /// The hashes of a version, as far as they are there in time.
    async fn ready(
        &self,
        resource: &Arc<Resource>,
        version: Version,
        waits: bool,
    ) -> Result<Made, Arc<HashError>> {
        let (shared, secrets) = (self.shared, self.shared.secrets());
        let key = resource.key(&self.place(), &secrets, version);
        if let Some(known) = shared.workshop.find(key).await {
            return Ok(Made::Known(known, Provenance::Stored));
        }
        let fetch = Fetch {
            ways: shared.ways.clone(),
            parts: self.parts.clone(),
            resource: Arc::clone(resource),
            hasher: Hasher::new(version, secrets.of(version), 0),
            places: Arc::clone(&self.remote.places),
            cores: shared.workshop.cores(),
        };
        let making = shared.workshop.make(key, true, |_| fetch.run(version));
        let mut making = making.ok_or(HashError::GivenUp)?;
        if !waits {
            return Ok(Made::Later(making));
        }
        let time = patience(&self.told.wish, resource.length());
        match making.within(time).await {
            Some(outcome) => outcome.map(|known| Made::Known(known, Provenance::Computed)),
            None => Ok(Made::Later(making)),
        }
    }
}

/// The bytes of the content that an answer has.
fn range_of(head: &response::Parts) -> Option<Range<u64>> {
    match head.status {
        StatusCode::PARTIAL_CONTENT => {
            let told = head.headers.typed_get::<ContentRange>()?;
            let (first, last) = told.bytes_range()?;
            Some(first..last.checked_add(1)?)
        }
        _ => Some(0..head.headers.typed_get::<ContentLength>()?.0),
    }
}

async fn ask(
    ways: &Ways,
    parts: &request::Parts,
    body: Body,
) -> Result<Response<Incoming>, OriginError> {
    let mut request = Request::new(body);
    *request.method_mut() = parts.method.clone();
    *request.uri_mut() = parts.uri.clone();
    request.headers_mut().clone_from(&parts.headers);
    ways.origins.send(request).await
}

/// A content that is got to be hashed, by whoever may have it.
struct Fetch {
    ways: Ways,
    parts: request::Parts,
    resource: Arc<Resource>,
    hasher: Hasher,
    places: Arc<Semaphore>,
    cores: Arc<Semaphore>,
}

impl Fetch {
    async fn run(mut self, version: Version) -> Result<ContentInformation, HashError> {
        let place = Arc::clone(&self.places).acquire_owned().await;
        let _place = place.map_err(|_| HashError::GivenUp)?;
        for name in CONDITIONS.iter().chain([&header::RANGE, &header::IF_RANGE]) {
            self.parts.headers.remove(name);
        }
        let answer = ask(&self.ways, &self.parts, whole("")).await;
        let answer = answer.map_err(|error| HashError::Refused(error.to_string()))?;
        let (head, mut body) = answer.into_parts();
        if head.status != StatusCode::OK {
            return Err(HashError::Refused(head.status.to_string()));
        }
        let now = Resource::of(&self.parts.headers, &head);
        if !now.is_some_and(|now| now.is(&self.resource)) {
            return Err(HashError::Changed);
        }
        let (mut pending, mut length) = (Vec::new(), 0);
        loop {
            let frame = timeout(limits::STALL_TIME_MAX, body.frame()).await;
            let frame =
                frame.map_err(|_| HashError::Refused("the response timed out".to_owned()))?;
            let frame = frame.transpose();
            let frame = frame.map_err(|error| HashError::Refused(error.to_string()))?;
            let ended = frame.is_none();
            if let Some(Ok(data)) = frame.map(hyper::body::Frame::into_data) {
                length += data.len() as u64;
                pending.extend_from_slice(&data);
            }
            if ended || pending.len() >= limits::HASHED_AT_ONCE {
                let (mut hasher, data) = (self.hasher, std::mem::take(&mut pending));
                let feed = move || {
                    hasher.feed(&data);
                    Ok(hasher)
                };
                self.hasher = on_a_core(Arc::clone(&self.cores), feed).await?;
            }
            if ended {
                break;
            }
        }
        if length != self.resource.length() {
            return Err(HashError::Changed);
        }
        let segments = self.hasher.finish();
        Ok(ContentInformation::whole(
            version,
            version.algorithm(),
            segments,
        )?)
    }
}
