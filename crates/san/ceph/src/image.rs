//! An open RBD image: its lock, I/O and snapshots.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use ring::Buffer;

use crate::calls::{Calls, Pending, block_on};
use crate::error::Error;
use crate::limits::{CALL_TIMEOUT, LOCK_TIMEOUT, PROGRESS_INTERVAL};
use crate::sys::{OpenImage, Outcome, Transfer, ignore_missing};
use crate::undo_log::{UndoLog, undo_object};

/// Options that a pool or image can override, with the values that keep writes out of client caches.
const UNCACHED: [(&str, &str); 2] = [
    ("rbd_cache", "false"),
    ("rbd_persistent_cache_mode", "disabled"),
];

/// The granularity of [`Image::changes`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Precision {
    /// Whole objects, from the object map if the image has the fast-diff feature.
    Objects,
    /// As `Objects`, without the data that a clone shares with its parent.
    OwnObjects,
    /// Byte ranges, at the cost of one OSD request for each object.
    Bytes,
}

/// An open image or snapshot, displayed as `POOL/IMAGE`. Methods that are not `async` block.
#[derive(Clone, Debug)]
pub struct Image(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    open: Arc<OpenImage>,
    calls: Arc<Calls>,
    spec: String,
    unlocked: AtomicBool,
}

impl fmt::Display for Image {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.spec)
    }
}

impl Image {
    pub(crate) fn open(
        calls: &Arc<Calls>,
        spec: String,
        open: impl FnOnce() -> Outcome<OpenImage> + Send + 'static,
    ) -> Result<Self, Error> {
        let open = calls
            .run(open)
            .map_err(|errno| Error::of_image("open", spec.clone(), errno))?;
        Ok(Self(Arc::new(Shared {
            open: Arc::new(open),
            calls: Arc::clone(calls),
            spec,
            unlocked: AtomicBool::new(false),
        })))
    }

    fn spawn<T: Send + 'static>(
        &self,
        call: impl FnOnce(&OpenImage) -> Outcome<T> + Send + 'static,
    ) -> Pending<T> {
        let open = Arc::clone(&self.0.open);
        self.0.calls.spawn(move || call(&open))
    }

    fn run<T: Send + 'static>(
        &self,
        verb: &str,
        call: impl FnOnce(&OpenImage) -> Outcome<T> + Send + 'static,
    ) -> Result<T, Error> {
        self.spawn(call)
            .wait(CALL_TIMEOUT)
            .map_err(|errno| self.error(verb, errno))
    }

    /// Starts a change if this handle holds the lock. librbd would otherwise pass it to the new holder.
    fn change(&self, call: impl FnOnce(&OpenImage) -> Outcome<()> + Send + 'static) -> Pending<()> {
        let unlocked = self.is_fenced();
        self.spawn(move |open| {
            if unlocked || !open.holds_lock()? {
                return Err(libc::EROFS);
            }
            call(open)
        })
    }

    fn error(&self, verb: &str, errno: i32) -> Error {
        match errno {
            // librbd's response to a write without the manual lock.
            libc::EROFS => Error::Fenced,
            _ => Error::new(format!("{verb} RBD image {self}"), errno),
        }
    }

    /// Whether the handle was unlocked or its client is fenced. Does not block.
    pub fn is_fenced(&self) -> bool {
        self.0.unlocked.load(Ordering::Acquire) || self.0.calls.is_fenced()
    }

    /// The ID, which survives a rename and is never reused.
    pub fn id(&self) -> Result<String, Error> {
        self.run("identify", OpenImage::id)
    }

    /// The size in bytes.
    pub fn size(&self) -> Result<u64, Error> {
        self.run("read the size of", OpenImage::size)
    }

    /// An aligned range of this many bytes lies in one RADOS object.
    pub fn stripe_unit(&self) -> Result<u64, Error> {
        self.run("inspect", OpenImage::stripe_unit)
    }

    /// The image's undo log.
    pub fn undo_log(&self) -> Result<UndoLog, Error> {
        Ok(UndoLog {
            context: Arc::clone(&self.0.open.context),
            calls: Arc::clone(&self.0.calls),
            object: undo_object(&self.id()?),
        })
    }

    /// Enlarges the image. Needs the lock.
    pub fn grow(&self, size: u64) -> Result<(), Error> {
        let outcome = self.change(move |open| open.grow(size)).wait(CALL_TIMEOUT);
        outcome.map_err(|errno| self.error("resize", errno))
    }

    /// The address of the client that holds the exclusive lock. Fails for an image that cannot be served safely.
    pub fn lock_owner(&self) -> Result<Option<String>, Error> {
        let image = self.to_string();
        let (lockable, options) =
            self.run("inspect", |open| Ok((open.is_lockable()?, open.options()?)))?;
        if !lockable {
            return Err(Error::NoExclusiveLock { image });
        }
        for (option, value) in UNCACHED {
            if options
                .iter()
                .any(|(name, found)| name == option && found != value)
            {
                return Err(Error::Cached {
                    image,
                    option,
                    value,
                });
            }
        }
        match self.spawn(OpenImage::lock_owner).wait(CALL_TIMEOUT) {
            Err(libc::EBUSY) => Err(self.locked_by("an advisory lock")),
            outcome => {
                ignore_missing(outcome).map_err(|errno| self.error("read the lock of", errno))
            }
        }
    }

    fn locked_by(&self, owner: &str) -> Error {
        Error::Locked {
            image: self.to_string(),
            owner: owner.to_owned(),
        }
    }

    /// Removes the lock of a client, which must be blocklisted already. Succeeds if there is no lock.
    pub fn break_lock(&self, address: &str) -> Result<(), Error> {
        let address = address.to_owned();
        self.run("break the lock of", move |open| {
            ignore_missing(open.break_lock(&address))
        })
    }

    /// Acquires the exclusive lock in manual mode, in which other clients cannot request it.
    /// Fails with [`Error::Locked`] if another handle holds the lock.
    pub fn lock(&self) -> Result<(), Error> {
        if self.is_fenced() {
            return Err(Error::Fenced);
        }
        if let Some(owner) = self.lock_owner()?
            && !self.run("lock", OpenImage::holds_lock)?
        {
            return Err(self.locked_by(&owner));
        }
        match self.spawn(OpenImage::lock).wait(LOCK_TIMEOUT) {
            Err(libc::EROFS | libc::EBUSY) => Err(self.locked_by("unknown address")),
            outcome => outcome.map_err(|errno| self.error("lock", errno)),
        }
    }

    /// Releases the lock after running writes. Later I/O and changes through this handle fail with
    /// [`Error::Fenced`].
    pub fn unlock(&self) -> Result<(), Error> {
        self.0.unlocked.store(true, Ordering::Release);
        self.run("unlock", |open| {
            if open.holds_lock()? {
                open.unlock()
            } else {
                Ok(())
            }
        })
    }

    /// Submits at once, not at the first poll.
    fn transfer(
        &self,
        verb: &'static str,
        transfer: Transfer,
        offset: u64,
        len: usize,
        buffer: Buffer,
    ) -> impl Future<Output = Result<Buffer, Error>> {
        let pending = self.0.calls.start(|slot| {
            if self.is_fenced() {
                return Err(libc::EROFS);
            }
            self.0
                .open
                .submit(transfer, offset, len, buffer, move |outcome| {
                    slot.fill(outcome)
                })
        });
        async move { pending.await.map_err(|errno| self.error(verb, errno)) }
    }

    /// Fills `buffer[..len]`.
    pub async fn read(&self, offset: u64, len: usize, buffer: Buffer) -> Result<Buffer, Error> {
        self.transfer("read", Transfer::Read, offset, len, buffer)
            .await
    }

    /// Durably writes `buffer[..len]`.
    pub async fn write(&self, offset: u64, len: usize, buffer: Buffer) -> Result<Buffer, Error> {
        self.transfer("write to", Transfer::Write, offset, len, buffer)
            .await
    }

    /// Makes a range of any alignment read as zeros. `unmap` also frees its space. Starts at once, without blocking.
    pub fn zero(
        &self,
        offset: u64,
        len: usize,
        unmap: bool,
    ) -> impl Future<Output = Result<(), Error>> {
        let zeroing = self.transfer(
            "write to",
            Transfer::Zero { unmap },
            offset,
            len,
            Buffer::zeroed(0),
        );
        async { zeroing.await.map(drop) }
    }

    /// The sorted, disjoint parts of `range` that changed after the snapshot `since`.
    /// Without a snapshot, the parts that may hold data.
    pub async fn changes(
        &self,
        since: Option<&str>,
        range: Range<u64>,
        precision: Precision,
    ) -> Result<Vec<Range<u64>>, Error> {
        let (since, asked) = (since.map(str::to_owned), range.clone());
        let listing = self.spawn(move |open| {
            open.diff(
                since.as_deref(),
                asked,
                precision != Precision::Bytes,
                precision != Precision::OwnObjects,
            )
        });
        let mut parts = listing
            .await
            .map_err(|errno| self.error("list the extents of", errno))?;
        parts.retain_mut(|part| {
            *part = part.start.max(range.start)..part.end.min(range.end);
            part.start < part.end
        });
        parts.sort_unstable_by_key(|part| part.start);
        parts.dedup_by(|next, last| {
            let touches = next.start <= last.end;
            if touches {
                last.end = last.end.max(next.end);
            }
            touches
        });
        Ok(parts)
    }

    /// The names of the snapshots, oldest first. Includes removed snapshots that clones still use.
    pub fn snapshots(&self) -> Result<Vec<String>, Error> {
        let all = self.run("list the snapshots of", OpenImage::snapshots)?;
        Ok(all.into_iter().map(|(_, name)| name).collect())
    }

    /// Like [`Self::snapshots`], without the removed snapshots.
    pub fn live_snapshots(&self) -> Result<Vec<String>, Error> {
        self.run("list the snapshots of", OpenImage::live_snapshots)
    }

    /// The snapshots that lack their object map, among those whose names start with `prefix`. On a full pool, librbd
    /// creates such a snapshot without an error, but then cannot open, clone or restore it.
    pub fn unusable_snapshots(&self, prefix: &str) -> Result<Vec<String>, Error> {
        let prefix = prefix.to_owned();
        self.run("check the snapshots of", move |open| {
            open.snapshots_without_map(&prefix)
        })
    }

    /// The ID of the pool that stores the data.
    pub fn data_pool(&self) -> Result<i64, Error> {
        self.run("inspect", |open| Ok(open.data_pool()))
    }

    /// A value of `rbd image-meta`; empty if the key is absent.
    pub fn metadata(&self, key: &'static str) -> Result<String, Error> {
        self.run("read the metadata of", move |open| {
            ignore_missing(open.metadata(key))
        })
    }

    /// Sets a value of `rbd image-meta`. Needs the lock.
    pub fn set_metadata(&self, key: &'static str, value: String) -> Result<(), Error> {
        let outcome = self
            .change(move |open| open.set_metadata(key, &value))
            .wait(CALL_TIMEOUT);
        outcome.map_err(|errno| self.error("set the metadata of", errno))
    }

    /// Creates a snapshot. Needs the lock.
    pub fn create_snapshot(&self, name: &str) -> Result<(), Error> {
        let name = name.to_owned();
        let outcome = self
            .change(move |open| open.create_snapshot(&name))
            .wait(CALL_TIMEOUT);
        outcome.map_err(|errno| self.error("create a snapshot of", errno))
    }

    /// Removes a snapshot, if it exists. Needs the lock.
    pub fn remove_snapshot(&self, name: &str) -> Result<(), Error> {
        let name = name.to_owned();
        let outcome = block_on(self.change(move |open| open.remove_snapshot(&name)));
        ignore_missing(outcome).map_err(|errno| self.error("delete a snapshot of", errno))
    }

    /// Restores the contents and size of a snapshot, and reports the done and total objects. Needs the lock.
    pub fn roll_back(&self, name: &str, mut report: impl FnMut(u64, u64)) -> Result<(), Error> {
        let progress = Arc::new(Mutex::new((0, 0)));
        let (name, shared) = (name.to_owned(), Arc::clone(&progress));
        let mut pending = self.change(move |open| open.roll_back(&name, &shared));
        loop {
            if let Some(outcome) = pending.try_wait(PROGRESS_INTERVAL) {
                return outcome.map_err(|errno| self.error("roll back", errno));
            }
            let (done, total) = *progress.lock();
            report(done, total);
        }
    }
}
