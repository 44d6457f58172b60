//! Waiting for a disk that may be slow, or hang: content passes without it then.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::Store;
use crate::limits;

pub(super) struct Patience {
    /// Places of threads that wait: others are left for everything else.
    places: Arc<Semaphore>,
    /// When something took too long last, and has not come to an end since.
    late: Mutex<Option<Instant>>,
}

impl Default for Patience {
    fn default() -> Self {
        Self {
            places: Arc::new(Semaphore::new(limits::STORE_PLACES)),
            late: Mutex::default(),
        }
    }
}

impl Store {
    /// Does something that waits for the disk. `None` where that takes too long; nothing waits for it then for a while, or
    /// until it goes on.
    pub(crate) async fn ask<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Option<T> {
        let patience = &self.0.patience;
        let late = *patience.late.lock();
        if late.is_some_and(|since| since.elapsed() < limits::STORE_PAUSE) {
            return None;
        }
        let (store, places) = (self.clone(), Arc::clone(&patience.places));
        let began = Instant::now();
        let done = async move {
            let place = places.acquire_owned().await.ok()?;
            let done = boxed::spawn_blocking(move || {
                let _place = place;
                let done = work(&store);
                if began.elapsed() >= limits::STORE_TIME_MAX {
                    // It was slow, and does not hang.
                    *store.0.patience.late.lock() = None;
                }
                done
            });
            done.await.ok()
        };
        let done = timeout(limits::STORE_TIME_MAX, done).await;
        if done.is_err() {
            tracing::warn!(directory = %self.directory().display(), "the cache's disk is too slow; bypassing the cache temporarily");
            *patience.late.lock() = Some(Instant::now());
        }
        done.ok().flatten()
    }
}
