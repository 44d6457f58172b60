//! Renaming, tags and pending changes.

use std::sync::Arc;

use api::Result;
use changes::testing::by;
use cluster::Command;
use serde_json::{Value, json};
use step_driver::{Scenario, Steps, outcome};

use super::node::Site;
use super::{MIB, Operation, Started, body, new_vm, running};
use crate::requests::{backups, devices, inventory, lifecycle};
use crate::{VmOps, pending_changes};

pub(super) async fn site() -> (VmOps, Arc<Site>) {
    let unused = Operation::of(|_| unreachable!());
    unused
        .boot(&unused.prepare().await, Steps::default())
        .await
        .0
}

pub(super) async fn run(ops: &VmOps, started: Started) -> Result<()> {
    outcome(&ops.tasks, &started.await?).await.map(drop)
}

fn rename(ops: &VmOps, from: &str, to: &str) -> Started {
    inventory::rename(ops.clone(), by(), from.into(), body(json!({"name": to})))
}

/// Restores the backup that the name `mail` selects, and returns the warnings.
async fn restore(ops: &VmOps, name: &str) -> Result<String> {
    let request = json!({"backup": "mail", "name": name, "pool": "main", "new_identity": true});
    run(ops, backups::restore_vm(ops.clone(), by(), body(request))).await?;
    Ok(ops.tasks.list().pop().unwrap().warnings.concat())
}

#[test]
fn rename_a_vm() {
    Operation::of(|ops| rename(&ops, "mail", "post")).check();
}

#[tokio::test(start_paused = true)]
async fn a_renamed_vm_keeps_its_snapshots_backups_and_schedules() {
    let (ops, site) = site().await;
    let schedule = json!({"name": "nightly", "vms": ["mail"], "repository": "nas", "every": "day"});
    backups::add_schedule(ops.clone(), by(), body(schedule))
        .await
        .unwrap();
    for wrong in ["mail", "cluster", "two words"] {
        run(&ops, rename(&ops, "mail", wrong)).await.unwrap_err();
    }
    run(&ops, rename(&ops, "mail", "post")).await.unwrap();
    assert_eq!(
        backups::vm_snapshots(ops.clone(), "post".into())
            .await
            .unwrap()[0]
            .problem,
        None
    );
    assert_eq!(
        backups::list_schedules(ops.clone()).await.unwrap()[0]
            .schedule
            .vms,
        ["post"]
    );

    // Another VM takes the old name.
    let vm = new_vm("mail", json!({"pool": "main", "new_disks": [MIB]}));
    run(&ops, lifecycle::create(ops.clone(), by(), vm))
        .await
        .unwrap();
    assert!(
        restore(&ops, "early")
            .await
            .unwrap()
            .contains("is now named post")
    );
    run(
        &ops,
        backups::back_up(ops.clone(), by(), "mail".into(), body(json!({}))),
    )
    .await
    .unwrap();
    for (vm, data) in [("post", "old"), ("mail", "blank")] {
        run(
            &ops,
            backups::restore_vm(
                ops.clone(),
                by(),
                body(json!({"backup": vm, "pool": "main"})),
            ),
        )
        .await
        .unwrap();
        assert_eq!(ops.tasks.list().pop().unwrap().warnings, [""; 0]);
        let volumes = site.san.lock().volumes.clone();
        assert!(
            volumes
                .values()
                .any(|it| it.label == format!("{vm}-restored-disk0") && it.data == data)
        );
    }
    assert!(
        run(&ops, rename(&ops, "mail", "running"))
            .await
            .unwrap_err()
            .what
            .contains("not stopped")
    );
}

#[tokio::test(start_paused = true)]
async fn a_reused_name_does_not_restore_an_empty_replacement() {
    let (ops, _site) = site().await;
    run(&ops, lifecycle::destroy(ops.clone(), by(), "mail".into()))
        .await
        .unwrap();
    let vm = new_vm("mail", json!({"pool": "main", "new_disks": [MIB]}));
    run(&ops, lifecycle::create(ops.clone(), by(), vm))
        .await
        .unwrap();
    assert!(
        restore(&ops, "first")
            .await
            .unwrap()
            .contains("not of the existing one")
    );
    run(
        &ops,
        backups::back_up(ops.clone(), by(), "mail".into(), body(json!({}))),
    )
    .await
    .unwrap();
    assert!(
        restore(&ops, "second")
            .await
            .unwrap_err()
            .what
            .contains("several VMs")
    );
    run(
        &ops,
        backups::prove(ops.clone(), by(), body(json!({"backup": "mail"}))),
    )
    .await
    .unwrap();
    assert!(
        ops.tasks
            .list()
            .pop()
            .unwrap()
            .warnings
            .concat()
            .contains("also named mail")
    );
}

#[tokio::test(start_paused = true)]
async fn an_earlier_name_of_a_deleted_vm_points_to_its_newer_backup() {
    let (ops, _site) = site().await;
    run(&ops, rename(&ops, "mail", "post")).await.unwrap();
    run(
        &ops,
        backups::back_up(ops.clone(), by(), "post".into(), body(json!({}))),
    )
    .await
    .unwrap();
    run(&ops, lifecycle::destroy(ops.clone(), by(), "post".into()))
        .await
        .unwrap();
    assert!(
        restore(&ops, "copy")
            .await
            .unwrap()
            .contains("under the name post")
    );
}

#[tokio::test(start_paused = true)]
async fn a_schedule_follows_a_tag_through_a_deletion_and_a_restore() {
    let (ops, site) = site().await;
    let label = |change: Value| inventory::label(ops.clone(), by(), "mail".into(), body(change));
    let schedule = || {
        body(json!({"name": "nightly", "vms": ["tag:Prod"], "repository": "nas", "every": "day"}))
    };
    let nightly = || backups::run_schedule(ops.clone(), by(), "nightly".into());
    backups::add_schedule(ops.clone(), by(), schedule())
        .await
        .unwrap_err();
    run(&ops, label(json!({"add_tags": ["a b"]})))
        .await
        .unwrap_err();
    run(&ops, label(json!({"notes": "x".repeat(5000)})))
        .await
        .unwrap_err();
    run(
        &ops,
        label(json!({"add_tags": [" PROD "], "notes": "one\r\ntwo\r\n"})),
    )
    .await
    .unwrap();
    backups::add_schedule(ops.clone(), by(), schedule())
        .await
        .unwrap();
    run(&ops, nightly()).await.unwrap();
    run(&ops, lifecycle::destroy(ops.clone(), by(), "mail".into()))
        .await
        .unwrap();
    assert!(
        run(&ops, nightly())
            .await
            .unwrap_err()
            .what
            .contains("no VM has the tag prod")
    );
    run(
        &ops,
        backups::restore_vm(
            ops.clone(),
            by(),
            body(json!({"backup": "mail", "pool": "main"})),
        ),
    )
    .await
    .unwrap();
    run(&ops, nightly()).await.unwrap();
    assert_eq!(
        site.state.lock().clone().for_backup().roles["mail"]
            .labels
            .notes,
        "one\ntwo"
    );
}

#[tokio::test(start_paused = true)]
async fn pending_changes_prevent_a_save_until_they_are_discarded() {
    let (ops, site) = site().await;
    running::start_vm(&site);
    let mut role = Box::new(lifecycle::definition(&ops, "mail").await.unwrap());
    role.machine_mut().unwrap().memory = 4096;
    site.state
        .lock()
        .apply(
            0,
            &Command::SetRole {
                name: "mail".into(),
                role,
            },
        )
        .unwrap();
    let pending = || json!(pending_changes(&site.state.lock().roles["mail"]));
    assert_eq!(
        pending(),
        json!([{"setting": "memory", "now": "2 GiB", "next": "4 GiB"}])
    );
    assert!(
        run(&ops, devices::save(ops.clone(), by(), "mail".into()))
            .await
            .unwrap_err()
            .what
            .contains("pending")
    );
    run(&ops, devices::revert(ops.clone(), by(), "mail".into()))
        .await
        .unwrap();
    assert_eq!(pending(), json!([]));
}

#[tokio::test(start_paused = true)]
async fn two_running_vms_with_one_mac_address_fail_a_health_check() {
    let (ops, site) = site().await;
    running::start_vm(&site);
    let mut vm = site.state.lock().roles["mail"].clone();
    vm.role.machine_mut().unwrap().cards =
        body(json!([{"number": 0, "bridge": "br0", "address": "52:54:00:00:00:01"}]));
    for (name, count) in [("mail", 0), ("twin", 1)] {
        site.state.lock().roles.insert(name.into(), vm.clone());
        assert_eq!(crate::checks(&ops).len(), count);
    }
}
