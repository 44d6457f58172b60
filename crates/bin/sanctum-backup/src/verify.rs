//! Verifies a repository.

use backup_protocol::{Finding, Outcome, Request};
use rustic_core::{CheckOptions, CheckResults};

use crate::catalogue::Entry;
use crate::damage::unless_damaged;
use crate::index::Index;
use crate::layout::{Checker, Reader};
use crate::repository::{Context, Opened, summary};
use crate::{Result, catalogue};

pub(crate) fn run(context: &Context, repository: Opened, read_data: bool) -> Result<Outcome> {
    context.service.phase("checking the repository", 0);
    let entries = catalogue::list(context, &repository)?.entries;
    if read_data {
        Index::load(context)?.scan(context, true)?;
    }
    let structure = check_structure(context, &repository);
    unless_damaged(structure.clone())?;
    let backups = check_backups(context, repository, &entries, read_data);
    structure.and(backups)?;
    context.backend.damage.check()?;
    Ok(Outcome::Verified {
        backups: entries.len() as u64,
    })
}

/// Reports the backups that need a damaged or missing file.
fn check_backups(
    context: &Context,
    repository: Opened,
    entries: &[Entry],
    read_data: bool,
) -> Result<()> {
    context.service.phase("checking the backups", 0);
    let repository = context.checked(repository.to_indexed())?;
    let (mut checker, mut damaged) = (Checker::new(context)?, Vec::new());
    if read_data {
        checker = checker.without_corrupt(context);
    }
    for entry in entries {
        if unless_damaged(checker.check(&Reader::new(context, &repository, entry)))?.is_none() {
            damaged.push(entry.backup.id.clone());
        }
    }
    let finding = Finding::DamagedBackups {
        ids: damaged,
        is_complete: read_data,
    };
    context.service.notify(&Request::Finding(finding));
    Ok(())
}

fn check_structure(context: &Context, repository: &Opened) -> Result<()> {
    context.backend.damage.check()?;
    let findings = context.checked(repository.check(CheckOptions::default()))?;
    // rustic does not export the type that tells errors from warnings, such as the packs of a cancelled backup.
    let findings = findings
        .0
        .into_iter()
        .map(|finding| CheckResults(vec![finding]));
    let mut errors = findings
        .filter(|finding| finding.is_ok().is_err())
        .flat_map(|finding| finding.0)
        // No backup uses a pack in its grace period, and restic's prune deletes such packs.
        .filter(|(_, error)| !format!("{error:?}").contains("to_delete: true"));
    if let Some((_, first)) = errors.next() {
        return Err(context.damaged(format!(
            "{} (error 1 of {})",
            summary(&first),
            errors.count() + 1
        )));
    }
    Ok(())
}
