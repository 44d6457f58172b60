//! Decides when a schedule is due.

use api::schedule::{Period, TimeOfDay};
use changes::limits::CLOCK_JUMP_SECONDS;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

/// Pauses before the retries of a failed run, in minutes.
const RETRY_MINUTES: [i64; 4] = [2, 15, 60, 240];

/// When a run that ended at `ended` is repeated, if it was failure number `failures` since the regular run time.
pub fn retry_time(failures: usize, ended: Timestamp) -> Option<Timestamp> {
    let minutes = RETRY_MINUTES.get(failures.checked_sub(1)?)?;
    ended.checked_add(SignedDuration::from_mins(*minutes)).ok()
}

/// How often a schedule runs, at which time, and whether it is paused.
#[derive(Clone, Copy, Debug)]
pub struct Timing(pub Period, pub TimeOfDay, pub bool);

impl Timing {
    /// The first regular run time after `time`.
    pub fn next_run(self, time: Timestamp) -> Option<Timestamp> {
        let Self(every, at, is_paused) = self;
        crate::calendar::next_run(&TimeZone::system(), every, at, time).filter(|_| !is_paused)
    }

    /// When the schedule is due. A `last_run` far in the future is from a wrong clock, and does not delay it.
    pub fn due(
        self,
        last_run: Timestamp,
        retry: Option<Timestamp>,
        now: Timestamp,
    ) -> Option<Timestamp> {
        let next = self.next_run(last_run)?;
        let jumped = (last_run.as_second() - now.as_second() > CLOCK_JUMP_SECONDS).then_some(now);
        [Some(next), retry, jumped].into_iter().flatten().min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retry_or_a_wrong_clock_makes_a_schedule_due_early_unless_it_is_paused() {
        let timing = Timing(Period::Year, TimeOfDay::default(), false);
        let now: Timestamp = "2027-06-01T00:00Z".parse().unwrap();
        let after = |minutes| Some(now + SignedDuration::from_mins(minutes));
        assert_eq!(
            timing.due(now, retry_time(0, now), now),
            timing.next_run(now)
        );
        assert_eq!(timing.due(now, retry_time(2, now), now), after(15));
        assert_eq!(
            timing.due(now, retry_time(5, now), now),
            timing.next_run(now)
        );
        assert_eq!(
            timing.due(after(60 * 24 * 40).unwrap(), None, now),
            Some(now)
        );
        assert_eq!(
            Timing(timing.0, timing.1, true).due(now, after(2), now),
            None
        );
    }
}
