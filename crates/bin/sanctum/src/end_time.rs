//! Parses the value of `--until`.

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp};

pub(crate) fn parse(text: &str) -> Result<Timestamp, String> {
    let (text, zone) = (text.trim(), TimeZone::system());
    if text.ends_with(['m', 'M']) {
        return Err("the unit m is ambiguous: use mo for months or min for minutes".to_owned());
    }
    let local = |_| zone.to_timestamp(text.parse::<DateTime>()?);
    let from_now = |_| {
        let now = Timestamp::now().to_zoned_datetime(zone.clone());
        now.checked_add(text.parse::<Span>()?)
            .map(|end| end.timestamp())
    };
    let time = text.parse::<Timestamp>().or_else(local).or_else(from_now);
    time.map_err(|_| {
        "expected a duration (12h, 30d, 6mo, 1y), a date (2030-01-31) or an RFC 3339 time"
            .to_owned()
    })
}
