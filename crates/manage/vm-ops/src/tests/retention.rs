//! Scheduled runs that delete backups, or that delete snapshots for space.

use changes::testing::by;
use serde_json::json;

use super::node::Site;
use super::{Operation, Started, body};
use crate::backups::schedules;
use crate::requests::backups;
use crate::{Node, VmOps};

const UNRECORDED: &str = " a backup of a run that is still due;";

/// Checks that the backup schedule has a copy.
pub(super) fn observe(node: &Node, site: &Site) -> &'static str {
    let Ok(view) = schedules::view(node, "nightly") else {
        return "";
    };
    let (newest, ..) = site.san.lock().backups.last().unwrap().clone();
    assert!(newest.vm.as_ref().unwrap().schedule.is_some());
    match Some(newest.created) > view.last_success {
        true => UNRECORDED,
        false => "",
    }
}

#[test]
fn expire_a_backup() {
    let first_run = |ops: VmOps| -> Started {
        let new = json!({"name": "nightly", "vms": ["mail"], "repository": "nas", "every": "day", "keep": {"last": 1}});
        Box::pin(async move {
            backups::add_schedule(ops.clone(), by(), body(new)).await?;
            backups::run_schedule(ops, by(), "nightly".into()).await
        })
    };
    Operation {
        setup: Some(first_run),
        unfinished: Some(UNRECORDED),
        ..Operation::of(|ops| {
            Box::pin(async move {
                let task = backups::run_schedule(ops.clone(), by(), "nightly".into()).await?;
                // During an outage, the run retries for this long.
                let retries = std::time::Duration::from_mins(30);
                ops.tasks.join(task.id, retries).await
            })
        })
    }
    .check();
}

#[test]
fn delete_a_snapshot_for_space() {
    let two_runs = |ops: VmOps| -> Started {
        let new = json!({"name": "daily", "vms": ["mail"], "every": "day", "keep": {"last": 2}, "delete_when_full": true});
        Box::pin(async move {
            backups::add_schedule(ops.clone(), by(), body(new)).await?;
            let first = backups::run_schedule(ops.clone(), by(), "daily".into()).await?;
            step_driver::outcome(&ops.tasks, &first).await?;
            backups::run_schedule(ops, by(), "daily".into()).await
        })
    };
    Operation {
        setup: Some(two_runs),
        adjust: |site| {
            let mut san = site.san.lock();
            san.snapshots_max = Some(3);
            for (_, data) in san
                .volumes
                .values_mut()
                .filter_map(|it| it.snapshots.get_mut(2))
            {
                "new".clone_into(data);
            }
        },
        // The run deletes before it creates. The newest snapshot remains throughout.
        unfinished: Some(r#""new""#),
        ..Operation::of(|ops| backups::run_schedule(ops, by(), "daily".into()))
    }
    .check();
}
