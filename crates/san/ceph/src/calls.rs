//! The running calls of one client. Fencing the client ends every wait for them.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use slab::Slab;

use crate::limits::{CALL_TIMEOUT, CALLS_MAX};
use crate::sys::Outcome;

#[derive(Debug, Default)]
pub(crate) struct Calls {
    fenced: AtomicBool,
    waiters: Mutex<Slab<Option<Waker>>>,
    /// Each thread that runs a call holds a reference.
    threads: Arc<()>,
}

impl Calls {
    pub(crate) fn is_fenced(&self) -> bool {
        self.fenced.load(Ordering::SeqCst)
    }

    pub(crate) fn fence(&self) {
        self.fenced.store(true, Ordering::SeqCst);
        let mut waiters = self.waiters.lock();
        let wakers: Vec<_> = waiters
            .iter_mut()
            .filter_map(|(_, waker)| waker.take())
            .collect();
        drop(waiters);
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Starts an asynchronous call, unless the client is fenced. `submit` must fail or have the slot filled.
    pub(crate) fn start<T>(
        self: &Arc<Self>,
        submit: impl FnOnce(Arc<Slot<T>>) -> Outcome<()>,
    ) -> Pending<T> {
        let slot = Arc::new(Slot {
            calls: Arc::clone(self),
            key: self.waiters.lock().insert(None),
            outcome: Mutex::new(None),
        });
        if !self.is_fenced()
            && let Err(errno) = submit(Arc::clone(&slot))
        {
            slot.fill(Err(errno));
        }
        Pending(slot)
    }

    /// Starts a blocking call on its own thread.
    pub(crate) fn spawn<T: Send + 'static>(
        self: &Arc<Self>,
        call: impl FnOnce() -> Outcome<T> + Send + 'static,
    ) -> Pending<T> {
        self.start(|slot| {
            if Arc::strong_count(&self.threads) > CALLS_MAX {
                return Err(libc::EAGAIN);
            }
            let counted = Arc::clone(&self.threads);
            let spawned = thread::Builder::new()
                .name("ceph-call".to_owned())
                .spawn(move || {
                    slot.fill(call());
                    drop(counted);
                });
            spawned.map(drop).map_err(|_| libc::EAGAIN)
        })
    }

    /// Runs a blocking call, and waits for at most [`CALL_TIMEOUT`].
    pub(crate) fn run<T: Send + 'static>(
        self: &Arc<Self>,
        call: impl FnOnce() -> Outcome<T> + Send + 'static,
    ) -> Outcome<T> {
        self.spawn(call).wait(CALL_TIMEOUT)
    }
}

/// Receives the outcome of one call.
pub(crate) struct Slot<T> {
    calls: Arc<Calls>,
    key: usize,
    outcome: Mutex<Option<Outcome<T>>>,
}

impl<T> Slot<T> {
    pub(crate) fn fill(&self, outcome: Outcome<T>) {
        if matches!(outcome, Err(libc::ESHUTDOWN)) {
            self.calls.fence();
        }
        *self.outcome.lock() = Some(outcome);
        let waker = self.calls.waiters.lock()[self.key].take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl<T> Drop for Slot<T> {
    fn drop(&mut self) {
        self.calls.waiters.lock().remove(self.key);
    }
}

/// A running call. Dropping it does not cancel the call.
pub(crate) struct Pending<T>(Arc<Slot<T>>);

impl<T> Future for Pending<T> {
    type Output = Outcome<T>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let slot = &self.0;
        // Held until the waker is registered, so that `fill` cannot miss the waker.
        let mut outcome = slot.outcome.lock();
        if outcome.is_none() {
            slot.calls.waiters.lock()[slot.key] = Some(context.waker().clone());
        }
        if slot.calls.is_fenced() {
            return Poll::Ready(Err(libc::ESHUTDOWN));
        }
        outcome.take().map_or(Poll::Pending, Poll::Ready)
    }
}

impl<T> Pending<T> {
    pub(crate) fn wait(mut self, timeout: Duration) -> Outcome<T> {
        self.try_wait(timeout).unwrap_or(Err(libc::ETIMEDOUT))
    }

    #[expect(clippy::disallowed_methods, reason = "Ceph runs on the real clock")]
    pub(crate) fn try_wait(&mut self, timeout: Duration) -> Option<Outcome<T>> {
        let started = Instant::now();
        loop {
            if let Poll::Ready(outcome) = poll_on_thread(Pin::new(&mut *self)) {
                return Some(outcome);
            }
            thread::park_timeout(timeout.checked_sub(started.elapsed())?);
        }
    }
}

struct Unpark(thread::Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

fn poll_on_thread<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    future.poll(&mut Context::from_waker(&waker))
}

/// Blocks the thread until an asynchronous call of this crate ends or its client is fenced.
pub fn block_on<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    loop {
        match poll_on_thread(future.as_mut()) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blocklisted_call_ends_waiting_calls_and_prevents_new_ones() {
        let calls = Arc::new(Calls::default());
        let mut stuck = calls.start::<()>(|_| Ok(()));
        assert_eq!(stuck.try_wait(Duration::ZERO), None);
        drop(calls.spawn::<()>(|| Err(libc::ESHUTDOWN)));
        assert_eq!(stuck.wait(CALL_TIMEOUT), Err(libc::ESHUTDOWN));
        let late = calls.start::<()>(|_| panic!("submitted after fencing"));
        assert_eq!(block_on(late), Err(libc::ESHUTDOWN));
    }
}
