//! Starts an attach process.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use export::fuse;
use rustix::net::{AddressFamily, SendFlags, SocketFlags, SocketType, send, socketpair};
use zeroize::Zeroizing;

use crate::limits;
use crate::wanted::{self, HandIn, Secrets};

/// Name of an attach process's log.
pub(crate) const LOG: &str = "log";

/// The command of an attach process on its directory, and our end of its standard input: a socket for
/// whole messages, which ends where one of both dies. The command holds the other end until it is
/// dropped.
pub(crate) fn command(program: &Path, directory: &Path) -> Result<(Command, OwnedFd), String> {
    let failed = |what: &str, error: io::Error| format!("{what}: {error}");
    crate::older::forget(directory);
    let log = log(directory).map_err(|error| failed("cannot open the attachment's log", error))?;
    let second = log
        .try_clone()
        .map_err(|error| failed("cannot duplicate the log's file descriptor", error))?;
    let pair = socketpair(
        AddressFamily::UNIX,
        SocketType::SEQPACKET,
        SocketFlags::CLOEXEC,
        None,
    );
    let (ours, theirs) =
        pair.map_err(|error| failed("cannot create a socket pair", error.into()))?;
    let mut command = Command::new(program);
    command
        .arg("attach")
        .arg("--directory")
        .arg(directory)
        .stdin(Stdio::from(theirs))
        .stdout(Stdio::from(log))
        .stderr(Stdio::from(second));
    Ok((command, ours))
}

/// Hands in what a process needs. One that died already says why in its log.
pub(crate) fn hand_in(
    socket: &OwnedFd,
    secrets: Secrets,
    held: Option<(OwnedFd, fuse::State)>,
) -> io::Result<()> {
    let (device, fuse) = held.unzip();
    let hand_in = HandIn {
        version: wanted::VERSION,
        secrets,
        fuse,
    };
    let text = Zeroizing::new(serde_json::to_vec(&hand_in)?);
    match device {
        Some(device) => fuse::send_device(socket, &device, &text),
        None => Ok(send(socket, &text, SendFlags::NOSIGNAL).map(drop)?),
    }
}

fn log(directory: &Path) -> io::Result<File> {
    let path = directory.join(LOG);
    let long = path
        .metadata()
        .is_ok_and(|data| data.len() > limits::LOG_BYTES_MAX);
    File::options()
        .append(!long)
        .write(true)
        .create(true)
        .truncate(long)
        .mode(0o600)
        .open(path)
}
