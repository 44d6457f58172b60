//! Deletes backups and unused data.

mod sweep;

use std::collections::{HashMap, HashSet};

use backup_protocol::{Error, ErrorKind, Flaw, Outcome};
use rustic_core::jiff::Span;
use rustic_core::{Id, LimitOption, PruneOptions};

use self::sweep::Sweep;
use crate::catalogue::Entry;
use crate::deletions::Deletions;
use crate::index::{Index, stored_packs};
use crate::layout::Reader;
use crate::pack::Pack;
use crate::repository::{Context, Indexed, Opened};
use crate::store::INDEX;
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
    if let Some(id) = listed.missing.first()
        && !Flaw::IgnoresMissing.is_planted()
    {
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

    context.service.phase("finding unused data", 0);
    let before: u64 = stored_packs(context)?.values().sum();
    let ids = Vec::from_iter(deleted.iter().map(|entry| *entry.id));
    backend.snapshots.lock().retain(|(id, _)| !ids.contains(id));
    let options = PruneOptions::default()
        .instant_delete(grace_hours == 0)
        .keep_delete(Span::new().hours(grace_hours));
    let is_shared = backend.snapshots.lock().len() > kept.len();
    Sweep::plan(context, &repository, &options, is_shared)?.apply(deletions, &ids)?;
    if grace_hours > 0 {
        // Rewriting packs frees nothing yet, so it must not use the reserve.
        backend.store.set_reserve(true);
    }
    // A pack whose grace period has ended since the first pass is left for the checks of the next prune.
    let options = options.keep_delete(Span::new().hours(2 * grace_hours));
    let lacks_room = (grace_hours == 0 || !backend.store.was_full())
        && repack(context, &repository, &options, before)?;
    let mut stored = stored_packs(context)?;
    let freed_bytes = before.saturating_sub(stored.values().sum());
    for pack in Index::load(context)?.packs() {
        stored.remove(&pack.id);
    }
    Ok(Outcome::Pruned {
        freed_bytes,
        pending_bytes: stored.values().sum(),
        lacks_room,
    })
}

/// Rewrites partly used packs without filling the destination. `before` is the size of the packs before the prune.
/// Returns whether it stopped for lack of room.
fn repack(
    context: &Context,
    repository: &Opened,
    options: &PruneOptions,
    before: u64,
) -> Result<bool> {
    let mut allowed = if before > limits::FULL_REPACK_BYTES {
        before / 10
    } else {
        u64::MAX
    };
    for _ in 0..limits::REPACK_PASSES {
        // During the grace period, the old packs stay too. Most of the room is then left for backups.
        let quarters = if options.instant_delete { 3 } else { 1 };
        let bytes = allowed.min(room(context, before)? / 4 * quarters);
        // rustic does not export the type of a size.
        let limit = format!("{bytes}B").parse::<LimitOption>();
        let options = options.clone().max_repack(context.checked(limit)?);
        let plan = context.checked(repository.prune_plan(&options))?;
        context.backend.damage.check()?;
        if plan.repack_packs().is_empty() {
            if bytes >= allowed.min(before) {
                break;
            }
            drop(plan);
            let wanted = repository.prune_plan(&options.max_repack(LimitOption::Unlimited));
            return Ok(!context.checked(wanted)?.repack_packs().is_empty());
        }
        context.lock.confirm()?;
        context.checked(repository.prune(&options, plan))?;
        if !options.instant_delete || bytes >= allowed.min(before) {
            break;
        }
        allowed -= bytes;
    }
    Ok(false)
}

/// The bytes of new packs that the destination can take beside a new index.
fn room(context: &Context, before: u64) -> Result<u64> {
    let store = &context.backend.store;
    let free = match store.free_bytes()? {
        Some(free) => free,
        None if store.was_full() => before.saturating_sub(stored_packs(context)?.values().sum()),
        None => u64::MAX,
    };
    let index: u64 = store.list(INDEX)?.iter().map(|(_, size)| size).sum();
    Ok(free.saturating_sub(2 * index + limits::MARGIN_BYTES))
}

/// Refuses a damaged index, and an unfinished copy of a repository whose backups this host has never seen.
fn check_index(context: &Context, grace_hours: u32) -> Result<Deletions> {
    let index = Index::load(context)?;
    context.backend.damage.check()?;
    let stored = stored_packs(context)?;
    if context.backend.snapshots.lock().is_empty() && !Flaw::IgnoresMissing.is_planted() {
        check_unused(context, &index, &stored, grace_hours)?;
    }
    // restic's prune deletes the packs in their grace period, and rustic would still try to read their trees.
    let is_stored = |pack: &Pack| stored.contains_key(&pack.id);
    let mut marked = index
        .files
        .iter()
        .flat_map(|(_, file)| &file.packs_to_delete)
        .filter(|pack| pack.has_trees());
    if index.packs().all(is_stored) && !marked.all(is_stored) {
        context.lock.acquire_deferred()?;
        repair::rebuild_index(context, false)?.delete(context)?;
    }
    Ok(Deletions::of(context, &index))
}

/// Without any snapshot file, all data looks unused. That needs other evidence.
fn check_unused(
    context: &Context,
    index: &Index,
    stored: &HashMap<Id, u64>,
    grace_hours: u32,
) -> Result<()> {
    let marked = index
        .files
        .iter()
        .flat_map(|(_, file)| &file.packs_to_delete);
    let marked: HashSet<_> = marked.map(|pack| pack.id).collect();
    let is_indexed = index.packs().next().is_some();
    let remedy = match context.known.is_empty {
        false if is_indexed || stored.keys().any(|id| !marked.contains(id)) => {
            "If no backup should exist, run `sanctum backup repair --accept-loss`, then prune with --free-now"
        }
        true if is_indexed && grace_hours > 0 => {
            "If the data is from an interrupted backup, add --free-now"
        }
        _ => return Ok(()),
    };
    let message = format!(
        "the repository holds data but no backups, so nothing was deleted. Check that its folder `snapshots` is complete. {remedy}"
    );
    Err(Error::new(ErrorKind::Invalid, message))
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
        if let Some(successor) = next.or_else(|| others.next_back())
            && !Flaw::TrustsSuccessor.is_planted()
        {
            // In a damaged repository, the data that both backups share is in doubt too.
            let shared = context.known.damage.is_none().then(|| reader(old));
            reader(successor).read_back(shared.as_ref(), &mut done)?;
        }
    }
    context.backend.damage.check()
}
