//! Reads the index files one by one, so that a corrupt file does not hide the others.

use std::collections::{HashMap, HashSet};
use std::sync::OnceLock;

use backup_protocol::{Finding, Request};
use parking_lot::Mutex;
use rustic_core::Id;
use serde::{Deserialize, Serialize};

use crate::Result;
use crate::pack::{Blob, Pack};
use crate::repository::Context;
use crate::store::{DATA, INDEX, Name};

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct IndexFile {
    /// restic can write `null` for no packs.
    pub(crate) packs: Option<Vec<Pack>>,
    /// Unused packs in their grace period. restic ignores this field of rustic's.
    #[serde(default, skip_serializing)]
    pub(crate) packs_to_delete: Vec<Pack>,
    /// Packs that were missing during a repair, in case they return with a damaged header. The next prune drops these.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) sanctum_absent: Vec<Pack>,
    /// See [`crate::deletions`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) sanctum_deleted: Vec<String>,
}

impl IndexFile {
    pub(crate) fn packs(&self) -> &[Pack] {
        self.packs.as_deref().unwrap_or_default()
    }

    pub(crate) fn write(mut self, context: &Context) -> Result<Id> {
        self.packs.get_or_insert_default();
        context
            .backend
            .add(INDEX, context.backend.cipher()?.encrypt_json(&self)?)
    }
}

#[derive(Default)]
pub(crate) struct Index {
    pub(crate) files: Vec<(Id, IndexFile)>,
    pub(crate) corrupt: Vec<Id>,
}

impl Index {
    pub(crate) fn load(context: &Context) -> Result<Self> {
        let (backend, index) = (&context.backend, Mutex::new(Self::default()));
        context.for_each(&backend.store.list(INDEX)?, &|&(id, _)| {
            let name = Name::In(INDEX, id);
            if let Some(data) = backend.store.read(name, None)? {
                let file = backend.cipher()?.decrypt_json(&data);
                match file.filter(|_| crate::backend::id_of(&data) == id) {
                    Some(file) => index.lock().files.push((id, file)),
                    None => {
                        context.damaged(format!("{name} is corrupt or truncated"));
                        index.lock().corrupt.push(id);
                    }
                }
            }
            Ok(())
        })?;
        Ok(index.into_inner())
    }

    /// The packs that are not marked for deletion.
    pub(crate) fn packs(&self) -> impl Iterator<Item = &Pack> {
        self.files.iter().flat_map(|(_, file)| file.packs())
    }

    /// Those of the `stored` packs that are marked for deletion or not indexed.
    pub(crate) fn other_packs(
        &self,
        context: &Context,
        stored: &HashMap<Id, u64>,
    ) -> Result<Vec<Pack>> {
        let indexed: HashSet<Id> = self.packs().map(|pack| pack.id).collect();
        let others = Vec::from_iter(stored.iter().filter(|(id, _)| !indexed.contains(id)));
        let former = self
            .files
            .iter()
            .flat_map(|(_, file)| file.packs_to_delete.iter().chain(&file.sanctum_absent));
        let former: HashMap<_, _> = former
            .filter(|pack| !pack.blobs.is_empty())
            .map(|pack| (pack.id, pack))
            .collect();
        let packs = Mutex::new(Vec::new());
        context.for_each(&others, &|&(id, size)| {
            let pack = match former.get(id) {
                Some(&pack) => pack.clone(),
                None => Pack::from_header(&context.backend, *id, *size)?,
            };
            packs.lock().push(pack);
            Ok(())
        })?;
        Ok(packs.into_inner())
    }

    /// Reads all packs or the suspect ones, and reports those that are corrupt.
    pub(crate) fn scan(&self, context: &Context, all: bool) -> Result<HashSet<Id>> {
        let Context {
            service,
            backend,
            known,
            ..
        } = context;
        let is_suspect = |id: &Id| {
            backend.damage.has_pack(id) || known.corrupt_packs.contains(id.to_hex().as_str())
        };
        let packs = Vec::from_iter(self.packs().filter(|pack| all || is_suspect(&pack.id)));
        service.phase(
            "reading pack data",
            packs.iter().map(|pack| pack.size()).sum(),
        );
        let corrupt = Mutex::new(HashSet::new());
        context.for_each(&packs, &|pack| {
            if !pack.inspect(backend)?.0 {
                backend.damage.report_pack(pack.id);
                corrupt.lock().insert(pack.id);
            }
            service.advance(pack.size());
            Ok(())
        })?;
        if all {
            service.notify(&Request::Finding(Finding::Scanned));
        }
        Ok(corrupt.into_inner())
    }
}

/// The sizes of the pack files.
pub(crate) fn stored_packs(context: &Context) -> Result<HashMap<Id, u64>> {
    Ok(context.backend.store.list(DATA)?.into_iter().collect())
}

/// Every stored copy of every blob, with its pack. A restore loads this when rustic's index first fails it.
#[derive(Default)]
pub(crate) struct Copies(OnceLock<Result<Vec<(Blob, Id)>>>);

impl Copies {
    pub(crate) fn of(&self, context: &Context, id: &Id) -> Result<&[(Blob, Id)]> {
        let all = self.0.get_or_init(|| {
            let (index, stored) = (Index::load(context)?, stored_packs(context)?);
            let others = index.other_packs(context, &stored)?;
            let packs = index
                .packs()
                .chain(&others)
                .filter(|pack| stored.contains_key(&pack.id));
            let mut all = Vec::from_iter(
                packs.flat_map(|pack| pack.blobs.iter().map(|blob| (*blob, pack.id))),
            );
            all.sort_unstable_by_key(|(blob, _)| blob.id);
            Ok(all)
        });
        let all = all.as_ref().map_err(Clone::clone)?;
        Ok(&all[all.partition_point(|(blob, _)| blob.id < *id)
            ..all.partition_point(|(blob, _)| blob.id <= *id)])
    }
}
