//! Estimates when file systems will be full, from their average growth over the last week.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use api::health::FileSystemSpace;
use parking_lot::Mutex;

use crate::{limits, probe};

/// Samples of Unix time and used bytes, oldest first, by mount point.
#[derive(Debug, Default)]
pub(crate) struct Trends(BTreeMap<String, Vec<(i64, u64)>>);

impl Trends {
    /// Records the usage at Unix time `now`, and sets `days_until_full`.
    pub(crate) fn estimate(&mut self, file_systems: &mut [FileSystemSpace], now: i64) {
        self.0.retain(|_, samples| {
            samples.retain(|(time, _)| now.abs_diff(*time) <= limits::TREND_WINDOW.unsigned_abs());
            !samples.is_empty()
        });
        for space in file_systems {
            if self.0.len() >= limits::TRENDS_MAX && !self.0.contains_key(&space.mount_point) {
                continue;
            }
            let samples = self.0.entry(space.mount_point.clone()).or_default();
            if samples
                .last()
                .is_none_or(|(time, _)| now - time >= limits::TREND_STEP)
            {
                samples.push((now, space.used));
            }
            space.days_until_full = samples.first().and_then(|(time, used)| {
                let (span, growth) = (now - time, space.used.saturating_sub(*used));
                let days = || space.free as f64 / growth as f64 * span as f64 / 86_400.0;
                (span >= limits::TREND_SPAN_MIN && growth > 0).then(days)
            });
        }
    }
}

/// Loads the trends from `file`, then saves them when they have changed. A damaged file only restarts the estimates.
pub(crate) async fn persist(trends: Arc<Mutex<Trends>>, file: PathBuf) {
    let mut saved = probe::read(file.clone()).await.unwrap_or_default();
    if let Ok(loaded) = serde_json::from_slice(&saved) {
        trends.lock().0 = loaded;
    }
    loop {
        tokio::time::sleep(limits::TREND_SAVE).await;
        let bytes = serde_json::to_vec(&trends.lock().0).unwrap_or_default();
        if bytes == saved {
            continue;
        }
        let file = file.clone();
        match probe::detached(move || atomic_file::write(&file, &bytes).map(|()| bytes)).await {
            Some(Ok(bytes)) => saved = bytes,
            Some(Err(error)) => tracing::warn!(%error, "cannot save the capacity trends"),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn days(trends: &mut Trends, hour: i64, used: u64) -> Option<f64> {
        let mut all = [FileSystemSpace {
            used,
            free: 1000 - used,
            ..FileSystemSpace::default()
        }];
        trends.estimate(&mut all, hour * 3600);
        all[0].days_until_full
    }

    #[test]
    fn the_estimate_follows_the_last_week() {
        let mut trends = Trends::default();
        assert_eq!(days(&mut trends, 0, 100), None);
        assert_eq!(days(&mut trends, 12, 50), None);
        assert_eq!(days(&mut trends, 24, 200), Some(8.0));
        for hour in 25..1000 {
            assert_eq!(days(&mut trends, hour, 200).is_some(), hour <= 12 + 168);
        }
        assert_eq!(trends.0[""].len(), 169);
        assert_eq!(days(&mut trends, 800, 300), None, "the clock was set back");
    }
}
