//! One connection: reader, requests in flight, writer.

use std::future::Future;
use std::io::{self, IoSlice};
use std::sync::Arc;

use ring::Buffer;
use rustix::net::sockopt;
use tokio::net::UnixStream;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;

use super::engine::{Command, Engine, Event, Fatal, Request};
use super::server::Shared;
use super::wire::Errno;
use super::work::{self, Owed, Places, Reply};
use crate::Volume;
use crate::limits;
use crate::pieces;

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
    stream: Arc<UnixStream>,
    id: u64,
    stop: watch::Receiver<bool>,
) {
    widen(&stream);
    let gone = shared.registry.enter(id, Arc::clone(&stream));
    // Were this future dropped, the entry goes with it.
    let leave = Leave {
        shared: Arc::clone(&shared),
        id,
    };
    // Room for the reply of every request that may be in flight, and of one refusal beside: what
    // has ended never waits for the client.
    let room = shared.limits.connection_requests.saturating_add(1);
    let (replies, queue) = mpsc::channel(room);
    let mut writers = JoinSet::new();
    writers.spawn(write_replies(Arc::clone(&stream), queue));
    let mut reader = Reader {
        engine: Engine::new(&shared.name),
        input: Input::new(Arc::clone(&stream)),
        requests: Arc::new(Semaphore::new(shared.limits.connection_requests)),
        bytes: Arc::new(Semaphore::new(shared.limits.connection_bytes)),
        replies,
        tasks: JoinSet::new(),
        gone,
        stop,
        shared,
        id,
    };
    let end = reader.serve().await;
    tracing::debug!(id, reason = %end, "NBD connection closed");
    reader.shared.registry.leaving(id);
    while reader.tasks.join_next().await.is_some() {}
    drop(leave);
    // The writer ends with the last sender. A client that closed has nothing more to read; one that
    // lives but does not read is not waited for.
    drop(reader);
    let farewell = async { while writers.join_next().await.is_some() {} };
    let _ = tokio::time::timeout(limits::NBD_FAREWELL_TIME_MAX, farewell).await;
}

/// Best effort: it only saves steps.
fn widen(stream: &UnixStream) {
    let bytes = limits::NBD_SOCKET_BYTES;
    if sockopt::set_socket_send_buffer_size_force(stream, bytes).is_err() {
        let _ = sockopt::set_socket_send_buffer_size(stream, bytes);
    }
}

struct Leave<V> {
    shared: Arc<Shared<V>>,
    id: u64,
}

impl<V> Drop for Leave<V> {
    fn drop(&mut self) {
        self.shared.registry.left(self.id);
    }
}

struct Reader<V> {
    shared: Arc<Shared<V>>,
    id: u64,
    engine: Engine,
    input: Input,
    requests: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
    replies: mpsc::Sender<Reply>,
    tasks: JoinSet<()>,
    gone: watch::Receiver<bool>,
    stop: watch::Receiver<bool>,
}

impl<V: Volume> Reader<V> {
    async fn serve(&mut self) -> End {
        let handshake = tokio::time::timeout(limits::NBD_HANDSHAKE_TIME_MAX, self.handshake());
        match handshake.await {
            Ok(Ok(())) => {}
            Ok(Err(end)) => return end,
            Err(_) => return End::Handshake,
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
        loop {
            let output = self.engine.output();
            if !output.is_empty() {
                let sent = write_all(&self.input.stream, &output);
                bounded(&mut self.gone, &mut self.stop, sent).await??;
            }
            match self.next().await {
                Ok(Some(Event::Ready)) => {
                    let output = self.engine.output();
                    let sent = write_all(&self.input.stream, &output);
                    return bounded(&mut self.gone, &mut self.stop, sent)
                        .await?
                        .map_err(End::from);
                }
                Ok(Some(Event::Abort)) => {
                    let output = self.engine.output();
                    write_all(&self.input.stream, &output).await?;
                    return Err(End::Disconnected);
                }
                Ok(_) => {}
                Err(end) => return Err(end),
            }
        }
    }

    async fn transmit(&mut self) -> Result<std::convert::Infallible, End> {
        loop {
            // What has ended is collected here, so that the set stays small.
            while self.tasks.try_join_next().is_some() {}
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
        let reply = Reply {
            head,
            data: Vec::new(),
            _places: places,
        };
        self.replies.send(reply).await.map_err(|_| End::Closed)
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
            Err(end) => return Err(self.not_begun(&request, end).await),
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
        let owed = Owed::new(self.replies.clone(), structured, request.cookie);
        self.tasks.spawn(async move {
            let volume = &*shared.volume;
            owed.pay(work::perform(volume, structured, request, data, places).await)
                .await;
        });
        Ok(())
    }

    /// What is said to a request that found no place before the server's end.
    async fn not_begun(&mut self, request: &Request, end: End) -> End {
        if request.command == Command::Write {
            // Its data is still to come: the stream has no next request.
            self.input.broken = true;
        } else if matches!(end, End::Stopped) {
            let text = "the export is shutting down";
            let head = self.engine.refusal(request.cookie, Errno::Shutdown, text);
            let reply = Reply {
                head,
                ..Reply::default()
            };
            let _ = self.replies.send(reply).await;
        }
        end
    }

    /// The data of a write, in buffers as long as the volume takes.
    async fn payload(&mut self, len: u32) -> Result<Vec<Buffer>, End> {
        let piece = pieces::piece_of(&self.shared.volume.shape());
        let mut data = Vec::new();
        for length in pieces::lengths(len, piece) {
            let length = length as usize;
            let buffer = self.shared.pool.take(length);
            let mut buffer = buffer.unwrap_or_else(|| Buffer::zeroed(length));
            let filled = self.input.read_exact(&mut buffer);
            bounded(&mut self.gone, &mut self.stop, filled).await??;
            data.push(buffer);
        }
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
                    let reply = Reply {
                        head,
                        ..Reply::default()
                    };
                    if self.replies.send(reply).await.is_err() {
                        return End::Closed;
                    }
                }
                Some(Event::Disconnect) => return End::Disconnected,
                Some(_) => return End::Stopped,
                None if taken > 0 => {}
                None => {
                    let busy = !self.tasks.is_empty();
                    tokio::select! {
                        ended = self.tasks.join_next(), if busy => drop(ended),
                        filled = self.input.fill(), if busy => if let Err(error) = filled {
                            return error.into();
                        },
                        else => return End::Stopped,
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
    tokio::select! {
        biased;
        _ = gone.wait_for(|gone| *gone) => Err(End::Closed),
        _ = stop.wait_for(|stop| *stop) => Err(End::Stopped),
        done = what => Ok(done),
    }
}

/// What was read and not looked at yet.
struct Input {
    stream: Arc<UnixStream>,
    buffer: Vec<u8>,
    start: usize,
    end: usize,
    /// Reading was given up amid a write's data.
    broken: bool,
}

impl Input {
    fn new(stream: Arc<UnixStream>) -> Self {
        Self {
            stream,
            buffer: vec![0; limits::NBD_INPUT_BYTES],
            start: 0,
            end: 0,
            broken: false,
        }
    }

    fn bytes(&self) -> &[u8] {
        &self.buffer[self.start..self.end]
    }

    fn take(&mut self, count: usize) {
        self.start += count;
        if self.start == self.end {
            (self.start, self.end) = (0, 0);
        }
    }

    /// Reads what there is. May be given up: then nothing was read.
    async fn fill(&mut self) -> io::Result<()> {
        if self.start > 0 {
            self.buffer.copy_within(self.start..self.end, 0);
            (self.start, self.end) = (0, self.end - self.start);
        }
        // The engine wants at most an option or a request at once, which are far shorter.
        self.end += read_some(&self.stream, &mut self.buffer[self.end..]).await?;
        Ok(())
    }

    /// Reads exactly so many bytes, first those that are here.
    async fn read_exact(&mut self, into: &mut [u8]) -> io::Result<()> {
        self.broken = true;
        let here = into.len().min(self.end - self.start);
        into[..here].copy_from_slice(&self.bytes()[..here]);
        self.take(here);
        let mut filled = here;
        while filled < into.len() {
            filled += read_some(&self.stream, &mut into[filled..]).await?;
        }
        self.broken = false;
        Ok(())
    }
}

/// Reads at least one byte.
async fn read_some(stream: &UnixStream, into: &mut [u8]) -> io::Result<usize> {
    loop {
        stream.readable().await?;
        match stream.try_read(into) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(count) => return Ok(count),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
}

async fn write_all(stream: &UnixStream, bytes: &[u8]) -> io::Result<()> {
    write_slices(stream, &mut [IoSlice::new(bytes)]).await
}

async fn write_slices(stream: &UnixStream, mut slices: &mut [IoSlice<'_>]) -> io::Result<()> {
    // Empty ones at the front would look like a socket that takes nothing.
    IoSlice::advance_slices(&mut slices, 0);
    while !slices.is_empty() {
        stream.writable().await?;
        match stream.try_write_vectored(slices) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(count) => IoSlice::advance_slices(&mut slices, count),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Sends replies in the order in which they come. After a failure they are only dropped, so that
/// what they hold is given back.
async fn write_replies(stream: Arc<UnixStream>, mut queue: mpsc::Receiver<Reply>) {
    let mut working = true;
    let mut batch: Vec<Reply> = Vec::new();
    while let Some(first) = queue.recv().await {
        let mut bytes = first.head.len();
        let mut lone = first.data.is_empty();
        batch.push(first);
        // Replies without data leave together, one with data at the end.
        while lone && bytes < limits::NBD_OUTPUT_BYTES {
            let Ok(reply) = queue.try_recv() else { break };
            bytes += reply.head.len();
            lone = reply.data.is_empty();
            batch.push(reply);
        }
        if working {
            let mut slices: Vec<IoSlice<'_>> = batch
                .iter()
                .flat_map(|reply| {
                    let head = std::iter::once(IoSlice::new(&reply.head));
                    head.chain(reply.data.iter().map(|piece| IoSlice::new(piece)))
                })
                .collect();
            working = write_slices(&stream, &mut slices).await.is_ok();
        }
        batch.clear();
    }
}
