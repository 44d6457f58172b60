//! The size of the steps in which a snapshot is saved, and the rests between them.

#![expect(clippy::disallowed_methods, reason = "measures system calls")]

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

use super::transfer::{ALIGNMENT, PIECE_BYTES};
use crate::limits::{
    SNAPSHOT_BUSY_STEP_TIME, SNAPSHOT_BUSY_TIME, SNAPSHOT_REST_MAX, SNAPSHOT_STEP_PIECES_MAX,
    SNAPSHOT_STEP_TIME,
};

#[derive(Debug)]
pub(super) struct Pace<'a> {
    /// Bytes of the next step: a power of two, at least [`ALIGNMENT`].
    pub(super) step: u64,
    /// Set by each change of the device. Without it, the steps are whole pieces and have no rests.
    changed: Option<&'a AtomicBool>,
    busy_until: Instant,
    /// Duration of the previous step.
    last: Duration,
}

impl<'a> Pace<'a> {
    pub(super) fn new(changed: Option<&'a AtomicBool>) -> Self {
        Self {
            step: PIECE_BYTES,
            changed,
            busy_until: Instant::now(),
            last: Duration::ZERO,
        }
    }

    /// The pieces to claim at once. A long write waits for a whole claim, which takes many steps on a busy device.
    pub(super) fn pieces(&self) -> u64 {
        let is_changed = self
            .changed
            .is_some_and(|changed| changed.load(Ordering::Relaxed));
        match is_changed || Instant::now() < self.busy_until {
            true => 1,
            false => self.step.div_ceil(PIECE_BYTES),
        }
    }

    /// Lets the device's I/O catch up, runs a step, and adapts the size of the next one. Blocks.
    pub(super) fn run<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let now = Instant::now();
        let swap = |changed: &AtomicBool| changed.swap(false, Ordering::Relaxed);
        if self.changed.is_some_and(swap) {
            self.busy_until = now + SNAPSHOT_BUSY_TIME;
        }
        let is_busy = now < self.busy_until;
        if is_busy {
            thread::park_timeout(self.last.min(SNAPSHOT_REST_MAX));
        } else if self.last > SNAPSHOT_STEP_TIME / 8 {
            thread::yield_now();
        }
        let (started, cpu_before) = (Instant::now(), cpu_time());
        let result = work();
        self.last = started.elapsed();
        let cpu = is_busy.then(|| cpu_time().saturating_sub(cpu_before));
        self.step = next_step(self.step, self.last, cpu);
        result
    }
}

/// A reflink blocks all I/O on the image, so each call must be short. Its `time` includes the wait for
/// running I/O, which a smaller step does not shorten. So on a busy device, only its `cpu` time takes a step
/// below one piece.
fn next_step(step: u64, time: Duration, cpu: Option<Duration>) -> u64 {
    let by_time = match time {
        time if time > SNAPSHOT_STEP_TIME => PIECE_BYTES,
        time if time > SNAPSHOT_STEP_TIME / 2 => step,
        _ => step * 2,
    };
    let by_cpu = match cpu {
        Some(cpu) if cpu > SNAPSHOT_BUSY_STEP_TIME => step / 2,
        Some(cpu) if cpu > SNAPSHOT_BUSY_STEP_TIME / 2 => step,
        _ => step * 2,
    };
    let by_time = by_time.clamp(PIECE_BYTES, SNAPSHOT_STEP_PIECES_MAX * PIECE_BYTES);
    by_time.min(by_cpu).max(ALIGNMENT as u64)
}

fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_cpu_time_on_a_busy_device_takes_a_step_below_a_piece() {
        let settled = |time, cpu| (0..20).fold(PIECE_BYTES, |step, _| next_step(step, time, cpu));
        let (short, long) = (Duration::from_micros(20), Duration::from_millis(50));
        let most = SNAPSHOT_STEP_PIECES_MAX * PIECE_BYTES;
        assert_eq!(settled(short, None), most);
        assert_eq!(settled(short, Some(short)), most);
        assert_eq!(settled(long, None), PIECE_BYTES);
        assert_eq!(settled(long, Some(short)), PIECE_BYTES);
        assert_eq!(settled(long, Some(long)), ALIGNMENT as u64);
    }
}
