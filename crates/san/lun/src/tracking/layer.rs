//! The decorator that records each change before it starts.

use std::sync::Arc;

use disk::{Disk, DiskError, Execution, Extent, Reply, Request};
use ring::Io;

use super::tracker::Tracker;
use crate::stack::Layer;

/// Name of the tracking layer.
pub const LAYER: &str = "tracking";

impl Layer for Tracker {
    fn name(&self) -> &'static str {
        LAYER
    }

    fn wrap(&self, inner: Arc<dyn Disk>) -> Arc<dyn Disk> {
        let tracker = self.clone();
        Arc::new(Tracked { inner, tracker })
    }
}

#[derive(Clone, Debug)]
struct Tracked {
    inner: Arc<dyn Disk>,
    tracker: Tracker,
}

impl Tracked {
    /// Records what a request changes. Returns `true` if the request may start.
    fn admit(&self, request: &Request) -> Result<bool, DiskError> {
        let record = |extents: &[Extent]| {
            let checked = self.inner.geometry().check(request);
            checked.map(|()| self.tracker.admit(extents))
        };
        match *request {
            Request::Write { offset, len, .. } => {
                let len = len as u64;
                record(&[Extent { offset, len }])
            }
            Request::Zero { offset, len, .. } => record(&[Extent { offset, len }]),
            Request::Unmap { ref extents } => record(extents),
            Request::Read { .. } | Request::Flush | Request::Status { .. } => Ok(true),
        }
    }
}

impl Disk for Tracked {
    disk::as_inner!();

    fn execute(&self, io: &Io, request: Request) -> Execution {
        if self.admit(&request) == Ok(true) {
            return self.inner.execute(io, request);
        }
        let (this, io) = (self.clone(), io.clone());
        Box::pin(async move {
            loop {
                let synced = this.tracker.next_sync();
                if this.admit(&request)? {
                    let reply = this.inner.execute(&io, request).await;
                    // On a quiet device, tracking then survives a crash right after the reply.
                    this.tracker.stamp_recorded().await;
                    return reply;
                }
                synced.await;
            }
        })
    }

    fn at_once(&self, request: Request) -> Result<Result<Reply, DiskError>, Request> {
        match request {
            Request::Read { .. } | Request::Status { .. } => self.inner.at_once(request),
            _ => Err(request),
        }
    }
}
