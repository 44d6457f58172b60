//! Verifies and prunes a repository.

use api::backup::{BackupInfo, Verification, VerifyBackups};
use api::{Code, Problem};
use backup_protocol::{Operation, Outcome};
use jiff::Timestamp;
use user_text::size;

use crate::catalog;
use crate::queue::Job;
use crate::worker::unexpected;

impl Job {
    /// Verifies the repository and records the result.
    #[boxed::future]
    pub async fn verify(&self, request: VerifyBackups) -> Result<(), Problem> {
        let result = self.check(request).await;
        let error = match &result {
            Err(problem) if problem.code == Code::Cancelled => return result,
            result => result.as_ref().err().map(|problem| problem.what.clone()),
        };
        self.results.edit(&self.worker.repository, |record| {
            let failed_before = record
                .verification
                .as_ref()
                .is_some_and(|last| last.error.is_some());
            // A quick check cannot show that damaged data was repaired.
            if !(request.quick && failed_before) {
                record.verification = Some(Verification {
                    time: Timestamp::now(),
                    error,
                });
            }
        });
        self.results.save(&self.admin).await;
        result
    }

    async fn check(&self, request: VerifyBackups) -> Result<(), Problem> {
        let read_data = !request.quick;
        let Outcome::Verified { backups } =
            self.worker.run(Operation::Verify { read_data }).await?
        else {
            return Err(unexpected());
        };
        let (name, scope) = (
            self.name(),
            if read_data {
                "all data"
            } else {
                "the structure"
            },
        );
        let mut what = format!(
            "verified {scope} of repository {name}: {}, no errors",
            count(backups)
        );
        let mut tested = Vec::new();
        if request.test_restore {
            for mut device in catalog::by_device(&self.list().await?) {
                tested.extend(device.pop().cloned());
            }
            for backup in &tested {
                self.worker
                    .run(Operation::Restore {
                        id: backup.id.clone(),
                        test: true,
                    })
                    .await?;
            }
            what = format!(
                "{what}; test restore of {} succeeded",
                count(tested.len() as u64)
            );
        }
        self.announce("repository-verified", name, what, &tested);
        Ok(())
    }

    /// Deletes these backups and frees unused space.
    #[boxed::future]
    pub async fn prune(&self, backups: &[BackupInfo]) -> Result<(), Problem> {
        let forget = backups.iter().map(|backup| backup.id.clone()).collect();
        let outcome = self.worker.run(Operation::Prune { forget }).await;
        self.forget_deleted(backups).await;
        let Outcome::Pruned { freed_bytes } = outcome? else {
            return Err(unexpected());
        };
        let (name, deleted, freed) = (
            self.name(),
            count(backups.len() as u64),
            size::show(freed_bytes),
        );
        let what = format!("pruned repository {name}: {deleted} deleted, {freed} freed");
        let line = |backup: &BackupInfo| {
            format!("deleted backup {} of {}", backup.short_id(), backup.device)
        };
        self.task
            .report(|report| report.summary.extend(backups.iter().map(line)));
        self.announce("repository-pruned", name, what, backups);
        Ok(())
    }

    /// A deleted backup must not remain the last success of its device.
    async fn forget_deleted(&self, deleted: &[BackupInfo]) {
        let repository = &self.worker.repository;
        let mut newest = Vec::from_iter(deleted);
        self.results.edit(repository, |record| {
            newest.retain(|backup| record.is_last_success(backup))
        });
        if newest.is_empty() {
            return;
        }
        let remaining = self.list().await.unwrap_or_default();
        self.results.edit(repository, |record| {
            for BackupInfo { device, naa, .. } in newest {
                let previous = remaining.iter().rfind(|backup| backup.naa == *naa);
                record.device(device, naa).last_success = previous.map(|backup| backup.created);
            }
        });
        self.results.save(&self.admin).await;
    }
}

fn count(backups: u64) -> String {
    format!("{backups} backup{}", if backups == 1 { "" } else { "s" })
}
