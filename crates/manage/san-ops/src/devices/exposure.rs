//! The changes that make a new device a LUN.

use api::config::{ChapAccount, Target};
use api::{Result, problem};
use changes::{Admin, NewSecrets, fresh};
use secrecy::SecretString;
use settings::Document;

/// Adds the LUN to a target that has changed meanwhile, unless that makes the response to the request wrong.
type Extend = std::sync::Arc<dyn Fn(&Target) -> Option<Target> + Send + Sync>;

#[derive(Clone)]
pub(crate) struct Exposure {
    /// The target, if it exists.
    pub(crate) before: Option<Target>,
    /// The target with the LUN and its access rules.
    pub(crate) after: Target,
    pub(crate) extend: Extend,
    /// A CHAP account to create.
    pub(crate) account: Option<(String, SecretString)>,
}

impl Exposure {
    pub(super) fn apply(&self, admin: &Admin, document: &mut Document) -> Result<NewSecrets> {
        let (name, targets) = (&self.after.name, &mut document.iscsi.targets);
        let what = format!("cannot create the LUN: another request has changed target {name}");
        let conflict = problem!(GenerationConflict, "{what}").next("run the command again");
        match (targets.iter_mut().find(|it| it.name == *name), &self.before) {
            (None, None) => targets.push(self.after.clone()),
            (Some(target), Some(_)) => *target = (self.extend)(target).ok_or(conflict)?,
            _ => return Err(conflict),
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
