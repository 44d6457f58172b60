//! The run times of a schedule.

use api::schedule::{Period, TimeOfDay};
use jiff::civil::{Date, Time, Weekday};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

/// The first run time later than `after`, or `None` at the end of the calendar.
///
/// A time of day that daylight saving time skips runs after the change. One that occurs twice runs once.
pub(crate) fn next_run(
    zone: &TimeZone,
    every: Period,
    at: TimeOfDay,
    after: Timestamp,
) -> Option<Timestamp> {
    let local = zone.to_datetime(after);
    let runs_on: fn(&Date) -> bool = match every {
        Period::Hour => {
            let minutes = i64::from(local.minute()) - i64::from(at.minute);
            let since_last = minutes.rem_euclid(60) * 60 + i64::from(local.second());
            let last = Timestamp::from_second(after.as_second() - since_last).ok()?;
            return last.checked_add(SignedDuration::from_hours(1)).ok();
        }
        Period::Day => |_| true,
        Period::Week => |date| date.weekday() == Weekday::Sunday,
        Period::Month => |date| date.day() == 1,
        Period::Year => |date| date.day_of_year() == 1,
    };
    let time = Time::new(at.hour.cast_signed(), at.minute.cast_signed(), 0, 0).ok()?;
    std::iter::successors(Some(local.date()), |date| date.tomorrow().ok())
        .filter(runs_on)
        .filter_map(|date| zone.to_timestamp(date.to_datetime(time)).ok())
        .find(|run| *run > after)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_times_follow_the_local_calendar() {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        for (every, after, expected) in [
            (
                Period::Hour,
                "2027-01-05T10:29:59.5+01",
                "2027-01-05T10:30+01",
            ),
            (Period::Hour, "2027-01-05T10:30+01", "2027-01-05T11:30+01"),
            (Period::Hour, "2027-10-31T02:30+02", "2027-10-31T02:30+01"),
            (Period::Day, "2027-01-05T00:10+01", "2027-01-05T02:30+01"),
            (Period::Day, "2027-03-27T02:30+01", "2027-03-28T03:30+02"),
            (Period::Day, "2027-10-31T02:30+02", "2027-11-01T02:30+01"),
            (Period::Week, "2027-01-05T10:00+01", "2027-01-10T02:30+01"),
            (Period::Month, "2027-01-31T10:00+01", "2027-02-01T02:30+01"),
            (Period::Year, "2027-01-01T02:30+01", "2028-01-01T02:30+01"),
        ] {
            let next = next_run(
                &zone,
                every,
                "2:30".parse().unwrap(),
                after.parse().unwrap(),
            );
            assert_eq!(
                next,
                Some(expected.parse().unwrap()),
                "{every:?} after {after}"
            );
        }
    }
}
