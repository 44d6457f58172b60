//! Timeouts that restart while a VM's memory is transferred to or from its state disk.

use std::time::Duration;

use cluster::Place;
use tokio::time::{sleep, timeout};

use crate::host::Shared;
use crate::machine::Guest;
use crate::moves::guest;
use crate::{Orders, limits};

/// Runs `work` within the resource's timeout. Returns `None` if that expires.
pub(crate) async fn limit<T>(
    host: &Shared,
    orders: &Orders,
    work: impl Future<Output = T>,
) -> Option<T> {
    let Ok(guest) = guest(orders) else {
        return timeout(orders.patience, work).await.ok();
    };
    tokio::select! {
        biased;
        result = work => Some(result),
        _ = stalled(host, guest, orders.patience) => None,
    }
}

/// Returns `time` once the VM's state disk has been idle for that long.
pub(crate) async fn stalled(host: &Shared, guest: Guest<'_>, time: Duration) -> Duration {
    match guest.machine.memory_on.clone() {
        Some(resource) => {
            let disk = host.disks.disk(&Place {
                resource,
                ..guest.place.clone()
            });
            idle_for(time, || disk.transferred()).await;
        }
        None => sleep(time).await,
    }
    time
}

async fn idle_for<F: Future<Output = Option<u64>>>(time: Duration, transferred: impl Fn() -> F) {
    let mut last = u64::MAX;
    loop {
        let progress = async {
            loop {
                sleep(limits::PROGRESS_INTERVAL).await;
                // The count restarts with the attach process.
                if let Some(bytes) = transferred().await
                    && bytes.saturating_sub(std::mem::replace(&mut last, bytes))
                        >= limits::PROGRESS_BYTES_MIN
                {
                    return;
                }
            }
        };
        if timeout(time, progress).await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// When a 60 s timeout expires, given the byte count at each second.
    async fn expiry(count: fn(u64) -> Option<u64>) -> u64 {
        let start = tokio::time::Instant::now();
        let seconds = || start.elapsed().as_secs();
        idle_for(Duration::from_secs(60), || {
            std::future::ready(count(seconds()))
        })
        .await;
        seconds()
    }

    #[tokio::test(start_paused = true)]
    async fn the_timeout_counts_from_the_last_progress() {
        assert_eq!(expiry(|at| Some(at.min(36_000) << 20)).await, 36_060);
        assert_eq!(expiry(|at| Some((at.min(1050) % 1000) << 20)).await, 1110);
    }

    #[tokio::test(start_paused = true)]
    async fn earlier_traffic_reservation_checks_and_silence_are_no_progress() {
        assert_eq!(expiry(|at| Some((1 << 30) + at * 4096)).await, 60);
        assert_eq!(expiry(|_| None).await, 60);
    }
}
