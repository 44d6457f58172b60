//! One connection: its life, the handshake and the admission of requests.

use std::future::Future;
use std::io;
use std::pin::pin;
use std::sync::Arc;

use futures_util::future::poll_immediate;
use ring::{Buffer, Fd, Io};
use rustix::net::sockopt;
use tokio::sync::{Semaphore, oneshot, watch};

use super::engine::{Command, Engine, Event, Fatal, Request};
use super::input::Input;
use super::registry::Membership;
use super::replies::Replies;
use super::server::Shared;
use super::wire::Errno;
use super::work::{self, Places};
use crate::limits;
use crate::pieces;
use crate::{LocalTask, Volume};

/// Why a connection takes no more requests.
#[derive(Debug, thiserror::Error)]
enum End {
    #[error("the client disconnected")]
    Disconnected,
    #[error("the client closed the connection")]
    Closed,
    #[error("the server is stopping")]
    Stopped,
    #[error("the handshake timed out")]
    Handshake,
    #[error("{0}")]
    Protocol(#[from] Fatal),
    #[error("socket error: {0}")]
    Socket(#[from] io::Error),
}

/// Serves a connection to its end, which comes only when all that it began has ended.
pub(super) async fn run<V: Volume>(
    shared: Arc<Shared<V>>,
    stream: Fd,
    stop: watch::Receiver<bool>,
) {
    widen(&stream);
    let membership = shared.registry.enter(Arc::clone(&stream), true);
    // Dropping either end of this channel ends the other side.
    let (mut running, ended) = oneshot::channel::<()>();
    let volume = Arc::clone(&shared.volume);
    volume.spawn_local(LocalTask::new(move |io| async move {
        let replies = Replies::new(io.clone(), Arc::clone(&stream));
        let reader = Reader {
            engine: Engine::new(&shared.name).with_bitmaps(shared.volume.dirty_bitmaps()),
            input: Input::new(io.clone(), stream),
            requests: Arc::new(Semaphore::new(shared.limits.connection_requests)),
            bytes: Arc::new(Semaphore::new(shared.limits.connection_bytes)),
            replies: &replies,
            gone: membership.gone.clone(),
            stop,
            shared,
            id: membership.id,
        };
        tokio::select! {
            biased;
            () = running.closed() => {}
            () = replies.drive(reader.run(&io, membership)) => {}
        }
    }));
    let _ = ended.await;
}

/// Best effort: it only saves steps.
fn widen(stream: &Fd) {
    let bytes = limits::NBD_SOCKET_BYTES;
    if sockopt::set_socket_send_buffer_size_force(stream, bytes).is_err() {
        let _ = sockopt::set_socket_send_buffer_size(stream, bytes);
    }
}

struct Reader<'a, V> {
    shared: Arc<Shared<V>>,
    id: u64,
    engine: Engine,
    input: Input,
    requests: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
    replies: &'a Replies,
    gone: watch::Receiver<bool>,
    stop: watch::Receiver<bool>,
}

impl<V: Volume> Reader<'_, V> {
    async fn run(mut self, io: &Io, membership: Membership) {
        let end = self.serve(io).await;
        tracing::debug!(id = self.id, reason = %end, "NBD connection closed");
        self.shared.registry.leaving(self.id);
        self.replies.completed().await;
        drop(membership);
        tokio::select! {
            () = self.replies.sent() => {}
            () = io.sleep(limits::NBD_FAREWELL_TIME_MAX) => {}
        }
    }

    async fn serve(&mut self, io: &Io) -> End {
        tokio::select! {
            done = self.handshake() => if let Err(end) = done {
                return end;
            },
            () = io.sleep(limits::NBD_HANDSHAKE_TIME_MAX) => return End::Handshake,
        }
        match self.transmit().await {
            Ok(never) => match never {},
            Err(End::Stopped) => self.refuse_rest().await,
            Err(end) => end,
        }
    }

    /// One look at what came; reads more when there is nothing to look at.
    async fn next(&mut self) -> Result<Option<Event>, End> {
        loop {
            let shape = self.shared.volume.shape();
            let (taken, event) = self.engine.input(self.input.bytes(), &shape)?;
            self.input.take(taken);
            if taken > 0 || event.is_some() {
                return Ok(event);
            }
            let more = self.input.fill();
            bounded(&mut self.gone, &mut self.stop, more).await??;
        }
    }

    async fn handshake(&mut self) -> Result<(), End> {
        let mut event = None;
        loop {
            let output = self.engine.output();
            if !output.is_empty() {
                self.replies.send(output, Places::default());
                bounded(&mut self.gone, &mut self.stop, self.replies.sent()).await?;
            }
            match event {
                Some(Event::Ready) => return Ok(()),
                Some(Event::Abort) => return Err(End::Disconnected),
                _ => event = self.next().await?,
            }
        }
    }

    async fn transmit(&mut self) -> Result<std::convert::Infallible, End> {
        loop {
            match self.next().await? {
                Some(Event::Request(request)) => self.begin(request).await?,
                Some(Event::Refused(head)) => self.refuse(head).await?,
                Some(Event::Disconnect | Event::Abort) => return Err(End::Disconnected),
                Some(Event::Ready) | None => {}
            }
        }
    }

    async fn refuse(&mut self, head: Vec<u8>) -> Result<(), End> {
        // A place of its own keeps room in the queue, and a client that does not read waits here.
        let place = Arc::clone(&self.requests).acquire_owned();
        let place = bounded(&mut self.gone, &mut self.stop, place).await?;
        let places = Places {
            _permits: place.into_iter().collect(),
        };
        self.replies.send(head, places);
        Ok(())
    }

    async fn begin(&mut self, request: Request) -> Result<(), End> {
        let shared = Arc::clone(&self.shared);
        let bytes = match request.command {
            Command::Read | Command::Write => request.len,
            _ => 0,
        };
        let (requests, own_bytes) = (Arc::clone(&self.requests), Arc::clone(&self.bytes));
        let (all_requests, all_bytes) = (Arc::clone(&shared.requests), Arc::clone(&shared.bytes));
        let places = async move {
            // Always in this order: who waits for a later one holds nothing that an earlier one
            // waits for but its own share.
            Ok::<_, tokio::sync::AcquireError>([
                requests.acquire_owned().await?,
                own_bytes.acquire_many_owned(bytes).await?,
                all_requests.acquire_owned().await?,
                all_bytes.acquire_many_owned(bytes).await?,
            ])
        };
        let permits = match bounded(&mut self.gone, &mut self.stop, places).await {
            Ok(permits) => permits.map(Vec::from).map_err(|_| End::Stopped)?,
            Err(end) => return Err(self.not_begun(&request, end)),
        };
        let places = Places { _permits: permits };
        let data = if request.command == Command::Write {
            self.payload(request.len).await?
        } else {
            Vec::new()
        };
        // Reads wait, too: what a client that has gone has written could land on what this one has read by then.
        let settled = shared.registry.settle(self.id);
        bounded(&mut self.gone, &mut self.stop, settled).await?;
        // Gone may have come in the same moment; then this request is not to be begun.
        if *self.gone.borrow() {
            return Err(End::Closed);
        }
        let structured = self.engine.structured();
        let selection = self.engine.selection();
        self.replies.start(async move {
            work::perform(
                &*shared.volume,
                structured,
                selection,
                request,
                data,
                places,
            )
            .await
        });
        Ok(())
    }

    /// What is said to a request that found no place before the server's end.
    fn not_begun(&mut self, request: &Request, end: End) -> End {
        if request.command == Command::Write {
            // Its data is still to come: the stream has no next request.
            self.input.broken = true;
        } else if matches!(end, End::Stopped) {
            let text = "the export is shutting down";
            let head = self.engine.refusal(request.cookie, Errno::Shutdown, text);
            self.replies.send(head, Places::default());
        }
        end
    }

    /// The data of a write, in buffers as long as the volume takes.
    async fn payload(&mut self, len: u32) -> Result<Vec<Buffer>, End> {
        let piece = pieces::piece_of(&self.shared.volume.shape());
        let mut data = Vec::new();
        self.input.broken = true;
        for length in pieces::lengths(len, piece) {
            let length = length as usize;
            let buffer = self.shared.pool.take(length);
            let buffer = buffer.unwrap_or_else(|| Buffer::zeroed(length));
            let filled = self.input.read_exact(buffer);
            data.push(bounded(&mut self.gone, &mut self.stop, filled).await??);
        }
        self.input.broken = false;
        Ok(data)
    }

    /// The server ends: what still comes is refused until what is in flight has ended.
    async fn refuse_rest(&mut self) -> End {
        self.engine.stop();
        // A write may have been stopped amid its data: then the stream has no next request.
        if self.input.broken {
            return End::Stopped;
        }
        loop {
            let shape = self.shared.volume.shape();
            let (taken, event) = match self.engine.input(self.input.bytes(), &shape) {
                Ok(taken) => taken,
                Err(fatal) => return fatal.into(),
            };
            self.input.take(taken);
            match event {
                Some(Event::Refused(head)) => {
                    self.replies.send(head, Places::default());
                    self.replies.sent().await;
                }
                Some(Event::Disconnect) => return End::Disconnected,
                Some(_) => return End::Stopped,
                None if taken > 0 => {}
                None => {
                    tokio::select! {
                        biased;
                        () = self.replies.completed() => return End::Stopped,
                        filled = self.input.fill() => if let Err(error) = filled {
                            return error.into();
                        },
                    }
                }
            }
        }
    }
}

/// Waits for something of a connection, unless its client goes or the server ends.
async fn bounded<T>(
    gone: &mut watch::Receiver<bool>,
    stop: &mut watch::Receiver<bool>,
    what: impl Future<Output = T>,
) -> Result<T, End> {
    let mut what = pin!(what);
    // Most calls do not wait, and need not register with the channels.
    let is_open = !*gone.borrow() && !*stop.borrow();
    if is_open && let Some(done) = poll_immediate(&mut what).await {
        return Ok(done);
    }
    tokio::select! {
        biased;
        _ = gone.wait_for(|gone| *gone) => Err(End::Closed),
        _ = stop.wait_for(|stop| *stop) => Err(End::Stopped),
        done = what => Ok(done),
    }
}
