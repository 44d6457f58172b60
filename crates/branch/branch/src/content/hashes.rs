//! Hashes of what is published, kept by the exact state of the content that they were made of.
//!
//! Each is a file of its own, named by what it belongs to ([`Key`]). What has changed is never asked for again, and
//! goes when room is needed. Nothing here is the only copy of anything: what is damaged is forgotten, and made anew.
//! Content information decrypts the content, so these files are for this user alone.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::ops::Range;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use atomic_file::AtomicFile;
use hyper::body::Bytes;
use lru::LruCache;
use parking_lot::Mutex;
use peerdist::content::Version;
use peerdist::identity::ServerSecret;
use peerdist::{Algorithm, ContentInformation, Digest, Segment, ServerKey};
use serde::Serialize;

use super::state::State;
use crate::limits;
use crate::status::CacheStatus;
use crate::store::{Clock, StoreError, allowance};

/// What all hashes are made with.
#[derive(Clone, Debug)]
pub(crate) struct Secrets {
    v1: ServerSecret,
    v2: ServerSecret,
}

impl Secrets {
    pub(crate) fn new(key: &ServerKey) -> Self {
        Self {
            v1: key.secret(Version::V1.algorithm()),
            v2: key.secret(Version::V2.algorithm()),
        }
    }

    /// The secret for a version of content information.
    pub(crate) fn of(&self, version: Version) -> &ServerSecret {
        match version {
            Version::V1 => &self.v1,
            Version::V2 => &self.v2,
        }
    }
}

/// What hashes are of: a content in one state, a version, a secret.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Key(Digest);

impl Key {
    fn of(what: &(impl Serialize + ?Sized), secrets: &Secrets, version: Version) -> Self {
        // Whatever is given here can be written.
        let mut bytes = postcard::to_vec(what).unwrap_or_default();
        bytes.extend(secrets.of(version).name().as_slice());
        Self(Algorithm::Sha256.hash(&bytes))
    }

    /// Hashes of a file; others once it has been at rest for long than while it has not.
    pub(crate) fn of_file(state: &State, old: bool, secrets: &Secrets, version: Version) -> Self {
        Self::of(&("file", state, old), secrets, version)
    }

    /// Hashes of what another server has: where it has it, and all that tells one version of it from the others.
    pub(crate) fn of_resource(
        place: &str,
        told: &(impl Serialize + ?Sized),
        secrets: &Secrets,
        version: Version,
    ) -> Self {
        Self::of(&("resource", place, told), secrets, version)
    }

    fn from_name(name: &str) -> Option<Self> {
        // Names are identifiers in their shape.
        let digits = peerdist::SegmentId::from_hex(name)?;
        Digest::from_slice(digits.as_slice()).map(Self)
    }

    fn path(&self, directory: &Path) -> PathBuf {
        let name = self.0.to_string();
        directory
            .join(name.get(..2).unwrap_or_default())
            .join(&name)
    }

    fn checksum(&self, wire: &[u8]) -> [u8; 4] {
        let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
        digest.update(self.0.as_slice());
        digest.update(wire);
        u32::try_from(digest.finalize())
            .unwrap_or_default()
            .to_le_bytes()
    }
}

/// Content information of a whole content.
#[derive(Debug)]
pub(crate) struct Known {
    pub(crate) information: ContentInformation,
    /// The same as it is sent.
    pub(crate) wire: Bytes,
}

/// A block of a content.
#[derive(Debug)]
pub(crate) struct BlockAt<'a> {
    pub(crate) segment: &'a Segment,
    pub(crate) index: u32,
    /// Its bytes.
    pub(crate) place: Range<u64>,
}

impl Known {
    pub(crate) fn new(information: ContentInformation) -> Self {
        let wire = information.to_bytes().into();
        Self { information, wire }
    }

    /// The block that has this byte of the content.
    pub(crate) fn block_at(&self, at: u64) -> Option<BlockAt<'_>> {
        let segments = self.information.segments();
        let place = segments.partition_point(|segment| segment.end() <= at);
        let segment = segments.get(place)?;
        let within = u32::try_from(at.checked_sub(segment.offset)?).ok()?;
        let index = within / segment.block_bytes().max(1);
        let block = segment.block(index);
        let [start, end] = [block.start, block.end].map(|at| segment.offset + u64::from(at));
        Some(BlockAt {
            segment,
            index,
            place: start..end,
        })
    }

    /// What it takes in memory, roughly: digests have room for the longest kind.
    fn bytes(&self) -> usize {
        self.wire.len() * 3 + 256
    }
}

/// The hashes of this host. Cheap to clone; what is not marked otherwise waits for the disk.
#[derive(Clone)]
pub(crate) struct Hashes(Arc<Inner>);

struct Inner {
    directory: PathBuf,
    clock: Clock,
    state: Mutex<Kept>,
}

#[derive(Debug)]
struct Kept {
    /// What the directory has is known.
    loaded: bool,
    bytes: Option<u64>,
    percent: u8,
    most: u64,
    /// Bytes of the files, by last use.
    files: LruCache<Key, u64>,
    used: u64,
    /// Those that were just used.
    recent: LruCache<Key, Arc<Known>>,
    recent_bytes: usize,
}

impl std::fmt::Debug for Hashes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Hashes").field(&self.0.directory).finish()
    }
}

impl Hashes {
    /// Those of a directory, which is made where it is missing. Until [`Self::tidy`] has found it, and while it cannot be
    /// used, they are in memory alone.
    pub(crate) fn new(directory: &Path, clock: Clock) -> Self {
        Self(Arc::new(Inner {
            directory: directory.to_owned(),
            clock,
            state: Mutex::new(Kept {
                loaded: false,
                bytes: None,
                percent: 0,
                most: 0,
                files: LruCache::unbounded(),
                used: 0,
                recent: LruCache::unbounded(),
                recent_bytes: 0,
            }),
        }))
    }

    /// Where they lie. Answers at once.
    pub(crate) fn directory(&self) -> &Path {
        &self.0.directory
    }

    /// Gives them other bounds, which hold from the next [`Self::tidy`] on. Answers at once.
    pub(crate) fn set_quota(&self, bytes: Option<u64>, percent: u8) {
        let mut kept = self.0.state.lock();
        (kept.bytes, kept.percent) = (bytes, percent);
    }

    fn load(&self) -> Result<(), StoreError> {
        let directory = &self.0.directory;
        let failed = |source| StoreError::Directory {
            path: directory.to_owned(),
            source,
        };
        let mut private = fs::DirBuilder::new();
        private.recursive(true).mode(0o700);
        private.create(directory).map_err(failed)?;
        let mut found = found(directory).map_err(failed)?;
        found.sort_by_key(|(_, used, _)| *used);
        let mut kept = self.0.state.lock();
        for (key, _, bytes) in found {
            kept.used += bytes - kept.files.put(key, bytes).unwrap_or_default();
        }
        kept.loaded = true;
        Ok(())
    }

    /// Looks at the disk anew, and removes what is too much.
    pub(crate) fn tidy(&self) {
        if !self.0.state.lock().loaded
            && let Err(error) = self.load()
        {
            tracing::warn!(%error, "cannot load the hash cache; hashes are kept in memory only");
            return;
        }
        let (bytes, percent, used) = {
            let kept = self.0.state.lock();
            (kept.bytes, kept.percent, kept.used)
        };
        let most = allowance(&self.0.directory, bytes, percent, used);
        self.0.state.lock().most = most;
        self.make_room(0);
    }

    /// What there is. Answers at once.
    pub(crate) fn status(&self) -> CacheStatus {
        let kept = self.0.state.lock();
        CacheStatus {
            directory: self.0.directory.clone(),
            bytes: kept.used,
            bytes_max: kept.most,
            entries: kept.files.len() as u64,
        }
    }

    /// Those that are in memory. Answers at once.
    pub(crate) fn at_hand(&self, key: &Key) -> Option<Arc<Known>> {
        let mut kept = self.0.state.lock();
        kept.files.promote(key);
        kept.recent.get(key).cloned()
    }

    /// Whether these hashes are in the hash cache's directory. Answers at once.
    pub(crate) fn is_stored(&self, key: &Key) -> bool {
        self.0.state.lock().files.contains(key)
    }

    /// The hashes of a content, where there are some.
    pub(crate) fn find(&self, key: &Key) -> Option<Arc<Known>> {
        if let Some(known) = self.at_hand(key) {
            return Some(known);
        }
        if !self.0.state.lock().files.contains(key) {
            return None;
        }
        match self.read(key) {
            Some(known) => {
                let known = Arc::new(known);
                self.0.state.lock().remember(*key, &known);
                Some(known)
            }
            None => {
                tracing::warn!(path = %key.path(&self.0.directory).display(), "stored hashes are corrupt and will be regenerated");
                self.forget(key);
                None
            }
        }
    }

    fn read(&self, key: &Key) -> Option<Known> {
        let mut file = File::open(key.path(&self.0.directory)).ok()?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes).ok()?;
        let (sum, wire) = bytes.split_first_chunk()?;
        if *sum != key.checksum(wire) {
            return None;
        }
        // The time of the file is that of its last use, for the next start.
        let now = SystemTime::UNIX_EPOCH + Duration::from_millis((self.0.clock)());
        let used = file.metadata().and_then(|file| file.modified()).ok()?;
        let idle = now.duration_since(used).unwrap_or_default();
        if idle > limits::USE_GRAIN {
            let _ = file.set_modified(now);
        }
        Some(Known {
            information: ContentInformation::parse(wire).ok()?,
            wire: Bytes::from(bytes).slice(4..),
        })
    }

    /// Keeps hashes, for a moment only where the content is not at rest.
    pub(crate) fn keep(&self, key: Key, known: &Arc<Known>, lasting: bool) {
        self.0.state.lock().remember(key, known);
        if !lasting {
            return;
        }
        let bytes = known.wire.len() as u64 + 4;
        if !self.make_room(bytes) {
            return;
        }
        if let Err(error) = self.write(&key, &known.wire) {
            tracing::warn!(%error, path = %self.0.directory.display(), "cannot write to the hash cache");
            return;
        }
        let mut kept = self.0.state.lock();
        let before = kept.files.put(key, bytes).unwrap_or_default();
        kept.used = kept.used + bytes - before;
    }

    fn write(&self, key: &Key, wire: &[u8]) -> io::Result<()> {
        let path = key.path(&self.0.directory);
        let new = path.with_extension("new");
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        let (pending, mut file) = AtomicFile::new(path).temporary(new).no_sync().begin()?;
        file.write_all(&key.checksum(wire))?;
        file.write_all(wire)?;
        Ok(pending.commit()?)
    }

    /// Forgets hashes that are not true.
    pub(crate) fn forget(&self, key: &Key) {
        let mut kept = self.0.state.lock();
        let bytes = kept.files.pop(key).unwrap_or_default();
        kept.used -= bytes;
        if let Some(known) = kept.recent.pop(key) {
            kept.recent_bytes -= known.bytes();
        }
        drop(kept);
        let _ = fs::remove_file(key.path(&self.0.directory));
    }

    /// Forgets all hashes.
    pub(crate) fn clear(&self) {
        let keys: Vec<Key> = {
            let kept = self.0.state.lock();
            let files = kept.files.iter().map(|(key, _)| *key);
            files
                .chain(kept.recent.iter().map(|(key, _)| *key))
                .collect()
        };
        for key in keys {
            self.forget(&key);
        }
    }

    /// Removes what was used longest ago, until so many bytes fit; whether they do.
    fn make_room(&self, bytes: u64) -> bool {
        loop {
            let oldest = {
                let mut kept = self.0.state.lock();
                if kept.used + bytes <= kept.most {
                    return true;
                }
                let Some((oldest, gone)) = kept.files.pop_lru() else {
                    return false;
                };
                kept.used -= gone;
                oldest
            };
            let _ = fs::remove_file(oldest.path(&self.0.directory));
        }
    }
}

impl Kept {
    fn remember(&mut self, key: Key, known: &Arc<Known>) {
        self.recent_bytes += known.bytes();
        if let Some((_, before)) = self.recent.push(key, Arc::clone(known)) {
            self.recent_bytes -= before.bytes();
        }
        while self.recent_bytes > limits::HASHES_MEMORY_BYTES {
            match self.recent.pop_lru() {
                Some((_, known)) => self.recent_bytes -= known.bytes(),
                None => break,
            }
        }
    }
}

/// What a directory has: keys, last uses, bytes. What was left half-written goes; what is not ours stays.
fn found(directory: &Path) -> io::Result<Vec<(Key, SystemTime, u64)>> {
    let mut found = Vec::new();
    for folder in fs::read_dir(directory)? {
        let Ok(entries) = fs::read_dir(folder?.path()) else {
            continue;
        };
        for entry in entries {
            let entry = entry?;
            let name = entry.file_name();
            let name = name.to_str().unwrap_or_default();
            if let Some(key) = Key::from_name(name) {
                let file = entry.metadata()?;
                found.push((key, file.modified()?, file.len()));
            } else if name.strip_suffix(".new").and_then(Key::from_name).is_some() {
                fs::remove_file(entry.path())?;
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests;
