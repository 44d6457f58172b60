//! The files of a repository at any destination, with retries, a rate limit and stall detection.
//!
//! The back ends of `rustic_backend` cannot access lock files, do not sync directories, and take a refused login for
//! a missing repository. So the destinations are implemented here.

mod directory;
mod http;
mod rest;
mod s3;

use std::fmt::{self, Display};
use std::io::{self, Read};
use std::num::NonZeroU64;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

use backup_protocol::{Destination, Error, ErrorKind};
use parking_lot::Mutex;
use rustic_core::{BytesList, Id};

pub(crate) use self::directory::enter as enter_directory;
use crate::pace::{RateLimit, now, pause};
use crate::{Result, limits};

pub(crate) const DATA: &str = "data";
pub(crate) const LOCKS: &str = "locks";
/// The folders that hold a repository's content.
pub(crate) const FOLDERS: [&str; 4] = ["keys", "snapshots", "index", DATA];

/// Bytes transferred between two checks of the rate limit.
const STEP: usize = 256 << 10;

/// A repository file. It displays as its path in restic's default layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Name {
    Config,
    In(&'static str, Id),
}

impl Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Config => f.write_str("config"),
            Self::In(DATA, id) => write!(f, "{DATA}/{0:.2}/{0}", id.to_hex().as_str()),
            Self::In(folder, id) => write!(f, "{folder}/{}", id.to_hex().as_str()),
        }
    }
}

type Stream = Box<dyn Read + Send>;

/// One kind of destination. Errors hold only the cause; a missing file is `NotFound`.
trait Files: Send + Sync {
    /// Creates the folders of a new repository.
    fn create(&self) -> Result<()>;
    /// Calls `found` with the name and size of each file below `folder`.
    fn list(&self, folder: &str, found: &mut dyn FnMut(&str, u64)) -> Result<()>;
    fn read(&self, name: Name, range: Option<Range<u64>>) -> Result<Stream>;
    /// Stores a file durably. `stream` yields `content` at the permitted rate.
    fn write(&self, name: Name, content: &BytesList, stream: Stream) -> Result<()>;
    fn remove(&self, name: Name) -> Result<()>;
    /// Removes the partial files of killed workers.
    fn remove_partial(&self) {}
}

/// The rate limit, and the time of the last progress.
struct Meter {
    rate: RateLimit,
    active: Mutex<Instant>,
}

impl Meter {
    fn count(&self, bytes: usize) {
        let delay = self.rate.charge(bytes);
        *self.active.lock() = now() + delay;
        pause(delay);
    }
}

struct Metered<R>(R, Arc<Meter>);

impl<R: Read> Read for Metered<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let step = buffer.len().min(STEP);
        let length = self.0.read(&mut buffer[..step])?;
        self.1.count(length);
        Ok(length)
    }
}

pub(crate) struct Store {
    /// The path or URL, for messages.
    pub(crate) location: String,
    files: Box<dyn Files>,
    retries: u32,
    meter: Arc<Meter>,
    running: AtomicUsize,
    responded: AtomicBool,
}

impl Store {
    pub(crate) fn new(destination: &Destination, rate: Option<NonZeroU64>) -> Result<Self> {
        let (location, files, retries): (_, Box<dyn Files>, _) = match destination {
            Destination::Directory { path } => (
                path.display().to_string(),
                Box::new(directory::Directory),
                0,
            ),
            Destination::Rest { url, login, ca } => {
                let files = rest::Rest::new(url, ca.as_deref(), login.clone())?;
                (url.clone(), Box::new(files), limits::RETRIES)
            }
            Destination::S3 {
                url,
                region,
                access_key,
                secret_key,
                ca,
            } => {
                let keys = rusty_s3::Credentials::new(access_key, &secret_key.0);
                let files = s3::S3::new(url, ca.as_deref(), region, keys)?;
                (url.clone(), Box::new(files), limits::RETRIES)
            }
        };
        Ok(Self {
            location,
            files,
            retries,
            meter: Arc::new(Meter {
                rate: RateLimit::new(rate),
                active: Mutex::new(now()),
            }),
            running: AtomicUsize::new(0),
            responded: AtomicBool::new(false),
        })
    }

    /// Fails if the running requests have made no progress for too long.
    pub(crate) fn check(&self) -> Result<()> {
        let limit = if self.responded.load(SeqCst) {
            limits::STALL
        } else {
            limits::FIRST_RESPONSE
        };
        if self.running.load(SeqCst) > 0 && self.meter.active.lock().elapsed() > limit {
            return Err(no_response(&self.location, limit));
        }
        Ok(())
    }

    pub(crate) fn create(&self) -> Result<()> {
        self.attempt("create the repository", || self.files.create())
    }

    /// The IDs and sizes of the files in `folder`.
    ///
    /// Some servers answer a failed listing with HTTP 404. That must not count as an empty folder: if a prune finds no
    /// snapshots, it deletes all data.
    pub(crate) fn list(&self, folder: &str) -> Result<Vec<(Id, u64)>> {
        self.attempt(&format!("list {folder}"), || {
            self.list_once(folder).map_err(missing_as_unreachable)
        })
    }

    /// Like [`Self::list`], for a folder that may not exist. Never decide from the result what to delete.
    pub(crate) fn list_if_present(&self, folder: &str) -> Result<Vec<(Id, u64)>> {
        let listed = self.attempt(&format!("list {folder}"), || self.list_once(folder));
        Ok(optional(listed)?.unwrap_or_default())
    }

    fn list_once(&self, folder: &str) -> Result<Vec<(Id, u64)>> {
        let mut files = Vec::new();
        self.files.list(folder, &mut |name, size| {
            self.meter.count(0);
            files.extend(name.parse::<Id>().ok().map(|id| (id, size)));
        })?;
        Ok(files)
    }

    /// Reads a file or a part of it. Returns `None` if the file does not exist.
    pub(crate) fn read(&self, name: Name, range: Option<&Range<u64>>) -> Result<Option<Vec<u8>>> {
        optional(self.attempt(&format!("read {name}"), || {
            let stream = self.files.read(name, range.cloned())?;
            let length = range.map_or(0, |range| range.clone().count());
            read_limited(Metered(stream, self.meter.clone()), length)
        }))
    }

    pub(crate) fn write(&self, name: Name, content: &BytesList) -> Result<()> {
        self.attempt(&format!("write {name}"), || {
            let stream = Box::new(Metered(content.clone().reader(), self.meter.clone()));
            let result = self.files.write(name, content, stream);
            // If only the response to an earlier attempt was lost, an append-only server refuses to replace the file.
            if matches!(&result, Err(error) if error.kind == ErrorKind::Denied)
                && self.holds(name, content)
            {
                return Ok(());
            }
            // A server can keep a partial file and refuse to replace it. Every name but `config` is new.
            if result.is_err() && name != Name::Config {
                _ = self.files.remove(name);
            }
            result
        })
    }

    fn holds(&self, name: Name, content: &BytesList) -> bool {
        matches!(self.read(name, None), Ok(Some(stored)) if stored == content.slice().concat())
    }

    pub(crate) fn remove(&self, name: Name) -> Result<()> {
        optional(self.attempt(&format!("delete {name}"), || self.files.remove(name))).map(drop)
    }

    /// Removes the partial files of killed workers. Needs the exclusive lock.
    pub(crate) fn remove_partial(&self) -> Result<()> {
        self.attempt("delete partial files", || {
            self.files.remove_partial();
            Ok(())
        })
    }

    /// Runs a request. A destination that has not responded yet gets no retries, so a wrong address fails at once.
    fn attempt<T>(&self, action: &str, request: impl Fn() -> Result<T>) -> Result<T> {
        let mut failures = 0;
        loop {
            self.meter.count(0);
            self.running.fetch_add(1, SeqCst);
            let result = request();
            self.running.fetch_sub(1, SeqCst);
            let responded = self.responded.swap(true, SeqCst);
            match result {
                Err(error)
                    if error.kind == ErrorKind::Unreachable
                        && responded
                        && failures < self.retries =>
                {
                    pause(Duration::from_secs(1 << failures));
                    failures += 1;
                }
                result => return result.map_err(|error| explain(&self.location, action, &error)),
            }
        }
    }
}

fn optional<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.kind == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

fn missing_as_unreachable(mut error: Error) -> Error {
    if error.kind == ErrorKind::NotFound {
        error.kind = ErrorKind::Unreachable;
    }
    error
}

fn read_limited(stream: impl Read, expected: usize) -> Result<Vec<u8>> {
    let mut data = Vec::with_capacity(expected);
    stream
        .take(limits::READ_BYTES + 1)
        .read_to_end(&mut data)
        .map_err(classify)?;
    if data.len() as u64 > limits::READ_BYTES {
        let message = format!("it is larger than {} bytes", limits::READ_BYTES);
        return Err(Error::new(ErrorKind::Invalid, message));
    }
    Ok(data)
}

fn classify(error: impl Into<io::Error>) -> Error {
    let error = error.into();
    let kind = match error.kind() {
        io::ErrorKind::NotFound => ErrorKind::NotFound,
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => ErrorKind::Full,
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => ErrorKind::Denied,
        io::ErrorKind::NotADirectory | io::ErrorKind::AlreadyExists => ErrorKind::Invalid,
        _ => ErrorKind::Unreachable,
    };
    Error::new(kind, root_cause(&error))
}

fn root_cause(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

/// Adds the destination, the action and advice to the cause of an error.
fn explain(location: impl Display, action: &str, cause: &Error) -> Error {
    let (state, advice) = match cause.kind {
        ErrorKind::Full => (
            "is full",
            "Free some space there, or delete old backups with `sanctum backup prune`",
        ),
        ErrorKind::Denied if action.starts_with("delete") => (
            "refuses deletions",
            "If it is append-only, prune on the server and remove the --keep rules from its schedules",
        ),
        ErrorKind::Denied => (
            "denies access",
            "For a server, check the user and secret. For a directory, check that the service's user may write there",
        ),
        ErrorKind::Unreachable => (
            "is unreachable or failing",
            "Check that it is online and has free space",
        ),
        _ => ("cannot be used", "Check the repository's settings"),
    };
    Error::new(
        cause.kind,
        format!("the destination {location} {state}: cannot {action}: {cause}. {advice}"),
    )
}

pub(crate) fn no_response(location: impl Display, waited: Duration) -> Error {
    let cause = Error::new(
        ErrorKind::Unreachable,
        format!("no response for {} s", waited.as_secs()),
    );
    explain(location, "access the repository", &cause)
}
