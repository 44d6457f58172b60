//! The response to a request for several ranges (RFC 9110, 14.6).

use std::ops::Range;
use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use http_body_util::BodyExt as _;
use hyper::StatusCode;
use hyper::header::{self, HeaderValue};
use hyper::http::response;

use super::sending::Sending;
use crate::web::{Answer, pieces, whole};

/// Sends `ranges` of a file with the media type `kind`. `head` is the head of a response with the whole file.
pub(super) fn answer(
    mut head: response::Parts,
    kind: &str,
    sending: Sending,
    ranges: Vec<Range<u64>>,
) -> Answer {
    let boundary = format!("{:032x}", rand::random::<u128>());
    let (size, sending) = (sending.state.size, Arc::new(sending));
    let end = format!("\r\n--{boundary}--\r\n");
    let (mut length, mut parts) = (end.len() as u64, Vec::new());
    for range in ranges {
        let (first, last) = (range.start, range.end - 1);
        let headers = format!(
            "\r\n--{boundary}\r\nContent-Type: {kind}\r\nContent-Range: bytes {first}-{last}/{size}\r\n\r\n"
        );
        length += headers.len() as u64 + (range.end - first);
        parts.extend([whole(headers), Arc::clone(&sending).body(range)]);
    }
    parts.push(whole(end));
    head.status = StatusCode::PARTIAL_CONTENT;
    head.headers.insert(header::CONTENT_LENGTH, length.into());
    if let Ok(kind) = HeaderValue::from_str(&format!("multipart/byteranges; boundary={boundary}")) {
        head.headers.insert(header::CONTENT_TYPE, kind);
    }
    let data = stream::iter(parts).flat_map(|part| part.into_data_stream());
    Answer::from_parts(head, pieces(data))
}
