//! VM schedules and the state of their runs, as two shared records. Cluster backups include only the first.

use std::collections::BTreeMap;

use ::schedules::{Timing, retry_time};
use api::vm_backups::{VmSchedule, VmScheduleView};
use api::{Code, Problem, Result, problem};
use cluster::Command;
use cluster::inventory::selected_tag;
use cluster::model::{Life, NodeId};
use jiff::Timestamp;
use node::records::RecordError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::definition::Definition;
use super::{catalog, limits};
use crate::{Node, database, look};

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
    /// When a run last began to prove all its backups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) proved: Option<Timestamp>,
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
    let run = read::<Runs>(node, RUNS).ok()?.1.remove(&schedule.name)?;
    let regular = timing(schedule).next_run(run.ended?)?;
    run.retry.filter(|_| regular > node.now())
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

pub(super) const fn timing(schedule: &VmSchedule) -> Timing {
    Timing(schedule.every, schedule.at, schedule.paused)
}

/// The revision and content of a record.
pub(super) fn read<T: Default + DeserializeOwned>(node: &Node, name: &str) -> Result<(u64, T)> {
    let (revision, json) = node.record(name).map_err(|error| problem(&error))?;
    let content = json
        .map(serde_json::from_value)
        .transpose()
        .map_err(|_| problem(&RecordError::Unreadable(name.to_owned())))?;
    Ok((revision, content.unwrap_or_default()))
}

/// Changes a record by compare-and-swap.
pub(super) async fn update<T: Default + DeserializeOwned + Serialize + Send + Sync>(
    node: &Node,
    record: &'static str,
    edit: &(dyn Fn(&mut T) -> Result<()> + Sync),
) -> Result<()> {
    for _ in 0..limits::RECORD_ATTEMPTS {
        let (revision, mut content) = read(node, record)?;
        edit(&mut content)?;
        match node
            .set_record(record, revision, serde_json::json!(content))
            .await
        {
            Err(RecordError::Conflict(_)) => {}
            result => return result.map_err(|error| problem(&error)),
        }
    }
    Err(problem(&RecordError::Conflict(record.to_owned())))
}

/// The command that changes a record, unless another change comes first.
pub(super) fn rewriting<T: Default + DeserializeOwned + Serialize>(
    node: &Node,
    record: &str,
    edit: &dyn Fn(&mut T) -> Result<()>,
) -> Result<Command> {
    let (revision, mut content) = read(node, record)?;
    edit(&mut content)?;
    node.record_command(record, revision, &serde_json::json!(content))
        .map_err(|error| problem(&error))
}

/// The commands that give a VM its new name in the schedules and their retries.
pub(crate) fn renaming(node: &Node, old: &str, new: &str) -> Result<[Command; 2]> {
    let rename = |vms: &mut Vec<String>| {
        if vms.iter().any(|vm| vm == old) {
            vms.retain(|vm| vm != old && vm != new);
            vms.push(new.to_owned());
        }
    };
    let schedules = rewriting(node, SCHEDULES, &|all: &mut Schedules| {
        all.values_mut().for_each(|it| rename(&mut it.schedule.vms));
        Ok(())
    });
    let runs = rewriting(node, RUNS, &|runs: &mut Runs| {
        for (name, run) in runs {
            // A run has its own list of names.
            if run.running_on(node).is_some()
                && view(node, name).is_ok_and(|it| {
                    look(node, |state| super::scheduled_run::vms(state, &it.schedule))
                        .0
                        .iter()
                        .any(|vm| vm == old)
                })
            {
                return Err(
                    problem!(InUse, "cannot rename VM {old}: schedule {name} is running")
                        .next("wait for the run to end"),
                );
            }
            run.retry
                .iter_mut()
                .for_each(|retry| rename(&mut retry.vms));
        }
        Ok(())
    });
    Ok([schedules?, runs?])
}

/// All schedules, from this node's replica.
pub(crate) fn views(node: &Node) -> Result<Vec<VmScheduleView>> {
    let (_, schedules) = read::<Schedules>(node, SCHEDULES)?;
    let (_, mut runs) = read::<Runs>(node, RUNS)?;
    let view = |Stored { schedule, created }| {
        let run = runs.remove(&schedule.name).unwrap_or_default();
        let retry = run
            .retry
            .as_ref()
            .and_then(|retry| retry_time(retry.number.into(), retry.after));
        VmScheduleView {
            next_run: timing(&schedule).due(run.ended.unwrap_or(created), retry, node.now()),
            running_on: run.running_on(node),
            last_success: run.last_success,
            problem: run.problem,
            schedule,
            created,
        }
    };
    Ok(schedules.into_values().map(view).collect())
}

pub(crate) fn view(node: &Node, name: &str) -> Result<VmScheduleView> {
    views(node)?
        .into_iter()
        .find(|view| view.schedule.name == name)
        .ok_or_else(|| unknown(name))
}

pub(super) fn no_vm_has(tag: &str) -> Problem {
    problem!(NotFound, "no VM has the tag {tag}").next("add it to a VM with `sanctum vm tag`")
}

fn unknown(name: &str) -> Problem {
    problem!(NotFound, "VM schedule {name} does not exist")
        .next("check the name with `sanctum vm schedule list`")
}

/// Checks only what differs from `old`, so that a schedule can be paused while its SAN is down.
async fn check(node: &Node, new: &VmSchedule, old: Option<&VmSchedule>) -> Result<()> {
    if new.lock_days > 0 || new.delete_when_full {
        let max = settings::limits::LOCK_DAYS_MAX;
        if new.repository.is_some() || new.lock_days > max {
            let what = format!(
                "only a snapshot schedule can lock snapshots, for at most {max} days, or delete them when the pool is full"
            );
            return Err(Problem::new(Code::InvalidRequest, what));
        }
        // Those releases cannot read a schedule with these settings.
        let outdated = look(node, |state| {
            state
                .nodes
                .values()
                .find(|it| it.version.starts_with("0.1."))
                .map(|it| it.name.clone())
        });
        if let Some(name) = outdated {
            let what = format!("node {name} runs a release without these schedule options");
            return Err(Problem::new(Code::Refused, what).next("upgrade all nodes first"));
        }
    }
    if new.prove.is_some() || new.boot_timeout.is_some() {
        database::require_sites_level(node, "a backup proof")?;
        super::proof::boot_time(new.boot_timeout)?;
        if new.repository.is_none() {
            return Err(
                problem!(InvalidRequest, "only a backup schedule can prove backups")
                    .next("add --repository"),
            );
        }
    }
    for (index, vm) in new.vms.iter().enumerate() {
        if new.vms[..index].contains(vm) {
            return Err(problem!(InvalidRequest, "VM {vm} is listed twice"));
        }
        if old.is_none_or(|old| !old.vms.contains(vm)) {
            look(node, |state| match selected_tag(vm) {
                Some(tag) if state.roles.values().any(|it| it.labels.tags.contains(&tag)) => Ok(()),
                Some(tag) => Err(no_vm_has(&tag)),
                None => Definition::of(state, vm).map(drop),
            })?;
        }
    }
    if new.repository.is_some() && old.is_none_or(|old| old.repository != new.repository) {
        catalog::repositories(node, None, new.repository.as_deref()).await?;
    }
    Ok(())
}

pub(crate) async fn add(node: &Node, schedule: &VmSchedule) -> Result<()> {
    let (name, max) = (&schedule.name, limits::SCHEDULE_NAME_MAX);
    if name.len() > max || san_config::snapshot::check_name(name).is_err() {
        return Err(problem!(InvalidRequest, "invalid schedule name {name:?}")
            .next(format!("use 1 to {max} letters, digits, \"-\", \"_\" and \".\", starting with a letter or digit")));
    }
    if look(node, |state| state.pools.is_empty()) {
        return Err(problem!(Refused, "VM schedules need a pool")
            .next("add one with `sanctum cluster pool add`"));
    }
    check(node, schedule, None).await?;
    update(node, SCHEDULES, &|all: &mut Schedules| {
        if all.contains_key(name) {
            return Err(problem!(AlreadyExists, "VM schedule {name} already exists")
                .next("change it with `sanctum vm schedule set`"));
        }
        if all.len() >= limits::SCHEDULES_MAX {
            return Err(problem!(
                Refused,
                "too many VM schedules: the limit is {}",
                limits::SCHEDULES_MAX
            )
            .next("put several VMs in one schedule"));
        }
        let stored = Stored {
            schedule: schedule.clone(),
            created: node.now(),
        };
        all.insert(name.clone(), stored);
        Ok(())
    })
    .await
}

pub(crate) async fn replace(node: &Node, name: &str, schedule: &VmSchedule) -> Result<()> {
    if schedule.name != name {
        return Err(
            problem!(InvalidRequest, "a schedule cannot be renamed").next("create a new schedule")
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

pub(crate) async fn remove(node: &Node, name: &str) -> Result<()> {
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
