//! Runs the snapshot, backup and verify schedules of a SAN.

pub(crate) mod snapshot_job;

use ::schedules::{Entry, Source};
use api::schedule::{Expiring, Schedule, ScheduleJob, ScheduleView};
use api::task::{ObjectType, TaskKind};
use api::view::Task;
use api::{Code, Problem, Result, problem};
use changes::By;
use events::Draft;
use host_ops::accounts;
use jiff::Timestamp;
use tasks::Running;
use tokio::sync::watch;
use tokio::time::Interval;

use crate::schedule_state::{Record, due_time, timing};
use crate::{SanOps, backups, limits, shared_schedules, snapshots};

/// Runs the schedules until the future is dropped.
#[boxed::future]
pub(crate) async fn follow(ops: SanOps) {
    snapshots::script::finish_interrupted(&ops).await;
    let source = Schedules {
        changes: ops.watch_changes(),
        ticks: tasks::ticks(limits::SCHEDULE_TICK),
        ops: ops.clone(),
    };
    let free_space = async {
        let mut ticks = tasks::ticks(limits::SCHEDULE_TICK);
        loop {
            ticks.tick().await;
            snapshot_job::free_space(&ops, san_config::snapshot::FREE_PERCENT_MIN).await;
        }
    };
    tokio::join!(
        Box::pin(::schedules::run(source)),
        Box::pin(free_space),
        Box::pin(backups::follow_space(&ops))
    );
}

struct Schedules {
    ops: SanOps,
    changes: watch::Receiver<()>,
    ticks: Interval,
}

impl Source for Schedules {
    const RUNS_MAX: usize = limits::SCHEDULE_RUNS_MAX;

    async fn next(&mut self) -> Vec<Entry> {
        let ops = &self.ops;
        tokio::select! {
            _ = self.ticks.tick() => {}
            _ = self.changes.changed() => {}
            () = ops.schedules.run_ended.notified() => {}
        }
        let is_idle = ops.accept_clock_if_unused() && ops.schedules.records.lock().is_empty();
        if shared_schedules::is_member(ops) {
            self.ticks.reset_after(limits::SHARED_SCHEDULE_TICK);
            ops.backups.exchange(ops).await;
        }
        let is_current = !is_idle && refresh(ops).await.is_ok();
        shared_schedules::report_health(ops);
        if !is_current {
            return Vec::new();
        }
        ops.schedules.save(ops).await;
        let entry = |ScheduleView {
                         schedule,
                         next_run,
                         task,
                         ..
                     }| {
            let devices = schedule.devices.iter().map(|name| format!("device {name}"));
            let repository = schedule
                .repository
                .iter()
                .map(|name| format!("repository {name}"));
            let script = schedule.script.iter().map(|name| format!("script {name}"));
            Entry {
                is_snapshot: is_snapshot(&schedule),
                due: next_run.filter(|_| shared_schedules::runs_here(ops, &schedule)),
                is_running: task.is_some(),
                resources: devices.chain(repository).chain(script).collect(),
                name: schedule.name,
            }
        };
        views(ops).into_iter().map(entry).collect()
    }

    async fn start(&self, name: &str) -> bool {
        let Some(view) = views(&self.ops)
            .into_iter()
            .find(|view| view.schedule.name == name)
        else {
            return false;
        };
        let by = accounts::by_service(format!("schedule {name}"));
        let is_started = start(&self.ops, by, view.schedule, true).await.is_ok();
        self.ops.schedules.save(&self.ops).await;
        is_started
    }
}

/// Brings the state up to date with the settings, the gateway group and the clock.
#[boxed::future]
pub(crate) async fn refresh(ops: &SanOps) -> Result<()> {
    refresh_local(ops).await?;
    if shared_schedules::try_exchange(ops).await {
        // The group's records can show a clock jump.
        refresh_local(ops).await?;
    }
    Ok(())
}

async fn refresh_local(ops: &SanOps) -> Result<()> {
    let shared = ops.clone();
    ops.look(move |admin| shared.schedules.refresh(admin)).await
}

/// All schedules with their state, from memory.
pub(crate) fn views(ops: &SanOps) -> Vec<ScheduleView> {
    let current = ops.store().current();
    let records = ops.schedules.records.lock();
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
            expiry_suspended: ops.is_expiry_suspended(),
        })
    };
    schedules.filter_map(view).collect()
}

fn is_snapshot(schedule: &Schedule) -> bool {
    schedule.job == ScheduleJob::Snapshot
}

/// Starts a run as a task, unless the schedule is running on this host or on another gateway.
#[boxed::future]
pub(crate) async fn start(ops: &SanOps, by: By, schedule: Schedule, if_due: bool) -> Result<Task> {
    let _turn = shared_schedules::claim(ops, &schedule, if_due).await?;
    start_claimed(ops, by, schedule)
}

fn start_claimed(ops: &SanOps, by: By, schedule: Schedule) -> Result<Task> {
    let name = &schedule.name;
    let mut records = ops.schedules.records.lock();
    let record = records.entry(name.clone()).or_insert_with(Record::new);
    if record.task.is_some() {
        return Err(
            problem!(InUse, "schedule {name} is already running").next("wait for the run to end")
        );
    }
    let mut objects = vec![ObjectType::Schedule.named(name)];
    objects.extend(ObjectType::Repository.each(&schedule.repository));
    objects.extend(ObjectType::Device.each(&schedule.devices));
    let task = by.task(TaskKind::Run, objects, format!("run schedule {name}"));
    let (tasks, ops) = (ops.tasks(), ops.clone());
    let task = tasks.spawn(task, |running| async move {
        let started = Timestamp::now();
        // A separate task, so that a panic does not leave the schedule marked as running.
        let job = boxed::spawn(run(ops.clone(), by, schedule.clone(), running.clone()));
        let result = job
            .await
            .unwrap_or_else(|error| Err(tasks::internal(&error)));
        if result.is_ok() {
            running.set_goal(&crate::goal::Goal::Finished).await;
            Box::pin(shared_schedules::review_made(&ops, &schedule)).await;
        }
        record_result(&ops, &schedule, started, result.as_ref().err());
        ops.schedules.save(&ops).await;
        shared_schedules::try_exchange(&ops).await;
        ops.schedules.run_ended.notify_one();
        result
    })?;
    record.task = Some(task.id);
    Ok(task)
}

async fn run(ops: SanOps, by: By, schedule: Schedule, running: Running) -> Result<()> {
    if is_snapshot(&schedule) {
        return Box::pin(snapshot_job::run(&ops, &by, &schedule, &running)).await;
    }
    Box::pin(backups::run_scheduled(&ops, &by, &schedule, &running)).await
}

fn record_result(ops: &SanOps, schedule: &Schedule, started: Timestamp, problem: Option<&Problem>) {
    let (name, now) = (&schedule.name, Timestamp::now());
    let is_retried = problem.is_some_and(|problem| problem.code != Code::Cancelled)
        && backups::is_worth_retrying(ops, schedule);
    let mut records = ops.schedules.records.lock();
    let record = records.entry(name.clone()).or_insert_with(Record::new);
    record.task = None;
    if problem.is_some() && ops.tasks().is_closed() {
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
            ops.tasks()
                .record_failure("schedule-failed", name, &what, problem);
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
    let was_regular = timing(schedule)
        .next_run(record.last_run)
        .is_some_and(|next| next <= started);
    record.failures = match (is_retried, was_regular) {
        (false, _) => 0,
        (true, true) => 1,
        (true, false) => record.failures + 1,
    };
    record.last_run = now;
    if timing(schedule)
        .next_run(started)
        .is_some_and(|next| next <= now)
    {
        let what = format!("Schedule {name} skipped a run, because its previous run had not ended");
        ops.events()
            .record(Draft::warning("schedule-skipped", name, &what));
    }
}

/// What the retention policy of `schedule` would delete now.
pub(crate) async fn preview(ops: &SanOps, schedule: &Schedule) -> Result<Vec<Expiring>> {
    match schedule.job {
        ScheduleJob::Verify => Ok(Vec::new()),
        ScheduleJob::Backup => Box::pin(backups::expiring(ops, schedule)).await,
        ScheduleJob::Snapshot => {
            let expired = snapshot_job::expired(ops, schedule, &schedule.keep).await?;
            let expiring = expired.into_iter().map(|snapshot| Expiring {
                device: snapshot.device,
                name: snapshot.name,
                created: snapshot.created,
            });
            Ok(expiring.collect())
        }
    }
}
