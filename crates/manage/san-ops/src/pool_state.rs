//! The running work on this SAN's pools, in memory.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};

use api::pools::PoolView;
use iscsi_target::snapshot::usage::Usage;
use parking_lot::Mutex;
use tasks::Running;

/// Creations, quota reservations and the last measurements.
#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) creations: Mutex<Vec<Arc<Creation>>>,
    /// Locked from measuring a pool until its new reservation is recorded.
    pub(crate) reservations: tokio::sync::Mutex<Vec<Weak<Reservation>>>,
    pub(crate) views: Mutex<Vec<PoolView>>,
    /// The IDs of the pools that are stopped because their NFS server has lost writes.
    pub(crate) stopped: Mutex<HashSet<String>>,
    /// The measurements of snapshots, by pool name.
    pub(crate) usage: Mutex<HashMap<String, Arc<Mutex<Usage>>>>,
}

/// A creation of volumes that is running, or whose failure the cluster has not fetched yet.
#[derive(Debug)]
pub(crate) struct Creation {
    pub(crate) pool_id: String,
    pub(crate) volume_ids: Vec<String>,
    pub(crate) running: Running,
    /// Total size of the finished volumes. The task has the progress of the current one.
    pub(crate) finished: AtomicU64,
}

/// Space that counts against a pool's quota until this is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    pub(crate) pool_id: String,
    /// IDs and future sizes of new or growing volumes.
    pub(crate) volumes: Vec<(String, u64)>,
    /// Bytes in new snapshots.
    pub(crate) snapshots: u64,
}
