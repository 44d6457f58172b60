//! 30 days of CPU, memory, network and I/O usage of the host and its VMs.
//!
//! Once the files in `DATA_DIR/history` are loaded, sampling and queries use only memory. A separate loop writes the
//! changes, so a disk that fills or hangs later delays neither. Each node records a VM while the VM runs there, and
//! [`of_vm`] merges the parts.

mod limits;
mod peers;
mod sample;
mod series;
mod store;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use changes::Admin;
use cluster_ops::ClusterHost;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

pub use peers::{PeerQuery, VM_HISTORY, of_vm};
use sample::Reading;
pub use store::Store;

/// Loads the stored history, then samples and saves until the future is dropped.
#[boxed::future]
pub async fn follow(store: Arc<Store>, admin: Admin, cluster: ClusterHost) {
    let (loading, directory) = (Arc::clone(&store), admin.data_dir().history());
    let _ = tasks::blocking(move || loading.load(&directory)).await;
    let sampled = Notify::new();
    let saving = async {
        loop {
            sampled.notified().await;
            save(&store).await;
            sleep(limits::SAVE_INTERVAL).await;
        }
    };
    tokio::join!(keep_sampling(&store, &admin, &cluster, &sampled), saving);
}

/// Saves the latest samples when the service stops. Gives up on a disk that does not respond.
#[boxed::future]
pub async fn close(store: &Arc<Store>) {
    if timeout(limits::CLOSE_TIME_MAX, save(store)).await.is_err() {
        tracing::warn!("timed out saving the usage history");
    }
}

async fn save(store: &Arc<Store>) {
    let store = Arc::clone(store);
    let _ = tasks::blocking(move || store.save()).await;
}

async fn keep_sampling(store: &Store, admin: &Admin, cluster: &ClusterHost, sampled: &Notify) {
    let mut previous = read_all(admin, cluster).await;
    sleep(limits::SAMPLE_INTERVAL_MIN).await;
    loop {
        let readings = read_all(admin, cluster).await;
        for (name, reading) in &readings {
            if let Some(point) = previous.get(name).and_then(|before| reading.since(before)) {
                store.record(name, point);
            }
        }
        previous = readings;
        sampled.notify_one();
        sleep(until_next_step(Duration::from_millis(node::clock()))).await;
    }
}

async fn read_all(admin: &Admin, cluster: &ClusterHost) -> BTreeMap<String, Reading> {
    let (at, clock) = (tasks::now(), Duration::from_millis(node::clock()));
    let mut counters = Vec::new();
    match sample::of_host(&admin.san().devices()) {
        Ok(host) => counters.push((store::HOST.to_owned(), host)),
        Err(error) => tracing::debug!(%error, "cannot measure the host's resource usage"),
    }
    if let Some(node) = cluster.node() {
        for vm in node.vm_usage(limits::QEMU_TIME_MAX).await {
            counters.push((store::vm_name(&vm.uuid), sample::of_vm(&vm)));
        }
    }
    let stamp = |(name, counters)| {
        (
            name,
            Reading {
                at,
                clock,
                counters,
            },
        )
    };
    counters.into_iter().map(stamp).collect()
}

/// Aligns samples with the wall clock, so that timer drift never leaves a step without a sample.
fn until_next_step(clock: Duration) -> Duration {
    let earliest = (clock + limits::SAMPLE_INTERVAL_MIN).as_secs();
    Duration::from_secs((earliest + 1).next_multiple_of(limits::SAMPLE_SECONDS)) - clock
}
