//! Counters that limit the use of a resource, and the rate of an event.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::limits;
use crate::network::source_of;

/// The part of `total` that the source of `client` may use.
pub(super) fn share_of(total: usize, client: IpAddr) -> usize {
    match client.to_canonical().is_loopback() {
        true => total,
        false => total / limits::SOURCE_SHARE,
    }
}

/// A limited resource that no single source can exhaust.
pub(super) struct Quota {
    total: usize,
    used: Mutex<Used>,
}

#[derive(Default)]
struct Used {
    total: usize,
    by_source: HashMap<u64, usize>,
}

/// A part of a [`Quota`], returned on drop.
pub(super) struct Permit {
    quota: Arc<Quota>,
    source: u64,
    amount: usize,
}

impl Quota {
    pub(super) fn new(total: usize) -> Arc<Self> {
        Arc::new(Self {
            total,
            used: Mutex::default(),
        })
    }

    pub(super) fn take(self: &Arc<Self>, client: IpAddr, amount: usize) -> Option<Permit> {
        let source = source_of(client);
        let mut used = self.used.lock();
        let own = used.by_source.get(&source).unwrap_or(&0) + amount;
        if used.total + amount > self.total || own > share_of(self.total, client) {
            return None;
        }
        used.total += amount;
        used.by_source.insert(source, own);
        Some(Permit {
            quota: Arc::clone(self),
            source,
            amount,
        })
    }

    pub(super) fn used(&self) -> usize {
        self.used.lock().total
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut used = self.quota.used.lock();
        used.total -= self.amount;
        let own = used.by_source.remove(&self.source).unwrap_or(0);
        if own > self.amount {
            used.by_source.insert(self.source, own - self.amount);
        }
    }
}

/// Counts events within [`limits::RATE_PERIOD`] of the first.
#[derive(Clone, Copy, Default)]
pub(super) struct Rate(Option<(Instant, u32)>);

impl Rate {
    fn current(&self) -> Option<(Instant, u32)> {
        self.0
            .filter(|(first, _)| first.elapsed() < limits::RATE_PERIOD)
    }

    pub(super) fn count(&self) -> u32 {
        self.current().map_or(0, |(_, count)| count)
    }

    /// Counts an event, and returns the new count.
    pub(super) fn add(&mut self) -> u32 {
        let (first, count) = self.current().unwrap_or_else(|| (Instant::now(), 0));
        self.0.insert((first, count.saturating_add(1))).1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_source_cannot_exhaust_a_quota() {
        let quota = Quota::new(8);
        let take = |host, amount| quota.take([10, 0, 0, host].into(), amount);
        let first = take(1, 2).unwrap();
        assert!(take(1, 1).is_none());
        let others = [2, 3, 4].map(|host| take(host, 2).unwrap());
        assert!(take(5, 1).is_none());
        drop(first);
        assert!(take(1, 2).is_some());
        drop(others);
        assert_eq!(quota.used(), 0);
        assert!(quota.used.lock().by_source.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_rate_starts_again_after_its_period() {
        let mut rate = Rate::default();
        assert_eq!(rate.add(), 1);
        tokio::time::advance(limits::RATE_PERIOD / 2).await;
        assert_eq!(rate.add(), 2);
        tokio::time::advance(limits::RATE_PERIOD / 2).await;
        assert_eq!((rate.count(), rate.add()), (0, 1));
    }
}
