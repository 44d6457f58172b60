//! Exclusive claim on a local disk for the duration of one operation.

use std::collections::HashSet;
use std::sync::Arc;

use parking_lot::Mutex;

/// A disk that something is being done to, until this is dropped.
#[derive(Debug)]
pub struct DiskClaim {
    disks: Arc<Mutex<HashSet<String>>>,
    disk: String,
}

impl Drop for DiskClaim {
    fn drop(&mut self) {
        self.disks.lock().remove(&self.disk);
    }
}

impl DiskClaim {
    pub(super) const fn new(disks: Arc<Mutex<HashSet<String>>>, disk: String) -> Self {
        Self { disks, disk }
    }
}
