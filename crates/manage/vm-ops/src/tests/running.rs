//! Operations on a running VM, with a model of the node that owns it. `tests/vms` kills the real one at each step.

use std::sync::Arc;
use std::time::Duration;

use changes::testing::by;
use cluster::Command;
use cluster::devices::{Edit, Phase, Step};
use cluster::model::{NodeId, Placement, Reached, Wait, Wish};
use serde_json::json;

use super::node::Site;
use super::{MIB, Operation, Started, body, new_vm, pair};
use crate::requests::{devices, lifecycle};
use crate::{Node, VmOps, look};

pub(super) fn start_vm(site: &Site) {
    let mut state = site.state.lock();
    let mut at = Placement::new(NodeId(1), state.epoch, Wait::default());
    let standing = state.roles.get_mut("mail").unwrap();
    let resources = standing.role.resources.keys();
    at.reached
        .extend(resources.map(|name| (name.clone(), Reached::Running)));
    (standing.at, standing.role.wish) = (Some(at), Wish::Online);
}

/// Carries out the next step of the VM's device change. Returns whether there was one.
async fn advance(site: &Site, node: &Node) -> bool {
    let state = site.state.lock().clone();
    let Some(change) = state.roles.get("mail").and_then(|it| it.changing()) else {
        return false;
    };
    let step = match (&change.phase, &change.edit) {
        (Phase::Applying, Edit::MoveDisk { disk, to, .. }) => {
            let (from, to) = (&state.disks[disk], &state.disks[to]);
            let copied = node.copy(from, to, change.epoch, &|_| {}).await;
            copied.map_or_else(|problem| Step::Abort(problem.what), |()| Step::Commit)
        }
        (Phase::Applying, _) => Step::Commit,
        _ => Step::Finish,
    };
    let (name, id) = ("mail".to_owned(), change.id.clone());
    node.propose(Command::Device { name, id, step }).await.ok();
    true
}

pub(super) async fn own_vms(site: Arc<Site>, node: Node) {
    loop {
        tokio::time::sleep(Duration::from_secs(5)).await;
        advance(&site, &node).await;
    }
}

pub(super) async fn settle(site: &Site, node: &Node) {
    while advance(site, node).await {}
}

#[test]
fn create_and_start_a_vm() {
    let create = |ops: VmOps| -> Started {
        Box::pin(async move {
            if !look(&ops.node()?, |state| state.roles.contains_key("web")) {
                let vm = new_vm("web", json!({"pool": "main", "new_disks": [MIB]}));
                return lifecycle::create(ops, by(), vm).await;
            }
            // The failed task tells the user to start the VM.
            let (name, wish) = ("web".to_owned(), Wish::Online);
            ops.spawn(
                by(),
                tasks::NewTask::default(),
                move |node: Node, _| async move {
                    crate::database::ask(&node, Command::WishRole { name, wish }).await?;
                    Ok(String::new())
                },
            )
        })
    };
    Operation {
        unfinished: Some("role web Offline"),
        ..Operation::of(create)
    }
    .check();
}

#[test]
fn move_a_disk() {
    let start = |ops| {
        let how = body(json!({"pool": "other", "keep_source": true}));
        devices::move_disk(ops, by(), pair("mail", "0"), how)
    };
    Operation {
        adjust: start_vm,
        ..Operation::of(start)
    }
    .check();
}

#[test]
fn add_a_disk() {
    let start = |ops| {
        let new = body(json!({"size": MIB, "pool": "main"}));
        devices::add_disk(ops, by(), "mail".into(), new)
    };
    Operation {
        adjust: start_vm,
        ..Operation::of(start)
    }
    .check();
}

#[test]
fn clone_a_running_vm() {
    let start = |ops| {
        lifecycle::clone(
            ops,
            by(),
            "mail".into(),
            body(json!({"name": "copy", "disk_size": 2 * MIB})),
        )
    };
    Operation {
        adjust: start_vm,
        ..Operation::of(start)
    }
    .check();
}

#[tokio::test(start_paused = true)]
async fn a_clone_deletes_only_the_snapshots_of_clones() {
    let (ops, site) = super::inventory::site().await;
    start_vm(&site);
    for volume in site
        .san
        .lock()
        .volumes
        .values_mut()
        .filter(|it| it.label.starts_with("mail"))
    {
        let mut left = volume.snapshots[0].clone();
        left.0.name = "clone-interrupted".into();
        left.0.labels.schedule = Some(format!("{}(clone)", peer_api::snapshots::SCHEDULE_PREFIX));
        volume.snapshots.push(left);
    }
    super::inventory::run(
        &ops,
        lifecycle::clone(
            ops.clone(),
            by(),
            "mail".into(),
            body(json!({"name": "copy"})),
        ),
    )
    .await
    .unwrap();
    let left = crate::requests::backups::vm_snapshots(ops, "mail".into())
        .await
        .unwrap();
    assert_eq!(Vec::from_iter(left.iter().map(|it| &it.name)), ["one"]);
}
