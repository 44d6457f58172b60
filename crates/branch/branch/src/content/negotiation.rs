//! Hashes in place of the content, for clients that take them (MS-PCCRTP).
//!
//! The answer is first made as if there were no hashes: with its status, validators and whatever else belongs to it. Only
//! then its body may be replaced, so that nobody gets hashes who would not have got the content.

use std::ops::Range;

use headers::HeaderMap;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::http::response;
use peerdist::http::{
    ENCODING, HEADER, HEADER_EX, MAKE_HASH, VARY, Wish, information_header, wish,
};

use super::hashes::Known;
use super::tally::Tally;
use crate::web::{Answer, whole};

/// Digests of a body, which another one does not have.
const OF_THE_BODY: [&str; 4] = ["content-digest", "content-md5", "digest", "repr-digest"];

/// What a client said of hashes.
#[derive(Debug)]
pub(crate) struct Told {
    pub(crate) wish: Wish,
    peerdist: String,
}

impl Told {
    /// Reads the headers of a request.
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        let peerdist = joined(headers, HEADER);
        let said = |name| headers.contains_key(name).then(|| joined(headers, name));
        let accepted = joined(headers, header::ACCEPT_ENCODING.as_str());
        Self {
            wish: wish(
                &accepted,
                said(HEADER).as_deref(),
                said(HEADER_EX).as_deref(),
            ),
            peerdist,
        }
    }

    /// The answer with hashes of the content, or of a part of it, in place of its body. Gives the head back where the
    /// hashes are not shorter, or too many wait for clients that do not read.
    pub(crate) fn in_place(
        &self,
        mut head: response::Parts,
        known: &Known,
        part: Option<Range<u64>>,
        tally: &Tally,
    ) -> Result<Answer, response::Parts> {
        let all = known.information.range();
        let (wire, replaced) = match part.filter(|part| *part != all) {
            None => (known.wire.clone(), all.end),
            Some(part) => {
                let bytes = part.end - part.start;
                let information = known.information.of_range(part);
                match information.and_then(|part| tally.hold(part.to_bytes())) {
                    Some(wire) => (wire, bytes),
                    None => return Err(head),
                }
            }
        };
        if wire.len() as u64 >= replaced {
            return Err(head);
        }
        let headers = &mut head.headers;
        for name in OF_THE_BODY {
            headers.remove(name);
        }
        let told = information_header(&self.peerdist, replaced);
        put(headers, HeaderName::from_static(HEADER), &told);
        put(headers, header::CONTENT_ENCODING, ENCODING);
        put(headers, header::CONTENT_LENGTH, &wire.len().to_string());
        // Whoever has the hashes can read what the branch has. So they lie in no cache that others share, also not in one
        // that does not look at `Vary`.
        let shared = joined(headers, header::CACHE_CONTROL.as_str());
        put(headers, header::CACHE_CONTROL, &kept_private(&shared));
        tally.replaced(replaced);
        Ok(Answer::from_parts(head, whole(wire)))
    }
}

/// Says that the answer depends on what clients say of hashes.
pub(crate) fn varies(headers: &mut HeaderMap) {
    headers.append(header::VARY, HeaderValue::from_static(VARY));
}

/// Says that there will be hashes, and to come back for them.
pub(crate) fn come_back(headers: &mut HeaderMap) {
    for (name, value) in MAKE_HASH {
        headers.insert(
            HeaderName::from_static(name),
            HeaderValue::from_static(value),
        );
    }
}

/// `Cache-Control` of the content, without what lets others than the client keep it.
fn kept_private(told: &str) -> String {
    let directives = told.split(',').map(str::trim).filter(|directive| {
        let name = directive.split('=').next().unwrap_or_default();
        !["", "public", "private", "s-maxage"]
            .iter()
            .any(|shared| name.eq_ignore_ascii_case(shared))
    });
    let directives: Vec<&str> = std::iter::once("private").chain(directives).collect();
    directives.join(", ")
}

/// A header's lines as one; empty for what is no text.
pub(crate) fn joined(headers: &HeaderMap, name: &str) -> String {
    let lines = headers.get_all(name).iter().map(HeaderValue::to_str);
    let lines: Result<Vec<&str>, _> = lines.collect();
    lines.unwrap_or_default().join(", ")
}

fn put(headers: &mut HeaderMap, name: HeaderName, value: &str) {
    if let Ok(value) = HeaderValue::from_str(value) {
        headers.insert(name, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits;

    #[test]
    fn hashes_that_nobody_reads_have_a_bound() {
        let tally = Tally::default();
        let half = || vec![7; limits::ANSWERS_BYTES_MAX / 2];
        let one = tally.hold(half()).unwrap();
        let other = tally.hold(half()).unwrap();
        assert!(tally.hold(vec![7]).is_none());
        assert_eq!(one, other);
        drop(one);
        // A part of it is still there.
        let _rest = other.slice(5..6);
        drop(other);
        assert!(tally.hold(half()).is_some() && tally.hold(half()).is_some());
        let kept = tally.hold(half());
        assert!(kept.is_some() && tally.hold(half()).is_none());
    }

    #[test]
    fn hashes_lie_in_no_shared_cache() {
        for (told, kept) in [
            ("", "private"),
            ("public, max-age=60", "private, max-age=60"),
            ("no-cache, S-MaxAge=5", "private, no-cache"),
            ("private, no-store", "private, no-store"),
        ] {
            assert_eq!(kept_private(told), kept, "{told}");
        }
    }
}
