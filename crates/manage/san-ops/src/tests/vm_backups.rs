//! The SAN's part of the backups of a cluster.

use std::os::unix::fs::FileExt;

use changes::testing::by;
use iscsi_target::{Advance, Hex, Signed};
use node::pool::Source;
use peer_api::backups::Backups;
use serde_json::json;

use super::{KEYRING, Operation, Started, VOLUME, body, create_volume, finish, images};
use crate::peers::backups::Access;
use crate::{SanOps, pools, requests};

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
        requests::pools::change(changes::Admin::clone(&ops), "main".into(), by(), grant).await?;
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
