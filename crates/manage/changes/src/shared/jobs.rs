//! The schedules and backup repositories that belong to the group.
//!
//! A schedule is shared if it has RBD devices or verifies a shared repository. A repository is shared once such a schedule
//! or a Ceph pool uses it. Each gateway keeps copies in its settings. An entry that differs from the group's entry of the
//! same name stays local, so an upgrade or a join overwrites nothing.

use std::collections::{BTreeMap, BTreeSet};

use api::{Code, Problem, Secret};
use jiff::Timestamp;
use san_config::backup::Repository;
use san_config::schedule::{Schedule, ScheduleJob};
use secrecy::SecretString;
use serde::{Deserialize, Serialize};
use settings::Document;
use settings::limits::{REPOSITORIES_MAX, SCHEDULES_MAX};

use super::SecretLookup;
use super::member::Member;

type Names = BTreeSet<String>;

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Jobs {
    pub(super) schedules: BTreeMap<String, SharedSchedule>,
    /// Each repository with its ID.
    pub(super) repositories: BTreeMap<String, (String, Access)>,
    pub(super) gateways: BTreeMap<String, Copies>,
    /// The scheduled devices of the gateways that run an older release. The names of their schedules are unknown.
    pub(super) outdated: BTreeMap<String, Names>,
    /// Until when two schedules had this name and a common device; `None` while they do.
    pub(super) contested: BTreeMap<String, Option<Timestamp>>,
}

/// A schedule of the group.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct SharedSchedule {
    /// Distinguishes the schedule from earlier schedules of its name.
    pub id: String,
    /// The settings.
    pub settings: Schedule,
    /// The gateway that runs the schedule whenever it is up.
    pub(super) home: String,
    /// The host name in its backups. Retention counts the backups of each host separately.
    pub(super) host: String,
}

/// A repository with the values of its secrets.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(super) struct Access {
    settings: Repository,
    secrets: Vec<Secret>,
}

/// Which entries in one gateway's settings are copies of the group's.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub(super) struct Copies {
    schedules: Names,
    pub(super) repositories: Names,
    /// The schedules of the group that the gateway cannot copy.
    pub(super) conflicts: Names,
    /// The RBD schedules that are not copies, with their devices. All others are, even in restored settings.
    pub(super) unshared: BTreeMap<String, Vec<String>>,
}

impl Copies {
    fn has(&self, name: &str, local: &LocalJobs) -> bool {
        match local.rbd.contains(name) {
            true => !self.unshared.contains_key(name),
            false => local.is_shareable(name) && self.schedules.contains(name),
        }
    }
}

/// The schedules and repositories in one gateway's settings.
#[derive(Debug)]
pub(crate) struct LocalJobs {
    host: String,
    schedules: BTreeMap<String, Schedule>,
    /// The schedules of RBD devices.
    rbd: Names,
    repositories: BTreeMap<String, Access>,
    /// The repositories of Ceph pools, and those of directory pools.
    granted: [Names; 2],
}

impl LocalJobs {
    pub(crate) fn of(document: &Document, secret: SecretLookup<'_>) -> Self {
        let access = |settings: &Repository| Access {
            secrets: settings
                .secrets()
                .map(|name| Secret::new(secret(&name).unwrap_or_default()))
                .collect(),
            settings: settings.clone(),
        };
        let granted = |on_ceph| {
            let pools = document
                .iscsi
                .pools
                .iter()
                .filter(|pool| pool.ceph_pool.is_some() == on_ceph);
            pools.flat_map(|pool| pool.repositories.clone()).collect()
        };
        let rbd = document
            .schedules
            .iter()
            .filter(|it| !it.devices.is_empty() && has_only_rbd(document, it));
        Self {
            host: document.service.name.clone(),
            schedules: document
                .schedules
                .iter()
                .map(|it| (it.name.clone(), it.clone()))
                .collect(),
            rbd: rbd.map(|it| it.name.clone()).collect(),
            repositories: document
                .repositories
                .iter()
                .map(|it| (it.name.clone(), access(it)))
                .collect(),
            granted: [true, false].map(granted),
        }
    }

    fn is_shareable(&self, name: &str) -> bool {
        self.rbd.contains(name)
            || self
                .schedules
                .get(name)
                .is_some_and(|it| it.job == ScheduleJob::Verify)
    }

    /// Whether a directory pool or a schedule that is not a copy uses a repository.
    fn needs(&self, repository: &String, copies: &Copies) -> bool {
        self.granted[1].contains(repository)
            || self
                .schedules
                .values()
                .any(|it| it.repository.as_ref() == Some(repository) && !copies.has(&it.name, self))
    }

    /// Whether a change to `new` affects the group. Without `jobs`, any entry may be a copy.
    pub(crate) fn affects_group(&self, new: &Self, gateway: &str, jobs: Option<&Jobs>) -> bool {
        let copies = jobs.and_then(|jobs| jobs.gateways.get(gateway));
        changed(&self.schedules, &new.schedules).any(|name| {
            new.rbd.contains(name)
                || self.is_shareable(name) && copies.is_none_or(|it| it.has(name, self))
        }) || changed(&self.repositories, &new.repositories).any(|name| {
            self.repositories.contains_key(name)
                && copies.is_none_or(|it| it.repositories.contains(name))
        })
    }
}

impl Jobs {
    /// Forgets a gateway whose settings hold no copies, because it was rebuilt or upgraded.
    pub(crate) fn reset(&mut self, gateway: &str) {
        self.gateways.remove(gateway);
    }

    fn take_copies(&mut self, gateway: &str, local: &LocalJobs) -> Copies {
        self.gateways.remove(gateway).unwrap_or_else(|| Copies {
            unshared: local
                .rbd
                .iter()
                .map(|name| (name.clone(), Vec::new()))
                .collect(),
            ..Copies::default()
        })
    }

    fn has_repository(&self, copies: &Copies, schedule: &Schedule) -> bool {
        schedule
            .repository
            .iter()
            .all(|name| copies.repositories.contains(name) && self.repositories.contains_key(name))
    }

    /// The group's schedule of this name, if a gateway has a copy of it.
    pub(super) fn held(&self, gateway: &str, name: &str) -> Option<&SharedSchedule> {
        let (copies, shared) = (self.gateways.get(gateway)?, self.schedules.get(name)?);
        (copies.schedules.contains(name) && self.has_repository(copies, &shared.settings))
            .then_some(shared)
    }

    /// Shares a gateway's entries that conflict with none of the group's, and decides which copies the gateway gets.
    pub(crate) fn absorb(&mut self, gateway: &str, local: &LocalJobs, now: Timestamp) {
        let mut copies = self.take_copies(gateway, local);
        copies.unshared.retain(|name, _| local.rbd.contains(name));
        self.absorb_repositories(&mut copies, local, now);
        let mut held = Names::new();
        for (name, schedule) in &local.schedules {
            let share = || SharedSchedule {
                id: format!("{name} {now}"),
                settings: schedule.clone(),
                home: gateway.to_owned(),
                host: local.host.clone(),
            };
            if copies.has(name, local)
                || local.is_shareable(name)
                    && self.has_repository(&copies, schedule)
                    && self
                        .schedules
                        .entry(name.clone())
                        .or_insert_with(share)
                        .settings
                        == *schedule
            {
                copies.unshared.remove(name);
                held.insert(name.clone());
            } else if local.rbd.contains(name) {
                copies
                    .unshared
                    .insert(name.clone(), schedule.devices.clone());
            }
        }
        let absent = self.schedules.iter().filter(|(name, it)| {
            !local.schedules.contains_key(*name) && self.has_repository(&copies, &it.settings)
        });
        let room = SCHEDULES_MAX.saturating_sub(local.schedules.len());
        held.extend(absent.take(room).map(|(name, _)| name.clone()));
        copies.conflicts = self
            .schedules
            .keys()
            .filter(|name| !held.contains(*name))
            .cloned()
            .collect();
        copies.schedules = held;
        self.gateways.insert(gateway.to_owned(), copies);
    }

    fn absorb_repositories(&mut self, copies: &mut Copies, local: &LocalJobs, now: Timestamp) {
        // The copy of a deleted repository stays listed until the gateway has removed it.
        let mut held = copies.repositories.clone();
        held.retain(|name| {
            !self.repositories.contains_key(name)
                && local.repositories.contains_key(name)
                && !local.needs(name, copies)
        });
        let wanted = copies
            .unshared
            .keys()
            .filter_map(|name| local.schedules.get(name)?.repository.as_ref());
        for name in wanted
            .chain(&local.granted[0])
            .filter(|name| !held.contains(*name))
        {
            if let Some(access) = local.repositories.get(name)
                && !self
                    .repositories
                    .values()
                    .any(|(_, other)| clashes(access, other))
            {
                self.repositories
                    .entry(name.clone())
                    .or_insert_with(|| (format!("{name} {now}"), access.clone()));
            }
        }
        let mut count = local.repositories.len();
        for (name, (_, access)) in &self.repositories {
            let fits = match local.repositories.get(name) {
                _ if local
                    .repositories
                    .values()
                    .any(|other| clashes(access, other)) =>
                {
                    false
                }
                Some(own) => own == access || copies.repositories.contains(name),
                None => {
                    count += 1;
                    count <= REPOSITORIES_MAX
                }
            };
            held.extend(fits.then(|| name.clone()));
        }
        copies.repositories = held;
    }

    /// Applies an administrator's change of one gateway's settings.
    pub(crate) fn edit(
        &mut self,
        gateway: &str,
        old: &LocalJobs,
        new: &LocalJobs,
        now: Timestamp,
    ) -> Result<(), Problem> {
        let mut copies = self.take_copies(gateway, old);
        for name in changed(&old.repositories, &new.repositories)
            .filter(|name| copies.repositories.contains(*name))
        {
            let (id, stored) = self.repositories.remove(name).unzip();
            if stored.as_ref() != old.repositories.get(name) {
                return Err(super::outdated());
            }
            let replaced = id.zip(new.repositories.get(name).cloned());
            self.repositories
                .extend(replaced.map(|entry| (name.clone(), entry)));
        }
        let mut edited = Vec::new();
        for name in changed(&old.schedules, &new.schedules) {
            if copies.has(name, old) {
                let stored = self
                    .schedules
                    .remove(name)
                    .filter(|it| Some(&it.settings) == old.schedules.get(name));
                edited.push((name, stored.ok_or_else(super::outdated)?));
            } else if new.rbd.contains(name)
                && !old.rbd.contains(name)
                && self.schedules.contains_key(name)
            {
                let what = format!("the gateway group already has a schedule {name}");
                return Err(Problem::new(Code::AlreadyExists, what).next("choose another name"));
            }
            copies.schedules.remove(name);
            copies.unshared.insert(name.clone(), Vec::new());
        }
        self.gateways.insert(gateway.to_owned(), copies);
        self.absorb(gateway, new, now);
        for (name, before) in edited {
            if let Some(after) = self.schedules.get_mut(name) {
                (after.id, after.home, after.host) = (before.id, before.home, before.host);
            }
        }
        for (name, shared) in &self.schedules {
            if let Some(repository) = &shared.settings.repository
                && !self.repositories.contains_key(repository)
            {
                let what = format!(
                    "cannot delete repository {repository}: the group's schedule {name} uses it"
                );
                return Err(Problem::new(Code::InUse, what)
                    .next(format!("delete the schedule on gateway {}", shared.home)));
            }
        }
        Ok(())
    }

    /// Replaces the copies in `document`, and returns their secrets. `local` describes the active settings.
    pub(crate) fn merge_into(
        &self,
        gateway: &str,
        local: &LocalJobs,
        document: &mut Document,
    ) -> Vec<(String, SecretString)> {
        let mut secrets = Vec::new();
        let Some(copies) = self.gateways.get(gateway) else {
            return secrets;
        };
        let held = self
            .schedules
            .keys()
            .filter_map(|name| Some(&self.held(gateway, name)?.settings));
        let held = Vec::from_iter(held.filter(|schedule| has_only_rbd(document, schedule)));
        document.schedules.retain(|own| {
            !copies.has(&own.name, local) || held.iter().any(|it| it.name == own.name)
        });
        for schedule in held {
            super::settings::put(&mut document.schedules, schedule.clone(), |it| &it.name);
        }
        for name in &copies.repositories {
            match self.repositories.get(name) {
                Some((_, access)) if local.repositories.get(name) != Some(access) => {
                    super::settings::put(
                        &mut document.repositories,
                        access.settings.clone(),
                        |it| &it.name,
                    );
                    secrets.extend(
                        access
                            .settings
                            .secrets()
                            .zip(access.secrets.iter().map(|it| it.expose().into())),
                    );
                }
                None if !local.needs(name, copies) => {
                    document.repositories.retain(|it| it.name != *name)
                }
                _ => {}
            }
        }
        secrets
    }

    /// The devices of the schedules that only this gateway has.
    pub(super) fn unshared_devices(&self, gateway: &str) -> Names {
        let known = self
            .gateways
            .get(gateway)
            .into_iter()
            .flat_map(|it| it.unshared.values().flatten());
        known
            .chain(self.outdated.get(gateway).into_iter().flatten())
            .cloned()
            .collect()
    }

    /// The gateways that can run a shared schedule.
    pub(super) fn holders(&self, schedule: &str) -> Vec<&String> {
        self.gateways
            .keys()
            .filter(|gateway| self.held(gateway, schedule).is_some())
            .collect()
    }

    /// The devices of the schedules, shared or not, that stop without this gateway.
    pub(super) fn dependent_devices(&self, gateway: &str) -> Names {
        let sole = self
            .schedules
            .iter()
            .filter(|(name, _)| self.holders(name) == [gateway]);
        sole.flat_map(|(_, it)| it.settings.devices.clone())
            .chain(self.unshared_devices(gateway))
            .collect()
    }

    /// Follows the list of gateways, and records which schedule names are ambiguous.
    pub(super) fn observe(&mut self, members: &BTreeMap<u16, Member>, now: Timestamp) {
        let member = |name: &String| members.values().find(|member| member.name == *name);
        self.gateways
            .retain(|name, _| member(name).is_some_and(|it| !it.is_outdated()));
        let removed = self
            .outdated
            .iter()
            .filter(|(name, _)| member(name).is_none());
        let orphaned: Names = removed.flat_map(|(_, devices)| devices.clone()).collect();
        let outdated = members.values().filter(|it| it.is_outdated());
        self.outdated = outdated
            .map(|it| (it.name.clone(), it.scheduled.clone()))
            .collect();

        let mut devices = BTreeMap::<_, Vec<_>>::new();
        let shared = self
            .schedules
            .iter()
            .map(|(name, it)| (name, &it.settings.devices));
        for (name, used) in shared.chain(self.gateways.values().flat_map(|it| &it.unshared)) {
            devices.entry(name).or_default().extend(used);
        }
        self.contested.retain(|name, _| devices.contains_key(name));
        for (name, used) in devices {
            if BTreeSet::from_iter(&used).len() < used.len() {
                self.contested.insert(name.clone(), None);
            } else if self.contested.get(name) == Some(&None)
                || used.iter().any(|device| orphaned.contains(*device))
            {
                self.contested.insert(name.clone(), Some(now));
            }
        }
    }
}

fn has_only_rbd(document: &Document, schedule: &Schedule) -> bool {
    schedule.devices.iter().all(|name| {
        document
            .iscsi
            .device(name)
            .is_some_and(|it| it.backing.is_rbd())
    })
}

/// A host cannot have one location under two names.
fn clashes(one: &Access, other: &Access) -> bool {
    let (one, other) = (&one.settings, &other.settings);
    one.name != other.name
        && one.location.trim_end_matches('/') == other.location.trim_end_matches('/')
}

fn changed<'a, T: PartialEq>(
    old: &'a BTreeMap<String, T>,
    new: &'a BTreeMap<String, T>,
) -> impl Iterator<Item = &'a String> {
    let added = new.keys().filter(|name| !old.contains_key(*name));
    old.keys()
        .filter(|name| old.get(*name) != new.get(*name))
        .chain(added)
}
