//! Who keeps the clock: chrony, then systemd's own, then what the kernel was told.

use crate::collect::{Roots, run};
use crate::facts::{Clock, Fact};

pub(super) fn look(roots: &Roots) -> Fact<Clock> {
    let mut tried = Vec::new();
    for source in [chrony, timedatectl, adjtimex] {
        match source() {
            Ok(clock) => return Fact::seen(clock.source.clone(), clock),
            Err(why) => tried.push(why),
        }
    }
    if roots.path("/run/systemd/timesync/synchronized").exists() {
        let source = "systemd-timesyncd".to_owned();
        let clock = Clock {
            synchronised: true,
            source: source.clone(),
            offset_us: None,
        };
        return Fact::seen(source, clock);
    }
    Fact::unknown("chronyc, timedatectl, adjtimex", tried.join("; "))
}

fn chrony() -> Result<Clock, String> {
    let text = run(&["chronyc", "-c", "-n", "tracking"])?.wanted()?;
    tracking(&text).ok_or_else(|| "cannot parse the output of chronyc".to_owned())
}

/// `chronyc -c tracking`: reference, name, stratum, time, offset in seconds, …, leap status.
fn tracking(text: &str) -> Option<Clock> {
    let fields: Vec<&str> = text.trim().split(',').collect();
    let stratum: u32 = fields.get(2)?.parse().ok()?;
    let offset: f64 = fields.get(4)?.parse().ok()?;
    let leap = fields.last()?;
    Some(Clock {
        synchronised: stratum > 0 && !leap.contains("Not"),
        source: "chrony".to_owned(),
        offset_us: microseconds(offset),
    })
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "bounded before; parts of a microsecond do not matter"
)]
fn microseconds(seconds: f64) -> Option<i64> {
    let value = seconds * 1e6;
    (value.abs() < 1e15).then_some(value as i64)
}

fn timedatectl() -> Result<Clock, String> {
    let text = run(&["timedatectl", "show", "--property=NTPSynchronized"])?.wanted()?;
    match text.trim() {
        "NTPSynchronized=yes" | "NTPSynchronized=no" => Ok(Clock {
            synchronised: text.contains("=yes"),
            source: "timedatectl".to_owned(),
            offset_us: None,
        }),
        other => Err(format!("unexpected output from timedatectl: `{other}`")),
    }
}

/// The kernel's own state, by the programs that print it.
fn adjtimex() -> Result<Clock, String> {
    let printed = run(&["adjtimex", "--print"])
        .or_else(|_| run(&["busybox", "adjtimex"]))?
        .wanted()?;
    status(&printed).ok_or_else(|| "cannot parse the output of adjtimex".to_owned())
}

/// `status: 8193` or `status: 0x40 (UNSYNC)`.
fn status(text: &str) -> Option<Clock> {
    const UNSYNC: u32 = 0x40;
    let line = text
        .lines()
        .find_map(|line| line.trim().strip_prefix("status:"))?;
    let word = line.split_whitespace().next()?;
    let bits = match word.strip_prefix("0x") {
        Some(hex) => u32::from_str_radix(hex, 16).ok()?,
        None => word.parse().ok()?,
    };
    Some(Clock {
        synchronised: bits & UNSYNC == 0,
        source: "adjtimex".to_owned(),
        offset_us: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_understood() {
        let good = "C0A80001,192.168.0.1,3,1700000000.1,-0.000012,0.1,0.1,1,0,0,0,0,64,Normal\n";
        let clock = tracking(good).unwrap();
        assert_eq!((clock.synchronised, clock.offset_us), (true, Some(-12)));
        let bad = "7F7F0101,,0,0.0,0.0,0,0,0,0,0,1,1,0.0,Not synchronised\n";
        assert!(!tracking(bad).unwrap().synchronised);
        assert!(tracking("").is_none());
        assert!(
            !status("    status:       0x40 (UNSYNC)\n")
                .unwrap()
                .synchronised
        );
        assert!(status("   status: 8193\n").unwrap().synchronised);
    }
}
