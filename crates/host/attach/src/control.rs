//! What is said on an attach process's control socket: one JSON line asks, one answers.
//!
//! The socket lies in a directory that only this user enters. Both ends tell a version; another one
//! is refused with its number, so that a newer service knows an older process, and says so.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use export::fuse::{self, State as FuseState};
use rustix::process::Pid;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::limits;
use crate::status::Status;
use crate::wanted::Secrets;

/// Name of the socket in an attachment's directory.
pub const SOCKET: &str = "control.sock";

/// Version of the protocol.
pub const VERSION: u32 = 1;

/// What is asked.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verb {
    /// How it stands.
    Status,
    /// How it stands, with the reservations as the target tells them now.
    Reservations,
    /// The size is read anew and passed on.
    Rescan,
    /// The block device goes, sessions log out, the process ends. Refused while it is used.
    Stop,
    /// A duplicate of the FUSE device comes with the answer.
    Hold,
    /// Patience and accounts are read anew from the attachment's file; the secrets come along.
    Update,
    /// The disk fails everything from now on, and nothing is sent to the target any more. The process ends
    /// when nobody uses the disk.
    Cut,
}

impl Verb {
    const fn bound(self) -> Duration {
        match self {
            Self::Stop => limits::STOP_TIME_MAX,
            Self::Rescan | Self::Reservations => limits::LOOK_TIME_MAX,
            Self::Status | Self::Hold | Self::Update => limits::CONTROL_TIME_MAX,
            Self::Cut => limits::CUT_TIME_MAX,
        }
    }
}

/// One request.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Request {
    pub(crate) version: u32,
    pub(crate) verb: Verb,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) secrets: Option<Secrets>,
}

/// One answer.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Answer {
    pub(crate) version: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) refused: Option<Refused>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) status: Option<Box<Status>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) fuse: Option<FuseState>,
}

/// Why a request was not carried out.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
#[error("{what}")]
pub struct Refused {
    /// What failed.
    pub what: String,
    /// What to do.
    pub next_step: String,
    /// Somebody uses the disk.
    pub in_use: bool,
}

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ControlError {
    /// Nobody listens there.
    #[error("the attach process is not running")]
    Absent(#[source] io::Error),
    /// It does not answer.
    #[error("the attach process did not respond within {} s", .0.as_secs())]
    Late(Duration),
    /// The exchange broke off.
    #[error("communication with the attach process failed: {0}")]
    Broken(String),
    /// It refused.
    #[error(transparent)]
    Refused(#[from] Refused),
}

fn broken(error: &io::Error, bound: Duration) -> ControlError {
    match error.kind() {
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => ControlError::Late(bound),
        _ => ControlError::Broken(error.to_string()),
    }
}

/// Asks for a status. Blocks.
///
/// # Errors
/// [`ControlError`].
pub fn ask(directory: &Path, verb: Verb) -> Result<Status, ControlError> {
    tell(directory, verb, None)
}

/// As [`ask`], with secrets for [`Verb::Update`].
pub(crate) fn tell(
    directory: &Path,
    verb: Verb,
    secrets: Option<&Secrets>,
) -> Result<Status, ControlError> {
    let bound = verb.bound();
    let mut stream = connect(directory, verb, secrets, bound)?;
    let mut line = Vec::new();
    let most = limits::CONTROL_LINE_BYTES_MAX as u64;
    BufReader::new((&mut stream).take(most))
        .read_until(b'\n', &mut line)
        .map_err(|error| broken(&error, bound))?;
    let answer = read(&line)?;
    let status = answer.status.map(|status| *status);
    status.ok_or_else(|| ControlError::Broken("the response contains no status".to_owned()))
}

/// Takes a duplicate of the FUSE device. Blocks.
///
/// # Errors
/// [`ControlError`].
pub(crate) fn hold(directory: &Path) -> Result<(OwnedFd, FuseState), ControlError> {
    let bound = limits::CONTROL_TIME_MAX;
    let stream = connect(directory, Verb::Hold, None, bound)?;
    let mut message = vec![0; limits::HAND_IN_BYTES_MAX];
    let received = fuse::receive_device(&stream, &mut message);
    let (len, device) = received.map_err(|error| broken(&error, bound))?;
    let answer = read(message.get(..len).unwrap_or_default())?;
    match (device, answer.fuse) {
        (Some(device), Some(state)) => Ok((device, state)),
        _ => Err(ControlError::Broken(
            "the response contains no FUSE device".to_owned(),
        )),
    }
}

/// A path of the socket that fits into an address, however long that of its directory is; good for as
/// long as the descriptor lives.
pub(crate) fn short_path(directory: &Path) -> io::Result<(File, PathBuf)> {
    let directory = File::open(directory)?;
    let path = format!("/proc/self/fd/{}/{SOCKET}", directory.as_raw_fd());
    Ok((directory, path.into()))
}

/// Who listens there: also where he does not answer.
pub(crate) fn listener(directory: &Path) -> Option<Pid> {
    let (_directory, path) = short_path(directory).ok()?;
    let stream = UnixStream::connect(path).ok()?;
    let peer = rustix::net::sockopt::socket_peercred(&stream).ok()?;
    Some(peer.pid)
}

fn connect(
    directory: &Path,
    verb: Verb,
    secrets: Option<&Secrets>,
    bound: Duration,
) -> Result<UnixStream, ControlError> {
    let opened = short_path(directory).map_err(ControlError::Absent)?;
    let (_directory, path) = opened;
    let mut stream = UnixStream::connect(path).map_err(ControlError::Absent)?;
    let set = stream
        .set_read_timeout(Some(bound))
        .and_then(|()| stream.set_write_timeout(Some(bound)));
    set.map_err(|error| broken(&error, bound))?;
    let request = Request {
        version: VERSION,
        verb,
        secrets: secrets.cloned(),
    };
    let line = serde_json::to_vec(&request);
    let mut line = Zeroizing::new(line.map_err(|error| ControlError::Broken(error.to_string()))?);
    line.push(b'\n');
    let written = stream.write_all(&line);
    written.map_err(|error| broken(&error, bound))?;
    Ok(stream)
}

fn read(line: &[u8]) -> Result<Answer, ControlError> {
    if line.is_empty() {
        return Err(ControlError::Broken(
            "the process closed the connection".to_owned(),
        ));
    }
    let answer: Answer = serde_json::from_slice(line)
        .map_err(|error| ControlError::Broken(format!("invalid response: {error}")))?;
    match answer.refused {
        Some(refused) => Err(refused.into()),
        None => Ok(answer),
    }
}
