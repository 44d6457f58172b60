//! The attach process: it holds the sessions of one LUN and serves its block device.
//!
//! # Sketch
//!
//! lock the directory → take what is handed in (secrets, a predecessor's FUSE device) → open the
//! control socket → attach, for as long as it takes → once the unit is there, the way to the host is
//! raised → serve until told to stop.
//!
//! The process is a session of its own and ends with nobody: a service that stops, crashes or is
//! replaced finds it again by its lock and its socket. It logs to its own file.
//!
//! # What can fail between two steps
//!
//! - *Killed* (-9): the service holds a duplicate of the FUSE device, so everything on the disk waits.
//!   The successor logs in with the same ISIDs, which proves the dead one's commands dead; before that
//!   has happened on *every* path the initiator changes nothing (`Attach::predecessor`), for the kernel
//!   sends unanswered requests again, and an old write must not land after them. That there was one
//!   is told by a mark that only an orderly end removes.
//!   A ublk device is kept by its driver, and taken over in the same way without being held.
//! - *Killed, and nobody holds the device*: what is on the disk gets errors. The successor takes the
//!   remains away (mount, loop device) before it begins anew.
//! - *Killed while it is fenced*: it has noted that, synced, in its directory; no successor starts
//!   where the mark is (see `fence`), and the held device goes, so that what is mounted gets errors.
//!   Killed between the fence and the mark, some milliseconds, it is as if it had not heard of it.
//! - *Told to stop while the disk is used*: refused, with who uses it; nothing was changed.
//! - *Killed between the loop device and the note of it*: the successor finds it by its file.

mod claim;
mod guarded;
mod host;
mod serve;
pub(crate) mod start;

pub(crate) use self::host::{clean_now, clean_ublk, left_devices, ublk_is_left};

use std::fs::{File, TryLockError};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use export::{fuse, guard};
use initiator::{Attach, Initiator, Lun, Options};

use crate::fence;
use crate::limits;
use crate::owner::{Owner, Refusal};
use crate::talk::Talk;
use crate::wanted::{self, HandIn, Wanted};

/// Name of the lock in an attachment's directory.
pub const LOCK: &str = "lock";

/// Name of the mark that a process runs, or has ended without logging out.
const RUNNING: &str = "running";

/// Why an attach process ended.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProcessError {
    /// Another one has the attachment.
    #[error("another attach process is already using {0}")]
    Taken(String),
    /// Something of its directory.
    #[error("{what}: {source}")]
    Directory {
        /// What was tried.
        what: &'static str,
        /// Why not.
        source: io::Error,
    },
    /// What was handed in.
    #[error("invalid startup message: {0}; only the service can start an attach process")]
    HandIn(String),
    /// The initiator.
    #[error("{0}")]
    Initiator(String),
    /// A cluster disk that this host cannot have.
    #[error("cannot take ownership of the cluster disk: {0}")]
    Unclaimed(Refusal),
    /// Another host has taken it over.
    #[error(
        "fenced: {0}; to use the disk on this host again, run `sanctum disk offline DISK`, then `sanctum disk \
         online DISK`"
    )]
    Fenced(String),
}

fn failed(what: &'static str) -> impl FnOnce(io::Error) -> ProcessError {
    move |source| ProcessError::Directory { what, source }
}

/// Deletes the directory of a temporary attachment, which a killed service cannot do.
struct RemoveOnExit<'a>(&'a Path);

impl Drop for RemoveOnExit<'_> {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(self.0);
    }
}

/// Runs an attach process on its directory, until it is told to stop.
///
/// # Errors
/// What kept it from serving.
pub fn run(directory: &Path) -> Result<(), ProcessError> {
    // Not the leader of a group already: then it is a session of its own from here on.
    if let Err(error) = rustix::process::setsid() {
        tracing::debug!(%error, "setsid failed");
    }
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
    // Before there are threads: they inherit it.
    let guarded = guard::prepare();
    let _lock = lock(directory)?;
    refuse_fenced(directory)?;
    let (hand_in, device) = handed_in()?;
    let wanted = Wanted::read(directory).map_err(failed("cannot read attachment.json"))?;
    let _cleanup = wanted.temporary.then(|| RemoveOnExit(directory));
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .map_err(failed("cannot start the async runtime"))?;
    let options = Options {
        // A successor serves what waits; without an end of ours it would get errors instead.
        abort_with_shard: true,
        ..Options::default()
    };
    let initiator =
        Initiator::start(&options).map_err(|error| ProcessError::Initiator(error.to_string()))?;
    let mut attach = wanted
        .attach(&hand_in.secrets)
        .map_err(ProcessError::HandIn)?;
    attach.predecessor = was_cut(directory);
    let (lun, service) = match wanted.owner {
        Some(owner) => {
            let owner = (!wanted.arrives).then_some((owner, wanted.gated));
            runtime.block_on(claim_disk(&initiator, attach, owner))?
        }
        None => {
            let lun = initiator.attach_later(attach);
            let lun = lun.map_err(|error| ProcessError::Initiator(error.to_string()))?;
            (lun, None)
        }
    };
    let mark = directory.join(RUNNING);
    File::create(&mark).map_err(failed("cannot create the running marker file"))?;
    let predecessor = device.zip(hand_in.fuse);
    drop(hand_in.secrets);
    let notes = match guarded.complete() {
        true => Vec::new(),
        false => vec![guarded.to_string()],
    };
    let served = runtime.block_on(serve::serve(serve::Start {
        directory,
        wanted,
        lun,
        service,
        predecessor,
        notes,
    }));
    // A disk that does not answer must not keep the process.
    runtime.shutdown_background();
    if served? {
        let _ = std::fs::remove_file(mark);
    }
    Ok(())
}

/// A cluster disk, once it is claimed and still wanted, or can be read where it is claimed later; and the service that
/// waits for it. `owner`: with whether its SAN has a gate.
async fn claim_disk(
    initiator: &Initiator,
    attach: Attach,
    owner: Option<(Owner, bool)>,
) -> Result<(Lun, Option<Talk>), ProcessError> {
    let input = io::stdin().as_fd().try_clone_to_owned();
    let service = input.and_then(Talk::new);
    let service = service.map_err(failed(
        "cannot communicate with the service over standard input",
    ))?;
    let claimed = match owner {
        Some(owner) => claim::begin(initiator, attach, owner, &service).await,
        None => claim::see(initiator, attach, &service).await,
    };
    Ok((claimed.map_err(ProcessError::Unclaimed)?, Some(service)))
}

/// Whether the last process has ended without a logout, or one runs.
pub(crate) fn was_cut(directory: &Path) -> bool {
    directory.join(RUNNING).exists()
}

/// What the last process has left on its way does not matter any more.
pub(crate) fn forget_cut(directory: &Path) -> io::Result<()> {
    match std::fs::remove_file(directory.join(RUNNING)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// A process whose predecessor was fenced does not run, whoever starts it.
pub(crate) fn refuse_fenced(directory: &Path) -> Result<(), ProcessError> {
    match fence::noted(directory) {
        Some(why) => Err(ProcessError::Fenced(why)),
        None => Ok(()),
    }
}

/// Takes the directory for this process.
fn lock(directory: &Path) -> Result<File, ProcessError> {
    let file = File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(directory.join(LOCK))
        .map_err(failed("cannot open the lock file"))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(ProcessError::Taken(directory.display().to_string())),
        Err(TryLockError::Error(source)) => Err(failed("cannot acquire the lock")(source)),
    }
}

/// Whether a process has the directory.
pub(crate) fn is_locked(directory: &Path) -> io::Result<bool> {
    let file = match File::options().write(true).open(directory.join(LOCK)) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(error),
    };
    match file.try_lock() {
        Ok(()) => Ok(false),
        Err(TryLockError::WouldBlock) => Ok(true),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// One message on standard input.
fn handed_in() -> Result<(HandIn, Option<OwnedFd>), ProcessError> {
    let wrong = |error: &dyn std::fmt::Display| ProcessError::HandIn(error.to_string());
    let stdin = io::stdin();
    let mut message = vec![0; limits::HAND_IN_BYTES_MAX];
    let (len, device) =
        fuse::receive_device(stdin.as_fd(), &mut message).map_err(|error| wrong(&error))?;
    let text = message.get(..len).unwrap_or_default();
    let hand_in: HandIn = serde_json::from_slice(text).map_err(|error| wrong(&error))?;
    if hand_in.version != wanted::VERSION {
        return Err(wrong(&format!(
            "unsupported version {} from another release",
            hand_in.version
        )));
    }
    Ok((hand_in, device))
}
