//! A volume as a vhost-user-blk device, for QEMU's block driver `virtio-blk-vhost-user` (libblkio).
//!
//! Requests arrive in a queue in shared memory, and their data is copied between the guest's memory and the volume's
//! buffers. The queue runs on the volume's own I/O thread ([`crate::Volume::spawn_local`]). Control messages are rare
//! and their parser blocks, so each connection has a thread for them.
//!
//! The server accompanies an [NBD server](crate::nbd::Server). They share their connection count, their shutdown, and the
//! rule that a new connection waits for the requests of a client that has gone.
//!
//! # The client is not trusted
//!
//! Each address is looked up in the memory that this client has shared, and each value is read once. An invalid request
//! fails with nothing done. A descriptor chain that has no place for a status ends the server, because libblkio never
//! reconnects and its guest would wait forever. A client that truncates its shared memory kills this process, which
//! serves only that client's disk.

mod control;
mod memory;
mod queue;
pub mod request;
#[cfg(test)]
mod tests;

use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use std::{fmt, io};

use ring::Fd;
use tokio::sync::{mpsc, watch};

pub use self::memory::GUEST_MEMORY;
use self::memory::Memory;
pub use self::queue::QueueError;
use crate::nbd::server::Shared;
use crate::nbd::socket::Socket;
use crate::nbd::{self, BindError};
use crate::{LocalTask, Volume, limits};

/// Why serving ended early.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The socket cannot be watched.
    #[error("cannot serve vhost-user: {0}")]
    Listen(#[from] io::Error),
    /// A client's queue cannot be served any more.
    #[error("the VM's vhost-user queue is broken: {0}")]
    Queue(#[from] QueueError),
}

/// A vhost-user server with one disk.
pub struct Server<V> {
    socket: Socket,
    listener: UnixListener,
    shared: Arc<Shared<V>>,
    stop: watch::Receiver<bool>,
}

impl<V> fmt::Debug for Server<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server")
            .field("socket", &self.socket)
            .finish_non_exhaustive()
    }
}

impl<V: Volume> Server<V> {
    /// Listens at `socket` for the volume of an NBD server.
    ///
    /// # Errors
    /// See [`BindError`].
    pub fn bind(socket: &Path, beside: &nbd::Server<V>) -> Result<Self, BindError> {
        let (socket, listener) = Socket::bind(socket)?;
        Ok(Self {
            socket,
            listener,
            shared: Arc::clone(&beside.shared),
            stop: beside.stop.subscribe(),
        })
    }

    /// Serves until the NBD server is shut down.
    ///
    /// # Errors
    /// See [`ServeError`].
    pub async fn serve(mut self) -> Result<(), ServeError> {
        let listener = tokio::net::UnixListener::from_std(self.listener)?;
        let budget = Arc::new(AtomicU64::new(limits::VHOST_ADDED_BYTES_MAX));
        let (report, mut broken) = mpsc::channel(1);
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                _ = self.stop.wait_for(|stop| *stop) => return Ok(()),
                Some(error) = broken.recv() => return Err(ServeError::Queue(error)),
            };
            let started = accepted
                .and_then(|(stream, _)| stream.into_std())
                .and_then(|stream| {
                    start(
                        &self.shared,
                        stream,
                        Memory::new(Arc::clone(&budget)),
                        self.stop.clone(),
                        report.clone(),
                    )
                });
            if let Err(error) = started {
                tracing::warn!(%error, "cannot accept a vhost-user connection");
                // If no descriptor is left, the next accept fails at once.
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Starts the control thread and the queue task of a connection.
fn start<V: Volume>(
    shared: &Arc<Shared<V>>,
    stream: UnixStream,
    memory: Memory,
    mut stop: watch::Receiver<bool>,
    report: mpsc::Sender<QueueError>,
) -> io::Result<()> {
    if shared.registry.count() >= shared.limits.connections {
        return Err(io::Error::other("too many connections"));
    }
    let socket: Fd = Arc::new(stream.try_clone()?.into());
    let volume = Arc::clone(&shared.volume);
    let control::Link {
        ring,
        closed,
        in_use,
    } = control::start(stream, Box::new(move || volume.shape()), memory)?;
    let membership = shared.registry.enter(Arc::clone(&socket), false);
    let (shared, volume) = (Arc::clone(shared), &shared.volume);
    volume.spawn_local(LocalTask::new(move |io| async move {
        let mut queue = None;
        let serve = async {
            let ring = ring.await.ok()?;
            shared.registry.settle(membership.id).await;
            let queue = queue.insert(queue::Queue::new(io, ring, Arc::clone(&shared)));
            Some(queue.run().await)
        };
        let error = tokio::select! {
            biased;
            closed = closed => closed.ok(),
            _ = stop.wait_for(|stop| *stop) => None,
            error = serve => error,
        };
        shared.registry.leaving(membership.id);
        // This ends the control thread.
        let _ = ring::shutdown(&socket);
        if let Some(error) = error {
            let _ = report.try_send(error);
        }
        if let Some(queue) = queue {
            queue.drain().await;
        }
        drop((membership, in_use));
    }));
    Ok(())
}
