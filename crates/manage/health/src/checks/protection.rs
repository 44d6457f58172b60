//! Checks of snapshots, backups and their schedules.

use std::collections::{BTreeMap, BTreeSet};

use api::Code;
use api::backup::{DeviceBackupStatus, RepositorySpace, RepositoryView};
use api::health::HealthStatus::{Critical, Warning};
use api::health::{DeviceSpace, HealthCheck, HealthStatus};
use api::schedule::{Schedule, ScheduleJob, ScheduleView};
use jiff::Timestamp;
use san_config::snapshot::{
    FREE_PERCENT_MIN, FREE_PERCENT_WARNING, SnapshotInfo, SnapshotSpace, SnapshotState,
};
use user_text::size::show;

use crate::limits;

/// The state of a host's snapshots, backups and schedules.
#[derive(Debug, Default)]
pub struct Protection {
    /// The devices that have snapshots, by name.
    pub devices: BTreeMap<String, DeviceSnapshots>,
    /// Backup repositories.
    pub repositories: Vec<RepositoryView>,
    /// Names of the repositories that a pool grants and this host lacks.
    pub unconnected: BTreeSet<String>,
    /// Schedules.
    pub schedules: Vec<ScheduleView>,
}

/// The snapshots of one device.
#[derive(Debug, Default)]
pub struct DeviceSnapshots {
    /// The snapshots, oldest first.
    pub snapshots: Vec<SnapshotInfo>,
    /// Space in their file system.
    pub space: Option<SnapshotSpace>,
}

impl DeviceSnapshots {
    /// The snapshots in `state`, oldest first.
    pub fn in_state(&self, state: SnapshotState) -> impl Iterator<Item = &SnapshotInfo> {
        self.snapshots
            .iter()
            .filter(move |snapshot| snapshot.state == state)
    }

    /// The newest complete snapshot.
    pub fn last_good(&self) -> Option<&SnapshotInfo> {
        self.in_state(SnapshotState::Complete).last()
    }

    /// The newest finished snapshot, if it failed.
    fn last_failure(&self) -> Option<&SnapshotInfo> {
        let mut snapshots = self.snapshots.iter();
        snapshots
            .rfind(|snapshot| {
                matches!(
                    snapshot.state,
                    SnapshotState::Complete | SnapshotState::Failed
                )
            })
            .filter(|snapshot| snapshot.state == SnapshotState::Failed)
    }
}

impl Protection {
    /// `previous` holds the failing checks of the last evaluation, for hysteresis.
    pub(crate) fn check(
        &self,
        capacity: &[DeviceSpace],
        previous: &[HealthCheck],
        now: Timestamp,
    ) -> Vec<HealthCheck> {
        let mut checks = Vec::new();
        for (name, device) in &self.devices {
            let image = capacity.iter().find(|image| image.name == *name);
            checks.extend(space(device, image, previous));
            checks.extend(device.last_failure().map(snapshot_failed));
            checks.extend(snapshot_lost(device));
        }
        for repository in &self.repositories {
            checks.extend(backup_failed(repository, &self.schedules));
            checks.extend(backups_missing(repository));
            checks.extend(verification_failed(repository).or_else(|| damage(repository)));
            checks.extend(repository_space(repository, previous));
            checks.extend(self.unavailable(repository));
            checks.extend(repository.devices.iter().filter_map(tracking_mismatch));
        }
        checks.extend(self.unconnected.iter().map(|name| {
let message = format!("VMs cannot be backed up to repository {name}");
let remedy = "use `sanctum backup repository connect`, or change the grant with `sanctum pool set`";
HealthCheck::new(Warning, "backup-unavailable", name, message).cause("a pool grants it, but it is not connected to this host").remedy(remedy)
}));
        for view in self.schedules.iter().filter(|view| !view.schedule.paused) {
            checks.extend(self.schedule_failed(view));
            checks.extend(self.age(view, now));
        }
        if self.schedules.iter().any(|view| view.expiry_suspended) {
            let message = "schedules no longer delete old snapshots and backups".to_owned();
            checks.push(
                HealthCheck::new(Warning, "expiry-suspended", "schedules", message)
                    .cause("the system clock jumped")
                    .remedy("check the clock, then delete the file `expiry-suspended` in the data directory as root"),
            );
        }
        checks
    }

    fn repository(&self, schedule: &Schedule) -> Option<&RepositoryView> {
        let name = schedule.repository.as_ref()?;
        self.repositories
            .iter()
            .find(|view| view.settings.name == *name)
    }

    /// A repository without an active schedule may be a disk that is connected only for backups.
    fn unavailable(&self, repository: &RepositoryView) -> Option<HealthCheck> {
        let (cause, name) = (repository.unavailable.as_ref()?, &repository.settings.name);
        let mut schedules = self.schedules.iter().map(|view| &view.schedule);
        let is_used = schedules
            .any(|schedule| !schedule.paused && schedule.repository.as_ref() == Some(name));
        (is_used && backup_failed(repository, &[]).is_none()).then(|| {
            HealthCheck::new(
                Warning,
                "backup-unavailable",
                name,
                format!("repository {name} is not accessible"),
            )
            .cause(cause)
            .remedy("check that its disk is mounted")
        })
    }

    fn backup(&self, schedule: &Schedule, device: &str) -> Option<&DeviceBackupStatus> {
        self.repository(schedule)?
            .devices
            .iter()
            .find(|status| status.device == device)
    }

    /// A failed run, unless the check of its snapshot, backup or verification already fails.
    fn schedule_failed(&self, view: &ScheduleView) -> Option<HealthCheck> {
        let problem = view
            .problem
            .as_ref()
            .filter(|problem| problem.code != Code::Cancelled)?;
        let (schedule, name) = (&view.schedule, &view.schedule.name);
        let mut devices = schedule.devices.iter();
        let is_reported = match schedule.job {
            ScheduleJob::Snapshot => devices
                .find_map(|device| self.devices.get(device)?.last_failure())
                .is_some(),
            ScheduleJob::Backup => devices
                .find_map(|device| self.backup(schedule, device)?.last_failure.as_ref())
                .is_some(),
            ScheduleJob::Verify => self
                .repository(schedule)
                .and_then(verification_failed)
                .is_some(),
        };
        let message = format!("the last run of schedule {name} failed");
        let check = HealthCheck::new(Warning, "schedule-failed", name, message)
            .cause(&problem.what)
            .remedy(format!(
                "fix the cause, then run `sanctum schedule run {name}`"
            ));
        (!is_reported).then_some(check)
    }

    /// Judges the schedule's device with the oldest good snapshot or backup. Those made by hand count too.
    fn age(&self, view: &ScheduleView, now: Timestamp) -> Option<HealthCheck> {
        let (schedule, name) = (&view.schedule, &view.schedule.name);
        let (check, noun) = match schedule.job {
            ScheduleJob::Snapshot => ("snapshot-age", "snapshot"),
            ScheduleJob::Backup => ("backup-age", "backup"),
            ScheduleJob::Verify => return verification_age(view, now),
        };
        let last_good = |device: &str| match schedule.job {
            ScheduleJob::Snapshot => Some(self.devices.get(device)?.last_good()?.created),
            _ => self.backup(schedule, device)?.last_success,
        };
        let (last, device) = schedule
            .devices
            .iter()
            .map(|device| (last_good(device), device))
            .min()?;
        if !is_overdue(view, last, now) {
            return None;
        }
        let message = match last {
            Some(last) => format!("the last good {noun} of device {device} is from {last:.0}"),
            None => format!("device {device} has no good {noun}"),
        };
        let cause = match (&view.problem, view.task) {
            (Some(problem), _) => problem.what.clone(),
            (None, Some(_)) => format!("schedule {name} is still running"),
            (None, None) => {
                format!("schedule {name} has not run for the device, or its {noun}s are gone")
            }
        };
        let remedy = format!("fix the cause, then run `sanctum schedule run {name}`");
        Some(
            HealthCheck::new(Warning, check, name, message)
                .cause(cause)
                .remedy(remedy),
        )
    }
}

/// Whether the schedule's interval and a grace period have passed since its creation and the `last` success.
fn is_overdue(view: &ScheduleView, last: Option<Timestamp>, now: Timestamp) -> bool {
    let since = last.map_or(view.created, |last| last.max(view.created));
    let period = view.schedule.every.seconds();
    u64::try_from(now.as_second() - since.as_second())
        .is_ok_and(|age| age > period + period.min(limits::SCHEDULE_GRACE_MAX.as_secs()))
}

/// Also reports verifications that never fail, because each one is canceled or interrupted.
fn verification_age(view: &ScheduleView, now: Timestamp) -> Option<HealthCheck> {
    let (name, since) = (
        &view.schedule.name,
        view.last_success.unwrap_or(view.created),
    );
    is_overdue(view, view.last_success, now).then(|| {
        let message = format!("schedule {name} has completed no verification since {since:.0}");
        HealthCheck::new(Warning, "verification-age", name, message)
            .cause("its runs failed, were canceled or have not ended")
            .remedy(format!("run `sanctum schedule run {name}`"))
    })
}

/// Images on one file system share the check. For a block device, the subject is its snapshot directory.
fn space(
    device: &DeviceSnapshots,
    image: Option<&DeviceSpace>,
    previous: &[HealthCheck],
) -> Option<HealthCheck> {
    const NAME: &str = "snapshot-space";
    let space = device.space?;
    let place = match image.and_then(|image| image.mount_point.clone()) {
        Some(mount_point) => mount_point,
        None => device
            .snapshots
            .first()?
            .path
            .parent()?
            .display()
            .to_string(),
    };
    let severity = space_severity(space, NAME, &place, previous)?;
    let message = format!(
        "only {} of {} is free for snapshots in {place}",
        show(space.free),
        show(space.total)
    );
    let cause = format!(
        "snapshots keep overwritten data. Below {FREE_PERCENT_MIN}% free, new snapshots are refused; \
         when no space is left, writes can fail even on thick images"
    );
    let remedy = "delete snapshots with `sanctum snapshot delete`, or enlarge the file system";
    Some(
        HealthCheck::new(severity, NAME, &place, message)
            .cause(cause)
            .remedy(remedy),
    )
}

fn space_severity(
    space: SnapshotSpace,
    name: &str,
    subject: &str,
    previous: &[HealthCheck],
) -> Option<HealthStatus> {
    let before = previous
        .iter()
        .find(|check| check.name == name && check.subject == subject);
    let thresholds = [
        (Critical, FREE_PERCENT_MIN),
        (Warning, FREE_PERCENT_WARNING),
    ];
    thresholds.into_iter().find_map(|(severity, percent)| {
        let was_reached = before.is_some_and(|check| check.severity >= severity);
        let margin = if was_reached {
            limits::SPACE_HYSTERESIS
        } else {
            0
        };
        space
            .is_below(percent + u64::from(margin))
            .then_some(severity)
    })
}

fn repository_space(repository: &RepositoryView, previous: &[HealthCheck]) -> Option<HealthCheck> {
    const NAME: &str = "backup-space";
    let (RepositorySpace { free, total }, name) = (repository.space?, &repository.settings.name);
    let severity = space_severity(SnapshotSpace { free, total }, NAME, name, previous)?;
    let message = format!(
        "only {} of {} is free for backups in repository {name}",
        show(free),
        show(total)
    );
    Some(
        HealthCheck::new(severity, NAME, name, message)
            .cause(format!(
                "the file system of {} is nearly full",
                repository.settings.location
            ))
            .remedy(
                "enlarge the file system, or delete backups with `sanctum backup prune --free-now`",
            ),
    )
}

fn damage(repository: &RepositoryView) -> Option<HealthCheck> {
    let (cause, name) = (repository.damage.as_ref()?, &repository.settings.name);
    let message = format!(
        "repository {name} is damaged; some backups may not be restorable, and none expire"
    );
    Some(
        HealthCheck::new(Critical, "backup-damage", name, message)
            .cause(cause)
            .remedy(repair_steps(name)),
    )
}

fn repair_steps(repository: &str) -> String {
    format!(
        "back up the devices again, then run `sanctum backup repair --repository {repository}`. If a device is lost too, \
         first restore it from an undamaged backup, or with --salvage"
    )
}

fn backups_missing(repository: &RepositoryView) -> Option<HealthCheck> {
    let (cause, name) = (repository.mismatch.as_ref()?, &repository.settings.name);
    let message = format!("repository {name} is not as this host left it, so no backups expire");
    let remedy = format!(
        "check that the right disk is mounted and complete, and list its backups. If it is the right one, and any missing backups are gone for good, run `sanctum backup repair --accept-loss --repository {name}`"
    );
    Some(
        HealthCheck::new(Critical, "backup-missing", name, message)
            .cause(cause)
            .remedy(remedy),
    )
}

fn snapshot_failed(snapshot: &SnapshotInfo) -> HealthCheck {
    let SnapshotInfo {
        device,
        name,
        reason,
        ..
    } = snapshot;
    let message = format!("snapshot {name} of device {device} failed");
    HealthCheck::new(Warning, "snapshot-failed", device, message)
        .cause(reason.as_deref().unwrap_or("the snapshot was interrupted"))
        .remedy(format!(
            "create a new snapshot, or run `sanctum snapshot delete {device} {name}`"
        ))
}

fn snapshot_lost(snapshots: &DeviceSnapshots) -> Option<HealthCheck> {
    let mut lost = snapshots.in_state(SnapshotState::Lost);
    let SnapshotInfo {
        device,
        name,
        reason,
        path,
        ..
    } = lost.next()?;
    let message = format!(
        "device {device} has lost snapshot {name}{}",
        and_more(lost.count())
    );
    let remedy = format!(
        "put {} back, or run `sanctum snapshot delete {device} {name}`",
        path.display()
    );
    let cause = reason.as_deref().unwrap_or("the snapshot file is missing");
    Some(
        HealthCheck::new(Critical, "snapshot-lost", device, message)
            .cause(cause)
            .remedy(remedy),
    )
}

/// One check for each repository, because a destination that is down fails the backups of all devices.
fn backup_failed(repository: &RepositoryView, schedules: &[ScheduleView]) -> Option<HealthCheck> {
    let (name, devices) = (&repository.settings.name, repository.devices.iter());
    let mut failed =
        devices.filter_map(|status| Some((&status.device, status.last_failure.as_ref()?)));
    let (device, cause) = failed.next()?;
    let message = format!(
        "the last backup to repository {name} failed for device {device}{}",
        and_more(failed.count())
    );
    // After a manual backup, the failed run of a schedule would still be reported.
    let failed_runs = schedules.iter().filter(|view| view.problem.is_some());
    let scheduled = failed_runs.map(|view| &view.schedule).find(|schedule| {
        !schedule.paused
            && schedule.repository.as_ref() == Some(name)
            && schedule.devices.contains(device)
    });
    let command = match scheduled {
        Some(schedule) => format!("schedule run {}", schedule.name),
        None => format!("backup run {device} --repository {name}"),
    };
    let remedy = format!("fix the cause, then run `sanctum {command}`");
    Some(
        HealthCheck::new(Warning, "backup-failed", name, message)
            .cause(cause)
            .remedy(remedy),
    )
}

fn verification_failed(repository: &RepositoryView) -> Option<HealthCheck> {
    let cause = repository.verification.as_ref()?.error.as_ref()?;
    let name = &repository.settings.name;
    let message =
        format!("repository {name} failed verification; its backups may not be restorable");
    let remedy = match repository.damage {
        Some(_) if repository.mismatch.is_none() => repair_steps(name),
        _ => format!("fix the cause, then run `sanctum backup verify --repository {name}`"),
    };
    Some(
        HealthCheck::new(Critical, "backup-verification", name, message)
            .cause(cause)
            .remedy(remedy),
    )
}

fn tracking_mismatch(status: &DeviceBackupStatus) -> Option<HealthCheck> {
    let (device, time) = (&status.device, status.tracking_mismatch?);
    let message =
        format!("device {device} had untracked changes; backups before {time:.0} may lack them");
    let check = HealthCheck::new(Critical, "tracking-mismatch", device, message)
        .cause("another program wrote to the image or disk, or the disk returned wrong data")
        .remedy("stop other writers and check the disk, then back up the device again");
    Some(check)
}

fn and_more(count: usize) -> String {
    match count {
        0 => String::new(),
        _ => format!(" and {count} more"),
    }
}

#[cfg(test)]
mod tests;
