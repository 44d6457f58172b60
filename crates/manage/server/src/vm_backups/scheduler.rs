//! Runs VM schedules.
//!
//! The leader starts the schedules that are due. A run is claimed in the cluster database, so it continues through a
//! change of leader and does not start twice. If its node fails, the schedule is still due and runs again.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use api::view::Task;
use api::vm_backups::{NewVmBackup, VmSchedule};
use api::{Code, Problem};
use changes::By;
use cluster::State;
use cluster_ops::members::look;
use jiff::Timestamp;
use node::node::Node;
use pool_ops::volume_of;
use tasks::Running;
use tokio::time::timeout;

use super::backup::Backup;
use super::definition::Definition;
use super::remote::Request;
use super::schedules::{self, RUNS, Runs};
use super::{limits, snapshots};
use crate::app::App;
use crate::schedules::by_service;
use crate::vm_create;
use crate::vm_snapshot::Group;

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
            start(app, by, view.schedule.clone()).await?;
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

/// Starts a run as a task of this node, unless the schedule is running.
pub(crate) async fn start(app: &App, by: By, schedule: VmSchedule) -> Result<Task, Problem> {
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
            let result = Box::pin(run(&node, &schedule, &running)).await;
            // A run that a stop of the service interrupts stays due.
            if result.is_ok() || !tasks.is_closed() {
                record(&node, &name, result.as_ref().err()).await?;
            }
            result.map(|count| {
                format!(
                    "ran VM schedule {name} for {count} VM{}",
                    if count == 1 { "" } else { "s" }
                )
            })
        },
    )
}

async fn record(node: &Node, name: &str, problem: Option<&Problem>) -> Result<(), Problem> {
    schedules::update(node, RUNS, &|runs: &mut Runs| {
        if let Some(run) = runs.get_mut(name).filter(|run| run.node == node.id()) {
            (run.node, run.ended) = (None, Some(Timestamp::now()));
            run.problem = problem.map(|problem| {
                problem
                    .what
                    .chars()
                    .take(limits::PROBLEM_CHARS_MAX)
                    .collect()
            });
            if problem.is_none() {
                run.last_success = run.ended;
            }
        }
        Ok(())
    })
    .await
}

fn vms(state: &State, schedule: &VmSchedule) -> Vec<String> {
    if !schedule.vms.is_empty() {
        return schedule.vms.clone();
    }
    let is_in_pool = |name: &&String| {
        Definition::of(state, name).is_ok_and(|vm| {
            vm.disks()
                .any(|(on, disk)| vm.has_data(on) && volume_of(state, disk).is_ok())
        })
    };
    state.roles.keys().filter(is_in_pool).cloned().collect()
}

/// Whether the policy still applies. It can change during a long run.
fn may_expire(node: &Node, schedule: &VmSchedule) -> bool {
    !schedule.paused
        && !schedule.keep.keeps_all()
        && schedules::view(node, &schedule.name).is_ok_and(|view| view.schedule == *schedule)
}

/// Returns the number of VMs. A VM that fails keeps its old snapshots or backups, and does not stop the others.
async fn run(node: &Node, schedule: &VmSchedule, running: &Running) -> Result<usize, Problem> {
    let vms = look(node, |state| vms(state, schedule));
    let (mut failures, mut by_san) = (Vec::new(), BTreeMap::new());
    let mut retries = 0..limits::BUSY_RETRIES;
    for vm in &vms {
        let result = loop {
            let result =
                match schedule.repository {
                    None => snapshot(node, schedule, vm, running).await,
                    Some(_) => back_up(node, schedule, vm, running).await.map(
                        |Backup { remote, order }| {
                            let (_, uuids) = by_san
                                .entry(remote.san.clone())
                                .or_insert((remote, Vec::new()));
                            uuids.push(order.uuid);
                        },
                    ),
                };
            if !result
                .as_ref()
                .is_err_and(|problem| problem.code == Code::Busy)
                || retries.next().is_none()
            {
                break result;
            }
            running.step(&format!("waiting to try VM {vm} again"));
            if timeout(limits::BUSY_PAUSE, running.cancelled())
                .await
                .is_ok()
            {
                break result;
            }
        };
        if running.is_cancelled() {
            return Err(Problem::new(Code::Cancelled, "the run was canceled"));
        }
        failures.extend(
            result
                .err()
                .map(|problem| format!("{vm}: {}", problem.what)),
        );
    }
    for (remote, uuids) in by_san.into_values() {
        if let Some(repository) = schedule.repository.clone()
            && may_expire(node, schedule)
        {
            running.step("deleting old backups");
            let request = Request::Expire {
                repository,
                schedule: schedule.name.clone(),
                uuids,
                keep: schedule.keep,
            };
            let failure = remote.run(node, request, running).await.err();
            failures.extend(
                failure.map(|problem| format!("cannot delete old backups: {}", problem.what)),
            );
        }
    }
    match failures.is_empty() {
        true => Ok(vms.len()),
        false => Err(
            Problem::new(Code::Refused, failures.join("; ")).next(format!(
                "fix the cause, then run `sanctum vm schedule run {}`",
                schedule.name
            )),
        ),
    }
}

async fn back_up(
    node: &Node,
    schedule: &VmSchedule,
    vm: &str,
    running: &Running,
) -> Result<Backup, Problem> {
    let new = NewVmBackup {
        repository: schedule.repository.clone(),
        full: false,
    };
    let mut backup = Backup::plan(node, vm, &new).await?;
    backup.order.schedule = Some(schedule.name.clone());
    backup.run(node, running).await?;
    Ok(backup)
}

async fn snapshot(
    node: &Node,
    schedule: &VmSchedule,
    vm: &str,
    running: &Running,
) -> Result<(), Problem> {
    // The cluster could never delete the snapshot of a disk outside its pools.
    look(node, |state| {
        let vm = Definition::of(state, vm)?;
        vm.disks()
            .filter(|(on, _)| !vm.is_cdrom(on))
            .try_for_each(|(_, disk)| volume_of(state, disk).map(drop))
    })?;
    let name = format!(
        "{}-{}",
        schedule.name,
        Timestamp::now().strftime("%Y%m%dT%H%M%S%.3fZ")
    );
    let mut group = Group::of(node, vm, &name).await?;
    group.schedule = Some(schedule.name.clone());
    group.check(node).await?;
    group.create(node, running).await?;
    if !may_expire(node, schedule) {
        return Ok(());
    }
    let mut own = snapshots::of_vm(node, vm).await?;
    // Snapshots that a wrong clock dated after the new one must not displace it.
    let newest = own
        .iter()
        .find(|one| one.view.name == name && one.view.problem.is_none())
        .map(|one| one.view.created);
    own.retain(|one| one.view.schedule == group.schedule && Some(one.view.created) <= newest);
    let (good, incomplete): (Vec<_>, Vec<_>) =
        own.iter().partition(|one| one.view.problem.is_none());
    let expired_of = |all: &[&snapshots::Snapshot]| {
        tasks::retention::expired(
            &schedule.keep,
            &Vec::from_iter(all.iter().map(|one| one.view.created)),
        )
    };
    let mut expired = Vec::from_iter(expired_of(&good).into_iter().map(|index| good[index]));
    // An incomplete snapshot displaces no other. It stays as long as it would have, for the disks that it still has.
    if !incomplete.is_empty() {
        let aged = expired_of(&Vec::from_iter(&own))
            .into_iter()
            .map(|index| &own[index]);
        expired.extend(aged.filter(|one| one.view.problem.is_some()));
    }
    for one in expired {
        if look(node, |state| one.check_deletable(state)).is_ok() {
            one.delete(node).await?;
        }
    }
    Ok(())
}
