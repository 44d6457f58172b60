//! Policies: centrally managed settings that are locked against local changes.

use api::{Code, Problem};
use settings::{Plan, Policy};
use tasks::blocking;

use super::{Admin, AuditEntry, By, Changed};
use crate::errors;

impl Admin {
    /// Plans to change the settings to a policy.
    pub fn plan_policy(&self, policy: &Policy) -> Result<Plan, Problem> {
        let plan = self
            .store()
            .propose_policy(policy, &|document| self.check(document));
        plan.map_err(|error| errors::propose(&error))
    }

    /// Changes the settings to a policy, then locks what it fixes.
    #[boxed::future]
    pub async fn keep_to(&self, by: By, policy: Policy) -> Result<Changed<()>, Problem> {
        let changed = self.alone(move |admin| async move {
            admin.expected(&by)?;
            admin.replaces(&policy)?;
            let what = format!("apply policy {}", policy.name);
            let wanted = policy.clone();
            let plan = admin.look(move |admin| admin.plan_policy(&wanted)).await?;
            let changed = Box::pin(admin.change(&by, &what, plan, Vec::new())).await?;
            let deed = AuditEntry {
                code: "policy-set",
                subject: policy.name.clone(),
                what: format!("applied policy {}", policy.name),
            };
            admin.lock(Some(policy)).await?;
            admin.audit(&by, &deed, None);
            Ok(changed)
        });
        changed.await?.settled()
    }

    /// A policy takes the place of an earlier one of its name alone: what that has fixed would be open again, unseen.
    pub fn replaces(&self, policy: &Policy) -> Result<(), Problem> {
        let other = self.store().policy();
        let Some(other) = other.filter(|other| other.name != policy.name) else {
            return Ok(());
        };
        let what = format!("this host already has policy `{}`", other.name);
        Err(Problem::new(Code::Refused, what).next(format!(
            "merge both policies into one file, replace the existing policy with `--name {}`, or remove it with \
             `sanctum apply --remove --to HOSTS`",
            other.name
        )))
    }

    /// Takes the policy away. The settings stay as they are.
    #[boxed::future]
    pub async fn keep_to_none(&self, by: By) -> Result<(), Problem> {
        self.alone(move |admin| async move {
            admin.expected(&by)?;
            let policy = admin.store().policy();
            // Also one that cannot be read.
            admin.lock(None).await?;
            if let Some(policy) = policy {
                let deed = AuditEntry {
                    code: "policy-removed",
                    subject: policy.name.clone(),
                    what: format!("removed policy {}", policy.name),
                };
                admin.audit(&by, &deed, None);
            }
            Ok(())
        })
        .await
    }

    async fn lock(&self, policy: Option<Policy>) -> Result<(), Problem> {
        let store = self.store().clone();
        let what = match &policy {
            Some(_) => "cannot store the policy: its settings were applied but are not locked",
            None => "cannot remove the policy; it is still active",
        };
        let locked = blocking(move || store.set_policy(policy)).await?;
        locked.map_err(|error| {
            Problem::new(Code::Internal, what)
                .detail(error.to_string())
                .next("check the disk of the data directory, then try again")
        })
    }
}
