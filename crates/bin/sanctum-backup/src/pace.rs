//! The clock and rate limits.

use std::num::NonZeroU64;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Unused time that a rate limit gives credit for.
const BURST: Duration = Duration::from_millis(100);

#[expect(clippy::disallowed_methods, reason = "this is the binary's clock")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

#[expect(
    clippy::disallowed_methods,
    reason = "rate limits, retries and renewals wait for time itself"
)]
pub(crate) fn pause(duration: Duration) {
    std::thread::sleep(duration);
}

/// A limit in bytes per second, shared by all threads.
#[derive(Debug)]
pub(crate) struct RateLimit {
    rate: Option<NonZeroU64>,
    /// When the bytes counted so far are paid for.
    due: Mutex<Instant>,
}

impl RateLimit {
    pub(crate) fn new(rate: Option<NonZeroU64>) -> Self {
        Self {
            rate,
            due: Mutex::new(now()),
        }
    }

    /// Counts `bytes`, and returns how long the caller has to pause.
    pub(crate) fn charge(&self, bytes: usize) -> Duration {
        let Some(rate) = self.rate else {
            return Duration::ZERO;
        };
        let now = now();
        let mut due = self.due.lock();
        *due = (*due).max(now - BURST) + Duration::from_secs_f64(bytes as f64 / rate.get() as f64);
        due.saturating_duration_since(now)
    }
}
