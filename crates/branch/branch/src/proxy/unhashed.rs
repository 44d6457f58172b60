//! A download of a large file that the content server is still hashing.
//!
//! The content is passed through at once, while a second request waits for the hashes. The rest of the download then
//! goes through the cache. If that fails before its first byte, the first response continues.

use std::ops::Range;

use futures_util::{FutureExt as _, StreamExt as _, stream};
use headers::{AcceptRanges, ContentRange, HeaderMapExt as _};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::header::{self, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Response, StatusCode};
use tokio::time::Instant;

use super::{Described, Proxy, information_in, joined, number, why_not, without_hops};
use crate::figures::{Counters, Of};
use crate::limits;
use crate::source::Source;
use crate::web::{Answer, Body, pieces, whole};

/// What a response holds. Two responses with equal values have the same bytes.
#[derive(Eq, PartialEq)]
pub(super) struct Content {
    range: Range<u64>,
    validator: HeaderValue,
    codings: String,
}

impl Content {
    /// `None` unless the response is from a large file, and its download can be resumed at any byte.
    pub(super) fn of_large(answer: &Response<Incoming>) -> Option<Self> {
        let headers = answer.headers();
        let length = number(headers, header::CONTENT_LENGTH)?;
        let (start, size) = match answer.status() {
            StatusCode::OK if headers.typed_get::<AcceptRanges>()?.is_bytes() => (0, length),
            StatusCode::PARTIAL_CONTENT => {
                let range = headers.typed_get::<ContentRange>()?;
                (range.bytes_range()?.0, range.bytes_len()?)
            }
            _ => return None,
        };
        (size > limits::LARGE_FILE_BYTES).then_some(Self {
            range: start..start.checked_add(length)?,
            validator: Source::validator_of(headers)?,
            codings: joined(headers, header::CONTENT_ENCODING),
        })
    }
}

impl Proxy {
    /// Passes `answer` on until the request `again` has brought the hashes of its content.
    pub(super) fn pass_until_hashed(
        &self,
        parts: &Parts,
        again: Parts,
        answer: Response<Incoming>,
        content: Content,
    ) -> Answer {
        let Range { start, end } = content.range;
        let reason = Err(why_not(&answer));
        let figures = self
            .ledger
            .note(&self.figures, &parts.uri, end - start, reason);
        let figures = self.followed(parts, &figures);
        let (mut head, body) = answer.into_parts();
        without_hops(&mut head.headers);
        let plain = self.origins.passed(body).into_data_stream();
        let hashes = self.clone().hashes(again, content).boxed().fuse();
        let state = (plain, hashes, start, (self.clone(), parts.clone(), figures));
        let bytes = stream::unfold(Some(state), move |state| async move {
            let (mut plain, mut hashes, at, context) = state?;
            let (proxy, parts, figures) = &context;
            loop {
                tokio::select! {
                    biased;
                    described = &mut hashes => {
                        if let Some(rest) = proxy.rest(parts, described, at..end, figures).await {
                            return Some((rest.into_data_stream().boxed(), None));
                        }
                    }
                    piece = plain.next() => {
                        let piece = piece?;
                        let length = piece.as_ref().map_or(0, |piece| piece.len() as u64);
                        figures.add(Of::NotShared, length);
                        let state = (plain, hashes, at + length, context);
                        return Some((stream::iter([piece]).boxed(), Some(state)));
                    }
                }
            }
        });
        Response::from_parts(head, pieces(bytes.flatten()))
    }

    /// Asks until the server has hashed exactly this content.
    async fn hashes(self, again: Parts, content: Content) -> Option<Described> {
        for _ in 0..limits::HASH_REQUESTS_MAX {
            let asked = Instant::now();
            let answer = self.ask(&again, whole("")).await.ok()?;
            if let Some(codings) = information_in(answer.headers()) {
                let validator = Source::validator_of(answer.headers())?;
                let described = self.described(answer).await.ok()?;
                let found = Content {
                    range: described.information.range(),
                    validator,
                    codings,
                };
                let state = (again.uri, Some(found.validator.clone()));
                let is_usable = found == content && self.ledger.failed(&state).is_none();
                return is_usable.then_some(described);
            }
            // A server that did not wait is not hashing.
            if asked.elapsed() < limits::FIRST_TIME_MAX {
                break;
            }
        }
        None
    }

    /// The bytes of `range` through the cache, once the first of them has arrived.
    async fn rest(
        &self,
        parts: &Parts,
        described: Option<Described>,
        range: Range<u64>,
        figures: &Counters,
    ) -> Option<Body> {
        let mut described = described?;
        described.information = described.information.of_range(range)?;
        described.content = None;
        self.ledger.extend(&parts.uri, Ok(&described.information));
        self.verified(parts, described, figures).await.ok()
    }
}
