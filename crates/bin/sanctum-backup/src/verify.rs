//! Verifies a repository.

use backup_protocol::Outcome;
use rustic_core::{CheckOptions, CheckResults};

use crate::index::Index;
use crate::repository::{Context, Opened, summary};
use crate::{Result, catalogue, layout};

pub(crate) fn run(context: &Context, repository: Opened, read_data: bool) -> Result<Outcome> {
    context.service.phase("checking the repository", 0);
    let entries = catalogue::list(context, &repository)?.entries;
    if read_data {
        Index::load(context)?.scan(context, true)?;
    }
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
    context.service.phase("checking the backups", 0);
    let repository = context.checked(repository.to_indexed())?;
    layout::check_complete(context, &repository, &entries)?;
    context.backend.damage.check()?;
    Ok(Outcome::Verified {
        backups: entries.len() as u64,
    })
}
