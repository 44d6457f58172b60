//! Repairs a repository. A repair deletes no pack: a damaged pack only leaves the index, and a later prune frees it.

use std::collections::{HashMap, HashSet};

use backup_protocol::{Error, Finding, Outcome, Request};
use rustic_core::Id;

use crate::backend::id_of;
use crate::catalogue::{self, Entry};
use crate::damage::unless_damaged;
use crate::deletions::Deletions;
use crate::index::{Index, IndexFile, stored_packs};
use crate::layout::{Checker, Reader};
use crate::pack::{Blob, Pack};
use crate::repository::{Context, Indexed, Opened};
use crate::store::{INDEX, Name, SNAPSHOTS};
use crate::{Result, limits, verify};

/// Indexes every intact blob and no damaged one. Returns the index files that this replaces, and hides them.
pub(crate) fn rebuild_index(context: &Context, read_all: bool) -> Result<Obsolete> {
    let (backend, index) = (&context.backend, Index::load(context)?);
    let (corrupt, stored) = (index.scan(context, read_all)?, stored_packs(context)?);
    let is_good =
        |pack: &Pack| stored.get(&pack.id) == Some(&pack.size()) && !corrupt.contains(&pack.id);
    let (kept, replaced): (Vec<_>, Vec<_>) = index
        .files
        .iter()
        .partition(|(_, file)| file.packs().iter().all(is_good) && file.packs_to_delete.is_empty());
    let mut listed: HashSet<_> = kept
        .iter()
        .flat_map(|(_, file)| file.packs())
        .map(|pack| pack.id)
        .collect();
    let (good, mut candidates): (Vec<_>, Vec<_>) = index.packs().partition(|pack| is_good(pack));
    let mut blobs: HashSet<_> = good
        .iter()
        .flat_map(|pack| &pack.blobs)
        .map(Blob::key)
        .collect();
    let mut packs = Vec::from_iter(
        good.into_iter()
            .filter(|pack| listed.insert(pack.id))
            .cloned(),
    );

    let others = index.other_packs(context, &stored)?;
    candidates.retain(|pack| stored.contains_key(&pack.id));
    candidates.extend(&others);
    context.service.phase(
        "recovering data",
        candidates.iter().map(|pack| pack.size()).sum(),
    );
    for pack in candidates {
        if pack.blobs.iter().any(|blob| !blobs.contains(&blob.key())) {
            let (is_intact, mut found) = pack.inspect(backend)?;
            found.retain(|(blob, _)| blobs.insert(blob.key()));
            if is_intact {
                packs.push(pack.clone());
            } else if !found.is_empty() {
                packs.push(Pack::write(backend, found)?);
            }
        }
        context.service.advance(pack.size());
    }
    write_index(context, packs, |packs| IndexFile {
        packs: Some(packs),
        ..IndexFile::default()
    })?;
    record_absent(context, &index, &stored)?;
    let obsolete = Obsolete {
        replaced: replaced.iter().map(|(id, _)| *id).collect(),
        corrupt: index.corrupt,
    };
    backend.hidden.lock().extend(obsolete.files());
    Ok(obsolete)
}

fn record_absent(context: &Context, index: &Index, stored: &HashMap<Id, u64>) -> Result<()> {
    let files = || index.files.iter().map(|(_, file)| file);
    let mut recorded: HashSet<_> = files()
        .flat_map(|file| &file.sanctum_absent)
        .map(|pack| pack.id)
        .collect();
    let all = index
        .packs()
        .chain(files().flat_map(|file| &file.packs_to_delete));
    let absent = all.filter(|pack| !stored.contains_key(&pack.id) && recorded.insert(pack.id));
    write_index(context, absent.cloned().collect(), |sanctum_absent| {
        IndexFile {
            sanctum_absent,
            ..IndexFile::default()
        }
    })
}

fn write_index(
    context: &Context,
    mut packs: Vec<Pack>,
    file: fn(Vec<Pack>) -> IndexFile,
) -> Result<()> {
    while !packs.is_empty() {
        let mut count = 0;
        let start = packs.iter().rposition(|pack| {
            count += pack.blobs.len();
            count >= limits::INDEX_BLOBS
        });
        file(packs.split_off(start.unwrap_or(0))).write(context)?;
    }
    Ok(())
}

/// The index files that a rebuilt index replaces.
pub(crate) struct Obsolete {
    replaced: Vec<Id>,
    corrupt: Vec<Id>,
}

impl Obsolete {
    fn files(&self) -> impl Iterator<Item = &Id> {
        self.replaced.iter().chain(&self.corrupt)
    }

    /// Needs the exclusive lock.
    pub(crate) fn delete(&self, context: &Context) -> Result<()> {
        context.lock.confirm()?;
        self.files()
            .try_for_each(|id| context.backend.delete(Name::In(INDEX, *id)))
    }

    /// Deletes the files during a backup. Fails with `Locked` if another program may be reading them.
    pub(crate) fn delete_if_alone(mut self, context: &Context) -> Result<()> {
        if self.files().next().is_none() {
            return Ok(());
        }
        context.lock.exclusively(|| {
            // On some servers, a file looks corrupt while another program uploads it.
            for id in std::mem::take(&mut self.corrupt) {
                let data = context.backend.store.read(Name::In(INDEX, id), None)?;
                if data.is_some_and(|data| id_of(&data) != id) {
                    self.corrupt.push(id);
                }
            }
            self.delete(context)
        })
    }
}

pub(crate) fn run(
    context: &Context,
    repository: Opened,
    read_data: bool,
    accept_loss: bool,
) -> Result<Outcome> {
    let (backend, listed) = (&context.backend, catalogue::list(context, &repository)?);
    if !accept_loss && !listed.entries.is_empty() && stored_packs(context)?.is_empty() {
        return Err(context.damaged("its folder `data` is missing or empty; nothing was changed"));
    }
    // An incomplete backup is deleted only for a newer one whose data was just read.
    let may_delete = accept_loss && read_data;
    rebuild_index(context, read_data)?.delete(context)?;
    let repository = context.checked(repository.to_indexed())?;
    let [replaced, kept] = find_incomplete(context, &repository, &listed.entries, may_delete)?;
    let ids = Vec::from_iter(
        replaced
            .iter()
            .chain(&kept)
            .map(|entry| entry.backup.id.clone()),
    );
    if let Some(name) = backend.store.unreadable_pack()
        && !ids.is_empty()
    {
        return Err(unreliable(context, name));
    }
    let finding = Finding::DamagedBackups {
        ids,
        is_complete: read_data,
    };
    context.service.notify(&Request::Finding(finding));
    let mut incomplete = Vec::from_iter(
        kept.iter()
            .map(|entry| format!("{} of {}", entry.id, entry.backup.source.device)),
    );
    let unreadable = listed
        .corrupt
        .iter()
        .filter(|(_, size)| *size > 0 && !may_delete);
    incomplete.extend(unreadable.map(|(id, _)| format!("{id} (unreadable)")));
    if !incomplete.is_empty() && !may_delete {
        return Err(context.damaged(format!(
            "these backups remain incomplete: {}",
            incomplete.join(", ")
        )));
    }
    confirm_corrupt(context, &listed.corrupt)?;
    let ids = Vec::from_iter(replaced.iter().map(|entry| *entry.id));
    let mut deletions = Deletions::of(context, &Index::load(context)?);
    deletions.delete(context, &ids)?;
    deletions.finish(context)?;
    for (id, _) in &listed.corrupt {
        backend.delete(Name::In(SNAPSHOTS, *id))?;
    }
    if incomplete.is_empty() {
        backend.damage.reset();
        verify::run(context, repository.drop_index(), false)?;
    }
    let deleted = replaced.iter().map(|entry| entry.backup.clone()).collect();
    Ok(Outcome::Repaired {
        deleted,
        incomplete,
    })
}

/// The incomplete backups to delete because their device has a newer complete backup, and those to keep.
fn find_incomplete<'a>(
    context: &Context,
    repository: &Indexed,
    entries: &'a [Entry],
    may_delete: bool,
) -> Result<[Vec<&'a Entry>; 2]> {
    context.service.phase("checking the backups", 0);
    let (mut checker, mut protected) = (Checker::new(context)?, HashSet::new());
    let (mut replaced, mut kept) = (Vec::new(), Vec::new());
    for entry in entries.iter().rev() {
        let reader = Reader::new(context, repository, entry);
        let identity = &entry.backup.source.identity;
        let checked = checker
            .check(&reader)
            .and_then(|()| reader.check_size_file());
        match unless_damaged(checked)? {
            Some(()) => _ = protected.insert(identity),
            None if may_delete && protected.contains(identity) => replaced.push(entry),
            None => kept.push(entry),
        }
    }
    Ok([replaced, kept])
}

/// Reads corrupt snapshot files again before they are deleted. An I/O error does not show that the content is lost.
fn confirm_corrupt(context: &Context, files: &[(Id, u64)]) -> Result<()> {
    for (id, size) in files {
        let name = Name::In(SNAPSHOTS, *id);
        let data = context.backend.store.read(name, None)?.unwrap_or_default();
        if *size > 0 && (data.is_empty() || id_of(&data) == *id) {
            return Err(unreliable(context, name));
        }
    }
    Ok(())
}

fn unreliable(context: &Context, name: Name) -> Error {
    context.damaged(format!(
        "{name} cannot be read reliably; check the disk, and move that file away if it stays unreadable"
    ))
}
