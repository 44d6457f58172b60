//! Waits for what the kernel has no event for.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::limits;

/// Looks again and again until something holds, up to a bound; whether it did.
pub(crate) async fn until(bound: Duration, mut holds: impl FnMut() -> bool) -> bool {
    let end = Instant::now() + bound;
    while !holds() {
        if Instant::now() >= end {
            return false;
        }
        sleep(limits::STEP).await;
    }
    true
}
