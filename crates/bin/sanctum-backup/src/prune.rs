//! Deletes backups and unused data.

use std::collections::HashSet;

use backup_protocol::{Error, ErrorKind, Outcome};
use rustic_core::jiff::Span;
use rustic_core::{LimitOption, PruneOptions};

use crate::catalogue::Entry;
use crate::deletions::Deletions;
use crate::index::{Index, stored_packs};
use crate::layout::Reader;
use crate::pack::Pack;
use crate::repository::{Context, Indexed, Opened};
use crate::{Result, catalogue, layout, limits, repair};

pub(crate) fn run(
    context: &Context,
    repository: Opened,
    forget: &[String],
    grace_hours: u32,
) -> Result<Outcome> {
    if repository.config().append_only == Some(true) {
        return Err(Error::new(
            ErrorKind::Denied,
            "the repository is append-only",
        ));
    }
    let (backend, listed) = (&context.backend, catalogue::list(context, &repository)?);
    for id in forget {
        catalogue::find(&listed.entries, id)?;
    }
    if let Some(id) = listed.missing.first() {
        return Err(context.damaged(format!("backup {id:.8} is missing")));
    }
    let deletions = check_index(context, grace_hours)?;
    let (deleted, kept): (Vec<_>, Vec<_>) = listed
        .entries
        .into_iter()
        .partition(|entry| forget.contains(&entry.backup.id));
    let repository = context.checked(repository.to_indexed())?;
    check_kept(context, &repository, &deleted, &kept)?;
    let repository = repository.drop_index();

    context.service.phase("deleting unused data", 0);
    backend.store.remove_partial()?;
    let before: u64 = stored_packs(context)?.values().sum();
    let ids = Vec::from_iter(deleted.iter().map(|entry| *entry.id));
    backend.snapshots.lock().retain(|(id, _)| !ids.contains(id));
    // The first pass rewrites no packs, so it also frees space on a nearly full destination.
    let options = PruneOptions::default()
        .instant_delete(grace_hours == 0)
        .keep_delete(Span::new().hours(grace_hours));
    let first = options.clone().max_repack(LimitOption::Percentage(0));
    let plan = context.checked(repository.prune_plan(&first))?;
    backend.damage.check()?;
    deletions.delete(context, &ids)?;
    context.checked(repository.prune(&first, plan))?;

    let second = options.max_repack(if before > limits::FULL_REPACK_BYTES {
        LimitOption::Percentage(10)
    } else {
        LimitOption::Unlimited
    });
    let plan = context.checked(repository.prune_plan(&second))?;
    backend.damage.check()?;
    context.lock.confirm()?;
    context.checked(repository.prune(&second, plan))?;
    let mut stored = stored_packs(context)?;
    let freed_bytes = before.saturating_sub(stored.values().sum());
    for pack in Index::load(context)?.packs() {
        stored.remove(&pack.id);
    }
    Ok(Outcome::Pruned {
        freed_bytes,
        pending_bytes: stored.values().sum(),
    })
}

/// Refuses a damaged index, and an unfinished copy of a repository whose backups this host has never seen.
fn check_index(context: &Context, grace_hours: u32) -> Result<Deletions> {
    let index = Index::load(context)?;
    context.backend.damage.check()?;
    if grace_hours > 0
        && context.backend.snapshots.lock().is_empty()
        && index.packs().next().is_some()
    {
        let message = "the repository holds data but no backups, so nothing was deleted. Check that its folder \
                       `snapshots` is complete. If the data is from an interrupted backup, add --free-now";
        return Err(Error::new(ErrorKind::Invalid, message));
    }
    // restic's prune deletes the packs in their grace period, and rustic would still try to read them.
    let stored = stored_packs(context)?;
    let is_stored = |pack: &Pack| stored.contains_key(&pack.id);
    let mut marked = index
        .files
        .iter()
        .flat_map(|(_, file)| &file.packs_to_delete);
    if index.packs().all(is_stored) && !marked.all(is_stored) {
        repair::delete_index_files(context, &repair::rebuild_index(context, false)?)?;
    }
    Ok(Deletions::of(context, &index))
}

/// Checks that each restorable backup in `deleted` leaves a restorable backup of its device, if it leaves any.
fn check_kept(
    context: &Context,
    repository: &Indexed,
    deleted: &[Entry],
    kept: &[Entry],
) -> Result<()> {
    context.service.phase("checking the remaining backups", 0);
    layout::check_complete(context, repository, kept)?;
    let (reader, mut done) = (
        |entry| Reader::new(context, repository, entry),
        HashSet::new(),
    );
    for old in deleted {
        let source = &old.backup.source;
        let mut others = kept
            .iter()
            .filter(|entry| entry.backup.source.identity == source.identity);
        let next = others
            .clone()
            .find(|entry| entry.backup.source.time_ms >= source.time_ms);
        if let Some(successor) = next.or_else(|| others.next_back()) {
            // In a damaged repository, the data that both backups share is in doubt too.
            let shared = context.known.damage.is_none().then(|| reader(old));
            reader(successor).read_back(shared.as_ref(), &mut done)?;
        }
    }
    context.backend.damage.check()
}
