//! Takes and expires the snapshots of a schedule.

use ::schedules::expiry::{self, Candidate, Content};
use api::schedule::{Retention, Schedule};
use api::{Code, Result};
use changes::{Admin, By};
use events::Draft;
use iscsi_target::snapshot::NewSnapshot;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use san_config::snapshot::{SnapshotInfo, SnapshotLabels, SnapshotState};
use tasks::Running;

use crate::snapshots::{self, Creation};
use crate::{SanOps, shared_schedules};

pub(super) async fn run(
    admin: &SanOps,
    by: &By,
    schedule: &Schedule,
    running: &Running,
) -> Result<()> {
    let created = create(admin, by, schedule, running).await;
    // Also after a failure: the policy counts only good snapshots, and expiry may free the space that was missing.
    let expired = expire(admin, by, &schedule.name, running).await;
    created.and(expired)
}

async fn create(admin: &SanOps, by: &By, schedule: &Schedule, running: &Running) -> Result<()> {
    let now = Timestamp::now();
    let lock = SignedDuration::from_hours(24 * i64::from(schedule.lock_days));
    let new = NewSnapshot {
        devices: schedule.devices.clone(),
        name: free_name(admin, schedule, now),
        labels: SnapshotLabels {
            schedule: Some(schedule.name.clone()),
            ..SnapshotLabels::default()
        },
        locked_until: now.checked_add(lock).ok().filter(|_| lock.is_positive()),
    };
    let name = new.name.clone();
    let creation = Creation::check(admin, new, schedule.script.as_deref()).await?;
    creation.run(admin, by, running).await?;
    shared_schedules::record_made(admin, schedule, vec![name]);
    Ok(())
}

/// The schedule's name with the local time, and with a number for further snapshots in the same second.
fn free_name(admin: &Admin, schedule: &Schedule, now: Timestamp) -> String {
    let local = TimeZone::system().to_datetime(now);
    let name = format!("{}-{}", schedule.name, local.strftime("%Y%m%d-%H%M%S"));
    let all = admin.snapshots().into_iter();
    let numbers = all.filter_map(|other| match other.name.strip_prefix(&name)? {
        "" => Some(1),
        rest => rest.strip_prefix('.')?.parse::<u16>().ok(),
    });
    match numbers.max() {
        Some(highest) => format!("{name}.{}", u32::from(highest) + 1),
        None => name,
    }
}

/// Applies the schedule's current policy, which may have changed during the run.
async fn expire(admin: &SanOps, by: &By, name: &str, running: &Running) -> Result<()> {
    let current = admin.current()?;
    let mut schedules = current.document.schedules.iter();
    let Some(schedule) = schedules.find(|schedule| schedule.name == name && !schedule.paused)
    else {
        return Ok(());
    };
    if snapshots::is_expiry_suspended(admin).await {
        return Ok(());
    }
    let by = By {
        why: Some(format!("retention policy of schedule {name}")),
        ..by.clone()
    };
    let mut result = Ok(());
    for snapshot in expired(admin, schedule, &schedule.keep).await? {
        if !running.step("deleting expired snapshots") {
            break;
        }
        match snapshots::expire(admin, &by, snapshot).await {
            // Another operation came first. The next run tries again.
            Err(problem) if matches!(problem.code, Code::NotFound | Code::InUse | Code::Busy) => {}
            deleted => result = result.and(deleted),
        }
    }
    result
}

/// The schedule's snapshots that `policy` does not keep and that can be deleted, oldest first.
pub(super) async fn expired(
    admin: &SanOps,
    schedule: &Schedule,
    policy: &Retention,
) -> Result<Vec<SnapshotInfo>> {
    // A lost snapshot must not take the place of a good one.
    snapshots::check_files(admin, schedule.devices.clone()).await?;
    let (mut own, now) = (admin.snapshots(), Timestamp::now());
    let is_own = shared_schedules::ownership(admin, schedule);
    own.retain(|snapshot| {
        snapshot.labels.schedule.as_ref() == Some(&schedule.name)
            && is_own(&snapshot.name, snapshot.created)
    });
    let candidates = own.iter().filter_map(|snapshot| {
        let is_protected = snapshot.in_use || snapshot.locked_until > Some(now);
        // A protected member keeps its group, also if its device has left the schedule.
        (is_protected || schedule.devices.contains(&snapshot.device)).then_some(Candidate {
            subject: &snapshot.device,
            name: &snapshot.name,
            created: snapshot.created,
            content: match snapshot.state {
                SnapshotState::Complete if schedule.devices.contains(&snapshot.device) => {
                    Content::Complete
                }
                _ => Content::Unusable,
            },
            is_protected,
        })
    });
    let expired = expiry::expired(policy, &Vec::from_iter(candidates), now);
    own.retain(|snapshot| {
        matches!(
            snapshot.state,
            SnapshotState::Complete | SnapshotState::Failed
        ) && schedule.devices.contains(&snapshot.device)
            && expired.contains(&snapshot.name)
    });
    own.sort_by_key(|snapshot| snapshot.created);
    Ok(own)
}

/// Deletes the oldest snapshot of each schedule that has less than `percent` of its space free, and allows it.
///
/// One for each call: file systems report freed space with a delay, so a loop would delete too many.
pub(crate) async fn free_space(admin: &SanOps, percent: u64) {
    let (Some(current), Some(service)) = (admin.store().current(), admin.san().running()) else {
        return;
    };
    let is_low = |device: &str| {
        service
            .snapshot_space(device)
            .is_some_and(|space| space.is_below(percent))
    };
    for schedule in &current.document.schedules {
        if !schedule.delete_when_full
            || schedule.paused
            || !shared_schedules::runs_here(admin, schedule)
            || snapshots::is_expiry_suspended(admin).await
        {
            continue;
        }
        let only_newest = Retention {
            last: 1,
            ..Retention::default()
        };
        let mut group = expired(admin, schedule, &only_newest)
            .await
            .unwrap_or_default();
        let Some(oldest) = group
            .iter()
            .find(|snapshot| is_low(&snapshot.device))
            .cloned()
        else {
            continue;
        };
        group.retain(|snapshot| snapshot.name == oldest.name);
        let why = format!("less than {percent} % of the file system is free");
        let what = format!(
            "Schedule {} deletes snapshot {} early",
            schedule.name, oldest.name
        );
        admin
            .events()
            .record(Draft::warning("snapshot-expired-early", &oldest.device, &what).cause(&why));
        let by = host_ops::accounts::by_service(why);
        for snapshot in group {
            if let Err(problem) = snapshots::expire(admin, &by, snapshot).await {
                let what = format!("Schedule {} cannot free space", schedule.name);
                admin
                    .tasks()
                    .record_failure("schedule-failed", &schedule.name, &what, &problem);
            }
        }
    }
}
