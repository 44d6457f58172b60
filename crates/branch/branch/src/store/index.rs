//! The store's database: which segments are here, when each was used last, and what all of them come to.
//!
//! A damaged page is noticed when somebody reads it, and some of them make the database panic. Whenever that is, the
//! cache begins anew, empty.

use std::collections::HashMap;
use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, MutexGuard, RwLock};
use peerdist::SegmentId;
use redb::{
    Database, Durability, ReadTransaction, ReadableDatabase as _, ReadableTable as _,
    TableDefinition, WriteTransaction,
};
use rustix::io::Errno;

use super::StoreError;
use super::record::read;
use crate::limits;

/// Identifier → [`super::Record`].
pub(super) const SEGMENTS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("segments");
/// Last use (milliseconds since 1970) and identifier.
pub(super) const BY_USE: TableDefinition<'_, (u64, &[u8]), ()> = TableDefinition::new("by-use");

pub(super) struct Index {
    directory: PathBuf,
    opened: RwLock<Opened>,
    /// Changes are made one at a time, each with what it comes to.
    turn: Mutex<()>,
    counts: Mutex<Counts>,
    unstable: AtomicBool,
}

struct Opened {
    /// How often it was opened before: who meets a failure of an earlier one need not care.
    number: u64,
    /// Missing where it could not be opened again.
    database: Option<Database>,
}

/// What there is.
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) bytes: u64,
    pub(super) segments: u64,
    /// Bytes that each source has brought.
    pub(super) sources: HashMap<u64, u64>,
    /// Bytes that are being written, by their sources.
    coming: HashMap<u64, u64>,
}

/// Room for a block that is being written.
pub(super) struct Room<'a> {
    index: &'a Index,
    source: u64,
    bytes: u64,
}

impl Drop for Room<'_> {
    fn drop(&mut self) {
        let mut counts = self.index.counts.lock();
        if let Some(coming) = counts.coming.get_mut(&self.source) {
            *coming = coming.saturating_sub(self.bytes);
            if *coming == 0 {
                counts.coming.remove(&self.source);
            }
        }
    }
}

/// How much a store may have, and of that what a source may have brought once the store is full.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    pub(super) all: u64,
    pub(super) source: u64,
}

/// What a change comes to.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Change {
    pub(super) segments: i64,
    pub(super) bytes: i64,
    /// Whose bytes they are.
    pub(super) source: u64,
    /// Bytes of the same segment that counted for somebody before, and now for this source.
    pub(super) taken_over: (u64, i64),
}

impl Change {
    pub(super) fn undone(self) -> Self {
        Self {
            segments: -self.segments,
            bytes: -self.bytes,
            ..self
        }
    }
}

impl Counts {
    fn add(&mut self, change: Change) {
        self.segments = self.segments.saturating_add_signed(change.segments);
        self.bytes = self.bytes.saturating_add_signed(change.bytes);
        let (before, taken_over) = change.taken_over;
        self.count(before, -taken_over);
        self.count(change.source, change.bytes + taken_over);
    }

    fn count(&mut self, source: u64, bytes: i64) {
        match self.brought_by(source).saturating_add_signed(bytes) {
            0 => self.sources.remove(&source),
            bytes => self.sources.insert(source, bytes),
        };
    }

    fn fits(&self, bytes: u64, bounds: Bounds) -> bool {
        let coming: u64 = self.coming.values().sum();
        self.bytes.saturating_add(coming).saturating_add(bytes) <= bounds.all
    }

    /// Whether more bytes of a source would drive out what others have brought.
    pub(super) fn has_had_its_share(&self, source: u64, bytes: u64, bounds: Bounds) -> bool {
        let coming = self.coming.get(&source).copied().unwrap_or_default();
        let own = self.brought_by(source).saturating_add(coming);
        !self.fits(bytes, bounds) && own.saturating_add(bytes) > bounds.source
    }

    pub(super) fn brought_by(&self, source: u64) -> u64 {
        self.sources.get(&source).copied().unwrap_or_default()
    }
}

impl Index {
    /// Opens the index of a directory, which is made where it is missing.
    pub(super) fn open(directory: &Path) -> Result<Self, StoreError> {
        let (database, counts) = open(directory, false)?;
        Ok(Self {
            directory: directory.to_owned(),
            opened: RwLock::new(Opened {
                number: 0,
                database: Some(database),
            }),
            turn: Mutex::new(()),
            counts: Mutex::new(counts),
            unstable: AtomicBool::new(false),
        })
    }

    /// What there is. Answers at once.
    pub(super) fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock()
    }

    /// Takes room for a block; none where something has to go first.
    pub(super) fn reserve(
        &self,
        source: u64,
        bytes: u64,
        bounds: Bounds,
    ) -> Result<Option<Room<'_>>, StoreError> {
        let mut counts = self.counts.lock();
        if counts.has_had_its_share(source, bytes, bounds) {
            return Err(StoreError::Share);
        }
        if !counts.fits(bytes, bounds) {
            return Ok(None);
        }
        *counts.coming.entry(source).or_default() += bytes;
        Ok(Some(Room {
            index: self,
            source,
            bytes,
        }))
    }

    /// Looks something up. Nothing else of the index can be asked for meanwhile by the same thread.
    pub(super) fn look<T>(
        &self,
        look: impl FnOnce(&ReadTransaction) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let opened = self.opened.read();
        let looked = caught(|| look(&opened.database()?.begin_read()?));
        let number = opened.number;
        drop(opened);
        if let Err(error) = &looked {
            self.mend(&self.turn.lock(), number, error);
        }
        looked
    }

    /// Changes something, unless the change says that nothing has changed.
    pub(super) fn change(
        &self,
        durability: Durability,
        change: impl FnOnce(&WriteTransaction) -> Result<Option<Change>, StoreError>,
    ) -> Result<(), StoreError> {
        let turn = self.turn.lock();
        let opened = self.opened.read();
        let changed = caught(|| {
            let mut transaction = opened.database()?.begin_write()?;
            transaction.set_durability(durability)?;
            if let Some(change) = change(&transaction)? {
                transaction.commit()?;
                self.counts.lock().add(change);
                self.unstable
                    .store(matches!(durability, Durability::None), Ordering::Relaxed);
            }
            Ok(())
        });
        let number = opened.number;
        drop(opened);
        if let Err(error) = &changed {
            self.mend(&turn, number, error);
        }
        changed
    }

    /// Makes stable what has changed.
    pub(super) fn sync(&self) -> Result<(), StoreError> {
        match self.unstable.load(Ordering::Relaxed) {
            true => self.change(Durability::Immediate, |_| Ok(Some(Change::default()))),
            false => Ok(()),
        }
    }

    /// After a failure: begins anew where something is damaged, and opens the database again where the system has
    /// refused it something, for it does nothing more then.
    fn mend(&self, _turn: &MutexGuard<'_, ()>, number: u64, error: &StoreError) {
        let StoreError::Database(error) = error else {
            return;
        };
        let damaged = is_damage(error);
        let mut opened = self.opened.write();
        if opened.number != number || !damaged && !matches!(**error, redb::Error::PreviousIo) {
            return;
        }
        if damaged {
            tracing::warn!(%error, directory = %self.directory.display(), "the cache database is corrupt; starting with an empty cache");
        }
        opened.number += 1;
        // Nobody can open it twice.
        let before = opened.database.take();
        let _ = caught(|| {
            drop(before);
            Ok(())
        });
        match open(&self.directory, damaged) {
            Ok((database, counts)) => {
                opened.database = Some(database);
                let mut before = self.counts.lock();
                let coming = std::mem::take(&mut before.coming);
                *before = Counts { coming, ..counts };
            }
            Err(error) => tracing::warn!(%error, "cannot reopen the cache database"),
        }
    }
}

impl Opened {
    fn database(&self) -> Result<&Database, StoreError> {
        // As the database says it itself of what has failed before; it is tried again then.
        let missing = || redb::Error::PreviousIo.into();
        self.database.as_ref().ok_or_else(missing)
    }
}

/// What the database does, also where it panics.
fn caught<T>(work: impl FnOnce() -> Result<T, StoreError>) -> Result<T, StoreError> {
    // What it has half done is not used any more.
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|_| {
        Err(redb::Error::Corrupted("the database library panicked".to_owned()).into())
    })
}

/// Opens a database and counts what it has. A damaged one begins anew, and so does one that is known to be.
fn open(directory: &Path, damaged: bool) -> Result<(Database, Counts), StoreError> {
    let (path, segments) = (directory.join("index.redb"), directory.join("segments"));
    let failed = |source| StoreError::Directory {
        path: directory.to_owned(),
        source,
    };
    let is_there = |error: &io::Error| error.kind() != io::ErrorKind::NotFound;
    if damaged {
        for removed in [fs::remove_file(&path), fs::remove_dir_all(&segments)] {
            removed.or_else(|error| match is_there(&error) {
                true => Err(failed(error)),
                false => Ok(()),
            })?;
        }
    }
    let mut private = fs::DirBuilder::new();
    private.recursive(true).mode(0o700);
    private.create(&segments).map_err(failed)?;
    match caught(|| load(&path, &segments)) {
        Err(StoreError::Database(error)) if !damaged && is_damage(&error) => {
            tracing::warn!(%error, path = %path.display(), "the cache database is corrupt; starting with an empty cache");
            open(directory, true)
        }
        loaded => loaded,
    }
}

fn load(path: &Path, files: &Path) -> Result<(Database, Counts), StoreError> {
    let (database, killed) = database(path)?;
    let mut counts = Counts::default();
    let table = database.begin_read()?.open_table(SEGMENTS)?;
    for entry in table.iter()? {
        if let Some(record) = read(entry?.1.value()) {
            counts.add(record.all());
        }
    }
    if killed {
        // Blocks of the last second may lie here of which the database knows nothing.
        let known = |segment: &SegmentId| !matches!(table.get(segment.as_slice()), Ok(None));
        if let Err(error) = sweep(files, known) {
            tracing::warn!(%error, "cannot delete orphaned cache files");
        }
    }
    drop(table);
    Ok((database, counts))
}

/// Opens a database; whether whoever had it last did not close it.
fn database(path: &Path) -> Result<(Database, bool), StoreError> {
    let killed = Arc::new(AtomicBool::new(false));
    let mut builder = Database::builder();
    let repaired = Arc::clone(&killed);
    builder.set_repair_callback(move |_| repaired.store(true, Ordering::Relaxed));
    builder.set_cache_size(limits::DATABASE_CACHE_BYTES);
    let database = match builder.create(path) {
        Err(redb::DatabaseError::DatabaseAlreadyOpen) => {
            return Err(StoreError::InUse(path.to_owned()));
        }
        opened => opened?,
    };
    let transaction = database.begin_write()?;
    transaction.open_table(SEGMENTS)?;
    transaction.open_table(BY_USE)?;
    transaction.commit()?;
    Ok((database, killed.load(Ordering::Relaxed)))
}

/// Whether a database is lost. One for which the system has no room, or no descriptors, is not.
pub(super) fn is_damage(error: &redb::Error) -> bool {
    match error {
        redb::Error::Io(error) => match Errno::from_io_error(error) {
            // What is told by nobody but the database is of what it has read.
            None | Some(Errno::IO) => true,
            Some(_) => false,
        },
        redb::Error::PreviousIo => false,
        _ => true,
    }
}

/// Removes the files of segments that nobody knows.
fn sweep(directory: &Path, known: impl Fn(&SegmentId) -> bool) -> io::Result<()> {
    for folder in fs::read_dir(directory)? {
        let Ok(files) = fs::read_dir(folder?.path()) else {
            continue;
        };
        for file in files {
            let file = file?;
            let segment = file.file_name().to_str().and_then(SegmentId::from_hex);
            if segment.is_some_and(|segment| !known(&segment)) {
                fs::remove_file(file.path())?;
            }
        }
    }
    Ok(())
}
