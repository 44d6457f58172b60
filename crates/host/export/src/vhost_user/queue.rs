//! Takes requests from a virtqueue, runs them on the volume, and completes them.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use ring::{Buffer, Fd, Io, Op, Outcome, Run};
use virtio_queue::{QueueOwnedT, QueueT};
use vm_memory::GuestMemoryMmap;

use super::memory::Memory;
use super::request::{Command, Request};
use crate::nbd::server::Shared;
use crate::{Shape, Volume, VolumeError, limits, pieces};

/// Why a queue cannot be served any more.
#[derive(Debug, thiserror::Error)]
pub enum QueueError {
    /// A request cannot be answered, for this reason.
    #[error("invalid descriptor chain: {0}")]
    Chain(&'static str),
    /// An index or address of the ring is invalid.
    #[error("invalid ring: {0}")]
    Ring(#[from] virtio_queue::Error),
    /// A control message has ended the connection.
    #[error("invalid control message: {0}")]
    Control(String),
    /// An eventfd failed.
    #[error("cannot exchange notifications: {0}")]
    Notification(#[from] io::Error),
}

/// A virtqueue that its client has enabled.
pub(super) struct Ring {
    pub(super) queue: virtio_queue::Queue,
    /// The regions that have the ring itself.
    pub(super) regions: Arc<GuestMemoryMmap>,
    /// The regions for the requests' buffers.
    pub(super) memory: Arc<Memory>,
    /// Signaled by the client for new requests.
    pub(super) kick: Fd,
    /// Signaled by the server for completions.
    pub(super) call: Fd,
}

/// The head of a completed request, and the bytes that were written to it.
type Completion = Result<(u16, u32), QueueError>;

pub(super) struct Queue<V> {
    io: Io,
    ring: Ring,
    shared: Arc<Shared<V>>,
    kicked: Option<Run>,
    running: FuturesUnordered<LocalBoxFuture<'static, Completion>>,
}

impl<V: Volume> Queue<V> {
    pub(super) fn new(io: Io, ring: Ring, shared: Arc<Shared<V>>) -> Self {
        Self {
            io,
            ring,
            shared,
            kicked: None,
            running: FuturesUnordered::new(),
        }
    }

    /// Serves requests until the queue breaks.
    pub(super) async fn run(&mut self) -> QueueError {
        poll_fn(|context| self.poll(context).err().map_or(Poll::Pending, Poll::Ready)).await
    }

    /// Completes the running requests, and takes no more.
    pub(super) async fn drain(mut self) {
        // This ends the pending wait, which would keep its descriptor open.
        let _ = signal(&self.ring.kick);
        while let Some(completion) = self.running.next().await {
            // The client may be gone.
            let _ = self.complete(completion).and_then(|()| self.notify());
        }
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Result<(), QueueError> {
        for _ in 0..limits::VHOST_PASSES_MAX {
            let mut has_completed = false;
            while let Poll::Ready(Some(completion)) = self.running.poll_next_unpin(context) {
                self.complete(completion)?;
                has_completed = true;
            }
            if has_completed {
                self.notify()?;
            }
            if self.running.len() >= limits::VHOST_REQUESTS_MAX {
                return Ok(());
            }
            if self.take()? || self.ring.queue.enable_notification(&*self.ring.regions)? {
                continue;
            }
            let event = &self.ring.kick;
            let kicked = self.kicked.get_or_insert_with(|| {
                let event = Arc::clone(event);
                self.io.run(Op::Signaled { event })
            });
            match kicked.poll_unpin(context) {
                Poll::Pending => return Ok(()),
                Poll::Ready(Outcome::Done(Err(error))) => return Err(error.into()),
                Poll::Ready(_) => self.kicked = None,
            }
        }
        context.waker().wake_by_ref();
        Ok(())
    }

    /// Starts the waiting requests. Returns whether there were any.
    fn take(&mut self) -> Result<bool, QueueError> {
        let room = limits::VHOST_REQUESTS_MAX - self.running.len();
        let mut chains = self
            .ring
            .queue
            .iter(&*self.ring.regions)?
            .take(room)
            .peekable();
        if chains.peek().is_none() {
            return Ok(false);
        }
        // Read these after the ring's index: the client adds a region before it sends a request that uses it.
        let (memory, shape) = (self.ring.memory.current(), self.shared.volume.shape());
        for chain in chains {
            let (head, request) = (chain.head_index(), Request::new(chain)?);
            let (shared, memory) = (Arc::clone(&self.shared), Arc::clone(&memory));
            self.running.push(Box::pin(async move {
                let result = perform(&shared, &shape, &memory, &request).await;
                request.answer(&memory, result.map(drop))?;
                Ok((head, result.unwrap_or(0) + 1))
            }));
        }
        Ok(true)
    }

    fn complete(&mut self, completion: Completion) -> Result<(), QueueError> {
        let (head, written) = completion?;
        Ok(self
            .ring
            .queue
            .add_used(&*self.ring.regions, head, written)?)
    }

    fn notify(&mut self) -> Result<(), QueueError> {
        if self.ring.queue.needs_notification(&*self.ring.regions)? {
            signal(&self.ring.call)?;
        }
        Ok(())
    }
}

fn signal(event: &Fd) -> io::Result<usize> {
    Ok(rustix::io::write(event, &u64::to_le_bytes(1))?)
}

/// Runs a request. Returns the bytes that it has read.
async fn perform<V: Volume>(
    shared: &Shared<V>,
    shape: &Shape,
    memory: &GuestMemoryMmap,
    request: &Request,
) -> Result<u32, VolumeError> {
    let volume = &*shared.volume;
    match request.command(memory, shape)? {
        Command::Read(offset, len) => {
            let mut done = 0;
            for piece in pieces::read(volume, shape, offset, len).await? {
                request.copy_in(memory, done, &piece)?;
                done += piece.len();
            }
            return Ok(len);
        }
        Command::Write(offset, len) => {
            // The guest can change its memory at any time, and a digest or a repeated write needs stable data.
            let mut done = 0;
            for length in pieces::lengths(len, pieces::piece_of(shape)) {
                let length = length as usize;
                let buffer = shared.pool.take(length);
                let mut buffer = buffer.unwrap_or_else(|| Buffer::zeroed(length));
                request.copy_out(memory, done, &mut buffer)?;
                volume
                    .write(offset + done as u64, buffer.share(), false)
                    .await?;
                done += length;
            }
        }
        Command::Flush => volume.flush().await?,
        // These are rare, and their futures are large.
        Command::Discard(offset, len) => Box::pin(volume.discard(offset, len)).await?,
        Command::WriteZeroes(offset, len, may_discard) => {
            Box::pin(volume.write_zeroes(offset, len, may_discard, false)).await?;
        }
        Command::Nothing => {}
    }
    Ok(0)
}
