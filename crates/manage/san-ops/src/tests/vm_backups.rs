//! The SAN's part of the backups of a cluster.

use std::os::unix::fs::FileExt;

use api::Result;
use api::task::Task;
use changes::testing::by;
use iscsi_target::{Advance, Hex, Signed};
use node::pool::Source;
use peer_api::backups::Backups;
use serde_json::json;
use step_driver::{Scenario, Steps};

use super::{KEYRING, Operation, Started, VOLUME, body, create_volume, finish, images, outcome};
use crate::peers::backups::Access;
use crate::{SanOps, devices, pools, requests, snapshots};

fn access(ops: SanOps) -> Access {
    Access {
        pool: pools::find(&ops, "main").unwrap(),
        cluster: "1".repeat(32),
        by: by(),
        ops,
    }
}

fn back_up(ops: SanOps) -> Started {
    let disk = json!({"resource": "disk0", "pool": "main", "volume": VOLUME});
    let order = json!({"repository": "nas", "vm": "mail", "uuid": "1", "definition": "{}", "disks": [disk], "full": false, "schedule": "daily"});
    Box::pin(async move {
        let san = access(ops);
        let task = san.back_up(body(order)).await?;
        san.thawed((task.id, task.uuid.clone()), true).await?;
        Ok(Some(task))
    })
}

fn first_backup(ops: SanOps) -> Started {
    Box::pin(async move {
        let grant = body(json!({"repositories": ["nas"]}));
        requests::pools::change(ops.clone(), "main".into(), by(), grant).await?;
        back_up(ops).await
    })
}

/// The data of the volumes that have any.
pub(super) fn observe(ops: &SanOps) -> String {
    let all = images(&ops.data_dir().path().with_file_name("pool"));
    let data = all.into_iter().map(|it| it.1).filter(|it| it != "000");
    format!("volume data {:?}; ", Vec::from_iter(data))
}

/// An operation on a site whose VM has one backup.
fn operation(start: fn(SanOps) -> Started) -> Operation {
    Operation {
        has_backup: true,
        setup: Some(first_backup),
        ..Operation::of(start)
    }
}

#[test]
fn back_up_a_vm() {
    operation(back_up).check();
}

#[test]
fn delete_the_backup_of_a_vm() {
    operation(|ops| {
        Box::pin(async {
            let san = access(ops);
            let id = san.backups("nas".into()).await?.remove(0).id;
            san.delete_backup("nas".into(), id).await.map(Some)
        })
    })
    .check();
}

#[test]
fn restore_a_volume() {
    let restore = |ops: SanOps| -> Started {
        Box::pin(async move {
            let repository = "nas".to_owned();
            let id = ops.backups.list(&ops, &repository).await?.pop().unwrap().id;
            create_volume(ops, &"2".repeat(32), Source::Backup { repository, id }).await
        })
    };
    Operation {
        unfinished: Some("volumes [1048576] in 2 files"),
        ..operation(restore)
    }
    .check();
}

#[test]
fn expire_the_backup_of_a_vm() {
    let two_backups = |ops: SanOps| -> Started {
        Box::pin(async move {
            finish(&ops, first_backup(ops.clone())).await;
            back_up(ops).await
        })
    };
    let expire = |ops| -> Started {
        Box::pin(async {
            let (san, keep) = (access(ops), body(json!({"last": 1})));
            let task = san.expire("nas".into(), "daily".into(), vec!["1".into()], keep);
            task.await.map(Some)
        })
    };
    Operation {
        setup: Some(two_backups),
        ..operation(expire)
    }
    .check();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loss_stops_the_pool_and_holds_its_backups() {
    let operation = operation(back_up);
    let site = operation.prepare().await;
    let (ops, tasks) = operation.boot(&site, Steps::default()).await;
    let pool = pools::find(&ops, "main").unwrap();
    let device = &pool.volumes[0].device;
    let record = (ops.data_dir().path()).join(format!("pool-{}.lost-writes", pool.id));
    let error = async || pools::usage::view(&ops, &pool).await.unwrap().error;
    let succeeds = async |started: Result<Option<Task>>| match started {
        Ok(task) => outcome(&tasks, &task.unwrap()).await.is_ok(),
        Err(_) => false,
    };
    let snapshot = async |name: &str| {
        let new = body(json!({"devices": [device], "name": name}));
        let task = requests::snapshots::add(changes::Admin::clone(&ops), by(), new);
        succeeds(task.await.map(Some)).await
    };

    assert!(snapshot("good").await);
    let checkpoints = || {
        let service = snapshots::service(&ops).unwrap();
        service.checkpoints(device).unwrap().len()
    };
    assert!(checkpoints() > 0);

    let check_of = crate::lost_images(ops.data_dir().path(), &ops.san().config());
    let is_lost = |image: &std::path::Path| check_of(image).is_some_and(|is_lost| is_lost());
    let config = ops.san().config();
    let image = config.devices.iter().find(|it| it.name == *device);
    let image = image.unwrap().backing.path().unwrap();
    assert!(!is_lost(image));
    std::fs::write(&record, "").unwrap();
    assert!(is_lost(image) && !is_lost(&record));
    // A pool that is newer than the service's start is found by its marker.
    let check_of_new = crate::lost_images(ops.data_dir().path(), &san_config::Config::default());
    assert!(check_of_new(image).unwrap()());
    assert!(pools::nfs::stop_after_loss(&ops, &pool).await.is_some());
    let stopped = async {
        while ops.san().device(device).unwrap().notes.is_empty() {
            tokio::task::yield_now().await;
        }
    };
    let limit = std::time::Duration::from_secs(30);
    tokio::time::timeout(limit, stopped).await.unwrap();
    assert!(error().await.unwrap().contains("lost acknowledged writes"));
    assert!(!succeeds(back_up(ops.clone()).await).await);
    assert!(!snapshot("bad").await);
    assert!(
        devices::load(ops.clone(), device.clone(), by())
            .await
            .is_err()
    );

    std::fs::remove_file(&record).unwrap();
    assert!(pools::nfs::stop_after_loss(&ops, &pool).await.is_none());
    assert_eq!(error().await, None);
    assert_eq!(checkpoints(), 0);
    let old = ops.snapshots().into_iter().find(|it| it.device == *device);
    let expire = async || snapshots::expire(&ops, &by(), old.clone().unwrap()).await;
    assert!(expire().await.unwrap_err().what.contains("has lost writes"));
    std::fs::remove_file(record.with_extension("keep-snapshots")).unwrap();
    expire().await.unwrap();
    let san = access(ops.clone());
    let good = san.backups("nas".into()).await.unwrap().remove(0).id;
    for _ in 0..2 {
        finish(&ops, back_up(ops.clone())).await;
    }
    let keep = body(json!({"last": 1}));
    let task = san.expire("nas".into(), "daily".into(), vec!["1".into()], keep);
    assert!(succeeds(task.await.map(Some)).await);
    let left = san.backups("nas".into()).await.unwrap();
    assert_eq!((left.len(), &left[0].id), (2, &good));
    operation.stop(ops).await;
}

#[test]
fn roll_back_a_volume() {
    let setup = |ops| -> Started {
        Box::pin(async {
            let san = access(ops);
            let device = pools::device(&san.ops, &san.pool, VOLUME)?;
            let file = std::fs::File::options()
                .write(true)
                .open(device.backing.path().unwrap())
                .unwrap();
            file.write_all_at(b"old", 0).unwrap();
            let task = san.snapshot(VOLUME.into(), "one".into()).await?;
            step_driver::outcome(san.ops.tasks(), &task).await?;
            file.write_all_at(b"new", 0).unwrap();
            Ok(None)
        })
    };
    let roll_back = |ops| -> Started {
        Box::pin(async {
            let san = access(ops);
            let device = pools::device_of(&san.ops, &san.pool, VOLUME)?;
            let call = Advance {
                lun: format!("naa.{}", san.ops.san().device(&device).unwrap().naa),
                epoch: 9,
                writers: Default::default(),
                after: None,
                machine: None,
            };
            let signature = Hex(KEYRING.sign(call.to_be_signed().as_bytes()));
            let fence = Box::new(Signed { call, signature });
            san.roll_back(VOLUME.into(), "one".into(), fence)
                .await
                .map(Some)
        })
    };
    Operation {
        setup: Some(setup),
        ..Operation::of(roll_back)
    }
    .check();
}
