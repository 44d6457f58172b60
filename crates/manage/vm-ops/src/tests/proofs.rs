//! Backup proofs.

use changes::testing::by;
use cluster::inventory::VmCommand;
use serde_json::json;

use super::inventory::{run, site};
use super::{Operation, body};
use crate::requests::{backups, devices};

#[test]
fn a_proof_leaves_nothing_behind() {
    Operation::of(|ops| backups::prove(ops, by(), body(json!({"backup": "mail"})))).check();
}

#[tokio::test(start_paused = true)]
async fn a_failed_proof_keeps_the_old_backups_and_fails_a_health_check() {
    let (ops, site) = site().await;
    let schedule = json!({"name": "nightly", "repository": "nas", "every": "day", "keep": {"last": 1}, "prove": "day", "boot_timeout": 10});
    backups::add_schedule(ops.clone(), by(), body(schedule))
        .await
        .unwrap();
    for (data, kept) in [("good", 1), ("broken", 2), ("broken", 3), ("repaired", 1)] {
        site.san
            .lock()
            .volumes
            .values_mut()
            .for_each(|it| it.data = data.into());
        let failed = run(
            &ops,
            backups::run_schedule(ops.clone(), by(), "nightly".into()),
        )
        .await
        .is_err();
        let warned = crate::checks(&ops)
            .iter()
            .any(|it| it.name == "vm-backup-proof-failed");
        assert_eq!([failed, warned], [data == "broken"; 2]);
        let all = backups::list_backups(ops.clone(), body(json!({})))
            .await
            .unwrap();
        assert_eq!(all.iter().filter(|it| it.schedule.is_some()).count(), kept);
        assert_eq!(site.state.lock().roles.len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_temporary_vm_cannot_get_a_disk_that_would_be_deleted_with_it() {
    let (ops, site) = site().await;
    site.state
        .lock()
        .apply(0, &VmCommand::MarkTemporary("intent".into()).on("mail"))
        .unwrap();
    let added = run(
        &ops,
        devices::add_disk(
            ops.clone(),
            by(),
            "mail".into(),
            body(json!({"disk": "data"})),
        ),
    )
    .await;
    assert!(added.unwrap_err().what.contains("only tests a backup"));
}

#[tokio::test(start_paused = true)]
async fn the_last_backup_that_boots_is_never_deleted() {
    let (ops, site) = site().await;
    let schedule = json!({"name": "nightly", "repository": "nas", "every": "day", "keep": {"last": 1}, "prove": "week", "boot_timeout": 10});
    backups::add_schedule(ops.clone(), by(), body(schedule))
        .await
        .unwrap();
    let nightly = || {
        run(
            &ops,
            backups::run_schedule(ops.clone(), by(), "nightly".into()),
        )
    };
    let prove = |backup: &str| {
        run(
            &ops,
            backups::prove(
                ops.clone(),
                by(),
                body(json!({"backup": backup, "boot_timeout": 10})),
            ),
        )
    };
    nightly().await.unwrap();
    let good = backups::proofs(ops.clone()).await.unwrap().remove(0).backup;
    site.san
        .lock()
        .volumes
        .values_mut()
        .for_each(|it| it.data = "broken".into());
    // No proof is due yet.
    nightly().await.unwrap();
    prove("mail").await.unwrap_err();
    prove(&good).await.unwrap();
    assert!(
        crate::checks(&ops)
            .iter()
            .any(|it| it.name == "vm-backup-proof-failed")
    );
    nightly().await.unwrap_err();
    prove(&good).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_manual_proof_does_not_replace_that_of_a_schedule() {
    let (ops, _site) = site().await;
    let schedule = json!({"name": "nightly", "repository": "nas", "every": "day", "prove": "week"});
    backups::add_schedule(ops.clone(), by(), body(schedule))
        .await
        .unwrap();
    let proved = async || {
        backups::proofs(ops.clone())
            .await
            .unwrap()
            .remove(0)
            .created
    };
    run(
        &ops,
        backups::prove(ops.clone(), by(), body(json!({"backup": "mail"}))),
    )
    .await
    .unwrap();
    for is_due in [true, false] {
        let before = proved().await;
        run(
            &ops,
            backups::run_schedule(ops.clone(), by(), "nightly".into()),
        )
        .await
        .unwrap();
        assert_eq!(proved().await > before, is_due);
    }
}
