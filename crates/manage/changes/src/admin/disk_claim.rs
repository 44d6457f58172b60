//! Disks that something is being done to.

use std::collections::HashSet;
use std::sync::Arc;

use parking_lot::Mutex;

/// A disk that something is being done to, until this is dropped.
#[derive(Debug)]
pub(crate) struct AtWork {
    disks: Arc<Mutex<HashSet<String>>>,
    disk: String,
}

impl Drop for AtWork {
    fn drop(&mut self) {
        self.disks.lock().remove(&self.disk);
    }
}

impl AtWork {
    pub(super) const fn new(disks: Arc<Mutex<HashSet<String>>>, disk: String) -> Self {
        Self { disks, disk }
    }
}
