//! Runs VM schedules.
//!
//! The leader starts the schedules that are due. A run is claimed in the cluster database, so it continues through a
//! change of leader and does not start twice. If its node fails, the schedule is still due and runs again.

use std::sync::{Arc, Weak};

use api::view::Task;
use api::vm_backups::VmSchedule;
use api::{Code, Problem};
use changes::By;
use cluster_ops::members::look;
use jiff::Timestamp;
use node::node::Node;

use super::schedules::{self, RUNS, Retry, Runs};
use super::{limits, scheduled_run};
use crate::app::App;
use crate::schedules::by_service;
use crate::vm_create;

/// Runs the cluster's VM schedules until the future is dropped.
#[boxed::future]
pub async fn follow(app: App) {
    let mut ticks = tasks::ticks(limits::SCHEDULE_TICK);
    loop {
        ticks.tick().await;
        if let Some(node) = app.cluster().node()
            && let Err(error) = Box::pin(tick(&app, &node)).await
        {
            tracing::debug!(%error, "cannot start the VM schedules");
        }
    }
}

async fn tick(app: &App, node: &Node) -> Result<(), Problem> {
    release_abandoned(app, node).await?;
    if !node.member().voter().watch().borrow().leads() {
        return Ok(());
    }
    let views = schedules::views(node)?;
    // One snapshot schedule and one backup schedule run at a time.
    for backs_up in [false, true] {
        let alike = || {
            views
                .iter()
                .filter(|view| view.schedule.repository.is_some() == backs_up)
        };
        let due = alike().filter(|view| view.next_run.is_some_and(|next| next <= Timestamp::now()));
        if let Some(view) = due.min_by_key(|view| view.next_run)
            && alike().all(|view| view.running_on.is_none())
        {
            let by = by_service(format!("VM schedule {}", view.schedule.name));
            start(
                app,
                by,
                view.schedule.clone(),
                schedules::due_retry(node, &view.schedule),
            )
            .await?;
        }
    }
    Ok(())
}

/// Releases this node's claims that have no task, as after a restart of the service.
async fn release_abandoned(app: &App, node: &Node) -> Result<(), Problem> {
    let release = |runs: &mut Runs| {
        let mut active = app.schedules().vm_runs.lock();
        active.retain(|run| run.strong_count() > 0);
        let mut released = false;
        for (name, run) in runs {
            if run.node == node.id()
                && !active
                    .iter()
                    .filter_map(Weak::upgrade)
                    .any(|own| *own == **name)
            {
                released |= run.node.take().is_some();
            }
        }
        released
    };
    if node
        .record(RUNS)
        .is_ok_and(|(_, mut runs)| release(&mut runs))
    {
        schedules::update(node, RUNS, &|runs| {
            release(runs);
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// Starts a run as a task of this node, unless the schedule is running. A retry covers only the VMs that failed.
pub(crate) async fn start(
    app: &App,
    by: By,
    schedule: VmSchedule,
    retry: Option<Retry>,
) -> Result<Task, Problem> {
    let (node, name) = (app.node()?, Arc::<str>::from(schedule.name.as_str()));
    app.schedules().vm_runs.lock().push(Arc::downgrade(&name));
    schedules::update(&node, RUNS, &|runs: &mut Runs| {
        let run = runs.entry(schedule.name.clone()).or_default();
        if let Some(runner) = run.running_on(&node) {
            return Err(Problem::new(
                Code::InUse,
                format!("VM schedule {name} is already running on {runner}"),
            )
            .next("wait for the run to end"));
        }
        run.node = node.id();
        Ok(())
    })
    .await?;
    let (tasks, subject) = (app.tasks().clone(), schedule.name.clone());
    vm_create::spawn(
        app,
        by,
        &subject,
        format!("run VM schedule {name}"),
        |running| async move {
            let (mut vms, skipped) = look(&node, |state| scheduled_run::vms(state, &schedule));
            vms.retain(|vm| retry.as_ref().is_none_or(|retry| retry.vms.contains(vm)));
            let mut next = Retry {
                vms: Vec::new(),
                after: Timestamp::now(),
                is_partial: retry.as_ref().is_some_and(|retry| retry.is_partial),
                number: retry.map_or(1, |retry| retry.number + 1),
            };
            let result = Box::pin(scheduled_run::run(
                &node, &schedule, &vms, &mut next, &running,
            ))
            .await;
            // A run that a stop of the service interrupts stays due.
            if result.is_ok() || !tasks.is_closed() {
                record(&node, &name, result.as_ref().err(), &next).await?;
            }
            let mut lines = vec![format!(
                "ran VM schedule {name} for {} VM{}",
                vms.len(),
                if vms.len() == 1 { "" } else { "s" }
            )];
            lines.extend(
                skipped
                    .iter()
                    .map(|vm| format!("warning: skipped VM {vm}, whose disks are not in a pool")),
            );
            result.map(|()| lines.join("; "))
        },
    )
}

/// Ends a run. `next` is the retry that would follow it.
async fn record(
    node: &Node,
    name: &str,
    problem: Option<&Problem>,
    next: &Retry,
) -> Result<(), Problem> {
    let retries = !next.vms.is_empty()
        && next.number <= limits::RUN_RETRIES
        && problem.is_some_and(|problem| problem.code != Code::Cancelled);
    schedules::update(node, RUNS, &|runs: &mut Runs| {
        if let Some(run) = runs.get_mut(name).filter(|run| run.node == node.id()) {
            let now = Timestamp::now();
            run.node = None;
            run.retry = retries.then(|| Retry {
                after: now,
                ..next.clone()
            });
            // A retry does not take the place of a regular run that became due meanwhile.
            if next.number == 1 {
                run.ended = Some(now);
            }
            if let Some(problem) = problem {
                run.problem = Some(
                    problem
                        .what
                        .chars()
                        .take(limits::PROBLEM_CHARS_MAX)
                        .collect(),
                );
            } else if !next.is_partial {
                (run.problem, run.last_success) = (None, Some(now));
            }
        }
        Ok(())
    })
    .await
}
