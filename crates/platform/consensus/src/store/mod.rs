//! The store: vote, log and snapshot of one voter, in one file.
//!
//! Every change is one transaction that is on the disk before it is acknowledged. Entries of the
//! log can be read, and sent to others, while the disk still works on them; the engine counts this
//! voter for them only when they are there. Changes count: the store knows how many it has made and
//! how often it was opened, and peers remember both ([`crate::peers`]).

mod log;
mod memory;
mod seed;
mod tables;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use atomic_file::AtomicFile;
use openraft::{EntryPayload, Membership};
use parking_lot::{Mutex, RwLock};
use redb::{Database, DatabaseError, StorageBackend};

pub use self::memory::Memory;
use self::tables::{Reading, Writing};
use crate::engine::{Entry, LogId, SnapshotMeta, Vote};
use crate::limits;
use crate::machine::Image;
use crate::peers::{Opening, Peers};
use crate::{Identity, Member};

/// The format of the store that this release reads and writes.
pub const FORMAT: u32 = 1;

/// Why a store cannot be made, opened or used.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// There is a store already.
    #[error(
        "cluster database {path} already exists: run `sanctum cluster forget`, then add this host again"
    )]
    Exists {
        /// Where.
        path: PathBuf,
    },
    /// The file cannot be reached.
    #[error("cannot open cluster database {path}")]
    File {
        /// Where.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// Another process has it open.
    #[error("the cluster database is in use by another process: stop that process first")]
    InUse,
    /// It was written by a release with another format.
    #[error(
        "the cluster database has format {found}, but this release supports format {FORMAT}: use the release that \
         wrote it"
    )]
    Format {
        /// What the store says.
        found: u32,
    },
    /// It was never part of a cluster.
    #[error("cannot force quorum: this database has never belonged to a cluster")]
    Empty,
    /// What it holds makes no sense.
    #[error(
        "the cluster database is damaged ({what}): run `sanctum cluster forget` on this host, then add it to the \
     cluster again"
    )]
    Damaged {
        /// Which part.
        what: &'static str,
    },
    /// The disk refused.
    #[error(
        "cluster database I/O failed while {doing}: check the disk and its free space, then restart sanctumd"
    )]
    Disk {
        /// What was being done.
        doing: &'static str,
        /// What the database said.
        source: Box<redb::Error>,
    },
    /// An earlier failure has ended the use of this store until it is opened anew.
    #[error("the cluster database is disabled after an earlier error: restart sanctumd")]
    Failed,
}

impl StoreError {
    fn disk(doing: &'static str, source: impl Into<redb::Error>) -> Self {
        let source = Box::new(source.into());
        Self::Disk { doing, source }
    }
}

impl From<StoreError> for io::Error {
    fn from(error: StoreError) -> Self {
        Self::other(error)
    }
}

/// The store of one voter. A cheap handle, shared by clones; the file is let go with the last, or when
/// its voter stops.
#[derive(Clone, Debug)]
pub struct Store {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    /// Gone once the store is closed.
    database: RwLock<Option<Database>>,
    identity: Identity,
    opening: Opening,
    /// Changes so far. Whoever writes holds it: one at a time.
    written: Mutex<u64>,
    /// Changes that are on the disk.
    changes: AtomicU64,
    failed: AtomicBool,
    /// A peer has found that the store was rolled back or copied.
    restored: AtomicBool,
    /// Known to be committed; goes to the disk with the next change.
    committed: Mutex<Option<LogId>>,
    peers: Peers,
    /// Work goes to a thread that may block. Not in memory: there it is done at once, so that
    /// simulations are repeatable.
    blocking: bool,
}

impl Store {
    /// Makes an empty store.
    ///
    /// # Errors
    /// When there is a file already, or the disk refuses.
    pub fn create(path: &Path, identity: Identity) -> Result<Self, StoreError> {
        let file = |source| StoreError::File {
            path: path.to_owned(),
            source,
        };
        if path.try_exists().map_err(file)? {
            let path = path.to_owned();
            return Err(StoreError::Exists { path });
        }
        // Under another name first, so that there is a whole store or none.
        let new = AtomicFile::new(path).temporary(path.with_extension("new"));
        let (pending, _) = new.begin().map_err(|error| file(error.source))?;
        let database = builder().create(pending.path()).map_err(opening_error)?;
        // The commit of the format syncs the file.
        Writing::begin(&database)?.format(identity)?;
        drop(database);
        pending.commit().map_err(|error| file(error.source))?;
        Self::open(path)
    }

    /// Opens a store that was made before.
    ///
    /// # Errors
    /// When there is none, it is in use, of another format or damaged, or the disk refuses.
    pub fn open(path: &Path) -> Result<Self, StoreError> {
        if let Err(source) = File::open(path) {
            let path = path.to_owned();
            return Err(StoreError::File { path, source });
        }
        let database = builder().open(path).map_err(opening_error)?;
        Self::load(database, true)
    }

    /// Creates a store on empty storage that is not a file. Blocks.
    ///
    /// # Errors
    /// The storage fails.
    pub fn create_on(storage: impl StorageBackend, identity: Identity) -> Result<(), StoreError> {
        let database = builder().create_with_backend(storage);
        Writing::begin(&database.map_err(opening_error)?)?.format(identity)
    }

    /// Opens a store of [`create_on`](Self::create_on). Blocks.
    ///
    /// # Errors
    /// As [`open`](Self::open).
    pub fn open_on(storage: impl StorageBackend) -> Result<Self, StoreError> {
        // redb would create a database.
        if matches!(storage.len(), Ok(0)) {
            return Err(StoreError::Damaged { what: "length" });
        }
        let database = builder().create_with_backend(storage);
        Self::load(database.map_err(opening_error)?, true)
    }

    /// Opens what lies on a simulated disk, or makes it where that is empty.
    ///
    /// # Errors
    /// As [`open`](Self::open).
    pub fn in_memory(disk: &Memory, identity: Identity) -> Result<Self, StoreError> {
        let session = disk.session();
        let empty = matches!(session.len(), Ok(0));
        let database = builder().create_with_backend(session);
        let database = database.map_err(opening_error)?;
        if empty || Reading::begin(&database)?.format()?.is_none() {
            Writing::begin(&database)?.format(identity)?;
        }
        Self::load(database, false)
    }

    /// Makes the store of a cluster that has lost its quorum for good the only voter of a new
    /// cluster with the same state, and opens it. For disasters.
    ///
    /// Whatever only the lost members had is gone, and whatever lies in this log counts, also what
    /// had not been agreed on. Members of the old cluster are strangers to the new one: they must
    /// be ended *before* this, for they would go on if they found a quorum, and join it with new
    /// stores.
    ///
    /// # Errors
    /// As [`open`](Self::open), and when the store was never part of a cluster.
    pub fn reform(path: &Path, identity: Identity, member: Member) -> Result<Self, StoreError> {
        let database = builder().open(path).map_err(opening_error)?;
        Reading::begin(&database)?.known_format()?;
        reform(&database, identity, member)?;
        Self::load(database, true)
    }

    /// [`reform`](Self::reform) on a simulated disk.
    ///
    /// # Errors
    /// As there.
    pub fn reform_in_memory(
        disk: &Memory,
        identity: Identity,
        member: Member,
    ) -> Result<Self, StoreError> {
        let database = builder().create_with_backend(disk.session());
        let database = database.map_err(opening_error)?;
        Reading::begin(&database)?.known_format()?;
        reform(&database, identity, member)?;
        Self::load(database, false)
    }

    fn load(database: Database, blocking: bool) -> Result<Self, StoreError> {
        let reading = Reading::begin(&database)?;
        reading.known_format()?;
        let identity = reading.identity()?;
        let changes = reading.changes()?;
        let opening = Opening::after(reading.opening()?, changes);
        // It may have been noted before the entries that it speaks of were on the disk.
        let held = reading.last()?.max(reading.snapshot_last()?);
        let committed = reading
            .committed()?
            .filter(|committed| Some(*committed) <= held);
        let peers = Peers::new(reading.marks()?);
        let restored = AtomicBool::new(reading.is_restored()?);
        drop(reading);
        let mut writing = Writing::begin(&database)?;
        writing.opening(opening)?;
        writing.commit(changes + 1)?;
        Ok(Self {
            inner: Arc::new(Inner {
                database: RwLock::new(Some(database)),
                identity,
                opening,
                written: Mutex::new(changes + 1),
                changes: AtomicU64::new(changes + 1),
                failed: AtomicBool::new(false),
                restored,
                committed: Mutex::new(committed),
                peers,
                blocking,
            }),
        })
    }

    /// Whose store it is.
    #[must_use]
    pub fn identity(&self) -> Identity {
        self.inner.identity
    }

    pub(crate) fn opening(&self) -> Opening {
        self.inner.opening
    }

    pub(crate) fn changes(&self) -> u64 {
        self.inner.changes.load(Ordering::Acquire)
    }

    pub(crate) fn peers(&self) -> &Peers {
        &self.inner.peers
    }

    pub(crate) fn is_restored(&self) -> bool {
        self.inner.restored.load(Ordering::Acquire)
    }

    /// Makes every later change record that the store was rolled back or copied. Each opening counts as a change, so
    /// the peers alone would accept the store again after enough restarts.
    pub(crate) fn mark_restored(&self) {
        self.inner.restored.store(true, Ordering::Release);
    }

    /// Ends all use: nothing is written or read any more.
    pub(crate) fn fail(&self) {
        self.inner.failed.store(true, Ordering::Release);
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.inner.failed.load(Ordering::Acquire)
    }

    /// Ends all use and lets the file go, whoever still has a handle. Work under way ends first.
    pub(crate) async fn close(&self) {
        self.fail();
        let inner = Arc::clone(&self.inner);
        let close = move || drop(inner.database.write().take());
        if self.inner.blocking {
            let _ = boxed::spawn_blocking(close).await;
        } else {
            close();
        }
    }

    async fn run<T, W>(&self, work: W) -> Result<T, StoreError>
    where
        T: Send + 'static,
        W: FnOnce(&Inner) -> Result<T, StoreError> + Send + 'static,
    {
        if !self.inner.blocking {
            return self.inner.attempt(work);
        }
        let inner = Arc::clone(&self.inner);
        let done = boxed::spawn_blocking(move || inner.attempt(work));
        done.await.unwrap_or(Err(StoreError::Failed))
    }

    /// On the disk when it returns.
    async fn change<W>(&self, work: W) -> Result<(), StoreError>
    where
        W: FnOnce(&mut Writing) -> Result<(), StoreError> + Send + 'static,
    {
        self.run(|inner| inner.change(work, Lasting::Now))
            .await
            .map(drop)
    }

    /// To be read when it returns. Gives the number with which [`sync`](Self::sync) makes it last.
    async fn begin<W>(&self, work: W) -> Result<u64, StoreError>
    where
        W: FnOnce(&mut Writing) -> Result<(), StoreError> + Send + 'static,
    {
        self.run(|inner| inner.change(work, Lasting::Later)).await
    }

    /// Returns when the change with this number is on the disk.
    async fn sync(&self, number: u64) -> Result<(), StoreError> {
        let done = self.run(move |inner| {
            // A later change takes the earlier ones along.
            if inner.changes.load(Ordering::Acquire) >= number {
                return Ok(number);
            }
            inner.change(|_| Ok(()), Lasting::Now)
        });
        done.await.map(drop)
    }

    async fn look<T, W>(&self, work: W) -> Result<T, StoreError>
    where
        T: Send + 'static,
        W: FnOnce(&Reading) -> Result<T, StoreError> + Send + 'static,
    {
        self.run(|inner| {
            let database = inner.database.read();
            let database = database.as_ref().ok_or(StoreError::Failed)?;
            work(&Reading::begin(database)?)
        })
        .await
    }

    /// Notes what is committed without a write of its own: it only spares a restart the wait for a
    /// leader, and goes to the disk with the next change.
    fn note_committed(&self, committed: Option<LogId>) {
        *self.inner.committed.lock() = committed;
    }

    /// Writes what was only noted, at an orderly stop.
    pub(crate) async fn flush(&self) -> Result<(), StoreError> {
        self.change(|_| Ok(())).await
    }

    pub(crate) async fn save_snapshot(
        &self,
        meta: &SnapshotMeta,
        image: &Image,
    ) -> Result<(), StoreError> {
        let (meta, image) = (meta.clone(), image.clone());
        // A restart installs the snapshot that it has just read.
        if self.look(Reading::snapshot_meta).await?.as_ref() == Some(&meta) {
            return Ok(());
        }
        self.change(move |writing| writing.snapshot(&meta, &image))
            .await
    }

    pub(crate) async fn load_snapshot(&self) -> Result<Option<(SnapshotMeta, Image)>, StoreError> {
        self.look(Reading::snapshot).await
    }
}

impl Inner {
    /// After the first failure nothing is done any more: what the disk holds then is not known, and
    /// a voter that does not know what it has promised must not vote.
    fn attempt<T>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        if self.failed.load(Ordering::Acquire) {
            return Err(StoreError::Failed);
        }
        let done = work(self);
        if let Err(error) = &done {
            tracing::error!(%error, "disabled the cluster database after an error");
            self.failed.store(true, Ordering::Release);
        }
        done
    }

    fn change(
        &self,
        work: impl FnOnce(&mut Writing) -> Result<(), StoreError>,
        lasting: Lasting,
    ) -> Result<u64, StoreError> {
        let mut written = self.written.lock();
        let database = self.database.read();
        let database = database.as_ref().ok_or(StoreError::Failed)?;
        let mut writing = Writing::begin(database)?;
        work(&mut writing)?;
        writing.committed(*self.committed.lock())?;
        writing.marks(&self.peers.take_news())?;
        if self.restored.load(Ordering::Acquire) {
            writing.restored(true)?;
        }
        let number = *written + 1;
        match lasting {
            Lasting::Now => writing.commit(number)?,
            Lasting::Later => writing.commit_soon(number)?,
        }
        *written = number;
        if lasting == Lasting::Now {
            self.changes.store(number, Ordering::Release);
        }
        Ok(number)
    }
}

/// When a change must be on the disk.
#[derive(Clone, Copy, PartialEq)]
enum Lasting {
    Now,
    /// With the next one that must be there now.
    Later,
}

fn reform(database: &Database, identity: Identity, member: Member) -> Result<(), StoreError> {
    let reading = Reading::begin(database)?;
    let (log, snapshot) = (reading.last()?, reading.snapshot_last()?);
    let last = log.max(snapshot).ok_or(StoreError::Empty)?;
    let term = reading.vote()?.map_or(0, |vote| vote.leader_id.term);
    let changes = reading.changes()?;
    drop(reading);
    let term = term.max(last.committed_leader_id().term);
    let voters = vec![BTreeSet::from([identity.voter])];
    let members = BTreeMap::from([(identity.voter, member)]);
    let membership = Membership::new(voters, members);
    let membership = membership.map_err(|_| StoreError::Damaged { what: "membership" })?;
    let alone = Entry {
        log_id: LogId::new(*last.committed_leader_id(), last.index + 1),
        payload: EntryPayload::Membership(membership),
    };
    let mut writing = Writing::begin(database)?;
    if log < snapshot {
        // What lies before a snapshot that was received would leave a hole.
        writing.purge(last)?;
    }
    writing.append(&[alone])?;
    writing.vote(&Vote::new(term, identity.voter))?;
    writing.identity(identity)?;
    writing.restored(false)?;
    writing.commit(changes + 1)
}

fn builder() -> redb::Builder {
    let mut builder = Database::builder();
    builder.set_cache_size(limits::STORE_CACHE_BYTES);
    builder
}

fn opening_error(error: DatabaseError) -> StoreError {
    match error {
        DatabaseError::DatabaseAlreadyOpen => StoreError::InUse,
        error => StoreError::disk("opening the database", error),
    }
}
