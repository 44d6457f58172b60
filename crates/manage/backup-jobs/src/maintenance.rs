//! Verifies and repairs a repository.

use api::backup::{RepairBackups, Verification, VerifyBackups};
use api::{Code, Problem};
use backup_protocol::{Finding, Operation, Outcome};
use jiff::Timestamp;

use crate::catalog;
use crate::expiry::{check_match, count};
use crate::queue::Job;
use crate::worker::unexpected;

impl Job {
    /// Verifies the repository and records the result.
    #[boxed::future]
    pub async fn verify(&self, request: VerifyBackups) -> Result<(), Problem> {
        let result = self.check(request).await;
        match &result {
            Err(problem) if problem.code == Code::Cancelled => {}
            Err(problem) => {
                self.record_verification(request.quick, Some(problem.what.clone()))
                    .await
            }
            Ok(()) => self.record_verification(request.quick, None).await,
        }
        result
    }

    async fn record_verification(&self, quick: bool, error: Option<String>) {
        let has_passed = error.is_none();
        self.results.edit(&self.worker.repository, |record| {
            let failed_before = record
                .verification
                .as_ref()
                .is_some_and(|last| last.error.is_some());
            // A quick check cannot show that damaged data was repaired.
            if has_passed && !quick {
                record.integrity.clear_damage();
            }
            let hides_damage = has_passed && record.integrity.known.damage.is_some();
            if !(quick && (failed_before || hides_damage)) {
                record.verification = Some(Verification {
                    time: Timestamp::now(),
                    error,
                });
            }
        });
        self.results.save(&self.admin).await;
        if has_passed {
            self.warn_if_damaged();
        }
    }

    async fn check(&self, request: VerifyBackups) -> Result<(), Problem> {
        let read_data = !request.quick;
        let Outcome::Verified { backups } =
            self.worker.run(Operation::Verify { read_data }).await?
        else {
            return Err(unexpected());
        };
        check_match(&self.view()?)?;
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
        if request.test_restore && backups > 0 {
            for mut device in catalog::by_device(&self.list().await?) {
                tested.extend(device.pop().cloned());
            }
            for backup in &tested {
                self.worker
                    .run(Operation::Restore {
                        id: backup.id.clone(),
                        test: true,
                        salvage: false,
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

    /// Repairs the repository. A repair that succeeds also counts as a verification.
    #[boxed::future]
    pub async fn repair(&self, request: RepairBackups) -> Result<(), Problem> {
        let (RepairBackups { quick, accept_loss }, name) = (request, self.name());
        let operation = Operation::Repair {
            read_data: !quick,
            accept_loss,
        };
        let Outcome::Repaired {
            deleted,
            incomplete,
        } = self.worker.run(operation).await?
        else {
            return Err(unexpected());
        };
        if accept_loss && let Some(mismatch) = self.view()?.mismatch {
            self.results.edit(&self.worker.repository, |record| {
                record.integrity.forget_content()
            });
            self.list().await?;
            let what = format!("accepted repository {name} although {mismatch}");
            self.announce("repository-loss-accepted", name, what, &[]);
        }
        check_match(&self.view()?)?;
        if accept_loss {
            self.results.edit(&self.worker.repository, |record| {
                record.integrity.apply(&Finding::Empty)
            });
        }
        let deleted = Vec::from_iter(
            deleted
                .into_iter()
                .map(|backup| catalog::info(name, backup)),
        );
        if !incomplete.is_empty() {
            let number = count(deleted.len() as u64);
            if !deleted.is_empty() {
                let what = format!("partly repaired repository {name}: {number} deleted");
                self.announce_deletion("repository-repaired", what, &deleted);
            }
            let what = format!(
                "{number} deleted; these incomplete backups are kept because no newer backup of their device is complete: {}",
                incomplete.join(", ")
            );
            return Err(Problem::new(Code::Refused, what).next("check that the repository is fully mounted or copied. If its data is lost, restore the intact part with `sanctum backup restore ID --salvage`. Then back up the devices, or delete these backups with `sanctum backup prune ID...`, and repeat the repair"));
        }
        if quick && self.view()?.damage.is_some() {
            let what = "the structure is now intact, but a quick repair cannot show that the known damage is gone";
            return Err(Problem::new(Code::Refused, what).next("repeat the repair without --quick"));
        }
        let scope = if quick { "the structure of " } else { "" };
        let what = format!(
            "repaired {scope}repository {name}: {} deleted",
            count(deleted.len() as u64)
        );
        self.announce_deletion("repository-repaired", what, &deleted);
        self.record_verification(quick, None).await;
        Ok(())
    }
}
