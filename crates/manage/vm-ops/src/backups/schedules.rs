//! VM schedules and the state of their runs, as two shared records. Cluster backups include only the first.

use std::collections::BTreeMap;

use api::vm_backups::{VmSchedule, VmScheduleView};
use api::{Code, Problem};
use cluster::model::{Life, NodeId};
use cluster_ops::members::look;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use node::node::Node;
use node::records::RecordError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::definition::Definition;
use super::{catalog, limits};

const SCHEDULES: &str = "vm-schedules";
pub(super) const RUNS: &str = "vm-schedules-state";

type Schedules = BTreeMap<String, Stored>;
pub(super) type Runs = BTreeMap<String, Run>;

#[derive(Deserialize, Serialize)]
struct Stored {
    schedule: VmSchedule,
    created: Timestamp,
}

#[derive(Clone, Default, Deserialize, Serialize)]
pub(super) struct Run {
    /// The node that has started a run and not yet ended it.
    pub(super) node: Option<NodeId>,
    /// End of the last run that was not a retry.
    pub(super) ended: Option<Timestamp>,
    pub(super) last_success: Option<Timestamp>,
    pub(super) problem: Option<String>,
    pub(super) retry: Option<Retry>,
}

/// A further run for the VMs that failed.
#[derive(Clone, Deserialize, Serialize)]
pub(crate) struct Retry {
    pub(super) vms: Vec<String>,
    /// Counts from 1.
    pub(super) number: u8,
    /// End of the run before it.
    pub(super) after: Timestamp,
    /// The regular run also had a failure that a retry does not cover.
    pub(super) is_partial: bool,
}

/// The retry of a due schedule, unless its regular run is due too.
pub(super) fn due_retry(node: &Node, schedule: &VmSchedule) -> Option<Retry> {
    let run = node.record::<Runs>(RUNS).ok()?.1.remove(&schedule.name)?;
    let regular =
        tasks::calendar::next_run(&TimeZone::system(), schedule.every, schedule.at, run.ended?)?;
    run.retry.filter(|_| regular > Timestamp::now())
}

impl Run {
    /// The name of the node that runs the schedule. A run ends with the failure of its node.
    pub(super) fn running_on(&self, node: &Node) -> Option<String> {
        look(node, |state| {
            let runner = state.nodes.get(&self.node?)?;
            (runner.life != Life::Down).then(|| runner.name.clone())
        })
    }
}

fn problem(error: &RecordError) -> Problem {
    Problem::new(Code::Refused, error.to_string())
        .next("check `sanctum cluster status`, then try again")
}

/// Changes a record by compare-and-swap.
pub(super) async fn update<T: Default + DeserializeOwned + Serialize + Send + Sync>(
    node: &Node,
    record: &str,
    edit: &(dyn Fn(&mut T) -> Result<(), Problem> + Sync),
) -> Result<(), Problem> {
    for _ in 0..limits::RECORD_ATTEMPTS {
        let (revision, mut content) = node.record(record).map_err(|error| problem(&error))?;
        edit(&mut content)?;
        match node.set_record(record, revision, &content).await {
            Err(RecordError::Conflict(_)) => {}
            result => return result.map_err(|error| problem(&error)),
        }
    }
    Err(problem(&RecordError::Conflict(record.to_owned())))
}

/// All schedules, from this node's replica.
pub(crate) fn views(node: &Node) -> Result<Vec<VmScheduleView>, Problem> {
    let (_, schedules) = node
        .record::<Schedules>(SCHEDULES)
        .map_err(|error| problem(&error))?;
    let (_, mut runs) = node.record::<Runs>(RUNS).map_err(|error| problem(&error))?;
    let view = |Stored { schedule, created }| {
        let run = runs.remove(&schedule.name).unwrap_or_default();
        let (since, now) = (run.ended.unwrap_or(created), Timestamp::now());
        // A time far in the future is from a wrong clock, and must not hold the schedule up.
        let next_run = match since.as_second() - now.as_second()
            > changes::limits::CLOCK_JUMP_SECONDS
        {
            true => Some(now),
            false => {
                tasks::calendar::next_run(&TimeZone::system(), schedule.every, schedule.at, since)
            }
        };
        let retry = run
            .retry
            .as_ref()
            .and_then(|retry| retry.after.checked_add(limits::RUN_RETRY_PAUSE).ok());
        let next_run = next_run.into_iter().chain(retry).min();
        VmScheduleView {
            next_run: next_run.filter(|_| !schedule.paused),
            running_on: run.running_on(node),
            last_success: run.last_success,
            problem: run.problem,
            schedule,
            created,
        }
    };
    Ok(schedules.into_values().map(view).collect())
}

pub(crate) fn view(node: &Node, name: &str) -> Result<VmScheduleView, Problem> {
    views(node)?
        .into_iter()
        .find(|view| view.schedule.name == name)
        .ok_or_else(|| unknown(name))
}

fn unknown(name: &str) -> Problem {
    Problem::new(Code::NotFound, format!("VM schedule {name} does not exist"))
        .next("check the name with `sanctum vm schedule list`")
}

/// Checks only what differs from `old`, so that a schedule can be paused while its SAN is down.
async fn check(node: &Node, new: &VmSchedule, old: Option<&VmSchedule>) -> Result<(), Problem> {
    for (index, vm) in new.vms.iter().enumerate() {
        if new.vms[..index].contains(vm) {
            return Err(Problem::new(
                Code::InvalidRequest,
                format!("VM {vm} is listed twice"),
            ));
        }
        if old.is_none_or(|old| !old.vms.contains(vm)) {
            look(node, |state| Definition::of(state, vm))?;
        }
    }
    if new.repository.is_some() && old.is_none_or(|old| old.repository != new.repository) {
        catalog::repositories(node, None, new.repository.as_deref()).await?;
    }
    Ok(())
}

pub(crate) async fn add(node: &Node, schedule: &VmSchedule) -> Result<(), Problem> {
    let (name, max) = (&schedule.name, limits::SCHEDULE_NAME_MAX);
    if name.len() > max || san_config::snapshot::check_name(name).is_err() {
        return Err(Problem::new(Code::InvalidRequest, format!("invalid schedule name {name:?}"))
            .next(format!("use 1 to {max} letters, digits, \"-\", \"_\" and \".\", starting with a letter or digit")));
    }
    if look(node, |state| state.pools.is_empty()) {
        return Err(Problem::new(Code::Refused, "VM schedules need a pool")
            .next("add one with `sanctum cluster pool add`"));
    }
    check(node, schedule, None).await?;
    update(node, SCHEDULES, &|all: &mut Schedules| {
        if all.contains_key(name) {
            return Err(Problem::new(
                Code::AlreadyExists,
                format!("VM schedule {name} already exists"),
            )
            .next("change it with `sanctum vm schedule set`"));
        }
        if all.len() >= limits::SCHEDULES_MAX {
            return Err(Problem::new(
                Code::Refused,
                format!(
                    "too many VM schedules: the limit is {}",
                    limits::SCHEDULES_MAX
                ),
            )
            .next("put several VMs in one schedule"));
        }
        all.insert(
            name.clone(),
            Stored {
                schedule: schedule.clone(),
                created: Timestamp::now(),
            },
        );
        Ok(())
    })
    .await
}

pub(crate) async fn replace(node: &Node, name: &str, schedule: &VmSchedule) -> Result<(), Problem> {
    if schedule.name != name {
        return Err(
            Problem::new(Code::InvalidRequest, "a schedule cannot be renamed")
                .next("create a new schedule"),
        );
    }
    check(node, schedule, Some(&view(node, name)?.schedule)).await?;
    update(node, SCHEDULES, &|all: &mut Schedules| {
        all.get_mut(name)
            .ok_or_else(|| unknown(name))?
            .schedule
            .clone_from(schedule);
        Ok(())
    })
    .await
}

pub(crate) async fn remove(node: &Node, name: &str) -> Result<(), Problem> {
    update(node, SCHEDULES, &|all: &mut Schedules| {
        all.remove(name).map(drop).ok_or_else(|| unknown(name))
    })
    .await?;
    update(node, RUNS, &|runs: &mut Runs| {
        runs.remove(name);
        Ok(())
    })
    .await
}
