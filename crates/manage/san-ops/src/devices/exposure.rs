//! The changes that make a new device a LUN.

use api::config::{ChapAccount, Target};
use api::{Result, problem};
use changes::{Admin, NewSecrets, fresh};
use secrecy::SecretString;
use settings::Document;

#[derive(Clone, Debug)]
pub(crate) struct Exposure {
    /// The target, if it exists.
    pub(crate) before: Option<Target>,
    /// The target with the LUN and its access rules.
    pub(crate) after: Target,
    /// A CHAP account to create.
    pub(crate) account: Option<(String, SecretString)>,
}

impl Exposure {
    pub(super) fn apply(&self, admin: &Admin, document: &mut Document) -> Result<NewSecrets> {
        let (name, targets) = (&self.after.name, &mut document.iscsi.targets);
        match (
            targets.iter_mut().find(|target| target.name == *name),
            &self.before,
        ) {
            (None, None) => targets.push(self.after.clone()),
            (Some(target), Some(before)) if target == before => target.clone_from(&self.after),
            _ => {
                return Err(problem!(
                    GenerationConflict,
                    "cannot create the LUN: another request has changed target {name}"
                )
                .next("run the command again"));
            }
        }
        let Some((user, value)) = self.account.clone() else {
            return Ok(Vec::new());
        };
        let mut accounts = document.iscsi.accounts.iter();
        let is_taken = accounts.any(|account| account.user == user);
        let what = format!("CHAP account {user}");
        fresh(is_taken, &what, "run the command again")?;
        let secret = changes::unused_secret_name(document, &user, |name| admin.has_secret(name));
        document.iscsi.accounts.push(ChapAccount {
            user,
            secret: secret.clone(),
        });
        Ok(vec![(secret, value)])
    }

    /// Does nothing if another request has changed the target since.
    pub(super) fn undo(&self, document: &mut Document) {
        let iscsi = &mut document.iscsi;
        if let Some(index) = iscsi
            .targets
            .iter()
            .position(|target| *target == self.after)
        {
            iscsi.targets.splice(index..=index, self.before.clone());
            iscsi.accounts.retain(|account| {
                self.account
                    .as_ref()
                    .is_none_or(|(user, _)| *user != account.user)
            });
        }
    }
}
