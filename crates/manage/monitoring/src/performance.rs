//! I/O history of the devices, for charts: the last hour in steps of 15 seconds and the last day in steps of ten
//! minutes. It is kept in memory and lost at a restart.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::view::{Performance, Rates};
use changes::Admin;
use jiff::Timestamp;
use parking_lot::Mutex;
use san_config::info::{DeviceCounters, DeviceInfo};
use tokio::time::{MissedTickBehavior, interval};

/// Between two looks at the counters.
const STEP: Duration = Duration::from_secs(15);
/// Points of the last hour.
const HOUR: usize = 240;
/// Steps of the last hour in one of the last day.
const COARSE: usize = 40;
/// Points of the last day.
const DAY: usize = 144;

/// The figures of all devices.
#[derive(Debug, Default)]
pub struct History(Mutex<Kept>);

#[derive(Debug, Default)]
struct Kept {
    last: Option<(Instant, BTreeMap<String, DeviceCounters>)>,
    taken: Timestamp,
    all: Series,
    devices: BTreeMap<String, Series>,
}

#[derive(Debug, Default)]
struct Series {
    hour: VecDeque<Rates>,
    day: VecDeque<Rates>,
    /// Steps since the last point of the day.
    since: usize,
}

/// Looks at the counters, for ever.
#[boxed::future]
pub async fn follow(history: Arc<History>, admin: Admin) {
    let mut steps = interval(STEP);
    steps.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        steps.tick().await;
        let devices = admin.san().devices();
        history.take(&devices, tasks::now());
    }
}

impl History {
    fn take(&self, devices: &[DeviceInfo], now: Instant) {
        let counters = devices
            .iter()
            .map(|device| (device.name.clone(), device.counters));
        let counters: BTreeMap<String, DeviceCounters> = counters.collect();
        let mut kept = self.0.lock();
        let before = kept.last.replace((now, counters.clone()));
        let Some((then, before)) = before else {
            return;
        };
        let seconds = now.saturating_duration_since(then).as_secs_f64();
        if seconds <= 0.0 {
            return;
        }
        kept.taken = Timestamp::now();
        let mut all = Difference::default();
        kept.devices.retain(|name, _| counters.contains_key(name));
        for (name, now) in &counters {
            let difference = Difference::of(before.get(name), now);
            all.add(&difference);
            // A device that was never used takes no memory.
            if difference.commands > 0 || kept.devices.contains_key(name) {
                let series = kept.devices.entry(name.clone()).or_default();
                series.push(difference.rates(seconds));
            }
        }
        kept.all.push(all.rates(seconds));
    }

    /// Those of a device, or of all together.
    pub fn of(&self, device: Option<&str>, day: bool) -> Performance {
        let kept = self.0.lock();
        let series = match device {
            Some(name) => kept.devices.get(name),
            None => Some(&kept.all),
        };
        let steps = if day { COARSE } else { 1 };
        let points = series.map_or_else(Vec::new, |series| {
            let points = if day { &series.day } else { &series.hour };
            points.iter().copied().collect()
        });
        let late = match series {
            Some(series) if day => STEP * u32::try_from(series.since).unwrap_or_default(),
            _ => Duration::ZERO,
        };
        Performance {
            step: u32::try_from(STEP.as_secs()).unwrap_or(u32::MAX)
                * u32::try_from(steps).unwrap_or(1),
            end: (kept.taken - late).to_string(),
            points,
        }
    }

    /// What went over each device in the last step.
    pub fn now(&self) -> BTreeMap<String, Rates> {
        let kept = self.0.lock();
        let last = |(name, series): (&String, &Series)| Some((name.clone(), *series.hour.back()?));
        kept.devices.iter().filter_map(last).collect()
    }
}

impl Series {
    fn push(&mut self, rates: Rates) {
        push(&mut self.hour, rates, HOUR);
        self.since += 1;
        if self.since == COARSE {
            self.since = 0;
            let lately = self.hour.iter().rev().take(COARSE);
            push(&mut self.day, mean(lately), DAY);
        }
    }
}

fn push(points: &mut VecDeque<Rates>, point: Rates, most: usize) {
    points.push_back(point);
    if points.len() > most {
        points.pop_front();
    }
}

/// The mean of some points; of the times of commands that of the points at which there were any.
fn mean<'a>(points: impl Iterator<Item = &'a Rates>) -> Rates {
    let (mut sum, mut count, mut busy) = (Rates::default(), 0.0_f32, 0.0_f32);
    for point in points {
        count += 1.0;
        busy += if point.latency > 0.0 { 1.0 } else { 0.0 };
        sum.reads += point.reads;
        sum.writes += point.writes;
        sum.bytes_read += point.bytes_read;
        sum.bytes_written += point.bytes_written;
        sum.latency += point.latency;
        sum.cache_hits += point.cache_hits;
        sum.cache_misses += point.cache_misses;
    }
    let count = count.max(1.0);
    Rates {
        reads: sum.reads / count,
        writes: sum.writes / count,
        bytes_read: sum.bytes_read / count,
        bytes_written: sum.bytes_written / count,
        latency: sum.latency / busy.max(1.0),
        cache_hits: sum.cache_hits / count,
        cache_misses: sum.cache_misses / count,
    }
}

/// What was counted between two looks.
#[derive(Debug, Default)]
struct Difference {
    reads: u64,
    writes: u64,
    bytes_read: u64,
    bytes_written: u64,
    commands: u64,
    micros: u64,
    cache_hits: u64,
    cache_misses: u64,
}

impl Difference {
    /// A device that was opened anew counts from nothing.
    fn of(before: Option<&DeviceCounters>, now: &DeviceCounters) -> Self {
        let commands = |counters: &DeviceCounters| counters.latency.iter().sum::<u64>();
        let before = before.filter(|before| commands(before) <= commands(now));
        let none = DeviceCounters::default();
        let before = before.unwrap_or(&none);
        Self {
            reads: now.reads.saturating_sub(before.reads),
            writes: now.writes.saturating_sub(before.writes),
            bytes_read: now.bytes_read.saturating_sub(before.bytes_read),
            bytes_written: now.bytes_written.saturating_sub(before.bytes_written),
            commands: commands(now) - commands(before),
            micros: now.micros.saturating_sub(before.micros),
            cache_hits: now.cache_hits.saturating_sub(before.cache_hits),
            cache_misses: now.cache_misses.saturating_sub(before.cache_misses),
        }
    }

    const fn add(&mut self, other: &Self) {
        self.reads += other.reads;
        self.writes += other.writes;
        self.bytes_read += other.bytes_read;
        self.bytes_written += other.bytes_written;
        self.commands += other.commands;
        self.micros += other.micros;
        self.cache_hits += other.cache_hits;
        self.cache_misses += other.cache_misses;
    }

    fn rates(&self, seconds: f64) -> Rates {
        let rate = |count: u64| quotient(count, seconds);
        Rates {
            reads: rate(self.reads),
            writes: rate(self.writes),
            bytes_read: rate(self.bytes_read),
            bytes_written: rate(self.bytes_written),
            latency: quotient(self.micros, 1000.0 * self.commands.max(1) as f64),
            cache_hits: rate(self.cache_hits),
            cache_misses: rate(self.cache_misses),
        }
    }
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "a chart shows three digits"
)]
fn quotient(count: u64, of: f64) -> f32 {
    (count as f64 / of) as f32
}

#[cfg(test)]
mod tests {
    use super::*;

    fn device(name: &str, reads: u64) -> DeviceInfo {
        let text = format!(
            r#"{{"name":"{name}","kind":"ram","path":null,"size":0,"block_size":512,"state":"ready","cache":"none",
            "serial":"","naa":"","reservations":{{"generation":0,"persistent":false,"kind":null,"holder":null,
            "registrations":[]}},"running":0,"counters":{}}}"#,
            serde_json::to_string(&DeviceCounters {
                reads,
                bytes_read: reads * 512,
                latency: std::array::from_fn(|place| if place == 4 { reads } else { 0 }),
                micros: reads * 2000,
                ..DeviceCounters::default()
            })
            .unwrap()
        );
        serde_json::from_str(&text).unwrap()
    }

    #[test]
    fn counters_become_rates() {
        let figures = History::default();
        let begin = tasks::now();
        let at = |step: u32| begin + STEP * step;
        figures.take(&[device("a", 100), device("idle", 0)], at(0));
        assert!(figures.of(None, false).points.is_empty());
        figures.take(&[device("a", 250), device("idle", 0)], at(1));
        let point = figures.of(Some("a"), false).points[0];
        assert_eq!(
            (point.reads, point.bytes_read, point.latency),
            (10.0, 5120.0, 2.0)
        );
        assert_eq!(figures.of(None, false).points, [point]);
        assert_eq!(figures.now().keys().collect::<Vec<_>>(), ["a"]);
        // It was opened anew, and is gone then.
        figures.take(&[device("a", 15)], at(2));
        assert_eq!(figures.of(Some("a"), false).points[1].reads, 1.0);
        figures.take(&[], at(3));
        assert!(figures.now().is_empty());
    }

    #[test]
    fn a_day_is_kept_in_larger_steps_and_no_more() {
        let figures = History::default();
        let begin = tasks::now();
        let steps = u32::try_from(COARSE * (DAY + 2)).unwrap();
        for step in 0..=steps {
            figures.take(&[device("a", 15 * u64::from(step))], begin + STEP * step);
        }
        let (hour, day) = (figures.of(Some("a"), false), figures.of(Some("a"), true));
        assert_eq!((hour.points.len(), hour.step), (HOUR, 15));
        assert_eq!((day.points.len(), day.step), (DAY, 600));
        assert!(
            day.points
                .iter()
                .all(|point| (point.reads - 1.0).abs() < 0.01)
        );
    }
}
