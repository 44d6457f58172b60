//! The first pass of a prune. It deletes whole packs and rewrites none, so it also works on a full destination.
//!
//! The normal order is: lock, delete snapshots, replace index files, delete packs. If the destination has no room for
//! the lock or for an index file, unused packs are deleted early, one at a time, until that file fits. The remaining
//! backups are restorable after every step, and another prune completes an interrupted one.

use std::collections::{HashMap, HashSet};

use backup_protocol::ErrorKind;
use rustic_core::{Id, LimitOption, PruneOptions};

use crate::Result;
use crate::backend::Staged;
use crate::deletions::Deletions;
use crate::index::{Index, stored_packs};
use crate::pack::{Blob, Pack};
use crate::repository::{Context, Opened};
use crate::store::{DATA, Name};

pub(super) struct Sweep<'a> {
    context: &'a Context,
    staged: Staged,
    free_now: bool,
    /// Unused packs that no new backup can refer to.
    unindexed: Vec<Id>,
    /// Unused packs that may be deleted before their index entries.
    indexed: Vec<Id>,
}

impl<'a> Sweep<'a> {
    /// Changes nothing. `is_shared` means that the repository also holds snapshots of other programs.
    pub(super) fn plan(
        context: &'a Context,
        repository: &Opened,
        options: &PruneOptions,
        is_shared: bool,
    ) -> Result<Self> {
        let options = options.clone().max_repack(LimitOption::Percentage(0));
        let plan = context.checked(repository.prune_plan(&options))?;
        let staged = context
            .backend
            .stage(|| context.checked(repository.prune(&options, plan)))?;
        let mut sweep = Self {
            context,
            staged,
            free_now: options.instant_delete,
            unindexed: Vec::new(),
            indexed: Vec::new(),
        };
        if sweep.free_now || !sweep.staged.packs.is_empty() {
            sweep.check_packs()?;
        }
        if is_shared {
            // After an interruption, restic would trust the index entry of a deleted pack. Sanctum checks each pack.
            sweep.indexed.clear();
        }
        context.backend.damage.check()?;
        Ok(sweep)
    }

    /// Reads the remaining copy of each blob that may lose a copy, and selects the packs that can be deleted early.
    fn check_packs(&mut self) -> Result<()> {
        let (context, unused) = (self.context, &self.staged.packs);
        let (index, mut stored) = (Index::load(context)?, stored_packs(context)?);
        stored.retain(|id, _| unused.contains(id));
        let unindexed = index.other_packs(context, &stored)?;
        let packs: HashMap<_, _> = index.packs().map(|pack| (pack.id, pack)).collect();
        let (indexed, mut kept): (Vec<_>, Vec<_>) = packs
            .into_values()
            .partition(|pack| unused.contains(&pack.id));
        let deleted = indexed.iter().copied().chain(&unindexed);
        let mut dropped: HashSet<_> = deleted.flat_map(keys).collect();
        let mut remaining = HashSet::new();
        for key in kept.iter().copied().flat_map(keys) {
            // The second pass drops duplicates when it rewrites packs.
            if !remaining.insert(key) && self.free_now {
                dropped.insert(key);
            }
        }
        kept.retain(|pack| keys(pack).any(|key| dropped.contains(&key)));
        let total = kept.iter().map(|pack| pack.size()).sum();
        context.service.phase("checking rewritten data", total);
        context.for_each(&kept, &|pack| {
            if !pack.inspect(&context.backend)?.0 {
                return Err(context.backend.damage.report_pack(pack.id));
            }
            context.service.advance(pack.size());
            Ok(())
        })?;
        // After an interruption, rustic could still read a marked pack of trees, or either copy of an indexed blob.
        let unindexed = unindexed.iter().filter(|pack| !pack.has_trees());
        self.unindexed.extend(unindexed.map(|pack| pack.id));
        let indexed = indexed
            .into_iter()
            .filter(|pack| !keys(pack).any(|key| remaining.contains(&key)));
        self.indexed.extend(indexed.map(|pack| pack.id));
        Ok(())
    }

    /// Deletes the snapshots and the unused packs. Afterwards, the job holds the exclusive lock.
    pub(super) fn apply(self, mut deletions: Deletions, snapshots: &[Id]) -> Result<()> {
        let (context, backend) = (self.context, &self.context.backend);
        context.service.phase("deleting unused data", 0);
        let (mut spare, lock) = (self.unindexed, || context.lock.acquire_deferred());
        context.lock.confirm()?;
        backend.store.remove_partial()?;
        match with_room(context, &mut spare, &lock) {
            Err(error) if error.kind == ErrorKind::Full && self.free_now => {}
            result => result?,
        }
        deletions.delete(context, snapshots)?;
        let mut spare = [self.indexed, spare].concat();
        with_room(context, &mut spare, &lock)?;
        for (name, content) in &self.staged.written {
            backend.check()?;
            with_room(context, &mut spare, &|| backend.store.write(*name, content))?;
        }
        context.lock.confirm()?;
        context.for_each(&self.staged.replaced, &|name| backend.delete(*name))?;
        let packs = Vec::from_iter(self.staged.packs);
        context.for_each(&packs, &|id| backend.delete(Name::In(DATA, *id)))?;
        deletions.finish(context)
    }
}

fn keys(pack: &Pack) -> impl Iterator<Item = (bool, Id)> {
    pack.blobs.iter().map(Blob::key)
}

/// Deletes packs from the end of `spare` until the destination has room for `write`.
fn with_room(context: &Context, spare: &mut Vec<Id>, write: &dyn Fn() -> Result<()>) -> Result<()> {
    loop {
        let pack = match write() {
            Err(error) if error.kind == ErrorKind::Full => spare.pop().ok_or(error)?,
            result => return result,
        };
        context.lock.confirm()?;
        context.backend.delete(Name::In(DATA, pack))?;
    }
}
