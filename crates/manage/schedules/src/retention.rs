//! Applies a retention policy. The rules count snapshots and never read the current time, so a pause expires nothing.

use std::cmp::Reverse;

use api::schedule::{Period, Retention};
use jiff::Timestamp;
use jiff::tz::TimeZone;

/// The indices of the entries that `policy` does not keep, oldest first. The newest entry is always kept.
///
/// `created` holds the times of one device's good snapshots or backups, in any order.
pub fn expired(policy: &Retention, created: &[Timestamp]) -> Vec<usize> {
    expired_in(&TimeZone::system(), policy, created)
}

fn expired_in(zone: &TimeZone, policy: &Retention, created: &[Timestamp]) -> Vec<usize> {
    if policy.keeps_all() {
        return Vec::new();
    }
    let mut newest_first: Vec<usize> = (0..created.len()).collect();
    newest_first.sort_by_key(|&index| Reverse((created[index], index)));
    let mut kept = vec![false; created.len()];
    for &index in newest_first.iter().take(policy.last.into()) {
        kept[index] = true;
    }
    for (period, count) in [
        (Period::Hour, policy.hourly),
        (Period::Day, policy.daily),
        (Period::Week, policy.weekly),
        (Period::Month, policy.monthly),
        (Period::Year, policy.yearly),
    ] {
        let mut newest_of_each = newest_first.clone();
        newest_of_each.dedup_by_key(|index| bucket(zone, period, created[*index]));
        for index in newest_of_each.into_iter().take(count.into()) {
            kept[index] = true;
        }
    }
    let oldest_first = newest_first.into_iter().rev();
    oldest_first.filter(|&index| !kept[index]).collect()
}

/// Identifies the calendar period that contains `time`.
fn bucket(zone: &TimeZone, period: Period, time: Timestamp) -> (i16, i64) {
    let local = zone.to_datetime(time);
    match period {
        // By its start, because a local hour occurs twice when daylight saving time ends.
        Period::Hour => (0, time.as_second() / 60 - i64::from(local.minute())),
        Period::Day => (local.year(), local.day_of_year().into()),
        Period::Week => {
            let week = local.date().iso_week_date();
            (week.year(), week.week().into())
        }
        Period::Month => (local.year(), local.month().into()),
        Period::Year => (local.year(), 0),
    }
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;

    use super::*;

    const POLICY: Retention = Retention {
        last: 1,
        hourly: 2,
        daily: 2,
        weekly: 3,
        monthly: 3,
        yearly: 3,
    };

    /// Every hour from 2025-12-30 00:00 to Tuesday 2027-01-05 09:00.
    fn hours() -> Vec<Timestamp> {
        let start: Timestamp = "2025-12-30T00:00Z".parse().unwrap();
        (0..371 * 24 + 10)
            .map(|hour| start + SignedDuration::from_hours(hour))
            .collect()
    }

    fn kept(policy: &Retention, times: &[Timestamp]) -> Vec<Timestamp> {
        let mut times_left: Vec<_> = times.iter().copied().map(Some).collect();
        for index in expired_in(&TimeZone::UTC, policy, times) {
            times_left[index] = None;
        }
        times_left.into_iter().flatten().collect()
    }

    #[test]
    fn each_rule_keeps_the_newest_of_its_periods_in_any_input_order() {
        let mut times = hours();
        times.reverse();
        let expected = [
            "2027-01-05T09:00Z",
            "2027-01-05T08:00Z",
            "2027-01-04T23:00Z",
            "2027-01-03T23:00Z",
            "2026-12-31T23:00Z",
            "2026-12-27T23:00Z",
            "2026-11-30T23:00Z",
            "2025-12-31T23:00Z",
        ];
        assert_eq!(
            kept(&POLICY, &times),
            expected.map(|time| time.parse::<Timestamp>().unwrap())
        );
    }

    #[test]
    fn expiry_after_every_run_equals_one_expiry_at_the_end() {
        let mut times = Vec::new();
        for time in hours() {
            times.push(time);
            times = kept(&POLICY, &times);
            assert_eq!(times.last(), Some(&time));
        }
        assert_eq!(times, kept(&POLICY, &hours()));
    }

    #[test]
    fn a_policy_without_rules_keeps_all() {
        assert_eq!(kept(&Retention::default(), &hours()), hours());
    }
}
