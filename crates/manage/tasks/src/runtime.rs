//! Blocking calls, the clock, and the problem that reports an unexpected failure.

use std::error::Error;
use std::time::Instant;

use api::{Code, Problem, Result, problem};

/// Runs `work` to completion on a blocking thread, so that it does not delay requests.
///
/// The number of such threads is not limited here. Use it for work that only computes, or whose concurrency is
/// limited elsewhere. `Admin::look` in `changes` is the variant with a limit and a timeout.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
    boxed::spawn_blocking(work).await.map_err(|_| {
        problem!(Internal, "the operation ended unexpectedly").next("see the service log")
    })
}

/// Reports an unexpected failure on this host, with its causes.
pub fn internal(error: &dyn Error) -> Problem {
    Problem::new(Code::Internal, error.to_string())
        .causes(error)
        .next("see the service log on this host")
}

/// The monotonic clock of the management plane.
#[expect(clippy::disallowed_methods, reason = "the management plane's clock")]
pub fn now() -> Instant {
    Instant::now()
}
