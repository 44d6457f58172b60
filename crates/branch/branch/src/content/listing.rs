//! What is in a directory: a page for people, and for programs the JSON that other web servers give, so that whoever reads
//! theirs reads ours.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use headers::{ETag, HeaderMapExt as _};
use hyper::body::Bytes;
use hyper::header::{self, HeaderValue};
use hyper::http::request;
use hyper::{Method, Response, StatusCode};
use parking_lot::{Mutex, MutexGuard};
use peerdist::Algorithm;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use serde::Serialize;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep_until, timeout};

use super::conditions::decided;
use super::files::{not_guessed, refused};
use super::negotiation::joined;
use super::state::last_modified;
use super::tally::Tally;
use super::tree::{Entry, Tree, is_hidden};
use crate::limits;
use crate::web::{Answer, text, whole};

/// What stands for itself in a part of an address.
const NAME: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// An entry for programs.
#[derive(Serialize)]
struct Told<'a> {
    name: &'a str,
    r#type: &'static str,
    mtime: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    size: Option<u64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    executable: bool,
}

/// A finished listing.
#[derive(Clone, Debug)]
struct Listing {
    body: Bytes,
    /// A digest of the body. Clients use it to check an unchanged directory cheaply.
    etag: Option<ETag>,
}

/// Listings of one published directory that are being made, or were made just now: once for all who ask. One counts for as
/// long as it took, so that those of many files are not made all the time, and others have what there is.
#[derive(Debug)]
pub(super) struct Listings {
    made: Mutex<Made>,
    places: Semaphore,
}

/// By path, and whether they are for programs.
type Made = HashMap<(PathBuf, bool), watch::Receiver<Option<Outcome>>>;

/// A listing, and until when it counts.
type Outcome = Result<(Listing, Instant), Arc<io::Error>>;

impl Default for Listings {
    fn default() -> Self {
        Self {
            made: Mutex::default(),
            places: Semaphore::new(limits::LISTINGS_AT_ONCE),
        }
    }
}

impl Listings {
    /// Those that count still.
    fn current(&self) -> MutexGuard<'_, Made> {
        let (mut made, now) = (self.made.lock(), Instant::now());
        made.retain(|_, listing| match &*listing.borrow() {
            Some(outcome) => outcome.as_ref().is_ok_and(|(_, until)| now < *until),
            None => listing.has_changed().is_ok(),
        });
        made
    }
}

/// What is listed, for whom.
#[derive(Clone, Debug)]
struct Wanted {
    path: PathBuf,
    /// The address that was asked for.
    asked: String,
    for_programs: bool,
}

impl Wanted {
    /// Makes it, also when nobody waits for it any more: the next one would begin anew.
    async fn make(self, tree: &Tree, tally: &Tally) -> Outcome {
        let _place = tree.listings().places.acquire().await;
        let began = Instant::now();
        let mut entries = tree.list(self.path).await?;
        entries.retain(|entry| !is_hidden(&entry.name));
        let made = boxed::spawn_blocking(move || {
            let body = match self.for_programs {
                true => json(&entries),
                false => page(&self.asked, &entries),
            };
            let etag = format!("\"{}\"", Algorithm::Sha256.hash(body.as_bytes()));
            (body, etag.parse().ok())
        });
        let (body, etag) = made.await.map_err(io::Error::other)?;
        let body = tally.hold(body.into_bytes()).ok_or_else(busy)?;
        Ok((Listing { body, etag }, Instant::now() + began.elapsed()))
    }

    async fn get(self, tree: &Tree, tally: &Arc<Tally>) -> Result<Listing, Arc<io::Error>> {
        let mut listing = self.begun(tree, tally)?;
        let made = timeout(limits::DISK_TIME_MAX, listing.wait_for(Option::is_some)).await;
        let made = made.ok().and_then(|made| made.ok()?.clone());
        made.unwrap_or_else(|| Err(busy().into()))
            .map(|(listing, _)| listing)
    }

    fn begun(
        self,
        tree: &Tree,
        tally: &Arc<Tally>,
    ) -> io::Result<watch::Receiver<Option<Outcome>>> {
        let mut made = tree.listings().current();
        let key = (self.path.clone(), self.for_programs);
        if let Some(listing) = made.get(&key) {
            return Ok(listing.clone());
        }
        if made.len() >= limits::LISTINGS_MAX {
            return Err(busy());
        }
        let (tell, listing) = watch::channel(None);
        made.insert(key, listing.clone());
        let (tree, tally) = (tree.clone(), Arc::clone(tally));
        boxed::spawn(async move {
            let outcome = self.make(&tree, &tally).await;
            let until = outcome.as_ref().ok().map(|(_, until)| *until);
            tell.send_replace(Some(outcome));
            if let Some(until) = until {
                sleep_until(until).await;
                drop(tree.listings().current());
            }
        });
        Ok(listing)
    }
}

fn busy() -> io::Error {
    io::Error::new(
        io::ErrorKind::TimedOut,
        "too many concurrent directory listings",
    )
}

/// Whether the client asks for a listing as JSON.
pub(super) fn wants_json(request: &request::Parts) -> bool {
    let accept = joined(&request.headers, "accept");
    accept.to_ascii_lowercase().contains("application/json")
}

/// Answers a request for a directory.
pub(super) async fn answer(
    tree: &Tree,
    path: PathBuf,
    request: &request::Parts,
    tally: &Arc<Tally>,
) -> Answer {
    let asked = request.uri.path();
    if !asked.ends_with('/') {
        return with_slash(asked, request.uri.query());
    }
    let for_programs = wants_json(request);
    let wanted = Wanted {
        path,
        asked: asked.to_owned(),
        for_programs,
    };
    let Listing { body, etag } = match wanted.get(tree, tally).await {
        Ok(listing) => listing,
        Err(error) => return refused(&error),
    };
    let kind = match for_programs {
        true => "application/json",
        false => "text/html; charset=utf-8",
    };
    let mut answer = Response::new(whole(""));
    if let Some(status) = decided(&request.headers, etag.as_ref(), None) {
        *answer.status_mut() = status;
    } else {
        let headers = answer.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
        headers.insert(header::CONTENT_LENGTH, body.len().into());
        if request.method != Method::HEAD {
            *answer.body_mut() = whole(body);
        }
    }
    let headers = answer.headers_mut();
    if let Some(etag) = etag {
        headers.typed_insert(etag);
    }
    headers.insert(header::VARY, HeaderValue::from_static("Accept"));
    let now = HeaderValue::from_static("no-cache");
    headers.insert(header::CACHE_CONTROL, now);
    not_guessed(headers);
    answer
}

/// The addresses on a directory's page begin behind its slash.
fn with_slash(asked: &str, query: Option<&str>) -> Answer {
    let query = query.map_or_else(String::new, |query| format!("?{query}"));
    let mut answer = text(
        StatusCode::MOVED_PERMANENTLY,
        "this is a directory; add a trailing slash to the URL",
    );
    // No address with an empty name leads here, so this cannot name another server.
    if let Ok(there) = HeaderValue::from_str(&format!("{asked}/{query}")) {
        answer.headers_mut().insert(header::LOCATION, there);
    }
    answer
}

fn modified(entry: &Entry) -> String {
    last_modified(entry.modified).map_or_else(String::new, httpdate::fmt_http_date)
}

fn json(entries: &[Entry]) -> String {
    // What is no text cannot be told, and is on the page alone.
    let entries = entries.iter().filter_map(|entry| {
        Some(Told {
            name: entry.name.to_str()?,
            r#type: match entry.is_directory {
                true => "directory",
                false => "file",
            },
            mtime: modified(entry),
            size: (!entry.is_directory).then_some(entry.size),
            executable: entry.is_executable,
        })
    });
    serde_json::to_string(&entries.collect::<Vec<_>>()).unwrap_or_default()
}

fn page(asked: &str, entries: &[Entry]) -> String {
    let here = escaped(&percent_decode_str(asked).decode_utf8_lossy());
    let mut page = format!(
        "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\
         <meta name=\"viewport\" content=\"width=device-width\"><title>{here}</title>\
         <style>:root{{color-scheme:light dark}}body{{font-family:sans-serif;margin:2em}}\
         td,th{{padding:.2em 2em .2em 0;text-align:left}}.size{{text-align:right}}</style></head>\n\
         <body><h1>{here}</h1><table>\
         <tr><th>Name</th><th class=\"size\">Bytes</th><th>Modified</th></tr>\n"
    );
    if asked != "/" {
        page.push_str("<tr><td><a href=\"../\">../</a></td><td></td><td></td></tr>\n");
    }
    for entry in entries {
        let slash = if entry.is_directory { "/" } else { "" };
        let size = match entry.is_directory {
            true => String::new(),
            false => entry.size.to_string(),
        };
        let _ = writeln!(
            page,
            "<tr><td><a href=\"{}{slash}\">{}{slash}</a></td><td class=\"size\">{size}</td><td>{}</td></tr>",
            percent_encode(entry.name.as_bytes(), NAME),
            escaped(&entry.name.to_string_lossy()),
            modified(entry),
        );
    }
    page.push_str("</table></body></html>\n");
    page
}

/// Text that means only itself in HTML.
fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\'' => out.push_str("&#39;"),
            c => out.push(c),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_directory_is_listed_once_for_all_who_ask() {
        let directory = tempfile::tempdir().unwrap();
        let (tree, tally) = (Tree::new(directory.path()), Arc::new(Tally::default()));
        let wanted = Wanted {
            path: PathBuf::new(),
            asked: "/".to_owned(),
            for_programs: true,
        };
        let begun = || wanted.clone().begun(&tree, &tally).unwrap();
        let mut first = begun();
        assert!(first.same_channel(&begun()));
        let outcome = first.wait_for(Option::is_some).await.unwrap().clone();
        let (listing, until) = outcome.unwrap().unwrap();
        assert_eq!(listing.body, "[]");
        // What has come since is told as soon as that is over.
        std::fs::write(directory.path().join("new"), b"").unwrap();
        sleep_until(until).await;
        let listing = wanted.clone().get(&tree, &tally).await.unwrap();
        assert!(listing.body.starts_with(b"[{\"name\":\"new\""));
    }
}
