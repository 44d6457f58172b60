//! Chooses QEMU's downtime limit: short while the migration converges, and longer when it does not.

use qmp::migration::Progress;
use tokio::time::Instant;

use crate::limits;

pub(super) struct Downtime {
    /// In milliseconds.
    limit: u64,
    /// The start of the wait for the next step above [`limits::STANDSTILL`].
    raised: Instant,
    /// The current pass, and the bytes that were sent when it was first seen.
    pass: (u64, u64),
    /// The bytes of the pass before it.
    previous: u64,
}

impl Downtime {
    pub(super) const fn new(now: Instant) -> Self {
        Self {
            limit: limits::STANDSTILL_FIRST,
            raised: now,
            pass: (1, 0),
            previous: u64::MAX,
        }
    }

    /// The new limit, if it changes.
    pub(super) fn raise(&mut self, progress: &Progress, now: Instant) -> Option<u64> {
        let (ram, before) = (&progress.ram, self.limit);
        if ram.dirty_sync_count > self.pass.0 {
            let size =
                ram.transferred.saturating_sub(self.pass.1) / (ram.dirty_sync_count - self.pass.0);
            if size >= self.previous - self.previous / 4 && self.limit < limits::STANDSTILL {
                self.limit = limits::STANDSTILL.min(2 * self.limit);
            }
            (self.pass, self.previous) = ((ram.dirty_sync_count, ram.transferred), size);
        }
        // The first passes of a large guest take long, whatever the limit. Raise it only when it is the obstacle.
        if self.limit < limits::STANDSTILL {
            self.raised = now;
        } else if now - self.raised >= limits::PATIENCE && self.limit < limits::STANDSTILL_MAX {
            (self.limit, self.raised) = (self.limit + limits::STANDSTILL_STEP, now);
        }
        (self.limit != before).then_some(self.limit)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// The limit after each pass of these sizes, at 100 MB/s.
    fn limits_after(megabytes: &[u64]) -> Vec<u64> {
        let (mut now, mut progress) = (Instant::now(), Progress::default());
        let mut downtime = Downtime::new(now);
        progress.ram.dirty_sync_count = 1;
        let pass = |size: &u64| {
            now += Duration::from_millis(size * 10);
            progress.ram.dirty_sync_count += 1;
            progress.ram.transferred += size * 1_000_000;
            downtime.raise(&progress, now);
            downtime.limit
        };
        megabytes.iter().map(pass).collect()
    }

    #[test]
    fn a_large_guest_that_converges_keeps_the_short_limit() {
        assert_eq!(
            limits_after(&[270_000, 90_000, 20_000, 3_000, 100, 10]),
            [20; 6]
        );
    }

    #[test]
    fn passes_that_gain_little_raise_the_limit_to_its_maximum() {
        let limits = limits_after(&[4000, 600, 550, 600, 600, 600, 600, 600, 600, 600]);
        assert_eq!(limits, [20, 20, 40, 80, 200, 300, 400, 500, 500, 500]);
    }
}
