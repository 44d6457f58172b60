//! The scheduler of snapshots and backups.
//!
//! A schedule is due when one of its run times has passed since its last run ended. So times that pass during a run
//! are skipped, and all times that pass while the service is stopped lead to one run.

mod snapshot_job;

use std::sync::Arc;

use api::schedule::{Expiring, Schedule, ScheduleJob, ScheduleView};
use api::view::Task;
use api::{Code, Problem};
use changes::By;
use events::Draft;
use jiff::Timestamp;
use tasks::Running;

use crate::app::App;
use crate::schedule_state::{Record, due_time, next_run};
use crate::{accounts, backups, limits, shared_schedules, snapshots};

/// Runs the schedules until the future is dropped.
#[boxed::future]
pub async fn follow_schedules(app: App) {
    snapshots::script::finish_interrupted(&app).await;
    let run = async {
        let mut changes = app.watch_changes();
        let mut ticks = tasks::ticks(limits::SCHEDULE_TICK);
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                _ = changes.changed() => {}
                () = app.schedules().run_ended.notified() => {}
            }
            let is_idle = app.accept_clock_if_unused() && app.schedules().records.lock().is_empty();
            if shared_schedules::is_member(&app) {
                ticks.reset_after(limits::SHARED_SCHEDULE_TICK);
                app.backups().exchange(&app).await;
            }
            if !is_idle && refresh(&app).await.is_ok() {
                start_due(&app).await;
                app.schedules().save(&app).await;
            }
            shared_schedules::report_health(&app);
        }
    };
    let free_space = async {
        let mut ticks = tasks::ticks(limits::SCHEDULE_TICK);
        loop {
            ticks.tick().await;
            snapshot_job::free_space(&app).await;
        }
    };
    tokio::join!(
        Box::pin(run),
        Box::pin(free_space),
        Box::pin(backups::follow_space(&app))
    );
}

/// Brings the state up to date with the settings, the gateway group and the clock.
#[boxed::future]
pub(crate) async fn refresh(app: &App) -> Result<(), Problem> {
    refresh_local(app).await?;
    if shared_schedules::try_exchange(app).await {
        // The group's records can show a clock jump.
        refresh_local(app).await?;
    }
    Ok(())
}

async fn refresh_local(app: &App) -> Result<(), Problem> {
    let shared = app.clone();
    app.look(move |admin| shared.schedules().refresh(admin))
        .await
}

/// All schedules with their state, from memory.
pub(crate) fn views(app: &App) -> Vec<ScheduleView> {
    let current = app.store().current();
    let records = app.schedules().records.lock();
    let schedules = current
        .iter()
        .flat_map(|current| &current.document.schedules);
    let view = |schedule: &Schedule| {
        let record = records.get(&schedule.name)?;
        Some(ScheduleView {
            schedule: schedule.clone(),
            created: record.created,
            next_run: due_time(schedule, record),
            last_success: record.last_success,
            problem: record.problem.clone(),
            task: record.task,
            expiry_suspended: app.is_expiry_suspended(),
        })
    };
    schedules.filter_map(view).collect()
}

/// The service as the author of a schedule's actions.
pub(crate) fn by_service(why: String) -> By {
    By {
        caller: accounts::service(),
        expect: None,
        why: Some(why),
    }
}

fn is_snapshot(schedule: &Schedule) -> bool {
    schedule.job == ScheduleJob::Snapshot
}

async fn start_due(app: &App) {
    let now = Timestamp::now();
    let (mut active, mut due): (Vec<_>, Vec<_>) =
        views(app).into_iter().partition(|view| view.task.is_some());
    due.retain(|view| {
        view.next_run.is_some_and(|next| next <= now)
            && shared_schedules::runs_here(app, &view.schedule)
    });
    due.sort_by_key(|view| (!is_snapshot(&view.schedule), view.next_run));
    for view in due {
        let by = by_service(format!("schedule {}", view.schedule.name));
        // A schedule that cannot start stays due.
        if !must_wait(&view.schedule, &active)
            && start(app, by, view.schedule.clone(), true).await.is_ok()
        {
            active.push(view);
        }
    }
}

/// Whether a schedule must wait for the `active` runs. A snapshot does not wait for a backup, which can take hours.
fn must_wait(schedule: &Schedule, active: &[ScheduleView]) -> bool {
    let active = active.iter().map(|view| &view.schedule);
    let mut ahead = active.filter(|other| is_snapshot(other) || !is_snapshot(schedule));
    ahead.clone().count() >= limits::SCHEDULE_RUNS_MAX
        || ahead.any(|other| {
            other
                .devices
                .iter()
                .any(|device| schedule.devices.contains(device))
                || (other.repository.is_some() && other.repository == schedule.repository)
                || (other.script.is_some() && other.script == schedule.script)
        })
}

/// Starts a run as a task, unless the schedule is running on this host or on another gateway.
#[boxed::future]
pub(crate) async fn start(
    app: &App,
    by: By,
    schedule: Schedule,
    if_due: bool,
) -> Result<Task, Problem> {
    let _turn = shared_schedules::claim(app, &schedule, if_due).await?;
    start_claimed(app, by, schedule)
}

fn start_claimed(app: &App, by: By, schedule: Schedule) -> Result<Task, Problem> {
    let name = &schedule.name;
    let mut records = app.schedules().records.lock();
    let record = records.entry(name.clone()).or_insert_with(Record::new);
    if record.task.is_some() {
        let what = format!("schedule {name} is already running");
        return Err(Problem::new(Code::InUse, what).next("wait for the run to end"));
    }
    let (running, task) = app.tasks().begin(format!("run schedule {name}"), 0)?;
    record.task = Some(task.id);
    let app = app.clone();
    boxed::spawn(async move {
        let (running, started) = (Arc::new(running), Timestamp::now());
        // A separate task, so that a panic does not leave the schedule marked as running.
        let job = boxed::spawn(run(app.clone(), by, schedule.clone(), Arc::clone(&running)));
        let result = job
            .await
            .unwrap_or_else(|error| Err(tasks::internal(&error)));
        if result.is_ok() {
            Box::pin(shared_schedules::review_made(&app, &schedule)).await;
        }
        record_result(&app, &schedule, started, result.as_ref().err());
        app.schedules().save(&app).await;
        shared_schedules::try_exchange(&app).await;
        snapshots::finish(&app, &running, result);
        app.schedules().run_ended.notify_one();
    });
    Ok(task)
}

async fn run(app: App, by: By, schedule: Schedule, running: Arc<Running>) -> Result<(), Problem> {
    if is_snapshot(&schedule) {
        return Box::pin(snapshot_job::run(&app, &by, &schedule, &running)).await;
    }
    Box::pin(backups::run_scheduled(&app, &by, &schedule, &running)).await
}

fn record_result(app: &App, schedule: &Schedule, started: Timestamp, problem: Option<&Problem>) {
    let (name, now) = (&schedule.name, Timestamp::now());
    let is_retried = problem.is_some_and(|problem| problem.code != Code::Cancelled)
        && backups::is_worth_retrying(app, schedule);
    let mut records = app.schedules().records.lock();
    let record = records.entry(name.clone()).or_insert_with(Record::new);
    record.task = None;
    if problem.is_some() && app.tasks().is_closed() {
        // The service is stopping, and repeats the run at its next start.
        return;
    }
    let is_temporary = problem.is_some_and(|problem| {
        problem.code == Code::Busy || (problem.code == Code::NoSpace && schedule.delete_when_full)
    });
    match problem {
        None => record.last_success = Some(now),
        Some(_) if is_temporary && record.retry.is_some() => {}
        Some(problem) => {
            let what = format!("Schedule {name} failed");
            snapshots::record_failure(app, "schedule-failed", name, &what, problem);
        }
    }
    record.problem = problem.cloned();
    record.retry = now
        .checked_add(limits::SCHEDULE_TICK / 2)
        .ok()
        .filter(|_| is_temporary);
    if is_temporary {
        return;
    }
    let was_regular = next_run(schedule, record.last_run).is_some_and(|next| next <= started);
    record.failures = match (is_retried, was_regular) {
        (false, _) => 0,
        (true, true) => 1,
        (true, false) => record.failures + 1,
    };
    record.last_run = now;
    if next_run(schedule, started).is_some_and(|next| next <= now) {
        let what = format!("Schedule {name} skipped a run, because its previous run had not ended");
        app.events()
            .record(Draft::warning("schedule-skipped", name, &what));
    }
}

/// What the retention policy of `schedule` would delete now.
pub(crate) async fn preview(app: &App, schedule: &Schedule) -> Result<Vec<Expiring>, Problem> {
    match schedule.job {
        ScheduleJob::Verify => Ok(Vec::new()),
        ScheduleJob::Backup => Box::pin(backups::expiring(app, schedule)).await,
        ScheduleJob::Snapshot => {
            let expired = snapshot_job::expired(app, schedule, &schedule.keep).await;
            let expiring = expired.into_iter().map(|snapshot| Expiring {
                device: snapshot.device,
                name: snapshot.name,
                created: snapshot.created,
            });
            Ok(expiring.collect())
        }
    }
}
