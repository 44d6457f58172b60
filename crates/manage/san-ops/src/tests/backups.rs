//! The operations on a backup repository. Each run of the real worker is a step.

use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};

use changes::testing::by;
use serde_json::json;
use step_driver::{Scenario, Steps, outcome};

use super::{Operation, Started, body};
use crate::SanOps;
use crate::backups::has_fault;
use crate::devices::restore;
use crate::requests::backups;

fn nas() -> String {
    "nas".to_owned()
}

/// The service looks for the worker beside its own program, which here is the test.
fn link_worker() {
    let test = std::env::current_exe().unwrap();
    let link = test.with_file_name("sanctum-backup");
    // Cargo puts tests below `build`, which is beside the programs.
    let build = test.ancestors().find(|it| it.ends_with("build")).unwrap();
    // Another test may have made the link.
    std::os::unix::fs::symlink(build.with_file_name("sanctum-backup"), &link).ok();
    assert!(link.exists(), "run `cargo build --workspace --bins` first");
}

/// The key of this restic repository has the scrypt cost N = 16. With the usual cost, opening it is most of a run's time.
fn copy_empty_repository(to: &Path) {
    let from = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/tests/repository");
    for name in ["", "keys", "data", "index", "locks", "snapshots"] {
        let directory = to.join(name);
        std::fs::create_dir(&directory).unwrap();
        // The worker does not run as root. Other users own the directory already.
        std::os::unix::fs::chown(&directory, Some(65534), Some(65534)).ok();
        let entries = std::fs::read_dir(from.join(name))
            .into_iter()
            .flatten()
            .flatten();
        for file in entries.filter(|it| it.path().is_file()) {
            let copy = directory.join(file.file_name());
            std::fs::copy(file.path(), &copy).unwrap();
            std::fs::set_permissions(copy, PermissionsExt::from_mode(0o644)).unwrap();
        }
    }
}

pub(super) async fn add_repository(ops: &SanOps, site: &Path) {
    link_worker();
    let directory = site.join("repository");
    copy_empty_repository(&directory);
    std::fs::set_permissions(site, PermissionsExt::from_mode(0o755)).unwrap();
    let new = json!({"settings": {"name": "nas", "location": directory}, "password": "only for this test"});
    backups::add(ops.clone(), by(), body(new)).await.unwrap();
}

fn spare(ops: &SanOps) -> PathBuf {
    ops.data_dir().images().unwrap().join("spare.img")
}

/// Backs up `spare`, and then changes it.
pub(super) async fn prepare(ops: &SanOps, site: &Path) {
    add_repository(ops, site).await;
    let file = std::fs::File::options()
        .write(true)
        .open(spare(ops))
        .unwrap();
    // This makes the image's data the largest part of the repository.
    let mut noise = vec![0; 16 << 10];
    aws_lc_rs::rand::fill(&mut noise).unwrap();
    file.write_all_at(&noise, 0).unwrap();
    file.write_all_at(b"old", 0).unwrap();
    let task = back_up(ops.clone(), "spare").await.unwrap().unwrap();
    outcome(ops.tasks(), &task).await.unwrap();
    file.write_all_at(b"new", 0).unwrap();
}

fn packs(ops: &SanOps) -> impl Iterator<Item = PathBuf> {
    let list = |path| {
        std::fs::read_dir(path)
            .unwrap()
            .map(|it| it.unwrap().path())
    };
    list(ops.data_dir().path().with_file_name("repository/data")).flat_map(list)
}

/// Loses the data of the backup, lets a verification find that, and backs up again.
async fn damage(ops: SanOps) -> api::Result<Option<api::task::Task>> {
    packs(&ops).for_each(|file| std::fs::remove_file(file).unwrap());
    let verify = backups::verify(ops.clone(), nas(), by(), body(json!({}))).await;
    outcome(ops.tasks(), &verify.unwrap()).await.unwrap_err();
    back_up(ops, "spare").await
}

pub(super) async fn observe(ops: &SanOps) -> String {
    let all = backups::list(ops.clone(), nas()).await.unwrap();
    let has_zeros = super::images(&ops.data_dir().images().unwrap())
        .iter()
        .any(|(name, data)| name.starts_with("spare") && data == "000");
    assert!(
        !has_zeros || all[0].held,
        "a salvaged image can displace its backup"
    );
    let devices = Vec::from_iter(
        all.into_iter()
            .map(|it| it.vm.map_or(it.device, |vm| vm.name)),
    );
    format!(
        "backups of {devices:?}, fault {:?}; ",
        has_fault(ops, "nas")
    )
}

fn check(start: fn(SanOps) -> Started) {
    Operation {
        has_backup: true,
        ..Operation::of(start)
    }
    .check();
}

pub(super) fn back_up(ops: SanOps, device: &str) -> Started {
    let new = body(json!({"devices": [device]}));
    Box::pin(async { backups::run(ops, nas(), by(), new).await.map(Some) })
}

#[test]
fn back_up_a_device() {
    check(|ops| back_up(ops, "disk"));
}

#[test]
fn back_up_a_snapshot_that_has_a_backup() {
    let start = |ops| -> Started {
        let new = body(json!({"devices": ["disk"], "snapshot": "one", "full": true}));
        Box::pin(async { backups::run(ops, nas(), by(), new).await.map(Some) })
    };
    Operation {
        has_backup: true,
        setup: Some(start),
        ..Operation::of(start)
    }
    .check();
}

#[test]
fn restore_as_a_new_device() {
    check(|ops| {
        let how = body(json!({"backup": "spare", "name": "more"}));
        Box::pin(async { restore::add(ops, nas(), by(), how).await.map(Some) })
    });
}

#[test]
fn restore_into_an_existing_device() {
    check(|ops| {
        let how = body(json!({"backup": "spare", "in_place": true}));
        Box::pin(async { restore::add(ops, nas(), by(), how).await.map(Some) })
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn the_path_of_a_lost_image_is_refused_before_the_copy() {
    let operation = Operation {
        has_backup: true,
        ..Operation::of(super::create_device)
    };
    let site = operation.prepare().await;
    for file in ["spare.img", "spare.img.sanctum"] {
        std::fs::remove_file(site.path().join("data/images").join(file)).unwrap();
    }
    let (ops, tasks) = operation.boot(&site, Steps::default()).await;
    let how = body(json!({"backup": "spare", "in_place": true, "path": spare(&ops)}));
    let task = restore::add(ops.clone(), nas(), by(), how).await.unwrap();
    let refused = outcome(&tasks, &task).await.unwrap_err();
    assert!(refused.what.contains("another file name"), "{refused:?}");
    assert!(!spare(&ops).exists());
    operation.stop(ops).await;
}

#[test]
fn salvage_a_damaged_backup() {
    let setup = |ops: SanOps| -> Started {
        let largest = packs(&ops)
            .max_by_key(|it| it.metadata().unwrap().len())
            .unwrap();
        let mut data = std::fs::read(&largest).unwrap();
        data[8 << 10] ^= 1;
        std::fs::set_permissions(&largest, PermissionsExt::from_mode(0o644)).unwrap();
        std::fs::write(largest, data).unwrap();
        Box::pin(async move {
            let verify = backups::verify(ops.clone(), nas(), by(), body(json!({}))).await?;
            outcome(ops.tasks(), &verify).await.unwrap_err();
            Ok(None)
        })
    };
    let salvage = |ops| -> Started {
        let how = body(json!({"backup": "spare", "in_place": true, "salvage": true}));
        Box::pin(async { restore::add(ops, nas(), by(), how).await.map(Some) })
    };
    Operation {
        has_backup: true,
        loses_data: true,
        setup: Some(setup),
        ..Operation::of(salvage)
    }
    .check();
}

#[test]
fn delete_a_backup() {
    check(|ops| {
        Box::pin(async {
            let all = backups::list(ops.clone(), nas()).await?;
            let how = body(json!({"backups": [all[0].id]}));
            backups::prune(ops, nas(), by(), how).await.map(Some)
        })
    });
}

#[test]
fn repair_a_repository() {
    let repair = |ops| {
        let how = body(json!({"accept_loss": true}));
        Box::pin(async move { backups::repair(ops, nas(), by(), how).await.map(Some) }) as Started
    };
    Operation {
        has_backup: true,
        setup: Some(|ops| Box::pin(damage(ops))),
        // The warning outlasts the damaged backup until a repair has ended.
        unfinished: Some(r#"["spare"], fault Some(true)"#),
        ..Operation::of(repair)
    }
    .check();
}
