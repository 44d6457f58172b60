//! The one decision on whether backups may be deleted. Every deletion by a schedule, a cluster or a user passes it.
//!
//! The worker adds the checks that need the repository lock: the remaining backups are complete, and the successor of
//! each deleted backup can be read.

use api::backup::{BackupInfo, PruneBackups, RepositoryView};
use api::{Code, Problem};
use backup_protocol::{Flaw, Operation, Outcome};
use changes::Admin;
use san_config::schedule::Retention;
use user_text::size;

use crate::queue::{Job, Jobs};
use crate::results::Results;
use crate::worker::unexpected;
use crate::{catalog, limits};

/// What selects the data to delete.
#[derive(Clone, Copy, PartialEq)]
enum Basis {
    /// A user named the backups. This is how damaged backups are removed.
    Named,
    /// A retention policy, which depends on the clock.
    Policy,
    /// Only unused data is deleted.
    Unused,
}

impl Basis {
    fn of(request: &PruneBackups) -> Self {
        match (request.keep.keeps_all(), request.backups.is_empty()) {
            (false, _) => Self::Policy,
            (true, false) => Self::Named,
            (true, true) => Self::Unused,
        }
    }
}

fn view(admin: &Admin, results: &Results, name: &str) -> Result<RepositoryView, Problem> {
    let found = results
        .views(admin)
        .into_iter()
        .find(|view| view.settings.name == name);
    found.ok_or_else(|| {
        Problem::new(
            Code::NotFound,
            format!("backup repository {name} does not exist"),
        )
    })
}

pub(crate) fn check_match(view: &RepositoryView) -> Result<(), Problem> {
    let (Some(mismatch), name) = (&view.mismatch, &view.settings.name) else {
        return Ok(());
    };
    Err(Problem::new(Code::Refused, format!("repository {name} is not as this host left it: {mismatch}")).next(format!(
        "check that the right disk is mounted and complete. If it is, and any missing backups are gone for good, run `sanctum backup repair --accept-loss --repository {name}`"
    )))
}

pub(crate) fn check_intact(view: &RepositoryView) -> Result<(), Problem> {
    let name = &view.settings.name;
    let what = match (
        view.verification
            .as_ref()
            .and_then(|last| last.error.as_ref()),
        &view.damage,
    ) {
        (Some(error), _) => format!("repository {name} failed verification: {error}"),
        (None, Some(damage)) => damage.clone(),
        (None, None) => return Ok(()),
    };
    let command = if view.damage.is_some() {
        "repair"
    } else {
        "verify"
    };
    Err(Problem::new(Code::Refused, what).next(format!(
        "run `sanctum backup {command} --repository {name}`"
    )))
}

/// Call this after a listing. Returns the grace period in hours.
async fn decide(
    admin: &Admin,
    results: &std::sync::Arc<Results>,
    name: &str,
    basis: Basis,
) -> Result<u32, Problem> {
    results.require_exchange(admin, name).await?;
    let view = &view(admin, results, name)?;
    let has_jumped = admin.look(|admin| Ok(admin.check_clock())).await?;
    let matches = if Flaw::IgnoresMissing.is_planted() {
        Ok(())
    } else {
        check_match(view)
    };
    let allowed = matches.and_then(|()| match basis {
        Basis::Named => Ok(()),
        Basis::Policy if has_jumped => Err(Problem::new(Code::Refused, "the SAN's clock jumped")
            .next(admin.how_to_resume_expiry())),
        Basis::Policy | Basis::Unused => check_intact(view),
    });
    if let Err(mut problem) = allowed {
        problem.what = format!("old backups are kept because {}", problem.what);
        return Err(problem);
    }
    Ok(if has_jumped {
        limits::ENDLESS_GRACE_HOURS
    } else {
        limits::GRACE_HOURS
    })
}

impl Jobs {
    /// The backups that [`Job::prune_as`] would delete, or its refusal.
    #[boxed::future]
    pub async fn preview_prune(
        &self,
        admin: &Admin,
        name: &str,
        request: &PruneBackups,
    ) -> Result<Vec<BackupInfo>, Problem> {
        let backups = self.list(admin, name).await?;
        decide(admin, &self.results, name, Basis::of(request)).await?;
        catalog::to_prune(backups, request)
    }
}

impl Job {
    pub(crate) fn view(&self) -> Result<RepositoryView, Problem> {
        view(&self.admin, &self.results, self.name())
    }

    /// Deletes those of the caller's own backups that the policy does not keep.
    ///
    /// # Errors
    /// [`Code::Refused`] after a clock jump, damage or a failed verification, and while backups are missing.
    #[boxed::future]
    pub async fn expire(
        &self,
        keep: &Retention,
        is_own: &(dyn Fn(&BackupInfo) -> bool + Sync),
    ) -> Result<(), Problem> {
        let mut backups = self.list().await?;
        backups.retain(is_own);
        let expired = catalog::expired(&backups, keep);
        let grace_hours = decide(&self.admin, &self.results, self.name(), Basis::Policy).await?;
        if expired.is_empty() {
            return Ok(());
        }
        self.delete(&expired, grace_hours).await
    }

    /// Deletes backups that a user named. For a retention policy, use [`Self::expire`].
    #[boxed::future]
    pub async fn prune(&self, backups: &[BackupInfo]) -> Result<(), Problem> {
        let backups = backups.iter().map(|backup| backup.id.clone()).collect();
        self.prune_as(&PruneBackups {
            backups,
            ..PruneBackups::default()
        })
        .await
    }

    /// Performs a user's prune request.
    #[boxed::future]
    pub async fn prune_as(&self, request: &PruneBackups) -> Result<(), Problem> {
        let selected = catalog::to_prune(self.list().await?, request);
        let grace_hours =
            decide(&self.admin, &self.results, self.name(), Basis::of(request)).await?;
        self.delete(&selected?, if request.free_now { 0 } else { grace_hours })
            .await
    }

    async fn delete(&self, backups: &[BackupInfo], grace_hours: u32) -> Result<(), Problem> {
        let forget = backups.iter().map(|backup| backup.id.clone()).collect();
        let outcome = self
            .worker
            .run(Operation::Prune {
                forget,
                grace_hours,
            })
            .await;
        let devices = self.view()?.devices;
        if backups.iter().any(|backup| {
            devices
                .iter()
                .any(|status| status.last_success == Some(backup.created))
        }) {
            // A listing corrects the last successes.
            _ = self.list().await;
        }
        let Outcome::Pruned {
            freed_bytes,
            pending_bytes,
            lacks_room,
        } = outcome?
        else {
            return Err(unexpected());
        };
        let (name, deleted, freed) = (
            self.name(),
            count(backups.len() as u64),
            size::show(freed_bytes),
        );
        let mut what = format!("pruned repository {name}: {deleted} deleted, {freed} freed");
        if pending_bytes > 0 {
            let (pending, hours) = (size::show(pending_bytes), limits::GRACE_HOURS);
            what += &format!(
                "; a prune after {hours} hours, or one with --free-now, frees another {pending}"
            );
        }
        if lacks_room {
            what += "; partly unused files remain because there is no room to rewrite them: free some space and prune again";
        }
        self.announce_deletion("repository-pruned", what, backups);
        Ok(())
    }

    pub(crate) fn announce_deletion(
        &self,
        code: &'static str,
        what: String,
        backups: &[BackupInfo],
    ) {
        let line = |backup: &BackupInfo| {
            format!("deleted backup {} of {}", backup.short_id(), backup.device)
        };
        self.task
            .report(|report| report.summary.extend(backups.iter().map(line)));
        self.announce(code, self.name(), what, backups);
    }

    /// Adds the repository's known faults to the report of a job that succeeded.
    pub(crate) fn warn_if_damaged(&self) {
        if let Ok(view) = &self.view() {
            let faults = [check_match(view), check_intact(view)]
                .into_iter()
                .filter_map(Result::err);
            let warnings =
                faults.map(|fault| format!("warning: {}; {}", fault.what, fault.next_step));
            self.task.report(|report| report.summary.extend(warnings));
        }
    }
}

pub(crate) fn count(backups: u64) -> String {
    format!("{backups} backup{}", if backups == 1 { "" } else { "s" })
}
