//! The socket that is listened on, and what the connections share.

use std::path::PathBuf;
use std::sync::Arc;

use boxed::JoinSet;
use ring::{Pool, PoolLimits};
use tokio::net::UnixListener;
use tokio::sync::{Semaphore, watch};

use super::connection;
use super::registry::Registry;
use super::socket::{BindError, Socket};
use crate::Volume;
use crate::limits;

/// How much a consumer may have in flight.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Limits {
    /// Connections at once.
    pub connections: usize,
    /// Requests of one connection.
    pub connection_requests: usize,
    /// Requests of all connections.
    pub requests: usize,
    /// Bytes of one connection; never less than one largest request.
    pub connection_bytes: usize,
    /// Bytes of all connections; never less than one largest request.
    pub bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: limits::NBD_CONNECTIONS_MAX,
            connection_requests: limits::NBD_CONNECTION_REQUESTS_MAX,
            requests: limits::NBD_REQUESTS_MAX,
            connection_bytes: limits::NBD_CONNECTION_BYTES_MAX,
            bytes: limits::NBD_BYTES_MAX,
        }
    }
}

/// Where and how to serve.
#[derive(Clone, Debug)]
pub struct Options {
    /// The socket. Its directory is made (0700) when absent, and must be private.
    pub socket: PathBuf,
    /// The export's name; clients may also ask for the empty name.
    pub name: String,
    /// Bounds.
    pub limits: Limits,
}

/// Why serving ended early.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The socket cannot be watched.
    #[error("cannot serve NBD on {0}")]
    Listen(PathBuf, #[source] std::io::Error),
}

/// What the connections of one server share.
pub(crate) struct Shared<V> {
    pub(crate) volume: Arc<V>,
    pub(crate) name: String,
    pub(crate) limits: Limits,
    pub(crate) requests: Arc<Semaphore>,
    pub(crate) bytes: Arc<Semaphore>,
    pub(crate) pool: Pool,
    pub(crate) registry: Arc<Registry>,
}

/// An NBD server with one export.
pub struct Server<V> {
    options: Options,
    socket: Socket,
    listener: std::os::unix::net::UnixListener,
    pub(crate) shared: Arc<Shared<V>>,
    pub(crate) stop: Arc<watch::Sender<bool>>,
}

impl<V> std::fmt::Debug for Server<V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Server")
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}

/// Ends a server, or asks about it, from elsewhere.
pub struct Handle {
    stop: Arc<watch::Sender<bool>>,
    count: Box<dyn Fn() -> usize + Send + Sync>,
    part: Box<dyn Fn() + Send + Sync>,
}

impl std::fmt::Debug for Handle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Handle").finish_non_exhaustive()
    }
}

impl Handle {
    /// New requests are refused from now on; [`Server::serve`] ends within
    /// [`limits::NBD_SHUTDOWN_TIME_MAX`].
    pub fn shutdown(&self) {
        self.stop.send_replace(true);
    }

    /// Connections now.
    pub fn connections(&self) -> usize {
        (self.count)()
    }

    /// Ends all NBD connections once what they have begun has ended. Clients come back: that is when they learn of another size.
    pub fn part(&self) {
        (self.part)();
    }
}

impl<V: Volume> Server<V> {
    /// Takes the path and listens; clients may connect from now on and are answered once
    /// [`Server::serve`] runs.
    ///
    /// # Errors
    /// The path is somebody else's, not private, or too long: see [`BindError`].
    pub fn bind(options: Options, volume: Arc<V>) -> Result<Self, BindError> {
        if options.name.len() > limits::NBD_NAME_BYTES_MAX {
            return Err(BindError::Name);
        }
        let mut options = options;
        let largest = limits::REQUEST_BYTES_MAX as usize;
        options.limits.connection_bytes = options.limits.connection_bytes.max(largest);
        options.limits.bytes = options.limits.bytes.max(largest);
        options.limits.connection_requests = options.limits.connection_requests.max(1);
        options.limits.requests = options.limits.requests.max(1);
        let (socket, listener) = Socket::bind(&options.socket)?;
        let shared = Shared {
            volume,
            name: options.name.clone(),
            limits: options.limits,
            requests: Arc::new(Semaphore::new(options.limits.requests)),
            bytes: Arc::new(Semaphore::new(options.limits.bytes)),
            pool: Pool::new(PoolLimits {
                // Whole size classes: up to twice the bytes.
                bytes_max: options.limits.bytes.saturating_mul(2),
                idle_bytes_max: limits::NBD_IDLE_BYTES_MAX,
            }),
            registry: Arc::new(Registry::new()),
        };
        Ok(Self {
            options,
            socket,
            listener,
            shared: Arc::new(shared),
            stop: Arc::new(watch::Sender::new(false)),
        })
    }

    /// A handle on it.
    pub fn handle(&self) -> Handle {
        let [counted, parted] = [(); 2].map(|()| Arc::clone(&self.shared));
        Handle {
            stop: Arc::clone(&self.stop),
            count: Box::new(move || counted.registry.count()),
            part: Box::new(move || parted.registry.part()),
        }
    }

    /// Serves until [`Handle::shutdown`], and until what is in flight then has ended or its bound
    /// has passed. Dropped, it gives everything up at once.
    ///
    /// # Errors
    /// The runtime cannot watch the socket. One failed accept ends nothing.
    pub async fn serve(self) -> Result<(), ServeError> {
        let failed = |error| ServeError::Listen(self.options.socket.clone(), error);
        let listener = UnixListener::from_std(self.listener).map_err(failed)?;
        let mut stop = self.stop.subscribe();
        let mut connections = JoinSet::new();
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                _ = stop.wait_for(|stop| *stop) => break,
                Some(_) = connections.join_next(), if !connections.is_empty() => continue,
            };
            match accepted.and_then(|(stream, _)| stream.into_std()) {
                Ok(stream) if connections.len() < self.options.limits.connections => {
                    let shared = Arc::clone(&self.shared);
                    let stop = self.stop.subscribe();
                    connections.spawn(connection::run(shared, Arc::new(stream.into()), stop));
                }
                Ok(_) => tracing::warn!("NBD connection refused: too many connections"),
                Err(error) => {
                    // Most likely no descriptor is left: one of ours has to go first.
                    tracing::warn!(%error, "cannot accept an NBD connection");
                    tokio::time::sleep(std::time::Duration::from_millis(100)).await;
                }
            }
        }
        drop(listener);
        drop(self.socket);
        let ended = async { while connections.join_next().await.is_some() {} };
        if tokio::time::timeout(limits::NBD_SHUTDOWN_TIME_MAX, ended)
            .await
            .is_err()
        {
            tracing::warn!("abandoning in-flight NBD requests: the disk is not responding");
        }
        Ok(())
    }
}
