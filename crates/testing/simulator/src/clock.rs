//! The virtual clock: microseconds since the run began, and what the engines are told for them.

use std::fmt;
use std::time::{Duration, Instant};

/// A moment of a run, in microseconds since it began.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Time(pub u64);

impl Time {
    /// Later by so many microseconds.
    #[must_use]
    pub const fn after(self, micros: u64) -> Self {
        Self(self.0.saturating_add(micros))
    }

    /// Microseconds since an earlier moment.
    #[must_use]
    pub const fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:06}", self.0 / 1_000_000, self.0 % 1_000_000)
    }
}

/// Turns moments of a run into the instants that the engines take.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    base: Instant,
}

impl Clock {
    /// A clock; where it begins on the machine's own clock makes no difference to a run.
    #[must_use]
    #[expect(
        clippy::disallowed_methods,
        reason = "an instant cannot be made of nothing; only distances from it count"
    )]
    pub fn new() -> Self {
        Self {
            base: Instant::now(),
        }
    }

    /// What an engine is told.
    #[must_use]
    pub fn instant(&self, time: Time) -> Instant {
        self.base + Duration::from_micros(time.0)
    }

    /// The moment of an instant, rounded up so that a deadline has come when it is called.
    #[must_use]
    pub fn time(&self, instant: Instant) -> Time {
        let nanos = instant.saturating_duration_since(self.base).as_nanos();
        Time(u64::try_from(nanos.div_ceil(1_000)).unwrap_or(u64::MAX))
    }
}

impl Default for Clock {
    fn default() -> Self {
        Self::new()
    }
}
