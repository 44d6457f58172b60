//! Answers requests for `smb://` URLs as a web server would: files with ranges and entity tags, and JSON listings.
//!
//! A download is one open file, read in windows. A window that has hashes goes through the branch cache; any other
//! comes directly from the file server. A change of the file ends the response early and changes the entity tag.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use headers::{ContentRange, ETag, HeaderMapExt as _};
use http_body_util::BodyExt as _;
use hyper::body::Bytes;
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, Response, StatusCode, Uri};
use serde::Serialize;
use tokio::time::sleep;

use super::{DISABLED, NEAR, Proxy, insert};
use crate::config::Mode;
use crate::content::conditions::{self, Part};
use crate::fetch::{FetchError, Transfer};
use crate::figures::{Counters, Of};
use crate::limits;
use crate::origin::share::{File, Hashed, NoHashes, Share, ShareError, ShareUrl};
use crate::source::{Source, SourceError};
use crate::web::{Answer, BodyError, Caller, pieces, text, whole};

/// The last time that an HTTP date can express: the end of the year 9999.
const DATE_MAX: Duration = Duration::from_secs(253_402_300_799);

type Window = BoxStream<'static, Result<Bytes, ShareError>>;

/// Answers a request for an `smb://` URL.
pub(super) async fn answer(proxy: &Proxy, parts: &Parts, caller: &Caller) -> Answer {
    if !caller.address.ip().to_canonical().is_loopback() {
        return text(
            StatusCode::FORBIDDEN,
            "the proxy reads shares only for programs on its own host",
        );
    }
    if parts.method != Method::GET {
        return text(StatusCode::METHOD_NOT_ALLOWED, "shares are read-only");
    }
    let url = match ShareUrl::parse(&parts.uri.to_string()) {
        Ok(url) => url,
        Err(fault) => return text(StatusCode::BAD_REQUEST, format!("invalid SMB URL: {fault}")),
    };
    let answer = match attempt(proxy, parts, &url).await {
        // A pooled session may have ended unnoticed, and a file may change just after it was opened.
        Err(error) if error.needs_reopening() => attempt(proxy, parts, &url).await,
        answer => answer,
    };
    answer.unwrap_or_else(|error| text(error.status(), error.to_string()))
}

async fn attempt(proxy: &Proxy, parts: &Parts, url: &ShareUrl) -> Result<Answer, ShareError> {
    let authorization = parts
        .headers
        .get(header::AUTHORIZATION)
        .ok_or(ShareError::NoCredentials)?;
    let permit = proxy.origins.shares.admit(&url.host).await?;
    let share = proxy.origins.shares.share(url, authorization).await?;
    let answer = match parts.headers.get(header::ACCEPT) {
        Some(accept) if accept == "application/json" => listing(&share, &url.path).await?,
        _ => file(proxy, parts, share, &url.path).await?,
    };
    Ok(answer.map(|body| {
        let body = body.inspect_frame(move |_| {
            let _held = &permit;
        });
        body.boxed_unsync()
    }))
}

/// An entry of a listing, in the form that a mounted folder reads.
#[derive(Serialize)]
struct Listed {
    name: String,
    r#type: &'static str,
    size: u64,
    mtime: String,
}

async fn listing(share: &Share, path: &str) -> Result<Answer, ShareError> {
    let entries = share
        .session
        .list(path)
        .await?
        .into_iter()
        .map(|entry| Listed {
            name: entry.name,
            r#type: if entry.is_directory {
                "directory"
            } else {
                "file"
            },
            size: entry.size,
            mtime: httpdate::fmt_http_date(entry.modified.clamp(UNIX_EPOCH, UNIX_EPOCH + DATE_MAX)),
        });
    let json = serde_json::to_vec(&entries.collect::<Vec<_>>());
    Ok(Response::new(whole(json.unwrap_or_default())))
}

async fn file(
    proxy: &Proxy,
    parts: &Parts,
    share: Arc<Share>,
    path: &str,
) -> Result<Answer, ShareError> {
    let file = share.session.open(path).await?;
    if file.changed() + limits::SHARE_CLOCK_SKEW > proxy.ledger.now() {
        // Two writes within one tick of the server's clock get the same time stamp. Read only after that tick.
        sleep(limits::TICK).await;
    }
    let size = file.state.size;
    let failed = proxy.ledger.failed(&ledger_state(&parts.uri, &file));
    // Data that contradicts its hashes is another version, even if the time stamps are the same.
    let suffix = if failed.is_some() { "-direct" } else { "" };
    let mut answer = Response::new(whole(""));
    insert(
        answer.headers_mut(),
        header::ETAG,
        &format!("\"{}{suffix}\"", file.version()),
    );
    let etag: Option<ETag> = answer.headers().typed_get();
    let rest = match conditions::part(&parts.headers, etag.as_ref(), size) {
        Part::Outside => return Ok(text(StatusCode::RANGE_NOT_SATISFIABLE, "")),
        Part::Whole | Part::Several(_) => 0..size,
        Part::Range(range) => {
            *answer.status_mut() = StatusCode::PARTIAL_CONTENT;
            if let Ok(sent) = ContentRange::bytes(range.clone(), size) {
                answer.headers_mut().typed_insert(sent);
            }
            range
        }
    };
    answer
        .headers_mut()
        .insert(header::CONTENT_LENGTH, (rest.end - rest.start).into());
    let mut download = Download {
        proxy: proxy.clone(),
        parts: parts.clone(),
        share,
        file,
        rest,
        direct: failed.or(uncached(proxy, &parts.uri, size).await.map(str::to_owned)),
        unhashed_bytes: limits::SHARE_UNHASHED_BYTES_MIN,
        figures: None,
    };
    let mut window = download.window().await?;
    // Until the first byte is sent, an error can still be reported with its cause.
    let first = window.try_next().await?;
    let later = stream::try_unfold(download, |mut download| async move {
        match download.rest.is_empty() {
            true => Ok::<_, ShareError>(None),
            false => Ok(Some((download.window().await?, download))),
        }
    });
    let all = stream::iter(first.map(Ok))
        .chain(window)
        .chain(later.try_flatten());
    *answer.body_mut() = pieces(all.map_err(aborted));
    Ok(answer)
}

fn aborted(error: ShareError) -> BodyError {
    tracing::warn!(%error, "download aborted");
    error.into()
}

/// Why the settings keep a file out of the branch cache, if they do.
async fn uncached(proxy: &Proxy, uri: &Uri, size: u64) -> Option<&'static str> {
    let settings = *proxy.settings.read();
    if settings.mode == Mode::Disabled {
        Some(DISABLED)
    } else if size < limits::CONTENT_BYTES_MIN {
        Some("the file is smaller than 64 KiB, the minimum for which file servers publish hashes")
    } else if size < settings.min_bytes {
        Some("the file is smaller than the minimum size (branch.min_bytes)")
    } else {
        (!settings.latency.is_zero() && proxy.is_near(uri, &settings).await).then_some(NEAR)
    }
}

fn ledger_state(uri: &Uri, file: &File) -> (Uri, Option<HeaderValue>) {
    (uri.clone(), file.version().parse().ok())
}

/// The part of a response that is still to be read.
struct Download {
    proxy: Proxy,
    parts: Parts,
    share: Arc<Share>,
    file: Arc<File>,
    rest: Range<u64>,
    /// Why the server is not asked for hashes.
    direct: Option<String>,
    /// The size of the next window if its hashes are missing.
    unhashed_bytes: u64,
    /// Set when the first window enters the download in the ledger.
    figures: Option<Counters>,
}

impl Download {
    /// Starts the next window.
    async fn window(&mut self) -> Result<Window, ShareError> {
        if let Some(reason) = self.direct.take() {
            return Ok(self.directly(u64::MAX, &reason));
        }
        let versions = self.proxy.settings.read().information;
        let hashed = self
            .share
            .hashes
            .read(&self.file, &self.rest, versions, &self.proxy.engine.memory)
            .await;
        match hashed {
            Ok(hashed) => Ok(self.through_cache(hashed)),
            Err(NoHashes::Failed(error)) if error.needs_reopening() => Err(error),
            Err(reason @ (NoHashes::NotPresent | NoHashes::Failed(_))) => {
                let bytes = self.unhashed_bytes;
                self.unhashed_bytes = (bytes * 2).min(limits::SHARE_UNHASHED_BYTES);
                Ok(self.directly(bytes, &reason.to_string()))
            }
            Err(reason) => Ok(self.directly(u64::MAX, &reason.to_string())),
        }
    }

    /// Records a window in the ledger, and returns the counters of the download.
    fn note(&mut self, got: Result<&peerdist::ContentInformation, &str>) -> Counters {
        let (proxy, uri) = (&self.proxy, &self.parts.uri);
        if let Some(figures) = &self.figures {
            proxy.ledger.extend(uri, got);
            return figures.clone();
        }
        let figures = proxy
            .ledger
            .note(&proxy.figures, uri, self.file.state.size, got);
        self.figures
            .insert(proxy.followed(&self.parts, &figures))
            .clone()
    }

    fn directly(&mut self, most: u64, reason: &str) -> Window {
        let figures = self.note(Err(reason));
        let range = self.rest.start..self.rest.start.saturating_add(most).min(self.rest.end);
        self.rest.start = range.end;
        let count = move |data: &Bytes| figures.add(Of::NotShared, data.len() as u64);
        self.file.read_unchanged(range).inspect_ok(count).boxed()
    }

    fn through_cache(&mut self, hashed: Hashed) -> Window {
        let figures = self.note(Ok(&hashed.information));
        figures.add(Of::Hashes, hashed.bytes);
        self.rest.start = hashed.information.range().end;
        let source = Source {
            origins: self.proxy.origins.clone(),
            uri: self.parts.uri.clone(),
            headers: HeaderMap::new(),
            file: Some(Arc::clone(&self.file)),
        };
        let (ledger, state) = (
            self.proxy.ledger.clone(),
            ledger_state(&source.uri, &self.file),
        );
        let transfer = Transfer::new(
            self.proxy.engine.clone(),
            hashed.information,
            source,
            figures,
        );
        let failed = move |error| match error {
            FetchError::Source(cause) => match &*cause {
                SourceError::Share(error) if !matches!(error, ShareError::Changed) => error.clone(),
                // The server may find the mismatch first, and then hash the file again under the same time stamps.
                _ => {
                    ledger.fails(&state, "the file's data does not match its hashes");
                    ShareError::Changed
                }
            },
            FetchError::Block => ShareError::Lost(FetchError::Block.to_string()),
        };
        transfer.bytes().map_err(failed).boxed()
    }
}
