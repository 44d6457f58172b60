//! `/schedules`

use api::operations::table::schedules as op;
use api::people::UserRole;
use api::schedule::{Expiring, Retention, Schedule, ScheduleJob, ScheduleView};
use api::view::{Applied, Task};
use api::{Code, Problem};
use axum::Json;
use axum::extract::State;
use changes::{Admin, By};
use settings::Document;

use super::{fresh, named, needs};
use crate::app::App;
use crate::extract::{Body, Names};
use crate::response::Answer;
use crate::routes::Routes;
use crate::{schedules, snapshots};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::schedules(), list)
        .on(op::add_schedule(), add)
        .on(op::schedule(), show)
        .on(op::replace_schedule(), replace)
        .on(op::remove_schedule(), remove)
        .on(op::run_schedule(), run)
        .on(op::preview_schedule(), preview)
}

fn position(document: &Document, name: &str) -> Result<usize, Problem> {
    let found = document
        .schedules
        .iter()
        .position(|schedule| schedule.name == name);
    named(found, "schedule", &format!("schedule {name}"))
}

fn find(admin: &Admin, name: &str) -> Result<Schedule, Problem> {
    let document = &admin.current()?.document;
    Ok(document.schedules[position(document, name)?].clone())
}

async fn list(State(app): State<App>) -> Answer<Vec<ScheduleView>> {
    schedules::refresh(&app).await?;
    Ok(Json(schedules::views(&app)))
}

async fn show(State(app): State<App>, Names(name): Names<String>) -> Answer<ScheduleView> {
    schedules::refresh(&app).await?;
    let found = schedules::views(&app)
        .into_iter()
        .find(|view| view.schedule.name == name);
    Ok(Json(named(found, "schedule", &format!("schedule {name}"))?))
}

async fn check_script(admin: &Admin, schedule: &Schedule) -> Result<(), Problem> {
    if let Some(name) = schedule.script.clone().filter(|_| !schedule.paused) {
        admin
            .look(move |admin| snapshots::script::locate(admin, &name))
            .await?;
    }
    Ok(())
}

async fn add(State(admin): State<Admin>, by: By, Body(new): Body<Schedule>) -> Answer<Applied> {
    check_script(&admin, &new).await?;
    let what = format!("create schedule {}", new.name);
    let changed = admin.edit(by, what, move |document| {
        let taken = position(document, &new.name).is_ok();
        fresh(
            taken,
            &format!("schedule {}", new.name),
            "choose another name",
        )?;
        document.schedules.push(new);
        Ok(())
    });
    Ok(Json(changed.await?.applied()))
}

async fn replace(
    State(admin): State<Admin>,
    Names(name): Names<String>,
    by: By,
    Body(new): Body<Schedule>,
) -> Answer<Applied> {
    if new.name != name {
        let what =
            format!("cannot rename schedule {name}: its snapshots and backups refer to the name");
        return Err(Problem::new(Code::InvalidRequest, what)
            .next("create another schedule")
            .into());
    }
    check_script(&admin, &new).await?;
    let changed = admin.edit(by, format!("change schedule {name}"), move |document| {
        let index = position(document, &name)?;
        document.schedules[index] = new;
        Ok(())
    });
    Ok(Json(changed.await?.applied()))
}

async fn remove(State(admin): State<Admin>, Names(name): Names<String>, by: By) -> Answer<Applied> {
    let changed = admin.edit(by, format!("delete schedule {name}"), move |document| {
        let index = position(document, &name)?;
        document.schedules.remove(index);
        Ok(())
    });
    Ok(Json(changed.await?.applied()))
}

async fn run(State(app): State<App>, Names(name): Names<String>, by: By) -> Answer<Task> {
    app.expected(&by)?;
    schedules::refresh(&app).await?;
    let schedule = find(&app, &name)?;
    // Extra runs push older backups out of the retention policy, and only administrators prune and lock.
    if schedule.job == ScheduleJob::Backup || schedule.lock_days > 0 {
        let what = "run a schedule that makes backups or locks snapshots";
        let next = "use `sanctum backup run` or `sanctum snapshot create`";
        needs(&by, UserRole::Administrator, what, next)?;
    }
    Ok(Json(schedules::start(&app, by, schedule, false).await?))
}

async fn preview(
    State(app): State<App>,
    Names(name): Names<String>,
    Body(keep): Body<Retention>,
) -> Answer<Vec<Expiring>> {
    let schedule = Schedule {
        keep,
        ..find(&app, &name)?
    };
    Ok(Json(schedules::preview(&app, &schedule).await?))
}
