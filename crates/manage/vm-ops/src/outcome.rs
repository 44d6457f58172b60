//! Determines the outcome of the tasks that a stop of the service interrupted.

use api::cluster_pools::PoolDiskState;
use api::task::Task;
use api::{Code, Problem, Result, problem};
use peer_api::backups::Backups;
use tasks::Running;
use tokio::time::sleep;

use crate::backups::{catalog, snapshots};
use crate::devices::Vm;
use crate::goal::Goal;
use crate::{Node, San, VmOps, cleanup, limits, look, monitor};

/// Ends the interrupted tasks of this crate in the background, once the node has quorum.
pub fn resume_tasks(ops: &VmOps) {
    ops.tasks.resume(|goal: Goal, running| {
        let ops = ops.clone();
        Box::pin(async move {
            let node = with_quorum(&ops).await?;
            // After this, a commit that was on its way can no longer take effect.
            cleanup::discard_abandoned(&node).await;
            loop {
                match check(&node, &goal, &running).await {
                    Err(problem) if problem.code == Code::Busy => sleep(limits::DELETE_RETRY).await,
                    result => return result?.then_some(()).ok_or_else(tasks::interrupted),
                }
            }
        })
    });
}

async fn with_quorum(ops: &VmOps) -> Result<Node> {
    loop {
        match ops.node() {
            Ok(node) if node.catch_up().await.is_ok() => return Ok(node),
            Err(problem) if problem.code == Code::NotFound => return Err(unknown(&problem.what)),
            _ => sleep(limits::SWEEP).await,
        }
    }
}

fn unknown(why: &str) -> Problem {
    let what = format!("the service stopped during the task, and its outcome is unknown: {why}");
    Problem::new(Code::Internal, what)
        .next("check the task's objects before you repeat the command")
}

/// Whether the goal was reached. Fails as busy if that is not decided yet.
#[boxed::future]
async fn check(node: &Node, goal: &Goal, running: &Running) -> Result<bool> {
    match goal {
        Goal::Reached => Ok(true),
        Goal::Commit(changes) => match (
            look(node, |state| changes.found(state)),
            &changes.device_change,
        ) {
            (_, Some((vm, id))) if look(node, |state| changes.has_device_change(state)) => {
                Vm::find(node.clone(), vm.clone(), running.clone())?
                    .resume(id)
                    .await
                    .map(|()| true)
            }
            ((true, false), _) => Err(unknown("only a part of its changes is in effect")),
            (_, Some(_)) => Err(unknown("the VM has no record of the change")),
            ((_, all), _) => Ok(all),
        },
        Goal::HasSnapshot(of, name) | Goal::NoSnapshot(of, name) => {
            let exists = matches!(goal, Goal::HasSnapshot(..));
            let all = match snapshots::of(node, of).await {
                Err(problem) if problem.code != Code::Busy => return Err(unknown(&problem.what)),
                all => all?,
            };
            match snapshots::find(all, name) {
                Ok(snapshot) if snapshot.is_changing() => {
                    Err(problem!(Busy, "the SAN is working on the snapshot"))
                }
                Ok(snapshot) => Ok(exists && snapshot.view.problem.is_none()),
                Err(_) => Ok(!exists),
            }
        }
        Goal::SanTask(host, task) => {
            let san = San::at(node, host.clone());
            match san.follow(task.clone(), false).await {
                Err(problem) if problem.code == Code::NotFound && task.0 == 0 => Ok(false),
                Err(problem) if problem.code != Code::Busy => Err(unknown(&problem.what)),
                // The failure of the SAN's task is final.
                Ok(Task {
                    problem: Some(it), ..
                }) if it.code == Code::Busy => Err(problem!(Refused, "{}", it.what)),
                task => san.wait(task, running).await.map(|_| true),
            }
        }
        Goal::NoBackup(repository, id) => {
            let (found, skipped) = catalog::search(node, None, Some(repository)).await?;
            if let Some(place) = skipped.first() {
                return Err(unknown(&format!("cannot search {place}")));
            }
            let all = catalog::list(node, &found).await?;
            Ok(all.iter().all(|(backup, _)| backup.id != *id))
        }
        Goal::NoOrphan(pool, id) => match monitor::view(node, pool).await? {
            view if view.error.is_some() => Err(problem!(Busy, "the SAN does not respond")),
            view => Ok(view
                .disks
                .iter()
                .all(|disk| disk.id != *id || disk.state == PoolDiskState::Deleting)),
        },
    }
}
