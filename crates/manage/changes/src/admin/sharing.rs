//! Keeps this gateway's settings equal to the shared settings in Ceph. `DESIGN.md` describes the protocol.

use std::sync::Arc;

use api::{Code, Problem};
use iscsi_target::Service;
use jiff::Timestamp;
use san_config::{Ceph, Device};
use secrecy::ExposeSecret;
use settings::{Document, Plan};

use super::transaction::Origin;
use super::{Admin, By, Changed, NewSecrets};
use crate::shared::{LocalJobs, Member, Object, Shared, View, membership, outdated};
use crate::{errors, limits};

/// A change of the shared settings.
pub(super) struct Update {
    old: Shared,
    new: Shared,
    gateway: String,
    jobs: Box<[LocalJobs; 2]>,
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
        let holder = format!("{number} {}", Timestamp::now().as_nanosecond());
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
                false => Ok(Some(object.lock()?)),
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
        let gateway = membership(before).zip(membership(after))?.0.name.clone();
        let new_secret = |name: &str| match secrets.iter().find(|(other, _)| other == name) {
            Some((_, secret)) => Some(secret.expose_secret().to_owned()),
            None => self.secret_of(name),
        };
        let old = Shared::of(&before.iscsi, &|name| self.secret_of(name));
        let new = Shared::of(&after.iscsi, &new_secret);
        let jobs = Box::new([
            LocalJobs::of(before, &|name| self.secret_of(name)),
            LocalJobs::of(after, &new_secret),
        ]);
        let view = self.group_view();
        let known = view.as_ref().map(|view| &view.state.jobs);
        (old != new || jobs[0].affects_group(&jobs[1], &gateway, known)).then_some(Update {
            old,
            new,
            gateway,
            jobs,
        })
    }

    /// Writes a change to Ceph, if Ceph still has the settings that the change is based on.
    pub(super) async fn publish_shared(&self, update: Option<Update>) -> Result<(), Problem> {
        let Some(Update {
            old,
            new,
            gateway,
            jobs,
        }) = update
        else {
            return Ok(());
        };
        self.update_shared(&mut |state| {
            if state.settings.as_ref().is_some_and(|stored| *stored != old) {
                return Err(outdated());
            }
            state.check(&gateway, &old, &new)?;
            state.settings = Some(new.clone());
            state
                .jobs
                .edit(&gateway, &jobs[0], &jobs[1], Timestamp::now())
        })
        .await
        .map(drop)
    }

    /// The gateways that are up and apply the shared settings, by number.
    pub fn usable_gateways(&self) -> Vec<String> {
        let group = self.san().running().and_then(Service::gateway_group);
        group.map(|group| group.synchronized()).unwrap_or_default()
    }

    /// Whether a gateway of the group runs release 30bc503b.
    #[boxed::future]
    pub async fn has_outdated_gateway(&self) -> Result<bool, Problem> {
        if membership(&self.current()?.document).is_none() {
            return Ok(false);
        }
        let mut state = self.call_shared(Object::read).await?.state;
        state.observe(Timestamp::now());
        Ok(state.outdated().next().is_some())
    }

    /// Checks that all gateways can switch an RBD device to the image of `new`.
    #[boxed::future]
    pub async fn check_shared_replacement(&self, new: &Device) -> Result<(), Problem> {
        let document = &self.current()?.document;
        let Some(ceph) = membership(document) else {
            return Ok(());
        };
        let mut state = self.call_shared(Object::read).await?.state;
        state.observe(Timestamp::now());
        if let Some(gateway) = state.outdated().next() {
            let what = format!(
                "cannot restore device {} in place: gateway {gateway} runs an older release, which could still serve the previous image",
                new.name
            );
            return Err(Problem::new(Code::Refused, what).next(format!(
                "upgrade or remove {gateway}, or restore the backup as a new device"
            )));
        }
        let mut after = document.iscsi.clone();
        after.devices.retain(|device| device.name != new.name);
        after.devices.push(new.clone());
        let [old, new] = [&document.iscsi, &after]
            .map(|config| Shared::of(config, &|name| self.secret_of(name)));
        state.check(&ceph.name, &old, &new)
    }

    /// Updates this gateway's entry, shares its schedules, and rotates the secret if that is due.
    #[boxed::future]
    async fn register(
        &self,
        ceph: &Ceph,
        document: &Document,
        local: &Shared,
    ) -> Result<Arc<View>, Problem> {
        let secret = |name: &str| self.secret_of(name);
        let (mut member, jobs) = (
            Member::of(&ceph.name, document, &secret),
            LocalJobs::of(document, &secret),
        );
        (member.public_key, member.joining) = (Some(self.public_key(ceph).await?), false);
        self.look(|admin| Ok(admin.check_clock())).await?;
        member.expiry_suspended = self.has_clock_jumped();
        let mut is_rotated = false;
        let state = self
            .update_shared(&mut |state| {
                match state.members.insert(ceph.number, member.clone()) {
                    Some(stored) if stored.name != member.name => {
                        return Err(replaced(&stored.name));
                    }
                    Some(stored) if stored.public_key == member.public_key && !stored.joining => {}
                    _ => state.jobs.reset(&ceph.name),
                }
                state.settings.get_or_insert_with(|| local.clone());
                state.jobs.absorb(&ceph.name, &jobs, Timestamp::now());
                state.observe(Timestamp::now());
                is_rotated = state.rotate()?;
                Ok(())
            })
            .await?;
        if is_rotated {
            self.announce_rotation(ceph, &state);
        }
        if let Some(group) = self.san().running().and_then(Service::gateway_group) {
            group.allow_outdated(state.outdated_holders());
        }
        let view = Arc::new(View {
            gateway: ceph.name.clone(),
            group: ceph.group.clone(),
            state,
        });
        if let Some(before) = self.group_view() {
            self.follow_view(&before, &view).await?;
        }
        *self.0.ceph.view.lock() = Some(Arc::clone(&view));
        self.adopt_secret(ceph, &view.state.secret).await?;
        Ok(view)
    }

    /// Deletes the records of deleted schedules and repositories, and inherits the clock jump of a removed gateway.
    async fn follow_view(&self, before: &View, after: &View) -> Result<(), Problem> {
        for member in before.suspended() {
            if after
                .state
                .members
                .values()
                .all(|it| it.public_key != member.public_key)
            {
                let cause = format!("The clock of former gateway {} jumped", member.name);
                let admin = self.clone();
                tasks::blocking(move || admin.suspend_expiry_for(&cause)).await?;
            }
        }
        let deleted = &before.record_keys() - &after.record_keys();
        if deleted.is_empty() {
            return Ok(());
        }
        self.call_shared(move |object| {
            for kind in ["schedules", "repositories"] {
                object.edit_records(kind, &mut |records| {
                    records.retain(|key, _| !deleted.contains(key));
                    Ok(())
                })?;
            }
            Ok(())
        })
        .await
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
        let view = self.register(ceph, &current.document, &local).await?;
        let (version, shared) = (
            view.state.version,
            view.state.settings.clone().unwrap_or_default(),
        );
        let by = By::local("gateway group".to_owned());
        let what = format!("apply version {version} of the shared settings");
        for step in local.without_replaced(&shared).into_iter().chain([shared]) {
            let (active, secret) = (&self.current()?.document, |name: &str| self.secret_of(name));
            let (mut document, mut secrets) = (active.clone(), Vec::new());
            if step != local {
                secrets = step.merge_into(&mut document.iscsi, &secret)?;
            }
            let jobs = LocalJobs::of(active, &secret);
            secrets.extend(view.state.jobs.merge_into(&ceph.name, &jobs, &mut document));
            if document != *active || !secrets.is_empty() {
                self.adopt_shared(&by, &what, document, secrets).await?;
            }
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
            let Ok(records) = self.call_shared(Object::read_sealed).await else {
                continue;
            };
            // A pull each minute deletes the expired join tokens.
            let minute = Timestamp::now().as_second() / 60;
            let state = Some((
                records,
                current.generation.number,
                self.has_clock_jumped(),
                minute,
            ));
            if applied == state {
                continue;
            }
            let pulled = self.alone_at_last(|admin| async move { admin.pull_shared().await });
            let pulled = pulled.await;
            if let Some(group) = self.san().running().and_then(Service::gateway_group) {
                group.set_lagging(pulled.is_err());
            }
            match pulled {
                Ok(()) => {
                    applied = state;
                    report(None);
                }
                Err(problem) => {
                    applied = None;
                    if self.ceph_client().await.is_ok() {
                        report(Some(problem));
                    }
                    ticks.reset_after(limits::SHARED_RETRY_INTERVAL);
                }
            }
        }
    }
}

fn replaced(by: &str) -> Problem {
    Problem::new(
        Code::Refused,
        format!("this gateway was removed from the group, and gateway {by} now has its number"),
    )
    .next("run `sanctum gateway leave --force`, then join the group again")
}
