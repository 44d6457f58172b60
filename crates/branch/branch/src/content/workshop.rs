//! Where hashes are made: for each content once, whoever asks for them meanwhile, and on no more cores than there are.

use std::collections::HashMap;
use std::num::NonZero;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use boxed::JoinSet;
use parking_lot::{Mutex, RwLock};
use peerdist::ContentInformation;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

use super::hashes::{Hashes, Key, Known};
use super::hashing::HashError;
use crate::limits;

type Outcome = Result<Arc<Known>, Arc<HashError>>;

/// Hashes that are being made.
#[derive(Clone, Debug)]
pub(crate) struct Making {
    outcome: watch::Receiver<Option<Outcome>>,
    /// Bytes of the content that are done.
    pub(crate) done: Arc<AtomicU64>,
    goes_on: Arc<AtomicBool>,
}

impl Making {
    /// Has them made also when nobody waits any more.
    pub(crate) fn go_on(&self) {
        self.goes_on.store(true, Ordering::Release);
    }

    /// Waits for them.
    pub(crate) async fn outcome(&mut self) -> Outcome {
        let told = self.outcome.wait_for(Option::is_some).await;
        let told = told.ok().and_then(|outcome| outcome.clone());
        told.unwrap_or_else(|| Err(Arc::new(HashError::GivenUp)))
    }

    /// Waits for them, but not for longer than this.
    pub(crate) async fn within(&mut self, time: Duration) -> Option<Outcome> {
        timeout(time, self.outcome()).await.ok()
    }
}

/// Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Workshop(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    hashes: RwLock<Hashes>,
    making: Mutex<Under>,
    cores: Arc<Semaphore>,
    made: AtomicU64,
}

/// The other side of [`Making`].
#[derive(Clone, Debug)]
struct Begun {
    tell: watch::Sender<Option<Outcome>>,
    done: Arc<AtomicU64>,
    goes_on: Arc<AtomicBool>,
}

impl Begun {
    fn new(outcome: Option<Outcome>) -> Self {
        Self {
            tell: watch::Sender::new(outcome),
            done: Arc::default(),
            goes_on: Arc::default(),
        }
    }

    fn making(&self) -> Making {
        Making {
            outcome: self.tell.subscribe(),
            done: Arc::clone(&self.done),
            goes_on: Arc::clone(&self.goes_on),
        }
    }
}

#[derive(Debug, Default)]
struct Under {
    way: HashMap<Key, Begun>,
    tasks: JoinSet<()>,
}

impl Workshop {
    pub(crate) fn new(hashes: Hashes) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        Self(Arc::new(Inner {
            hashes: RwLock::new(hashes),
            making: Mutex::default(),
            cores: Arc::new(Semaphore::new(cores)),
            made: AtomicU64::new(0),
        }))
    }

    /// Where hashes are kept.
    pub(crate) fn hashes(&self) -> Hashes {
        self.0.hashes.read().clone()
    }

    /// Keeps them somewhere else from now on.
    pub(crate) fn move_to(&self, hashes: Hashes) {
        *self.0.hashes.write() = hashes;
    }

    /// Places for whoever computes hashes.
    pub(crate) fn cores(&self) -> Arc<Semaphore> {
        Arc::clone(&self.0.cores)
    }

    /// How often hashes were made since the service began.
    pub(crate) fn made(&self) -> u64 {
        self.0.made.load(Ordering::Relaxed)
    }

    /// Those of a content, where they are there already.
    pub(crate) async fn find(&self, key: Key) -> Option<Arc<Known>> {
        let hashes = self.hashes();
        if let Some(known) = hashes.at_hand(&key) {
            return Some(known);
        }
        let found = boxed::spawn_blocking(move || hashes.find(&key));
        found.await.ok()?
    }

    /// Forgets those that are not true any more.
    pub(crate) async fn forget(&self, key: Key) {
        let hashes = self.hashes();
        let _ = boxed::spawn_blocking(move || hashes.forget(&key)).await;
    }

    /// Makes those of a content, or joins who does. It ends when everybody who has a [`Making`] has gone, unless one of
    /// them let it go on. `None`: too much is being made.
    pub(crate) fn make<F>(
        &self,
        key: Key,
        lasting: bool,
        make: impl FnOnce(Arc<AtomicU64>) -> F,
    ) -> Option<Making>
    where
        F: Future<Output = Result<ContentInformation, HashError>> + Send + 'static,
    {
        let mut under = self.0.making.lock();
        while under.tasks.try_join_next().is_some() {}
        if let Some(begun) = under.way.get(&key) {
            return Some(begun.making());
        }
        if under.way.len() >= limits::HASHINGS_MAX {
            return None;
        }
        // Whoever looked before they were there, and comes here after.
        if let Some(known) = self.hashes().at_hand(&key) {
            return Some(Begun::new(Some(Ok(known))).making());
        }
        let begun = Begun::new(None);
        let (making, workshop) = (begun.making(), self.clone());
        let work = make(Arc::clone(&begun.done));
        under.way.insert(key, begun.clone());
        under.tasks.spawn(async move {
            let _end = End(workshop.clone(), key, Arc::clone(&begun.done));
            let Some(made) = workshop.while_wanted(key, &begun, work).await else {
                return;
            };
            let outcome = match made {
                Ok(information) => {
                    workshop.0.made.fetch_add(1, Ordering::Relaxed);
                    let known = Arc::new(Known::new(information));
                    let (hashes, kept) = (workshop.hashes(), Arc::clone(&known));
                    let keep = move || hashes.keep(key, &kept, lasting);
                    let _ = boxed::spawn_blocking(keep).await;
                    Ok(known)
                }
                Err(error) => Err(Arc::new(error)),
            };
            begun.tell.send_replace(Some(outcome));
        });
        Some(making)
    }

    /// Does something until it is done, or nobody wants it any more.
    async fn while_wanted<T>(
        &self,
        key: Key,
        begun: &Begun,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let mut work = std::pin::pin!(work);
        loop {
            let goes_on = begun.goes_on.load(Ordering::Acquire);
            tokio::select! {
                done = &mut work => return Some(done),
                () = begun.tell.closed(), if !goes_on => {}
            }
            // Whoever joins does it under this lock.
            let mut under = self.0.making.lock();
            if begun.tell.is_closed() && !begun.goes_on.load(Ordering::Acquire) {
                under.way.remove(&key);
                return None;
            }
        }
    }

    /// How many are being made.
    #[cfg(test)]
    pub(crate) fn under_way(&self) -> usize {
        self.0.making.lock().way.len()
    }
}

/// Takes what is under way off the list, however it ends: it, and not another one of its name.
struct End(Workshop, Key, Arc<AtomicU64>);

impl Drop for End {
    fn drop(&mut self) {
        let mut under = self.0.0.making.lock();
        let own = under.way.get(&self.1);
        if own.is_some_and(|begun| Arc::ptr_eq(&begun.done, &self.2)) {
            under.way.remove(&self.1);
        }
    }
}
