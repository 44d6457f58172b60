//! Discards the rest of a request body that no handler has read.
//!
//! Hyper closes an HTTP/1 connection that has an unread body. A client that is still sending then gets a reset instead
//! of the error response, and a client that has the response loses its next request.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::{Body, Bytes, HttpBody};
use hyper::body::{Frame, SizeHint};
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};

use crate::limits::{BODY_TIME_MAX, DISCARDED_BODY_BYTES_MAX};

/// The same body. When it is dropped, a task reads the rest, within limits on size and time.
pub(crate) fn discard_on_drop(body: Body) -> Body {
    let deadline = Instant::now() + BODY_TIME_MAX;
    Body::new(Discarding { body, deadline })
}

struct Discarding {
    body: Body,
    deadline: Instant,
}

impl HttpBody for Discarding {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Discarding {
    fn drop(&mut self) {
        if !self.body.is_end_stream()
            && let Ok(runtime) = Handle::try_current()
        {
            let rest = discard(std::mem::take(&mut self.body));
            boxed::spawn_on(&runtime, timeout_at(self.deadline, rest));
        }
    }
}

async fn discard(mut body: Body) {
    let mut bytes = 0;
    while bytes <= DISCARDED_BODY_BYTES_MAX
        && let Some(Ok(frame)) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await
    {
        bytes += frame.data_ref().map_or(0, Bytes::len);
    }
}
