//! The store as rustic sees it.
//!
//! rustic skips some errors and then saves its snapshot anyway. So the back end records a job's first failure, refuses
//! all requests after it, and holds snapshots back until [`Backend::commit`].

use std::collections::HashSet;
use std::fmt::Display;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use aws_lc_rs::digest::{SHA256, digest};
use backup_protocol::{Error, ErrorKind};
use bytes::Bytes;
use parking_lot::Mutex;
use rustic_core::{BytesList, FileType, Id, ReadBackend, RusticError, RusticResult, WriteBackend};

use crate::Result;
use crate::cipher::Cipher;
use crate::damage::Damage;
use crate::store::{INDEX, Name, Store};

/// The ID of a file or blob with this content.
pub(crate) fn id_of(content: &[u8]) -> Id {
    let mut id = [0; 32];
    id.copy_from_slice(digest(&SHA256, content).as_ref());
    Id::new(id)
}

pub(crate) fn name(kind: FileType, id: &Id) -> Name {
    match kind {
        FileType::Config => Name::Config,
        _ => Name::In(kind.dirname(), *id),
    }
}

/// The changes that rustic requested during [`Backend::stage`].
#[derive(Default)]
pub(crate) struct Staged {
    /// New index files. They are smaller than the index that rustic holds in memory.
    pub(crate) written: Vec<(Name, BytesList)>,
    /// Index files to delete.
    pub(crate) replaced: Vec<Name>,
    /// Packs to delete.
    pub(crate) packs: HashSet<Id>,
}

pub(crate) struct Backend {
    pub(crate) store: Arc<Store>,
    pub(crate) damage: Damage,
    /// Set once the repository is open.
    pub(crate) cipher: OnceLock<Cipher>,
    /// The snapshots that rustic sees. A snapshot that vanishes during a prune is then an error, not unused data.
    pub(crate) snapshots: Mutex<Vec<(Id, u64)>>,
    /// Index files that rustic does not see.
    pub(crate) hidden: Mutex<HashSet<Id>>,
    failure: OnceLock<Error>,
    /// The last snapshot or configuration that rustic wrote.
    held: Mutex<Option<(Name, BytesList)>>,
    staged: Mutex<Option<Staged>>,
}

impl Backend {
    pub(crate) fn new(store: Arc<Store>, damage: Damage) -> Self {
        Self {
            store,
            damage,
            cipher: OnceLock::new(),
            snapshots: Mutex::default(),
            hidden: Mutex::default(),
            failure: OnceLock::new(),
            held: Mutex::new(None),
            staged: Mutex::new(None),
        }
    }

    pub(crate) fn cipher(&self) -> Result<&Cipher> {
        self.cipher
            .get()
            .ok_or_else(|| Error::new(ErrorKind::Worker, "the repository is not open"))
    }

    /// Stores a new file, unless the job has failed. Returns its ID.
    pub(crate) fn add(&self, folder: &'static str, content: Vec<u8>) -> Result<Id> {
        self.check()?;
        let id = id_of(&content);
        self.store.write(Name::In(folder, id), &content.into())?;
        Ok(id)
    }

    /// Deletes a file, unless the job has failed.
    pub(crate) fn delete(&self, name: Name) -> Result<()> {
        self.check()?;
        self.store.remove(name)
    }

    /// Fails the job, unless it has failed already.
    pub(crate) fn fail(&self, error: Error) {
        _ = self.failure.set(error);
    }

    /// Returns the job's first failure.
    pub(crate) fn check(&self) -> Result<()> {
        self.failure.get().cloned().map_or(Ok(()), Err)
    }

    /// Stores the snapshot or configuration that was held back.
    pub(crate) fn commit(&self, name: Name) -> Result<()> {
        self.check()?;
        let held = self.held.lock().take_if(|(held, _)| *held == name);
        let (_, content) = held
            .ok_or_else(|| Error::new(ErrorKind::Worker, format!("rustic did not write {name}")))?;
        self.store.write(name, &content)
    }

    /// Runs a prune that rewrites no packs, and returns its changes instead of applying them.
    pub(crate) fn stage(&self, prune: impl FnOnce() -> Result<()>) -> Result<Staged> {
        *self.staged.lock() = Some(Staged::default());
        prune()?;
        Ok(self.staged.lock().take().unwrap_or_default())
    }

    fn guarded<T>(&self, request: impl FnOnce() -> Result<T>) -> RusticResult<T> {
        self.check().and_then(|()| request()).map_err(|error| {
            self.fail(error.clone());
            library_error(error)
        })
    }

    /// A missing or corrupt file does not fail the job by itself: a backup can do without its parent.
    fn read(&self, name: Name, range: Option<&Range<u64>>) -> RusticResult<Bytes> {
        let data = self.guarded(|| self.store.read(name, range))?;
        let data = data.ok_or_else(|| library_error(format!("{name} is missing")))?;
        let intact = match (name, range) {
            (_, Some(range)) => data.len() as u64 == range.end - range.start,
            // rustic checks these itself.
            (Name::Config | Name::In(crate::store::DATA, _), None) => true,
            (Name::In(_, id), None) => id == id_of(&data),
        };
        if !intact && matches!(name, Name::In(INDEX, _)) {
            // The other index files stay usable. A prune checks for reported damage before it deletes.
            self.damage
                .report(format!("{name} is corrupt or truncated"));
            return self.guarded(|| Ok(self.cipher()?.encrypt(br#"{"packs":[]}"#)?.into()));
        }
        if !intact {
            return Err(library_error(format!("{name} is corrupt or truncated")));
        }
        Ok(data.into())
    }
}

fn library_error(cause: impl Display) -> Box<RusticError> {
    RusticError::new(rustic_core::ErrorKind::Backend, cause.to_string())
}

impl ReadBackend for Backend {
    fn location(&self) -> String {
        self.store.location.clone()
    }

    fn list_with_size(&self, kind: FileType) -> RusticResult<Vec<(Id, u32)>> {
        let files = self.guarded(|| match kind {
            FileType::Config => {
                let config = self.store.read(Name::Config, None)?;
                Ok(Vec::from_iter(
                    config.map(|data| (Id::default(), data.len() as u64)),
                ))
            }
            FileType::Snapshot => Ok(self.snapshots.lock().clone()),
            _ => self.store.list(kind.dirname()),
        })?;
        Ok(files
            .into_iter()
            .filter(|(id, _)| !self.hidden.lock().contains(id))
            .map(|(id, size)| (id, size.try_into().unwrap_or(u32::MAX)))
            .collect())
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        self.read(name(kind, id), None)
    }

    fn read_partial(
        &self,
        kind: FileType,
        id: &Id,
        _cacheable: bool,
        offset: u32,
        length: u32,
    ) -> RusticResult<Bytes> {
        let start = u64::from(offset);
        self.read(name(kind, id), Some(&(start..start + u64::from(length))))
    }

    fn warmup_path(&self, kind: FileType, id: &Id) -> String {
        name(kind, id).to_string()
    }
}

impl WriteBackend for Backend {
    fn write_bytes(
        &self,
        kind: FileType,
        id: &Id,
        _cacheable: bool,
        content: BytesList,
    ) -> RusticResult<()> {
        if matches!(kind, FileType::Snapshot | FileType::Config) {
            *self.held.lock() = Some((name(kind, id), content));
            return Ok(());
        }
        if let Some(staged) = &mut *self.staged.lock() {
            staged.written.push((name(kind, id), content));
            return Ok(());
        }
        self.guarded(|| self.store.write(name(kind, id), &content))
    }

    fn remove(&self, kind: FileType, id: &Id, _cacheable: bool) -> RusticResult<()> {
        if let Some(staged) = &mut *self.staged.lock() {
            match kind {
                FileType::Pack => _ = staged.packs.insert(*id),
                _ => staged.replaced.push(name(kind, id)),
            }
            return Ok(());
        }
        self.guarded(|| self.store.remove(name(kind, id)))
    }
}
