//! The decorator that saves old data before a change.

use std::collections::VecDeque;
use std::sync::Arc;
use std::thread;

use arc_swap::ArcSwap;
use disk::{Disk, DiskError, Execution, Extent, Reply, Request};
use parking_lot::{Condvar, Mutex};
use ring::Io;
use tokio::sync::oneshot;

use super::capture::Capture;
use super::error::{Error, ErrorKind};
use crate::limits::{SNAPSHOT_THREAD_IDLE_TIME, SNAPSHOT_THREADS_MAX, SNAPSHOT_WRITE_WAIT_MAX};
use crate::stack::Layer;

/// Name of the snapshot layer.
pub const LAYER: &str = "snapshot";

/// The unfinished and temporary snapshots of a device. Clones share their state.
#[derive(Clone, Debug, Default)]
pub(super) struct Captures {
    active: Arc<ArcSwap<Vec<Arc<Capture>>>>,
    queue: Arc<Mutex<Queue>>,
    queued: Arc<Condvar>,
}

/// Changes that wait for a thread. The unit's gate limits their number.
#[derive(Debug, Default)]
struct Queue {
    waiting: VecDeque<(Vec<Extent>, oneshot::Sender<()>)>,
    threads: usize,
}

impl Captures {
    pub(super) fn add(&self, capture: &Arc<Capture>) {
        let new = std::slice::from_ref(capture);
        self.active.rcu(|all| [all.as_slice(), new].concat());
    }

    pub(super) fn remove(&self, capture: &Arc<Capture>) {
        self.active.rcu(|all| {
            let others = all.iter().filter(|other| !Arc::ptr_eq(other, capture));
            others.cloned().collect::<Vec<_>>()
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.active.load().is_empty()
    }

    pub(super) fn fail_all(&self, error: &Error) {
        for capture in self.active.load().iter() {
            capture.fail(error.clone());
        }
    }

    /// Saves the old data of a change for all snapshots. Blocks.
    pub(super) fn preserve(&self, extents: &[Extent]) {
        for capture in self.active.load_full().iter() {
            capture.preserve(extents);
        }
    }

    /// The extents of a request, if it must wait.
    fn needed(&self, request: &Request) -> Option<Vec<Extent>> {
        let extents: &[Extent] = match *request {
            Request::Write { offset, len, .. } => &[Extent {
                offset,
                len: len as u64,
            }],
            Request::Zero { offset, len, .. } => &[Extent { offset, len }],
            Request::Unmap { ref extents } => extents,
            Request::Read { .. } | Request::Flush | Request::Status { .. } => return None,
        };
        let needed = self.active.load().iter().any(|each| each.needs(extents));
        needed.then(|| extents.to_vec())
    }

    /// Runs [`Self::preserve`] on another thread, and fails the snapshots that it has not served in time.
    async fn preserve_async(&self, io: &Io, extents: &[Extent]) {
        tokio::select! {
            biased;
            _ = self.enqueue(extents.to_vec()) => {}
            () = io.sleep(SNAPSHOT_WRITE_WAIT_MAX) => {}
        }
        for capture in self.active.load().iter().filter(|each| each.needs(extents)) {
            let reason = "the old data of a write was not saved in time; check the disk";
            capture.fail(ErrorKind::Failed.because(reason));
        }
    }

    fn enqueue(&self, extents: Vec<Extent>) -> oneshot::Receiver<()> {
        let (done, receiver) = oneshot::channel();
        let mut queue = self.queue.lock();
        if !self.queued.notify_one() && queue.threads < SNAPSHOT_THREADS_MAX {
            let (this, builder) = (self.clone(), thread::Builder::new());
            let thread = builder
                .name("snapshot".to_owned())
                .spawn(move || this.work());
            queue.threads += usize::from(thread.is_ok());
        }
        if queue.threads > 0 {
            queue.waiting.retain(|(_, done)| !done.is_closed());
            queue.waiting.push_back((extents, done));
        }
        receiver
    }

    fn work(&self) {
        loop {
            let mut queue = self.queue.lock();
            let is_idle = |queue: &mut Queue| queue.waiting.is_empty();
            self.queued
                .wait_while_for(&mut queue, is_idle, SNAPSHOT_THREAD_IDLE_TIME);
            let Some((extents, _done)) = queue.waiting.pop_front() else {
                queue.threads -= 1;
                return;
            };
            drop(queue);
            self.preserve(&extents);
        }
    }
}

impl Layer for Captures {
    fn name(&self) -> &'static str {
        LAYER
    }

    fn wrap(&self, inner: Arc<dyn Disk>) -> Arc<dyn Disk> {
        let captures = self.clone();
        Arc::new(CopyBeforeWrite { inner, captures })
    }
}

#[derive(Clone, Debug)]
struct CopyBeforeWrite {
    inner: Arc<dyn Disk>,
    captures: Captures,
}

impl Disk for CopyBeforeWrite {
    disk::as_inner!();

    fn execute(&self, io: &Io, request: Request) -> Execution {
        let Some(extents) = self.captures.needed(&request) else {
            return self.inner.execute(io, request);
        };
        let (this, io) = (self.clone(), io.clone());
        Box::pin(async move {
            this.captures.preserve_async(&io, &extents).await;
            this.inner.execute(&io, request).await
        })
    }

    fn at_once(&self, request: Request) -> Result<Result<Reply, DiskError>, Request> {
        match request {
            Request::Read { .. } | Request::Status { .. } => self.inner.at_once(request),
            _ => Err(request),
        }
    }
}
