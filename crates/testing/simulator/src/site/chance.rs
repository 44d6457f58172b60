//! Random numbers by who asks for them, and hosts that stand still.
//!
//! In which order tasks run that are ready at the same moment is not quite the same each time (tokio draws
//! lots among those who wait for one watch). So each asker has numbers of its own, and nobody's depend on
//! who else was faster.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use fastrand::Rng;
use parking_lot::Mutex;

/// Who asks.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Who {
    /// Whoever brings trouble.
    Faults,
    /// Whoever looks at the cluster from outside.
    Client,
    /// Whoever wants the virtual machine elsewhere.
    Traveller,
    /// A host.
    Host(usize),
    /// The QEMUs of a host.
    Guest(usize),
    /// The witness LUN, for the commands of a host.
    Array(usize),
    /// Messages from one host to another.
    Wire(usize, usize),
}

impl Who {
    const fn number(self) -> u64 {
        match self {
            Self::Faults => 1,
            Self::Client => 2,
            Self::Traveller => 3,
            Self::Host(host) => 100 + host as u64,
            Self::Guest(host) => 1000 + host as u64,
            Self::Array(host) => 2000 + host as u64,
            Self::Wire(from, to) => 10_000 + 100 * from as u64 + to as u64,
        }
    }
}

/// All chance of a run.
#[derive(Debug)]
pub(super) struct Chance {
    seed: u64,
    askers: Mutex<BTreeMap<Who, Rng>>,
}

impl Chance {
    pub(super) const fn new(seed: u64) -> Self {
        Self {
            seed,
            askers: Mutex::new(BTreeMap::new()),
        }
    }

    /// A number from 0 to `most`.
    pub(super) fn within(&self, who: Who, most: u64) -> u64 {
        let mut askers = self.askers.lock();
        let seed = self.seed ^ who.number().wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let rng = askers.entry(who).or_insert_with(|| Rng::with_seed(seed));
        rng.u64(0..=most)
    }

    /// True once in so many times.
    pub(super) fn one_in(&self, who: Who, times: u64) -> bool {
        self.within(who, times - 1) == 0
    }
}

/// Whether the processes of a host make no step.
#[derive(Debug, Default)]
pub(super) struct Pause {
    inside: Mutex<(bool, Vec<Waker>)>,
}

impl Pause {
    pub(super) fn is_still(&self) -> bool {
        self.inside.lock().0
    }

    pub(super) fn set(&self, still: bool) {
        let wakers = {
            let mut inside = self.inside.lock();
            inside.0 = still;
            std::mem::take(&mut inside.1)
        };
        wakers.into_iter().for_each(Waker::wake);
    }

    /// What this host does: while it stands still, that does, too.
    pub(super) fn keep<F: Future>(self: &Arc<Self>, future: F) -> Kept<F> {
        Kept {
            pause: Arc::clone(self),
            future: Box::pin(future),
        }
    }

    /// Returns when the host does not stand still.
    pub(super) async fn over(self: &Arc<Self>) {
        self.keep(std::future::ready(())).await;
    }
}

/// See [`Pause::keep`].
pub(super) struct Kept<F> {
    pause: Arc<Pause>,
    future: Pin<Box<F>>,
}

impl<F: Future> Future for Kept<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        {
            let mut inside = self.pause.inside.lock();
            if inside.0 {
                if !inside.1.iter().any(|waker| waker.will_wake(cx.waker())) {
                    inside.1.push(cx.waker().clone());
                }
                return Poll::Pending;
            }
        }
        self.future.as_mut().poll(cx)
    }
}
