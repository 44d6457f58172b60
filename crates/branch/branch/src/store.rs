//! Blocks on this host's disk, encrypted as they travel.
//!
//! # Sketch
//!
//! A segment is one sparse file with a place for each of its blocks; a block is written there with what is needed
//! to send it on, and a checksum over all. What there is stands in a database beside the files: which blocks, how
//! old, when last used. So answering for a block is one look-up, one read and no cryptography.
//!
//! A write goes to the file first and to the database after it. What can fail between the two:
//!
//! | what fails | what is left |
//! |---|---|
//! | the process is killed | at most the last second's blocks are not known; their places are written anew |
//! | the host loses power | the same, and blocks whose bytes were lost: their checksum tells, and they count as absent |
//! | the database is damaged | the cache begins anew, empty |
//! | the disk is full | the block is not kept; what there is stays |
//!
//! Nothing here is the only copy of anything. Whoever writes a block that is there already writes nothing, so that
//! what one client has brought cannot be replaced by another.

mod at_hand;
mod index;
mod patience;
mod reading;
mod record;

use std::cmp::Reverse;
use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use hyper::body::Bytes;
use parking_lot::{Mutex, RwLock};
use peerdist::cipher::{Cipher, VECTOR_BYTES};
use peerdist::identity::SegmentSecret;
use peerdist::{Algorithm, SegmentId};
use redb::{Durability, ReadableTable as _};

use self::at_hand::{AtHand, Buffers};
use self::index::{BY_USE, Bounds, Change, Index, Room, SEGMENTS};
use self::patience::Patience;
use self::record::{Record, read, write};
use crate::limits;

/// Bytes before the data of a block: checksum, cipher, length, vector.
const FRONT: usize = 32;

/// Why the store cannot be had, or does not do something.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The directory.
    #[error("cannot use cache directory {path}")]
    Directory {
        /// Its path.
        path: PathBuf,
        /// Why not.
        #[source]
        source: io::Error,
    },
    /// Another process has it.
    #[error("cache directory {0} is in use by another process")]
    InUse(PathBuf),
    /// The database fails.
    #[error("cache database error")]
    Database(#[source] Box<redb::Error>),
    /// A segment's file.
    #[error("cannot write a cache file")]
    File(#[source] io::Error),
    /// No room, though others were removed.
    #[error("the cache is full")]
    Full,
    /// Its source would drive out what others have brought.
    #[error("the client has reached its cache quota (branch.hosted.client_percent)")]
    Share,
    /// Another hash, or another size, than what is there under this identifier.
    #[error("the segment's hash algorithm or size differs from the cached segment")]
    Shape,
    /// Whoever knows its identifier would read it.
    #[error("unencrypted blocks are not cached")]
    Plain,
}

impl<E: Into<redb::Error>> From<E> for StoreError {
    fn from(error: E) -> Self {
        Self::Database(Box::new(error.into()))
    }
}

/// A segment by what does not change.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Shape {
    /// What its identifier was made with: two identifiers of the same bytes are not the same otherwise.
    pub algorithm: Algorithm,
    /// Its bytes.
    pub length: u32,
    /// Bytes of its blocks but the last.
    pub block_bytes: u32,
}

impl Shape {
    /// How many blocks it has.
    #[must_use]
    pub fn blocks(&self) -> u32 {
        self.length.div_ceil(self.block_bytes.max(1))
    }

    /// Bytes of a block without anything around it.
    fn plain_bytes(&self, index: u32) -> u32 {
        let before = index.saturating_mul(self.block_bytes);
        self.length.saturating_sub(before).min(self.block_bytes)
    }

    /// Bytes that a block counts for.
    fn place_bytes(&self, index: u32) -> u64 {
        let plain = self.plain_bytes(index) as usize;
        (FRONT + Cipher::Aes128.sealed_bytes(plain)) as u64
    }

    /// Bytes of a place in the file.
    fn stride(&self) -> u64 {
        u64::from(self.block_bytes) + (FRONT + VECTOR_BYTES) as u64
    }
}

/// A block as it travels.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Sealed {
    /// How its data is encrypted.
    pub cipher: Cipher,
    /// What it was encrypted with; empty without a cipher.
    pub vector: Vec<u8>,
    /// Its data.
    pub data: Bytes,
}

impl Sealed {
    /// Encrypts a block.
    pub(crate) fn new(secret: &SegmentSecret, plain: &[u8]) -> Option<Self> {
        let vector: [u8; VECTOR_BYTES] = rand::random();
        let (cipher, mut data) = (Cipher::Aes128, plain.to_vec());
        cipher.seal(secret, vector, &mut data).ok()?;
        Some(Self {
            cipher,
            vector: vector.to_vec(),
            data: data.into(),
        })
    }
}

/// A segment that is here, at least in part.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Held {
    /// What does not change.
    pub shape: Shape,
    /// The blocks that are here, in order.
    pub blocks: Vec<u32>,
    /// For how long, in milliseconds.
    pub age: u64,
}

impl Held {
    /// Whether all of it is here.
    #[must_use]
    pub fn complete(&self) -> bool {
        self.blocks.len() as u64 == u64::from(self.shape.blocks())
    }
}

/// How much a cache may take.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Quota {
    /// So many bytes.
    pub bytes: Option<u64>,
    /// Or this share of the disk.
    pub percent: u8,
    /// Segments older than this go, in milliseconds.
    pub age: u64,
}

/// What a store holds.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Usage {
    /// Bytes on the disk.
    pub bytes: u64,
    /// Bytes that it may have.
    pub most: u64,
    /// Segments.
    pub segments: u64,
}

/// Milliseconds since 1970.
pub type Clock = Arc<dyn Fn() -> u64 + Send + Sync>;

/// The blocks of this host. Cheap to clone; everything here waits for the disk.
#[derive(Clone)]
pub struct Store(Arc<Inner>);

struct Inner {
    directory: PathBuf,
    index: Index,
    quota: RwLock<Quota>,
    /// What the quota came to when it was last looked at.
    most: AtomicU64,
    writing: [Mutex<()>; limits::STORE_LOCKS],
    patience: Patience,
    at_hand: AtHand,
    buffers: Buffers,
    clock: Clock,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Store").field(&self.0.directory).finish()
    }
}

impl Store {
    /// Opens the store of a directory, which is made where it is missing. One that is damaged begins anew.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub fn open(directory: &Path, quota: Quota, clock: Clock) -> Result<Self, StoreError> {
        let store = Self(Arc::new(Inner {
            directory: directory.to_owned(),
            index: Index::open(directory)?,
            quota: RwLock::new(quota),
            most: AtomicU64::new(0),
            writing: std::array::from_fn(|_| Mutex::new(())),
            patience: Patience::default(),
            at_hand: AtHand::default(),
            buffers: Buffers::default(),
            clock,
        }));
        store.measure();
        Ok(store)
    }

    /// Gives the store other bounds; what is too much goes at once.
    ///
    /// # Errors
    /// The database's.
    pub fn set_quota(&self, quota: Quota) -> Result<(), StoreError> {
        *self.0.quota.write() = quota;
        self.tidy()
    }

    /// Where it lies.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.0.directory
    }

    /// What it holds.
    #[must_use]
    pub fn usage(&self) -> Usage {
        let counts = self.0.index.counts();
        Usage {
            bytes: counts.bytes,
            most: self.0.most.load(Ordering::Relaxed),
            segments: counts.segments,
        }
    }

    /// What is here of a segment.
    #[must_use]
    pub fn held(&self, segment: &SegmentId) -> Option<Held> {
        self.held_all(&[*segment]).pop().flatten()
    }

    /// What is here of some segments.
    #[must_use]
    pub fn held_all(&self, segments: &[SegmentId]) -> Vec<Option<Held>> {
        let now = (self.0.clock)();
        let looked = self.0.index.look(|transaction| {
            let table = transaction.open_table(SEGMENTS)?;
            let held = segments.iter().map(|segment| {
                let found = table.get(segment.as_slice())?;
                Ok(found.and_then(|found| read(found.value())?.held(now)))
            });
            held.collect::<Result<Vec<_>, _>>()
        });
        looked.unwrap_or_else(|_| vec![None; segments.len()])
    }

    /// Whether a block is here.
    #[must_use]
    pub fn has(&self, segment: &SegmentId, index: u32) -> bool {
        matches!(self.record(segment), Ok(Some(record)) if record.has(index))
    }

    fn record(&self, segment: &SegmentId) -> Result<Option<Record>, StoreError> {
        self.0.index.look(|transaction| {
            let table = transaction.open_table(SEGMENTS)?;
            let found = table.get(segment.as_slice())?;
            Ok(found.and_then(|record| read(record.value())))
        })
    }

    /// Forgets a block that is not what it should be, so that another can take its place.
    pub fn forget(&self, segment: &SegmentId, index: u32) {
        let changed = self.change(segment, |record| {
            record.has(index).then(|| {
                let bytes = record.place_bytes(index).min(record.bytes);
                record.bytes -= bytes;
                record.set(index, false);
                bytes
            })
        });
        if let Err(error) = changed {
            tracing::warn!(%error, %segment, index, "cannot remove a corrupt block from the cache");
        }
    }

    /// Keeps a block that this host has got itself. One that is here already stays as it is.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub fn put(
        &self,
        segment: &SegmentId,
        shape: &Shape,
        index: u32,
        block: &Sealed,
    ) -> Result<(), StoreError> {
        self.put_of(segment, shape, index, block, (0, 100))
    }

    /// Whether a source has had its share of a full store, in percent: so many more bytes of it are not kept.
    #[must_use]
    pub fn has_had_its_share(&self, (source, percent): (u64, u8), bytes: u64) -> bool {
        let bounds = self.bounds(percent);
        let counts = self.0.index.counts();
        counts.has_had_its_share(source, bytes, bounds)
    }

    fn bounds(&self, percent: u8) -> Bounds {
        let all = self.0.most.load(Ordering::Relaxed);
        let source = match percent {
            // Who may have everything makes room among his own, too.
            100.. => u64::MAX,
            percent => all / 100 * u64::from(percent),
        };
        Bounds { all, source }
    }

    /// Keeps a block as [`Self::put`] does, of a source that may have a share of a full store, in percent.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub fn put_of(
        &self,
        segment: &SegmentId,
        shape: &Shape,
        index: u32,
        block: &Sealed,
        (source, percent): (u64, u8),
    ) -> Result<(), StoreError> {
        // Whoever makes sizes up would have a long index, or drive everything out with one block.
        let possible = shape.algorithm.cuts(shape.length, shape.block_bytes);
        if !possible || index >= shape.blocks() {
            return Err(StoreError::Shape);
        }
        if block.cipher == Cipher::None {
            return Err(StoreError::Plain);
        }
        let lock = segment.as_slice().first().copied().unwrap_or_default();
        let _writing = self.0.writing[usize::from(lock) % limits::STORE_LOCKS].lock();
        let known = self.record(segment)?;
        match &known {
            // Of what somebody has made up, nothing is left: it stands in nobody's way.
            Some(record) if record.shape() != Some(*shape) && record.is_empty() => {
                self.remove(segment)?;
            }
            Some(record) if record.shape() != Some(*shape) => return Err(StoreError::Shape),
            Some(record) if record.has(index) => return Ok(()),
            _ => {}
        }
        if (FRONT + block.data.len()) as u64 > shape.stride() || block.vector.len() > VECTOR_BYTES {
            return Err(StoreError::Shape);
        }
        let bytes = shape.place_bytes(index);
        let _room = self.make_room(bytes, (source, percent), segment)?;
        if let Err(error) = self.write_block(segment, shape, index, block) {
            if known.is_none() {
                // Half a block of which nobody knows would lie here for ever.
                let _ = fs::remove_file(self.path(segment));
            }
            return Err(StoreError::File(error));
        }
        let now = (self.0.clock)();
        self.changed(segment, |transaction| {
            let mut segments = transaction.open_table(SEGMENTS)?;
            let known = segments.get(segment.as_slice())?;
            let known = known.and_then(|record| read(record.value()));
            let new = known.is_none();
            let mut record = known.unwrap_or_else(|| Record::new(shape, now, source));
            // Nobody fills what others have begun at their cost.
            let taken_over = (record.source, record.bytes.cast_signed());
            record.source = source;
            record.set(index, true);
            record.bytes += bytes;
            segments.insert(segment.as_slice(), write(&record).as_slice())?;
            if new {
                let mut by_use = transaction.open_table(BY_USE)?;
                by_use.insert((record.used, segment.as_slice()), ())?;
            }
            Ok(Some(Change {
                segments: new.into(),
                bytes: bytes.cast_signed(),
                source,
                taken_over,
            }))
        })
    }

    fn write_block(
        &self,
        segment: &SegmentId,
        shape: &Shape,
        index: u32,
        block: &Sealed,
    ) -> io::Result<()> {
        let path = self.path(segment);
        let open = || {
            let mut options = OpenOptions::new();
            options.create(true).truncate(false).write(true).mode(0o600);
            options.open(&path)
        };
        let file = match open() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                path.parent().map_or(Ok(()), fs::create_dir_all)?;
                open()?
            }
            opened => opened?,
        };
        let mut place = Vec::with_capacity(FRONT + block.data.len());
        place.extend([0; 4]);
        place.push(u8::try_from(block.cipher.number()).unwrap_or_default());
        place.push(u8::try_from(block.vector.len()).unwrap_or_default());
        place.extend([0; 2]);
        place.extend(
            u32::try_from(block.data.len())
                .unwrap_or_default()
                .to_le_bytes(),
        );
        place.extend(&block.vector);
        place.resize(FRONT, 0);
        place.extend(&block.data);
        let sum = checksum(segment, index, &place[4..]);
        place[..4].copy_from_slice(&sum.to_le_bytes());
        file.write_all_at(&place, u64::from(index) * shape.stride())
    }

    /// Removes what was used longest ago until so many bytes fit, and takes their room.
    fn make_room(
        &self,
        bytes: u64,
        (source, percent): (u64, u8),
        but: &SegmentId,
    ) -> Result<Room<'_>, StoreError> {
        for _ in 0..limits::EVICTIONS_AT_ONCE {
            let room = self.0.index.reserve(source, bytes, self.bounds(percent))?;
            if let Some(room) = room {
                return Ok(room);
            }
            let (used, oldest) = self.oldest(Some(but))?.ok_or(StoreError::Full)?;
            self.take_out(&oldest, Some(used))?;
        }
        Err(StoreError::Full)
    }

    /// What was used longest ago, and when.
    fn oldest(&self, but: Option<&SegmentId>) -> Result<Option<(u64, SegmentId)>, StoreError> {
        self.0.index.look(|transaction| {
            let table = transaction.open_table(BY_USE)?;
            for entry in table.iter()? {
                let entry = entry?.0;
                let (used, segment) = entry.value();
                let segment = SegmentId::from_slice(segment);
                if let Some(segment) = segment.filter(|segment| Some(segment) != but) {
                    return Ok(Some((used, segment)));
                }
            }
            Ok(None)
        })
    }

    /// Removes a segment.
    ///
    /// # Errors
    /// The database's.
    pub fn remove(&self, segment: &SegmentId) -> Result<(), StoreError> {
        self.take_out(segment, None)
    }

    /// Removes a segment with its row of last uses, also where nothing else can be read of it. A row that is not the
    /// segment's goes alone: it must not come up again.
    fn take_out(&self, segment: &SegmentId, row: Option<u64>) -> Result<(), StoreError> {
        let mut stays = false;
        self.changed(segment, |transaction| {
            let mut segments = transaction.open_table(SEGMENTS)?;
            let mut by_use = transaction.open_table(BY_USE)?;
            if let Some(used) = row {
                by_use.remove((used, segment.as_slice()))?;
            }
            let found = segments.get(segment.as_slice())?;
            let record = found.and_then(|record| read(record.value()));
            stays = row.is_some_and(|row| record.as_ref().is_some_and(|record| record.used != row));
            if stays {
                return Ok(Some(Change::default()));
            }
            segments.remove(segment.as_slice())?;
            let Some(record) = record else {
                return Ok(Some(Change::default()));
            };
            by_use.remove((record.used, segment.as_slice()))?;
            Ok(Some(record.all().undone()))
        })?;
        if stays {
            return Ok(());
        }
        match fs::remove_file(self.path(segment)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(StoreError::File(error)),
            _ => Ok(()),
        }
    }

    /// Changes the index, and forgets what was at hand of a segment.
    fn changed(
        &self,
        segment: &SegmentId,
        change: impl FnOnce(&redb::WriteTransaction) -> Result<Option<Change>, StoreError>,
    ) -> Result<(), StoreError> {
        let changed = self.0.index.change(Durability::None, change);
        self.0.at_hand.changed(segment);
        changed
    }

    /// Changes what is known of a segment. The change says how many bytes go, or that it has changed nothing.
    fn change(
        &self,
        segment: &SegmentId,
        change: impl FnOnce(&mut Record) -> Option<u64>,
    ) -> Result<(), StoreError> {
        self.changed(segment, |transaction| {
            let mut segments = transaction.open_table(SEGMENTS)?;
            let known = segments.get(segment.as_slice())?;
            let Some(mut record) = known.and_then(|record| read(record.value())) else {
                return Ok(None);
            };
            let used = record.used;
            let Some(gone) = change(&mut record) else {
                return Ok(None);
            };
            segments.insert(segment.as_slice(), write(&record).as_slice())?;
            if record.used != used {
                let mut by_use = transaction.open_table(BY_USE)?;
                by_use.remove((used, segment.as_slice()))?;
                by_use.insert((record.used, segment.as_slice()), ())?;
            }
            Ok(Some(Change {
                segments: 0,
                bytes: -gone.cast_signed(),
                source: record.source,
                taken_over: (0, 0),
            }))
        })
    }

    /// Who has brought what is here, with their bytes: those with most first, and no more than so many.
    #[must_use]
    pub fn sources(&self, most: usize) -> Vec<(u64, u64)> {
        let mut all: Vec<_> = {
            let counts = self.0.index.counts();
            let sources = counts.sources.iter();
            sources.map(|(source, bytes)| (*source, *bytes)).collect()
        };
        all.sort_unstable_by_key(|(source, bytes)| (Reverse(*bytes), *source));
        all.truncate(most);
        all
    }

    /// Makes stable what has changed.
    ///
    /// # Errors
    /// The database's.
    pub fn sync(&self) -> Result<(), StoreError> {
        self.0.index.sync()
    }

    /// Looks at the disk anew, and removes what is too old or too much.
    ///
    /// # Errors
    /// The database's.
    pub fn tidy(&self) -> Result<(), StoreError> {
        self.measure();
        let oldest = (self.0.clock)().saturating_sub(self.0.quota.read().age);
        let gone = self.0.index.look(|transaction| {
            let mut gone = Vec::new();
            for entry in transaction.open_table(SEGMENTS)?.iter()? {
                let entry = entry?;
                if read(entry.1.value()).is_none_or(|record| record.added < oldest) {
                    gone.extend(SegmentId::from_slice(entry.0.value()));
                }
            }
            Ok(gone)
        })?;
        for segment in gone {
            self.remove(&segment)?;
        }
        while self.usage().bytes > self.usage().most
            && let Some((used, oldest)) = self.oldest(None)?
        {
            self.take_out(&oldest, Some(used))?;
        }
        Ok(())
    }

    /// Removes everything.
    ///
    /// # Errors
    /// The database's.
    pub fn flush(&self) -> Result<(), StoreError> {
        // Where something is damaged it begins anew meanwhile, and is empty then.
        self.flush_all().or_else(|_| self.flush_all())
    }

    fn flush_all(&self) -> Result<(), StoreError> {
        loop {
            let some = self.0.index.look(|transaction| {
                let table = transaction.open_table(SEGMENTS)?;
                let mut some = Vec::new();
                for entry in table.iter()?.take(limits::FLUSHED_AT_ONCE) {
                    some.extend(SegmentId::from_slice(entry?.0.value()));
                }
                Ok(some)
            })?;
            if some.is_empty() {
                return Ok(());
            }
            for segment in some {
                self.remove(&segment)?;
            }
        }
    }

    /// What the quota comes to on this disk now.
    fn measure(&self) {
        let Quota { bytes, percent, .. } = *self.0.quota.read();
        let most = allowance(&self.0.directory, bytes, percent, self.usage().bytes);
        self.0.most.store(most, Ordering::Relaxed);
    }

    fn path(&self, segment: &SegmentId) -> PathBuf {
        let name = segment.to_string();
        let folder = name.get(..2).unwrap_or_default();
        self.0.directory.join("segments").join(folder).join(&name)
    }
}

/// Bytes that a cache in a directory may have: those that somebody has counted, or a share of its disk, and in both
/// cases no more than leaves the disk some room.
pub(crate) fn allowance(directory: &Path, bytes: Option<u64>, percent: u8, used: u64) -> u64 {
    // Without a word from the disk only what somebody has counted holds.
    let Ok(disk) = rustix::fs::statvfs(directory) else {
        return bytes.unwrap_or(0);
    };
    let all = disk.f_blocks.saturating_mul(disk.f_frsize);
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    let wanted = bytes.unwrap_or_else(|| all / 100 * u64::from(percent));
    let spare = free.saturating_sub(all / 100 * limits::DISK_FREE_PERCENT);
    wanted.min(used.saturating_add(spare))
}

/// A block at another's place is damaged, too.
fn checksum(segment: &SegmentId, index: u32, bytes: &[u8]) -> u32 {
    let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
    digest.update(segment.as_slice());
    digest.update(&index.to_le_bytes());
    digest.update(bytes);
    u32::try_from(digest.finalize()).unwrap_or_default()
}

fn millis(time: std::time::Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
