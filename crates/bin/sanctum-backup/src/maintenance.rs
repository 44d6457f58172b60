//! Verifies and prunes a repository.

use backup_protocol::{Error, ErrorKind, Outcome};
use rustic_core::{CheckOptions, CheckResults, LimitOption, PruneOptions};

use crate::repository::{Context, Opened, summary};
use crate::store::DATA;
use crate::{Result, catalogue, layout, limits};

pub(crate) fn verify(context: &Context, repository: Opened, read_data: bool) -> Result<Outcome> {
    context.service.phase("checking the repository", 0);
    let entries = catalogue::list(context, &repository)?;
    let findings =
        context.checked(repository.check(CheckOptions::default().read_data(read_data)))?;
    // rustic does not export the type that tells errors from warnings, such as the packs of a cancelled backup.
    let findings = findings
        .0
        .into_iter()
        .map(|finding| CheckResults(vec![finding]));
    let mut errors = findings
        .filter(|finding| finding.is_ok().is_err())
        .flat_map(|finding| finding.0);
    if let Some((_, first)) = errors.next() {
        return Err(context.damaged(format!(
            "{} (error 1 of {})",
            summary(&first),
            errors.count() + 1
        )));
    }
    context.service.phase("checking the backups", 0);
    let repository = context.checked(repository.to_indexed())?;
    layout::check_complete(context, &repository, &entries)?;
    Ok(Outcome::Verified {
        backups: entries.len() as u64,
    })
}

pub(crate) fn prune(context: &Context, repository: &Opened, forget: &[String]) -> Result<Outcome> {
    if repository.config().append_only == Some(true) {
        return Err(Error::new(
            ErrorKind::Denied,
            "the repository is append-only",
        ));
    }
    context.service.phase("deleting unused data", 0);
    let store = &context.backend.store;
    store.remove_partial()?;
    let stored = || {
        store
            .list(DATA)
            .map(|packs| packs.iter().map(|(_, size)| size).sum::<u64>())
    };
    let before = stored()?;
    let entries = catalogue::list(context, repository)?;
    let ids = forget
        .iter()
        .map(|id| catalogue::find(&entries, id).map(|entry| entry.id));
    let ids = ids.collect::<Result<Vec<_>>>()?;

    // The first pass rewrites no packs, so it also frees space on a nearly full destination. It is planned before any
    // backup is deleted: if one of the remaining backups is damaged, the older ones stay.
    let options = PruneOptions::default().instant_delete(true);
    let first = options
        .clone()
        .max_repack(LimitOption::Percentage(0))
        .ignore_snaps(ids.clone());
    let plan = context.checked(repository.prune_plan(&first))?;
    context.lock.confirm()?;
    context.checked(repository.delete_snapshots(&ids))?;
    context.checked(repository.prune(&first, plan))?;

    let second = options.max_repack(if before > limits::FULL_REPACK_BYTES {
        LimitOption::Percentage(10)
    } else {
        LimitOption::Unlimited
    });
    let plan = context.checked(repository.prune_plan(&second))?;
    context.lock.confirm()?;
    context.checked(repository.prune(&second, plan))?;
    Ok(Outcome::Pruned {
        freed_bytes: before.saturating_sub(stored()?),
    })
}
