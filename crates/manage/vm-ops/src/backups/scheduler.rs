//! Runs VM schedules.
//!
//! The leader starts the schedules that are due. A run is claimed in the cluster database, so it continues through a
//! change of leader and does not start twice. If its node fails, the schedule is still due and runs again.

use std::sync::{Arc, Weak};

use ::schedules::{Entry, Source};
use api::task::{ObjectType, Task, TaskKind};
use api::vm_backups::VmSchedule;
use api::{Code, Problem, Result, problem};
use changes::By;
use host_ops::accounts::by_service;

use super::schedules::{self, RUNS, Retry, Runs};
use super::{limits, scheduled_run};
use crate::service::{VmOps, task};
use crate::{Node, look};

/// Runs the cluster's VM schedules until the future is dropped.
#[boxed::future]
pub(crate) async fn follow(ops: VmOps) {
    ::schedules::run(Schedules(ops, tasks::ticks(limits::SCHEDULE_TICK))).await;
}

struct Schedules(VmOps, tokio::time::Interval);

impl Source for Schedules {
    const RUNS_MAX: usize = 1;

    async fn next(&mut self) -> Vec<Entry> {
        self.1.tick().await;
        let Ok(node) = self.0.node() else {
            return Vec::new();
        };
        if let Err(error) = release_abandoned(&self.0, &node).await {
            tracing::debug!(%error, "cannot start the VM schedules");
            return Vec::new();
        }
        let entries = schedules::views(&node)
            .into_iter()
            .flatten()
            .map(|view| Entry {
                is_snapshot: view.schedule.repository.is_none(),
                due: view.next_run.filter(|_| node.leads()),
                is_running: view.running_on.is_some(),
                resources: Vec::new(),
                name: view.schedule.name,
            });
        entries.collect()
    }

    async fn start(&self, name: &str) -> bool {
        let Ok(node) = self.0.node() else {
            return false;
        };
        let Ok(view) = schedules::view(&node, name) else {
            return false;
        };
        let by = by_service(format!("VM schedule {name}"));
        let retry = schedules::due_retry(&node, &view.schedule);
        start(&self.0, by, view.schedule, retry).await.is_ok()
    }
}

/// Releases this node's claims that have no task, as after a restart of the service.
pub(crate) async fn release_abandoned(ops: &VmOps, node: &Node) -> Result<()> {
    let release = |runs: &mut Runs| {
        let mut active = ops.runs.lock();
        active.retain(|run| run.strong_count() > 0);
        let mut released = false;
        for (name, run) in runs {
            let mut running = active.iter().filter_map(Weak::upgrade);
            if run.node == node.id() && !running.any(|own| *own == **name) {
                released |= run.node.take().is_some();
            }
        }
        released
    };
    if schedules::read(node, RUNS).is_ok_and(|(_, mut runs)| release(&mut runs)) {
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
    ops: &VmOps,
    by: By,
    schedule: VmSchedule,
    retry: Option<Retry>,
) -> Result<Task> {
    let (node, name) = (ops.node()?, Arc::<str>::from(schedule.name.as_str()));
    ops.runs.lock().push(Arc::downgrade(&name));
    schedules::update(&node, RUNS, &|runs: &mut Runs| {
        let run = runs.entry(schedule.name.clone()).or_default();
        if let Some(runner) = run.running_on(&node) {
            return Err(
                problem!(InUse, "VM schedule {name} is already running on {runner}")
                    .next("wait for the run to end"),
            );
        }
        run.node = node.id();
        Ok(())
    })
    .await?;
    let (own, objects) = (ops.clone(), [ObjectType::VmSchedule.named(&name)]);
    let new_task = task(TaskKind::Run, objects, format!("run VM schedule {name}"));
    ops.spawn(by, new_task, |node, running| async move {
        let (mut vms, skipped) = look(&node, |state| scheduled_run::vms(state, &schedule));
        vms.retain(|vm| retry.as_ref().is_none_or(|retry| retry.vms.contains(vm)));
        let mut next = Retry {
            vms: Vec::new(),
            after: node.now(),
            is_partial: retry.as_ref().is_some_and(|retry| retry.is_partial),
            number: retry.map_or(1, |retry| retry.number + 1),
        };
        let run = scheduled_run::run(&node, &own.events, &schedule, &vms, &mut next, &running);
        let result = Box::pin(run).await;
        // A run that a stop of the service interrupts stays due.
        if result.is_ok() || !own.tasks.is_closed() {
            if schedules::timing(&schedule)
                .next_run(next.after)
                .is_some_and(|due| due <= node.now())
            {
                let what = format!(
                    "VM schedule {name} skipped a run, because its previous run had not ended"
                );
                own.events
                    .record(events::Draft::warning("schedule-skipped", &name, &what));
            }
            record(&node, &name, result.as_ref().err(), &next).await?;
        }
        result?;
        running.set_goal(&crate::goal::Goal::Reached).await;
        let mut lines = vec![format!(
            "ran VM schedule {name} for {} VM{}",
            vms.len(),
            if vms.len() == 1 { "" } else { "s" }
        )];
        let warn = |vm| format!("warning: skipped VM {vm}, whose disks are not in a pool");
        lines.extend(skipped.iter().map(warn));
        Ok(lines.join("; "))
    })
}

/// Ends a run. `next` is the retry that would follow it.
async fn record(node: &Node, name: &str, problem: Option<&Problem>, next: &Retry) -> Result<()> {
    let retries = !next.vms.is_empty()
        && ::schedules::retry_time(next.number.into(), next.after).is_some()
        && problem.is_some_and(|problem| problem.code != Code::Cancelled);
    schedules::update(node, RUNS, &|runs: &mut Runs| {
        if let Some(run) = runs.get_mut(name).filter(|run| run.node == node.id()) {
            let now = node.now();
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
                let start = problem.what.chars().take(limits::PROBLEM_CHARS_MAX);
                run.problem = Some(start.collect());
            } else if !next.is_partial {
                (run.problem, run.last_success) = (None, Some(now));
            }
        }
        Ok(())
    })
    .await
}
