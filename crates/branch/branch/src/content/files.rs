//! A directory as a web server serves it, with hashes for who takes them.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use headers::{
    AcceptRanges, ContentLength, ContentRange, ETag, HeaderMap, HeaderMapExt as _, LastModified,
};
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::http::{request, response};
use hyper::{Method, Response, StatusCode};
use peerdist::content::Version;
use peerdist::http::Wish;
use peerdist::limits::SEGMENT_BYTES;
use rustix::io::Errno;
use tokio::time::timeout;

use super::conditions::{Part, decided, part};
use super::hashes::{Key, Known, Secrets};
use super::hashing::{HashError, Job};
use super::inline::{Delivery, Provenance};
use super::negotiation::{Told, come_back, joined, varies};
use super::sending::Sending;
use super::site::Policy;
use super::state::{Rest, State, at_rest};
use super::tree::{Found, Tree};
use super::{Shared, listing, multipart, upload};
use crate::limits;
use crate::web::{Answer, Caller, text, whole};

/// Answers a request for what lies below a directory, at the part of the address that follows its own.
pub(crate) async fn answer(
    shared: &Shared,
    tree: &Tree,
    policy: &Policy,
    request: &request::Parts,
    caller: &Caller,
    rest: &str,
) -> Answer {
    if !matches!(request.method, Method::GET | Method::HEAD) {
        let mut answer = text(
            StatusCode::METHOD_NOT_ALLOWED,
            "method not allowed: this content is read-only",
        );
        let allowed = HeaderValue::from_static("GET, HEAD");
        answer.headers_mut().insert(header::ALLOW, allowed);
        return answer;
    }
    let Some(path) = below(rest) else {
        return nothing();
    };
    let path = match policy.spelling(tree, path).await {
        Ok(path) => path,
        Err(error) => return refused(&error),
    };
    let index = index_page(tree, policy, &path, request).await;
    let is_index = index.is_some();
    let path = index.unwrap_or(path);
    let hashed = policy.hashes(path.as_os_str());
    for _ in 0..limits::LOOKS {
        let found = match tree.open(path.clone()).await {
            Ok(found) => found,
            Err(error) => return refused(&error),
        };
        let file = match found {
            Found::Directory => {
                return listing::answer(tree, path, request, &shared.tally).await;
            }
            // As a directory's would be, this address is another one.
            Found::File(_) if rest.ends_with('/') && !is_index => return nothing(),
            Found::File(file) => file,
        };
        let given = Given {
            shared,
            tree,
            request,
            client: caller.address.ip(),
            hashed,
            kind: mime_guess::from_path(&path).first_or_octet_stream(),
        };
        match given.answer(file).await {
            Ok(Some(mut answer)) => {
                if is_index {
                    let accept = HeaderValue::from_static("Accept");
                    answer.headers_mut().append(header::VARY, accept);
                }
                return answer;
            }
            // It changed while it was looked at: the next look sees what is there now.
            Ok(None) => {}
            Err(error) => return refused(&error),
        }
    }
    being_modified()
}

fn being_modified() -> Answer {
    text(
        StatusCode::SERVICE_UNAVAILABLE,
        "the file is being modified; try again later",
    )
}

/// Returns the path of the `index.html` that answers for a directory. A client that accepts only JSON gets the listing.
async fn index_page(
    tree: &Tree,
    policy: &Policy,
    directory: &Path,
    request: &request::Parts,
) -> Option<PathBuf> {
    let accepts_any = joined(&request.headers, "accept").contains("*/*");
    if !request.uri.path().ends_with('/') || listing::wants_json(request) && !accepts_any {
        return None;
    }
    let page = policy.spelling(tree, directory.join("index.html")).await;
    let page = page.ok()?;
    matches!(tree.open(page.clone()).await, Ok(Found::File(_))).then_some(page)
}

/// The path below the directory that an address names; none that could lead elsewhere.
pub(super) fn below(rest: &str) -> Option<PathBuf> {
    let mut path = PathBuf::new();
    let rest = rest.strip_prefix('/').unwrap_or(rest);
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    for name in rest.split('/').filter(|_| !rest.is_empty()) {
        let name: Vec<u8> = percent_encoding::percent_decode_str(name).collect();
        if matches!(name.as_slice(), b"" | b"." | b"..") || name.iter().any(|b| b"/\0".contains(b))
        {
            return None;
        }
        path.push(OsStr::from_bytes(&name));
    }
    Some(path)
}

/// What somebody is told of a disk's error.
pub(super) fn refused(error: &io::Error) -> Answer {
    match Errno::from_io_error(error) {
        Some(Errno::NOENT | Errno::NOTDIR | Errno::NAMETOOLONG) => {}
        // Links that lead out of the directory, or nowhere.
        Some(Errno::XDEV | Errno::LOOP) => {}
        None if error.kind() == io::ErrorKind::NotFound => {}
        Some(Errno::AGAIN) => return being_modified(),
        Some(Errno::ACCESS | Errno::PERM) => {
            let own = "permission denied: the file must be readable by the service and by users other than its owner, and no ACL may restrict it";
            return text(StatusCode::FORBIDDEN, own);
        }
        _ => {
            tracing::warn!(%error, "cannot read a published file");
            let status = match error.kind() {
                io::ErrorKind::TimedOut => StatusCode::SERVICE_UNAVAILABLE,
                _ => StatusCode::INTERNAL_SERVER_ERROR,
            };
            return text(status, "the server cannot read this file; try again later");
        }
    }
    nothing()
}

fn nothing() -> Answer {
    text(
        StatusCode::NOT_FOUND,
        "not found: nothing is published at this URL",
    )
}

/// A request for a file.
struct Given<'a> {
    shared: &'a Shared,
    tree: &'a Tree,
    request: &'a request::Parts,
    client: IpAddr,
    /// There are hashes of it.
    hashed: bool,
    kind: mime_guess::Mime,
}

/// A file as it was found.
struct Seen {
    file: Arc<File>,
    state: State,
    rest: Rest,
    etag: Option<ETag>,
    modified: Option<SystemTime>,
}

/// What becomes of an answer when its client takes hashes.
enum Turn {
    /// It has them.
    Hashes(Answer),
    /// It goes on as it was.
    Content(response::Parts),
    /// The file is another one by now.
    Changed,
}

impl Given<'_> {
    /// The answer; none where the file has changed meanwhile.
    async fn answer(&self, file: Arc<File>) -> io::Result<Option<Answer>> {
        let (state, rest) = at_rest(self.tree, &file, &self.shared.clock).await?;
        let (opened, now) = (Arc::clone(&file), (self.shared.clock)());
        self.tree
            .run(move |_| upload::require_complete(&opened, now))
            .await?;
        let etag = match rest {
            Rest::None => None,
            Rest::Old | Rest::Young => state.etag(),
        };
        let seen = Seen {
            modified: state.modified(),
            file,
            state,
            rest,
            etag,
        };
        let mut head = self.head(&seen);
        let decided = decided(&self.request.headers, seen.etag.as_ref(), seen.modified);
        let range = match decided {
            Some(status) => Err(status),
            None => match self.part(&mut head, &seen) {
                Part::Whole => Ok(0..seen.state.size),
                Part::Range(range) => Ok(range),
                Part::Outside => Err(StatusCode::RANGE_NOT_SATISFIABLE),
                Part::Several(ranges) => {
                    let sending = self.sending(&seen, &self.shared.secrets(), false);
                    return Ok(Some(multipart::answer(
                        head,
                        self.kind.as_ref(),
                        sending,
                        ranges,
                    )));
                }
            },
        };
        let range = match range {
            Ok(range) => range,
            Err(status) => {
                head.status = status;
                head.headers.remove(header::CONTENT_TYPE);
                return Ok(Some(Answer::from_parts(head, whole(""))));
            }
        };
        let length = ContentLength(range.end - range.start);
        head.headers.typed_insert(length);
        if self.request.method == Method::HEAD {
            return Ok(Some(Answer::from_parts(head, whole(""))));
        }
        let told = Told::of(&self.request.headers);
        let secrets = self.shared.secrets();
        let head = match self.hashes(head, &seen, &range, &told, &secrets).await {
            Turn::Hashes(answer) => return Ok(Some(answer)),
            Turn::Changed => return Ok(None),
            Turn::Content(head) => head,
        };
        let missing = told.wish == Wish::MissingData;
        let body = Arc::new(self.sending(&seen, &secrets, missing)).body(range);
        Ok(Some(Answer::from_parts(head, body)))
    }

    /// The head of the whole file.
    fn head(&self, seen: &Seen) -> response::Parts {
        let (mut head, ()) = Response::new(()).into_parts();
        let headers = &mut head.headers;
        if let Ok(kind) = HeaderValue::from_str(self.kind.as_ref()) {
            headers.insert(header::CONTENT_TYPE, kind);
        }
        headers.typed_insert(AcceptRanges::bytes());
        not_guessed(headers);
        if let Some(etag) = &seen.etag {
            headers.typed_insert(etag.clone());
        }
        // A date names a version once no other can come within its second.
        if let Some(modified) = seen.modified.filter(|_| seen.rest == Rest::Old) {
            headers.typed_insert(LastModified::from(modified));
        }
        if self.hashed {
            varies(headers);
        }
        head
    }

    /// The bytes that are asked for. Sets the `Content-Range` of `head`.
    fn part(&self, head: &mut response::Parts, seen: &Seen) -> Part {
        let size = seen.state.size;
        let part = match self.request.method == Method::GET {
            true => part(&self.request.headers, seen.etag.as_ref(), size),
            false => Part::Whole,
        };
        match &part {
            Part::Whole | Part::Several(_) => {}
            Part::Range(range) => {
                head.status = StatusCode::PARTIAL_CONTENT;
                if let Ok(told) = ContentRange::bytes(range.clone(), size) {
                    head.headers.typed_insert(told);
                }
            }
            Part::Outside => {
                head.headers
                    .typed_insert(ContentRange::unsatisfied_bytes(size));
            }
        }
        part
    }

    /// Puts hashes in place of the content, where the client takes them and they are there in time.
    async fn hashes(
        &self,
        mut head: response::Parts,
        seen: &Seen,
        range: &Range<u64>,
        told: &Told,
        secrets: &Secrets,
    ) -> Turn {
        let Wish::Information { version, .. } = told.wish else {
            return Turn::Content(head);
        };
        // Content information describes one range, so a request for several gets none.
        let several = joined(&self.request.headers, "range").contains(',');
        let hashable = self.hashed && seen.etag.is_some() && hashable(seen.state.size);
        if several || !hashable {
            return Turn::Content(head);
        }
        let hashing = Hashing {
            tree: self.tree,
            file: &seen.file,
            state: seen.state,
            old: seen.rest == Rest::Old,
            secrets,
        };
        let time = patience(&told.wish, seen.state.size);
        match hashing.ready(self.shared, version, range, time).await {
            Ready::Known(known, provenance) => {
                let delivery = Delivery {
                    deliveries: &self.shared.deliveries,
                    client: self.client,
                    request: &self.request.headers,
                    known: &known,
                    range: range.clone(),
                    provenance,
                };
                let content = |blocks| {
                    let mut sending = self.sending(seen, secrets, true);
                    sending.proof = Some(Arc::clone(&known)).into();
                    Some(Arc::new(sending).body(blocks))
                };
                let part = Some(range.clone());
                match told.in_place(head, &known, part, &self.shared.tally) {
                    Ok(answer) => Turn::Hashes(delivery.complete(answer, content)),
                    Err(head) => Turn::Content(head),
                }
            }
            Ready::Changed => Turn::Changed,
            Ready::Never | Ready::Skipped => Turn::Content(head),
            Ready::Later => {
                promise(&told.wish, &mut head);
                Turn::Content(head)
            }
        }
    }

    fn sending(&self, seen: &Seen, secrets: &Secrets, missing: bool) -> Sending {
        let old = seen.rest == Rest::Old;
        let key = |version| Key::of_file(&seen.state, old, secrets, version);
        Sending {
            tree: self.tree.clone(),
            keys: [Version::V2, Version::V1].map(key),
            file: Arc::clone(&seen.file),
            state: seen.state,
            hashes: self.shared.workshop.hashes(),
            missing,
            tally: Arc::clone(&self.shared.tally),
            moved: false.into(),
            proof: OnceLock::new(),
        }
    }
}

/// Nobody takes a file for something else than it is named.
pub(super) fn not_guessed(headers: &mut HeaderMap) {
    let name = HeaderName::from_static("x-content-type-options");
    headers.insert(name, HeaderValue::from_static("nosniff"));
}

/// Whether a content of so many bytes has hashes.
pub(crate) fn hashable(bytes: u64) -> bool {
    (limits::CONTENT_BYTES_MIN..=limits::HASHED_BYTES_MAX).contains(&bytes)
}

/// Whether `length` bytes are too small a part of a file of `size` bytes to wait until all of it is hashed.
pub(crate) fn is_short_range(length: u64, size: u64) -> bool {
    size > limits::LARGE_FILE_BYTES
        && length <= limits::READ_BYTES_MAX.min(size / limits::SHORT_RANGE_FACTOR)
}

/// How long a client waits for the hashes of a file of `size` bytes.
pub(crate) fn patience(wish: &Wish, size: u64) -> Duration {
    match wish {
        Wish::Information { returned: true, .. } => limits::RETURNED_TIME_MAX,
        _ if size > limits::LARGE_FILE_BYTES => Duration::ZERO,
        _ => limits::FIRST_TIME_MAX,
    }
}

/// Tells a client that can return to come back for the hashes. Once.
pub(crate) fn promise(wish: &Wish, head: &mut response::Parts) {
    if let Wish::Information {
        can_return: true,
        returned: false,
        ..
    } = wish
    {
        come_back(&mut head.headers);
    }
}

/// Whether there are hashes of a content.
enum Ready {
    Known(Arc<Known>, Provenance),
    /// They are being computed, and the range is too short to wait or return for them.
    Skipped,
    /// They are being made.
    Later,
    /// The content is another one by now.
    Changed,
    /// They cannot be made.
    Never,
}

/// A file whose hashes are wanted.
pub(crate) struct Hashing<'a> {
    pub(crate) tree: &'a Tree,
    pub(crate) file: &'a Arc<File>,
    pub(crate) state: State,
    pub(crate) old: bool,
    pub(crate) secrets: &'a Secrets,
}

impl Hashing<'_> {
    pub(crate) fn key(&self, version: Version) -> Key {
        Key::of_file(&self.state, self.old, self.secrets, version)
    }

    /// Begins to make them, unless somebody does. They are made to the end, whoever waits: a file has them once.
    pub(crate) fn begin(&self, shared: &Shared, version: Version) -> Option<super::Making> {
        let (cores, places) = (shared.workshop.cores(), self.tree.hashed());
        let job = |done| self.job(version, done).run(cores, places);
        let making = shared.workshop.make(self.key(version), self.old, job);
        making.inspect(super::Making::go_on)
    }

    fn job(&self, version: Version, done: Arc<AtomicU64>) -> Job {
        Job {
            file: Arc::clone(self.file),
            state: self.state,
            version,
            secret: *self.secrets.of(version),
            done,
        }
    }

    /// Hashes the file up to the end of `range` for one response, if that is quick and in proportion to the range.
    async fn prefix(&self, shared: &Shared, version: Version, range: &Range<u64>) -> Ready {
        let Range { start, end } = *range;
        if end > u64::from(SEGMENT_BYTES) || end - start < end / limits::SHORT_RANGE_FACTOR {
            return Ready::Skipped;
        }
        let job = self.job(version, Arc::default());
        let hashed = job.prefix(end, shared.workshop.cores(), self.tree.hashed());
        match timeout(limits::PREFIX_TIME_MAX, hashed).await {
            Ok(Ok(prefix)) => Ready::Known(Arc::new(Known::new(prefix)), Provenance::Prefix),
            Ok(Err(HashError::Changed)) => Ready::Changed,
            Ok(Err(_)) | Err(_) => Ready::Skipped,
        }
    }

    /// Finds them, or makes them and waits for a while.
    async fn ready(
        &self,
        shared: &Shared,
        version: Version,
        range: &Range<u64>,
        time: Duration,
    ) -> Ready {
        if let Some(known) = shared.workshop.find(self.key(version)).await {
            return Ready::Known(known, Provenance::Stored);
        }
        // A file that was hashed just after its last change is hashed again once it is old.
        let young = Key::of_file(&self.state, false, self.secrets, version);
        let provenance = match shared.workshop.hashes().at_hand(&young) {
            Some(_) => Provenance::Stored,
            None => Provenance::Computed,
        };
        let Some(mut making) = self.begin(shared, version) else {
            return Ready::Never;
        };
        if is_short_range(range.end - range.start, self.state.size) {
            return self.prefix(shared, version, range).await;
        }
        match making.within(time).await {
            None => Ready::Later,
            Some(Ok(known)) => Ready::Known(known, provenance),
            Some(Err(error)) => match *error {
                HashError::Changed => Ready::Changed,
                _ => {
                    tracing::warn!(%error, "cannot hash a published file");
                    Ready::Never
                }
            },
        }
    }
}
