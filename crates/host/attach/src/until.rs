//! Waits for what the kernel has no event for.

use std::time::Duration;

use rustix::event::{Timespec, poll};
use tokio::time::Instant;

/// Looks again and again until something is there, up to a bound. Blocks.
pub(crate) fn until<T>(bound: Duration, mut look: impl FnMut() -> Option<T>) -> Option<T> {
    const STEP: Duration = Duration::from_millis(20);
    let pause = Timespec::try_from(STEP).ok()?;
    let end = Instant::now() + bound;
    loop {
        if let Some(found) = look() {
            return Some(found);
        }
        if Instant::now() > end {
            return None;
        }
        let _ = poll(&mut [], Some(&pause));
    }
}
