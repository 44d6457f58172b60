//! The SAN's part of the backups of a cluster.

use changes::testing::by;
use node::pool::Source;
use peer_api::backups::Backups;
use serde_json::json;

use super::{Operation, Started, VOLUME, body, create_volume};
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
    let order = json!({"repository": "nas", "vm": "mail", "uuid": "1", "definition": "{}", "disks": [disk], "full": false});
    Box::pin(async move {
        let san = access(ops);
        let task = san.back_up(body(order)).await?;
        san.thawed((task.id, task.uuid.clone()), true).await?;
        Ok(Some(task))
    })
}

/// An operation on a site whose VM has one backup.
fn operation(start: fn(SanOps) -> Started) -> Operation {
    let setup = |ops: SanOps| -> Started {
        Box::pin(async move {
            let grant = body(json!({"repositories": ["nas"]}));
            requests::pools::change(changes::Admin::clone(&ops), "main".into(), by(), grant)
                .await?;
            back_up(ops).await
        })
    };
    Operation {
        has_backup: true,
        setup: Some(setup),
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
