//! Receives and checks the content information in a server's response.

use std::sync::Arc;

use http_body_util::BodyExt as _;
use hyper::body::{Bytes, Incoming};
use hyper::header::{self, HeaderMap};
use hyper::http::response;
use hyper::{Response, StatusCode};
use peerdist::{ContentInformation, http};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::{Proxy, joined, number};
use crate::source::Pieces;
use crate::web::{BodyError, passed};
use crate::{inline, limits};

impl Proxy {
    /// Downloads and checks the content information of a response.
    pub(super) async fn described(&self, answer: Response<Incoming>) -> Result<Described, String> {
        let (head, body) = answer.into_parts();
        let taken = match number(&head.headers, inline::OFFSET) {
            Some(offset) => inline_information_of(body, offset).await,
            None => information_of(body, &self.engine.memory).await,
        };
        let (bytes, memory, content) =
            taken.map_err(|error| format!("cannot download the content information: {error}"))?;
        let read =
            boxed::spawn_blocking(move || (ContentInformation::parse(&bytes), bytes.len() as u64));
        let (information, hashes) = read.await.map_err(|error| error.to_string())?;
        let information = information.map_err(|error| error.to_string())?;
        if length_of(&head, &information)? < self.settings.read().min_bytes {
            return Err(
                "the content is smaller than the minimum size (branch.min_bytes)".to_owned(),
            );
        }
        Ok(Described {
            head,
            information,
            hashes,
            memory,
            content,
        })
    }
}

/// The codings of a content whose information this is; `None` if the response has no content information.
pub(super) fn information_in(headers: &HeaderMap) -> Option<String> {
    let codings = joined(headers, header::CONTENT_ENCODING);
    let mut codings: Vec<&str> = codings.split(',').map(str::trim).collect();
    let last = codings.pop()?;
    last.eq_ignore_ascii_case(http::ENCODING)
        .then(|| codings.join(", "))
}

/// How many bytes content information stands for, if it matches the response that it came with.
fn length_of(head: &response::Parts, information: &ContentInformation) -> Result<u64, String> {
    let range = information.range();
    let length = range.end - range.start;
    let told = head.headers.get(http::HEADER);
    let told = told.and_then(|told| http::content_length(told.to_str().ok()?));
    if told.is_some_and(|told| told != length) {
        return Err(
            "the server's content length does not match its content information".to_owned(),
        );
    }
    let said = joined(&head.headers, header::CONTENT_RANGE);
    let expected = match head.status {
        StatusCode::PARTIAL_CONTENT => {
            said.starts_with(&format!("bytes {}-{}/", range.start, range.end - 1))
        }
        _ => range.start == 0,
    };
    match expected {
        true => Ok(length),
        false => Err("the content information does not cover the requested range".to_owned()),
    }
}

/// A response whose content information has arrived.
pub(super) struct Described {
    pub(super) head: response::Parts,
    pub(super) information: ContentInformation,
    /// Bytes of the content information.
    pub(super) hashes: u64,
    pub(super) memory: Vec<OwnedSemaphorePermit>,
    pub(super) content: Option<Pieces>,
}

/// Content information, the memory that is reserved for it, and the inline content that follows it.
type Received = (Bytes, Vec<OwnedSemaphorePermit>, Option<Pieces>);

/// Reads the `length` bytes of content information that precede inline content.
async fn inline_information_of(body: Incoming, length: u64) -> Result<Received, BodyError> {
    let length = usize::try_from(length)?;
    if length > limits::INFORMATION_UNIT {
        return Err("it exceeds the maximum size".into());
    }
    let mut body = Pieces {
        body: passed(body),
        rest: Bytes::new(),
        at: 0,
        all: false,
    };
    Ok((body.take(length).await?, Vec::new(), Some(body)))
}

/// Takes content information within the memory limit for it, which is kept with it: any server may send some.
async fn information_of(
    mut body: Incoming,
    memory: &Arc<Semaphore>,
) -> Result<Received, BodyError> {
    let (mut all, mut kept) = (Vec::new(), Vec::new());
    while let Some(frame) = timeout(limits::STALL_TIME_MAX, body.frame()).await? {
        let Ok(data) = frame?.into_data() else {
            continue;
        };
        if all.len() + data.len() > limits::INFORMATION_BYTES_MAX {
            return Err("it exceeds the maximum size".into());
        }
        all.extend_from_slice(&data);
        while all.len() > (kept.len() + 1) * limits::INFORMATION_UNIT {
            let more = Arc::clone(memory).try_acquire_owned();
            kept.push(more.map_err(|_| "the memory limit for content information is reached")?);
        }
    }
    Ok((all.into(), kept, None))
}
