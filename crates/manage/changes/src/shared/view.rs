//! What one gateway last read about its group.

use api::health::{HealthCheck, HealthStatus};
use jiff::Timestamp;
use san_config::schedule::Schedule;

use super::jobs::SharedSchedule;
use super::object::State;

/// The group's state at this gateway's last pull.
#[derive(Debug)]
pub struct View {
    /// The name of this gateway.
    pub gateway: String,
    pub(crate) group: String,
    pub(crate) state: State,
}

impl View {
    /// The group's schedule of this name, unless this gateway has its own.
    pub fn schedule(&self, name: &str) -> Option<&SharedSchedule> {
        self.state.jobs.held(&self.gateway, name)
    }

    /// The ID of the group's repository of this name, unless this gateway has its own.
    pub fn repository_id(&self, name: &str) -> Option<&str> {
        let jobs = &self.state.jobs;
        let name = jobs.gateways.get(&self.gateway)?.repositories.get(name)?;
        Some(&jobs.repositories.get(name)?.0)
    }

    /// The host name for the backups of a shared schedule, which is the same on all gateways.
    pub fn backup_host(&self, schedule: &str) -> Option<String> {
        Some(self.schedule(schedule)?.host.clone())
    }

    /// Whether this gateway starts the runs of a shared schedule. `gateways` are the usable ones, by number.
    pub fn runs(&self, schedule: &str, gateways: &[String]) -> bool {
        let candidates = gateways
            .iter()
            .filter_map(|name| Some((name, self.state.jobs.held(name, schedule)?)));
        candidates
            .min_by_key(|(name, shared)| shared.home != **name)
            .is_some_and(|(name, _)| *name == self.gateway)
    }

    /// Until when another schedule may have made snapshots or backups with this schedule's name and devices.
    pub fn contested_until(&self, schedule: &Schedule) -> Option<Timestamp> {
        let (jobs, shared) = (&self.state.jobs, self.state.settings.as_ref()?);
        schedule
            .devices
            .iter()
            .find(|name| shared.devices.contains_key(*name))?;
        if jobs
            .outdated
            .values()
            .flatten()
            .any(|device| schedule.devices.contains(device))
        {
            return Some(Timestamp::MAX);
        }
        Some(
            jobs.contested
                .get(&schedule.name)?
                .unwrap_or(Timestamp::MAX),
        )
    }

    /// The other gateways whose clock has jumped.
    pub(crate) fn suspended(&self) -> impl Iterator<Item = &super::Member> {
        self.state
            .members
            .values()
            .filter(|it| it.expiry_suspended && it.name != self.gateway)
    }

    /// The keys of the records that belong to the group's schedules and repositories.
    pub(crate) fn record_keys(&self) -> std::collections::BTreeSet<String> {
        let jobs = &self.state.jobs;
        let repositories = jobs.repositories.values().map(|(id, _)| id.clone());
        jobs.schedules
            .values()
            .map(|it| it.id.clone())
            .chain(repositories)
            .collect()
    }

    /// The failing health checks: a delayed rotation, a missing recovery key, and schedules that cannot fail over.
    pub fn checks(&self) -> Vec<HealthCheck> {
        let (jobs, mut checks) = (&self.state.jobs, Vec::new());
        for gateway in jobs
            .outdated
            .keys()
            .filter(|_| self.state.keyring.rotation_due)
        {
            let message =
                "a removed gateway, a replaced key or a join token still has the group secret";
            let check = HealthCheck::new(
                HealthStatus::Warning,
                "gateway-secret",
                gateway,
                message.to_owned(),
            );
            let cause =
                format!("gateway {gateway} runs a release that cannot receive a new secret");
            checks.push(
                check
                    .cause(cause)
                    .remedy(format!("upgrade or remove {gateway}")),
            );
        }
        let keyring = &self.state.keyring;
        if keyring.recovery.is_none()
            && !(keyring.images.is_empty() && jobs.repositories.is_empty())
        {
            let message = "the gateway group has no recovery key".to_owned();
            let check = HealthCheck::new(
                HealthStatus::Warning,
                "gateway-recovery-key",
                &self.group,
                message,
            );
            let cause = "join tokens expire, so losing all gateways would lose the encryption keys and repository passwords";
            checks.push(
                check
                    .cause(cause)
                    .remedy("save the output of `sanctum gateway recovery-key`"),
            );
        }
        checks.extend(
            jobs.schedules
                .keys()
                .filter_map(|name| self.holder_check(name)),
        );
        checks.extend(self.conflict_checks());
        checks
    }

    fn holder_check(&self, schedule: &str) -> Option<HealthCheck> {
        let jobs = &self.state.jobs;
        let message = match jobs.holders(schedule)[..] {
            [] => format!("no gateway can run schedule {schedule}"),
            [only] if !jobs.outdated.is_empty() => {
                format!("only gateway {only} can run schedule {schedule}")
            }
            _ => return None,
        };
        let check = HealthCheck::new(HealthStatus::Warning, "gateway-schedule", schedule, message)
            .cause("the remaining gateways run an older release, or have a conflicting schedule or repository")
            .remedy("upgrade those gateways, or delete the conflicting settings");
        Some(check)
    }

    fn conflict_checks(&self) -> Vec<HealthCheck> {
        let (jobs, mut checks) = (&self.state.jobs, Vec::new());
        for (gateway, copies) in &jobs.gateways {
            let lacks = |name: &&String| {
                copies.conflicts.contains(*name) && !copies.unshared.contains_key(*name)
            };
            for name in copies
                .unshared
                .keys()
                .chain(jobs.schedules.keys().filter(lacks))
            {
                let message =
                    format!("schedule {name} does not fail over to or from gateway {gateway}");
                let check = HealthCheck::new(
                    HealthStatus::Warning,
                    "gateway-schedule",
                    &format!("{gateway}/{name}"),
                    message,
                );
                let cause = format!(
                    "a schedule or repository on {gateway} has the name or location of a shared one, but other settings"
                );
                let remedy = format!(
                    "on {gateway}, delete that schedule or repository, or give it the group's settings"
                );
                checks.push(check.cause(cause).remedy(remedy));
            }
        }
        checks
    }
}
