//! Framing, and the service's side of the conversation.
//!
//! A message is JSON after a four-byte big-endian length. LUN data follows its message unframed.

use std::io::{self, Read, Write};
use std::ops::Range;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::{Error, ErrorKind, Finding, Job, Outcome, PIECE_SIZE, Progress, Secret, VERSION};

/// Longest message. It holds the plan of a 32 TiB LUN in which every second piece has changed.
const MAX_MESSAGE: u32 = 256 << 20;

/// Ranges of piece numbers. Piece `n` starts at byte `n * PIECE_SIZE`.
pub type PieceRanges = Vec<Range<u64>>;

/// The pieces that the byte ranges touch.
pub fn pieces_of(extents: impl IntoIterator<Item = Range<u64>>) -> PieceRanges {
    let mut pieces = PieceRanges::new();
    for extent in extents.into_iter().filter(|extent| !extent.is_empty()) {
        let next = extent.start / PIECE_SIZE..extent.end.div_ceil(PIECE_SIZE);
        match pieces.last_mut() {
            Some(last) if (last.start..=last.end).contains(&next.start) => {
                last.end = last.end.max(next.end);
            }
            _ => pieces.push(next),
        }
    }
    pieces
}

/// What a backup has to read.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Plan {
    /// Pieces that may hold data. All others read as zeros.
    pub allocated: PieceRanges,
    /// Pieces that changed since the parent's checkpoint, or `None` if that is unknown.
    pub changed: Option<PieceRanges>,
}

/// A message from the worker. Each variant but the last calls the [`Handler`] method of the same name.
#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    /// Has no reply.
    Progress(Progress),
    /// Has no reply.
    Key(Secret),
    /// Has no reply.
    Finding(Finding),
    /// The reply holds a [`Plan`].
    Plan(Option<String>),
    /// Has no reply.
    Release(Range<u64>),
    /// A byte range of at most one piece. The data follows a successful reply.
    Read(Range<u64>),
    /// A byte range of at most one piece. The data follows the request.
    Write(Range<u64>),
    /// A byte range of any length.
    Zero(Range<u64>),
    /// Has no reply.
    Details(serde_json::Value),
    /// Reports the outcome of the previous chunk. The reply holds the index of a backup and the offset of a chunk.
    NextChunk(Reply<()>),
    /// The last message. The repository lock is already removed.
    Done(Result<Outcome, Error>),
}

/// The service's reply to a request: a value or the text of an error.
pub type Reply<T> = Result<T, String>;

/// The service's part in a job. Ranges come from the worker: check them against the LUN's size.
pub trait Handler {
    /// Reports progress, at most ten times a second within a phase.
    fn progress(&mut self, _progress: Progress) {}

    /// Offers a value for [`Job::key`]. It is as secret as the password; keep it in memory only.
    fn key(&mut self, _key: Secret) {}

    /// Reports a fact about the repository.
    fn finding(&mut self, _finding: Finding) {}

    /// Backup: returns the allocated pieces, and those changed since the parent's checkpoint.
    fn plan(&mut self, _checkpoint: Option<&str>) -> io::Result<Plan> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Backup: these bytes will not be read again.
    fn release(&mut self, _bytes: Range<u64>) {}

    /// Backup: fills `buffer` from the snapshot.
    fn read(&mut self, _offset: u64, _buffer: &mut [u8]) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Browse: reports the details in the manifest of each backup, in order.
    fn details(&mut self, _details: serde_json::Value) {}

    /// Browse: waits until a chunk is needed. Its data arrives in [`Self::write`], unless it is all zeros.
    fn next_chunk(&mut self, _previous: Reply<()>) -> io::Result<(usize, u64)> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Restore: writes to the LUN.
    fn write(&mut self, _offset: u64, _data: &[u8]) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Restore: makes these bytes read as zeros.
    fn zero(&mut self, _bytes: Range<u64>) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// Sends one message.
pub fn send(socket: &mut impl Write, message: &impl Serialize) -> io::Result<()> {
    let json = serde_json::to_vec(message)?;
    let length = u32::try_from(json.len()).map_err(io::Error::other)?;
    socket.write_all(&[&length.to_be_bytes(), json.as_slice()].concat())
}

/// Receives one message.
pub fn receive<T: DeserializeOwned>(socket: &mut impl Read) -> io::Result<T> {
    let mut length = [0; 4];
    socket.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length);
    if length > MAX_MESSAGE {
        return Err(io::Error::other("message too long"));
    }
    let mut json = vec![0; length as usize];
    socket.read_exact(&mut json)?;
    Ok(serde_json::from_slice(&json)?)
}

/// Sends `job` to a worker and answers its requests. Blocks until the job ends or the socket is shut down.
pub fn serve(
    mut socket: impl Read + Write,
    job: &Job,
    handler: &mut dyn Handler,
) -> Result<Outcome, Error> {
    answer_requests(&mut socket, job, handler).unwrap_or_else(|error| {
        let message = match error.kind() {
            io::ErrorKind::UnexpectedEof => "the backup worker ended without a result".to_owned(),
            _ => format!("the connection to the backup worker failed: {error}"),
        };
        Err(Error::new(ErrorKind::Worker, message))
    })
}

fn answer_requests(
    socket: &mut (impl Read + Write),
    job: &Job,
    handler: &mut dyn Handler,
) -> io::Result<Result<Outcome, Error>> {
    send(socket, &VERSION)?;
    send(socket, job)?;
    let mut buffer = Vec::new();
    loop {
        match receive(socket)? {
            Request::Progress(progress) => handler.progress(progress),
            Request::Key(key) => handler.key(key),
            Request::Finding(finding) => handler.finding(finding),
            Request::Plan(checkpoint) => reply(socket, &handler.plan(checkpoint.as_deref()))?,
            Request::Release(bytes) => handler.release(bytes),
            Request::Read(bytes) => {
                let data = sized(&mut buffer, &bytes)?;
                let result = handler.read(bytes.start, data);
                reply(socket, &result)?;
                if result.is_ok() {
                    socket.write_all(data)?;
                }
            }
            Request::Write(bytes) => {
                let data = sized(&mut buffer, &bytes)?;
                socket.read_exact(data)?;
                reply(socket, &handler.write(bytes.start, data))?;
            }
            Request::Zero(bytes) => reply(socket, &handler.zero(bytes))?,
            Request::Details(details) => handler.details(details),
            Request::NextChunk(previous) => reply(socket, &handler.next_chunk(previous))?,
            Request::Done(result) => return Ok(result),
        }
    }
}

fn reply<T: Serialize>(socket: &mut impl Write, result: &io::Result<T>) -> io::Result<()> {
    send(socket, &result.as_ref().map_err(ToString::to_string))
}

fn sized<'a>(buffer: &'a mut Vec<u8>, bytes: &Range<u64>) -> io::Result<&'a mut [u8]> {
    let length = (bytes.end.checked_sub(bytes.start))
        .filter(|&length| length <= PIECE_SIZE)
        .and_then(|length| usize::try_from(length).ok())
        .ok_or_else(|| io::Error::other("invalid transfer length"))?;
    if buffer.len() < length {
        *buffer = vec![0; length];
    }
    Ok(&mut buffer[..length])
}
