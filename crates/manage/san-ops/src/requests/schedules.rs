//! Requests about the schedules of a SAN.

use api::schedule::{Expiring, Retention, Schedule, ScheduleJob, ScheduleView};
use api::view::{Applied, Task};
use api::{Code, Problem, Result};
use changes::{Admin, By, named, unused};
use settings::Document;

use crate::{SanOps, schedules, snapshots};

fn position(document: &Document, name: &str) -> Result<usize> {
    let found = document
        .schedules
        .iter()
        .position(|schedule| schedule.name == name);
    named(found, "schedule", &format!("schedule {name}"))
}

fn find(admin: &Admin, name: &str) -> Result<Schedule> {
    let document = &admin.current()?.document;
    Ok(document.schedules[position(document, name)?].clone())
}

/// Lists the schedules of snapshots and backups.
#[boxed::future]
pub async fn list(ops: SanOps) -> Result<Vec<ScheduleView>> {
    schedules::refresh(&ops).await?;
    Ok(schedules::views(&ops))
}

/// Shows a schedule.
#[boxed::future]
pub async fn show(ops: SanOps, name: String) -> Result<ScheduleView> {
    schedules::refresh(&ops).await?;
    let found = schedules::views(&ops)
        .into_iter()
        .find(|view| view.schedule.name == name);
    named(found, "schedule", &format!("schedule {name}"))
}

async fn check_script(admin: &Admin, schedule: &Schedule) -> Result<()> {
    if let Some(name) = schedule.script.clone().filter(|_| !schedule.paused) {
        admin
            .look(move |admin| snapshots::script::locate(admin, &name))
            .await?;
    }
    Ok(())
}

/// Creates a schedule.
#[boxed::future]
pub async fn add(admin: Admin, by: By, new: Schedule) -> Result<Applied> {
    check_script(&admin, &new).await?;
    let what = format!("create schedule {}", new.name);
    let changed = admin.edit(by, what, move |document| {
        let taken = position(document, &new.name).is_ok();
        unused(taken, "schedule", &new.name)?;
        document.schedules.push(new);
        Ok(())
    });
    Ok(changed.await?.applied())
}

/// Replaces the settings of a schedule.
#[boxed::future]
pub async fn replace(admin: Admin, name: String, by: By, new: Schedule) -> Result<Applied> {
    if new.name != name {
        let what =
            format!("cannot rename schedule {name}: its snapshots and backups refer to the name");
        return Err(Problem::new(Code::InvalidRequest, what).next("create another schedule"));
    }
    check_script(&admin, &new).await?;
    let changed = admin.edit(by, format!("change schedule {name}"), move |document| {
        let index = position(document, &name)?;
        document.schedules[index] = new;
        Ok(())
    });
    Ok(changed.await?.applied())
}

/// Deletes a schedule.
#[boxed::future]
pub async fn remove(admin: Admin, name: String, by: By) -> Result<Applied> {
    let changed = admin.edit(by, format!("delete schedule {name}"), move |document| {
        let index = position(document, &name)?;
        document.schedules.remove(index);
        Ok(())
    });
    Ok(changed.await?.applied())
}

/// Runs a schedule now and apply its retention policy.
#[boxed::future]
pub async fn run(ops: SanOps, name: String, by: By) -> Result<Task> {
    ops.expected(&by)?;
    schedules::refresh(&ops).await?;
    let schedule = find(&ops, &name)?;
    // Extra runs push older backups out of the retention policy, and only administrators prune and lock.
    if schedule.job == ScheduleJob::Backup || schedule.lock_days > 0 {
        let what = "run a schedule that makes backups or locks snapshots";
        let next = "use `sanctum backup run` or `sanctum snapshot create`";
        by.needs_admin(what, next)?;
    }
    schedules::start(&ops, by, schedule, false).await
}

/// Lists the snapshots or backups of a schedule that a retention policy would delete now.
#[boxed::future]
pub async fn preview(ops: SanOps, name: String, keep: Retention) -> Result<Vec<Expiring>> {
    let schedule = Schedule {
        keep,
        ..find(&ops, &name)?
    };
    schedules::preview(&ops, &schedule).await
}
