//! What a request asks of a content: all of it, a part, or only to hear that it has not changed (RFC 9110, 13 and 14).

use std::ops::Range;
use std::time::SystemTime;

use headers::{
    ETag, HeaderMap, HeaderMapExt as _, IfMatch, IfModifiedSince, IfNoneMatch, IfRange,
    IfUnmodifiedSince,
};
use hyper::{StatusCode, header};

use crate::limits;

/// Which bytes are asked for.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Part {
    /// All.
    Whole,
    /// One range.
    Range(Range<u64>),
    /// Two or more ranges, together no longer than the content.
    Several(Vec<Range<u64>>),
    /// A range that the content does not have.
    Outside,
}

/// The answer where a condition of the request decides it: 304 or 412.
pub(crate) fn decided(
    headers: &HeaderMap,
    etag: Option<&ETag>,
    modified: Option<SystemTime>,
) -> Option<StatusCode> {
    let failed = match headers.typed_get::<IfMatch>() {
        Some(named) => !etag.is_some_and(|etag| named.precondition_passes(etag)),
        None => headers
            .typed_get::<IfUnmodifiedSince>()
            .zip(modified)
            .is_some_and(|(since, modified)| !since.precondition_passes(modified)),
    };
    if failed {
        return Some(StatusCode::PRECONDITION_FAILED);
    }
    let unchanged = match headers.typed_get::<IfNoneMatch>() {
        Some(named) => etag.is_some_and(|etag| !named.precondition_passes(etag)),
        // Just this date: what lies there now may be older than what the client has.
        None => headers
            .typed_get::<IfModifiedSince>()
            .is_some_and(|since| Some(SystemTime::from(since)) == modified),
    };
    unchanged.then_some(StatusCode::NOT_MODIFIED)
}

/// Which bytes of a content a request asks for.
pub(crate) fn part(headers: &HeaderMap, etag: Option<&ETag>, length: u64) -> Part {
    let mut ranges = headers.get_all(header::RANGE).iter();
    let (Some(range), None) = (ranges.next(), ranges.next()) else {
        return Part::Whole;
    };
    if headers.contains_key(header::IF_RANGE) {
        // A date names no version: two may have been written within its second.
        let same = headers.typed_get::<IfRange>();
        if same.is_none_or(|same| same.is_modified(etag, None)) {
            return Part::Whole;
        }
    }
    let range = range.to_str().ok().and_then(|range| parse(range, length));
    range.unwrap_or(Part::Whole)
}

/// Parses a `Range` header; `None` if it is invalid or excessive. Ranges outside the content are dropped.
fn parse(header: &str, length: u64) -> Option<Part> {
    let (unit, list) = header.split_once('=')?;
    let items = list.split(',').filter(|item| !item.trim().is_empty());
    let mut ranges: Vec<_> = items.map(|item| one(item, length)).collect::<Option<_>>()?;
    if !unit.eq_ignore_ascii_case("bytes") || !(1..=limits::RANGES_MAX).contains(&ranges.len()) {
        return None;
    }
    ranges.retain(|range| !range.is_empty());
    // Overlapping ranges must not multiply the response.
    ranges.iter().try_fold(length, |left, range| {
        left.checked_sub(range.end - range.start)
    })?;
    Some(match ranges.as_slice() {
        [] => Part::Outside,
        [range] => Part::Range(range.clone()),
        _ => Part::Several(ranges),
    })
}

/// Parses one range. The result is empty if it lies outside the content.
fn one(range: &str, length: u64) -> Option<Range<u64>> {
    let (first, last) = range.trim().split_once('-')?;
    let number = |digits: &str| {
        let plain = !digits.is_empty() && digits.bytes().all(|digit| digit.is_ascii_digit());
        // Whatever is too long to be a number lies beyond every content.
        plain.then(|| digits.parse().unwrap_or(u64::MAX))
    };
    let range = match (first, last) {
        ("", last) => length.saturating_sub(number(last)?)..length,
        (first, "") => number(first)?..length,
        (first, last) => {
            let (first, last) = (number(first)?, number(last)?);
            if last < first {
                return None;
            }
            first..last.saturating_add(1).min(length)
        }
    };
    Some(range)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_understood_and_all_else_means_everything() {
        let whole = Some(Part::Range(0..100));
        for (range, part) in [
            ("bytes=0-", whole.clone()),
            ("bytes=0-99", whole.clone()),
            ("Bytes=0-999999999999999999999999", whole.clone()),
            ("bytes=-100", whole.clone()),
            ("bytes=-1000", whole),
            ("bytes=99-99", Some(Part::Range(99..100))),
            ("bytes=-1", Some(Part::Range(99..100))),
            ("bytes=100-", Some(Part::Outside)),
            ("bytes=100-200", Some(Part::Outside)),
            ("bytes=-0", Some(Part::Outside)),
            ("bytes=2-1", None),
            ("bytes=3-4, ,0-1", Some(Part::Several(vec![3..5, 0..2]))),
            ("bytes=0-1,200-", Some(Part::Range(0..2))),
            ("bytes=100-,200-", Some(Part::Outside)),
            ("bytes=0-,1-", None),
            ("bytes=0-1,x", None),
            ("bytes=", None),
            ("bytes=+1-4", None),
            ("bytes=-", None),
            ("bytes", None),
            ("lines=1-2", None),
        ] {
            assert_eq!(parse(range, 100), part, "{range}");
        }
        assert_eq!(parse("bytes=0-", 0), Some(Part::Outside));
        let many = |count| parse(&format!("bytes={}", "0-0,".repeat(count)), 1 << 20);
        assert!(many(limits::RANGES_MAX).is_some() && many(limits::RANGES_MAX + 1).is_none());
    }
}
