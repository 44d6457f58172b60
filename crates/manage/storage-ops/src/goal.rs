//! The tasks that follow a change of the storage, also after a restart of the service.

use api::task::{ObjectType, Task, TaskKind};
use api::{Result, problem};
use boxed::BoxFuture;
use changes::By;
use cluster::storage::{Scheme, Stage, Storage};
use serde::{Deserialize, Serialize};
use storage_rules::report::{Reports, facts};
use tasks::Running;
use tokio::time::sleep;
use user_text::size::show;

use crate::{StorageOps, limits};

const CONTINUES: &str = "the site keeps trying; follow it with `sanctum storage status`";

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Goal {
    /// The disks with these UUIDs are in use, and those with these numbers are gone.
    StorageLayout {
        added: Vec<String>,
        removed: Vec<u32>,
        scheme: Scheme,
    },
    /// The storage with this UUID is gone.
    StorageDestroyed(String),
}

/// Starts a task, and records who asked for it.
pub(crate) fn start(
    ops: &StorageOps,
    by: &By,
    kind: TaskKind,
    verb: &str,
    pool: &str,
    work: Box<dyn FnOnce(Running) -> BoxFuture<'static, Result<()>>>,
) -> Result<Task> {
    let what = format!("{verb} replicated storage {pool}");
    let task = ops.san.tasks().spawn(
        by.task(kind, [ObjectType::Pool.named(pool)], what.clone()),
        work,
    )?;
    ops.san
        .record(by, "storage-changed", pool, format!("began to {what}"));
    Ok(task)
}

/// Continues to follow the changes whose tasks were interrupted.
pub fn resume_tasks(ops: &StorageOps) {
    ops.san
        .tasks()
        .resume(|goal: Goal, running| goal.follow(ops.clone(), running));
}

fn describe(view: api::storage::StorageView) -> String {
    format!(
        "pool {} has {} of usable space; {}",
        view.pool.unwrap_or_default(),
        show(view.usable),
        view.summary
    )
}

/// A service that stops keeps the goal for its next start, so this then never returns.
async fn canceled(ops: &StorageOps) -> api::Problem {
    if ops.san.tasks().is_closed() {
        std::future::pending::<()>().await;
    }
    problem!(Cancelled, "stopped waiting, but the change continues")
        .next("follow it with `sanctum storage status`")
}

impl Goal {
    /// Fails if the site does not work towards this goal.
    fn is_reached(&self, storage: Option<&Storage>) -> Result<bool> {
        let (is_wanted, is_reached) = match (self, storage) {
            (Self::StorageDestroyed(fsid), Some(it)) if it.layout.fsid == *fsid => {
                (it.layout.stage > Stage::Active, false)
            }
            (Self::StorageDestroyed(_), _) => (true, true),
            (Self::StorageLayout { .. }, None) => (false, false),
            (
                Self::StorageLayout {
                    added,
                    removed,
                    scheme,
                },
                Some(Storage {
                    layout, progress, ..
                }),
            ) => {
                let kept = || layout.members().flat_map(|host| host.kept_disks());
                let has_disks = added
                    .iter()
                    .all(|uuid| kept().any(|disk| disk.uuid == *uuid))
                    && !kept().any(|disk| removed.contains(&disk.number));
                let is_finished = (progress.revision, &progress.step) == (layout.revision, &None);
                if is_finished
                    && layout
                        .disks()
                        .any(|(host, disk)| host.lost && removed.contains(&disk.number))
                {
                    return Err(problem!(
                        Refused,
                        "the disks of a lost server stay listed until another server has their data"
                    )
                    .next("add one with `sanctum storage disk add`"));
                }
                (
                    has_disks && layout.scheme == *scheme && layout.stage <= Stage::Active,
                    is_finished,
                )
            }
        };
        is_wanted.then_some(is_reached).ok_or_else(|| {
            problem!(
                Refused,
                "the change was interrupted before it began, or another change replaced it"
            )
            .next("check `sanctum storage status`, then repeat the command")
        })
    }

    /// Whether the added disks run and have their data. The leader does not wait for a disk that is down.
    fn is_filled(&self, storage: &Storage, reports: &Reports) -> bool {
        let Self::StorageLayout { added, .. } = self else {
            return true;
        };
        let mut new = storage
            .layout
            .disks()
            .filter(|(_, disk)| added.contains(&disk.uuid));
        new.all(|(host, disk)| {
            facts(reports).is_some_and(|facts| {
                facts.up.contains(&disk.number)
                    && facts
                        .data
                        .as_ref()
                        .is_some_and(|data| !data.receivers.contains(&host.id))
            })
        })
    }

    /// Waits for as long as the change makes progress.
    #[boxed::future]
    pub(crate) async fn follow(self, ops: StorageOps, running: Running) -> Result<()> {
        let (mut revision, mut advanced, mut worked, mut most) = (0, tasks::now(), tasks::now(), 0);
        let mut unfilled: Option<std::time::Instant> = None;
        let mut steps = std::collections::BTreeSet::new();
        let mut step = "wait for the leader".to_owned();
        loop {
            if let Ok(site) = ops.site()
                && site.sync().await.is_ok()
            {
                let (storage, reports) = (site.storage().ok(), ops.reports());
                let is_reached = self.is_reached(storage.as_ref())?;
                let view = storage
                    .as_ref()
                    .map(|it| storage_rules::view::view(it, &reports))
                    .filter(|_| matches!(self, Self::StorageLayout { .. }));
                let is_filled = storage
                    .as_ref()
                    .is_none_or(|it| self.is_filled(it, &reports));
                if is_reached && !is_filled {
                    unfilled = Some(tasks::now());
                }
                // The first statistics after a disk's return do not show what it lacks.
                if unfilled.is_some_and(|at| {
                    crate::state::millis(at.elapsed()) < storage_rules::limits::FACTS_AGE_MAX
                }) {
                    "wait until the new disks have their data".clone_into(&mut step);
                } else if is_reached && view.as_ref().is_none_or(|it| it.copies.is_some()) {
                    running.conclude(&view.map_or_else(
                        || "the replicated storage was destroyed".to_owned(),
                        describe,
                    ));
                    return Ok(());
                }
                let Storage {
                    layout, progress, ..
                } = storage.unwrap_or_default();
                let copying = facts(&reports)
                    .and_then(|it| it.data.as_ref())
                    .filter(|it| !it.receivers.is_empty() && !it.stalled);
                let is_new = steps.insert(progress.step.clone());
                if std::mem::replace(&mut revision, layout.revision) != revision
                    || is_new
                    || copying.is_some()
                {
                    advanced = tasks::now();
                }
                if let Some(data) = copying {
                    most = data.to_copy.max(most);
                    running.progress(most - data.to_copy, most);
                }
                match progress.error.filter(|_| progress.revision == revision) {
                    Some(error) if worked.elapsed() > limits::ERROR_TIME => {
                        return Err(problem!(Refused, "the change cannot continue: {error}")
                            .next(CONTINUES));
                    }
                    Some(_) => {}
                    None => worked = tasks::now(),
                }
                step = progress.step.unwrap_or(step);
            }
            if advanced.elapsed() > limits::IDLE_TIME {
                return Err(
                    problem!(TimedOut, "the change makes no progress at the step: {step}")
                        .next(CONTINUES),
                );
            }
            if !running.step(&step) {
                return Err(canceled(&ops).await);
            }
            sleep(limits::POLL / 2).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use api::host_setup::SpareDisk;
    use storage_rules::layout::{add_disk, add_host};
    use storage_rules::report::{Data, Facts, Report};

    use super::*;

    #[test]
    fn a_new_disk_counts_only_once_it_is_up_and_has_its_data() {
        let (mut storage, uuid) = (Storage::default(), "new".to_owned());
        let index = add_host(&mut storage.layout, "c", [0; 4].into());
        let disk = SpareDisk {
            name: "sdb".to_owned(),
            size: 1 << 40,
            model: String::new(),
            serial: String::new(),
            contents: None,
            reusable: false,
        };
        add_disk(&mut storage.layout, index, &disk, uuid.clone()).unwrap();
        let goal = Goal::StorageLayout {
            added: vec![uuid],
            removed: Vec::new(),
            scheme: Scheme::Three,
        };
        let is_filled = |up: &[u32], receivers: Option<&[u32]>| {
            let facts = Facts {
                up: up.iter().copied().collect(),
                data: receivers.map(|hosts| Data {
                    receivers: hosts.iter().copied().collect(),
                    ..Data::default()
                }),
                ..Facts::default()
            };
            let report = Report {
                facts: Some(facts),
                ..Report::default()
            };
            goal.is_filled(&storage, &[(0, report)].into())
        };
        assert!(is_filled(&[0], Some(&[])));
        assert!(!is_filled(&[], Some(&[])));
        assert!(!is_filled(&[0], Some(&[0])));
        assert!(!is_filled(&[0], None));
        assert!(!goal.is_filled(&storage, &Reports::new()));
    }
}
