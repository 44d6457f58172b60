//! Decides whether a live migration still makes progress.
//!
//! QEMU copies memory in passes. The remaining bytes fall to almost zero in each pass and rise when the next begins, so
//! only the sizes of whole passes show whether the migration converges. A pass may take any time.

use std::time::Duration;

use qmp::migration::Progress;
use tokio::time::Instant;

use super::MoveError;
use crate::limits;

pub(super) struct Pace {
    silence_max: Duration,
    /// The bytes sent, and when that number last changed.
    sent: (u64, Instant),
    pass: u64,
    smallest_pass: u64,
    highest_throttle: u8,
    /// The last pass that was smaller, or more throttled, than all before it, and when it began.
    gain: (u64, Instant),
}

impl Pace {
    pub(super) fn new(memory: u64, now: Instant) -> Self {
        let scan = Duration::from_secs(memory / limits::SCANNED_BYTES_PER_SECOND);
        Self {
            silence_max: limits::SILENCE_MAX + scan,
            sent: (0, now),
            pass: 0,
            smallest_pass: u64::MAX,
            highest_throttle: 0,
            gain: (0, now),
        }
    }

    pub(super) fn check(&mut self, progress: &Progress, now: Instant) -> Result<(), MoveError> {
        let (ram, throttle) = (&progress.ram, progress.cpu_throttle_percentage);
        if ram.transferred > self.sent.0 {
            self.sent = (ram.transferred, now);
        } else if now - self.sent.1 >= self.silence_max {
            return Err(MoveError::Cut);
        }
        // A reply without statistics, as during the setup, belongs to no pass.
        if ram.dirty_sync_count <= self.pass {
            return Ok(());
        }
        // The first pass may be seen near its end, after a restart of the service.
        let size = if self.pass == 0 {
            ram.total
        } else {
            ram.remaining
        };
        self.pass = ram.dirty_sync_count;
        if size < self.smallest_pass || throttle > self.highest_throttle {
            self.smallest_pass = self.smallest_pass.min(size);
            self.highest_throttle = self.highest_throttle.max(throttle);
            self.gain = (self.pass, now);
        }
        let (pass, since) = self.gain;
        match self.pass - pass >= limits::NO_GAIN_PASSES && now - since >= limits::NO_GAIN_MAX {
            true => Err(MoveError::Endless),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    /// Migrates 256 GiB at about 1 Gbit/s in passes of these sizes, after a setup of so many seconds.
    fn migrate(setup: u64, passes: &[u64]) -> Result<(), MoveError> {
        let (mut now, mut progress) = (Instant::now(), Progress::default());
        let mut pace = Pace::new(256 * GIB, now);
        now += Duration::from_secs(setup);
        pace.check(&progress, now)?;
        progress.ram.total = 256 * GIB;
        for size in passes {
            progress.ram.dirty_sync_count += 1;
            for left in (0..size * 8).rev() {
                now += Duration::from_secs(1);
                progress.ram.remaining = left * GIB / 8;
                progress.ram.transferred += GIB / 8;
                pace.check(&progress, now)?;
            }
        }
        Ok(())
    }

    #[test]
    fn passes_that_shrink_may_take_hours() {
        migrate(20, &[256, 200, 210, 90, 40, 41, 40, 8, 1]).unwrap();
    }

    #[test]
    fn passes_that_do_not_shrink_end_the_migration() {
        let result = migrate(0, &[256, 40, 40, 41, 40, 42]);
        assert!(matches!(result, Err(MoveError::Endless)), "{result:?}");
    }

    #[test]
    fn a_migration_that_sends_nothing_ends() {
        assert!(matches!(migrate(70, &[1]), Err(MoveError::Cut)));
    }
}
