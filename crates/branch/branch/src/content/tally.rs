//! What has left this server, what did not have to, and what is on its way.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use hyper::body::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::limits;

/// Bytes since the service began.
#[derive(Debug)]
pub(crate) struct Tally {
    /// For what was made for one answer alone.
    room: Arc<Semaphore>,
    published: AtomicU64,
    /// Of contents whose hashes went in their place.
    replaced: AtomicU64,
    /// That clients asked for afterwards, as their branch did not have them.
    missing: AtomicU64,
}

impl Default for Tally {
    fn default() -> Self {
        Self {
            room: Arc::new(Semaphore::new(limits::ANSWERS_BYTES_MAX)),
            published: AtomicU64::default(),
            replaced: AtomicU64::default(),
            missing: AtomicU64::default(),
        }
    }
}

/// Bytes, and their room until they have been sent.
struct Held {
    bytes: Vec<u8>,
    _room: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Tally {
    /// Takes what was made for one answer, as long as there is room for more of that.
    pub(crate) fn hold(&self, bytes: Vec<u8>) -> Option<Bytes> {
        let length = bytes.len().try_into().ok()?;
        let room = Arc::clone(&self.room).try_acquire_many_owned(length).ok()?;
        Some(Bytes::from_owner(Held { bytes, _room: room }))
    }

    /// So many bytes of content leave; some because the branch does not have them.
    pub(crate) fn sent(&self, bytes: usize, missing: bool) {
        self.published.fetch_add(bytes as u64, Ordering::Relaxed);
        if missing {
            self.missing.fetch_add(bytes as u64, Ordering::Relaxed);
        }
    }

    /// Hashes leave in place of so many bytes.
    pub(crate) fn replaced(&self, bytes: u64) {
        self.replaced.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Bytes that were sent as content.
    pub(crate) fn published(&self) -> u64 {
        self.published.load(Ordering::Relaxed)
    }

    /// Bytes that clients did not need to be sent.
    pub(crate) fn spared(&self) -> u64 {
        let replaced = self.replaced.load(Ordering::Relaxed);
        replaced.saturating_sub(self.missing.load(Ordering::Relaxed))
    }
}
