//! A bound for what is sent in a second.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::limits;

/// Bytes a second, and from when on the next may leave.
#[derive(Debug)]
pub(crate) struct Rate(Mutex<(u64, Instant)>);

impl Rate {
    /// So many bytes a second; 0 is no bound.
    pub(crate) fn new(bytes_per_second: u64) -> Self {
        Self(Mutex::new((bytes_per_second, Instant::now())))
    }

    /// Another bound from now on.
    pub(crate) fn set(&self, bytes_per_second: u64) {
        *self.0.lock() = (bytes_per_second, Instant::now());
    }

    /// Waits until so many bytes may leave; says no where that takes longer than others wait.
    pub(crate) async fn take(&self, bytes: usize) -> bool {
        let turn = {
            let mut state = self.0.lock();
            let (rate, next) = &mut *state;
            if *rate == 0 {
                return true;
            }
            let turn = (*next).max(Instant::now());
            if turn.saturating_duration_since(Instant::now()) > limits::PROMISE_TIME_MAX {
                return false;
            }
            #[expect(clippy::cast_precision_loss, reason = "a fraction of a second")]
            let takes = bytes as f64 / *rate as f64;
            *next = turn + Duration::from_secs_f64(takes);
            turn
        };
        sleep_until(turn).await;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn what_is_too_much_waits_or_goes_elsewhere() {
        let rate = Rate::new(100_000);
        let began = Instant::now();
        assert!(rate.take(100_000).await);
        assert!(rate.take(100_000).await);
        assert_eq!(began.elapsed().as_secs(), 1);
        assert!(rate.take(100_000).await);
        assert!(rate.take(100_000).await);
        let (many, first) = (
            futures_util::future::join(rate.take(200_000), rate.take(1)),
            began,
        );
        let (one, other) = many.await;
        assert!(one && !other, "{:?}", first.elapsed());
        rate.set(0);
        assert!(rate.take(usize::MAX).await);
    }
}
