//! Scheduled runs whose retention policy deletes the previous copy.

use changes::Admin;
use changes::testing::by;
use san_config::snapshot::SnapshotState;
use serde_json::{Value, json};
use step_driver::{Scenario, Steps};

use super::{Operation, Started, body};
use crate::SanOps;
use crate::requests::{backups, schedules};

pub(super) const NAME: &str = "daily";
const UNRECORDED: &str = "of a run that is still due";

/// The schedule's copies. One must always remain.
pub(super) async fn observe(ops: &SanOps) -> String {
    let Ok(view) = schedules::show(ops.clone(), NAME.into()).await else {
        return String::new();
    };
    let snapshots = ops.snapshots().into_iter();
    let mut all = Vec::from_iter(snapshots.map(|it| (it.labels.schedule, it.created)));
    if let Some(repository) = view.schedule.repository {
        let listed = backups::list(ops.clone(), repository).await.unwrap();
        all.extend(listed.into_iter().map(|it| (it.schedule, it.created)));
    }
    all.retain(|(schedule, _)| schedule.is_some());
    assert!(!all.is_empty(), "the schedule has lost its last copy");
    let first_run = ops
        .tasks()
        .list()
        .into_iter()
        .find(|it| it.kind == api::task::TaskKind::Run);
    let first_end = first_run.unwrap().ended;
    let copies = all.iter().map(|(_, created)| match Some(*created) {
        time if time <= first_end => "old",
        time if time <= view.last_success => "new",
        _ => UNRECORDED,
    });
    format!("copies {:?}; ", Vec::from_iter(copies))
}

fn run(ops: SanOps) -> Started {
    Box::pin(async { schedules::run(ops, NAME.into(), by()).await.map(Some) })
}

fn first_run(ops: SanOps, job: &str, repository: &Value) -> Started {
    let new = json!({"name": NAME, "job": job, "repository": repository, "devices": ["disk"], "every": "day", "keep": {"last": 1}});
    Box::pin(async move {
        schedules::add(Admin::clone(&ops), by(), body(new)).await?;
        run(ops).await
    })
}

#[test]
fn expire_a_snapshot() {
    Operation {
        setup: Some(|ops| first_run(ops, "snapshot", &Value::Null)),
        unfinished: Some(UNRECORDED),
        ..Operation::of(run)
    }
    .check();
}

#[test]
fn expire_a_backup() {
    Operation {
        has_backup: true,
        setup: Some(|ops| first_run(ops, "backup", &json!("nas"))),
        unfinished: Some(UNRECORDED),
        ..Operation::of(run)
    }
    .check();
}

#[test]
fn delete_a_snapshot_for_space() {
    let two_runs = |ops: SanOps| -> Started {
        let new = json!({"name": NAME, "job": "snapshot", "devices": ["disk"], "every": "day", "keep": {"last": 2}, "delete_when_full": true});
        Box::pin(async move {
            schedules::add(Admin::clone(&ops), by(), body(new)).await?;
            super::finish(&ops, run(ops.clone())).await;
            run(ops).await
        })
    };
    let free = |ops: SanOps| -> Started {
        Box::pin(async move {
            let before = ops.snapshots().len();
            // The space never suffices, and the newest snapshot must still remain.
            for _ in 0..3 {
                crate::schedules::snapshot_job::free_space(&ops, 101).await;
            }
            let freed = (ops.snapshots().len() < before).then_some(None);
            freed.ok_or_else(|| api::problem!(NoSpace, "nothing was deleted"))
        })
    };
    Operation {
        setup: Some(two_runs),
        ..Operation::of(free)
    }
    .check();
}

/// Otherwise a retention policy would count the lost snapshot, and delete a good one.
#[tokio::test]
async fn a_lost_file_is_found_while_another_check_runs() {
    let operation = Operation::of(run);
    let site = operation.prepare().await;
    let (ops, _) = operation.boot(&site, Steps::default()).await;
    let service = ops.san().running().unwrap();
    std::fs::remove_file(&ops.snapshots()[0].path).unwrap();
    let checked = async {
        service
            .check_snapshot_files(&["disk".to_owned()])
            .await
            .unwrap();
        ops.snapshots()[0].state
    };
    let ((), state) = tokio::join!(service.refresh_snapshots(), checked);
    assert_eq!(state, SnapshotState::Lost);
    operation.stop(ops).await;
}
