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
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::mpsc::RecvTimeoutError;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use backup_protocol::{Destination, Error, ErrorKind, Job};
use parking_lot::Mutex;
use rustic_core::{BytesList, Id};
use rustix::io::Errno;

pub(crate) use self::directory::enter as enter_directory;
use crate::pace::{RateLimit, now, pause};
use crate::{Result, background, limits};

pub(crate) const DATA: &str = "data";
pub(crate) const INDEX: &str = "index";
pub(crate) const SNAPSHOTS: &str = "snapshots";
pub(crate) const LOCKS: &str = "locks";
/// The folders that hold a repository's content.
pub(crate) const FOLDERS: [&str; 4] = ["keys", SNAPSHOTS, INDEX, DATA];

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
    /// Allocates or releases the space that is kept for a prune, if the destination supports that.
    fn set_reserve(&self, _is_held: bool) -> io::Result<()> {
        Ok(())
    }
    /// The free space, if the destination reports it.
    fn free_bytes(&self) -> Option<u64> {
        None
    }
}

/// The job's rate limit, and the progress of one attempt of a request.
struct Meter {
    rate: Arc<RateLimit>,
    active: Mutex<Instant>,
    /// The attempt has stalled, and another one may be running.
    abandoned: AtomicBool,
}

type Call<T> = Arc<dyn Fn(&dyn Files, &Arc<Meter>) -> Result<T> + Send + Sync>;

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
        if self.1.abandoned.load(SeqCst) {
            return Err(io::ErrorKind::TimedOut.into());
        }
        let step = buffer.len().min(STEP);
        let length = self.0.read(&mut buffer[..step])?;
        self.1.count(length);
        Ok(length)
    }
}

pub(crate) struct Store {
    /// The path or URL, for messages.
    pub(crate) location: String,
    files: Arc<dyn Files>,
    is_server: bool,
    retry_time: Duration,
    rate: Arc<RateLimit>,
    was_full: AtomicBool,
    unreadable_pack: Arc<OnceLock<Name>>,
    retrying: Mutex<Option<String>>,
}

impl Store {
    pub(crate) fn new(job: &Job) -> Result<Self> {
        // The proxy is in the environment.
        outgoing::install(outgoing::Settings {
            proxy: None,
            trusted: job.trusted.clone(),
        });
        let (location, files): (_, Arc<dyn Files>) = match &job.destination {
            Destination::Directory { path } => (
                path.display().to_string(),
                Arc::new(directory::Directory::default()),
            ),
            Destination::Rest { url, login, ca } => {
                let files = rest::Rest::new(url, ca.as_deref(), login.clone())?;
                (url.clone(), Arc::new(files))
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
                (url.clone(), Arc::new(files))
            }
        };
        Ok(Self {
            location,
            files,
            is_server: !matches!(job.destination, Destination::Directory { .. }),
            retry_time: Duration::from_secs(job.retry_seconds.into()),
            rate: Arc::new(RateLimit::new(job.transfer_rate)),
            was_full: AtomicBool::new(false),
            unreadable_pack: Arc::default(),
            retrying: Mutex::default(),
        })
    }

    /// The error of the last request, if that request is being retried.
    pub(crate) fn retrying(&self) -> Option<String> {
        self.retrying.lock().clone()
    }

    /// Whether a request of this job has failed for lack of space.
    pub(crate) fn was_full(&self) -> bool {
        self.was_full.load(SeqCst)
    }

    /// The first pack in which this job met a medium error.
    pub(crate) fn unreadable_pack(&self) -> Option<Name> {
        self.unreadable_pack.get().copied()
    }

    pub(crate) fn free_bytes(&self) -> Result<Option<u64>> {
        self.request("measure the free space", |files, _| Ok(files.free_bytes()))
    }

    /// Allocates or releases the space that is kept for a prune. Jobs also work without it.
    pub(crate) fn set_reserve(&self, is_held: bool) {
        _ = self.request("reserve space", move |files, _| {
            files.set_reserve(is_held).map_err(classify)
        });
    }

    pub(crate) fn create(&self) -> Result<()> {
        self.request("create the repository", |files, _| files.create())
    }

    /// The IDs and sizes of the files in `folder`.
    ///
    /// Some servers answer a failed listing with HTTP 404. That must not count as an empty folder: if a prune finds no
    /// snapshots, it deletes all data.
    pub(crate) fn list(&self, folder: &'static str) -> Result<Vec<(Id, u64)>> {
        self.request(&format!("list {folder}"), move |files, meter| {
            list_once(files, meter, folder).map_err(missing_as_unreachable)
        })
    }

    /// Like [`Self::list`], for a folder that may not exist. Never decide from the result what to delete.
    pub(crate) fn list_if_present(&self, folder: &'static str) -> Result<Vec<(Id, u64)>> {
        let listed = self.request(&format!("list {folder}"), move |files, meter| {
            list_once(files, meter, folder)
        });
        Ok(optional(listed)?.unwrap_or_default())
    }

    /// Reads a file or a part of it. Returns `None` if the file does not exist. A medium error in the repository's
    /// content gives no bytes, so that the caller's checksum test reports that file as corrupt.
    pub(crate) fn read(&self, name: Name, range: Option<&Range<u64>>) -> Result<Option<Vec<u8>>> {
        let (range, unreadable) = (range.cloned(), self.unreadable_pack.clone());
        optional(self.request(&format!("read {name}"), move |files, meter| {
            let stream = Metered(files.read(name, range.clone())?, meter.clone());
            let is_content = matches!(name, Name::In(DATA | INDEX | SNAPSHOTS, _));
            match read_all(stream, range.clone().map_or(0, Iterator::count)) {
                Err(error) if is_content && Errno::from_io_error(&error) == Some(Errno::IO) => {
                    if matches!(name, Name::In(DATA, _)) {
                        _ = unreadable.set(name);
                    }
                    Ok(Vec::new())
                }
                result => result.map_err(classify),
            }
        }))
    }

    pub(crate) fn write(&self, name: Name, content: &BytesList) -> Result<()> {
        self.write_within(self.retry_time, name, content.clone())
    }

    /// Writes a file that the job can do without, and so gives up early.
    pub(crate) fn write_optional(&self, name: Name, content: &BytesList) -> Result<()> {
        self.write_within(
            self.retry_time.min(limits::SHORT_RETRY),
            name,
            content.clone(),
        )
    }

    fn write_within(&self, time: Duration, name: Name, content: BytesList) -> Result<()> {
        let is_server = self.is_server;
        let call: Call<()> = Arc::new(move |files, meter| {
            let stream = Box::new(Metered(content.clone().reader(), meter.clone()));
            let Err(error) = files.write(name, &content, stream) else {
                return Ok(());
            };
            let stored = files
                .read(name, None)
                .and_then(|stream| read_limited(Metered(stream, meter.clone()), 0));
            match stored.map(|stored| is_server && stored == content.slice().concat()) {
                // If only the response to an earlier attempt was lost, an append-only server refuses to replace the file.
                Ok(true) if error.kind == ErrorKind::Denied => return Ok(()),
                // A server can keep a partial file and refuse to replace it. Every name but `config` is new.
                Ok(false) if name != Name::Config => _ = files.remove(name),
                _ => {}
            }
            Err(error)
        });
        self.retry(&format!("write {name}"), time, &call)
    }

    pub(crate) fn remove(&self, name: Name) -> Result<()> {
        optional(self.request(&format!("delete {name}"), move |files, _| {
            files.remove(name)
        }))
        .map(drop)
    }

    /// Removes the partial files of killed workers. Needs the exclusive lock.
    pub(crate) fn remove_partial(&self) -> Result<()> {
        self.request("delete partial files", |files, _| {
            files.remove_partial();
            Ok(())
        })
    }

    fn request<T: Send + 'static>(
        &self,
        action: &str,
        call: impl Fn(&dyn Files, &Arc<Meter>) -> Result<T> + Send + Sync + 'static,
    ) -> Result<T> {
        self.retry(action, self.retry_time, &(Arc::new(call) as Call<T>))
    }

    /// Repeats a request to a server until it has failed for `time`. A directory gets one attempt, which may hang as long.
    fn retry<T: Send + 'static>(&self, action: &str, time: Duration, call: &Call<T>) -> Result<T> {
        let (mut delay, mut waited) = (Duration::from_secs(1), Duration::ZERO);
        let mut stall = if self.is_server { limits::STALL } else { time };
        loop {
            let (started, timeout) = (
                now(),
                stall
                    .min(time.saturating_sub(waited))
                    .max(limits::FIRST_RESPONSE),
            );
            let result = self.attempt(call.clone(), timeout);
            let has_stalled = result.is_none();
            let mut error = match result.unwrap_or_else(|| Err(silence(timeout))) {
                Err(error) if self.is_server && error.kind == ErrorKind::Unreachable => error,
                result => {
                    if result
                        .as_ref()
                        .is_err_and(|error| error.kind == ErrorKind::Full)
                    {
                        self.was_full.store(true, SeqCst);
                    }
                    *self.retrying.lock() = None;
                    return result.map_err(|error| explain(&self.location, action, &error));
                }
            };
            // The time of a long transfer that made progress does not count.
            waited += started.elapsed().min(timeout);
            let is_outage = http::status_of(&error) != Some(404);
            if waited >= time || (!is_outage && waited >= limits::SHORT_RETRY) {
                if delay.as_secs() > 1 {
                    error.message += &format!(" (retried for {} s)", waited.as_secs());
                }
                return Err(explain(&self.location, action, &error));
            }
            *self.retrying.lock() = Some(error.message);
            pause(delay);
            waited += delay;
            delay = limits::RETRY_PAUSE.min(delay * 2);
            if has_stalled {
                stall *= 2;
            }
        }
    }

    /// Runs a request on its own thread. Returns `None` if it makes no progress for `timeout`.
    fn attempt<T: Send + 'static>(&self, call: Call<T>, timeout: Duration) -> Option<Result<T>> {
        let meter = Arc::new(Meter {
            rate: self.rate.clone(),
            active: Mutex::new(now()),
            abandoned: AtomicBool::new(false),
        });
        let (files, shared) = (self.files.clone(), meter.clone());
        let running = background(move || call(&*files, &shared));
        while meter.active.lock().elapsed() < timeout {
            match running.recv_timeout(limits::TICK) {
                Ok(result) => return Some(result),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => {
                    return Some(Err(Error::new(ErrorKind::Worker, "the request crashed")));
                }
            }
        }
        meter.abandoned.store(true, SeqCst);
        None
    }
}

fn list_once(files: &dyn Files, meter: &Meter, folder: &str) -> Result<Vec<(Id, u64)>> {
    let mut found = Vec::new();
    files.list(folder, &mut |name, size| {
        meter.count(0);
        found.extend(name.parse::<Id>().ok().map(|id| (id, size)));
    })?;
    Ok(found)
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
    read_all(stream, expected).map_err(classify)
}

fn read_all(stream: impl Read, expected: usize) -> io::Result<Vec<u8>> {
    let mut data = Vec::with_capacity(expected);
    stream.take(limits::READ_BYTES + 1).read_to_end(&mut data)?;
    if data.len() as u64 > limits::READ_BYTES {
        let message = format!("it is larger than {} bytes", limits::READ_BYTES);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    Ok(data)
}

fn classify(error: impl Into<io::Error>) -> Error {
    let error = error.into();
    let kind = match error.kind() {
        io::ErrorKind::NotFound => ErrorKind::NotFound,
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => ErrorKind::Full,
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => ErrorKind::Denied,
        io::ErrorKind::NotADirectory
        | io::ErrorKind::AlreadyExists
        | io::ErrorKind::FileTooLarge => ErrorKind::Invalid,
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
            "Free some space there, or delete old backups with `sanctum backup prune --free-now`",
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
    explain(location, "access the repository", &silence(waited))
}

fn silence(waited: Duration) -> Error {
    Error::new(
        ErrorKind::Unreachable,
        format!("no response for {} s", waited.as_secs()),
    )
}
