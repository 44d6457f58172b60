//! Keeps this gateway's settings equal to the shared settings in Ceph. `DESIGN.md` describes the protocol.

use api::people::UserRole;
use api::{Code, Problem};
use auth::{Caller, Credential};
use secrecy::ExposeSecret;
use settings::{Document, Plan};

use super::transaction::Origin;
use super::{Admin, By, Changed, NewSecrets};
use crate::shared::{Member, Shared, membership};
use crate::{errors, limits};

/// A change of the shared settings.
pub(super) struct Update {
    old: Shared,
    new: Shared,
}

impl Admin {
    /// Runs a change on the newest shared settings, under the group's advisory lock. If Ceph is unavailable, the change
    /// runs anyway, and fails only if it touches shared settings.
    pub(super) async fn with_shared<T>(
        &self,
        change: boxed::BoxFuture<'_, Result<T, Problem>>,
    ) -> Result<T, Problem> {
        let Some(number) = membership(&self.current()?.document).map(|ceph| ceph.number) else {
            return change.await;
        };
        let holder = format!("{number} {}", jiff::Timestamp::now().as_nanosecond());
        if self.lock_shared(&holder).await.is_err() {
            return change.await;
        }
        // `follow_shared` repeats and reports a failed pull.
        let _ = self.pull_shared().await;
        let changed = change.await;
        let _ = self.pull_shared().await;
        self.unlock_shared(holder).await;
        changed
    }

    #[boxed::future]
    async fn unlock_shared(&self, holder: String) {
        // A lock that is not released expires.
        let _ = self
            .call_shared(move |object| object.pass_lock(&holder, ""))
            .await;
    }

    /// Takes the lock when it is free, when its holder has expired, or after the longest wait.
    #[boxed::future]
    async fn lock_shared(&self, holder: &str) -> Result<(), Problem> {
        let start = tasks::now();
        let (mut seen, mut since) = (String::new(), start);
        let mut ticks = tasks::ticks(limits::CEPH_RETRY_INTERVAL);
        loop {
            ticks.tick().await;
            let now = tasks::now();
            let is_last = now - start > limits::SHARED_LOCK_WAIT_MAX;
            let is_own = seen.split(' ').next() == holder.split(' ').next();
            let has_expired = is_own || is_last || now - since > limits::SHARED_LOCK_TIME;
            let from = if has_expired {
                seen.clone()
            } else {
                String::new()
            };
            let to = holder.to_owned();
            let other = self.call_shared(move |object| match object.pass_lock(&from, &to)? {
                true => Ok(None),
                false => Ok(Some(object.read()?.lock())),
            });
            match other.await?.filter(|_| !is_last) {
                None => return Ok(()),
                Some(other) if other != seen => (seen, since) = (other, now),
                Some(_) => {}
            }
        }
    }

    /// How a change affects the shared settings. Joining and leaving a group never write them.
    pub(super) fn shared_update(
        &self,
        before: &Document,
        after: &Document,
        secrets: &NewSecrets,
    ) -> Option<Update> {
        membership(before).zip(membership(after))?;
        let new_secret = |name: &str| match secrets.iter().find(|(other, _)| other == name) {
            Some((_, secret)) => Some(secret.expose_secret().to_owned()),
            None => self.secret_of(name),
        };
        let old = Shared::of(&before.iscsi, &|name| self.secret_of(name));
        let new = Shared::of(&after.iscsi, &new_secret);
        (old != new).then_some(Update { old, new })
    }

    /// Writes a change to Ceph, if Ceph still has the settings that the change is based on.
    pub(super) async fn publish_shared(&self, update: Option<Update>) -> Result<(), Problem> {
        let Some(Update { old, new }) = update else {
            return Ok(());
        };
        let own = membership(&self.current()?.document).map(|ceph| ceph.number);
        // The read is a separate call, so that a read that times out is never followed by a write.
        let checked = self.call_shared(move |object| {
            let seen = object.read()?;
            if object.settings(&seen)?.is_some_and(|stored| stored != old) {
                return Err(outdated());
            }
            for (number, member) in object.members(&seen)? {
                if Some(number) != own {
                    member.check(&old, &new)?;
                }
            }
            Ok((seen, new))
        });
        let (seen, new) = checked.await?;
        let written = self.call_shared(move |object| object.set_settings(&seen, &new));
        match written.await {
            Ok(true) => Ok(()),
            Ok(false) => Err(outdated()),
            Err(problem) if matches!(problem.code, Code::TimedOut | Code::Busy) => Err(problem.detail("if Ceph has received the change, all gateways apply it when Ceph responds again")),
            Err(problem) => Err(problem),
        }
    }

    /// Applies the shared settings from Ceph, and updates this gateway's entry there. If Ceph has no settings, writes
    /// those of this gateway. Call it within [`Admin::alone`].
    #[boxed::future]
    pub async fn pull_shared(&self) -> Result<(), Problem> {
        let current = self.current()?;
        let Some(ceph) = membership(&current.document) else {
            return Ok(());
        };
        let local = Shared::of(&current.document.iscsi, &|name| self.secret_of(name));
        let member = Member::of(&ceph.name, &current.document, &|name| self.secret_of(name));
        let number = ceph.number;
        let newer = self.call_shared(move |object| {
            let seen = object.read()?;
            match object.members(&seen)?.get(&number) {
                Some(stored) if stored.name != member.name => return Err(replaced(&stored.name)),
                Some(stored) if *stored == member => {}
                _ => _ = object.set_member(&seen, number, &member)?,
            }
            match object.settings(&seen)? {
                Some(stored) => Ok((stored != local).then(|| (seen.version(), local, stored))),
                None => object.set_settings(&seen, &local).map(|_| None),
            }
        });
        let Some((version, local, shared)) = newer.await? else {
            return Ok(());
        };
        let caller = Caller {
            name: "gateway group".to_owned(),
            role: Some(UserRole::Administrator),
            proof: Credential::Here,
        };
        let by = By {
            caller,
            expect: None,
            why: None,
        };
        let what = format!("apply version {version} of the shared settings");
        for step in local.without_replaced(&shared).into_iter().chain([shared]) {
            let mut document = self.current()?.document.clone();
            let secrets = step.merge_into(&mut document.iscsi, &|name| self.secret_of(name))?;
            self.adopt_shared(&by, &what, document, secrets).await?;
        }
        Ok(())
    }

    /// Activates a document whose shared part or membership was replaced, without writing to Ceph. The gateway that
    /// made a change has checked it against snapshot locks and identifiers. Call it within [`Admin::alone`].
    #[boxed::future]
    pub async fn adopt_shared(
        &self,
        by: &By,
        what: &str,
        document: Document,
        secrets: NewSecrets,
    ) -> Result<Changed<()>, Problem> {
        let planned = self.look(move |admin| {
            let has_secret = |name: &str| {
                admin.has_secret(name) || secrets.iter().any(|(other, _)| other == name)
            };
            let plan = admin
                .store()
                .propose(document, &|document| super::check(document, &has_secret));
            Ok((plan.map_err(|error| errors::propose(&error))?, secrets))
        });
        let (mut plan, secrets): (Plan, _) = planned.await?;
        for problem in &mut plan.checks {
            (problem.line, problem.column) = (0, 0);
        }
        Box::pin(self.transact(by, what, plan, secrets, Origin::Group)).await
    }

    /// Pulls the shared settings whenever they or the local settings change, until the future is dropped. `report`
    /// receives the result of each pull, unless Ceph is unavailable.
    pub async fn follow_shared(&self, report: impl Fn(Option<Problem>)) {
        let (mut changes, mut applied) = (self.watch_changes(), None);
        let mut ticks = tasks::ticks(limits::SHARED_POLL_INTERVAL);
        loop {
            ticks.tick().await;
            let Some(current) = self
                .store()
                .current()
                .filter(|current| membership(&current.document).is_some())
            else {
                report(None);
                let _ = changes.changed().await;
                continue;
            };
            let Ok(version) = self
                .call_shared(|object| Ok(object.read()?.version()))
                .await
            else {
                continue;
            };
            let state = Some((version, current.generation.number));
            if applied == state {
                continue;
            }
            let pulled = self.alone_at_last(|admin| async move { admin.pull_shared().await });
            match pulled.await {
                Ok(()) => {
                    applied = state;
                    report(None);
                }
                Err(problem) => {
                    if self.ceph_client().await.is_ok() {
                        report(Some(problem));
                    }
                    ticks.reset_after(limits::SHARED_RETRY_INTERVAL);
                }
            }
        }
    }
}

fn outdated() -> Problem {
    Problem::new(
        Code::GenerationConflict,
        "cannot change the shared settings: this gateway has not applied their newest version",
    )
    .next("try again; if the error persists, `sanctum health` shows the cause. Nothing was changed")
}

fn replaced(by: &str) -> Problem {
    Problem::new(
        Code::Refused,
        format!("this gateway was removed from the group, and gateway {by} now has its number"),
    )
    .next("run `sanctum gateway leave --force`, then join the group again")
}
