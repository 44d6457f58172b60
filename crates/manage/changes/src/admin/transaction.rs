//! The settings transaction: stage, prepare, activate and commit, with a rollback when a step fails.

use api::Problem;
use api::view::Difference;
use auth::socket_access::SocketAccess;
use iscsi_target::{ServiceError, provision};
use secrecy::ExposeSecret;
use services::san::Prepared;
use settings::{ActivateError, Document, Plan, Staged, StagedSecrets};
use tasks::blocking;

use super::audit::later;
use super::sharing::Update;
use super::{Admin, By, Changed, NewSecrets, handed_over, keys, reconcile};
use crate::errors;

/// What a change does to the secrets.
#[derive(Debug, Default)]
pub(super) struct SecretsChange {
    /// New ones, or in place of those of their names.
    pub(super) set: NewSecrets,
    /// Names of those that go: no account names them any more.
    pub(super) dropped: Vec<String>,
}

impl SecretsChange {
    fn is_empty(&self) -> bool {
        self.set.is_empty() && self.dropped.is_empty()
    }
}

/// Where a change comes from.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Origin {
    /// A request to this host. Its shared part is written to Ceph.
    Local,
    /// The gateway group, which already has it.
    Group,
}

/// A change on disk that is not in force yet.
struct Pending {
    settings: Staged,
    secrets: Option<StagedSecrets>,
}

impl Admin {
    /// Carries out a change that was requested on this host.
    #[boxed::future]
    pub(super) async fn change(
        &self,
        by: &By,
        what: &str,
        plan: Plan,
        secrets: NewSecrets,
    ) -> Result<Changed<()>, Problem> {
        self.step("change the settings").await?;
        let changed = Box::pin(self.transact(by, what, plan, secrets, Origin::Local)).await;
        let _ = self.step("report the change").await;
        changed
    }

    /// Stages, prepares, shares, activates and commits.
    pub(super) async fn transact(
        &self,
        by: &By,
        what: &str,
        plan: Plan,
        secrets: NewSecrets,
        origin: Origin,
    ) -> Result<Changed<()>, Problem> {
        let before = self.current()?;
        self.accepted(&plan, &secrets)?;
        let secrets = self.due(&before.document, &plan.document, secrets);
        let mut changed = Changed {
            generation: before.generation.number,
            made: false,
            diff: plan.diff.clone(),
            secrets: names(&secrets.set),
            secrets_removed: Vec::new(),
            notes: plan.notes.clone(),
            overdue: None,
            value: (),
        };
        if plan.is_empty() && plan.text == before.text && secrets.set.is_empty() {
            return Ok(changed);
        }
        changed.secrets_removed.clone_from(&secrets.dropped);
        let document = plan.document.clone();
        let update = self.shared_update(&before.document, &document, &secrets.set);
        let update = update.filter(|_| origin == Origin::Local);
        // Before: what a kill left after the device of this name had been removed.
        self.forget(&document, &before.document).await?;
        let pending = self.stage(by, what, plan, secrets).await?;
        let prepared = match self.prepare(&document, pending.secrets.as_ref()).await {
            Ok(prepared) => prepared,
            Err(error) => {
                self.discard(pending).await;
                return Err(errors::prepare(&error, &before.document));
            }
        };
        let notes = &mut changed.notes;
        let group = self.socket_access().group();
        if let Err(problem) = self.admit(&before.document, &document, notes).await {
            self.discard(pending).await;
            return Err(self.give_up(prepared, problem).await);
        }
        let activated = Box::pin(self.share_and_activate(update, pending, notes)).await;
        let generation = match activated {
            Ok(generation) => generation,
            Err(problem) => {
                let problem = match self.at_the_door(move |door| door.give_to(group)).await {
                    Ok(()) => problem,
                    Err(left) => problem.detail(left.what),
                };
                return Err(self.give_up(prepared, problem).await);
            }
        };
        // The change holds from here on; what had to end before it may not have ended yet.
        let overdue = self.ask(prepared.commit()).await.err();
        self.follow(&document, notes).await;
        if let Err(problem) = self.forget(&before.document, &document).await {
            notes.push(problem.to_string());
        }
        let later = later(&before.document, &document);
        changed.generation = generation.number;
        changed.made = true;
        changed.overdue = overdue.map(|error| errors::service(&error));
        self.tell(by, what, &changed, &later);
        changed.notes.extend(later);
        Ok(changed)
    }

    /// The write to Ceph decides a shared change. If this host fails afterwards, its next pull applies the change.
    async fn share_and_activate(
        &self,
        update: Option<Update>,
        pending: Pending,
        notes: &mut Vec<String>,
    ) -> Result<settings::Generation, Problem> {
        let is_shared = update.is_some();
        if let Err(problem) = self.publish_shared(update).await {
            self.discard(pending).await;
            return Err(problem);
        }
        self.activate(pending, notes)
            .await?
            .map_err(|error| match is_shared {
                true => errors::activate(&error)
                    .detail("the other gateways apply the change, and this gateway keeps trying"),
                false => errors::activate(&error),
            })
    }

    /// What a plan with these secrets would make.
    pub fn foresee(&self, plan: &Plan, secrets: NewSecrets) -> Result<Difference, Problem> {
        let before = self.current()?;
        self.accepted(plan, &secrets)?;
        let SecretsChange { set, mut dropped } =
            self.due(&before.document, &plan.document, secrets);
        let changed = !(plan.is_empty() && plan.text == before.text && set.is_empty());
        if !changed {
            dropped.clear();
        }
        Ok(Difference {
            generation: before.generation.number,
            changed,
            text: plan.diff.clone(),
            secrets: names(&set),
            secrets_removed: dropped,
        })
    }

    /// Refuses a plan that could not be served. Where accounts have no secret, says what to do.
    fn accepted(&self, plan: &Plan, secrets: &NewSecrets) -> Result<(), Problem> {
        if plan.is_accepted() {
            return Ok(());
        }
        let lines: Vec<String> = plan.checks.iter().map(ToString::to_string).collect();
        if let Some(policy) = &plan.locked_by {
            return Err(errors::locked(policy, &lines));
        }
        let stored = self.secrets();
        let held =
            |name: &str| stored.contains(name) || secrets.iter().any(|(other, _)| other == name);
        let accounts = plan.document.iscsi.accounts.iter();
        let without = accounts.filter(|account| !held(&account.secret));
        let users: Vec<&str> = without.map(|account| account.user.as_str()).collect();
        Err(errors::plan_refused(&lines, &users))
    }

    /// Removes what lies in the data directory under the names of devices that only the first
    /// document has: there is no such device, or it is a new one.
    async fn forget(&self, of: &Document, but: &Document) -> Result<(), Problem> {
        let names = |document: &Document, name: &str| {
            let devices = &document.iscsi.devices;
            devices.iter().any(|device| device.name == name)
        };
        let devices = of.iscsi.devices.iter();
        let gone: Vec<_> = devices
            .filter(|device| !names(but, &device.name))
            .cloned()
            .collect();
        let data_dir = self.data_dir().path().to_owned();
        let forgotten = blocking(move || {
            gone.iter()
                .try_for_each(|device| provision::forget(device, &data_dir))
        });
        forgotten.await?.map_err(|error| errors::provision(&error))
    }

    /// What has to be done for the store to hold the secrets that a document's accounts name, and
    /// no others: a secret that outlives its account would let in who knows it, once a later
    /// document has an account of that name. Keys of devices stay ([`keys`]).
    pub(super) fn due(
        &self,
        before: &Document,
        document: &Document,
        mut set: NewSecrets,
    ) -> SecretsChange {
        let named = reconcile::secrets_named(document);
        let outlived = keys::outlived(before, document);
        let stored = self.secrets();
        set.retain(|(name, secret)| match stored.get(name) {
            Some(stored) if keys::is_key(stored) => false,
            Some(stored) => {
                named.contains(name.as_str()) && stored.expose_secret() != secret.expose_secret()
            }
            None => named.contains(name.as_str()) || keys::is_key(secret),
        });
        let unnamed = stored.iter().filter(|(name, secret)| {
            !named.contains(*name) && (outlived.contains(name) || !keys::is_key(secret))
        });
        // A repository's secrets outlive a rollback of the settings. Deleting the repository removes them.
        let unnamed =
            unnamed.filter(|(name, _)| !name.starts_with(san_config::backup::SECRET_PREFIX));
        let dropped = unnamed.map(|(name, _)| name.to_owned()).collect();
        SecretsChange { set, dropped }
    }

    async fn stage(
        &self,
        by: &By,
        what: &str,
        plan: Plan,
        secrets: SecretsChange,
    ) -> Result<Pending, Problem> {
        let (who, why) = (
            by.caller.name.clone(),
            by.why.clone().unwrap_or_else(|| what.to_owned()),
        );
        let admin = self.clone();
        let staged = blocking(move || {
            admin.change_secrets(|stored| {
                // Secrets of the change before this one, where the disk did not take them then:
                // they belong to settings that this change replaces.
                stored.finish().map_err(|error| errors::secrets(&error))?;
                let none = secrets.is_empty();
                if none {
                    let ready = stored.stage_none();
                    ready.map_err(|error| errors::secrets(&error))?;
                }
                let settings = admin.store().stage(plan, &who, &why);
                let settings = settings.map_err(|error| errors::stage(&error))?;
                let secrets = match none {
                    true => None,
                    false => {
                        let staged = stored.stage(secrets.set, &secrets.dropped, &settings);
                        Some(staged.map_err(|error| errors::secrets(&error))?)
                    }
                };
                Ok(Pending { settings, secrets })
            })
        });
        staged.await?
    }

    /// Takes a staged change away. That it cannot must not keep the rest from being undone.
    async fn discard(&self, pending: Pending) {
        let admin = self.clone();
        let discarded = blocking(move || {
            let secrets = pending.secrets.map_or(Ok(()), |secrets| {
                admin.change_secrets(|stored| stored.discard(secrets))
            });
            pending.settings.discard().and(secrets)
        });
        let error = match discarded.await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(problem) => problem.to_string(),
        };
        tracing::warn!(
            error,
            "cannot delete an abandoned settings change; the next change deletes it"
        );
    }

    /// Makes a change that the data path has taken the current one; then its secrets are.
    async fn activate(
        &self,
        pending: Pending,
        notes: &mut Vec<String>,
    ) -> Result<Result<settings::Generation, ActivateError>, Problem> {
        let admin = self.clone();
        let activated = blocking(move || {
            let activated = pending.settings.activate();
            admin.announce_change();
            let Some(secrets) = pending.secrets else {
                admin.install_outgoing();
                return (activated, Ok(()));
            };
            let taken = admin.change_secrets(|stored| match &activated {
                Ok(_) => stored.take(secrets),
                Err(ActivateError::NotConfirmed { .. }) => {
                    stored.hold(secrets);
                    Ok(())
                }
                Err(ActivateError::NotActivated(_)) => {
                    if let Err(error) = stored.discard(secrets) {
                        tracing::warn!(%error, "cannot delete staged secrets; the next change or restart deletes them");
                    }
                    Ok(())
                }
            });
            (activated, taken)
        });
        let (activated, taken) = activated.await?;
        if let Err(error) = taken {
            notes.push(format!(
                "{error}; the next change or restart completes the move"
            ));
        }
        Ok(match activated {
            Err(ActivateError::NotConfirmed { generation, source }) => {
                notes.push(format!(
                    "the new settings are active but could not be flushed to disk: {source}; check the disk of the data directory"
                ));
                Ok(*generation)
            }
            other => other,
        })
    }

    /// Lets the data path prepare a document, with the secrets in force or with those to be.
    pub(super) async fn prepare(
        &self,
        document: &Document,
        staged: Option<&StagedSecrets>,
    ) -> Result<Prepared, ServiceError> {
        let secrets = match staged {
            Some(staged) => handed_over(staged.iter()),
            None => handed_over(self.secrets().iter()),
        };
        let (service, document) = (self.san().clone(), document.clone());
        self.ask(async move { service.prepare(&document, secrets).await })
            .await
    }

    /// Opens the socket to the group of a document that is about to be in force. Where the group is
    /// not new, a change of something else does not fail for it.
    async fn admit(
        &self,
        before: &Document,
        after: &Document,
        notes: &mut Vec<String>,
    ) -> Result<(), Problem> {
        let group = after.service.api_group.clone();
        let same = group == before.service.api_group;
        let admitted = self.at_the_door(move |door| door.open_to(group.as_deref()));
        match admitted.await {
            Err(problem) if same => {
                notes.push(problem.what);
                Ok(())
            }
            admitted => admitted,
        }
    }

    /// The socket lies on a disk, too.
    async fn at_the_door(
        &self,
        work: impl FnOnce(&SocketAccess) -> Result<(), Problem> + Send + 'static,
    ) -> Result<(), Problem> {
        let admin = self.clone();
        blocking(move || work(admin.socket_access())).await?
    }

    /// The data path goes back to what it serves; what it cannot take back is told, too.
    async fn give_up(&self, prepared: Prepared, problem: Problem) -> Problem {
        match self.ask(prepared.undo()).await {
            Ok(()) => problem,
            Err(left) => problem.detail(left.to_string()),
        }
    }
}

pub(super) fn names(secrets: &NewSecrets) -> Vec<String> {
    secrets.iter().map(|(name, _)| name.clone()).collect()
}
