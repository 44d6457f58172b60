//! What another server sends of a content that the branch has in part: just the range that was asked for, and proven
//! where its hashes are known here.

use std::ops::Range;
use std::sync::Arc;

use futures_util::stream;
use http_body_util::BodyExt as _;
use hyper::body::{Buf as _, Bytes};
use tokio::time::{Instant, timeout_at};

use super::hashes::{Key, Known};
use super::workshop::Workshop;
use crate::limits;
use crate::web::{Body, BodyError, pieces};

/// The next bytes of a body.
async fn next(body: &mut Body) -> Result<Bytes, BodyError> {
    loop {
        let frame = body
            .frame()
            .await
            .ok_or("the server's response is truncated")??;
        if let Ok(data) = frame.into_data() {
            return Ok(data);
        }
    }
}

/// A range of a body that is the whole content. It is read no further, and not for long until there.
pub(super) fn cut_out(body: Body, range: Range<u64>) -> Body {
    let until = Instant::now() + limits::SKIPPED_TIME_MAX;
    pieces(stream::try_unfold((body, 0), move |(mut body, mut at)| {
        let range = range.clone();
        async move {
            while at < range.end {
                let mut data = match at < range.start {
                    true => timeout_at(until, next(&mut body)).await??,
                    false => next(&mut body).await?,
                };
                let begin = at;
                at += data.len() as u64;
                data.truncate(narrow(range.end - begin));
                data.advance(narrow(range.start.saturating_sub(begin)).min(data.len()));
                if !data.is_empty() {
                    return Ok(Some((data, (body, at))));
                }
            }
            Ok(None)
        }
    }))
}

/// A body that is this range of a content, as long as each of its blocks has the hash that clients know. Where one does
/// not, the content has changed without a sign: the answer ends, and these hashes are forgotten.
pub(super) fn proven(
    body: Body,
    range: Range<u64>,
    known: Arc<Known>,
    of: (Workshop, Key),
) -> Body {
    let of = Arc::new((known, of));
    let begin = (body, range, Vec::new());
    pieces(stream::try_unfold(
        begin,
        move |(mut body, range, mut had)| {
            let of = Arc::clone(&of);
            async move {
                let (known, (workshop, key)) = &*of;
                if range.is_empty() {
                    return Ok(None);
                }
                let block = known
                    .block_at(range.start)
                    .ok_or("the requested block does not exist")?;
                let end = block.place.end.min(range.end);
                let length = narrow(end - range.start);
                while had.len() < length {
                    had.extend_from_slice(&next(&mut body).await?);
                }
                let rest = had.split_off(length);
                // Of a part nothing can be said.
                let whole = block.place == (range.start..end);
                let algorithm = known.information.algorithm();
                if whole && !block.segment.proves(algorithm, block.index, &had) {
                    workshop.forget(*key).await;
                    return Err("the content changed on the server".into());
                }
                Ok(Some((Bytes::from(had), (body, end..range.end, rest))))
            }
        },
    ))
}

fn narrow(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt as _;

    use super::*;

    #[tokio::test]
    async fn a_range_is_cut_out_of_any_portions() {
        let data: Vec<u8> = (0..100).collect();
        for portion in [1, 7, 10, 50, 100] {
            for range in [0..100, 0..1, 10..20, 13..57, 99..100] {
                let portions: Vec<Bytes> =
                    data.chunks(portion).map(Bytes::copy_from_slice).collect();
                // Nothing behind the range is waited for.
                let endless = stream::iter(portions.into_iter().map(Ok)).chain(stream::pending());
                let body = cut_out(pieces(endless), range.clone());
                let found = body.collect().await.unwrap().to_bytes();
                let [from, to] = [range.start, range.end].map(narrow);
                assert_eq!(found, data[from..to], "{portion} {range:?}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn what_lies_before_a_range_is_not_read_for_ever() {
        let slow = stream::unfold((), |()| async {
            tokio::time::sleep(limits::STALL_TIME_MAX / 2).await;
            Some((Ok(Bytes::from_static(b"x")), ()))
        });
        let body = cut_out(pieces(Box::pin(slow)), 1000..1001);
        let began = Instant::now();
        body.collect().await.unwrap_err();
        assert_eq!(began.elapsed(), limits::SKIPPED_TIME_MAX);
    }
}
