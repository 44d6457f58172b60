//! The content server of one content, asked for what the branch does not have (MS-PCCRTP 3.1.5, missing data).

use std::ops::Range;
use std::sync::Arc;

use futures_util::TryStreamExt as _;
use http_body_util::BodyExt as _;
use hyper::body::Bytes;
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::{Request, StatusCode, Uri};
use peerdist::http;

use crate::limits;
use crate::origin::share::{File, ShareError};
use crate::origin::{OriginError, Origins};
use crate::web::{Body, BodyError, passed, pieces, whole};

/// Why missing data does not come.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SourceError {
    /// The server does not answer.
    #[error(transparent)]
    Origin(#[from] OriginError),
    /// It does not give it any more: whoever asks may no longer have it, or it is gone.
    #[error("the content server returned HTTP status {0}")]
    Refused(StatusCode),
    /// It has another content under this address now, or cannot give parts.
    #[error("the content changed on the server")]
    Changed,
    /// The answer ended early.
    #[error("the content server's response is truncated")]
    CutOff,
    /// The open file on an SMB server cannot be read any more.
    #[error(transparent)]
    Share(ShareError),
}

impl SourceError {
    /// Whether asking again is of no use.
    pub(crate) fn is_final(&self) -> bool {
        match self {
            Self::Refused(status) => !status.is_server_error(),
            Self::Changed | Self::Share(_) => true,
            Self::Origin(_) | Self::CutOff => false,
        }
    }
}

/// A content on its server, as one client may have it.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    pub(crate) origins: Origins,
    pub(crate) uri: Uri,
    /// What the client sent along: by it the server knows who asks.
    pub(crate) headers: HeaderMap,
    /// The open file of an `smb://` URL, which is read instead of sending HTTP requests.
    pub(crate) file: Option<Arc<File>>,
}

impl Source {
    /// The validator of an answer: a strong entity tag, or else a date, unless the content may have changed once more since
    /// then without another one (RFC 9110, 8.8.2.2).
    pub(crate) fn validator_of(headers: &HeaderMap) -> Option<HeaderValue> {
        let strong = |tag: &&HeaderValue| !tag.as_bytes().starts_with(b"W/");
        if let Some(tag) = headers.get(header::ETAG).filter(strong) {
            return Some(tag.clone());
        }
        let date = headers.get(header::LAST_MODIFIED)?;
        let time = |date: &HeaderValue| httpdate::parse_http_date(date.to_str().ok()?).ok();
        let age = time(headers.get(header::DATE)?)?.duration_since(time(date)?);
        let settled = age.is_ok_and(|age| age >= limits::DATE_AGE_MIN);
        settled.then(|| date.clone())
    }

    /// Requests a range. Returns the body, and whether it is the whole content, as from a server without range support.
    ///
    /// The request has no `If-Range`: servers behind one name have different entity tags for the same file. The caller
    /// checks each block against its hash, which detects a changed file.
    ///
    /// # Errors
    /// See [`SourceError`].
    pub(crate) async fn range(&self, range: &Range<u64>) -> Result<(Body, bool), SourceError> {
        if let Some(file) = &self.file {
            return Ok((
                pieces(file.read(range.clone()).map_err(BodyError::from)),
                false,
            ));
        }
        let last = range.end.saturating_sub(1);
        let mut request = Request::new(whole(""));
        *request.uri_mut() = self.uri.clone();
        let headers = request.headers_mut();
        headers.clone_from(&self.headers);
        let bytes = format!("bytes={}-{last}", range.start);
        let (name, missing) = http::MISSING_DATA;
        headers.insert(name, HeaderValue::from_static(missing));
        if let Ok(bytes) = HeaderValue::from_str(&bytes) {
            headers.insert(header::RANGE, bytes);
        }
        let answer = self.origins.send(request).await?;
        let headers = answer.headers();
        let (fits, all) = match answer.status() {
            StatusCode::PARTIAL_CONTENT => {
                let said = headers.get(header::CONTENT_RANGE);
                let said = said.and_then(|said| said.to_str().ok()).unwrap_or_default();
                let exact = said.starts_with(&format!("bytes {}-{last}/", range.start));
                (exact, false)
            }
            StatusCode::OK => (true, true),
            StatusCode::RANGE_NOT_SATISFIABLE => (false, false),
            other => return Err(SourceError::Refused(other)),
        };
        match fits {
            true => Ok((passed(answer.into_body()), all)),
            false => Err(SourceError::Changed),
        }
    }
}

/// A body in pieces of a wanted size.
#[derive(Debug)]
pub(crate) struct Pieces {
    /// Fails by itself when the server stalls.
    pub(crate) body: Body,
    pub(crate) rest: Bytes,
    /// Where in the content it is.
    pub(crate) at: u64,
    /// It goes on to the content's end.
    pub(crate) all: bool,
}

impl Pieces {
    /// Leaves out what comes before a place.
    pub(crate) async fn skip_to(&mut self, place: u64) -> Result<(), SourceError> {
        while self.at < place {
            let most = (place - self.at).min(limits::PIECE_BYTES);
            self.take(usize::try_from(most).unwrap_or(usize::MAX))
                .await?;
        }
        Ok(())
    }

    pub(crate) async fn take(&mut self, bytes: usize) -> Result<Bytes, SourceError> {
        let mut taken = Vec::with_capacity(bytes);
        loop {
            let part = self.rest.len().min(bytes - taken.len());
            taken.extend_from_slice(&self.rest.split_to(part));
            if taken.len() == bytes {
                self.at += bytes as u64;
                return Ok(taken.into());
            }
            let frame = self.body.frame().await.ok_or(SourceError::CutOff)?;
            let frame = frame.map_err(|error| match error.downcast() {
                Ok(error) => SourceError::Share(*error),
                Err(_) => SourceError::CutOff,
            })?;
            self.rest = frame.into_data().unwrap_or_default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_of_this_moment_stand_for_no_state() {
        let of = |pairs: &[(&str, &str)]| {
            let pairs = pairs.iter().map(|(name, value)| {
                let name: header::HeaderName = name.parse().unwrap();
                let value: HeaderValue = value.parse().unwrap();
                (name, value)
            });
            let found = Source::validator_of(&pairs.collect());
            found.map(|found| found.to_str().unwrap().to_owned())
        };
        let changed = ("last-modified", "Wed, 18 Nov 2026 12:00:00 GMT");
        for (now, counts) in [
            ("Wed, 18 Nov 2026 12:00:00 GMT", false),
            ("Wed, 18 Nov 2026 12:00:01 GMT", false),
            ("Wed, 18 Nov 2026 12:00:02 GMT", true),
            ("Wed, 18 Nov 2026 11:00:00 GMT", false),
            ("today", false),
        ] {
            let found = of(&[changed, ("date", now)]);
            assert_eq!(found.as_deref(), counts.then_some(changed.1), "{now}");
            let found = of(&[changed, ("date", now), ("etag", "\"a\"")]);
            assert_eq!(found.as_deref(), Some("\"a\""));
            let found = of(&[changed, ("date", now), ("etag", "W/\"a\"")]);
            assert_eq!(found.is_some(), counts, "{now}");
        }
        assert_eq!(of(&[changed]), None);
    }
}
