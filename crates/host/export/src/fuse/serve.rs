//! A mount while it is served.

use std::io::{self, IoSlice, IoSliceMut};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;

use ring::Buffer;
use rustix::io::Errno as SystemError;
use tokio::io::unix::AsyncFd;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

use super::State;
use super::answer::{self, Body};
use super::mount::{self, MountError};
use super::wire::{self, Errno, Header, Init, Message, Transfer, ability, opcode};
use crate::kernel;
use crate::limits;
use crate::pieces;
use crate::{Shape, Volume};

/// Header and fields of a write: what stands before its data.
const FRONT: usize = wire::HEADER_BYTES + wire::WRITE_BYTES;

/// Why a mount cannot be taken over.
#[derive(Debug, thiserror::Error)]
pub enum ResumeError {
    /// The state is not one that this program could have written.
    #[error("cannot resume the FUSE mount: invalid saved state {0:?}")]
    State(State),
    /// The kernel is too old.
    #[error(
        "cannot resume the FUSE mount: resending pending requests requires Linux 6.9; force-unmount it instead"
    )]
    TooOld,
    /// The descriptor cannot be waited for.
    #[error("cannot poll /dev/fuse")]
    Watch(#[source] io::Error),
    /// The kernel refuses to send the requests again.
    #[error(
        "the kernel refused to resend pending FUSE requests (check that the mount still exists)"
    )]
    Resend(#[source] io::Error),
}

/// Why serving ended early.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The device failed.
    #[error("I/O error on /dev/fuse")]
    Device(#[source] io::Error),
}

/// How serving ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Ended {
    /// The mount is gone.
    Unmounted,
    /// The connection was cut, by [`super::cut`] or by an administrator.
    Cut,
    /// [`Handle::stop`]: the mount stays, and waits for a successor.
    Stopped,
}

/// A descriptor and what must be known to serve it.
#[derive(Debug)]
pub struct Handover {
    /// A duplicate of the predecessor's [`Mount::device`].
    pub device: OwnedFd,
    /// Its [`Mount::state`].
    pub state: State,
}

/// A mount with one file.
pub struct Mount<V> {
    volume: Arc<V>,
    device: Arc<AsyncFd<OwnedFd>>,
    state: State,
    stop: Arc<watch::Sender<bool>>,
}

impl<V> std::fmt::Debug for Mount<V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Mount")
            .field("state", &self.state)
            .finish_non_exhaustive()
    }
}

/// Tells a mount something from elsewhere.
#[derive(Clone, Debug)]
pub struct Handle {
    device: Arc<AsyncFd<OwnedFd>>,
    stop: Arc<watch::Sender<bool>>,
}

impl Handle {
    /// Serving ends; the mount stays. What is in flight may end within
    /// [`limits::FUSE_DRAIN_TIME_MAX`]; the rest stays unanswered, for a successor.
    pub fn stop(&self) {
        self.stop.send_replace(true);
    }

    /// The volume's size or mode has changed: the kernel asks anew. The file has its new size for
    /// whoever looks at it after this.
    ///
    /// # Errors
    /// The device's. That the kernel remembers nothing is none.
    pub fn changed(&self) -> io::Result<()> {
        // A negative offset: attributes alone, for nothing of the contents is cached.
        let body = Message::default().u64(wire::FILE).u64(u64::MAX).u64(0).0;
        match notify(
            self.device.get_ref().as_fd(),
            wire::NOTIFY_INVAL_INODE,
            &body,
        ) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            done => done,
        }
    }
}

impl<V: Volume> Mount<V> {
    /// Mounts on a directory a file of that name. Needs root, and a tokio runtime with I/O and
    /// time.
    ///
    /// # Errors
    /// See [`MountError`]. Nothing stays mounted.
    pub async fn new(volume: Arc<V>, directory: &Path, name: &str) -> Result<Self, MountError> {
        let good = !name.is_empty()
            && name.len() <= limits::FUSE_NAME_BYTES_MAX
            && !name.bytes().any(|byte| byte == b'/' || byte == 0)
            && !matches!(name, "." | "..");
        if !good {
            return Err(MountError::Name(name.to_owned()));
        }
        let device = mount::mount(directory)?;
        let made = Self::begin(volume, device, name).await;
        if made.is_err() {
            // The descriptor is closed by now, so nobody can hang in it.
            let _ = super::cut(directory);
        }
        made
    }

    async fn begin(volume: Arc<V>, device: OwnedFd, name: &str) -> Result<Self, MountError> {
        let device = kernel::watched(device).map_err(MountError::Watch)?;
        let shape = volume.shape();
        let handshake = handshake(&device, &shape, name);
        let state = tokio::time::timeout(limits::FUSE_INIT_TIME_MAX, handshake)
            .await
            .map_err(|_| MountError::Handshake("timed out waiting for the INIT request"))??;
        Ok(Self {
            volume,
            device: Arc::new(device),
            state,
            stop: Arc::new(watch::Sender::new(false)),
        })
    }

    /// Takes a mount over from a process that has died or stopped. What that one left unanswered
    /// comes again, so **nothing of what it began at the disk may still happen**.
    ///
    /// # Errors
    /// See [`ResumeError`]. The mount waits on.
    pub fn resume(volume: Arc<V>, handover: Handover) -> Result<Self, ResumeError> {
        let Handover { device, state } = handover;
        let sane = (4096..=limits::FUSE_TRANSFER_MAX).contains(&state.transfer_max)
            && (wire::MINOR_MIN..=wire::MINOR).contains(&state.minor)
            && (1..=limits::FUSE_NAME_BYTES_MAX).contains(&state.name.len());
        if !sane {
            return Err(ResumeError::State(state));
        }
        if !state.resumable {
            return Err(ResumeError::TooOld);
        }
        let device = kernel::watched(device).map_err(ResumeError::Watch)?;
        let fd = device.get_ref().as_fd();
        notify(fd, wire::NOTIFY_RESEND, b"").map_err(ResumeError::Resend)?;
        let mount = Self {
            volume,
            device: Arc::new(device),
            state,
            stop: Arc::new(watch::Sender::new(false)),
        };
        // The disk may have grown while nobody served.
        mount.handle().changed().map_err(ResumeError::Resend)?;
        Ok(mount)
    }

    /// The descriptor, of which a holder takes a duplicate.
    pub fn device(&self) -> BorrowedFd<'_> {
        self.device.get_ref().as_fd()
    }

    /// What a successor must know.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// A handle on it.
    pub fn handle(&self) -> Handle {
        Handle {
            device: Arc::clone(&self.device),
            stop: Arc::clone(&self.stop),
        }
    }

    /// Serves until the mount is gone or [`Handle::stop`]. Dropped, it leaves what is in flight
    /// unanswered, for a successor.
    ///
    /// # Errors
    /// The device's.
    pub async fn serve(self) -> Result<Ended, ServeError> {
        let places = Arc::new(Semaphore::new(limits::FUSE_REQUESTS_MAX));
        let mut stop = self.stop.subscribe();
        let mut tasks = JoinSet::new();
        let mut front = [0; FRONT];
        let mut data = Buffer::zeroed(self.state.transfer_max as usize);
        let ended = loop {
            while tasks.try_join_next().is_some() {}
            let read = async {
                // The set of places is never closed.
                let place = Arc::clone(&places).acquire_owned().await.ok();
                (place, receive(&self.device, &mut front, &mut data).await)
            };
            let (place, received) = tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => break Ended::Stopped,
                done = read => done,
            };
            let length = match received {
                Ok(length) => length,
                Err(SystemError::NODEV) => break Ended::Unmounted,
                Err(SystemError::CONNABORTED) => break Ended::Cut,
                Err(error) => return Err(ServeError::Device(error.into())),
            };
            let Some(request) = Incoming::cut(&front, &mut data, length) else {
                tracing::warn!(length, "ignoring a malformed FUSE request");
                continue;
            };
            let owed = Owed::new(Arc::clone(&self.device), request.header.unique);
            if answer::asks_disk(request.header.opcode) {
                let volume = Arc::clone(&self.volume);
                let Incoming { header, body, data } = request;
                tasks.spawn(async move {
                    owed.pay(&answer::by_disk(volume, header, body, data).await);
                    drop(place);
                });
            } else {
                let shape = self.volume.shape();
                let (header, body) = (&request.header, &request.body);
                match answer::at_once(&self.state, &shape, header, body) {
                    Some(answer) => owed.pay(&answer),
                    None => owed.forgive(),
                }
            }
        };
        if ended != Ended::Stopped {
            // Nobody waits for an answer any more.
            return Ok(ended);
        }
        let drained = async { while tasks.join_next().await.is_some() {} };
        let _ = tokio::time::timeout(limits::FUSE_DRAIN_TIME_MAX, drained).await;
        Ok(ended)
    }
}

/// One request, taken apart.
struct Incoming {
    header: Header,
    body: Vec<u8>,
    data: Option<Buffer>,
}

impl Incoming {
    /// Takes a message of `length` bytes apart; a long write takes the buffer with it, and leaves a
    /// new one.
    fn cut(front: &[u8; FRONT], data: &mut Buffer, length: usize) -> Option<Self> {
        let header = Header::parse(front).filter(|header| header.len as usize == length)?;
        let behind = length.saturating_sub(FRONT);
        let fields = &front[wire::HEADER_BYTES..length.min(FRONT)];
        if header.opcode != opcode::WRITE {
            let body = [fields, &data[..behind]].concat();
            return Some(Self {
                header,
                body,
                data: None,
            });
        }
        let transfer = Transfer::parse(fields)?;
        if transfer.len as usize != behind {
            return None;
        }
        let taken = if behind <= limits::FUSE_COPY_MAX {
            answer::copied(&data[..behind])
        } else {
            let fresh = Buffer::zeroed(data.len());
            let mut taken = std::mem::replace(data, fresh);
            taken.truncate(behind);
            taken
        };
        Some(Self {
            header,
            body: fields.to_vec(),
            data: Some(taken),
        })
    }
}

/// Owes the kernel an answer. When the code that was to give it panics, the kernel is told of an
/// error; when it is only dropped, nothing is said, and a successor answers.
struct Owed {
    device: Option<Arc<AsyncFd<OwnedFd>>>,
    unique: u64,
}

impl Owed {
    fn new(device: Arc<AsyncFd<OwnedFd>>, unique: u64) -> Self {
        Self {
            device: Some(device),
            unique,
        }
    }

    fn pay(mut self, answer: &Result<Body, Errno>) {
        if let Some(device) = self.device.take() {
            reply(device.get_ref().as_fd(), self.unique, answer);
        }
    }

    fn forgive(mut self) {
        self.device = None;
    }
}

impl Drop for Owed {
    fn drop(&mut self) {
        if let Some(device) = self.device.take().filter(|_| std::thread::panicking()) {
            reply(device.get_ref().as_fd(), self.unique, &Err(Errno::Io));
        }
    }
}

/// Sends an answer. The device takes it whole or not at all, and does not block.
fn reply(device: BorrowedFd<'_>, unique: u64, answer: &Result<Body, Errno>) {
    let sent = match answer {
        Ok(body) => {
            let head = wire::reply_head(unique, None, body.len());
            let mut slices = vec![IoSlice::new(&head)];
            slices.extend(body.slices());
            rustix::io::writev(device, &slices)
        }
        Err(errno) => rustix::io::write(device, &wire::reply_head(unique, Some(*errno), 0)),
    };
    match sent {
        // Not found: the connection was cut, and nobody waits any more.
        Ok(_) | Err(SystemError::NOENT | SystemError::NODEV | SystemError::CONNABORTED) => {}
        Err(error) => tracing::warn!(%error, "the kernel rejected a FUSE reply"),
    }
}

fn notify(device: BorrowedFd<'_>, code: i32, body: &[u8]) -> io::Result<()> {
    rustix::io::write(device, &wire::notification(code, body))?;
    Ok(())
}

/// One message of the kernel. May be given up: then nothing was taken.
async fn receive(
    device: &AsyncFd<OwnedFd>,
    front: &mut [u8],
    data: &mut [u8],
) -> Result<usize, SystemError> {
    loop {
        let ready = device.ready(kernel::INTEREST).await;
        let mut ready = ready.map_err(|_| SystemError::IO)?;
        let parts = &mut [IoSliceMut::new(front), IoSliceMut::new(data)];
        match rustix::io::readv(device.get_ref(), parts) {
            Err(SystemError::AGAIN) => ready.clear_ready(),
            // The request was taken back before it could be read.
            Err(SystemError::INTR | SystemError::NOENT) => {}
            done => return done,
        }
    }
}

/// Answers the kernel's first message.
async fn handshake(
    device: &AsyncFd<OwnedFd>,
    shape: &Shape,
    name: &str,
) -> Result<State, MountError> {
    let mut front = [0; FRONT];
    let mut data = vec![0; limits::FUSE_TRANSFER_MAX as usize];
    let received = receive(device, &mut front, &mut data).await;
    let length = received.map_err(|error| MountError::Io(error.into()))?;
    let init = Header::parse(&front)
        .filter(|header| header.opcode == opcode::INIT && header.len as usize == length)
        .and_then(|header| {
            let body = [
                &front[wire::HEADER_BYTES..],
                &data[..length.saturating_sub(FRONT)],
            ];
            Init::parse(&body.concat()).map(|init| (header, init))
        });
    let Some((header, init)) = init else {
        return Err(MountError::Handshake("the first request is not INIT"));
    };
    if init.major != wire::MAJOR || init.minor < wire::MINOR_MIN {
        return Err(MountError::Handshake("unsupported FUSE protocol version"));
    }
    let abilities = init.abilities & ability::WANTED;
    if abilities & ability::MAX_PAGES == 0 {
        return Err(MountError::Handshake(
            "the kernel cannot negotiate the maximum write size (FUSE_MAX_PAGES)",
        ));
    }
    let state = State {
        name: name.to_owned(),
        minor: init.minor.min(wire::MINOR),
        transfer_max: transfer_max(shape),
        resumable: abilities & ability::HAS_RESEND != 0,
    };
    let body = init_reply(&state, &init, abilities);
    reply(
        device.get_ref().as_fd(),
        header.unique,
        &Ok(Body::from(body)),
    );
    Ok(state)
}

/// Whole pages and whole blocks that the volume takes at once.
fn transfer_max(shape: &Shape) -> u32 {
    let unit = shape.block.max(4096);
    let most = pieces::piece_of(shape).min(limits::FUSE_TRANSFER_MAX);
    (most / unit).max(1) * unit
}

fn init_reply(state: &State, init: &Init, abilities: u64) -> Message {
    let low = u32::try_from(abilities & u64::from(u32::MAX)).unwrap_or(0);
    let high = u32::try_from(abilities >> 32).unwrap_or(0);
    let pages = u16::try_from(state.transfer_max.div_ceil(4096)).unwrap_or(u16::MAX);
    Message::default()
        .u32(wire::MAJOR)
        .u32(state.minor)
        .u32(init.readahead)
        .u32(low)
        .u16(limits::FUSE_BACKGROUND_MAX)
        // Where the kernel calls the file congested: never before its bound.
        .u16(limits::FUSE_BACKGROUND_MAX)
        .u32(state.transfer_max)
        // Granularity of times.
        .u32(1)
        .u16(pages)
        .u16(0)
        .u32(high)
        // Stack depth; no bound on the time of requests; what is not used.
        .zeroes(28)
}

#[cfg(test)]
#[path = "serve_tests.rs"]
mod tests;
